//! Finds out from the manager's status and events what a receiver must be notified of: alerts, failovers and
//! fencings, except those that planned work explains.

mod planned_work;
mod released;

use coordinatool_alert::notices::{NoticeMessage, NoticeQueue, NotifiedEvent, OpenAlert};
use coordinatool_alert::receiver::Topic;
use coordinatool_base::time::Now;
use coordinatool_ha_api::alert::DetailedAlert;
use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_ha_api::events::{Event, EventKind};
use coordinatool_ha_api::ids::GroupId;
use coordinatool_ha_api::status::{AlertKind, GroupStatus, Phase};

use self::planned_work::{LastHosts, PlannedWork, Relation};
pub use self::released::{Message, Notices};

/// Follows a cluster for one receiver, and fills that receiver's [`NoticeQueue`].
#[derive(Debug, Default)]
pub struct ClusterWatch {
    last_hosts: LastHosts,
    planned_work: PlannedWork,
    /// The alerts of the last poll that were about a group.
    group_alerts: Vec<DetailedAlert>,
}

impl ClusterWatch {
    /// Finds the planned work that began before this receiver existed, for example under another manager.
    /// Call this method before the first poll. The events in `history` are not sent to the receiver.
    pub fn replay_history(&mut self, now: Now, status: &DetailedStatus, history: &[Event]) {
        self.last_hosts = self.planned_work.replay(now, history, status);
    }

    /// Takes the current status and the events since the last call. Returns a message if one is due.
    ///
    /// The expected results of planned work are left out, except those of `explicit_topics`: the topics that
    /// the receiver's configuration asks for explicitly.
    pub fn poll(
        &mut self,
        queue: &mut NoticeQueue,
        now: Now,
        status: &DetailedStatus,
        events: &[Event],
        explicit_topics: &[Topic],
    ) -> Option<NoticeMessage> {
        for event in events {
            match self.planned_work.record_event(now.mono, event, status, &self.last_hosts) {
                Relation::RequestedPowerOff if !explicit_topics.contains(&Topic::Fencing) => {}
                Relation::RequestedPowerOff | Relation::Other => queue_fencing(queue, event),
                Relation::FailureOfWork => queue_failure_of_work(queue, event),
            }
        }
        self.planned_work.record_status(now.mono, status, &self.last_hosts);

        for (group, failover) in self.take_moves(now, &status.groups) {
            if explicit_topics.contains(&Topic::Failovers)
                || !self.planned_work.is_interrupted(now.mono, group)
            {
                queue.add_event(failover);
            }
        }

        let mut alerts = status.alerts.clone();
        if !explicit_topics.contains(&Topic::Alerts) {
            // Keep every alert that was already delivered. Otherwise it would be reported as resolved.
            alerts.retain(|alert| {
                queue.was_delivered(&alert.id)
                    || !self.planned_work.explains(now.mono, alert, status, &self.last_hosts)
            });
        }

        self.keep_alerts_of_starting_groups(&mut alerts, queue, status);

        self.planned_work.forget_completed(status, events, &self.last_hosts);
        queue.poll(now, &status.cluster, &open_alerts(&alerts))
    }

    /// A group loses its alert when its start begins. The receiver must not hear that the outage is over before the
    /// group runs.
    fn keep_alerts_of_starting_groups(
        &mut self,
        alerts: &mut Vec<DetailedAlert>,
        queue: &NoticeQueue,
        status: &DetailedStatus,
    ) {
        for earlier in std::mem::take(&mut self.group_alerts) {
            let group = status.groups.iter().find(|group| group.id.as_str() == earlier.object);
            if group.is_some_and(|group| matches!(group.phase, Phase::Planned | Phase::Starting))
                && queue.was_delivered(&earlier.id)
                && alerts.iter().all(|alert| alert.id != earlier.id)
            {
                alerts.push(earlier);
            }
        }

        let is_outage = |alert: &&DetailedAlert| {
            use AlertKind::{GroupDown, GroupFailed, GroupFrozen, GroupWaiting};
            matches!(alert.kind, GroupDown | GroupFailed | GroupFrozen | GroupWaiting)
        };
        self.group_alerts = alerts.iter().filter(is_outage).cloned().collect();
    }

    /// Records where the groups are running. Returns a failover for each group that is on another host than
    /// before.
    fn take_moves<'a>(&mut self, now: Now, groups: &'a [GroupStatus]) -> Vec<(&'a GroupId, NotifiedEvent)> {
        let mut moves = Vec::new();
        for group in groups.iter().filter(|group| group.phase == Phase::Running) {
            let Some(host) = &group.location else { continue };
            let Some(previous) = self.last_hosts.insert(group.id.clone(), host.clone()) else { continue };
            if previous != *host {
                let text = format!("moved from {previous} to {host}");
                let object = group.id.to_string();
                moves.push((
                    &group.id,
                    NotifiedEvent { topic: Topic::Failovers, object, text, at: now.wall.0 },
                ));
            }
        }
        moves
    }
}

/// Queues an event if it is the result of a fencing.
fn queue_fencing(queue: &mut NoticeQueue, event: &Event) {
    let result = match event.kind() {
        EventKind::Fence => "powered off",
        EventKind::FenceFailed => "could not be powered off",
        _ => return,
    };
    let text = format!("{result}: {}", event.comment.as_deref().unwrap_or_default());
    queue.add_event(NotifiedEvent {
        topic: Topic::Fencing,
        object: event.object.clone(),
        text,
        at: event.at,
    });
}

/// Queues a notification that a resource has failed during planned work. Without it, the failure could go
/// unreported: if the group returns to its host, there is neither a failover nor an alert.
fn queue_failure_of_work(queue: &mut NoticeQueue, event: &Event) {
    let place = event.host.as_ref().map(|host| format!(" on {host}")).unwrap_or_default();
    let text = format!("failed{place} during planned work: {}", event.comment.as_deref().unwrap_or_default());
    queue.add_event(NotifiedEvent {
        topic: Topic::Failovers,
        object: event.object.clone(),
        text,
        at: event.at,
    });
}

fn open_alerts(alerts: &[DetailedAlert]) -> Vec<OpenAlert> {
    alerts.iter().map(OpenAlert::from).collect()
}
