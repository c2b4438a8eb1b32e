//! The alerts of the policy engines, and those for engines that do not respond.

use coordinatool_policy_api::alerts::{AlertKind, PolicyAlert};
use coordinatool_web_api::AlertingService;

use super::{Alert, AlertSubject, Fault};
use crate::events::Subsystem;
use crate::site::policy::Engine;
use crate::site::{ConnectionState, Site};

const UNIT_STATUS: &str = "systemctl status 'coordinatool-policy*'";

pub(crate) fn find(site: &Site) -> impl Iterator<Item = Alert> {
    site.engine_groups().into_values().flat_map(|engines| of_group(&engines))
}

/// Returns the alerts for the policy engines of one file system: those that the engines report, and those for
/// a missing active engine or an unreachable standby.
fn of_group(engines: &[&Engine]) -> Vec<Alert> {
    // `main` is the active engine. If none is active, it is the engine that was active last.
    let Some(main) = engines.iter().max_by_key(|engine| engine.rank()) else { return Vec::new() };
    // These alerts use the subsystem HSM. They have no subsystem of their own, because an older web UI could
    // not load a stored alert with an unknown subsystem. An engine that has never responded is named by its
    // address in web.conf.
    let about = AlertSubject::new(Subsystem::Hsm, main.fsname().unwrap_or(&main.group), "/data");

    let mut found = Vec::new();
    if !main.is_active() {
        found.extend(
            none_active(&about, engines)
                .map(|alert| alert.about_outage_of(AlertingService::PolicyEngine, &main.group)),
        );
    }
    for engine in engines {
        let address = &engine.address;
        let reported = engine.status.iter().flat_map(|status| &status.alerts).map(|alert| &alert.common);
        if *address == main.address {
            let name = main.fsname().unwrap_or_default();
            found.extend(reported.map(|alert| {
                convert(&about, alert, None).reported_by(AlertingService::PolicyEngine, name, &alert.id)
            }));
            continue;
        }

        match &engine.connection {
            ConnectionState::Responding => {
                found.extend(reported.map(|alert| convert(&about, alert, Some(address))))
            }
            // If no engine is active, the alert "no active policy engine" already lists the engines that do
            // not respond.
            ConnectionState::Lost(why) if main.is_active() => found.push(standby_lost(&about, address, why)),
            ConnectionState::Lost(_) | ConnectionState::NotPolled => {}
        }
    }

    found.into_iter().map(|alert| alert.with_file_systems(main.fsname())).collect()
}

fn standby_lost(about: &AlertSubject<'_>, address: &str, why: &str) -> Alert {
    let text = format!("the standby policy engine at {address} is not responding: {why}");
    about
        .alert(Fault::PolicyOther, &format!("policy lost {address}"), text)
        .with_advice("On that host, run:")
        .with_command(UNIT_STATUS)
}

/// Returns the alert for a file system without an active policy engine. Returns `None` until all engines have
/// been polled.
fn none_active(about: &AlertSubject<'_>, engines: &[&Engine]) -> Option<Alert> {
    let mut causes = Vec::new();
    for Engine { address, connection, status, .. } in engines {
        let standby_reason = status.as_ref().and_then(|status| status.engine.standby.as_ref());
        causes.push(match (connection, standby_reason) {
            (ConnectionState::NotPolled, _) => return None,
            (ConnectionState::Lost(why), _) => format!("{address} is not responding: {why}"),
            (_, Some(reason)) if engines.len() == 1 => format!(
                "{address} is a standby ({reason}); in web.conf, list all engines of the file system, \
                 joined with +"
            ),
            (_, Some(reason)) => format!("{address} is a standby ({reason})"),
            (_, None) => format!("{address} is starting or cannot use its index"),
        });
    }

    let text = format!("no active policy engine: {}", causes.join("; "));
    let alert = about.alert(Fault::PolicyEngineDown, "policy lost", text);
    Some(alert.with_command(UNIT_STATUS))
}

/// Converts an alert that a policy engine reports. For a standby, the alert's text and key include the
/// engine's address. For the active engine they do not, so that an acknowledgement stays valid after a
/// takeover.
fn convert(about: &AlertSubject<'_>, alert: &PolicyAlert, standby_address: Option<&str>) -> Alert {
    let PolicyAlert { kind, severity, subject, text, started_ms, .. } = alert;
    let prefix = standby_address.map(|address| format!("on {address}, ")).unwrap_or_default();

    // The text of an alert already includes the fix. The command that the engine suggests is not used,
    // because it may have to run on another host.
    about
        .graded_alert(
            fault(*kind),
            *severity,
            &format!("policy {prefix}{kind} {subject}"),
            format!("{prefix}{text}"),
        )
        .with_since(u64::try_from(started_ms / 1000).unwrap_or(0))
        .with_advice("For details, run on the policy engine's host:")
        .with_command("ctool policy status")
}

fn fault(kind: AlertKind) -> Fault {
    match kind {
        AlertKind::WorkerFailed
        | AlertKind::WorkerHung
        | AlertKind::RulesInvalid
        | AlertKind::ChangelogStalled
        | AlertKind::UnreadableFiles => Fault::PolicyStalled,
        AlertKind::ChangelogGap
        | AlertKind::ChangelogUserLost
        | AlertKind::ChangelogSilent
        | AlertKind::ChangelogMask => Fault::ChangelogIncomplete,
        AlertKind::RuleBlocked | AlertKind::RunFailed | AlertKind::ClockJump => Fault::RuleBlocked,
        AlertKind::UnarchivedData => Fault::UnarchivedData,
        _ => Fault::PolicyOther,
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_policy_api::status::{EngineStatus, IndexStatus, Problem, Status};

    use super::*;
    use crate::alerts::severity_name;

    /// `states` has the words that describe each engine of a file system, separated by commas.
    fn add_group(site: &mut Site, fsname: &str, states: &str) {
        for (number, state) in states.split(", ").enumerate() {
            let failure = Problem::WorkerFailed { worker: "indexer".into(), error: "EIO".into() };
            let text = "indexer failed: EIO; fix the cause, and the engine continues by itself";
            let alert = AlertKind::WorkerFailed.critical("indexer", text.into(), None);
            let own = EngineStatus {
                fsname: fsname.into(),
                standby: state.contains("standby").then(|| "locked".into()),
                problems: state.contains("failing").then_some(failure).into_iter().collect(),
                ..EngineStatus::default()
            };
            let index = state.contains("active").then(IndexStatus::default);
            let alerts = if own.problems.is_empty() { Vec::new() } else { vec![alert.into()] };
            let status = Status { engine: own, index, alerts, ..Status::default() };
            let connection = match state {
                "new" => ConnectionState::NotPolled,
                _ if state.contains("lost") => ConnectionState::Lost("refused".into()),
                _ => ConnectionState::Responding,
            };
            let address = format!("{fsname}{number}");
            let status = (!state.contains("new")).then(|| status.into());
            site.engines.insert(
                address.clone(),
                Engine { address, group: format!("{fsname}0"), connection, status, usage: None },
            );
        }
    }

    #[test]
    fn the_engines_of_a_file_system_cause_at_most_one_incident() {
        for (states, expected) in [
            ("standby, active", ""),
            ("standby, new", ""),
            ("new lost", "critical a0: no active policy engine: a0 is not responding: refused"),
            (
                "standby",
                "critical a: no active policy engine: a0 is a standby (locked); in web.conf, list all",
            ),
            (
                "active lost, standby",
                "critical a: no active policy engine: a0 is not responding: refused; a1",
            ),
            ("failing", "critical a: no active policy engine: a0 is starting or cannot use its index"),
            ("active failing lost, active", "warning a: the standby policy engine at a0 is not responding"),
            ("active failing, standby", "critical a: indexer failed: EIO"),
            ("active, standby failing", "critical a: on a1, indexer failed: EIO"),
        ] {
            let mut site = Site::default();
            add_group(&mut site, "a", states);
            add_group(&mut site, "b", "active");
            let incidents = crate::incidents::group(find(&site).collect());
            assert_eq!(incidents.len(), usize::from(!expected.is_empty()), "{states}");
            for incident in incidents {
                let text = format!("{} {}", severity_name(incident.severity()), incident.cause.headline());
                assert!(text.starts_with(expected) && !incident.affects("b"), "{states}: {text}");
            }
        }
    }
}
