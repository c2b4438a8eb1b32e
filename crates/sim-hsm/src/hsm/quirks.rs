//! Simulates quirks of copytools and of the C library, paused processes and clock steps.
//!
//! This module has its own random number streams.

use coordinatool_hsm_protocol::action::{Action, RequestKey};
use coordinatool_sim_common::network::LinkId;
use coordinatool_sim_common::rng::Rng;
use lustre_sim::mdt::{self, mdt_index_of};
use lustreapi_sys::Fid;

use super::mover::Mover;
use super::scenario::{SECOND, Scenario};
use super::tasks::Task;
use super::world::World;

/// Rewrites messages as the C library would send them: it offers no lease, and truncates cookies in `done` to
/// signed 32 bits.
pub(super) fn as_c(bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for message in serde_json::Deserializer::from_slice(bytes).into_iter::<serde_json::Value>() {
        let Ok(mut message) = message else { return bytes.to_vec() };
        match message["command"].as_str() {
            Some("ehlo") => drop(message.as_object_mut().and_then(|object| object.remove("coordinatool"))),
            Some("done") => {
                let cookie = message["hai_cookie"].as_i64().unwrap_or_default();
                message["hai_cookie"] = i64::from(cookie as i32).into();
            }
            _ => {}
        }
        out.extend_from_slice(message.to_string().as_bytes());
    }
    out
}

/// Randomly selects the movers that sometimes create volatile files on the wrong MDT.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "strays");
    for mover in &mut scenario.movers {
        mover.uses_wrong_mdt = rng.one_in(6) && scenario.mdts > 1;
    }
}

impl World {
    /// Returns the MDT on which a copytool creates the volatile file of a restore.
    ///
    /// The completion is routed by the volatile file's FID. With the wrong MDT, it reaches an MDT that has no
    /// such request, and the correct MDT receives nothing. If the wrong MDT has, or will have, a request with
    /// the same cookie, it completes that request instead. Only the copytool could prevent this, so the
    /// simulator avoids that case.
    pub(super) fn volatile_mdt(&mut self, mover: usize, key: RequestKey) -> u32 {
        let right = mdt_index_of(key.fid).unwrap_or(0);
        let wrong = (right + 1) % self.scenario.mdts;
        let uses_wrong_mdt = self.movers.get(mover).is_some_and(|m| m.plan.uses_wrong_mdt);
        if self.faults_over || !uses_wrong_mdt || !self.quirk_rng.one_in(4) {
            return right;
        }

        // The wrong MDT must have no request with this cookie. It must also have assigned a higher cookie
        // already, so that it will not assign this cookie later.
        let mut there = self.fs.ledger().filter(|e| e.mdt == wrong && e.action != mdt::Action::Cancel);
        // A cancelled request stays in the MDT's memory until it is completed.
        let mut has = self
            .fs
            .mdts()
            .get(wrong as usize)
            .is_some_and(|mdt| mdt.running().any(|running| running.record.cookie == key.cookie));
        let mut passed = false;
        for entry in &mut there {
            passed |= entry.cookie > key.cookie && !entry.status.is_final();
            has |= entry.cookie == key.cookie && !entry.status.is_final();
        }
        if has || !passed {
            return right;
        }

        self.report.strayed += 1;
        wrong
    }

    /// Returns whether an archive request blocks on reading its file, because the file is released and needs
    /// a restore.
    pub(super) fn blocks_archive(&mut self, fid: Fid) -> bool {
        let blocked = self.fs.file(fid).is_some_and(|file| file.released());
        self.report.blocked_archives += u64::from(blocked);
        blocked
    }

    /// Returns how long the next copy step hangs, for example on a tape drive or an archive server; usually
    /// 0.
    pub(super) fn hangs(&mut self, mover: usize) -> u64 {
        let hangs = self.movers.get(mover).is_some_and(|m| m.plan.hangs);
        if self.faults_over || !hangs || !self.quirk_rng.one_in(20) {
            return 0;
        }
        self.report.hung += 1;
        self.quirk_rng.between(60, 300) * SECOND
    }

    /// Returns how long a request waits inside the copytool before it begins. Some REMOVEs wait long enough
    /// for a cancel to arrive.
    pub(super) fn time_in_copytool_queue(&mut self, action: Action) -> u64 {
        if action == Action::Remove && self.quirk_rng.one_in(2) {
            self.quirk_rng.below(8 * SECOND)
        } else {
            0
        }
    }

    /// Pauses a random mover. In most cases its connections stay open, and its kernel still acknowledges TCP data.
    pub(super) fn pause_mover(&mut self) {
        let mover = self.quirk_rng.below(self.movers.len() as u64) as usize;
        let time = self.quirk_rng.between(1, 120) * SECOND;
        self.stop_mover(mover, time);
        if !self.movers[mover].plan.c_library && self.eviction_rng.one_in(3) {
            self.silence_host(mover);
        }
    }

    /// Cuts off the host of a paused mover. Its connections time out, and Lustre evicts it, which ends its file
    /// leases.
    pub(super) fn silence_host(&mut self, mover: usize) {
        let state = &self.movers[mover];
        let client = state.client;
        self.report.silent_hosts += u64::from(!state.attempts.is_empty());
        for link in state.links.values().copied().collect::<Vec<_>>() {
            self.after(0, Task::Cut { link });
        }
        self.note(format_args!("mover{mover}: its host goes silent"));
        self.mdt_event(mdt::FsEvent::Evict { client, mdt: None });
    }

    /// Pauses a mover for `time` nanoseconds.
    pub(super) fn stop_mover(&mut self, mover: usize, time: u64) {
        let now = self.now;
        let Some(state) = self.movers.get_mut(mover).filter(|m| m.shim.is_some()) else { return };
        // A mover with the C library has no lease, so the daemon cannot revoke its requests. Limit the pause
        // of such a mover, so that the daemon does not reassign the mover's requests.
        let until = now + if state.plan.c_library { time.min(10 * SECOND) } else { time };
        state.paused_until = until;
        self.report.paused += u64::from(!state.attempts.is_empty());
        self.note(format_args!("mover{mover}: paused until {} s", until / SECOND));
    }

    /// Pauses the movers that work for an MDT that is about to restart. They then report rejected completions
    /// only after the MDT has resent its pending requests.
    pub(super) fn stop_movers_of(&mut self, mdt: u32) {
        let of_mdt = |fid| mdt_index_of(fid) == Some(mdt);
        for mover in 0..self.movers.len() {
            let busy = |m: &Mover| m.attempts.values().any(|a| of_mdt(a.item.fid));
            if self.movers.get(mover).is_some_and(busy) {
                let time = self.quirk_rng.between(3 * SECOND, 15 * SECOND);
                self.report.paused_over_restart += 1;
                self.stop_mover(mover, time);
            }
        }
    }

    /// Possibly pauses a mover that has just requested a lease renewal, and breaks its connection. The mover
    /// then reads the reply long after the lease has expired.
    pub(super) fn stop_at_renewal(&mut self, mover: usize, link: LinkId, bytes: &[u8]) {
        let asks = bytes.windows(7).any(|word| word == b"\"lease\"");
        let busy = |m: &Mover| m.attempts.values().any(|a| a.begun && !a.dead);
        if self.faults_over || !self.stop_at_renewal || !asks || !self.movers.get(mover).is_some_and(busy) {
            return;
        }
        self.stop_at_renewal = false;
        self.report.paused_at_renewal += 1;
        let config = &self.scenario.config;
        let lease = config.lease.max(config.client_grace).as_nanos() as u64;
        let time = lease + self.quirk_rng.between(SECOND, 10 * SECOND);
        let cut = self.quirk_rng.between(SECOND / 2, SECOND);
        self.after(cut, Task::Cut { link });
        self.stop_mover(mover, time);
    }

    /// Returns whether a completion is lost because the mover is disconnected. The C library does not resend
    /// completions.
    pub(super) fn end_is_lost(&mut self, mover: usize) -> bool {
        let Mover { plan, shim, .. } = &self.movers[mover];
        let lost = plan.c_library && !shim.as_ref().is_some_and(|shim| shim.is_ready());
        self.report.ends_unsaid += u64::from(lost);
        lost
    }

    /// Steps the wall clock of the daemon's host.
    pub(super) fn set_clock(&mut self) {
        const DAY: i64 = 86_400_000_000_000;
        let most = if self.quirk_rng.one_in(2) { DAY } else { 60_000_000_000 };
        let offset = self.quirk_rng.below(2 * most as u64) as i64 - most;
        self.wall_offset = offset;
        self.report.clock_jumps += 1;
        self.note(format_args!("daemon: the wall clock is off by {} s", offset / 1_000_000_000));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_c_library_truncates_cookies_and_offers_no_lease() {
        let sent = concat!(
            r#"{"command": "ehlo", "id": "m", "coordinatool": {"lease": true}}"#,
            r#"{"command": "done", "hai_cookie": 2200000001, "status": 0}"#,
            r#"{"command": "done", "hai_cookie": 7, "status": 0}"#,
        );
        let seen = String::from_utf8(as_c(sent.as_bytes())).unwrap();
        let want = concat!(
            r#"{"command":"ehlo","id":"m"}"#,
            r#"{"command":"done","hai_cookie":-2094967295,"status":0}"#,
            r#"{"command":"done","hai_cookie":7,"status":0}"#,
        );
        assert_eq!(seen, want);
    }
}
