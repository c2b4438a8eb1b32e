//! What a worker needs from the process in which it runs: a mover, or the archive simulator.

use std::time::Duration;

use coordinatool_archive::{Archive, Control, Error, Result};
use coordinatool_base::time::Mono;
use coordinatool_mover_link::guards::SearchBudget;

use super::{Attempt, AvailableDestinations, LustreClient, RequestStep};

#[derive(Debug, Clone, Copy)]
pub struct WorkerSettings {
    pub copies_xattrs: bool,
    /// How long removed and replaced copies stay in the trash.
    pub trash_period: Duration,
}

/// What a worker reports for the mover's events, statistics and alerts. No decision of the worker depends on it.
#[derive(Debug, Clone, Copy)]
pub enum Observation<'a> {
    Step(RequestStep),
    /// The destinations have done what the request needed.
    Served,
    /// The request is retried, although all its destinations are available.
    Delayed {
        error: &'a Error,
        failing_for: Duration,
    },
    OldDestinationFailed(&'a Error),
    RecallFailed {
        destination: &'a str,
        error: &'a Error,
    },
    DamagedCopy,
    RepairedCopy,
    /// The attempt ends with this error.
    Failed(&'a Error),
}

pub trait MoverProcess: Sync {
    type Lustre: LustreClient;

    fn lustre(&self) -> &Self::Lustre;

    fn settings(&self) -> WorkerSettings;

    /// Returns the archive with this id, or all archives for id 0, which the MDT uses for deleted files.
    fn archives(&self, archive_id: u32) -> impl Iterator<Item = &Archive>;

    /// Returns the archive in which a request with this id stores and finds its copies.
    fn archive(&self, archive_id: u32) -> Option<&Archive>;

    fn available_destinations(&self, archive_id: u32) -> AvailableDestinations;

    /// Returns whether the coordinator grants leases. The C coordinatool does not.
    fn has_lease(&self) -> bool;

    /// Waits until the lease is valid. Returns `false` after the timeout.
    fn wait_for_lease(&self, timeout: Duration) -> bool;

    /// Returns whether the coordinator takes a restore back if its copy cannot be read yet.
    fn can_defer(&self) -> bool;

    fn search_budget(&self) -> &SearchBudget;

    fn now(&self) -> Mono;

    /// Sleeps, but fails early if the request is cancelled.
    fn sleep(&self, duration: Duration, control: &Control) -> Result<()>;

    fn observe(&self, attempt: &Attempt, observation: Observation<'_>);
}
