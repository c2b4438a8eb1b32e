//! The reasons why a request is waiting, and their descriptions for users.

use std::fmt;
use std::time::Duration;

use coordinatool_base::duration;
use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};

use super::PausedArchive;

/// A reason for the current state of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// A mover is running the request.
    Running {
        /// The mover's id.
        mover: String,
        /// When the request was dispatched.
        since: Wall,
    },
    /// A disconnected mover has the request, or has the slot that the request's batch uses.
    MoverAway {
        /// The mover's id.
        mover: String,
        /// When the mover disconnected.
        since: Wall,
        /// The end of the mover's grace period. After this time, other movers may take its requests.
        until: Wall,
    },
    /// The coordinator is locked.
    Locked {
        /// The daemon exits when the running requests have completed.
        quitting: bool,
    },
    /// No connected mover serves the archive.
    NoMover {
        /// The archive id, or 0 for any archive.
        archive_id: u32,
    },
    /// A copytool that would serve the archive was refused because its id is in use.
    Refused {
        /// The duplicate id.
        mover: String,
        /// The address from which the refused copytool connected, as `host:port`.
        peer: String,
    },
    /// Only one mover may run the request, for example because of `archive_on_hosts`, and it is not
    /// connected.
    HostAbsent {
        /// The mover's id.
        mover: String,
        /// When the mover disconnected, if that is known.
        since: Option<Wall>,
    },
    /// `archive_on_hosts` restricts the request to several movers, and none of them is connected.
    HostsAbsent {
        /// The movers' ids.
        movers: Vec<String>,
    },
    /// The mover does not serve the archive.
    NotServed {
        /// The mover's id.
        mover: String,
        /// The archive id.
        archive_id: u32,
    },
    /// Another request for the same file is running.
    FileBusy {
        /// The other request.
        key: RequestKey,
        /// The other request's action.
        action: Action,
        /// The mover that runs the other request.
        mover: String,
    },
    /// Another request for the same file must run first.
    FileTurn {
        /// The other request.
        key: RequestKey,
    },
    /// The request was recovered from the store without an assigned mover. A mover that is already running
    /// the request may still claim it.
    Settling {
        /// The time until which a mover may claim the request.
        until: Wall,
    },
    /// Remove requests are not dispatched, because another daemon of the failover group may have dispatched
    /// them.
    RemovesHeld,
    /// The MDT may have forgotten the request, and this is being investigated.
    Doubtful,
    /// The request is waiting for its pre-dispatch check with the MDT.
    Asking,
    /// The mover that began the restore is gone, and no other mover can finish it. The restore is being
    /// failed at the MDT and resubmitted.
    Bound,
    /// A configured hint or user limit is reached.
    Limit {
        /// The limit as in the configuration, such as `limit_hint project=a`.
        name: String,
        /// The number of requests running under the limit.
        running: u32,
        /// For a rate limit, when the next request may start.
        until: Option<Wall>,
    },
    /// The request does not fit into the receive buffer of an eligible mover.
    TooLarge {
        /// The buffer space that the request needs, in bytes.
        bytes: u64,
        /// The size of the largest buffer, in bytes.
        largest: u64,
    },
    /// An operator has drained the mover.
    Draining {
        /// The mover's id.
        mover: String,
    },
    /// The mover is in quarantine because it failed too often.
    Quarantined {
        /// The mover's id.
        mover: String,
        /// When the mover gets a trial request.
        until: Wall,
    },
    /// The mover is running its trial request after a quarantine.
    OnTrial {
        /// The mover's id.
        mover: String,
    },
    /// Movers cannot write to the archive.
    ArchivePaused(PausedArchive),
    /// The mover has reached its own limit for this kind of request.
    MoverFull {
        /// The mover's id.
        mover: String,
        /// The number of running requests of this kind.
        running: u32,
        /// The mover's limit for this kind.
        most: u32,
    },
    /// The mover has reached a limit set by the configuration, by an operator, or by the slow start of its
    /// ARCHIVEs.
    MoverLimit {
        /// The mover's id.
        mover: String,
        /// The number of running requests of all kinds.
        running: u32,
        /// For a rate limit or a slow start, when the next request may start.
        until: Option<Wall>,
    },
    /// The mover is connected but is not currently requesting work.
    MoverNotAsking {
        /// The mover's id.
        mover: String,
    },
    /// The request's batch needs a slot, but another batch holds the slot on `mover`.
    SlotHeld {
        /// The mover.
        mover: String,
        /// The tag that holds the slot.
        tag: Box<[u8]>,
        /// The earliest time at which `tag` may lose the slot.
        until: Option<Wall>,
    },
    /// The request's batch needs a slot, and the eligible movers have no slots.
    NoSlot,
    /// The request's batch has reached its concurrency limit on the mover.
    BatchFull {
        /// The mover.
        mover: String,
        /// The number of the batch's requests that are running on the mover.
        running: u32,
        /// The limit for one batch.
        most: u32,
    },
    /// The locator has not reported the request's tape yet.
    Locating,
    /// The request's tape is not mounted yet, because more requests are being collected for it.
    TapeGathers {
        /// The tape's name.
        tape: String,
        /// The latest time at which the coordinator stops collecting requests for the tape.
        until: Option<Wall>,
    },
    /// A mover holds the request's tape.
    TapeMounted {
        /// The tape's name.
        tape: String,
        /// The mover.
        mover: String,
        /// The mover is about to release the tape, because other tapes are waiting.
        leaving: bool,
    },
    /// The mover already holds its maximum number of tapes (`tapes_per_mover`).
    TapesBusy {
        /// The mover's id.
        mover: String,
    },
    /// Other requests are ahead in the queue.
    Behind {
        /// The number of requests ahead in the same queue.
        ahead: u64,
    },
    /// The request is not blocked and will be dispatched in the coordinator's next step.
    NextStep,
}

impl Reason {
    /// Returns the stable identifier that the API uses.
    pub fn name(&self) -> &'static str {
        match self {
            // The request is on a mover.
            Self::Running { .. } => "running",
            Self::MoverAway { .. } => "mover_away",

            // The coordinator holds the request back.
            Self::Locked { .. } => "locked",
            Self::Settling { .. } => "settling",
            Self::RemovesHeld => "removes_held",
            Self::Limit { .. } => "limit",

            // The request waits for its MDT.
            Self::Doubtful => "doubtful",
            Self::Asking => "asking",
            Self::Bound => "bound",

            // Another request for the same file goes first.
            Self::FileBusy { .. } => "file_busy",
            Self::FileTurn { .. } => "file_turn",

            // No eligible mover is connected.
            Self::NoMover { .. } => "no_mover",
            Self::Refused { .. } => "refused",
            Self::HostAbsent { .. } => "host_absent",
            Self::HostsAbsent { .. } => "hosts_absent",
            Self::NotServed { .. } => "not_served",

            // An eligible mover cannot take the request now.
            Self::TooLarge { .. } => "too_large",
            Self::Draining { .. } => "draining",
            Self::Quarantined { .. } => "quarantined",
            Self::OnTrial { .. } => "on_trial",
            Self::ArchivePaused(_) => "archive_paused",
            Self::MoverFull { .. } => "mover_full",
            Self::MoverLimit { .. } => "mover_limit",
            Self::MoverNotAsking { .. } => "mover_not_asking",

            // Batches.
            Self::SlotHeld { .. } => "slot_held",
            Self::NoSlot => "no_slot",
            Self::BatchFull { .. } => "batch_full",

            // Tapes.
            Self::Locating => "locating",
            Self::TapeGathers { .. } => "tape_gathers",
            Self::TapeMounted { .. } => "tape_mounted",
            Self::TapesBusy { .. } => "tapes_busy",

            // Nothing blocks the request.
            Self::Behind { .. } => "behind",
            Self::NextStep => "next_step",
        }
    }

    /// Returns the mover that the reason refers to.
    pub fn mover(&self) -> Option<&str> {
        match self {
            Self::Running { mover, .. }
            | Self::MoverAway { mover, .. }
            | Self::HostAbsent { mover, .. }
            | Self::OnTrial { mover }
            | Self::NotServed { mover, .. }
            | Self::FileBusy { mover, .. }
            | Self::Draining { mover }
            | Self::Quarantined { mover, .. }
            | Self::MoverFull { mover, .. }
            | Self::MoverLimit { mover, .. }
            | Self::MoverNotAsking { mover }
            | Self::SlotHeld { mover, .. }
            | Self::TapeMounted { mover, .. }
            | Self::TapesBusy { mover }
            | Self::BatchFull { mover, .. } => Some(mover),
            _ => None,
        }
    }

    /// Returns when the reason expires, if that is known.
    pub fn until(&self) -> Option<Wall> {
        match self {
            Self::MoverAway { until, .. } | Self::Settling { until } | Self::Quarantined { until, .. } => {
                Some(*until)
            }
            Self::ArchivePaused(paused) => paused.until,
            Self::Limit { until, .. } | Self::MoverLimit { until, .. } | Self::SlotHeld { until, .. } => {
                *until
            }
            _ => None,
        }
    }

    /// Describes the reason, with times relative to `now`.
    pub fn text(&self, now: Wall) -> String {
        Text { reason: self, now }.to_string()
    }
}

/// The description of a reason for users.
struct Text<'a> {
    reason: &'a Reason,
    now: Wall,
}

impl Text<'_> {
    fn ago(&self, then: Wall) -> String {
        duration::rough(Duration::from_nanos(self.now.0.saturating_sub(then.0).max(0) as u64))
    }

    fn left(&self, then: Wall) -> String {
        duration::rough(Duration::from_nanos(then.0.saturating_sub(self.now.0).max(0) as u64))
    }

    /// Writes how long it takes until a limit allows the next request. Writes nothing if `until` is `None`.
    fn next_start(&self, until: Option<Wall>, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match until {
            Some(until) => write!(f, "; the next request can start in {}", self.left(until)),
            None => Ok(()),
        }
    }

    fn paused(&self, paused: &PausedArchive, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PausedArchive { archive_id, errno, since, until, movers, .. } = paused;
        let error = std::io::Error::from_raw_os_error(*errno).to_string();
        let error = error.split(" (os error").next().unwrap_or_default();
        let movers = movers.join(", ");
        let time = self.ago(*since);
        write!(
            f,
            "archive {archive_id} has been paused for {time} because {movers} cannot write to it: {error}"
        )?;
        match until {
            Some(until) => {
                write!(f, "; in {}, one request will be sent to test the archive", self.left(*until))
            }
            None => f.write_str("; retrying with the next request"),
        }
    }
}

impl fmt::Display for Text<'_> {
    /// Writes the reason as one line without a final period. Times are written as rough durations before or
    /// after `self.now`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason {
            // The request is on a mover.
            Reason::Running { mover, since } => {
                write!(f, "mover {mover} has been running the request for {}", self.ago(*since))
            }
            Reason::MoverAway { mover, since, until } if *until < self.now => write!(
                f,
                "mover {mover} has been disconnected for {}; it keeps its archive and remove requests until it is \
                 known to have stopped",
                self.ago(*since)
            ),
            Reason::MoverAway { mover, since, until } => write!(
                f,
                "mover {mover} has been disconnected for {}; it keeps its requests for another {}",
                self.ago(*since),
                self.left(*until)
            ),

            // The coordinator holds the request back.
            Reason::Locked { quitting: false } => {
                f.write_str("the coordinator is locked and dispatches no requests")
            }
            Reason::Locked { quitting: true } => f.write_str(
                "the coordinator is locked and will exit when the running requests have completed",
            ),
            Reason::Settling { until } => write!(
                f,
                "the request was recovered after a daemon restart and is held for another {}, in \
                     case a mover is already running it",
                self.left(*until)
            ),
            Reason::RemovesHeld => f.write_str(
                "remove requests are held because another daemon may already have dispatched them; the hold \
                 lasts for about lease_ms after this daemon starts or redis may have lost writes, and while \
                 MDT 0 is unreachable",
            ),
            Reason::Limit { name, running, until } => {
                write!(f, "the limit `{name}` is reached ({running} running)")?;
                self.next_start(*until, f)
            }

            // The request waits for its MDT.
            Reason::Doubtful => f.write_str(
                "the MDT may have lost the request (after a restart, purge or timeout); the \
                     coordinator is checking and will resubmit it if necessary",
            ),
            Reason::Asking => f.write_str(
                "checking with the MDT that the request is still valid; this avoids removing a released \
                 file's only copy, or archiving a file twice",
            ),
            Reason::Bound => f.write_str(
                "the mover that began this restore is gone, and Lustre lets no other mover finish it; \
                     the daemon fails it at the MDT and submits a new restore",
            ),

            // Another request for the same file goes first.
            Reason::FileBusy { key, action, mover } => {
                write!(f, "the file is busy: {action} request {:#x} is running on mover {mover}", key.cookie)
            }
            Reason::FileTurn { key } => {
                write!(f, "request {:#x} for the same file must run first", key.cookie)
            }

            // No eligible mover is connected.
            Reason::NoMover { archive_id: 0 } => f.write_str("no mover is connected"),
            Reason::NoMover { archive_id } => write!(f, "no connected mover serves archive {archive_id}"),
            Reason::Refused { mover, peer } => write!(
                f,
                "the copytool at {peer} was refused because another copytool already uses the id \
                     {mover}; give each copytool on a host its own COORDINATOOL_CLIENT_ID"
            ),
            Reason::HostAbsent { mover, since } => {
                write!(
                    f,
                    "only mover {mover} may run the request (because of archive_on_hosts, the locator or \
                     the search for a missing copy), and it is not connected"
                )?;
                if let Some(since) = *since {
                    write!(f, " (absent for {})", self.ago(since))?;
                }
                Ok(())
            }
            Reason::HostsAbsent { movers } => write!(
                f,
                "only movers {} may run the request (archive_on_hosts), and none of them is connected",
                movers.join(", ")
            ),
            Reason::NotServed { mover, archive_id } => {
                write!(f, "mover {mover} does not serve archive {archive_id}")
            }

            // An eligible mover cannot take the request now.
            Reason::TooLarge { bytes, largest } => {
                write!(
                    f,
                    "the request needs {bytes} bytes, but the largest mover receive buffer has \
                     {largest} bytes; raise hal_size on a mover"
                )
            }
            Reason::Draining { mover } => write!(f, "mover {mover} is drained and gets no new requests"),
            Reason::Quarantined { mover, until } => {
                write!(
                    f,
                    "mover {mover} failed too often and is in quarantine for another {}",
                    self.left(*until)
                )
            }
            Reason::OnTrial { mover } => {
                write!(
                    f,
                    "mover {mover} was in quarantine and gets no more requests until its trial request \
                     succeeds"
                )
            }
            Reason::ArchivePaused(paused) => self.paused(paused, f),
            Reason::MoverFull { mover, running, most } => {
                write!(
                    f,
                    "mover {mover} is at its own limit for this action ({running} running, maximum \
                     {most})"
                )
            }
            Reason::MoverLimit { mover, running, until } => {
                write!(
                    f,
                    "mover {mover} is at the limit set by limit_mover, by `ctool mover limit` or by the slow \
                     start ({running} running); the slow start limits archive requests until one succeeds"
                )?;
                self.next_start(*until, f)
            }
            Reason::MoverNotAsking { mover } => {
                write!(f, "mover {mover} is connected but has not requested more work yet")
            }

            // Batches.
            Reason::SlotHeld { mover, tag, until } => {
                let tag = String::from_utf8_lossy(tag);
                write!(f, "a batch slot on mover {mover} is held by tag `{tag}`")?;
                if let Some(until) = *until {
                    write!(f, " for at least another {}", self.left(until))?;
                }
                Ok(())
            }
            Reason::NoSlot => f.write_str("the request's batch is waiting for a slot on a mover"),
            Reason::BatchFull { mover, running, most } => {
                write!(f, "mover {mover} is at its limit for this batch ({running} running, maximum {most})")
            }

            // Tapes.
            Reason::Locating => f.write_str("waiting for the locator to report which tape holds the file"),
            Reason::TapeGathers { tape, until } => {
                write!(f, "collecting more requests for tape {tape} before it is mounted")?;
                if let Some(until) = *until {
                    write!(f, ", for at most another {}", self.left(until))?;
                }
                Ok(())
            }
            Reason::TapeMounted { tape, mover, leaving: false } => {
                write!(f, "tape {tape} is assigned to mover {mover}")
            }
            Reason::TapeMounted { tape, mover, leaving: true } => {
                write!(
                    f,
                    "tape {tape} is assigned to mover {mover}, which is finishing its running requests \
                     before it releases the tape"
                )
            }
            Reason::TapesBusy { mover } => {
                write!(f, "mover {mover} already holds its maximum number of tapes (tapes_per_mover)")
            }

            // Nothing blocks the request.
            Reason::Behind { ahead } => write!(f, "earlier requests go first ({ahead} ahead in the queue)"),
            Reason::NextStep => f.write_str("the request is about to be dispatched"),
        }
    }
}
