//! The rule for requests that wait for a service thread. The latency of a target does not include that time.

use std::collections::BTreeMap;

use coordinatool_observer_api::source_name;

use super::Servers;
use super::episode::Condition;
use crate::site::interval::QueueWait;

/// A service is overloaded if the mean wait of its requests reaches these limits. The limit for data is
/// higher, because bulk I/O waits for seconds even on a healthy server that is saturated. In contrast, a user
/// notices each delayed metadata request.
const MAX_METADATA_WAIT_MICROSECONDS: f64 = 2e6;
const MAX_DATA_WAIT_MICROSECONDS: f64 = 10e6;

/// Why the requests of a service wait.
#[derive(Debug, Clone, Copy)]
pub(crate) enum LongWait {
    /// An NRS policy holds the requests back.
    RateLimit,
    /// All threads are busy. The time is the mean wait.
    NoFreeThread { microseconds: f64 },
}

/// The checks by the names of the server and of the service. A service without long waits has none.
pub(crate) type QueueChecks = BTreeMap<(String, String), Condition<LongWait>>;

pub(super) fn assess(checks: &mut QueueChecks, servers: &Servers, now: u64) {
    for (name, server) in servers.iter().filter(|(_, server)| server.is_fresh(source_name::HOST)) {
        for wait in server.queue_waits.iter() {
            let check = checks.entry((name.clone(), wait.service.clone())).or_default();
            check.observe(wait.period, long_wait(wait));
        }
    }

    checks.retain(|_, check| {
        check.expire(now);
        check.evidence().is_some()
    });
}

fn long_wait(wait: &QueueWait) -> Option<LongWait> {
    // Report a rate limit regardless of the mean wait, because a limit for one user or job hardly changes the
    // mean of all requests.
    if wait.is_rate_limited {
        return Some(LongWait::RateLimit);
    }

    let serves_data = wait.service.starts_with("ost") || wait.service == "mdt_io";
    let limit = if serves_data { MAX_DATA_WAIT_MICROSECONDS } else { MAX_METADATA_WAIT_MICROSECONDS };
    let microseconds = wait.mean_microseconds;
    if microseconds >= limit { Some(LongWait::NoFreeThread { microseconds }) } else { None }
}
