//! Views of movers, load statistics and failed requests for operators.

use std::time::Duration;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::report::MoverReport;

pub use crate::mdt::{FailedRequest, FailedRequest as DeadLetter};

/// A mover, which may be connected or disconnected.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MoverView {
    /// The id that the mover sent, or `host:port` if it sent none.
    pub id: String,
    /// The mover sent no id, so it loses its requests when it disconnects.
    pub anonymous: bool,
    /// The peer has sent an id or requested work. Other peers are clients such as `ctool`.
    pub is_mover: bool,
    /// Whether the mover is connected.
    pub connected: bool,
    /// For a disconnected mover, the time of the disconnection and the end of its grace period.
    pub away: Option<(Wall, Wall)>,
    /// The mover is waiting for work.
    pub waiting: bool,
    /// The archive ids that the mover serves; empty for all.
    pub archive_ids: Vec<u32>,
    /// The numbers of running restores, removes and archives.
    pub running: [u32; 3],
    /// The limits that the mover has set for its restores, removes and archives. `None` means that there is
    /// no limit, or that the mover has not requested work yet.
    pub most: [Option<u32>; 3],
    /// The requests of each kind that the mover has completed since it first connected.
    pub done: [u64; 3],
    /// The number of completed requests that failed.
    pub failed: u64,
    /// The errors that the mover reported, by errno, including those that do not count toward a quarantine.
    pub errors: Vec<(i32, u64)>,
    /// The bytes of successful requests whose size is known, by action and archive id.
    pub bytes: Vec<(Action, u32, u64)>,
    /// Errors and successes within `quarantine_window_ms`.
    pub recent: (u32, u32),
    /// The number of queued requests that only this mover may take.
    pub own_queue: u64,
    /// The number of cancels that have not been sent to the mover yet.
    pub cancels: u64,
    /// The tag in each batch slot; `None` for a free slot.
    pub slots: Vec<Option<Box<[u8]>>>,
    /// An operator has drained the mover, so it gets no new requests.
    pub drained: bool,
    /// The end of the mover's quarantine.
    pub quarantined: Option<Wall>,
    /// The quarantine has expired, and the mover gets one trial request.
    pub on_probation: bool,
    /// A limit currently prevents the mover from getting more requests.
    pub limited: bool,
    /// The operator's limit on the mover's concurrent requests.
    pub limit: Option<u32>,
    /// When the mover's lease expires, if it has one.
    pub lease_until: Option<Wall>,
    /// The statistics of a connected `coordinatool-mover`. Other copytools report none.
    pub report: Option<MoverReport>,
}

/// The statistics of one group of requests, shown as a line of `top`.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Load {
    /// Requests that are waiting for any reason.
    pub waiting: u64,
    /// Requests that are running on movers.
    pub running: u64,
    /// The age of the oldest request at the head of a queue. Requests that wait outside the queues are not
    /// considered.
    pub oldest: Option<Duration>,
    /// Requests that have succeeded since the daemon started.
    pub done: u64,
    /// Requests that failed.
    pub failed: u64,
    /// Completions per second, averaged over about the last minute.
    pub rate: f64,
}

/// A batch with queued or running requests.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct TagLoad {
    /// The user data that the batch's requests share.
    pub tag: Box<[u8]>,
    /// Archive id.
    pub archive_id: u32,
    /// Queued requests.
    pub waiting: u64,
    /// Requests that are running on movers.
    pub running: u64,
    /// The age of the request at the head of the batch's queue.
    pub oldest: Option<Duration>,
    /// The movers on which the batch holds a slot.
    pub movers: Vec<String>,
}

/// The load of one `fair_share` owner.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct OwnerLoad {
    /// `user`, `group`, `project`, `job` or `hint`, or `unknown` if the owner is unknown or has not been
    /// looked up yet.
    pub kind: &'static str,
    /// A numeric id, a job name or a hint value.
    pub name: String,
    /// The statistics. Completions are counted only for the first 4096 owners.
    pub load: Load,
}

/// The current load, grouped in several ways.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Top {
    /// By action and archive id.
    pub classes: Vec<(Action, u32, Load)>,
    /// The load of each mover. Clients such as `ctool` are left out. `waiting` and `oldest` cover the
    /// requests that only this mover may take.
    pub movers: Vec<(String, Load)>,
    /// By batch, busiest first.
    pub tags: Vec<TagLoad>,
    /// The number of batches omitted from `tags`.
    pub more_tags: usize,
    /// By owner if fair share is on, busiest first.
    pub owners: Vec<OwnerLoad>,
    /// The number of owners that have requests but are omitted from `owners`.
    pub more_owners: usize,
}

/// A histogram of durations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Histogram {
    /// One count for each of [`Histogram::BOUNDS`], not cumulative, and a last one for longer durations.
    pub counts: [u64; 13],
    /// The sum of all durations, in milliseconds.
    pub sum_ms: u64,
}

impl Histogram {
    /// Upper bounds in seconds.
    pub const BOUNDS: [f64; 12] =
        [0.1, 0.5, 1.0, 5.0, 15.0, 60.0, 300.0, 900.0, 3600.0, 14_400.0, 43_200.0, 86_400.0];

    /// Adds one duration.
    pub fn add(&mut self, time: Duration) {
        let seconds = time.as_secs_f64();
        let at = Self::BOUNDS.iter().position(|bound| seconds <= *bound).unwrap_or(Self::BOUNDS.len());
        self.counts[at] += 1;
        self.sum_ms = self.sum_ms.saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
    }

    /// Returns the number of durations.
    pub fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

/// Statistics for one action and archive id since the daemon started.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Flow {
    /// Requests that are waiting for any reason.
    pub waiting: u64,
    /// Requests that are running on movers.
    pub running: u64,
    /// Requests that succeeded.
    pub done: u64,
    /// Requests that failed on a mover.
    pub failed: u64,
    /// Requests that were cancelled.
    pub cancelled: u64,
    /// Requests that were dropped.
    pub dropped: u64,
    /// The time from admission to the final dispatch.
    pub waited: Histogram,
    /// The time from the final dispatch to completion.
    pub ran: Histogram,
}
