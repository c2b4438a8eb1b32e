//! Sends a notification when an incident begins, changes its cause or severity, or ends. Batching, rate
//! limits, retries and delivery are those of the HA manager.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_base::alert::AlertId;
use coordinatool_ha_model::alert::DetailedAlert;
use coordinatool_ha_model::config::{Notify, load_receivers};
use coordinatool_ha_model::status::{self, AlertKind};
use coordinatool_notify::{Origin, Receiver};
use coordinatool_system::clock::Clock;

use crate::alerts::{Severity, severity_name};
use crate::collect::SharedState;
use crate::config::Config;
use crate::files;
use crate::incidents::Incident;
use crate::time::nanoseconds;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Starts the notifier, if the configuration has receivers.
pub(crate) fn start(config: &Config, state: &Arc<SharedState>) -> io::Result<()> {
    let Some(path) = &config.notify else { return Ok(()) };
    let host = coordinatool_system::hostname();
    let place = config.public_url.clone().unwrap_or_else(|| format!("the web UI on {host}"));
    let origin = Origin {
        alert_name: "LustreIncident",
        footer: format!("For the timeline and the evidence, open {place}"),
        url: config.public_url.clone().unwrap_or_default(),
    };
    let receivers =
        read_receivers(path)?.into_iter().map(|wants| Receiver::new(wants, origin.clone())).collect();
    tokio::spawn(notify_forever(receivers, host, state.clone()));
    Ok(())
}

fn read_receivers(path: &Path) -> io::Result<Vec<Arc<Notify>>> {
    // `files::read` would treat a missing file as an empty one.
    path.metadata().map_err(files::at(path))?;
    load_receivers(&files::read(path)?, &path.to_string_lossy()).map_err(|problems| {
        io::Error::other(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    })
}

async fn notify_forever(mut receivers: Vec<Receiver>, host: String, state: Arc<SharedState>) {
    let clock = Clock::new();
    let mut announcements = Announcements::default();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let snapshot = state.snapshot();
        if !snapshot.site.is_complete() {
            continue;
        }
        let alerts = announcements.update(&snapshot.incidents.open);
        for receiver in &mut receivers {
            receiver.poll(clock.now(), |notices, now| notices.poll_alerts(now, &host, &alerts)).await;
        }
        let error = receivers.iter().find_map(Receiver::last_error);
        state.set_internal_problem(
            "notifications",
            error.map(|error| format!("cannot deliver a notification: {error}")),
        );
    }
}

/// The alert that was announced for each cause and severity. It does not follow the changing numbers and
/// commands of its incident, so that the message that it has cleared matches the one that announced it.
#[derive(Default)]
struct Announcements(BTreeMap<(String, Severity), DetailedAlert>);

impl Announcements {
    /// Returns one alert per incident. An incident that is silenced after its announcement stays in the list,
    /// because removing it would report it as resolved.
    fn update(&mut self, open: &[Incident]) -> Vec<DetailedAlert> {
        let mut before = std::mem::take(&mut self.0);
        for incident in open {
            let key = (incident.alerts.cause.incident_key.clone(), incident.alerts.severity());
            if let Some(announced) = before.remove(&key) {
                self.0.insert(key, announced);
            } else if incident.alerts.is_new() {
                self.0.insert(key, announcement(incident));
            }
        }
        self.0.values().cloned().collect()
    }
}

fn announcement(Incident { record, alerts }: &Incident) -> DetailedAlert {
    let cause = &alerts.cause;
    let mut text = format!("{} (incident {}).", cause.text.trim_end_matches('.'), record.id);
    if let Some(worse) = alerts.effects.iter().find(|effect| effect.severity < cause.severity) {
        text += &format!(" Likely effect on {}.", worse.headline().trim_end_matches('.'));
    }

    let mut announcement = DetailedAlert::from(status::Alert {
        severity: match alerts.severity() {
            Severity::Critical => status::Severity::Critical,
            Severity::Warning => status::Severity::Warning,
        },
        object: cause.subject.clone(),
        text: format!("{text} {}", cause.advice).trim_end().to_owned(),
        command: cause.command(),
        since: nanoseconds(record.began),
        kind: AlertKind::Unknown,
    });

    // A webhook has the severity as a label, so its receiver must also see the alert with the old one clear.
    let id = AlertId::new("incident", &cause.incident_key);
    announcement.common.id = id.with_detail(severity_name(alerts.severity()));
    announcement
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::Fault;
    use crate::incidents::tests::{alert, muted};
    use crate::incidents::{IncidentJournal, group};

    #[test]
    fn an_incident_is_announced_again_only_if_its_severity_changes() {
        let disk = |text: &str| {
            let mut disk = alert("disk", Fault::Storage, Severity::Warning, "x/0");
            disk.common.text = text.to_owned();
            disk
        };
        let down = alert("ost", Fault::TargetDown, Severity::Critical, "x/0");
        let mut journal = IncidentJournal::default();
        let mut announcements = Announcements::default();
        for (alerts, expected) in [
            (vec![muted(disk("muted"))], ""),
            (vec![disk("first")], "first (incident 1)."),
            (vec![disk("second")], "first (incident 1)."),
            (vec![muted(disk("third"))], "first (incident 1)."),
            (vec![muted(disk("fourth")), down], "fourth (incident 1). Likely effect on ost: text."),
            (vec![], ""),
        ] {
            let announced = announcements.update(&journal.update(group(alerts), true, 100).open);
            assert_eq!(announced.into_iter().map(|alert| alert.text.clone()).collect::<String>(), expected);
        }
    }
}
