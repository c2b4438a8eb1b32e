//! Parses one entry of a file system's `zpools`.

use std::collections::BTreeMap;

use coordinatool_yaml::{Field, Location, Reader, sanitized};

use super::super::groups::RawGroup;
use super::super::host::Hosts;
use super::super::keys;
use super::super::resource::{self, RawResource};
use super::target::{self, is_path};
use crate::file_system::device::DeviceName;
use crate::file_system::names::plain_serial;
use crate::file_system::zfs::pool::{Redundancy, Vdev, VdevClass, Zpool, check_name};
use crate::protocol::ResourceSpec;

/// The properties that [`crate::file_system::zfs::pool::NewPool`] sets itself, or that would override those.
const RESERVED_PROPERTIES: [&str; 6] = ["altroot", "cachefile", "comment", "multihost", "readonly", "tname"];

/// A pool as written in the file.
pub(super) struct RawPool {
    pub at: Location,
    pub pool: Zpool,
    /// Each disk with its location.
    pub disks: Vec<(Location, DeviceName)>,
    /// The generated resource and group, until they are added to the configuration.
    pub generated: Option<(RawResource, RawGroup)>,
}

/// Parses a pool, and generates the pool's resource and group. Returns `None` if the pool has no valid name.
/// Other errors are only reported. A pool without `vdevs` exists already.
pub(super) fn read(reader: &mut Reader, item: Field<'_>, all_hosts: &Hosts) -> Option<RawPool> {
    let fields = reader.mapping_with_keys(item, &keys::ZPOOL.names())?;
    let name = reader.required_name(&fields.get("name"))?;
    if let Err(rule) = check_name(name) {
        return reader.reject(&fields.get("name").at, format!("invalid name {name:?}: {rule}"));
    }

    if !fields.has("hosts") {
        reader.error(&fields.at.key("hosts"), "this required key is missing");
    }
    let hosts = target::hosts(reader, &fields.get("hosts"), all_hosts);

    let mut disks = Vec::new();
    let mut vdevs = Vec::new();
    for item in reader.list(&fields.get("vdevs")).unwrap_or_default() {
        vdevs.extend(read_vdev(reader, item, &mut disks));
    }
    if fields.has("vdevs") && vdevs.iter().all(|vdev| vdev.class != VdevClass::Data) {
        reader.error(&fields.get("vdevs").at, "a pool needs at least one vdev of the class `data`");
    }

    // After a failover, each path must still lead to the same disk.
    if hosts.len() > 1 {
        for (at, disk) in &disks {
            target::warn_if_device_name_is_unstable(reader, &at.key("device"), &disk.path);
        }
    }

    let pool = Zpool { name: name.to_owned(), hosts, vdevs, properties: properties(reader, &fields) };
    let generated = Some(generate_resource(reader, &fields, &pool));
    Some(RawPool { at: fields.at, pool, disks, generated })
}

/// Parses one vdev, and appends its disks with their locations to `all_disks`. Returns `None` if its class or
/// type cannot be parsed. A vdev with other errors is reported but still returned.
fn read_vdev(
    reader: &mut Reader,
    item: Field<'_>,
    all_disks: &mut Vec<(Location, DeviceName)>,
) -> Option<Vdev> {
    let fields = reader.mapping_with_keys(item, &keys::VDEV.names())?;
    let class = class(reader, &fields.get("class"))?;

    // Cache and spare devices can only be single disks, so their `type` is optional. Every other vdev must
    // state its `type`, so that a forgotten line cannot create a pool without redundancy.
    let field = fields.get("type");
    let is_cache_or_spare = matches!(class, VdevClass::Cache | VdevClass::Spare);
    let text =
        if is_cache_or_spare && field.node.is_none() { "stripe" } else { reader.required_name(&field)? };
    let redundancy = match text.parse::<Redundancy>() {
        Ok(redundancy) => redundancy,
        Err(error) => {
            let hint = error.to_string();
            return reader.reject_with_hint(&field.at, format!("{text:?} is not a vdev type"), Some(&hint));
        }
    };

    // ZFS has no redundancy for a cache or a spare, and only mirrors for a log.
    let is_allowed = match redundancy {
        Redundancy::Stripe => true,
        Redundancy::Mirror => !is_cache_or_spare,
        Redundancy::Parity { .. } => !is_cache_or_spare && class != VdevClass::Log,
    };
    if !is_allowed {
        reader.error(&field.at, format!("a {} vdev cannot have the type {redundancy}", class.name()));
    }

    let items = reader.list(&fields.get("disks")).unwrap_or_default();
    if items.len() < redundancy.min_disks() {
        let message = format!("a {redundancy} vdev needs {} or more disks", redundancy.min_disks());
        reader.error(&fields.get("disks").at, message);
    }

    let mut disks = Vec::new();
    for item in items {
        let at = item.at.clone();
        let Some(disk) = disk(reader, item) else { continue };
        all_disks.push((at, disk.clone()));
        disks.push(disk);
    }
    Some(Vdev { class, redundancy, disks })
}

fn class(reader: &mut Reader, field: &Field<'_>) -> Option<VdevClass> {
    if field.node.is_none() {
        return Some(VdevClass::Data);
    }

    let names = VdevClass::ALL.map(VdevClass::name).join(", ");
    reader.value(field, format_args!("one of {names}"), |node| {
        VdevClass::ALL.into_iter().find(|class| Some(class.name()) == node.text())
    })
}

fn disk(reader: &mut Reader, item: Field<'_>) -> Option<DeviceName> {
    let fields = reader.mapping_with_keys(item, &keys::VDEV_DISK.names())?;
    let serial = reader.required_name(&fields.get("serial")).map(plain_serial);

    let field = fields.get("device");
    let path = reader.required_name(&field)?;
    if !is_path(path) {
        return reader.reject(&field.at, format!("{path:?} is not a plain absolute path"));
    }
    Some(DeviceName { serial: serial?, path: path.to_owned() })
}

fn properties(reader: &mut Reader, fields: &Field<'_>) -> BTreeMap<String, String> {
    let field = fields.get("properties");
    if field.node.is_some() && !fields.has("vdevs") {
        let hint = "change an existing pool with `zpool set`".to_owned();
        reader.error_with_hint(
            &field.at,
            "properties are set only when a pool is created, and this pool has no `vdevs` to create it from",
            hint,
        );
    }

    let mut properties = BTreeMap::new();
    for (name, (at, value)) in reader.string_map(&field) {
        let is_name = name.starts_with(|first: char| first.is_ascii_lowercase())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_-.:@".contains(&byte));
        if !is_name || value.is_empty() || value.contains(char::is_control) {
            reader
                .error(&at, format!("\"{}={}\" is not a pool property", sanitized(&name), sanitized(&value)));
        } else if RESERVED_PROPERTIES.contains(&name.as_str()) {
            let hint =
                "the manager sets multihost=on, cachefile=none and a comment on every new pool".to_owned();
            reader.error_with_hint(&at, format!("the property {name} cannot be set here"), hint);
        } else {
            properties.insert(name, value);
        }
    }
    properties
}

/// Generates the resource that imports a pool, and the group for that resource.
fn generate_resource(reader: &mut Reader, fields: &Field<'_>, pool: &Zpool) -> (RawResource, RawGroup) {
    let mut parameters = BTreeMap::from([("pool".to_owned(), pool.name.clone())]);
    let directory = fields.get("import_directory");
    if let Some(directory) = reader.text_matching(&directory, "is not a plain absolute path", is_path) {
        parameters.insert("importargs".to_owned(), format!("-d {directory}"));
    }

    let mut spec =
        ResourceSpec { id: pool.name.as_str().into(), kind: "heartbeat/ZFS".to_owned(), parameters };
    pool.attach_to(&mut spec);
    let mut resource = RawResource::new(fields.at.clone(), spec);
    resource::read_operations_and_failures(reader, fields, &mut resource);

    let group = target::group(reader, fields, &pool.name, pool.hosts.clone());
    (resource, group)
}
