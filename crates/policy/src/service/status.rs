//! Collects the status, and reports its alerts to the log and to systemd.

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use coordinatool_alert::{AlertId, Severity};
use coordinatool_base::text::one_line;
use coordinatool_policy_api::alerts::{PolicyAlert, StatusAlert};
use coordinatool_policy_api::status::{EngineStatus, Problem, Status};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::ports::{self, Clock};
use coordinatool_policy_core::status;
use coordinatool_system::{hostname, supervisor as systemd};

use super::catalogs;
use super::engine::{Engine, Role};
use super::term::Term;

const ALERT_INTERVAL: Duration = Duration::from_secs(2);

/// Returns the current status. An index that fails or hangs results in an alert, not in an error.
pub(super) async fn gather(engine: &Engine) -> Status {
    let now = engine.clock.now().into();
    let mut engine_status = engine_status(engine);

    let mut status = match engine.role() {
        Role::Inactive => status::without_index(engine_status, now),
        Role::Standby(reason) => {
            engine_status.standby = Some(reason);
            status::without_index(engine_status, now)
        }
        Role::Active(term) => match query_index(engine, term, engine_status.clone(), now).await {
            Ok(status) => status,
            Err(error) => {
                let worker = "status query".to_owned();
                engine_status.problems.push(Problem::WorkerFailed { worker, error: error.to_string() });
                status::without_index(engine_status, now)
            }
        },
    };

    engine.alert_starts.lock().apply_to(&mut status);
    status
}

/// Returns the part of the status that needs no index.
fn engine_status(engine: &Engine) -> EngineStatus {
    let mut problems = engine.health.problems(Instant::now());
    problems.extend(engine.reload_error.lock().clone().map(|error| Problem::ReloadFailed { error }));
    problems.extend(engine.rules_error.lock().clone().map(|error| Problem::RulesInvalid { error }));

    EngineStatus {
        fsname: engine.lustre.fsname().to_owned(),
        host: hostname(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        started: engine.started,
        problems,
        ..EngineStatus::default()
    }
}

/// Completes the status of an active engine.
async fn query_index(
    engine: &Engine,
    term: Weak<Term>,
    mut engine_status: EngineStatus,
    now: Timestamp,
) -> ports::Result<Status> {
    let config = engine.config();
    let empty_protections = engine.empty_protections.lock().clone();
    engine_status.problems.extend(empty_protections.into_iter().map(Problem::EmptyProtection));
    if let files @ 1.. = *engine.abandoned_files.lock() {
        engine_status.problems.push(Problem::AbandonedQuarantine { files });
    }
    let mut changelog_faults = engine.changelog_faults.lock().clone();
    let destinations = catalogs::destinations(engine, &config);

    let query = engine.queries.run(term, move |term| {
        engine_status.index_bytes = Some(term.index.size_bytes()?);
        engine_status.problems.extend(term.journal.error().map(|error| Problem::JournalFailed { error }));

        // The fault of a changelog that is no longer read does not matter.
        let mdts = term.changelogs(&config);
        let faults = mdts.iter().filter_map(|mdt| changelog_faults.remove(mdt));
        engine_status.problems.extend(faults.map(Problem::ChangelogFault));

        status::with_catalogs(
            status::load(engine_status, &config.policy, &mdts, &term.index, now)?,
            &destinations,
            config.catalog_interval.unwrap_or_default(),
            &term.index,
        )
    });
    query.await
}

/// Logs each alert once when it is raised, and once when it clears.
pub(super) async fn log_alerts(engine: Arc<Engine>) {
    let mut raised: Vec<PolicyAlert> = Vec::new();
    loop {
        tokio::time::sleep(ALERT_INTERVAL).await;
        let status = gather(&engine).await;
        systemd::status(&one_line(&summary(&status)));

        // An alert that is missing only because the index is unreadable has not ended.
        if status.has_all_alerts() {
            for alert in raised.extract_if(.., |alert| !has_alert(&status, &alert.id)) {
                let kind = alert.kind;
                tracing::info!(cleared = %kind, "alert {kind} cleared; it was: {}", one_line(&alert.text));
            }
        }

        for StatusAlert { common: alert } in status.alerts {
            if !raised.iter().any(|earlier| earlier.id == alert.id) {
                log_raised(&alert);
                raised.push(alert);
            }
        }
    }
}

fn log_raised(alert: &PolicyAlert) {
    let line = format!("alert {} raised: {}", alert.kind, one_line(&alert.text));
    match alert.severity {
        Severity::Critical => tracing::error!(raised = %alert.kind, "{line}"),
        Severity::Warning => tracing::warn!(raised = %alert.kind, "{line}"),
    }
}

fn has_alert(status: &Status, id: &AlertId) -> bool {
    status.alerts.iter().any(|alert| alert.common.id == *id)
}

fn summary(status: &Status) -> String {
    let role = match &status.engine.standby {
        Some(reason) => &format!("standby: {reason}"),
        None if status.index.is_none() => "not active",
        None if status.paused => "paused",
        None => "active",
    };
    format!("{role}; {}", status.alerts.first().map_or("no alerts", |alert| &alert.common.text))
}
