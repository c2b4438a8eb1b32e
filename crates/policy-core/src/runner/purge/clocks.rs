//! The clocks of a purge rule. Periods are measured in its uptime, and ages by the time of day.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_policy_api::time::{Timestamp, Uptime};

use super::settings_and_ports;
use crate::ports::Result;
use crate::runner::Context;
use crate::time::MAX_CLOCK_STEP;

const READ_INTERVAL: Duration = Duration::from_secs(3600);
/// The interval while the rule waits for somebody to correct a clock.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// Gives `PurgeState::uptime` at any moment. The stored value can be a minute older.
#[derive(Debug, Clone, Copy, Default)]
pub(in crate::runner) struct RuleClock {
    pub uptime_at_start: Uptime,
    pub started: Mono,
}

impl RuleClock {
    pub(in crate::runner) fn uptime(self, now: Mono) -> Uptime {
        self.uptime_at_start.plus(now.since(self.started))
    }
}

/// Follows the clock of an MDS, and is never ahead of it.
#[derive(Debug, Default)]
pub(in crate::runner) struct MdsClock {
    last_reading: Timestamp,
    /// When that reading had arrived.
    read_at: Mono,
    next_reading: Mono,
}

impl MdsClock {
    /// Returns the earlier of the system's time and that of the MDS. Returns `None` if the system's clock is
    /// far ahead, because a purge would then set the times of directories to the future.
    pub(in crate::runner) fn earlier_time(&mut self, context: &Context<'_>) -> Result<Option<Timestamp>> {
        let clock = context.ports.clock;
        if clock.now().mono >= self.next_reading {
            match settings_and_ports(context)?.1.files.mds_time() {
                Ok(time) => (self.last_reading, self.read_at) = (time, clock.now().mono),
                // A reading needs an inode, and a full MDT needs the purge most.
                Err(error) if self.last_reading != Timestamp::default() => tracing::warn!("{error}"),
                Err(error) => return Err(error),
            }
            self.next_reading = clock.now().mono + READ_INTERVAL;
        }

        let system_time = context.decider.now;
        let mds_time = self.last_reading.plus(clock.now().mono.since(self.read_at));
        if system_time.since(mds_time) > MAX_CLOCK_STEP {
            self.next_reading = self.next_reading.min(clock.now().mono + RETRY_INTERVAL);
            return Ok(None);
        }
        Ok(Some(system_time.min(mds_time)))
    }
}
