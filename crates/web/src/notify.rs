//! Sends one notification when an incident begins, and one when it ends. Batching, rate limits, retries and
//! delivery are those of the HA manager.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_alert::AlertId;
use coordinatool_alert::notices::{NotifiedAlert, OpenAlert};
use coordinatool_alert::receiver::{Notify, load_receivers};
use coordinatool_notify::{AlertExtras, Origin, Receiver};
use coordinatool_system::clock::Clock;

use crate::alerts::{Alert, Fault, Severity};
use crate::collect::SharedState;
use crate::config::Config;
use crate::files;
use crate::history::SLOT_SECONDS;
use crate::incidents::{Incident, IncidentId};
use crate::time::{self, nanoseconds};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A new incident is announced after this time. Every observer is polled once more by then, so symptoms on
/// different servers have usually been joined under their cause.
const ANNOUNCEMENT_DELAY_SECONDS: u64 = SLOT_SECONDS;
/// An incident is reported as resolved only when it has been closed for this time. The delay is needed
/// because an incident can continue after a gap of one reading, such as the gap between the start of a target
/// and the first report of its recovery.
const RESOLUTION_DELAY_SECONDS: u64 = 2 * SLOT_SECONDS;

/// Reads the receivers from the file that `notify` in web.conf names.
pub(crate) fn read_receivers(config: &Config) -> io::Result<Vec<Arc<Notify>>> {
    let Some(path) = &config.notify else { return Ok(Vec::new()) };

    // `files::read` would treat a missing file as an empty one.
    path.metadata().map_err(files::at(path))?;
    load_receivers(&files::read(path)?, &path.to_string_lossy()).map_err(|problems| {
        io::Error::other(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"))
    })
}

/// Starts the notifier, if there are receivers. `web_url` is the URL of the dashboard, if it is known.
pub(crate) fn start(receivers: Vec<Arc<Notify>>, web_url: Option<String>, state: Arc<SharedState>) {
    if receivers.is_empty() {
        return;
    }

    let host = coordinatool_system::hostname();
    let place = web_url.clone().unwrap_or_else(|| format!("the web UI on {host}"));
    let origin = Origin {
        alert_name: "LustreIncident",
        footer: format!("For the timeline and the evidence, open {place}"),
        url: web_url.clone().unwrap_or_default(),
    };
    let receivers = receivers.into_iter().map(|receiver| Receiver::new(receiver, origin.clone())).collect();

    let announcer = Announcer { web_url, ..Announcer::default() };
    tokio::spawn(notify_forever(receivers, announcer, host, state));
}

/// Passes the announced incidents to each `Receiver` once per `POLL_INTERVAL`. The `Receiver` notifies its
/// destination of the incidents that have begun or ended. A failed delivery becomes an alert. `host` is the
/// name of the sender.
async fn notify_forever(
    mut receivers: Vec<Receiver>,
    mut announcer: Announcer,
    host: String,
    state: Arc<SharedState>,
) {
    let clock = Clock::new();
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let snapshot = state.snapshot();
        // Until every service has been polled once, the cause of an incident may still be missing.
        if !snapshot.site.is_complete() {
            continue;
        }

        announcer.update(&snapshot.incidents.open, time::now());
        for receiver in &mut receivers {
            let alerts = announcer.alerts_for(receiver.configuration().severity);
            receiver.poll_alerts(clock.now(), &host, &alerts).await;
        }

        let error = receivers.iter().find_map(Receiver::last_error);
        let problem = error.map(|error| format!("cannot deliver a notification: {error}"));
        state.set_internal_problem("notifications", problem);
    }
}

/// How urgent an incident is. The most urgent variant is declared first. An incident is announced again only
/// if its urgency rises.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    DoubleMount,
    Critical,
    Warning,
}

impl Urgency {
    fn of(incident: &Incident) -> Self {
        match incident.alerts.severity() {
            _ if incident.alerts.cause.kind == Fault::DoubleMount => Self::DoubleMount,
            Severity::Critical => Self::Critical,
            Severity::Warning => Self::Warning,
        }
    }
}

fn has_critical_fault(incident: &Incident) -> bool {
    Urgency::of(incident) == Urgency::DoubleMount
        || incident.alerts.iter().any(|alert| alert.severity == Severity::Critical)
}

/// The notification about one incident. Its content stays the same when the numbers, commands or cause of the
/// incident change. The message about the end of the incident therefore matches the message that announced
/// it.
struct Announcement {
    alert: OpenAlert,
    extras: AlertExtras,
    /// The lowest urgency that the incident has had since it was announced. An incident that eases and then
    /// gets worse again is therefore announced again.
    urgency: Urgency,
    /// The incident was announced as critical, and has had a critical alert ever since. Muted and planned
    /// alerts count here, because their faults have not ended. They do not count for `urgency`.
    is_critical: bool,
    /// The incidents that this announcement stands for now. It remains one announcement even if they merge or
    /// split.
    incidents: BTreeSet<IncidentId>,
    /// The [`Alert::incident_key`] of each alert in these incidents.
    alert_keys: BTreeSet<String>,
    /// The time since which none of `incidents` has been open. `None` while one is open.
    ended_at: Option<u64>,
}

/// Decides which incidents the receivers know about.
#[derive(Default)]
struct Announcer {
    web_url: Option<String>,
    announcements: Vec<Announcement>,
    /// For each incident that waits to be announced, the time at which it began to wait.
    waiting_since: BTreeMap<IncidentId, u64>,
}

impl Announcer {
    fn update(&mut self, open: &[Incident], now: u64) {
        self.follow_incidents(open, now);

        let waiting_before = std::mem::take(&mut self.waiting_since);
        for incident in open {
            if !self.needs_announcement(incident) {
                continue;
            }

            let id = incident.record.id;
            let since = waiting_before.get(&id).copied().unwrap_or(now);
            if now.abs_diff(since) < ANNOUNCEMENT_DELAY_SECONDS {
                self.waiting_since.insert(id, since);
            } else {
                self.announce(incident, now);
            }
        }
    }

    /// Adds an announcement, which replaces any less urgent one of the same incident.
    fn announce(&mut self, incident: &Incident, now: u64) {
        let announcement = Announcement::new(incident, self.web_url.as_deref(), now);
        self.announcements.retain_mut(|earlier| {
            earlier.incidents.remove(&incident.record.id);
            earlier.alert_keys.retain(|key| !announcement.alert_keys.contains(key));
            !earlier.incidents.is_empty()
        });
        self.announcements.push(announcement);
    }

    /// Links each announcement to the open incidents that now contain its alerts. Drops an announcement that
    /// has had no open incident for `RESOLUTION_DELAY_SECONDS`. An announcement stays if its incident was
    /// silenced, because dropping it would report the incident as resolved.
    fn follow_incidents(&mut self, open: &[Incident], now: u64) {
        let by_id: BTreeMap<_, _> = open.iter().map(|incident| (incident.record.id, incident)).collect();
        let mut ids_by_alert = HashMap::new();
        for incident in open {
            ids_by_alert
                .extend(incident.alerts.iter().map(|alert| (&alert.incident_key, incident.record.id)));
        }

        self.announcements.retain_mut(|announcement| {
            announcement
                .incidents
                .extend(announcement.alert_keys.iter().filter_map(|key| ids_by_alert.get(key)));
            if !announcement.incidents.iter().any(|id| by_id.contains_key(id)) {
                return now.abs_diff(*announcement.ended_at.get_or_insert(now)) < RESOLUTION_DELAY_SECONDS;
            }
            announcement.ended_at = None;
            announcement.incidents.retain(|id| by_id.contains_key(id));

            let incidents = announcement.incidents.iter().map(|id| by_id[id]);
            let Some(urgency) = incidents.clone().map(Urgency::of).min() else { return false };
            announcement.urgency = announcement.urgency.max(urgency);
            announcement.is_critical &= incidents.clone().any(has_critical_fault);

            let alerts = incidents.flat_map(|incident| incident.alerts.iter());
            announcement.alert_keys = alerts.map(|alert| alert.incident_key.clone()).collect();
            true
        });
    }

    /// Returns whether an incident needs attention, and has not been announced yet or has become more urgent.
    fn needs_announcement(&self, incident: &Incident) -> bool {
        let mut earlier = self.announcements.iter().filter(|one| one.incidents.contains(&incident.record.id));
        incident.alerts.needs_attention() && earlier.all(|earlier| Urgency::of(incident) < earlier.urgency)
    }

    /// Returns the open alerts for a receiver that wants this severity or a higher one. For a receiver of
    /// only critical alerts, an incident therefore ends when it becomes a warning.
    fn alerts_for(&self, lowest_severity: Severity) -> Vec<(&OpenAlert, &AlertExtras)> {
        let wanted =
            self.announcements.iter().filter(|one| lowest_severity == Severity::Warning || one.is_critical);
        wanted.map(|one| (&one.alert, &one.extras)).collect()
    }
}

impl Announcement {
    /// Describes the incident as it is at `now`. The description has the form of an HA manager's alert,
    /// because the receivers accept that form. The id includes `now`, so that the receivers treat a later
    /// announcement of the same incident as a new alert.
    fn new(incident: &Incident, web_url: Option<&str>, now: u64) -> Self {
        let Incident { record, alerts } = incident;

        // Describe the first alert that planned work does not explain. The cause of the incident can be
        // planned, and the receiver then needs to know about the unexpected effect.
        let main_alert = alerts.iter().find(|alert| !alert.is_planned()).unwrap_or(&alerts.cause);
        let content = NotifiedAlert {
            severity: alerts.severity(),
            object: main_alert.subject.clone(),
            text: describe(incident, main_alert),
            command: main_alert.command(),
            since: nanoseconds(record.began),
            kind: None,
        };
        let id = AlertId::new("incident", &record.id.to_string()).with_detail(&now.to_string());

        Self {
            alert: OpenAlert { id, content },
            extras: extras(incident, main_alert, web_url),
            urgency: Urgency::of(incident),
            is_critical: Urgency::of(incident) != Urgency::Warning,
            incidents: [record.id].into(),
            alert_keys: alerts.iter().map(|alert| alert.incident_key.clone()).collect(),
            ended_at: None,
        }
    }
}

/// Returns the text of the notification, which is mostly that of the incident's `main` alert.
fn describe(Incident { record, alerts }: &Incident, main: &Alert) -> String {
    let mut text = format!("{} (incident {}).", main.text.trim_end_matches('.'), record.id);

    let mut unplanned = alerts.effects.iter().filter(|effect| !effect.is_planned());
    if let Some(worse) = unplanned.find(|effect| effect.severity < main.severity) {
        text += &format!(" Likely effect on {}.", worse.headline().trim_end_matches('.'));
    }
    if let Some(overrun) = &main.planned {
        text += &format!(" Planned work has taken longer than expected: {}.", overrun.description);
    }
    format!("{text} {}", main.advice).trim_end().to_owned()
}

fn extras(Incident { record, alerts }: &Incident, main: &Alert, web_url: Option<&str>) -> AlertExtras {
    let mut labels =
        BTreeMap::from([("kind", main.kind.name().to_owned()), ("incident", record.id.to_string())]);
    let file_systems: BTreeSet<_> =
        alerts.iter().flat_map(|alert| &alert.file_systems).map(String::as_str).collect();
    if !file_systems.is_empty() {
        labels.insert("file_system", Vec::from_iter(file_systems).join(","));
    }

    let link = web_url.map(|url| format!("{}{}", url.trim_end_matches('/'), record.url()));
    AlertExtras { link: link.unwrap_or_default(), labels }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::AlertSubject;
    use crate::alerts::Severity::{Critical, Warning};
    use crate::incidents::tests::{alert, muted};
    use crate::incidents::{IncidentJournal, group};
    use crate::planned::Planned;

    #[derive(Default)]
    struct Notifier {
        journal: IncidentJournal,
        announcer: Announcer,
        now: u64,
    }

    impl Notifier {
        /// Keeps the alerts open for `seconds`, and returns the objects of the alerts that a receiver of
        /// warnings has afterwards.
        fn after(&mut self, seconds: u64, alerts: &[&Alert]) -> String {
            let alerts = alerts.iter().copied().cloned().collect();
            let open = self.journal.update(group(alerts), true, self.now).open;
            self.announcer.update(&open, self.now);
            self.now += seconds;
            self.announcer.update(&open, self.now);
            self.objects(Warning)
        }

        fn objects(&self, severity: Severity) -> String {
            let alerts = self.announcer.alerts_for(severity);
            alerts.iter().map(|(alert, _)| alert.content.object.as_str()).collect::<Vec<_>>().join(" ")
        }
    }

    #[test]
    fn an_incident_is_announced_again_only_if_it_becomes_more_urgent() {
        let slow = alert("slow", Fault::TargetSlow, Warning, "x/0");
        let disk = alert("disk", Fault::Storage, Warning, "x/0");
        let down = alert("down", Fault::TargetDown, Critical, "x/0");
        let twice = alert("twice", Fault::DoubleMount, Critical, "x/0");
        let mut notifier = Notifier::default();

        assert_eq!(notifier.after(60, &[&muted(slow.clone())]), "");
        assert_eq!(notifier.after(60, &[&slow]), "slow");
        assert_eq!(notifier.after(60, &[&slow, &disk]), "slow", "a deeper cause is no news");
        assert_eq!(notifier.after(60, &[&muted(disk.clone())]), "slow", "a mute does not resolve it");
        assert_eq!(notifier.objects(Critical), "");

        assert_eq!(notifier.after(60, &[&disk, &down]), "disk");
        assert_eq!(notifier.objects(Critical), "disk");
        assert_eq!(notifier.after(60, &[&down]), "disk");
        assert_eq!(notifier.after(60, &[&down, &twice]), "twice");
        assert_eq!(notifier.after(60, &[]), "");
    }

    #[test]
    fn muting_or_planning_the_critical_alert_of_an_incident_does_not_resolve_it() {
        let disk = alert("disk", Fault::Storage, Critical, "x/0");
        let slow = alert("slow", Fault::TargetSlow, Warning, "x/0");
        let planned = Some(Planned { description: "repair".into(), until: 0, has_overrun: false });

        for silenced in [muted(disk.clone()), Alert { planned, ..disk.clone() }] {
            let mut notifier = Notifier::default();
            notifier.after(60, &[&disk, &slow]);
            notifier.after(60, &[&silenced, &slow]);
            assert_eq!(notifier.objects(Critical), "disk");

            notifier.after(60, &[&slow]);
            assert_eq!(notifier.objects(Critical), "");
        }
    }

    #[test]
    fn a_crash_with_a_failover_is_one_notification() {
        let silent = alert("observer", Fault::ObserverSilent, Warning, "x/0");
        let down = |severity| alert("server", Fault::ServerDown, severity, "x/0");
        let recovery = alert("target", Fault::Recovery, Warning, "y/0");
        let mut notifier = Notifier::default();

        assert_eq!(notifier.after(5, &[&silent]), "");
        assert_eq!(notifier.after(5, &[&silent, &down(Critical)]), "server");
        let announced = notifier.announcer.announcements[0].alert.clone();

        notifier.after(60, &[&silent, &down(Warning), &recovery]);
        assert_eq!(notifier.objects(Critical), "");
        assert_eq!(notifier.after(60, &[&recovery]), "server");
        assert_eq!(notifier.announcer.announcements[0].alert, announced);

        let stuck = alert("stuck", Fault::TargetDown, Critical, "x/0");
        notifier.after(60, &[&down(Warning), &recovery, &stuck]);
        assert_ne!(notifier.announcer.announcements[0].alert.id, announced.id, "it has got worse again");
    }

    #[test]
    fn the_recovery_after_an_outage_is_not_announced_again() {
        let down = alert("0", Fault::TargetDown, Critical, "x/0");
        let recovery = |target: &str| {
            let alert =
                AlertSubject::target(target).graded_alert(Fault::Recovery, Warning, "recovery", "text");
            alert.with_targets([target])
        };

        for (target, announcements) in [("0", "0"), ("1", "0 1")] {
            let mut notifier = Notifier::default();
            notifier.after(60, &[&down]);
            assert_eq!(notifier.after(3, &[]), "0");
            assert_eq!(notifier.after(10, &[&recovery(target)]), announcements);
            assert_eq!(notifier.after(60, &[&recovery(target)]), target);
            assert_eq!(notifier.after(60, &[]), "");
        }
    }

    #[test]
    fn incidents_that_merge_or_split_are_neither_resolved_nor_repeated() {
        let [a, b] =
            [("a", "x/0"), ("b", "y/1")].map(|(name, at)| alert(name, Fault::TargetSlow, Warning, at));
        let array = alert("array", Fault::Storage, Warning, "x/0,1");

        let mut merging = Notifier::default();
        assert_eq!(merging.after(60, &[&a, &b]), "a b");
        assert_eq!(merging.after(60, &[&a, &b, &array]), "a b");

        let mut splitting = Notifier::default();
        assert_eq!(splitting.after(60, &[&a, &b, &array]), "array");
        assert_eq!(splitting.after(60, &[&a, &b]), "array");
        assert_eq!(splitting.after(60, &[&b]), "array");
        assert_eq!(splitting.after(60, &[]), "");
    }

    #[test]
    fn planned_work_is_announced_only_if_it_overruns_or_has_an_unexpected_effect() {
        let down = |has_overrun| Alert {
            planned: Some(Planned { description: "move".into(), until: 0, has_overrun }),
            ..alert("server", Fault::ServerDown, Critical, "x/0")
        };
        let evictions = alert("evictions", Fault::Evictions, Warning, "x/0");

        let mut notifier = Notifier::default();
        assert_eq!(notifier.after(60, &[&down(false)]), "");
        assert_eq!(notifier.after(60, &[&down(false), &evictions]), "evictions");
        assert_eq!(notifier.objects(Critical), "");
        assert_eq!(notifier.after(60, &[&down(true), &evictions]), "server");
    }

    #[test]
    fn an_announcement_has_a_link_and_labels() {
        let mut notifier = Notifier::default();
        notifier.announcer.web_url = Some("https://web.example/".to_owned());

        notifier.after(60, &[&alert("ost", Fault::TargetFull, Warning, "x/0").with_file_systems(["b", "a"])]);

        let labels = [("kind", "target_full"), ("incident", "1"), ("file_system", "a,b")];
        let expected = AlertExtras {
            link: "https://web.example/incident?id=1".to_owned(),
            labels: labels.map(|(name, value)| (name, value.to_owned())).into(),
        };
        assert_eq!(notifier.announcer.announcements[0].extras, expected);
    }
}
