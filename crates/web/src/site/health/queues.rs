//! The rule for requests that wait for a service thread. The latency of a target does not include that time.

use std::collections::BTreeMap;

use super::Servers;
use super::episode::Episode;
use crate::site::interval::Period;

/// The mean waits from which a service is overloaded. Bulk I/O queues for seconds on a healthy server that
/// is saturated, while a user notices each delayed metadata request.
const MAX_METADATA_WAIT_MICROSECONDS: f64 = 2e6;
const MAX_DATA_WAIT_MICROSECONDS: f64 = 10e6;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct QueueCheck {
    episode: Episode,
    last_long_wait_microseconds: f64,
    /// In the last interval with long waits, the cause was an NRS policy and not a lack of threads.
    pub is_rate_limited: bool,
}

impl QueueCheck {
    /// Returns the period of the overload, and the latest mean wait in microseconds.
    pub(crate) fn overload(&self) -> Option<(Period, f64)> {
        Some((self.episode.confirmed()?, self.last_long_wait_microseconds))
    }
}

/// The checks by the names of the server and of the service. A service without long waits has none.
pub(crate) type QueueChecks = BTreeMap<(String, String), QueueCheck>;

pub(super) fn assess(checks: &mut QueueChecks, servers: &Servers, now: u64) {
    for (name, server) in servers.iter().filter(|(_, server)| server.is_fresh("host")) {
        for wait in server.queue_waits.iter() {
            let serves_data = wait.service.starts_with("ost") || wait.service == "mdt_io";
            let limit = if serves_data { MAX_DATA_WAIT_MICROSECONDS } else { MAX_METADATA_WAIT_MICROSECONDS };
            // A rate limit for one user or job hardly changes the mean of all requests.
            let is_long = wait.mean_microseconds >= limit || wait.is_rate_limited;

            let check = checks.entry((name.clone(), wait.service.clone())).or_default();
            check.episode.observe(wait.period, is_long);
            if is_long {
                check.last_long_wait_microseconds = wait.mean_microseconds;
                check.is_rate_limited = wait.is_rate_limited;
            }
        }
    }

    checks.retain(|_, check| {
        check.episode.expire(now);
        check.episode != Episode::Healthy
    });
}
