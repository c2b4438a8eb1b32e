//! The rule for lost packets on a host whose LNet runs over TCP. TCP repeats them, so LNet counts no error,
//! and users notice only that transfers are slow.

use std::collections::BTreeMap;

use super::Servers;
use super::episode::Episode;
use crate::site::interval::Period;

/// A congested but healthy network loses less than 1 %.
const MIN_LOST_SHARE: f64 = 0.03;
/// On an almost idle host, a few repeated segments are a large share.
const MIN_LOST_SEGMENTS: u64 = 20;

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct LossCheck {
    episode: Episode,
    last_lost_share: f64,
}

impl LossCheck {
    /// Returns the period of the loss, and the latest share of lost segments, from 0 to 1.
    pub(crate) fn loss(&self) -> Option<(Period, f64)> {
        Some((self.episode.confirmed()?, self.last_lost_share))
    }
}

/// The checks by host name. A host without losses has none.
pub(crate) type LossChecks = BTreeMap<String, LossCheck>;

pub(super) fn assess(checks: &mut LossChecks, servers: &Servers, now: u64) {
    // Healthy hosts repeat everything that they send to a host that is down.
    let is_a_host_down = servers.values().any(|server| server.is_silent());

    for (name, server) in servers.iter().filter(|(_, server)| server.is_fresh("network")) {
        let Some(segments) = server.tcp_segments else { continue };
        // Linux does not count a repeated segment as sent (`OutSegs` in RFC 4022).
        let share = segments.repeated as f64 / (segments.sent as f64 + segments.repeated as f64);
        let is_lossy = !is_a_host_down && segments.repeated >= MIN_LOST_SEGMENTS && share >= MIN_LOST_SHARE;

        let check = checks.entry(name.clone()).or_default();
        check.episode.observe(segments.period, is_lossy);
        if is_lossy {
            check.last_lost_share = share;
        }
    }

    checks.retain(|_, check| {
        check.episode.expire(now);
        check.episode != Episode::Healthy
    });
}
