//! Statistics on the request states that the kills covered.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

/// The number of requests in each state at the moment of a kill.
#[derive(Debug, Clone, Copy, Default)]
pub struct Moment {
    /// Requests that the MDTs had sent and that were not running on a mover.
    pub queued: usize,
    /// Requests running on the killed mover, or on any mover if the victim was not a mover.
    pub running: usize,
    /// Acknowledged requests that had never been dispatched.
    pub unsent: usize,
}

/// The number of kills, in total and by the request states that they covered.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Hits {
    pub kills: usize,
    /// Kills with queued requests.
    pub queued: usize,
    /// Kills with running requests.
    pub running: usize,
    /// Kills with acknowledged requests that had not been dispatched.
    pub unsent: usize,
}

impl AddAssign<Moment> for Hits {
    fn add_assign(&mut self, moment: Moment) {
        self.kills += 1;
        self.queued += usize::from(moment.queued > 0);
        self.running += usize::from(moment.running > 0);
        self.unsent += usize::from(moment.unsent > 0);
    }
}

/// The statistics of a run.
#[derive(Debug, Default)]
pub struct Tally {
    /// Kills by kind of victim.
    pub hits: BTreeMap<&'static str, Hits>,
    /// The total number of requests on the MDTs.
    pub requests: usize,
    /// Files that were archived, restored and removed.
    pub files: usize,
    /// Requests begun more than once.
    pub begun_again: usize,
    /// Requests that failed because their mover was killed at a critical moment.
    pub failed_by_kill: usize,
    /// Acknowledged requests that a restarted daemon had lost.
    pub forgotten: usize,
    /// Completions that the MDTs rejected.
    pub strays: usize,
    /// The highest number of concurrent requests of one action on a mover.
    pub max_concurrent: usize,
}

impl Tally {
    /// Records a kill.
    pub fn killed(&mut self, victim: &'static str, moment: Moment) {
        *self.hits.entry(victim).or_default() += moment;
    }

    /// Returns the kills of one kind of victim.
    pub fn hits(&self, victim: &str) -> Hits {
        self.hits.get(victim).copied().unwrap_or_default()
    }

    /// Returns whether a mover was killed with running requests, and the daemon and redis with requests in
    /// each state.
    pub fn has_hit_all(&self, with_redis: bool) -> bool {
        let hit = |victim| {
            let hits = self.hits(victim);
            hits.queued > 0 && hits.running > 0 && hits.unsent > 0
        };
        hit("daemon") && (!with_redis || hit("redis")) && self.hits("mover").running > 0
    }

    /// Adds the statistics of another run.
    pub fn add(&mut self, other: &Tally) {
        for (victim, hits) in &other.hits {
            let sum = self.hits.entry(victim).or_default();
            sum.kills += hits.kills;
            sum.queued += hits.queued;
            sum.running += hits.running;
            sum.unsent += hits.unsent;
        }
        self.requests += other.requests;
        self.files += other.files;
        self.begun_again += other.begun_again;
        self.failed_by_kill += other.failed_by_kill;
        self.forgotten += other.forgotten;
        self.strays += other.strays;
        self.max_concurrent = self.max_concurrent.max(other.max_concurrent);
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{:<8} {:>6} {:>10} {:>10} {:>22}",
            "killed", "times", "hit queued", "running", "acknowledged, unsent"
        )?;
        for (victim, hits) in &self.hits {
            let Hits { kills, queued, running, unsent } = hits;
            writeln!(f, "{victim:<8} {kills:>6} {queued:>10} {running:>10} {unsent:>22}")?;
        }
        writeln!(
            f,
            "{} files, {} requests: {} begun more than once, {} failed because of a kill, {} \
                 completions rejected, at most {} concurrent requests per action on a mover, {} \
                 acknowledged requests lost by a restarted daemon",
            self.files,
            self.requests,
            self.begun_again,
            self.failed_by_kill,
            self.strays,
            self.max_concurrent,
            self.forgotten
        )
    }
}
