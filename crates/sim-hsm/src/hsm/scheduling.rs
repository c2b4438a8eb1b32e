//! Generates scheduling settings (fair share, priorities and tapes), and simulates the owner lookups and the
//! locator that they need.
//!
//! This module has its own random number streams.

use std::time::Duration;

use coordinatool_hsm_core::config::{HostRule, Locating, Priorities, ShareBy, TapeRules};
use coordinatool_hsm_core::{Attributes, Event, LocateRequest, Located, Location, WantedAttributes};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use lustreapi_sys::Fid;

use super::scenario::{MILLI, SECOND, Scenario};
use super::tasks::Task;
use super::world::World;

/// Generates the scheduling settings of a scenario.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "site");
    let config = &mut scenario.config;

    // Each feature is on in a third of the scenarios, independently of the others.
    if rng.one_in(3) {
        let by =
            [ShareBy::User, ShareBy::Group, ShareBy::Project, ShareBy::Job, ShareBy::Hint("t".to_owned())];
        config.fair_share = rng.pick(&by).cloned();
        config.share_weights = [("1".to_owned(), 3), ("unknown".to_owned(), 2)].into();
    }

    if rng.one_in(3) {
        config.priorities = Some(Priorities {
            restore: Duration::from_secs(rng.between(1, 60)),
            bulk: Duration::from_secs(rng.between(1, 300)),
            blocked_without_data: rng.one_in(2),
            bulk_restores: rng.below(3) as u32,
            bulk_hint: rng.one_in(2).then(|| "t=a".to_owned()),
            weights: if rng.one_in(2) { [0, 0, 10, 10, 30] } else { [0; 5] },
        });
    }

    if rng.one_in(3) {
        config.archives_first_when_full = Some(90);
    }

    if rng.one_in(3) {
        config.locating = Some(Locating {
            tapes: TapeRules {
                wait: Duration::from_secs(rng.below(5)),
                wait_most: rng.between(1, 10) as u32,
                max: Duration::from_secs(rng.between(1, 60)),
                per_mover: rng.below(3) as u32,
            },
            wait: Duration::from_secs(rng.between(1, 20)),
            removes: rng.one_in(2),
            host: *rng.pick(&[HostRule::Ignore, HostRule::Soft, HostRule::Strict]).unwrap_or(&HostRule::Soft),
            retry: rng.one_in(2),
        });
    }
}

/// Returns the tape that holds a file, if any.
fn tape_of(fid: Fid) -> Option<u32> {
    (!fid.oid.is_multiple_of(5)).then_some(fid.oid % 3)
}

impl World {
    /// Answers the daemon's owner lookups. Some replies are late, reordered or failures.
    pub(super) fn look_up(&mut self, boot: u64, keys: Vec<RequestKey>, wanted: WantedAttributes) {
        for key in keys {
            let fails = self.fs.file(key.fid).is_none() || self.site_rng.one_in(8);
            let found = (!fails).then(|| Attributes {
                uid: key.fid.oid % 3,
                gid: key.fid.oid % 2,
                project: if wanted.project { key.fid.oid % 4 } else { 0 },
                size: u64::from(key.fid.oid) << 20,
                job: wanted.job.then(|| format!("job{}", key.fid.oid % 3).into()),
            });
            self.report.looked_up += u64::from(found.is_some());
            let delay = self.site_delay(2 * SECOND);
            self.after(delay, Task::Found { boot, event: Event::LookedUp(vec![(key, found)]) });
        }
    }

    /// Answers the daemon's queries for tape locations.
    pub(super) fn locate(&mut self, boot: u64, sought: Vec<LocateRequest>) {
        for LocateRequest { key, focus, .. } in sought {
            // After the last fault the locator always succeeds, so that every request can complete.
            let located = if !self.faults_over && self.site_rng.one_in(5) {
                self.report.locator_failures += 1;
                Located::Failed
            } else {
                self.report.located += u64::from(tape_of(key.fid).is_some());
                Located::At(Location {
                    tape: tape_of(key.fid).map(|number| format!("tape{number}")),
                    // The first mover serves all archives.
                    host: if self.site_rng.one_in(2) { focus } else { Some("mover0".to_owned()) }
                        .filter(|host| self.serves_all(host)),
                    position: self.site_rng.one_in(2).then_some(u64::from(key.fid.oid)),
                })
            };
            let delay = self.site_delay(30 * SECOND);
            self.after(delay, Task::Found { boot, event: Event::Located(vec![(key, located)]) });
        }
    }

    fn serves_all(&self, host: &str) -> bool {
        self.movers.iter().any(|mover| mover.plan.id == host && mover.plan.archives.is_empty())
    }

    fn site_delay(&mut self, longest: u64) -> u64 {
        if self.site_rng.one_in(10) { self.site_rng.below(longest) } else { self.site_rng.below(50 * MILLI) }
    }

    /// Reports a random file system usage to the daemon.
    pub(super) fn measure_space(&mut self) -> Result {
        let percent = if self.faults_over { 50 } else { self.site_rng.between(80, 100) as u8 };
        let clock = self.clock();
        if let Some(daemon) = &mut self.daemon {
            daemon.feed(clock, Event::SpaceUsed(percent))?;
            self.note(format_args!("daemon: the file system is {percent} % full"));
        }
        if !self.faults_over {
            self.after(20 * SECOND, Task::Space);
        }
        Ok(())
    }
}
