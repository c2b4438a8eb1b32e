//! Collects the status, and reports its alerts to the log and to systemd.

use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_base::text::one_line;
use coordinatool_policy_core::alerts::{Alert, Severity};
use coordinatool_policy_core::ports::Clock;
use coordinatool_policy_core::status::{EngineStatus, Problem, Status};
use coordinatool_system::{hostname, supervisor as systemd};

use super::engine::{Engine, Role};
use super::term::Term;

const ALERT_INTERVAL: Duration = Duration::from_secs(2);

/// An index that fails or hangs results in an alert, not in an error.
pub async fn gather(engine: &Engine) -> Status {
    let now = engine.clock.now().into();
    let mut own = EngineStatus {
        fsname: engine.lustre.fsname().to_owned(),
        host: hostname(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started: engine.started,
        problems: engine.health.problems(Instant::now()),
        ..EngineStatus::default()
    };
    own.problems.extend(engine.reload_error.lock().clone().map(|error| Problem::ReloadFailed { error }));
    own.problems.extend(engine.rules_error.lock().clone().map(|error| Problem::RulesInvalid { error }));
    match engine.role() {
        Role::Inactive => {}
        Role::Standby(reason) => own.standby = Some(reason),
        Role::Active(term) => {
            let config = engine.config();
            let mut active = own.clone();
            let empty_protections = engine.empty_protections.lock().clone();
            active.problems.extend(empty_protections.into_iter().map(Problem::EmptyProtection));
            let mut changelog_faults = engine.changelog_faults.lock().clone();
            let load = move |term: &Term| {
                active.index_bytes = Some(term.index.size_bytes()?);
                active.problems.extend(term.journal.error().map(|error| Problem::JournalFailed { error }));

                let mdts = term.changelogs(&config);
                let faults = mdts.iter().filter_map(|mdt| changelog_faults.remove(mdt));
                active.problems.extend(faults.map(Problem::ChangelogFault));
                Status::load(active, &config.policy, &mdts, &term.index, now)
            };
            match engine.queries.run(term, load).await {
                Ok(status) => return status,
                Err(error) => {
                    own.problems.push(Problem::WorkerFailed {
                        worker: "status query".to_owned(),
                        error: error.to_string(),
                    });
                }
            }
        }
    }
    Status::without_index(own, now)
}

pub async fn log_alerts(engine: Arc<Engine>) {
    let mut raised: Vec<Alert> = Vec::new();
    loop {
        tokio::time::sleep(ALERT_INTERVAL).await;
        let status = gather(&engine).await;
        systemd::status(&one_line(&summary(&status)));
        // An alert that is missing only because the index is unreadable has not ended.
        if status.index.is_some() || status.engine.standby.is_some() {
            for alert in raised.extract_if(.., |alert| !contains(&status.alerts, alert)) {
                tracing::info!("alert {} cleared; it was: {}", alert.kind, one_line(&alert.message));
            }
        }
        for alert in status.alerts {
            if contains(&raised, &alert) {
                continue;
            }
            let line = format!("alert {} raised: {}", alert.kind, one_line(&alert.message));
            match alert.severity {
                Severity::Warning => tracing::warn!("{line}"),
                Severity::Error => tracing::error!("{line}"),
            }
            raised.push(alert);
        }
    }
}

fn contains(alerts: &[Alert], wanted: &Alert) -> bool {
    alerts.iter().any(|alert| alert.kind == wanted.kind && alert.subject == wanted.subject)
}

fn summary(status: &Status) -> String {
    let role = match &status.engine.standby {
        Some(reason) => &format!("standby: {reason}"),
        None if status.index.is_none() => "not active",
        None if status.paused => "paused",
        None => "active",
    };
    format!("{role}; {}", status.alerts.first().map_or("no alerts", |alert| &alert.message))
}
