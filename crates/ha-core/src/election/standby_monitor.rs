//! The leader's view of its standbys: which of them could not lead, and when to hand over to one.
//!
//! Each standby checks its own files and its connections to the agents, and publishes the *result* in etcd.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_ha_api::ids::{HostId, ManagerRun};
use coordinatool_ha_api::status::{Alert, AlertKind};

use super::Member;
use super::readiness::Readiness;

/// The shortest wait in each of the two stages before a handover. The wait is longer than the engine's
/// longest reconnect delay plus its connect timeout, so that the leader tries every host during the wait.
const MIN_HANDOVER_WAIT: Duration = Duration::from_secs(6);
/// The maximum number of problems, and of hosts, that an alert names.
const MAX_LISTED: usize = 3;

/// Compares the standbys' results with the leader's own contact to the agents.
#[derive(Debug, Default)]
pub struct StandbyMonitor {
    /// The latest check result of each standby, and the wall-clock time at which that result first appeared.
    results: BTreeMap<ManagerRun, (Readiness, i64)>,
    /// When the leader last received a message from any agent. If no message has arrived since the leader
    /// began to connect to the agents, this is the time at which it began.
    last_contact: Option<Mono>,
    /// The start of the current period in which a standby reaches an agent and the leader reaches none.
    standby_better_since: Option<Mono>,
}

impl StandbyMonitor {
    /// Replaces the standbys' results with those that were read from etcd.
    pub fn update(&mut self, now: Now, results: BTreeMap<ManagerRun, Readiness>) {
        let dated = results.into_iter().map(|(run, result)| {
            let unchanged = self.results.get(&run).filter(|(before, _)| {
                before.problems == result.problems && before.unreached.keys().eq(result.unreached.keys())
            });
            (run, (result, unchanged.map_or(now.wall.0, |(_, since)| *since)))
        });
        self.results = dated.collect();
    }

    /// Restarts the wait before the leader hands the leadership over to a standby. Call this whenever an
    /// agent has sent a message. Also call it for as long as the leader is not trying to connect to agents.
    pub fn postpone_handover(&mut self, now: Mono) {
        self.last_contact = Some(now);
        self.standby_better_since = None;
    }

    /// Returns true if the leader should give up the leadership, because a standby reaches the agents and the
    /// leader does not. Call this function regularly, because it also measures how long that situation has
    /// lasted.
    ///
    /// First, the leader must receive nothing from any agent for `detection_time`. Then a standby must reach
    /// an agent for the same time again. Any message from an agent counts as contact for the leader, but a
    /// standby needs a complete handshake. So a new leader never hands the leadership back for the same
    /// reason.
    ///
    /// A standby of an older version publishes no result. Such a standby gets the leadership if the leader
    /// has lost all hosts that it had reached (`has_lost_all_hosts`). The older manager does not hand the
    /// leadership back unless it has reached a host too.
    pub fn should_hand_over<'a>(
        &mut self,
        now: Mono,
        standbys: impl Iterator<Item = &'a Member>,
        detection_time: Duration,
        has_lost_all_hosts: impl Fn() -> bool,
    ) -> bool {
        let stage_length = detection_time.max(MIN_HANDOVER_WAIT);
        let silence = now.since(*self.last_contact.get_or_insert(now));

        let mut standby_reaches_agent = false;
        for standby in standbys {
            match self.results.get(&standby.run) {
                Some((result, _)) => standby_reaches_agent |= result.reached > 0,
                None if has_lost_all_hosts() => return true,
                None => {}
            }
        }

        if !standby_reaches_agent || silence < stage_length {
            self.standby_better_since = None;
            return false;
        }
        now.since(*self.standby_better_since.get_or_insert(now)) >= stage_length
    }

    /// Returns an alert if the latest result of a standby shows that it could not lead. `connected_for`
    /// returns how long the leader has been connected to a host.
    pub fn alert(
        &self,
        standby: &Member,
        connected_for: impl Fn(&HostId) -> Option<Duration>,
    ) -> Option<Alert> {
        let (result, since) = self.results.get(&standby.run)?;

        // Each problem names a configuration key, fence agent or secret file that the standby cannot use.
        let mut problems: Vec<String> = result.problems.iter().take(MAX_LISTED).cloned().collect();
        if result.problems.len() > MAX_LISTED {
            problems.push(format!("{} more files are unusable", result.problems.len() - MAX_LISTED));
        }

        // A host that is down, or that came up after the standby's check, is not the standby's problem.
        // `period` is the longest time between two checks of one host.
        let min_connected = result.period.saturating_mul(2);
        let unreached: Vec<_> = result
            .unreached
            .iter()
            .filter(|(host, _)| connected_for(host).is_some_and(|time| time > min_connected))
            .collect();
        if !unreached.is_empty() {
            problems.push(describe_unreached(&unreached));
        }

        if problems.is_empty() {
            return None;
        }
        let text = format!("this standby manager is not ready to lead: {}", problems.join("; "));
        Some(Alert::new(AlertKind::StandbyNotReady, &standby.host, text, *since))
    }
}

fn describe_unreached(hosts: &[(&HostId, &String)]) -> String {
    let listed: Vec<String> =
        hosts.iter().take(MAX_LISTED).map(|(host, why)| format!("{host} ({why})")).collect();
    let mut text = format!("it cannot reach {}", listed.join(", "));
    if hosts.len() > MAX_LISTED {
        text += &format!(" and {} more hosts", hosts.len() - MAX_LISTED);
    }
    text
}

#[cfg(test)]
mod tests {
    use coordinatool_base::time::Wall;

    use super::*;

    fn at(seconds: u64) -> Now {
        Now { mono: Mono(0) + Duration::from_secs(seconds), wall: Wall(0) }
    }

    fn standby() -> Member {
        Member { run: ManagerRun(2), host: "mgmt2".to_owned(), address: None }
    }

    fn reaching(reached: usize) -> BTreeMap<ManagerRun, Readiness> {
        let unreached =
            (reached..2).map(|host| (format!("h{host}").into(), "timed out".to_owned())).collect();
        [(standby().run, Readiness { reached, unreached, period: Duration::from_secs(5), problems: vec![] })]
            .into()
    }

    /// Calls `step` once per second, and returns the second in which the leader hands over.
    fn handover_time(has_lost_all_hosts: bool, step: impl Fn(&mut StandbyMonitor, u64)) -> Option<u64> {
        let mut monitor = StandbyMonitor::default();
        (0..300).find(|&second| {
            step(&mut monitor, second);
            let detection_time = Duration::from_secs(8);
            monitor
                .should_hand_over(at(second).mono, [standby()].iter(), detection_time, || has_lost_all_hosts)
        })
    }

    #[test]
    fn a_leader_without_agents_hands_over_to_a_standby_with_one() {
        assert_eq!(handover_time(false, |monitor, second| monitor.update(at(second), reaching(1))), Some(16));
    }

    #[test]
    fn the_leader_stays_when_all_hosts_fail_and_when_they_return() {
        let handover = handover_time(true, |monitor, second| {
            // The standby's result still shows success just after the failure, and shows success again before
            // the leader has reconnected.
            monitor.update(at(second), reaching(if (12..100).contains(&second) { 0 } else { 2 }));
            if second >= 105 {
                monitor.postpone_handover(at(second).mono);
            }
        });
        assert_eq!(handover, None);
    }

    #[test]
    fn a_standby_without_a_result_takes_over_only_from_a_leader_that_has_lost_its_hosts() {
        assert_eq!(handover_time(true, |_, _| {}), Some(0));
        assert_eq!(handover_time(false, |_, _| {}), None);
    }

    #[test]
    fn only_hosts_that_the_leader_has_long_reached_count_against_a_standby() {
        let mut monitor = StandbyMonitor::default();
        monitor.update(at(0), reaching(1));
        let text = |seconds: Option<u64>| {
            monitor.alert(&standby(), |_| seconds.map(Duration::from_secs)).map(|alert| alert.text)
        };
        assert_eq!((text(None), text(Some(10))), (None, None));
        assert!(text(Some(11)).unwrap().ends_with("it cannot reach h1 (timed out)"));
    }
}
