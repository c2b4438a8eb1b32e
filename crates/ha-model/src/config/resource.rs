//! Parses `resources`.

use std::collections::BTreeMap;
use std::time::Duration;

use super::keys;
use super::model::{FailurePolicy, INSTANCE_HOST};
use super::order::Member;
use super::problem::sanitized;
use super::read::{Field, Location, Names, Reader};
use super::settings::monitor_failures;
use crate::file_system::zfs::attribute::ZPOOL_ATTRIBUTE;
use crate::ids::ResourceId;
use crate::ocf::environment::{MAX_PARAMETERS, is_file_name, is_parameter, is_value};
use crate::protocol::ResourceSpec;

/// The required parameters of well-known resource kinds.
const REQUIRED_PARAMETERS: &[(&str, &[&str])] = &[
    ("lustre/Lustre", &["target", "mountpoint"]),
    ("heartbeat/ZFS", &["pool"]),
    ("heartbeat/Filesystem", &["device", "directory", "fstype"]),
    ("heartbeat/LVM-activate", &["vgname", "vg_access_mode"]),
    ("heartbeat/IPaddr2", &["ip"]),
    ("coordinatool/exec", &["command"]),
];

/// The bundled resource agent for systemd units (`conf/ocf/systemd`), and the prefix of its shorthand
/// `systemd:SYSTEMD_PREFIX`.
const SYSTEMD_KIND: &str = "coordinatool/systemd";
const SYSTEMD_PREFIX: &str = "systemd:";
/// The other bundled agents in `conf/ocf`, which can be named without a provider.
const BUNDLED_AGENTS: [&str; 2] = ["exec", "lnet"];

/// A resource as written in the file, before it is placed in a tree.
pub(super) struct RawResource {
    pub at: Location,
    pub spec: ResourceSpec,
    pub dependents: Names,
    pub after: Names,
    pub start_timeout: Option<Duration>,
    pub stop_timeout: Option<Duration>,
    pub monitor_timeout: Option<Duration>,
    pub monitor_interval: Option<Duration>,
    pub monitor_depth: u8,
    pub monitor_failures: Option<u32>,
    pub failures: FailurePolicy,
    /// The resource's role in a file system, if it mounts a configured target.
    pub member: Option<Member>,
}

impl RawResource {
    /// Creates a resource with default settings.
    pub fn new(at: Location, spec: ResourceSpec) -> Self {
        Self {
            at,
            spec,
            dependents: Vec::new(),
            after: Vec::new(),
            start_timeout: None,
            stop_timeout: None,
            monitor_timeout: None,
            monitor_interval: None,
            monitor_depth: 0,
            monitor_failures: None,
            failures: FailurePolicy::default(),
            member: None,
        }
    }
}

/// Adds a resource, or reports an error if its name is taken.
pub(super) fn add(
    reader: &mut Reader,
    all: &mut Vec<RawResource>,
    index: &mut BTreeMap<ResourceId, usize>,
    raw: RawResource,
) {
    if let Some(first) = index.get(&raw.spec.id) {
        let line = reader.line(&all[*first].at, &raw.at);
        let message = format!("resource {} is already defined in {line}", raw.spec.id);
        return reader.error(&raw.at.key("name"), message);
    }
    index.insert(raw.spec.id.clone(), all.len());
    all.push(raw);
}

/// Parses all resources. Returns them in file order, with a map from name to index.
pub(super) fn read(
    reader: &mut Reader,
    field: &Field<'_>,
) -> (Vec<RawResource>, BTreeMap<ResourceId, usize>) {
    let mut resources: Vec<RawResource> = Vec::new();
    let mut index = BTreeMap::new();
    for item in reader.list(field).unwrap_or_default() {
        let Some(raw) = resource(reader, item) else { continue };
        add(reader, &mut resources, &mut index, raw);
    }
    (resources, index)
}

fn resource(reader: &mut Reader, item: Field<'_>) -> Option<RawResource> {
    let fields = reader.fields(item, &keys::RESOURCE)?;
    let name = reader.name(&fields.get("name"));
    let kind = kind(reader, &fields.get("kind"));
    let mut parameters = parameters(reader, &fields, kind.as_deref().unwrap_or_default());
    if let Some(unit) = kind.as_deref().and_then(|kind| kind.strip_prefix(SYSTEMD_PREFIX))
        && parameters.insert("unit".to_owned(), unit.to_owned()).is_some()
    {
        reader.error(
            &fields.at.key("parameters"),
            "the parameter `unit` cannot be used with `kind: systemd:UNIT`, which already names the unit",
        );
    }
    let kind = kind.map(|kind| if kind.starts_with(SYSTEMD_PREFIX) { SYSTEMD_KIND.to_owned() } else { kind });
    let dependents = reader.names(&fields.get("dependents"));
    let after = reader.names(&fields.get("after"));
    let spec =
        ResourceSpec { id: name.unwrap_or_default().into(), kind: kind.unwrap_or_default(), parameters };
    let mut raw = RawResource { dependents, after, ..RawResource::new(fields.at.clone(), spec) };
    read_tuning(reader, &fields, &mut raw);
    name.is_some().then_some(raw)
}

/// Parses the keys `operations` and `failures`.
pub(super) fn read_tuning(reader: &mut Reader, fields: &Field<'_>, raw: &mut RawResource) {
    if let Some(fields) = reader.fields(fields.get("operations"), &keys::OPERATIONS) {
        operations(reader, &fields, raw);
    }
    if let Some(fields) = reader.fields(fields.get("failures"), &keys::FAILURES) {
        raw.failures = failures(reader, &fields);
    }
}

fn kind(reader: &mut Reader, field: &Field<'_>) -> Option<String> {
    let kind = reader.name(field)?;
    let message = format!("{:?} is not a valid resource agent name", sanitized(kind));
    let unit = |text: &str| {
        !text.starts_with('-') && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/')
    };
    match kind.split_once('/') {
        _ if kind.strip_prefix(SYSTEMD_PREFIX).is_some_and(|name| !name.is_empty() && unit(name)) => {
            Some(kind.to_owned())
        }
        None if BUNDLED_AGENTS.contains(&kind) => Some(format!("coordinatool/{kind}")),
        Some((provider, name)) if is_file_name(provider) && is_file_name(name) => Some(kind.to_owned()),
        Some(_) if kind.contains("..") || kind.starts_with('/') => {
            reader.refuse(&field.at, message, Some("the agent must be inside resource.d of the OCF root"))
        }
        _ => {
            let pacemaker = kind.strip_prefix("ocf:").map(|rest| rest.replace(':', "/"));
            let known = REQUIRED_PARAMETERS.iter().find(|(known, _)| known.ends_with(&format!("/{kind}")));
            let suggestion = pacemaker.or_else(|| known.map(|(known, _)| (*known).to_owned()));
            let hint = suggestion.map(|suggestion| format!("did you mean {suggestion}?"));
            reader.refuse(
                &field.at,
                message,
                hint.as_deref().or(Some("expected provider/type, such as lustre/Lustre")),
            )
        }
    }
}

fn parameters(reader: &mut Reader, fields: &Field<'_>, kind: &str) -> BTreeMap<String, String> {
    let at = fields.at.key("parameters");
    let required =
        REQUIRED_PARAMETERS.iter().find(|(known, _)| *known == kind).map_or(&[][..], |(_, names)| names);
    let given = reader.texts(&fields.get("parameters"));
    if given.len() > MAX_PARAMETERS {
        reader.error(&at, format!("a resource can have at most {MAX_PARAMETERS} parameters"));
    }
    for name in required {
        if !given.contains_key(*name) {
            let near = given
                .iter()
                .find(|(given, _)| coordinatool_base::config::suggest::nearest(given, [*name]).is_some());
            let place = near.map_or(at.place, |(_, (near, _))| near.place);
            let hint = near.map(|(given, _)| format!("found {}; did you mean {name}?", sanitized(given)));
            reader.warn(&at.reported_at(place), format!("{kind} requires the parameter {name}"), hint);
        }
    }
    let mut parameters = BTreeMap::new();
    for (name, (at, value)) in given {
        if !is_parameter(&name) {
            let hint =
                "use only letters, digits and _, because it becomes the variable OCF_RESKEY_NAME".to_owned();
            reader.error_with_hint(&at, "invalid parameter name", hint);
        } else if name == INSTANCE_HOST {
            reader.error(&at, "this parameter is reserved for clone instances and cannot be configured");
        } else if name == ZPOOL_ATTRIBUTE {
            reader.error(
                &at,
                "this parameter is reserved for the entries of `zpools` and cannot be configured",
            );
        } else if !is_value(&value) {
            reader.error(&at, "this value is too long or contains a null byte");
        } else {
            parameters.insert(name, value);
        }
    }
    parameters
}

fn operations(reader: &mut Reader, fields: &Field<'_>, raw: &mut RawResource) {
    let operation = |reader: &mut Reader, name, section| {
        let fields = reader.fields(fields.get(name), section)?;
        let mut time = |key| reader.duration(&fields.get(key), Duration::from_millis(10));
        let timeout = time("timeout");
        let interval = time("interval");
        let depth = reader.whole(&fields.get("depth"), 0..=u8::MAX).unwrap_or(0);
        Some((timeout, interval, depth, monitor_failures(reader, &fields)))
    };
    raw.start_timeout = operation(reader, "start", &keys::OPERATION).and_then(|(timeout, ..)| timeout);
    raw.stop_timeout = operation(reader, "stop", &keys::OPERATION).and_then(|(timeout, ..)| timeout);
    (raw.monitor_timeout, raw.monitor_interval, raw.monitor_depth, raw.monitor_failures) =
        operation(reader, "monitor", &keys::MONITOR).unwrap_or_default();
}

fn failures(reader: &mut Reader, fields: &Field<'_>) -> FailurePolicy {
    let default = FailurePolicy::default();
    let policy = FailurePolicy {
        retries: reader.whole(&fields.get("retries"), 0..=1000).unwrap_or(default.retries),
        threshold: reader.whole(&fields.get("threshold"), 1..=10_000),
        window: reader.duration(&fields.get("window"), Duration::from_secs(1)).unwrap_or(default.window),
    };
    if let Some(threshold) = policy.threshold.filter(|threshold| *threshold <= policy.retries) {
        let message = format!(
            "the resource would stay stopped after {threshold} failures, before its {} retries are \
                 used up",
            policy.retries
        );
        let hint = "`threshold` must be greater than `retries`".to_owned();
        reader.error_with_hint(&fields.at.reported_at(fields.get("threshold").at.place), message, hint);
    }
    policy
}
