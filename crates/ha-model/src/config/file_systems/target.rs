//! Reading one target of a file system.

use std::collections::BTreeMap;

use super::super::groups::RawGroup;
use super::super::host::Hosts;
use super::super::read::{At, Field, Reader};
use super::super::resource::{self, Raw};
use super::super::{Config, keys};
use super::{format_options, mount_options};
use crate::file_system::names::{parse_target, plain_serial, short_name};
use crate::file_system::{Role, Target};
use crate::ids::HostId;
use crate::protocol::ResourceSpec;
use crate::storage;

/// Keys that say what the resource and the group of a target are.
const DERIVING: [&str; 8] =
    ["hosts", "device", "mountpoint", "mount_options", "operations", "failures", "auto_failback", "prefers"];
/// Names that the kernel gives in the order in which it finds devices.
const UNSTABLE: [&str; 4] = ["/dev/sd", "/dev/vd", "/dev/nvme", "/dev/dm-"];

/// A target as it is written.
pub(super) struct RawTarget {
    pub at: At,
    /// Where its serial is.
    pub serial_at: At,
    /// Where its resource is named, unless that is derived.
    pub resource_at: Option<At>,
    /// Without hosts, device and mount point before [`RawTarget::complete`].
    pub target: Target,
    /// Its resource and group, until they have joined the others.
    pub derived: Option<(Raw, RawGroup)>,
}

/// `None`: it has no name that can be used.
pub(super) fn read(reader: &mut Reader, item: Field<'_>, system: &str, hosts: &Hosts) -> Option<RawTarget> {
    let fields = reader.fields(item, &keys::TARGET)?;
    let (role, index) = role(reader, &fields.get("name"), system)?;
    let name = format!("{system}-{}", short_name(role, index));
    let is_mgs = reader.boolean(&fields.get("mgs"));
    if role != Role::Mdt && is_mgs == Some(role == Role::Ost) {
        reader.error(&fields.get("mgs").at, "an MGT is an MGS, an MDT may be one, an OST is none");
    }
    let resource = fields.get("resource");
    let mount_options = mount_options::read(reader, &fields.get("mount_options"));
    let derived = resource.node.is_none().then(|| derive(reader, &fields, &name, &mount_options, hosts));
    for key in DERIVING.into_iter().filter(|key| derived.is_none() && fields.has(key)) {
        reader.error(&fields.get(key).at, "a target with `resource` has this from its resource and group");
    }
    let target = Target {
        resource: reader.optional_name(&resource).unwrap_or(&name).into(),
        name,
        role,
        index,
        is_mgs: role == Role::Mgt || (role == Role::Mdt && is_mgs == Some(true)),
        hosts: Vec::new(),
        device: String::new(),
        mountpoint: String::new(),
        mount_options,
        serial: reader.optional_name(&fields.get("serial")).map(plain_serial),
        format: format(reader, &fields),
    };
    let serial_at = fields.get("serial").at;
    let resource_at = resource.node.map(|_| resource.at);
    Some(RawTarget { at: fields.at, serial_at, resource_at, target, derived })
}

fn role(reader: &mut Reader, field: &Field<'_>, system: &str) -> Option<(Role, u16)> {
    let name = reader.name(field)?;
    match parse_target(name) {
        Some((Some(other), ..)) if other != system => {
            reader.refuse(&field.at, format!("{name} is no target of {system}"), None)
        }
        Some((_, role, index)) => Some((role, index)),
        None => {
            let hint = "write MGT, or MDT or OST with four hexadecimal digits up to ffdf, as OST000a";
            reader.refuse(&field.at, format!("{name:?} is not the name of a target"), Some(hint))
        }
    }
}

fn format(reader: &mut Reader, fields: &Field<'_>) -> Option<Vec<String>> {
    let field = fields.get("format");
    let options = format_options::read(reader, &fields.get("format_options"));
    if !reader.boolean(&field)? {
        return None;
    }
    if fields.has("resource") {
        let hint = "write `hosts` and `device` here, and take its resource and group out";
        reader.refuse(&field.at, "a target with `resource` is not formatted", Some(hint))
    } else if fields.get("device").node.and_then(|node| node.text()).is_some_and(is_dataset) {
        let hint = "make a ZFS target by hand, and name its `resource` here";
        reader.refuse(&field.at, "a dataset is not formatted, only ldiskfs on a block device", Some(hint))
    } else if !fields.has("serial") {
        let hint = "`coordinatool-client ha discover --devices` finds it";
        reader.refuse(&field.at, "no device is formatted without its `serial`", Some(hint))
    } else {
        Some(options)
    }
}

fn is_dataset(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.:/".contains(&byte);
    text.starts_with(|first: char| first.is_ascii_alphabetic())
        && text.contains('/')
        && text.bytes().all(fits)
}

/// `lustre/conf/resource/Lustre` leaves its parameters to the shell, without quotes.
fn is_path(text: &str) -> bool {
    let fits = |c: char| !c.is_whitespace() && !c.is_control() && !"*?[".contains(c);
    let parts = text.strip_prefix('/').map(|rest| rest.trim_end_matches('/').split('/'));
    text.len() < 4096
        && text.chars().all(fits)
        && parts.is_some_and(|mut parts| parts.all(|part| !matches!(part, "" | "." | "..")))
}

fn derive(
    reader: &mut Reader,
    fields: &Field<'_>,
    name: &str,
    mount_options: &[String],
    all: &Hosts,
) -> (Raw, RawGroup) {
    for key in ["hosts", "device"].into_iter().filter(|key| !fields.has(key)) {
        let hint = "a target has `hosts` and `device`, or `resource`".to_owned();
        reader.error_with_hint(&fields.at.key(key), "this key is missing", hint);
    }
    let hosts = hosts(reader, &fields.get("hosts"), all);
    let field = fields.get("device");
    let device = reader.text_that(&field, "is neither a plain absolute path nor a dataset", |text| {
        is_path(text) || is_dataset(text)
    });
    if let Some(device) = device.filter(|_| hosts.len() > 1) {
        if is_dataset(device) {
            let hint = "give it and its pool resources, and name its `resource` here".to_owned();
            reader.warn(&field.at, format!("nothing imports the pool of {device} at a failover"), hint);
        } else if UNSTABLE.iter().any(|prefix| device.starts_with(prefix)) {
            let message = format!("{device} may be another device on another host, or after a reboot");
            reader.warn(&field.at, message, "take its name in /dev/disk/by-id or /dev/mapper".to_owned());
        }
    }
    let mountpoint = reader.text_that(&fields.get("mountpoint"), "is not a plain absolute path", is_path);
    let mut parameters = BTreeMap::from(
        [
            // Without a device it is still no twin of another one without.
            ("target", device.unwrap_or(name)),
            ("mountpoint", mountpoint.unwrap_or(&format!("/mnt/lustre/{name}"))),
            ("make_mountpoint", "true"),
        ]
        .map(|(key, value)| (key.to_owned(), value.trim_end_matches('/').to_owned())),
    );
    if !mount_options.is_empty() {
        parameters.insert("mountoptions".to_owned(), format!("-o {}", mount_options.join(",")));
    }
    let spec = ResourceSpec { id: name.into(), kind: "lustre/Lustre".to_owned(), parameters };
    let mut raw = Raw::new(fields.at.clone(), spec);
    resource::read_tuning(reader, fields, &mut raw);
    let auto_failback = reader.boolean(&fields.get("auto_failback")).unwrap_or(false);
    let group = RawGroup::plain(fields.at.key("name"), name.into(), hosts, auto_failback);
    (raw, group.preferring(reader.names(&fields.get("prefers"))))
}

fn hosts(reader: &mut Reader, field: &Field<'_>, all: &Hosts) -> Vec<HostId> {
    if field.node.and_then(|node| node.items()).is_some_and(<[_]>::is_empty) {
        reader.error(&field.at, "it has no host to run on");
    }
    let mut hosts = Vec::new();
    for (at, name) in reader.one_or_more(field) {
        match all.resolve(reader, &at, &name) {
            Some(id) if hosts.contains(&id) => reader.error(&at, format!("{id} is in this list already")),
            id => hosts.extend(id),
        }
    }
    hosts
}

impl RawTarget {
    /// Takes hosts, device and mount point from its resource and the group of that.
    pub fn complete(&mut self, reader: &mut Reader, config: &Config) {
        let id = &self.target.resource;
        let resource = config.resources.get(id);
        let found = resource.and_then(|resource| {
            let spec = &resource.spec;
            let device = storage::device(spec).or(spec.parameters.get("target").map(String::as_str))?;
            let mountpoint = storage::mountpoint(spec).filter(|_| storage::is_target(spec))?;
            Some((device.to_owned(), mountpoint.to_owned()))
        });
        if let Some(group) = resource.and_then(|resource| config.groups.get(&resource.group)) {
            self.target.hosts = group.hosts().cloned().collect();
        }
        match (found, &self.resource_at) {
            (Some(found), _) => (self.target.device, self.target.mountpoint) = found,
            (None, Some(at)) if resource.is_some() => {
                reader.error(at, format!("resource {id} does not mount a target of Lustre"));
            }
            (None, Some(at)) => {
                let known = config.resources.keys().map(|id| id.as_str());
                reader.unknown(at, format!("there is no resource {id} in a group"), id.as_str(), known);
            }
            (None, None) => {}
        }
    }
}
