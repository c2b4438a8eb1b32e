//! Parses `clones`: resources that run on several hosts at the same time. Each instance becomes a single-host
//! group named `NAME@HOST`, so all rules for groups apply to it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_api::ids::{GroupId, HostId, ResourceId};
use coordinatool_yaml::{Field, Location, Place, Reader};

use super::exclusivity::Exclusivity;
use super::groups::{Groups, Resources};
use super::host::Hosts;
use super::keys;
use super::model::{Group, INSTANCE_HOST, Resource};
use super::resource::RawResource;
use crate::config::rules;
use crate::protocol::ResourceSpec;

/// Maximum total number of resources in all clone instances.
const MAX_INSTANCES: usize = 100_000;

/// A clone as written in the file.
#[derive(Clone)]
pub(super) struct RawClone {
    pub at: Location,
    pub root: ResourceId,
    pub hosts: BTreeSet<HostId>,
}

/// Parses the `clones` list.
pub(super) fn read(reader: &mut Reader, clones: &Field<'_>, hosts: &Hosts) -> Vec<RawClone> {
    reader.list(clones).into_iter().flatten().filter_map(|item| clone(reader, item, hosts)).collect()
}

fn clone(reader: &mut Reader, item: Field<'_>, all: &Hosts) -> Option<RawClone> {
    let fields = reader.mapping_with_keys(item, &keys::CLONE.names())?;
    let root = reader.required_name(&fields.get("root"));
    let hosts = if fields.has("hosts") {
        rules::hosts(reader, &fields, all)
    } else {
        all.all.keys().cloned().collect()
    };
    Some(RawClone { at: fields.at.key("root"), root: root?.into(), hosts })
}

/// Reports an error for a clone member that must never be active on two hosts.
pub(super) fn check_member(reader: &mut Reader, clone: &RawClone, member: &RawResource) {
    let spec = &member.spec;
    if !Exclusivity::of(spec).allows_clone() {
        let message = format!(
            "{} ({}) cannot be cloned: it must never be active on two hosts at the same time",
            spec.id, spec.kind
        );
        let hint = "move it to `resource_groups`".to_owned();
        reader.error_with_hint(&clone.at, message, hint);
    }
}

/// Replaces each resource of a clone with one instance per host, named `NAME@HOST`, and adds one group per
/// host. A clone is a tree of resources that runs on several hosts at once.
///
/// `clones` has each clone with its members, parents first. If there would be more than `MAX_INSTANCES`
/// instances in total, this function reports an error and changes nothing.
pub(super) fn instantiate(
    reader: &mut Reader,
    clones: &[(RawClone, Vec<ResourceId>)],
    groups: &mut Groups,
    resources: &mut Resources,
) {
    let total: usize = clones.iter().map(|(clone, members)| clone.hosts.len() * members.len()).sum();
    if total > MAX_INSTANCES {
        let message = format!("the clones have more than {MAX_INSTANCES} resource instances in total");
        return reader.error(&Location::new(Place::default(), "clones"), message);
    }

    for (clone, members) in clones {
        // The resources as written are only templates, and must not be managed themselves.
        let templates: BTreeMap<_, _> = members.iter().filter_map(|id| resources.remove_entry(id)).collect();

        for host in &clone.hosts {
            for template in templates.values() {
                let instance = instance_on_host(template, host);
                let id = instance.spec.id.clone();
                if resources.insert(id.clone(), Arc::new(instance)).is_some() {
                    let message =
                        format!("the name of the clone instance {id} is already used by another resource");
                    reader.error(&clone.at, message);
                }
            }

            let group = group_of_instance(clone, members, host, groups.len());
            groups.insert(group.id.clone(), Arc::new(group));
        }
    }
}

fn group_of_instance(clone: &RawClone, members: &[ResourceId], host: &HostId, position: usize) -> Group {
    let name = GroupId::from(clone.root.as_str());
    Group {
        id: name.on(host),
        root: clone.root.on(host),
        members: members.iter().map(|member| member.on(host)).collect(),
        home: host.clone(),
        failover: Vec::new(),
        auto_failback: false,
        clone_of: Some(name),
        prefers: Vec::new(),
        rules: Default::default(),
        position,
    }
}

fn instance_on_host(written: &Resource, host: &HostId) -> Resource {
    let mut spec = written.spec.clone();
    spec.id = spec.id.on(host);
    spec.parameters.insert(INSTANCE_HOST.to_owned(), host.to_string());
    Resource {
        identity: Resource::identify(&spec),
        spec,
        group: written.group.on(host),
        parent: written.parent.as_ref().map(|parent| parent.on(host)),
        children: written.children.iter().map(|child| child.on(host)).collect(),
        ..written.clone()
    }
}

impl Resource {
    /// Returns the resource's definition in the file. For an instance, that is the definition in its clone.
    pub fn spec_as_written(&self) -> ResourceSpec {
        let mut spec = self.definition();
        if let Some(host) = spec.parameters.remove(INSTANCE_HOST)
            && let Some(name) = self.spec.id.as_str().strip_suffix(&format!("@{host}"))
        {
            spec.id = name.into();
        }
        spec
    }
}

#[cfg(test)]
mod tests {
    use crate::config::load;

    const FILE: &str = "
hosts: [{hostname: oss1}, {hostname: oss2}, {hostname: oss3}]
resources:
- {name: ost, kind: lustre/Lustre, parameters: {target: /dev/a, mountpoint: /a}}
- {name: client, kind: heartbeat/Filesystem, parameters: {device: 'm@tcp:/l', directory: /l, fstype: lustre}, dependents: [mover]}
- {name: mover, kind: exec, parameters: {command: lhsmtool_posix /l}}
- {name: net, kind: lnet}
resource_groups:
- {root: ost, home_host: oss1, failover_hosts: [oss2], prefers: [net]}
clones:
- {root: net}
- {root: client, hosts: ['oss[2-3]']}
";

    #[test]
    fn each_instance_is_a_group() {
        let config = load(FILE, "f").unwrap().config;
        let names: Vec<&str> = config.groups.keys().map(|id| id.as_str()).collect();
        assert_eq!(names, ["client@oss2", "client@oss3", "net@oss1", "net@oss2", "net@oss3", "ost"]);
        let mover = &config.resources["mover@oss3"];
        assert_eq!(
            (mover.spec.kind.as_str(), &mover.parent),
            ("coordinatool/exec", &Some("client@oss3".into()))
        );
        assert_ne!(mover.identity, config.resources["mover@oss2"].identity);
        assert!(!config.resources.contains_key("mover"));
    }

    #[test]
    fn invalid_clones_are_reported() {
        for (right, wrong, expected_text) in [
            (
                "'m@tcp:/l'",
                "/dev/b",
                "client (heartbeat/Filesystem) cannot be cloned: it must never be active on two hosts",
            ),
            ("{command: lhsmtool_posix /l}", "{pool: tank}", "mover (coordinatool/exec) cannot be cloned"),
            ("{root: net}", "{root: ost}", "is already the root of the group in line 9"),
            ("{root: net}", "{root: mover}", "cannot be a root"),
            ("oss[2-3]", "oss[2-4]", "oss4"),
            ("prefers: [net]", "prefers: [nett]", "there is no clone \"nett\""),
            ("{name: ost,", "{name: ost, after: [net],", "net belongs to a clone"),
            ("ost,", "net@oss1,", "clone instance net@oss1 is already used"),
        ] {
            let problems = load(&FILE.replace(right, wrong), "f").unwrap_err();
            assert!(
                problems.iter().any(|problem| problem.message.contains(expected_text)),
                "{wrong}: {problems:?}"
            );
        }
    }
}
