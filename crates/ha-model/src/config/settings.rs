//! Parses `cluster`.

use std::time::Duration;

use super::keys;
use super::model::{FenceAttempts, Settings};
use super::read::{Field, Reader, format_duration};
use super::yaml::Node;

/// Shorter heartbeat and monitor intervals would only add load.
const MIN_INTERVAL: Duration = Duration::from_millis(10);

/// Parses the settings. Missing and invalid settings get their defaults.
pub(super) fn read(reader: &mut Reader, cluster: Field<'_>) -> Settings {
    let mut settings = Settings::default();
    let Some(fields) = reader.fields(cluster, &keys::CLUSTER) else { return settings };

    settings.cluster = reader.optional_name(&fields.get("name")).map_or(settings.cluster, str::to_owned);
    settings.manage = reader.boolean(&fields.get("manage"));
    let mut flag = |key, value: &mut bool| *value = reader.boolean(&fields.get(key)).unwrap_or(*value);
    flag("startup_fencing", &mut settings.startup_fencing);
    flag("lustre_order", &mut settings.lustre_order);
    flag("check_service_nodes", &mut settings.check_service_nodes);
    flag("power_on_after_fence", &mut settings.power_on_after_fence);

    let mut time = |key, value: &mut Duration, min| {
        *value = reader.duration(&fields.get(key), min).unwrap_or(*value);
    };
    time("heartbeat_interval", &mut settings.heartbeat_interval, MIN_INTERVAL);
    time("detection_time", &mut settings.detection_time, MIN_INTERVAL);
    time("fresh_time", &mut settings.fresh_time, MIN_INTERVAL);
    time("agent_grace", &mut settings.agent_grace, Duration::ZERO);
    time("fence_monitor_interval", &mut settings.fence_monitor_interval, Duration::ZERO);
    time("monitor_interval", &mut settings.monitor_interval, MIN_INTERVAL);
    time("shutdown_wait", &mut settings.shutdown_wait, Duration::ZERO);
    time("failback_after", &mut settings.failback_after, Duration::ZERO);
    time("leave_after", &mut settings.leave_after, MIN_INTERVAL);
    time("unfinished_limit", &mut settings.unfinished_limit, MIN_INTERVAL);
    time("proof_age", &mut settings.proof_age, MIN_INTERVAL);

    settings.fence_attempts =
        fence_attempts(reader, fields.get("fence_attempts")).unwrap_or(settings.fence_attempts);
    if let Some(monitor) = reader.fields(fields.get("monitor"), &keys::MONITORS) {
        settings.monitor_failures = monitor_failures(reader, &monitor).unwrap_or(settings.monitor_failures);
    }
    let radius = reader.value(&fields.get("blast_radius"), "a percentage from 1 to 100", percent);
    settings.blast_radius_percent = radius.unwrap_or(settings.blast_radius_percent);
    let web = fields.get("web");
    match reader.text(&web).map(str::parse) {
        Some(Ok(ceiling)) => settings.web = ceiling,
        Some(Err(message)) => reader.error(&web.at, message),
        None => {}
    }
    let barred = reader.names(&fields.get("barred"));
    settings.barred = barred.into_iter().map(|(_, name)| name.to_ascii_lowercase()).collect();
    settings.etcd = super::etcd::read(reader, &fields);
    settings.etcd_user = super::etcd::read_user(reader, &fields);
    contradictions(reader, &settings, &fields);
    settings
}

/// Parses the number of consecutive failed monitors after which a resource counts as failed.
pub(super) fn monitor_failures(reader: &mut Reader, monitor: &Field<'_>) -> Option<u32> {
    reader.whole(&monitor.get("failures"), 1..=100)
}

fn fence_attempts(reader: &mut Reader, field: Field<'_>) -> Option<FenceAttempts> {
    let node = field.node?;
    if node.text() == Some("once") {
        return Some(FenceAttempts::OnceUntilReset);
    }
    if node.entries().is_none() {
        let message = format!("{} is neither `once` nor a mapping", node.describe());
        return reader.refuse(
            &field.at,
            message,
            Some("use once, or a mapping such as {count: 3, window: 1h}"),
        );
    }
    let fields = reader.fields(field, &keys::FENCE_ATTEMPTS)?;
    if !fields.has("count") || !fields.has("window") {
        return reader.refuse(&fields.at, "both `count` and `window` are required", None);
    }
    let count = reader.whole(&fields.get("count"), 1..=1000);
    let window = reader.duration(&fields.get("window"), Duration::from_secs(1));
    Some(FenceAttempts::Within { count: count?, window: window? })
}

fn percent(node: &Node) -> Option<u8> {
    let text = node.text()?;
    text.strip_suffix('%').unwrap_or(text).trim().parse().ok().filter(|number| (1..=100).contains(number))
}

/// Reports settings that contradict each other.
fn contradictions(reader: &mut Reader, settings: &Settings, fields: &Field<'_>) {
    let Settings { heartbeat_interval: heartbeat, detection_time: detection, fresh_time: fresh, .. } =
        settings;
    let mut report = |keys: [&str; 2], message: String, hint: &str| {
        // Report at the first key that is in the file. The defaults are consistent, so at least one is.
        if let Some(key) = keys.iter().find(|key| fields.has(key)) {
            reader.error_with_hint(&fields.get(key).at, message, hint.to_owned());
        }
    };
    if *heartbeat * 2 >= *detection {
        let message = format!(
            "with heartbeat_interval {} and detection_time {}, a single late heartbeat would mark \
                 a host as lost",
            format_duration(*heartbeat),
            format_duration(*detection)
        );
        let hint = format!("set detection_time to more than {}", format_duration(*heartbeat * 2));
        report(["heartbeat_interval", "detection_time"], message, &hint);
    }
    if fresh >= detection {
        let message = format!(
            "with fresh_time {} and detection_time {}, an agent would accept a start when its host \
                 already counts as lost",
            format_duration(*fresh),
            format_duration(*detection)
        );
        report(["fresh_time", "detection_time"], message, "fresh_time must be less than detection_time");
    }
    if fresh <= heartbeat {
        let message = format!(
            "with heartbeat_interval {} and fresh_time {}, agents would reject many starts because \
                 the last heartbeat is too old",
            format_duration(*heartbeat),
            format_duration(*fresh)
        );
        report(
            ["fresh_time", "heartbeat_interval"],
            message,
            "fresh_time must be more than heartbeat_interval",
        );
    }
    if settings.proof_age > *detection {
        let message = format!(
            "with proof_age {} and detection_time {}, a proof would stay valid longer than it \
                 takes to detect a lost host",
            format_duration(settings.proof_age),
            format_duration(*detection)
        );
        report(["proof_age", "detection_time"], message, "proof_age must not be more than detection_time");
    }
}
