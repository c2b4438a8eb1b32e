//! Reading file systems: the list `file_systems`, and the files of `ha.d`. First their targets become resources and groups like
//! any others ([`Systems::join`]); when those stand, the file systems are made of them ([`Systems::resolve`]).

mod format_options;
mod mount_options;
mod target;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use self::target::RawTarget;
use super::groups::RawGroup;
use super::host::Hosts;
use super::order::Member;
use super::problem::shown;
use super::read::{At, Field, Reader};
use super::resource::Raw;
use super::yaml::Node;
use super::{Config, keys};
use crate::file_system::names::{canonical_nid, check_fsname, is_nid};
use crate::file_system::{FileSystem, Role, Target};
use crate::ids::{HostId, ResourceId};

/// A file system as it is written.
struct RawSystem {
    at: At,
    /// The file system whose MGS it uses.
    shared: Option<(At, String)>,
    nids: BTreeMap<HostId, Vec<String>>,
    targets: Vec<RawTarget>,
    /// All its targets have names: what is not among them is missing.
    is_whole: bool,
}

/// All of them, by their names.
#[derive(Default)]
pub(super) struct Systems(BTreeMap<String, RawSystem>);

impl Systems {
    /// Reads one more. `stem` is the `NAME` of `NAME.yaml`.
    pub fn read(&mut self, reader: &mut Reader, item: Field<'_>, stem: Option<&str>, hosts: &Hosts) {
        let Some(fields) = reader.fields(item, &keys::FILE_SYSTEM) else { return };
        let field = fields.get("name");
        let Some(name) = reader.name(&field) else { return };
        if let Err(rule) = check_fsname(name) {
            return reader.error(&field.at, format!("{name:?} cannot be: {rule}"));
        }
        if let Some(first) = self.0.get(name) {
            let line = reader.line(&first.at, &field.at);
            return reader.error(&field.at, format!("file system {name} is there already, in {line}"));
        }
        if stem.is_some_and(|stem| stem != name) {
            reader.error(&field.at, format!("the file of file system {name} must be called {name}.yaml"));
        }
        if !fields.has("targets") {
            reader.error(&fields.at.key("targets"), "this key is missing");
        }
        let items = reader.list(&fields.get("targets"));
        let written = items.as_ref().map(Vec::len);
        let mut targets: Vec<RawTarget> = Vec::new();
        let mut places: BTreeMap<String, At> = BTreeMap::new();
        for item in items.unwrap_or_default() {
            let Some(raw) = target::read(reader, item, name, hosts) else { continue };
            if let Some(line) = taken(reader, &mut places, raw.target.name.clone(), &raw.at) {
                reader.error(&raw.at.key("name"), format!("{} is there already, in {line}", raw.target.name));
            } else {
                targets.push(raw);
            }
        }
        let shared = fields.get("mgs");
        let system = RawSystem {
            shared: reader.optional_name(&shared).map(|name| (shared.at.clone(), name.to_owned())),
            nids: nids(reader, &fields.get("nids"), hosts),
            is_whole: written == Some(targets.len()),
            targets,
            at: fields.at,
        };
        self.0.insert(name.to_owned(), system);
    }

    /// Adds the resources that are derived, tells each resource of a target what it is, and gives the groups.
    pub fn join(
        &mut self,
        reader: &mut Reader,
        resources: &mut Vec<Raw>,
        index: &mut BTreeMap<ResourceId, usize>,
    ) -> Vec<RawGroup> {
        let mut groups = Vec::new();
        for raw in self.0.values_mut().flat_map(|system| &mut system.targets) {
            let Some((resource, group)) = raw.derived.take() else { continue };
            let id = resource.spec.id.clone();
            if let Some(first) = index.get(&id) {
                let line = reader.line(&resources[*first].at, &raw.at);
                let hint = format!("if that is this target, write `resource: {id}`");
                let message = format!("resource {id} is there already, in {line}");
                reader.error_with_hint(&raw.at.key("name"), message, hint);
                continue;
            }
            index.insert(id, resources.len());
            resources.push(resource);
            groups.push(group);
        }
        for (name, system) in &self.0 {
            let shared = system.shared.as_ref().and_then(|(_, other)| self.0.get(other)?.own_mgs());
            let mgs = shared.and_then(|mgs| index.get(&mgs.resource).copied());
            for RawTarget { target, .. } in &system.targets {
                if let Some(at) = index.get(&target.resource) {
                    resources[*at].member = Some(Member::new(name, target, mgs));
                }
            }
        }
        groups
    }

    /// Looks at each as a whole, and at all together.
    pub fn resolve(mut self, reader: &mut Reader, config: &Config) -> BTreeMap<String, Arc<FileSystem>> {
        let mut serials = BTreeMap::new();
        let mut resources = BTreeMap::new();
        for raw in self.0.values_mut().flat_map(|system| &mut system.targets) {
            raw.complete(reader, config);
            let Target { serial, resource, .. } = &raw.target;
            if let Some(serial) = serial
                && let Some(line) = taken(reader, &mut serials, serial.clone(), &raw.serial_at)
            {
                reader
                    .error(&raw.serial_at, format!("{serial} is the device of the target in {line} already"));
            }
            let at = raw.resource_at.as_ref().unwrap_or(&raw.at);
            if let Some(line) = taken(reader, &mut resources, resource.to_string(), at) {
                reader.error(at, format!("resource {resource} mounts the target in {line} already"));
            }
        }
        self.check_one_mgs_per_host(reader);
        let whole =
            |(name, system): (&String, _)| Some((name.clone(), self.whole(reader, name, system)?.into()));
        self.0.iter().filter_map(whole).collect()
    }

    /// Two MGSs that can run on one host work until a failover, so a site can have them in production. An error would keep its
    /// manager from starting, and is reported only if they can never run at the same time.
    fn check_one_mgs_per_host(&self, reader: &mut Reader) {
        let all: Vec<&RawTarget> = self
            .0
            .values()
            .filter_map(|system| system.targets.iter().find(|raw| raw.target.is_mgs))
            .collect();
        for (position, RawTarget { at, target, .. }) in all.iter().enumerate() {
            for other in all[..position].iter().map(|raw| &raw.target) {
                let Some(host) = target.contested_host(other) else { continue };
                let conflict =
                    format!("{} and {} are each an MGS, and a server runs only one", target.name, other.name);
                let hint =
                    "share one MGS between the file systems (`mgs: NAME`), or give them separate hosts"
                        .to_owned();
                if target.hosts.len() == 1 && other.hosts.len() == 1 {
                    reader.error_with_hint(at, format!("{conflict}: both can run only on {host}"), hint);
                } else {
                    reader.warn(at, format!("{conflict}: a failover that brings both to {host} fails"), hint);
                }
            }
        }
    }

    fn whole(&self, reader: &mut Reader, name: &str, raw: &RawSystem) -> Option<FileSystem> {
        let mut targets: Vec<Target> = raw.targets.iter().map(|raw| raw.target.clone()).collect();
        targets.sort_by_key(|target| (target.rank(), target.index));
        if raw.is_whole && !targets.iter().any(|target| (target.role, target.index) == (Role::Mdt, 0)) {
            reader.error(&raw.at.key("targets"), format!("{name} has no MDT0000"));
        }
        let owner = self.owner_of_mgs(reader, name, raw)?;
        let mgs = owner.own_mgs()?.clone();
        let mut nids = owner.nids.clone();
        nids.retain(|host, _| mgs.hosts.contains(host));
        nids.extend(raw.nids.clone());
        let mut told = BTreeSet::new();
        for RawTarget { at, target, .. } in raw.targets.iter().filter(|raw| raw.target.format.is_some()) {
            for host in target.hosts.iter().chain(&mgs.hosts) {
                if !nids.contains_key(host) && told.insert(host) {
                    let message = format!("{} is not formatted without the NIDs of {host}", target.name);
                    let hint = "write under `nids` what `lctl list_nids` prints there".to_owned();
                    reader.error_with_hint(&at.key("format"), message, hint);
                }
            }
        }
        Some(FileSystem { name: name.to_owned(), targets, mgs, nids })
    }

    /// The file system that has the MGS of this one among its targets.
    fn owner_of_mgs<'a>(
        &'a self,
        reader: &mut Reader,
        name: &str,
        raw: &'a RawSystem,
    ) -> Option<&'a RawSystem> {
        let mut own = raw.targets.iter().filter(|raw| raw.target.is_mgs);
        match (own.next(), own.next(), &raw.shared) {
            (Some(_), None, None) => Some(raw),
            (Some(first), Some(RawTarget { at, .. }), _) | (Some(first), _, Some((at, _))) => {
                reader.refuse(at, format!("{name} has an MGS already: {}", first.target.name), None)
            }
            (None, _, None) if raw.is_whole => {
                let hint =
                    "add an MGT, give MDT0000 `mgs: true`, or name the file system that has it as `mgs`";
                reader.refuse(&raw.at.key("targets"), format!("{name} has no MGS"), Some(hint))
            }
            (None, _, None) => None,
            (None, _, Some((at, other))) => match self.0.get(other) {
                Some(owner) if owner.shared.is_none() => Some(owner),
                Some(_) => reader.refuse(at, format!("{other} has no MGS of its own"), None),
                None => {
                    let known = self.0.keys().map(String::as_str);
                    reader.unknown(at, format!("there is no file system {other:?}"), other, known);
                    None
                }
            },
        }
    }
}

impl RawSystem {
    fn own_mgs(&self) -> Option<&Target> {
        self.targets.iter().map(|raw| &raw.target).find(|target| target.is_mgs)
    }
}

/// Notes where something is written. If it was written before: in which line.
fn taken(reader: &Reader, places: &mut BTreeMap<String, At>, what: String, at: &At) -> Option<String> {
    let first = places.get(&what).map(|first| reader.line(first, at));
    places.entry(what).or_insert_with(|| at.clone());
    first
}

fn nids(reader: &mut Reader, field: &Field<'_>, hosts: &Hosts) -> BTreeMap<HostId, Vec<String>> {
    let mut all = BTreeMap::new();
    let mut places = BTreeMap::new();
    for (key, node) in reader.value(field, "a mapping", Node::entries).unwrap_or_default() {
        let field = Field::new(node, field.at.key(&shown(&key.text)).path);
        let written = if node.is_null() { Vec::new() } else { reader.one_or_more(&field) };
        for (at, nid) in &written {
            if !is_nid(nid) {
                let hint =
                    "write each as `lctl list_nids` prints it: [10.0.0.1@tcp, 10.1.0.1@o2ib]".to_owned();
                reader.error_with_hint(at, format!("\"{}\" is not a NID", shown(nid)), hint);
            } else if let Some(line) = taken(reader, &mut places, canonical_nid(nid), at) {
                reader.warn(at, format!("{nid} is there already, in {line}"), None);
            }
        }
        let at = field.at.told_at(key.place);
        if let Some(host) = hosts.resolve(reader, &at, &key.text).filter(|_| !written.is_empty())
            && all.insert(host.clone(), written.into_iter().map(|(_, nid)| nid).collect()).is_some()
        {
            reader.error(&at, format!("{host} is there already"));
        }
    }
    all
}

#[cfg(test)]
mod tests;
