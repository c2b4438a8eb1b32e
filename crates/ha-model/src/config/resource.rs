//! Parses `resources`.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::config::suggest::nearest;
use coordinatool_ha_api::ids::ResourceId;
use coordinatool_yaml::{Field, Location, Names, Reader, sanitized};

use super::keys;
use super::model::{FailurePolicy, INSTANCE_HOST};
use super::order::ConfiguredRole;
use super::settings::monitor_failures;
use crate::file_system::zfs::attribute::ZPOOL_ATTRIBUTE;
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
/// `systemd:UNIT`.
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
    pub configured_role: Option<ConfiguredRole>,
}

impl RawResource {
    /// Creates a resource with default settings.
    pub(super) fn new(at: Location, spec: ResourceSpec) -> Self {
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
            configured_role: None,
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
        let line = reader.describe_line(&all[*first].at, &raw.at);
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
        let Some(raw) = read_resource(reader, item) else { continue };
        add(reader, &mut resources, &mut index, raw);
    }
    (resources, index)
}

/// Parses one resource. Returns `None` only if the item is not a mapping or has no valid name; other errors
/// are only reported.
fn read_resource(reader: &mut Reader, item: Field<'_>) -> Option<RawResource> {
    let fields = reader.mapping_with_keys(item, &keys::RESOURCE.names())?;
    let name = reader.required_name(&fields.get("name"));
    let mut kind = read_kind(reader, &fields.get("kind")).unwrap_or_default();
    let mut parameters = read_parameters(reader, &fields, &kind);

    // Expand the shorthand `systemd:UNIT`.
    if let Some(unit) = kind.strip_prefix(SYSTEMD_PREFIX) {
        if parameters.insert("unit".to_owned(), unit.to_owned()).is_some() {
            reader.error(
                &fields.at.key("parameters"),
                "the parameter `unit` cannot be used with `kind: systemd:UNIT`, which already names the unit",
            );
        }
        kind = SYSTEMD_KIND.to_owned();
    }

    let dependents = reader.string_list(&fields.get("dependents"));
    let after = reader.string_list(&fields.get("after"));
    let spec = ResourceSpec { id: name.unwrap_or_default().into(), kind, parameters };
    let mut raw = RawResource { dependents, after, ..RawResource::new(fields.at.clone(), spec) };
    read_operations_and_failures(reader, &fields, &mut raw);

    // Fail only now, so that the errors of the other keys have been reported too.
    if name.is_some() { Some(raw) } else { None }
}

/// Parses the keys `operations` and `failures`.
pub(super) fn read_operations_and_failures(reader: &mut Reader, fields: &Field<'_>, raw: &mut RawResource) {
    if let Some(fields) = reader.mapping_with_keys(fields.get("operations"), &keys::OPERATIONS.names()) {
        operations(reader, &fields, raw);
    }
    if let Some(fields) = reader.mapping_with_keys(fields.get("failures"), &keys::FAILURES.names()) {
        raw.failures = failures(reader, &fields);
    }
}

fn read_kind(reader: &mut Reader, field: &Field<'_>) -> Option<String> {
    let kind = reader.required_name(field)?;
    if BUNDLED_AGENTS.contains(&kind) {
        return Some(format!("coordinatool/{kind}"));
    }

    // The provider and the name become a path below the OCF root, so neither may lead out of that directory.
    let is_ocf_agent =
        kind.split_once('/').is_some_and(|(provider, name)| is_file_name(provider) && is_file_name(name));
    if is_ocf_agent || kind.strip_prefix(SYSTEMD_PREFIX).is_some_and(is_unit_name) {
        return Some(kind.to_owned());
    }

    let message = format!("{:?} is not a valid resource agent name", sanitized(kind));
    reader.reject_with_hint(&field.at, message, Some(&hint_for_kind(kind)))
}

fn is_unit_name(text: &str) -> bool {
    !text.is_empty()
        && !text.starts_with('-')
        && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'/')
}

/// Returns advice for an invalid `kind`.
fn hint_for_kind(kind: &str) -> String {
    if kind.starts_with('/') || (kind.contains('/') && kind.contains("..")) {
        return "the agent must be inside resource.d of the OCF root".to_owned();
    }

    // Recognize Pacemaker's `ocf:provider:type`, and a well-known type without its provider.
    if let Some(provider_and_type) = kind.strip_prefix("ocf:") {
        return format!("did you mean {}?", provider_and_type.replace(':', "/"));
    }
    match REQUIRED_PARAMETERS.iter().find(|(known, _)| known.ends_with(&format!("/{kind}"))) {
        Some((known, _)) => format!("did you mean {known}?"),
        None => "expected provider/type, such as lustre/Lustre".to_owned(),
    }
}

/// Parses a resource's parameters. Invalid and reserved ones are reported and left out. `kind` is used only
/// to warn about missing parameters.
fn read_parameters(reader: &mut Reader, fields: &Field<'_>, kind: &str) -> BTreeMap<String, String> {
    let at = fields.at.key("parameters");
    let given = reader.string_map(&fields.get("parameters"));
    if given.len() > MAX_PARAMETERS {
        reader.error(&at, format!("a resource can have at most {MAX_PARAMETERS} parameters"));
    }
    warn_about_missing_parameters(reader, &at, kind, &given);

    let mut parameters = BTreeMap::new();
    for (name, (at, value)) in given {
        // The resource agent gets each parameter as an environment variable.
        if !is_parameter(&name) {
            let hint =
                "use only letters, digits and _, because it becomes the variable OCF_RESKEY_NAME".to_owned();
            reader.error_with_hint(&at, "invalid parameter name", hint);
        } else if name == INSTANCE_HOST {
            reader.error(&at, "this parameter is reserved for clone instances and cannot be configured");
        } else if name == ZPOOL_ATTRIBUTE {
            reader.error(
                &at,
                "this parameter is set automatically for the pools in `zpools` and cannot be configured",
            );
        } else if !is_value(&value) {
            reader.error(&at, "this value is too long or contains a null byte");
        } else {
            parameters.insert(name, value);
        }
    }
    parameters
}

/// Warns about each parameter that a well-known kind requires but `given` lacks.
fn warn_about_missing_parameters(
    reader: &mut Reader,
    at: &Location,
    kind: &str,
    given: &BTreeMap<String, (Location, String)>,
) {
    let Some((_, required)) = REQUIRED_PARAMETERS.iter().find(|(known, _)| *known == kind) else { return };
    for name in required.iter().filter(|name| !given.contains_key(**name)) {
        let message = format!("{kind} requires the parameter {name}");
        match given.iter().find(|(other, _)| nearest(other, [*name]).is_some()) {
            Some((misspelled, (misspelled_at, _))) => {
                let hint = format!("found {}; did you mean {name}?", sanitized(misspelled));
                reader.warn_with_hint(&at.reported_at(misspelled_at.place), message, hint);
            }
            None => reader.warn(at, message),
        }
    }
}

fn operations(reader: &mut Reader, fields: &Field<'_>, raw: &mut RawResource) {
    raw.start_timeout = operation(reader, fields.get("start"), &keys::OPERATION).timeout;
    raw.stop_timeout = operation(reader, fields.get("stop"), &keys::OPERATION).timeout;

    let monitor = operation(reader, fields.get("monitor"), &keys::MONITOR);
    raw.monitor_timeout = monitor.timeout;
    raw.monitor_interval = monitor.interval;
    raw.monitor_depth = monitor.depth;
    raw.monitor_failures = monitor.failures;
}

/// The settings of one operation. Only a monitor has more than a timeout.
#[derive(Default)]
struct OperationSettings {
    timeout: Option<Duration>,
    interval: Option<Duration>,
    depth: u8,
    failures: Option<u32>,
}

fn operation(reader: &mut Reader, field: Field<'_>, section: &keys::Section) -> OperationSettings {
    const MIN_TIME: Duration = Duration::from_millis(10);

    let Some(fields) = reader.mapping_with_keys(field, &section.names()) else {
        return OperationSettings::default();
    };
    OperationSettings {
        timeout: reader.duration(&fields.get("timeout"), MIN_TIME),
        interval: reader.duration(&fields.get("interval"), MIN_TIME),
        depth: reader.integer(&fields.get("depth"), 0..=u8::MAX).unwrap_or(0),
        failures: monitor_failures(reader, &fields),
    }
}

fn failures(reader: &mut Reader, fields: &Field<'_>) -> FailurePolicy {
    let default = FailurePolicy::default();
    let policy = FailurePolicy {
        retries: reader.integer(&fields.get("retries"), 0..=1000).unwrap_or(default.retries),
        threshold: reader.integer(&fields.get("threshold"), 1..=10_000),
        window: reader.duration(&fields.get("window"), Duration::from_secs(1)).unwrap_or(default.window),
    };
    if let Some(threshold) = policy.threshold.filter(|threshold| *threshold <= policy.retries) {
        let message = format!(
            "the resource would stay stopped after {threshold} failures, before its {} retries are used up",
            policy.retries
        );
        let hint = "`threshold` must be greater than `retries`".to_owned();
        reader.error_with_hint(&fields.at.reported_at(fields.get("threshold").at.place), message, hint);
    }
    policy
}
