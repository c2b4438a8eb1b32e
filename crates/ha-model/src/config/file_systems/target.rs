//! Parses one target of a file system.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::Role;
use coordinatool_ha_api::file_system::zfs::pool_of;
use coordinatool_ha_api::ids::HostId;
use coordinatool_yaml::{Field, Location, Reader};

use super::super::groups::RawGroup;
use super::super::host::Hosts;
use super::super::resource::{self, RawResource};
use super::super::{Config, keys};
use super::{format_options, mount_options};
use crate::file_system::Target;
use crate::file_system::names::{parse_target, plain_serial, short_name};
use crate::protocol::ResourceSpec;
use crate::storage;

/// Keys that configure the resource and group generated for a target. They conflict with `resource`.
const GENERATED_RESOURCE_KEYS: [&str; 8] =
    ["hosts", "device", "mountpoint", "mount_options", "operations", "failures", "auto_failback", "prefers"];
/// Keys that a dataset takes from its pool, or has no use for.
const BLOCK_DEVICE_KEYS: [&str; 3] = ["serial", "auto_failback", "prefers"];
/// Device names that the kernel assigns in discovery order, so they can differ between hosts and boots.
const UNSTABLE_DEVICE_PREFIXES: [&str; 4] = ["/dev/sd", "/dev/vd", "/dev/nvme", "/dev/dm-"];

/// A target as written in the file.
pub(super) struct RawTarget {
    pub at: Location,
    /// The location of `serial`.
    pub serial_at: Location,
    /// The location of `resource`, or `None` if the resource is generated.
    pub resource_at: Option<Location>,
    /// Its hosts, device and mount point are empty until [`RawTarget::fill_in_from_resource`] is called.
    pub target: Target,
    /// The generated resource, until it is added to the configuration.
    pub generated: Option<(RawResource, Placement)>,
}

/// The group to which the generated resource of a target belongs.
pub(super) enum Placement {
    OwnGroup(Box<RawGroup>),
    /// The resource is a dependent of the resource that imports this pool.
    InPool(String),
}

/// Parses a target. Returns `None` if it has no valid name. Its hosts, device and mount point stay empty
/// until `RawTarget::fill_in_from_resource` copies them from its resource and group, which may be defined
/// elsewhere.
pub(super) fn read(reader: &mut Reader, item: Field<'_>, system: &str, hosts: &Hosts) -> Option<RawTarget> {
    let fields = reader.mapping_with_keys(item, &keys::TARGET.names())?;
    let (role, index) = read_role_and_index(reader, &fields.get("name"), system)?;
    let name = format!("{system}-{}", short_name(role, index));
    let is_mgs = read_is_mgs(reader, &fields.get("mgs"), role);
    let mount_options = mount_options::read(reader, &fields.get("mount_options"));

    // A target either names an existing resource, or has the keys from which one is generated.
    let resource = fields.get("resource");
    let mut generated = None;
    if resource.node.is_none() {
        generated = Some(generate_resource(reader, &fields, &name, &mount_options, hosts));
    } else {
        for key in GENERATED_RESOURCE_KEYS.into_iter().filter(|key| fields.has(key)) {
            let message =
                "this key cannot be used with `resource`; configure the resource or its group instead";
            reader.error(&fields.get(key).at, message);
        }
    }

    let target = Target {
        // A generated resource has the name of its target.
        resource: reader.optional_name(&resource).unwrap_or(&name).into(),
        name,
        role,
        index,
        is_mgs,
        hosts: Vec::new(),
        device: String::new(),
        mountpoint: String::new(),
        mount_options,
        serial: reader.optional_name(&fields.get("serial")).map(plain_serial),
        format: read_format_options(reader, &fields),
    };
    let serial_at = fields.get("serial").at;
    let resource_at = if resource.node.is_some() { Some(resource.at) } else { None };
    Some(RawTarget { at: fields.at, serial_at, resource_at, target, generated })
}

fn read_is_mgs(reader: &mut Reader, field: &Field<'_>, role: Role) -> bool {
    let configured = reader.boolean(field);
    let is_mgs = match role {
        Role::Mdt => return configured.unwrap_or(false),
        Role::Mgt => true,
        Role::Ost => false,
    };
    if configured.is_some_and(|configured| configured != is_mgs) {
        let message = "`mgs` can be changed only on an MDT: an MGT is always an MGS, and an OST never is";
        reader.error(&field.at, message);
    }
    is_mgs
}

fn read_role_and_index(reader: &mut Reader, field: &Field<'_>, system: &str) -> Option<(Role, u16)> {
    let name = reader.required_name(field)?;
    match parse_target(name) {
        Some((Some(other), ..)) if other != system => {
            reader.reject(&field.at, format!("{name} is not a target of {system}"))
        }
        Some((_, role, index)) => Some((role, index)),
        None => {
            let hint =
                "use MGT, or MDT or OST followed by four hexadecimal digits up to ffdf, such as OST000a";
            reader.reject_with_hint(&field.at, format!("{name:?} is not a valid target name"), Some(hint))
        }
    }
}

fn read_format_options(reader: &mut Reader, fields: &Field<'_>) -> Option<Vec<String>> {
    let field = fields.get("format");
    let is_dataset = pool_of_device(fields).is_some();
    let options = format_options::read(reader, &fields.get("format_options"), is_dataset);
    if !reader.boolean(&field)? {
        return None;
    }

    if fields.has("resource") {
        let hint = "set `hosts` and `device` on the target, and remove its resource and group";
        reader.reject_with_hint(&field.at, "cannot format a target that has `resource`", Some(hint))
    } else if is_dataset && fields.has("hosts") {
        let hint = "remove `hosts`, and define the pool with its hosts in `zpools`";
        reader.reject_with_hint(&field.at, "cannot format a ZFS dataset that has its own `hosts`", Some(hint))
    } else if !is_dataset && !fields.has("serial") {
        let hint = "find the serial with `ctool fs discover --devices FSNAME`";
        reader.reject_with_hint(&field.at, "cannot format a device without its `serial`", Some(hint))
    } else {
        Some(options)
    }
}

/// Returns the pool of a target whose `device` is a dataset.
fn pool_of_device<'a>(fields: &Field<'a>) -> Option<&'a str> {
    pool_of(fields.get("device").node?.text()?)
}

/// Returns whether `text` is a normalized absolute path without white space or wildcards.
/// `lustre/conf/resource/Lustre` passes its parameters to the shell unquoted.
pub(super) fn is_path(text: &str) -> bool {
    let Some(relative) = text.strip_prefix('/') else { return false };
    text.len() < 4096
        && !text.contains(|c: char| c.is_whitespace() || c.is_control() || "*?[".contains(c))
        && relative.trim_end_matches('/').split('/').all(|part| !matches!(part, "" | "." | ".."))
}

/// Generates the resource for a target that has no key `resource`. Also returns the group in which to place
/// the resource. A dataset without `hosts` joins the group of its pool, and any other target gets its own
/// group.
fn generate_resource(
    reader: &mut Reader,
    fields: &Field<'_>,
    name: &str,
    mount_options: &[String],
    all_hosts: &Hosts,
) -> (RawResource, Placement) {
    let field = fields.get("device");
    let device = reader.text_matching(&field, "is neither a plain absolute path nor a dataset", |text| {
        is_path(text) || pool_of(text).is_some()
    });
    let placement = match pool_of_device(fields) {
        Some(pool) if !fields.has("hosts") => in_pool(reader, fields, pool),
        _ => own_group(reader, fields, name, device, all_hosts),
    };

    let mountpoint = reader.text_matching(&fields.get("mountpoint"), "is not a plain absolute path", is_path);
    let default_mountpoint = format!("/mnt/lustre/{name}");
    let mountpoint = mountpoint.unwrap_or(&default_mountpoint);
    // Fall back to the target's name, so that two targets without a device are not also reported as
    // duplicates.
    let device = device.unwrap_or(name);

    // `make_mountpoint` tells the agent to create the directory, which a failover host may lack.
    let mut parameters = BTreeMap::from([
        ("target".to_owned(), device.trim_end_matches('/').to_owned()),
        ("mountpoint".to_owned(), mountpoint.trim_end_matches('/').to_owned()),
        ("make_mountpoint".to_owned(), "true".to_owned()),
    ]);
    if !mount_options.is_empty() {
        parameters.insert("mountoptions".to_owned(), format!("-o {}", mount_options.join(",")));
    }

    let spec = ResourceSpec { id: name.into(), kind: "lustre/Lustre".to_owned(), parameters };
    let mut raw = RawResource::new(fields.at.clone(), spec);
    resource::read_operations_and_failures(reader, fields, &mut raw);
    (raw, placement)
}

fn in_pool(reader: &mut Reader, fields: &Field<'_>, pool: &str) -> Placement {
    for key in BLOCK_DEVICE_KEYS.into_iter().filter(|key| fields.has(key)) {
        reader
            .error(&fields.get(key).at, "this key cannot be used with a dataset; configure its pool instead");
    }
    Placement::InPool(pool.to_owned())
}

/// Returns the placement of a target in a group of its own. Reports a missing `hosts` or `device`, and warns
/// about a device that may not work after a failover.
fn own_group(
    reader: &mut Reader,
    fields: &Field<'_>,
    name: &str,
    device: Option<&str>,
    all_hosts: &Hosts,
) -> Placement {
    for key in ["hosts", "device"].into_iter().filter(|key| !fields.has(key)) {
        let hint = "a target needs either `hosts` and `device`, or `resource`".to_owned();
        reader.error_with_hint(&fields.at.key(key), "this required key is missing", hint);
    }

    let hosts = hosts(reader, &fields.get("hosts"), all_hosts);
    if let Some(device) = device
        && hosts.len() > 1
    {
        let at = fields.get("device").at;
        if pool_of(device).is_some() {
            let hint = "remove `hosts`, and define the pool with its hosts in `zpools`".to_owned();
            reader.warn_with_hint(
                &at,
                format!("no resource imports the pool of {device} during a failover"),
                hint,
            );
        }
        warn_if_device_name_is_unstable(reader, &at, device);
    }
    Placement::OwnGroup(Box::new(group(reader, fields, name, hosts)))
}

/// Generates the group of a target or pool.
pub(super) fn group(reader: &mut Reader, fields: &Field<'_>, name: &str, hosts: Vec<HostId>) -> RawGroup {
    let auto_failback = reader.boolean(&fields.get("auto_failback")).unwrap_or(false);
    let group = RawGroup::plain(fields.at.key("name"), name.into(), hosts, auto_failback);
    group.preferring(reader.string_list(&fields.get("prefers")))
}

/// Warns about a path that does not identify a shared device.
pub(super) fn warn_if_device_name_is_unstable(reader: &mut Reader, at: &Location, device: &str) {
    if UNSTABLE_DEVICE_PREFIXES.iter().any(|prefix| device.starts_with(prefix)) {
        let message = format!("{device} may refer to a different device on another host or after a reboot");
        reader.warn_with_hint(at, message, "use its name in /dev/disk/by-id or /dev/mapper".to_owned());
    }
}

pub(super) fn hosts(reader: &mut Reader, field: &Field<'_>, all_hosts: &Hosts) -> Vec<HostId> {
    if field.node.and_then(|node| node.items()).is_some_and(<[_]>::is_empty) {
        reader.error(&field.at, "the target has no host to run on");
    }
    let mut hosts = Vec::new();
    for (at, name) in reader.one_or_more(field) {
        match all_hosts.resolve(reader, &at, &name) {
            Some(id) if hosts.contains(&id) => reader.error(&at, format!("{id} is already in this list")),
            id => hosts.extend(id),
        }
    }
    hosts
}

impl RawTarget {
    /// Fills in the hosts, device and mount point from the target's resource and group.
    pub(super) fn fill_in_from_resource(&mut self, reader: &mut Reader, config: &Config) {
        let id = &self.target.resource;
        let Some(resource) = config.resources.get(id) else {
            return self.report_missing_resource(reader, config);
        };

        if let Some(group) = config.groups.get(&resource.group) {
            self.target.hosts = group.hosts().cloned().collect();
        }

        if let Some((device, mountpoint)) = mounted_target(&resource.spec) {
            self.target.device = device.to_owned();
            self.target.mountpoint = mountpoint.to_owned();
        } else if let Some(at) = &self.resource_at {
            reader.error(at, format!("resource {id} does not mount a Lustre target"));
        }
    }

    fn report_missing_resource(&self, reader: &mut Reader, config: &Config) {
        let id = &self.target.resource;
        if let Some(at) = &self.resource_at {
            let known = config.resources.keys().map(|id| id.as_str());
            reader.error_with_suggestion(
                at,
                format!("there is no resource {id} in any group"),
                id.as_str(),
                known,
            );
        } else if reader.errors.is_empty() {
            // The generated resource is missing, and no other error explains why. The only remaining cause is
            // that its pool is in no group.
            let message = format!("the resource that imports the pool of {id} is not in any group");
            reader.error(&self.at.key("device"), message);
        }
    }
}

/// Returns the device and the mount point of a resource that mounts a Lustre target.
fn mounted_target(spec: &ResourceSpec) -> Option<(&str, &str)> {
    if !storage::is_target(spec) {
        return None;
    }
    let device = storage::device(spec).or(spec.parameters.get("target").map(String::as_str))?;
    Some((device, storage::mountpoint(spec)?))
}
