//! Parses `cluster`.

use std::time::Duration;

use coordinatool_base::config::Permission;
use coordinatool_base::duration::exact_short;
use coordinatool_yaml::{Field, Node, Reader};

use super::keys;
use super::model::{FenceAttempts, Settings};

/// Shorter heartbeat and monitor intervals would only add load.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// Parses the settings. Missing and invalid settings get their defaults. Invalid values, and times that
/// contradict each other, are reported to `reader`.
pub(super) fn read(reader: &mut Reader, cluster: Field<'_>) -> Settings {
    let mut settings = Settings::default();
    let Some(fields) = reader.mapping_with_keys(cluster, &keys::CLUSTER.names()) else { return settings };

    settings.cluster = reader.optional_name(&fields.get("name")).map_or(settings.cluster, str::to_owned);
    settings.manage = reader.boolean(&fields.get("manage"));
    for (key, value) in [
        ("startup_fencing", &mut settings.startup_fencing),
        ("lustre_order", &mut settings.lustre_order),
        ("check_service_nodes", &mut settings.check_service_nodes),
        ("power_on_after_fence", &mut settings.power_on_after_fence),
    ] {
        *value = reader.boolean(&fields.get(key)).unwrap_or(*value);
    }

    for (key, value, min) in [
        ("heartbeat_interval", &mut settings.heartbeat_interval, MIN_INTERVAL),
        ("detection_time", &mut settings.detection_time, MIN_INTERVAL),
        ("fresh_time", &mut settings.fresh_time, MIN_INTERVAL),
        ("agent_grace", &mut settings.agent_grace, Duration::ZERO),
        ("fence_monitor_interval", &mut settings.fence_monitor_interval, Duration::ZERO),
        ("monitor_interval", &mut settings.monitor_interval, MIN_INTERVAL),
        ("shutdown_wait", &mut settings.shutdown_wait, Duration::ZERO),
        ("failback_after", &mut settings.failback_after, Duration::ZERO),
        ("leave_after", &mut settings.leave_after, MIN_INTERVAL),
        ("unfinished_limit", &mut settings.unfinished_limit, MIN_INTERVAL),
        ("proof_age", &mut settings.proof_age, MIN_INTERVAL),
    ] {
        *value = reader.duration(&fields.get(key), min).unwrap_or(*value);
    }

    settings.fence_attempts =
        fence_attempts(reader, fields.get("fence_attempts")).unwrap_or(settings.fence_attempts);
    if let Some(monitor) = reader.mapping_with_keys(fields.get("monitor"), &keys::MONITORS.names()) {
        settings.monitor_failures = monitor_failures(reader, &monitor).unwrap_or(settings.monitor_failures);
    }
    let radius = reader.value(&fields.get("blast_radius"), "a percentage from 1 to 100", percent);
    settings.blast_radius_percent = radius.unwrap_or(settings.blast_radius_percent);

    // `web` is the highest permission of the web UI, and `barred` names certificates that the API rejects.
    let web = fields.get("web");
    match reader.text(&web).map(str::parse::<Permission>) {
        Some(Ok(permission)) => settings.web = permission,
        Some(Err(error)) => reader.error(&web.at, error.to_string()),
        None => {}
    }
    let barred = reader.string_list(&fields.get("barred"));
    settings.barred = barred.into_iter().map(|(_, name)| name.to_ascii_lowercase()).collect();

    settings.etcd = super::etcd::read(reader, &fields);
    settings.etcd_user = super::etcd::read_user(reader, &fields);

    check_timing(reader, &settings, &fields);
    settings
}

/// Parses the number of consecutive failed monitors after which a resource counts as failed.
pub(super) fn monitor_failures(reader: &mut Reader, monitor: &Field<'_>) -> Option<u32> {
    reader.integer(&monitor.get("failures"), 1..=100)
}

fn fence_attempts(reader: &mut Reader, field: Field<'_>) -> Option<FenceAttempts> {
    let node = field.node?;
    if node.text() == Some("once") {
        return Some(FenceAttempts::OnceUntilReset);
    }
    if node.entries().is_none() {
        let message = format!("{} is neither `once` nor a mapping", node.describe());
        return reader.reject_with_hint(
            &field.at,
            message,
            Some("use once, or a mapping such as {count: 3, window: 1h}"),
        );
    }
    let fields = reader.mapping_with_keys(field, &keys::FENCE_ATTEMPTS.names())?;
    if !fields.has("count") || !fields.has("window") {
        return reader.reject(&fields.at, "both `count` and `window` are required");
    }
    let count = reader.integer(&fields.get("count"), 1..=1000);
    let window = reader.duration(&fields.get("window"), Duration::from_secs(1));
    Some(FenceAttempts::Within { count: count?, window: window? })
}

fn percent(node: &Node) -> Option<u8> {
    let text = node.text()?;
    text.strip_suffix('%').unwrap_or(text).trim().parse().ok().filter(|number| (1..=100).contains(number))
}

/// Reports heartbeat and proof times that contradict each other.
fn check_timing(reader: &mut Reader, settings: &Settings, fields: &Field<'_>) {
    // A host is lost after `detection_time` without a heartbeat. Each start operation names a heartbeat, and
    // the agent refuses the start if that heartbeat is older than `fresh_time`. A proof that a resource is
    // stopped lasts `proof_age`.
    let Settings { heartbeat_interval, detection_time, fresh_time, proof_age, .. } = *settings;
    let [heartbeat, detection, fresh, proof] =
        [heartbeat_interval, detection_time, fresh_time, proof_age].map(exact_short);

    if heartbeat_interval * 2 >= detection_time {
        let message = format!(
            "with heartbeat_interval {heartbeat} and detection_time {detection}, a single late heartbeat \
             would mark a host as lost"
        );
        let hint = format!("set detection_time to more than {}", exact_short(heartbeat_interval * 2));
        report_conflict(reader, fields, ["heartbeat_interval", "detection_time"], message, &hint);
    }

    if fresh_time >= detection_time {
        let message = format!(
            "with fresh_time {fresh} and detection_time {detection}, an agent would still accept a start \
             request after the manager has declared the agent's host lost"
        );
        let hint = "fresh_time must be less than detection_time";
        report_conflict(reader, fields, ["fresh_time", "detection_time"], message, hint);
    }

    if fresh_time <= heartbeat_interval {
        let message = format!(
            "with heartbeat_interval {heartbeat} and fresh_time {fresh}, agents would reject many start \
             requests because the last heartbeat is too old"
        );
        let hint = "fresh_time must be more than heartbeat_interval";
        report_conflict(reader, fields, ["fresh_time", "heartbeat_interval"], message, hint);
    }

    if proof_age > detection_time {
        let message = format!(
            "with proof_age {proof} and detection_time {detection}, the proof that a resource is stopped or \
             a host is off would stay valid longer than it takes to detect a lost host"
        );
        let hint = "proof_age must not be more than detection_time";
        report_conflict(reader, fields, ["proof_age", "detection_time"], message, hint);
    }
}

/// Reports an error at the first of the two `keys` that the file sets. The file sets at least one of them,
/// because the defaults do not conflict.
fn report_conflict(reader: &mut Reader, fields: &Field<'_>, keys: [&str; 2], message: String, hint: &str) {
    if let Some(key) = keys.iter().find(|key| fields.has(key)) {
        reader.error_with_hint(&fields.get(key).at, message, hint.to_owned());
    }
}
