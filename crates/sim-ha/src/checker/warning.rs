//! Warning: an alert announces a failover that would not work, and somebody is notified of a group that is
//! down.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinatool_alert::Severity;
use coordinatool_alert::notices::{NoticeMessage, NoticeQueue, NotifiedAlert};
use coordinatool_alert::receiver::{Notify, NotifyWay, Topic};
use coordinatool_ha_api::events::Event;
use coordinatool_ha_api::ids::GroupId;
use coordinatool_ha_api::status::AlertKind;
use coordinatool_ha_model::config::Group;
use coordinatool_ha_model::notices::ClusterWatch;

use crate::Check;
use crate::clock::{SECOND, nanoseconds};
use crate::world::World;

/// The time within which somebody must be notified of a group that is down.
const TIME_TO_NOTIFY: u64 = 90 * SECOND;

/// The observations for the checks of notifications.
#[derive(Debug, Default)]
pub(crate) struct WarningFacts {
    notifier: Option<Notifier>,
    /// The events that the notifier has not seen yet.
    new_events: Vec<Event>,
    /// When the receiver last got bad news about each group or host.
    notified_at: BTreeMap<String, u64>,
    /// The objects of the alerts that the receiver has got, and that have not cleared.
    open_alerts: Vec<String>,
    down_since: BTreeMap<GroupId, u64>,
}

/// The shipped notification logic of one manager process, with a receiver of all topics.
#[derive(Debug)]
struct Notifier {
    incarnation: u64,
    watch: ClusterWatch,
    queue: NoticeQueue,
}

impl Notifier {
    fn new(incarnation: u64) -> Self {
        let receiver = Notify {
            way: NotifyWay::Program { words: Vec::new() },
            about: Topic::ALL.map(|(_, topic)| topic).into(),
            severity: Severity::Warning,
            per_hour: 3600,
        };
        Self { incarnation, watch: ClusterWatch::default(), queue: NoticeQueue::new(Arc::new(receiver)) }
    }
}

/// Most simulated sites have unprotected disks from the start.
fn is_about_an_outage(alert: &&NotifiedAlert) -> bool {
    alert.kind != Some(AlertKind::DiskUnprotected.name())
}

impl WarningFacts {
    fn receive(&mut self, message: NoticeMessage, now: u64) {
        for alert in message.over.iter().filter(is_about_an_outage) {
            if let Some(at) = self.open_alerts.iter().position(|object| *object == alert.object) {
                self.open_alerts.swap_remove(at);
            }
        }
        for alert in message.alerts.iter().filter(is_about_an_outage) {
            self.open_alerts.push(alert.object.clone());
            self.notified_at.insert(alert.object.clone(), now);
        }
        self.notified_at.extend(message.happened.into_iter().map(|event| (event.object, now)));
    }

    /// Returns whether the receiver has an open alert about a group, or recent news about it or its hosts.
    fn was_notified(&self, group: &Group, since: u64) -> bool {
        let has_news = |object: &str| self.notified_at.get(object).is_some_and(|at| *at >= since);
        self.open_alerts.iter().any(|object| object == group.id.as_str())
            || has_news(group.id.as_str())
            || group.hosts().any(|host| has_news(host.as_str()))
    }
}

impl World {
    /// Checks that each group that could not fail over now has an alert about one of its hosts. A fault that
    /// no check can show needs none.
    pub(crate) fn check_broken_failovers_have_alerts(&mut self) {
        let manager = &self.managers[self.leader];
        let Some(process) = &manager.process else { return };
        let alerts = process.engine.status(manager.clock.now(self.now)).alerts;

        let mut silent = None;
        for group in self.scenario.config.groups.values().filter(|group| self.cannot_fail_over(group)) {
            Check::BrokenFailoverHasAlert.reached();
            if !alerts.iter().any(|alert| group.hosts().any(|host| host.as_str() == alert.object)) {
                silent = Some(group.id.clone());
            }
        }
        if let Some(group) = silent {
            self.fail(
                Check::BrokenFailoverHasAlert,
                format!("{group} could not fail over, and has no alert"),
            );
        }
    }

    fn cannot_fail_over(&self, group: &Group) -> bool {
        let Some(server) = self.server_of(group) else { return false };
        let mut others = self.hosts_of(group);
        others.retain(|host| *host != server);

        // A host that a wrong plug has just powered off cannot have been missed yet.
        let settings = &self.scenario.config.settings;
        let time_to_detect = nanoseconds(settings.detection_time + settings.heartbeat_interval);
        let has_just_lost_power = |host: &usize| {
            !self.hosts[*host].is_on() && self.now < self.hosts[*host].last_fault_at + time_to_detect
        };
        if others.iter().any(has_just_lost_power) {
            return false;
        }

        let cannot_be_fenced = !self.has_working_fence_level(server) && !self.has_hidden_device_fault(server);
        cannot_be_fenced
            || !others.iter().any(|host| self.can_take_over(*host))
            || others.iter().any(|host| self.has_failing_probe(*host, group))
    }

    pub(super) fn observe_history(&mut self, event: &Event) {
        if let Some(outage) = &mut self.outage {
            outage.facts.warnings.new_events.push(event.clone());
        }
    }

    /// Checks that the receiver has heard of each group that has been down for some time. News about its hosts
    /// counts too, and so does news about a group that must start first and is down.
    pub(crate) fn check_outages_are_notified(&mut self) {
        self.poll_notifier();
        let Some(outage) = &self.outage else { return };
        let facts = &outage.facts.warnings;

        let mut down_since = BTreeMap::new();
        let mut silent = None;
        for group in self.scenario.config.groups.values().filter(|group| self.server_of(group).is_none()) {
            // A group that was on a host in maintenance is the operator's business.
            if self
                .checker
                .last_hosts
                .get(&self.volumes_of(group)[0])
                .is_some_and(|it| self.is_in_maintenance(*it))
            {
                continue;
            }

            let since = facts.down_since.get(&group.id).copied().unwrap_or(self.now);
            down_since.insert(group.id.clone(), since);
            if self.now < since + TIME_TO_NOTIFY {
                continue;
            }

            Check::OutageIsNotified.reached();
            let config = &self.scenario.config;
            let predecessors = config.resources[&group.root]
                .after
                .iter()
                .map(|it| &config.groups[&config.resources[it].group]);
            let mut causes = predecessors.filter(|it| self.server_of(it).is_none()).chain([group]);
            if !causes.any(|cause| facts.was_notified(cause, since)) {
                silent = Some(group.id.clone());
            }
        }

        if let Some(group) = silent {
            let problems = self.describe_problems();
            self.fail(
                Check::OutageIsNotified,
                format!("{group} is down, and nobody was notified:\n{problems}"),
            );
        }
        if let Some(outage) = &mut self.outage {
            outage.facts.warnings.down_since = down_since;
        }
    }

    fn poll_notifier(&mut self) {
        let manager = &self.managers[self.leader];
        let (Some(process), Some(outage)) = (&manager.process, &mut self.outage) else { return };
        let facts = &mut outage.facts.warnings;
        let now = manager.clock.now(self.now);
        let status = process.engine.detailed_status(now);
        let mut events = std::mem::take(&mut facts.new_events);

        facts.notifier.take_if(|notifier| notifier.incarnation != manager.incarnation);
        let notifier = facts.notifier.get_or_insert_with(|| {
            let mut notifier = Notifier::new(manager.incarnation);
            let history = Vec::from_iter(process.engine.state().events.iter().cloned());
            notifier.watch.replay_history(now, &status, &history);
            events.clear();
            notifier
        });

        if let Some(message) = notifier.watch.poll(&mut notifier.queue, now, &status, &events, &[]) {
            notifier.queue.delivered(now, true);
            facts.receive(message, self.now);
        }
    }
}
