//! Parses file systems from the `file_systems` list and the files in `ha.d`.
//!
//! First, their targets become ordinary resources and groups ([`Systems::add_generated_resources`]). After
//! those are resolved, the file systems are built from them ([`Systems::resolve`]).
//!
//! A `Raw...` type holds an entry as it is written, before its references are resolved. `at` is its location
//! in the file, where its problems are reported.

mod format_options;
mod hsm;
use coordinatool_yaml::{Field, Location, Node, Reader, sanitized};

pub(super) mod mount_options;
mod target;
mod zpool;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::ids::{HostId, ResourceId};

use self::target::{Placement, RawTarget};
use self::zpool::RawPool;
use super::groups::RawGroup;
use super::host::Hosts;
use super::order::ConfiguredRole;
use super::resource::RawResource;
use super::{Config, Resource, keys};
use crate::file_system::device::DeviceName;
use crate::file_system::names::{canonical_nid, check_fsname, is_nid};
use crate::file_system::{FileSystem, Target};
use crate::hsm::Hsm;
use crate::storage;

/// A file system as written in the file.
struct RawSystem {
    at: Location,
    /// The other file system whose MGS this one uses.
    shared_mgs: Option<(Location, String)>,
    nids: BTreeMap<HostId, Vec<String>>,
    hsm: Option<Hsm>,
    pools: Vec<RawPool>,
    targets: Vec<RawTarget>,
    /// True if every target was parsed without an error. Only then does `targets` list all targets in the
    /// file.
    are_all_targets_valid: bool,
}

/// All file systems, by name.
#[derive(Default)]
pub(super) struct Systems(BTreeMap<String, RawSystem>);

impl Systems {
    /// Parses and adds one file system. `file_stem` is the `NAME` of its file `NAME.yaml` in `ha.d`, which
    /// the name must match, or `None` for an item of `file_systems`. An invalid target is reported and left
    /// out.
    pub(super) fn read(
        &mut self,
        reader: &mut Reader,
        item: Field<'_>,
        file_stem: Option<&str>,
        hosts: &Hosts,
    ) {
        let Some(fields) = reader.mapping_with_keys(item, &keys::FILE_SYSTEM.names()) else { return };
        let Some(name) = self.read_name(reader, &fields.get("name"), file_stem) else { return };

        if !fields.has("targets") {
            reader.error(&fields.at.key("targets"), "this required key is missing");
        }
        let items = reader.list(&fields.get("targets"));
        let item_count = items.as_ref().map(Vec::len);
        let targets = read_targets(reader, items.unwrap_or_default(), name, hosts);

        let pools = reader.list(&fields.get("zpools")).unwrap_or_default();
        let pools = pools.into_iter().filter_map(|item| zpool::read(reader, item, hosts)).collect();

        let mgs = fields.get("mgs");
        let system = RawSystem {
            shared_mgs: reader.optional_name(&mgs).map(|name| (mgs.at.clone(), name.to_owned())),
            nids: read_nids(reader, &fields.get("nids"), hosts),
            hsm: hsm::read(reader, &fields, name),
            are_all_targets_valid: item_count == Some(targets.len()),
            pools,
            targets,
            at: fields.at,
        };
        self.0.insert(name.to_owned(), system);
    }

    /// Reads the name of a file system. Returns `None` if it is invalid or already taken.
    fn read_name<'a>(
        &self,
        reader: &mut Reader,
        field: &Field<'a>,
        file_stem: Option<&str>,
    ) -> Option<&'a str> {
        let name = reader.required_name(field)?;
        if let Err(rule) = check_fsname(name) {
            return reader.reject(&field.at, format!("invalid name {name:?}: {rule}"));
        }
        if let Some(first) = self.0.get(name) {
            let line = reader.describe_line(&first.at, &field.at);
            return reader.reject(&field.at, format!("file system {name} is already defined in {line}"));
        }

        if file_stem.is_some_and(|file_stem| file_stem != name) {
            reader.error(&field.at, format!("the file for file system {name} must be named {name}.yaml"));
        }
        Some(name)
    }

    /// Adds the resources generated from pools and targets, records each target's role in its resource, and
    /// returns the generated groups. `index` maps each name to its position in `resources`, and is extended
    /// too.
    pub(super) fn add_generated_resources(
        &mut self,
        reader: &mut Reader,
        resources: &mut Vec<RawResource>,
        index: &mut BTreeMap<ResourceId, usize>,
    ) -> Vec<RawGroup> {
        let mut groups = self.add_pool_resources(reader, resources, index);
        let importers = importers_by_pool(resources);

        for raw in self.0.values_mut().flat_map(|system| &mut system.targets) {
            // A target that names an existing `resource` generates none.
            let Some((resource, placement)) = raw.generated.take() else { continue };
            let id = resource.spec.id.clone();
            if let Some(first) = index.get(&id) {
                let line = reader.describe_line(&resources[*first].at, &raw.at);
                let hint = format!(
                    "if the existing resource mounts this target, add `resource: {id}` to the target"
                );
                let message = format!("resource {id} is already defined in {line}");
                reader.error_with_hint(&raw.at.key("name"), message, hint);
                continue;
            }

            match placement {
                Placement::OwnGroup(group) => groups.push(*group),
                Placement::InPool(pool) => {
                    let at = raw.at.key("device");
                    if let Some(importer) = only_importer(reader, &at, &pool, &importers) {
                        resources[importer].dependents.push((at, id.to_string()));
                    }
                }
            }
            index.insert(id, resources.len());
            resources.push(resource);
        }

        self.record_roles(resources, index);
        groups
    }

    /// Records the file system and the role of each target in its resource. They determine the start order.
    fn record_roles(&self, resources: &mut [RawResource], index: &BTreeMap<ResourceId, usize>) {
        for (name, system) in &self.0 {
            let shared_mgs = system.shared_mgs.as_ref().and_then(|(_, owner)| self.0.get(owner)?.own_mgs());
            let shared_mgs = shared_mgs.and_then(|mgs| index.get(&mgs.resource).copied());
            for RawTarget { target, .. } in &system.targets {
                if let Some(&position) = index.get(&target.resource) {
                    resources[position].configured_role = Some(ConfiguredRole::new(name, target, shared_mgs));
                }
            }
        }
    }

    /// Adds the resources of the pools, and returns their groups.
    fn add_pool_resources(
        &mut self,
        reader: &mut Reader,
        resources: &mut Vec<RawResource>,
        index: &mut BTreeMap<ResourceId, usize>,
    ) -> Vec<RawGroup> {
        let mut groups = Vec::new();
        for raw in self.0.values_mut().flat_map(|system| &mut system.pools) {
            let Some((resource, group)) = raw.generated.take() else { continue };
            let id = resource.spec.id.clone();
            if let Some(first) = index.get(&id) {
                let line = reader.describe_line(&resources[*first].at, &raw.at);
                let hint =
                    "if the existing resource imports this pool, remove the pool from `zpools`".to_owned();
                let message = format!("resource {id} is already defined in {line}");
                reader.error_with_hint(&raw.at.key("name"), message, hint);
                continue;
            }

            index.insert(id, resources.len());
            resources.push(resource);
            groups.push(group);
        }
        groups
    }

    /// Checks that each pool has a target, and that its disks belong to nothing else. `serials` has the
    /// locations of the targets' serials.
    fn check_pools(&self, reader: &mut Reader, config: &Config, mut serials: FirstUses) {
        // After an error, a pool may seem unused only because its target was invalid.
        let has_no_errors = reader.errors.is_empty();
        let targets = self.0.values().flat_map(|system| &system.targets);
        let pools_with_target: BTreeSet<&str> =
            targets.filter_map(|raw| config.zpool_name_of(&raw.target)).collect();

        let mut resources_by_device: BTreeMap<&str, Vec<&Resource>> = BTreeMap::new();
        for resource in config.resources.values() {
            if let Some(device) = storage::device(&resource.spec) {
                resources_by_device.entry(device).or_default().push(resource);
            }
        }

        for RawPool { at, pool, disks, .. } in self.0.values().flat_map(|system| &system.pools) {
            if has_no_errors && !pools_with_target.contains(pool.name.as_str()) {
                let hint = format!("add a target with `device: {}/NAME` and without `hosts`", pool.name);
                reader.error_with_hint(at, format!("pool {} holds no target", pool.name), hint);
            }

            for (at, DeviceName { serial, path }) in disks {
                if let Some(line) = serials.earlier_line_or_insert(reader, serial, at) {
                    reader.error(&at.key("serial"), format!("serial {serial} is already used in {line}"));
                }

                // On hosts that the pool does not use, the same path can be a different disk.
                let mut users = resources_by_device.get(path.as_str()).into_iter().flatten();
                if let Some(user) = users.find(|user| config.hosts_of(user).any(|it| pool.hosts.contains(it)))
                {
                    reader.error(&at.key("device"), format!("{path} is the device of {}", user.spec.id));
                }
            }
        }
    }

    /// Validates the file systems, individually and against each other, and returns them by name. Each target
    /// first gets its hosts, device and mount point from its resource in `config`. Problems go to `reader`.
    pub(super) fn resolve(
        mut self,
        reader: &mut Reader,
        config: &Config,
    ) -> BTreeMap<String, Arc<FileSystem>> {
        // A device or a resource can belong to only one target of all file systems.
        let mut serials = FirstUses::default();
        let mut resources = FirstUses::default();
        for raw in self.0.values_mut().flat_map(|system| &mut system.targets) {
            raw.fill_in_from_resource(reader, config);
            let Target { serial, resource, .. } = &raw.target;

            if let Some(serial) = serial
                && let Some(line) = serials.earlier_line_or_insert(reader, serial, &raw.serial_at)
            {
                reader.error(
                    &raw.serial_at,
                    format!("serial {serial} is already used by the target in {line}"),
                );
            }

            let at = raw.resource_at.as_ref().unwrap_or(&raw.at);
            if let Some(line) = resources.earlier_line_or_insert(reader, resource.as_str(), at) {
                reader.error(at, format!("resource {resource} already mounts the target in {line}"));
            }
        }
        self.check_pools(reader, config, serials);
        self.check_one_mgs_per_host(reader);

        let mut systems = BTreeMap::new();
        for (name, raw) in &self.0 {
            if let Some(system) = self.build(reader, name, raw) {
                systems.insert(name.clone(), Arc::new(system));
            }
        }
        systems
    }

    /// Reports two MGSs that have a host in common, because a server can run only one MGS. If that host is
    /// the only host of both, this is an error. Otherwise it is only a warning: such a site works until a
    /// failover, and an error would prevent the manager from starting.
    fn check_one_mgs_per_host(&self, reader: &mut Reader) {
        let mgs_targets: Vec<&RawTarget> = self
            .0
            .values()
            .filter_map(|system| system.targets.iter().find(|raw| raw.target.is_mgs))
            .collect();

        // Compare each pair once, and report it at the second of the two.
        for (position, RawTarget { at, target, .. }) in mgs_targets.iter().enumerate() {
            for other in mgs_targets[..position].iter().map(|raw| &raw.target) {
                let Some(host) = target.contested_host(other) else { continue };
                let conflict = format!(
                    "{} and {} are both an MGS, but a server can run only one MGS",
                    target.name, other.name
                );
                let hint =
                    "share one MGS between the file systems (`mgs: NAME`), or give each MGS its own hosts"
                        .to_owned();

                if target.hosts.len() == 1 && other.hosts.len() == 1 {
                    reader.error_with_hint(at, format!("{conflict}: both can run only on {host}"), hint);
                } else {
                    reader.warn_with_hint(
                        at,
                        format!("{conflict}: a failover that brings both to {host} would fail"),
                        hint,
                    );
                }
            }
        }
    }

    /// Builds a file system with its targets in start order, and reports a missing MDT0000 and missing NIDs.
    /// Returns `None` only if its MGS cannot be determined.
    fn build(&self, reader: &mut Reader, name: &str, raw: &RawSystem) -> Option<FileSystem> {
        let mut targets: Vec<Target> = raw.targets.iter().map(|raw| raw.target.clone()).collect();
        targets.sort_by_key(|target| (target.rank(), target.index));

        // If a target is invalid, it may be MDT0000, and its error has been reported.
        if raw.are_all_targets_valid
            && !targets.iter().any(|target| (target.role, target.index) == (Role::Mdt, 0))
        {
            reader.error(&raw.at.key("targets"), format!("{name} has no MDT0000"));
        }

        // The NIDs of a shared MGS may be written in the file of the file system that owns it.
        let owner = self.owner_of_mgs(reader, name, raw)?;
        let mgs = owner.own_mgs()?.clone();
        let mut nids = owner.nids.clone();
        nids.retain(|host, _| mgs.hosts.contains(host));
        nids.extend(raw.nids.clone());

        // `mkfs.lustre` writes the NIDs of the target's hosts and of the MGS's hosts to the device.
        let mut reported_hosts = BTreeSet::new();
        for RawTarget { at, target, .. } in raw.targets.iter().filter(|raw| raw.target.format.is_some()) {
            for host in target.hosts.iter().chain(&mgs.hosts) {
                if !nids.contains_key(host) && reported_hosts.insert(host) {
                    let message = format!("cannot format {} without the NIDs of {host}", target.name);
                    let hint = "add that host's output of `lctl list_nids` under `nids`".to_owned();
                    reader.error_with_hint(&at.key("format"), message, hint);
                }
            }
        }
        Some(FileSystem { name: name.to_owned(), targets, mgs, nids, hsm: raw.hsm.clone() })
    }

    /// Returns the file system whose targets include the MGS of `raw`: `raw` itself, or the one that its
    /// `mgs` names. Reports an error and returns `None` if there is no MGS or more than one.
    fn owner_of_mgs<'a>(
        &'a self,
        reader: &mut Reader,
        name: &str,
        raw: &'a RawSystem,
    ) -> Option<&'a RawSystem> {
        // A file system with its own MGS can have neither a second one nor the key `mgs`.
        let mut mgs_targets = raw.targets.iter().filter(|raw| raw.target.is_mgs);
        if let Some(first) = mgs_targets.next() {
            let second_at = mgs_targets.next().map(|second| &second.at);
            let shared_at = raw.shared_mgs.as_ref().map(|(at, _)| at);
            if let Some(at) = second_at.or(shared_at) {
                return reader.reject(at, format!("{name} already has an MGS: {}", first.target.name));
            }
            return Some(raw);
        }

        let Some((at, other)) = &raw.shared_mgs else {
            // Report the missing MGS only if all targets are valid. An invalid target may be the MGS, and its
            // error is already reported.
            if raw.are_all_targets_valid {
                let hint = "add an MGT, set `mgs: true` on MDT0000, or use another file system's MGS with \
                            `mgs: NAME`";
                reader.error_with_hint(&raw.at.key("targets"), format!("{name} has no MGS"), hint.to_owned());
            }
            return None;
        };

        match self.0.get(other) {
            Some(owner) if owner.shared_mgs.is_none() => Some(owner),
            Some(_) => reader.reject(at, format!("{other} has no MGS of its own")),
            None => {
                let known = self.0.keys().map(String::as_str);
                reader.error_with_suggestion(at, format!("there is no file system {other:?}"), other, known);
                None
            }
        }
    }
}

impl RawSystem {
    fn own_mgs(&self) -> Option<&Target> {
        self.targets.iter().map(|raw| &raw.target).find(|target| target.is_mgs)
    }
}

/// Parses the targets of a file system, without the invalid and repeated ones.
fn read_targets(reader: &mut Reader, items: Vec<Field<'_>>, system: &str, hosts: &Hosts) -> Vec<RawTarget> {
    let mut targets = Vec::new();
    let mut names = FirstUses::default();
    for item in items {
        let Some(raw) = target::read(reader, item, system, hosts) else { continue };
        let name = &raw.target.name;
        match names.earlier_line_or_insert(reader, name, &raw.at) {
            Some(line) => reader.error(&raw.at.key("name"), format!("{name} is already defined in {line}")),
            None => targets.push(raw),
        }
    }
    targets
}

/// Returns the indexes of the resources that import each pool. Such a resource names a pool but no device.
fn importers_by_pool(resources: &[RawResource]) -> BTreeMap<String, Vec<usize>> {
    let mut importers: BTreeMap<String, Vec<usize>> = BTreeMap::new();
    for (position, resource) in resources.iter().enumerate() {
        if let (Some(pool), None) = (storage::pool(&resource.spec), storage::device(&resource.spec)) {
            importers.entry(pool.to_owned()).or_default().push(position);
        }
    }
    importers
}

/// Returns the index of the resource that imports `pool`. Reports an error unless there is exactly one such
/// resource. `importers` maps each pool to the indexes of the resources that import it.
fn only_importer(
    reader: &mut Reader,
    at: &Location,
    pool: &str,
    importers: &BTreeMap<String, Vec<usize>>,
) -> Option<usize> {
    match importers.get(pool).map(Vec::as_slice) {
        Some([importer]) => Some(*importer),
        Some(_) => {
            let hint = "define a resource for the target as a dependent of the resource that imports the \
                 right pool; then set `resource` here to the name of the new resource";
            reader.reject_with_hint(at, format!("several resources import a pool named {pool}"), Some(hint))
        }
        None => {
            reader.reject_with_hint(at, format!("there is no pool {pool}"), Some("define it in `zpools`"))
        }
    }
}

/// Finds duplicates among values that must be unique. It maps each value to the location of its first use.
#[derive(Default)]
struct FirstUses(BTreeMap<String, Location>);

impl FirstUses {
    /// Records where `value` is defined. If it was already defined, returns that earlier line for a message.
    fn earlier_line_or_insert(&mut self, reader: &Reader, value: &str, at: &Location) -> Option<String> {
        if let Some(first) = self.0.get(value) {
            return Some(reader.describe_line(first, at));
        }
        self.0.insert(value.to_owned(), at.clone());
        None
    }
}

/// Parses `nids`: a mapping from hosts to their NIDs. Reports invalid NIDs and repeated hosts, and warns
/// about a repeated NID. A host without NIDs is left out.
fn read_nids(reader: &mut Reader, field: &Field<'_>, hosts: &Hosts) -> BTreeMap<HostId, Vec<String>> {
    let mut nids_by_host = BTreeMap::new();
    let mut listed = FirstUses::default();
    for (key, field) in reader.entries(field).unwrap_or_default() {
        let nids =
            if field.node.is_some_and(Node::is_null) { Vec::new() } else { reader.one_or_more(&field) };
        for (at, nid) in &nids {
            if !is_nid(nid) {
                let hint = "use the format of `lctl list_nids`, such as [10.0.0.1@tcp, 10.1.0.1@o2ib]";
                reader.error_with_hint(at, format!("\"{}\" is not a NID", sanitized(nid)), hint.to_owned());
            } else if let Some(line) = listed.earlier_line_or_insert(reader, &canonical_nid(nid), at) {
                reader.warn(at, format!("{nid} is already listed in {line}"));
            }
        }

        // Two keys can name the same host, with and without its port.
        let at = field.at.reported_at(key.place);
        let Some(host) = hosts.resolve(reader, &at, &key.text) else { continue };
        let nids: Vec<String> = nids.into_iter().map(|(_, nid)| nid).collect();
        if !nids.is_empty() && nids_by_host.insert(host.clone(), nids).is_some() {
            reader.error(&at, format!("the NIDs of {host} are already listed"));
        }
    }
    nids_by_host
}

#[cfg(test)]
mod tests;
