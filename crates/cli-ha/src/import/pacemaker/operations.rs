//! Translates a primitive: its resource agent, the timeouts and intervals of its operations, and its reaction
//! to failures.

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
enum Reaction {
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

/// Translates a primitive that can run on `host_count` hosts.
pub(super) fn resource(
    cluster: &Cluster,
    primitive: &Primitive,
    host_count: usize,
    report: &mut Report,
) -> Resource {
    let id = &primitive.id;
    for (name, _) in primitive.parameters.iter().filter(|(_, value)| is_hidden(value)) {
        report.error(format!("resource {id}: the input hides the value of {name}; set it by hand"));
    }
    let mut operations = Vec::new();
    let mut reaction = Reaction::Restart;
    for action in ["start", "stop", "monitor"] {
        let object = format!("{action} of {id}");
        let mut times = Vec::new();
        // The strictest `on-fail` of all monitors applies, but only the first monitor provides the timeout
        // and interval.
        for (index, settings) in settings_of(cluster, primitive, action, report).iter().enumerate() {
            reaction = reaction.max(on_fail(action, &object, settings, report));
            check_settings(&object, settings, report);
            if index == 0 {
                times = self::times(action, &object, settings, report);
            } else {
                let shown: Vec<String> =
                    settings.iter().map(|(name, value)| format!("{name}={value}")).collect();
                report.warn(format!("a second {object} ({}) is not imported", shown.join(" ")));
            }
        }
        if !times.is_empty() {
            operations.push((action, times));
        }
    }
    for Operation { name, .. } in &primitive.operations {
        if !["start", "stop", "monitor"].contains(&name.as_str()) && !UNUSED_ACTIONS.contains(&name.as_str())
        {
            report.warn(format!("resource {id}: the HA manager never calls the action {name}"));
        }
    }
    Resource {
        name: id.clone(),
        kind: match primitive.class.as_str() {
            "ocf" => format!("{}/{}", primitive.provider, primitive.kind),
            _ => format!("systemd:{}", primitive.kind),
        },
        parameters: primitive.parameters.clone().into_iter().collect(),
        operations,
        failures: failures(primitive, reaction, host_count, report),
        ..Resource::default()
    }
}

/// Returns the settings of each enabled operation for an action, with the defaults applied. The operation
/// with the shortest interval is first.
fn settings_of(cluster: &Cluster, primitive: &Primitive, action: &str, report: &mut Report) -> Vec<Pairs> {
    let with_defaults = |operation: &Operation| {
        let mut settings = cluster.operation_defaults.clone();
        settings.extend(operation.settings.clone());
        settings
    };
    let mut all: Vec<Pairs> =
        primitive.operations.iter().filter(|operation| operation.name == action).map(with_defaults).collect();
    // Ignore operations for other roles: the manager probes stopped resources anyway, and never promotes a
    // resource.
    all.retain(|settings| {
        !settings.get("role").is_some_and(|role| ["Stopped", "Promoted", "Master"].contains(&&**role))
    });
    let configured = all.len();
    all.retain(|settings| !options::differs(settings, "enabled", true));
    if action == "monitor" && all.is_empty() && configured > 0 {
        report.error(format!(
            "monitor of {}: enabled=false is not supported, so a failure restarts the resource; to \
                 prevent that, run `ctool ha unmanage` for its group",
            primitive.id
        ));
    }
    // A monitor with the interval 0 is the initial probe.
    let interval =
        |settings: &Pairs| values::duration(settings.get("interval")?).filter(|time| !time.is_zero());
    all.sort_by_key(|settings| interval(settings).unwrap_or(Duration::MAX));
    if all.is_empty() {
        all.push(cluster.operation_defaults.clone());
    }
    all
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
            _ => report.unknown(&format!("{object}: setting {name}")),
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

fn times(action: &str, object: &str, settings: &Pairs, report: &mut Report) -> Vec<(&'static str, String)> {
    let mut time =
        |key: &'static str| Some((key, format_duration(duration(object, key, settings.get(key)?, report)?)));
    let mut times = Vec::from_iter(time("timeout"));
    if action == "monitor" {
        times.extend(time("interval"));
        times.extend(settings.get("OCF_CHECK_LEVEL").map(|depth| ("depth", depth.clone())));
    }
    times
}

fn on_fail(action: &str, object: &str, settings: &Pairs, report: &mut Report) -> Reaction {
    let Some(value) = settings.get("on-fail") else { return Reaction::Restart };
    let setting = format!("{object}: on-fail={value}");
    match (action, value.to_ascii_lowercase().as_str()) {
        // For a stop, Pacemaker replaces `stop` with its default, which is `fence`.
        ("stop", "fence" | "stop") | ("start" | "monitor", "restart") => Reaction::Restart,
        ("stop", "restart") => {
            report.warn(format!("{setting} is not imported: if the stop fails twice, the host is fenced"));
            Reaction::Restart
        }
        ("stop", _) => {
            report.error(format!(
                "{setting} is not supported: if the stop fails twice, the host is fenced; to \
                     prevent that, remove `fencing` from the hosts of the resource"
            ));
            Reaction::Restart
        }
        (_, "stop") => Reaction::StayStopped,
        (_, "fence" | "standby") => {
            report.error(format!(
                "{setting} is not supported and was imported as `retries: 0`: the group moves, but \
                     the host stays in use unless the stop fails; check that this is enough"
            ));
            Reaction::Move
        }
        _ => {
            report.error(format!(
                "{setting} is not supported: a failed resource is stopped and restarted; adjust \
                     `failures`, or run `ctool ha unmanage` for its group"
            ));
            Reaction::Restart
        }
    }
}

fn failures(
    primitive: &Primitive,
    reaction: Reaction,
    host_count: usize,
    report: &mut Report,
) -> Vec<(&'static str, String)> {
    let object = format!("resource {}", primitive.id);
    let timeout = primitive.meta("failure-timeout");
    let mut window = timeout.and_then(|text| duration(&object, "failure-timeout", text, report));
    let per_host = primitive.meta("migration-threshold").and_then(|text| {
        let count = values::score(text);
        if count.is_none() {
            report.unknown(&format!("{object}: migration-threshold={text}"));
        }
        // Both 0 and INFINITY disable the threshold.
        count.filter(|count| (1..INFINITY).contains(count)).map(|count| count.min(MAX_RETRIES))
    });
    let (retries, threshold) = match (reaction, per_host) {
        (Reaction::StayStopped, _) => {
            if window.is_none() {
                window = Some(MAX_WINDOW);
                report.warn(format!(
                    "{object}: with on-fail=stop, a failed resource stays stopped for 30 days, or \
                         until you run `ctool ha clear`"
                ));
            }
            (Some(0), Some(1))
        }
        (Reaction::Move, _) => (Some(0), None),
        // Pacemaker counts failures for each host, and `threshold` counts them over all hosts.
        (Reaction::Restart, Some(count)) => {
            let total = count.saturating_mul(i64::try_from(host_count).unwrap_or(i64::MAX));
            (Some(count - 1), Some(total.min(MAX_THRESHOLD)))
        }
        (Reaction::Restart, None) => (None, None),
    };
    let counts = [("retries", retries), ("threshold", threshold)];
    let counts = counts.into_iter().filter_map(|(key, count)| Some((key, count?.to_string())));
    counts.chain(window.map(|window| ("window", format_duration(window)))).collect()
}
