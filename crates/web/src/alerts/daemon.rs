//! The alerts of the HSM daemons, and those for daemons that do not respond.

use coordinatool_hsm_api::{AlertKind, ApiAlert, ApiStatus};
use coordinatool_web_api::AlertingService;

use super::Severity::{Critical, Warning};
use super::{Alert, AlertSubject, Fault, SuggestedAction};
use crate::events::Subsystem;
use crate::metrics::ObjectKind;
use crate::site::{ConnectionState, Site};
use crate::time::seconds;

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
        }
        found.extend(alerts.into_iter().map(|alert| alert.with_file_systems([name.as_str()])));
    }
    found
}

fn not_responding(about: &AlertSubject<'_>, why: &str) -> Alert {
    about
        .alert(Fault::HsmDaemonDown, Critical, "lost", format!("the HSM daemon is not responding: {why}"))
        .with_advice("Files cannot be restored while the daemon is down. On the daemon's host, run:")
        .with_command("systemctl status 'coordinatool@*'")
}

fn convert(site: &Site, about: &AlertSubject<'_>, status: &ApiStatus, reported: &ApiAlert) -> Alert {
    let kind = fault(&reported.common.kind);
    let severity = if reported.common.severity == Critical { Critical } else { Warning };
    let rule = format!("{} {}", reported.common.kind.name(), reported.about);
    let action = reported.command.clone().map(|command| SuggestedAction::Shell { command });
    let mut alert = about
        .alert(kind, severity, &rule, &reported.common.text)
        .with_action(action)
        .reported_by(AlertingService::HsmDaemon, &status.fsname, &reported.common.id);
    alert.is_deliberate =
        matches!(reported.common.kind, AlertKind::Drained | AlertKind::Locked | AlertKind::Held);

    match kind {
        Fault::ArchivePaused => {
            let pause = status.paused.iter().find(|pause| pause.archive_id.to_string() == reported.about);
            let advice = "On the movers' hosts, check that the HSM archive is mounted and has free space. \
                          Archiving then resumes automatically, or at once with:";
            alert.with_since(pause.map_or(0, |pause| seconds(pause.since))).with_advice(advice)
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
