//! The rule for lost packets on a host whose LNet runs over TCP. TCP retransmits lost packets, so LNet counts
//! no error, and users notice only that transfers are slow.

use std::collections::BTreeMap;

use coordinatool_observer_api::source_name;

use super::Servers;
use super::episode::Condition;

/// A congested but healthy network loses less than 1 %.
const MIN_LOST_SHARE: f64 = 0.03;
/// On an almost idle host, a few repeated segments are a large share.
const MIN_LOST_SEGMENTS: u64 = 20;

/// The checks by host name. The evidence is the share of lost segments, from 0 to 1. A host without losses
/// has no check.
pub(crate) type LossChecks = BTreeMap<String, Condition<f64>>;

pub(super) fn assess(checks: &mut LossChecks, servers: &Servers, now: u64) {
    // Healthy hosts retransmit every segment that they send to a host that is down. That must not count as
    // packet loss.
    let is_a_host_down = servers.values().any(|server| server.is_silent());

    for (name, server) in servers.iter().filter(|(_, server)| server.is_fresh(source_name::NETWORK)) {
        let Some(segments) = server.tcp_segments else { continue };
        // Linux does not count a repeated segment as sent (`OutSegs` in RFC 4022).
        let share = segments.repeated as f64 / (segments.sent as f64 + segments.repeated as f64);
        let is_lossy = !is_a_host_down && segments.repeated >= MIN_LOST_SEGMENTS && share >= MIN_LOST_SHARE;

        let evidence = if is_lossy { Some(share) } else { None };
        checks.entry(name.clone()).or_default().observe(segments.period, evidence);
    }

    checks.retain(|_, check| {
        check.expire(now);
        check.evidence().is_some()
    });
}
