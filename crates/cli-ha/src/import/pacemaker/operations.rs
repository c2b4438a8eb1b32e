//! Translates a primitive: its resource agent, the timeouts and intervals of its operations, and its reaction
//! to failures.
//!
//! An error in the report does not stop the translation. It means that the result lacks a resource or a
//! restriction of the input, and makes the import fail at its end.

use std::time::Duration;

use super::cluster::{Cluster, Operation, Pairs, Primitive};
use super::options;
use super::values::{self, INFINITY, format_duration};
use crate::draft::Resource;
use crate::import::report::Report;
use crate::import::secrets::is_hidden;

/// The limits of `failures` in the HA configuration.
const MAX_RETRIES: i64 = 1000;
const MAX_THRESHOLD: i64 = 10_000;
const MAX_WINDOW: Duration = Duration::from_secs(30 * 24 * 3600);

const USED_ACTIONS: [&str; 3] = ["start", "stop", "monitor"];
/// Actions that the manager never calls, so that their settings are irrelevant.
const UNUSED_ACTIONS: &[&str] = &[
    "demote",
    "meta-data",
    "methods",
    "migrate_from",
    "migrate_to",
    "notify",
    "promote",
    "reload",
    "reload-agent",
    "validate-all",
];

/// The reaction to a failed start or monitor, from the mildest to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FailureReaction {
    Restart,
    Move,
    StayStopped,
}

/// Returns the reason and a fix if the HA manager cannot run the primitive.
pub(super) fn unsupported_reason(primitive: &Primitive) -> Option<&'static str> {
    match (primitive.class.as_str(), primitive.provider.as_str(), primitive.kind.as_str()) {
        ("ocf", "pacemaker", "remote") => {
            Some("remote nodes are not imported; add the node to `hosts` by hand")
        }
        ("ocf", "pacemaker", "controld" | "o2cb") => {
            Some("this resource agent needs Corosync; keep the resource in Pacemaker")
        }
        ("ocf" | "systemd" | "service", ..) => None,
        _ => Some("only OCF agents and systemd units are supported; add it as `kind: systemd:UNIT`"),
    }
}

/// Translates a primitive. `host_count` is the number of hosts that may run it, and scales the failure
/// threshold. The caller must have checked that `unsupported_reason` returns `None` for the primitive. The
/// caller also fills in `dependents` and `after`.
pub(super) fn translate_primitive(
    cluster: &Cluster,
    primitive: &Primitive,
    host_count: usize,
    report: &mut Report,
) -> Resource {
    let id = &primitive.id;
    // An export can mask secret values, for example as `******`.
    for (name, _) in primitive.parameters.iter().filter(|(_, value)| is_hidden(value)) {
        report.error(format!("resource {id}: the input hides the value of {name}; set it by hand"));
    }

    // The HA configuration has one failure policy per resource, so the strictest `on-fail` applies.
    let mut operations = Vec::new();
    let mut reaction = FailureReaction::Restart;
    for action in USED_ACTIONS {
        let (times, on_fail) = translate_action(cluster, primitive, action, report);
        reaction = reaction.max(on_fail);
        if !times.is_empty() {
            operations.push((action, times));
        }
    }

    for Operation { name, .. } in &primitive.operations {
        if !USED_ACTIONS.contains(&name.as_str()) && !UNUSED_ACTIONS.contains(&name.as_str()) {
            report.warn(format!("resource {id}: the HA manager never calls the action {name}"));
        }
    }

    Resource {
        name: id.clone(),
        kind: match primitive.class.as_str() {
            "ocf" => format!("{}/{}", primitive.provider, primitive.kind),
            // Only `systemd` and `service` are left, because `unsupported_reason` rejects all other classes.
            _ => format!("systemd:{}", primitive.kind),
        },
        parameters: primitive.parameters.clone().into_iter().collect(),
        operations,
        failures: failure_policy(primitive, reaction, host_count, report),
        ..Resource::default()
    }
}

/// Returns the timeout and interval of the first operation for an action, and the strictest reaction of all
/// operations for it. Pacemaker allows several monitors, but the manager runs only one.
fn translate_action(
    cluster: &Cluster,
    primitive: &Primitive,
    action: &str,
    report: &mut Report,
) -> (Vec<(&'static str, String)>, FailureReaction) {
    let object = format!("{action} of {}", primitive.id);
    let mut first_times = Vec::new();
    let mut reaction = FailureReaction::Restart;
    for (index, settings) in enabled_operations(cluster, primitive, action, report).iter().enumerate() {
        reaction = reaction.max(translate_on_fail(action, &object, settings, report));
        check_settings(&object, settings, report);

        if index == 0 {
            first_times = times(action, &object, settings, report);
        } else {
            let shown: Vec<String> = settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
            report.warn(format!("a second {object} ({}) is not imported", shown.join(" ")));
        }
    }
    (first_times, reaction)
}

/// Returns the settings of each enabled operation for an action, with the defaults applied. The operation
/// with the shortest interval is first. The result is never empty: without such an operation, it has only the
/// defaults.
fn enabled_operations(
    cluster: &Cluster,
    primitive: &Primitive,
    action: &str,
    report: &mut Report,
) -> Vec<Pairs> {
    let mut all: Vec<Pairs> = Vec::new();
    for operation in primitive.operations.iter().filter(|operation| operation.name == action) {
        let mut settings = cluster.operation_defaults.clone();
        settings.extend(operation.settings.clone());

        // Ignore operations for other roles: the manager probes stopped resources anyway, and never promotes
        // a resource.
        if !matches!(settings.get("role").map(String::as_str), Some("Stopped" | "Promoted" | "Master")) {
            all.push(settings);
        }
    }

    // The manager cannot run a resource without monitoring it.
    let has_any_operation = !all.is_empty();
    all.retain(|settings| !options::is_switched_off(settings, "enabled"));
    if action == "monitor" && has_any_operation && all.is_empty() {
        report.error(format!(
            "monitor of {}: enabled=false is not supported, so a failure restarts the resource; to prevent \
             that, run `ctool ha unmanage` for its group",
            primitive.id
        ));
    }

    // The caller takes the timeout and the interval from the first operation, and `on-fail` from all.
    all.sort_by_key(|settings| repeat_interval(settings).unwrap_or(Duration::MAX));
    if all.is_empty() {
        all.push(cluster.operation_defaults.clone());
    }
    all
}

/// Returns the interval of an operation that repeats. A monitor with the interval 0 is the initial probe.
fn repeat_interval(settings: &Pairs) -> Option<Duration> {
    values::duration(settings.get("interval")?).filter(|time| !time.is_zero())
}

fn check_settings(object: &str, settings: &Pairs, report: &mut Report) {
    for (name, value) in settings {
        match name.as_str() {
            "OCF_CHECK_LEVEL" | "enabled" | "interval" | "on-fail" | "role" | "timeout" => {}
            // Pacemaker ignores `depth`, which tools copy from the agent's meta-data.
            "depth" | "record-pending" => {}
            "requires" if value != "unfencing" => {}
            "start-delay" if values::duration(value).is_some_and(|time| time.is_zero()) => {}
            "interval-origin" | "start-delay" | "trace_ra" => {
                report.warn(format!("{object}: {name}={value} is not imported"));
            }
            _ => report.error_unsupported(&format!("{object}: setting {name}")),
        }
    }
}

/// Reads a duration. Zero counts as not set, and an invalid value is reported.
pub(super) fn duration(object: &str, name: &str, text: &str, report: &mut Report) -> Option<Duration> {
    let time = values::duration(text);
    if time.is_none() {
        report.error(format!("{object}: {name}={text} is not a supported duration; set the time by hand"));
    }
    time.filter(|time| !time.is_zero())
}

/// Returns the timeout of an operation, and for a monitor also its interval and depth.
fn times(action: &str, object: &str, settings: &Pairs, report: &mut Report) -> Vec<(&'static str, String)> {
    let is_monitor = action == "monitor";
    let keys: &[&'static str] = if is_monitor { &["timeout", "interval"] } else { &["timeout"] };

    let mut times = Vec::new();
    for key in keys {
        if let Some(time) = settings.get(*key).and_then(|text| duration(object, key, text, report)) {
            times.push((*key, format_duration(time)));
        }
    }
    if is_monitor && let Some(depth) = settings.get("OCF_CHECK_LEVEL") {
        times.push(("depth", depth.clone()));
    }
    times
}

/// Translates the `on-fail` of an operation, and reports where the manager behaves differently.
fn translate_on_fail(action: &str, object: &str, settings: &Pairs, report: &mut Report) -> FailureReaction {
    let Some(value) = settings.get("on-fail") else { return FailureReaction::Restart };
    let setting = format!("{object}: on-fail={value}");
    let value = value.to_ascii_lowercase();

    // The failure policy does not apply to stops. `Restart` is the mildest reaction, so it leaves the
    // resource's strictest reaction unchanged.
    if action == "stop" {
        check_on_fail_of_stop(&setting, &value, report);
        return FailureReaction::Restart;
    }

    match value.as_str() {
        "restart" => FailureReaction::Restart,
        "stop" => FailureReaction::StayStopped,
        // With `fence` and with `standby`, Pacemaker moves the resources off the host, so a move is the
        // closest reaction.
        "fence" | "standby" => {
            report.error(format!(
                "{setting} is not supported and was imported as `retries: 0`: after a failure, the group \
                 moves to another host. The old host stays in use, and is fenced only if the group cannot \
                 be stopped there; check that this reaction is acceptable"
            ));
            FailureReaction::Move
        }
        _ => {
            report.error(format!(
                "{setting} is not supported: the HA manager stops and restarts a failed resource; adjust \
                 `failures`, or run `ctool ha unmanage` for the resource's group"
            ));
            FailureReaction::Restart
        }
    }
}

fn check_on_fail_of_stop(setting: &str, value: &str, report: &mut Report) {
    match value {
        // For a stop operation, Pacemaker treats `on-fail=stop` like the default, `on-fail=fence`.
        "fence" | "stop" => {}
        "restart" => report.warn(format!(
            "{setting} is not imported: if the stop fails twice, the HA manager fences the host"
        )),
        _ => report.error(format!(
            "{setting} is not supported: if the stop fails twice, the HA manager fences the host; to \
             prevent that, remove `fencing` from the hosts of the resource"
        )),
    }
}

/// Returns the keys of a resource's `failures`. `reaction` is the strictest `on-fail` of its operations, and
/// `host_count` is the number of hosts that may run it.
///
/// The manager restarts a resource `retries` times on one host before it moves the group, and leaves it
/// stopped after `threshold` failures. Only failures within `window` count.
fn failure_policy(
    primitive: &Primitive,
    reaction: FailureReaction,
    host_count: usize,
    report: &mut Report,
) -> Vec<(&'static str, String)> {
    let object = format!("resource {}", primitive.id);
    let timeout = primitive.meta("failure-timeout");
    let mut window = timeout.and_then(|text| duration(&object, "failure-timeout", text, report));
    let failures_per_host = migration_threshold(primitive, &object, report);

    // Without a failure timeout, Pacemaker counts a failure forever. The manager's `window` has an upper
    // limit, so use that limit.
    if reaction == FailureReaction::StayStopped && window.is_none() {
        window = Some(MAX_WINDOW);
        report.warn(format!(
            "{object}: with on-fail=stop, a failed resource stays stopped for 30 days, or until you run \
             `ctool ha clear`"
        ));
    }

    let counts = match (reaction, failures_per_host) {
        (FailureReaction::StayStopped, _) => vec![("retries", 0), ("threshold", 1)],
        (FailureReaction::Move, _) => vec![("retries", 0)],
        // Pacemaker counts failures for each host, and `threshold` counts them over all hosts.
        (FailureReaction::Restart, Some(count)) => {
            let total = count.saturating_mul(i64::try_from(host_count).unwrap_or(i64::MAX));
            vec![("retries", count - 1), ("threshold", total.min(MAX_THRESHOLD))]
        }
        (FailureReaction::Restart, None) => Vec::new(),
    };

    let mut keys: Vec<_> = counts.into_iter().map(|(key, count)| (key, count.to_string())).collect();
    keys.extend(window.map(|window| ("window", format_duration(window))));
    keys
}

/// Returns the number of failures on one host after which Pacemaker moves a resource.
fn migration_threshold(primitive: &Primitive, object: &str, report: &mut Report) -> Option<i64> {
    let text = primitive.meta("migration-threshold")?;
    let Some(count) = values::score(text) else {
        report.error_unsupported(&format!("{object}: migration-threshold={text}"));
        return None;
    };

    // Both 0 and INFINITY disable the threshold.
    if (1..INFINITY).contains(&count) { Some(count.min(MAX_RETRIES)) } else { None }
}
