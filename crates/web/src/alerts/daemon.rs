//! The alerts of the HSM daemons, and those for daemons that do not respond.

use std::collections::BTreeMap;

use coordinatool_hsm_api::{AlertKind, ApiAlert, ApiStatus};
use coordinatool_web_api::AlertingService;

use super::Severity::{Critical, Warning};
use super::{Alert, AlertSubject, Fault, SuggestedAction};
use crate::events::Subsystem;
use crate::metrics::ObjectKind;
use crate::site::{ConnectionState, Site};
use crate::time::seconds;

/// A reboot of a mover's host takes less. The Prometheus rule `MoverDisconnected` waits as long.
const MAX_ABSENCE_SECONDS: u64 = 300;

pub(crate) fn find(site: &Site) -> Vec<Alert> {
    let mut found = Vec::new();
    for (at, daemon) in &site.daemons {
        // The file system of a daemon that has never responded is unknown.
        let name = daemon.status.as_ref().map_or(at, |status| &status.fsname);
        let about = AlertSubject::new(Subsystem::Hsm, name, "/hsm");

        let mut alerts = Vec::new();
        if let ConnectionState::Lost(why) = &daemon.connection {
            alerts.push(not_responding(&about, why).about_outage_of(AlertingService::HsmDaemon, at));
        }
        if let Some(status) = &daemon.status {
            alerts.extend(status.alerts.iter().map(|reported| convert(site, &about, status, reported)));
            alerts.extend(absent_movers(&about, status, &daemon.absent_movers));
            alerts.extend(daemon.without_movers_since.and_then(|since| no_movers(&about, status, since)));
        }
        found.extend(alerts.into_iter().map(|alert| alert.with_file_systems([name.as_str()])));
    }
    found
}

fn not_responding(about: &AlertSubject<'_>, why: &str) -> Alert {
    about
        .alert(Fault::HsmDaemonDown, "lost", format!("the HSM daemon is not responding: {why}"))
        .with_command("systemctl status 'coordinatool@*'")
}

/// Returns an alert for each mover that has been absent for long, unless the daemon reports that itself.
fn absent_movers(about: &AlertSubject<'_>, status: &ApiStatus, absent: &BTreeMap<String, u64>) -> Vec<Alert> {
    let mut found = Vec::new();
    for (id, since) in absent {
        let is_reported = status.alerts.iter().any(|alert| {
            matches!(alert.common.kind, AlertKind::MoverAway | AlertKind::MoverUnresponsive)
                && alert.about == *id
        });
        if is_reported || seconds(status.now).saturating_sub(*since) < MAX_ABSENCE_SECONDS {
            continue;
        }

        let alert = about
            .alert(Fault::MoverUnavailable, &format!("absent {id}"), format!("mover {id} is disconnected"))
            .with_since(*since)
            .with_advice(
                "If you have retired the mover, restart the web UI once the HSM page no longer lists it. \
                 Otherwise, run on its host:",
            )
            .with_command("systemctl status 'coordinatool*mover@*'");
        found.push(alert);
    }
    found
}

/// The daemon itself reports a lack of movers only while a request waits.
fn no_movers(about: &AlertSubject<'_>, status: &ApiStatus, since: u64) -> Option<Alert> {
    let is_reported = status.alerts.iter().any(|alert| alert.common.kind == AlertKind::NoMover);
    if is_reported || seconds(status.now).saturating_sub(since) < MAX_ABSENCE_SECONDS {
        return None;
    }

    let alert = about
        .alert(Fault::NoMover, "no movers", "no mover is connected, so the next restore will wait")
        .with_since(since)
        .with_advice("On the movers' hosts, run:")
        .with_command("systemctl status 'coordinatool*mover@*'");
    Some(alert)
}

fn convert(site: &Site, about: &AlertSubject<'_>, status: &ApiStatus, reported: &ApiAlert) -> Alert {
    let kind = fault(&reported.common.kind);
    let severity = if reported.common.severity == Critical { Critical } else { Warning };
    let rule = format!("{} {}", reported.common.kind.name(), reported.about);
    let action = reported.command.clone().map(|command| SuggestedAction::Shell { command });
    let mut alert = about
        .graded_alert(kind, severity, &rule, &reported.common.text)
        .with_action(action)
        .reported_by(AlertingService::HsmDaemon, &status.fsname, &reported.common.id);
    alert.is_deliberate =
        matches!(reported.common.kind, AlertKind::Drained | AlertKind::Locked | AlertKind::Held);

    match kind {
        Fault::ArchivePaused => {
            let pause = status.paused.iter().find(|pause| pause.archive_id.to_string() == reported.about);
            alert.with_since(pause.map_or(0, |pause| seconds(pause.since)))
        }
        // List the MDTs as the alert's targets. If an MDT is down, the alert then joins that MDT's incident.
        Fault::HsmDelayed => {
            let targets = site.targets.values().filter(|target| target.file_system == status.fsname);
            alert.with_targets(targets.filter(|target| target.kind == ObjectKind::Mdt).map(|mdt| mdt.name()))
        }
        _ => alert,
    }
}

fn fault(kind: &AlertKind) -> Fault {
    match kind {
        AlertKind::ArchivePaused => Fault::ArchivePaused,
        AlertKind::ArchiveUnavailable => Fault::ArchiveUnavailable,
        AlertKind::MoverAway | AlertKind::MoverUnresponsive | AlertKind::Quarantined | AlertKind::Drained => {
            Fault::MoverUnavailable
        }
        AlertKind::NoMover | AlertKind::Stranded => Fault::NoMover,
        AlertKind::Doubtful | AlertKind::PendingEnds => Fault::HsmDelayed,
        _ => Fault::Other,
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::Mover;

    use super::*;

    /// `polls` has the time of each poll, and the state in which it finds the mover.
    fn has_alert_after(kind: Fault, polls: &[(i64, &str)]) -> bool {
        let mut site = Site::default();
        for (time, state) in polls {
            let mover = Mover {
                id: "m1".into(),
                is_mover: true,
                connected: *state == "connected",
                drained: *state == "drained",
                ..Mover::default()
            };
            let movers = if *state == "unlisted" { Vec::new() } else { vec![mover] };
            let status = ApiStatus { now: time * 1_000_000_000, movers, ..ApiStatus::default() };

            let daemon = site.daemons.entry("hsm1".into()).or_default();
            *daemon = daemon.responding(status.into(), [].into());
        }
        find(&site).iter().any(|alert| alert.kind == kind)
    }

    #[test]
    fn a_lost_mover_raises_an_alert_even_after_the_daemon_has_forgotten_it() {
        for (polls, expected) in [
            (&[(0, "connected"), (10, "away"), (300, "away")][..], false),
            (&[(0, "connected"), (10, "away"), (310, "away")], true),
            (&[(0, "connected"), (10, "away"), (9000, "unlisted")], true),
            (&[(0, "connected"), (10, "unlisted"), (310, "unlisted")], true),
            (&[(0, "away"), (9000, "unlisted"), (9001, "connected")], false),
            (&[(0, "connected"), (10, "drained"), (20, "unlisted"), (9000, "unlisted")], false),
        ] {
            assert_eq!(has_alert_after(Fault::MoverUnavailable, polls), expected, "{polls:?}");
        }
    }

    #[test]
    fn a_daemon_without_any_mover_raises_an_alert_even_if_none_was_ever_seen() {
        assert!(has_alert_after(Fault::NoMover, &[(0, "unlisted"), (300, "unlisted")]));
        assert!(!has_alert_after(Fault::NoMover, &[(0, "unlisted"), (9, "connected"), (300, "unlisted")]));
    }
}
