//! Movers that fail too often get nothing for a while, then one request on trial.
//!
//! A mover goes into quarantine when it has had `quarantine_errors` errors within `quarantine_window_ms` and more errors
//! than successes, and only while others can do everything that it does. Errors that say more about the file than about the
//! mover do not count, nor do those of an archive to which it cannot write ([`super::paused_archives`]).

use std::time::Duration;

use super::Movers;
use super::policy::Policy;
use super::registry::MoverChange;
use crate::hsm::action::Kind;
use crate::hsm::collections::NIL;
use crate::hsm::context::Context;
use crate::hsm::errno::{ECANCELED, ENOENT, ENOSYS};
use crate::hsm::outcome::Blame;
use crate::hsm::table::Handle;
use crate::time::Mono;

/// The file changed while it was archived.
const EBUSY: i32 = 16;

/// A quarantine becomes twice as long each time that the trial fails, up to so many times as long.
const LONGEST: u32 = 16;

/// Why a mover gets nothing, or next to nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quarantine {
    /// It gets nothing until then.
    Until(Mono),
    /// It gets one request, and this one decides (`NIL` while it has not got it).
    Trial(Handle),
}

impl Movers {
    /// A mover has finished a request that nobody cancelled. `needed`: requests wait for it alone.
    pub fn judge_mover(
        &mut self,
        cx: &mut Context,
        mover: u32,
        handle: Handle,
        errno: i32,
        blame: Blame,
        needed: bool,
    ) -> Option<MoverChange> {
        if errno != 0 && errno != ECANCELED {
            // Whoever's fault it is: a mover whose archive is not mounted fails with ENOENT.
            self.policies.get_mut(&self.entries.at(mover).id).failed += 1;
        }
        if blame == Blame::Yes || [ECANCELED, ENOENT, ENOSYS, EBUSY].contains(&errno) {
            return None;
        }
        let (length, now) = (cx.config.quarantine.window, cx.now.mono);
        let policy = self.policies.get_mut(&self.entries.at(mover).id);
        policy.window.add(length, now, errno == 0);
        if errno == 0 && policy.quarantine.is_none() {
            return None;
        }
        let name = self.entries.at(mover).id.clone();
        if policy.quarantine == Some(Quarantine::Trial(handle)) {
            if errno == 0 {
                tracing::info!(mover = %name, "the mover has worked again: its quarantine is over");
                self.end_quarantine(&name);
                return Some(MoverChange::Released);
            }
            return Some(self.begin_quarantine(cx, &name));
        }
        if errno == 0 || policy.quarantine.is_some() || cx.config.quarantine.errors == 0 {
            return None;
        }
        let (errors, successes) = policy.window.counts(length, now);
        let fails = errors >= cx.config.quarantine.errors && errors > successes;
        (fails && !needed && self.can_spare(mover)).then(|| self.begin_quarantine(cx, &name))
    }

    /// Counts the error that a mover told, or the bytes that it moved.
    pub fn count_result(&mut self, cx: &Context, mover: u32, handle: Handle, errno: i32, size: Option<u64>) {
        let name = &self.entries.at(mover).id;
        let (_, kind, archive_id) = cx.table.target(handle);
        if errno != 0 {
            self.policies.get_mut(name).count_error(errno);
        } else if kind != Kind::Remove
            && let Some(bytes) = size
        {
            self.policies.get_mut(name).count_bytes(kind, archive_id, bytes);
        }
    }

    /// Whether others can do everything that a mover does.
    pub fn can_spare(&self, mover: u32) -> bool {
        let entry = self.entries.at(mover);
        if entry.host == NIL {
            return false;
        }
        let healthy = |other: &&u32| {
            let peer = self.entries.at(**other);
            let policy = self.policy(**other);
            **other != mover
                && peer.is_mover
                && policy.is_none_or(|policy| !policy.drained && policy.quarantine.is_none())
        };
        let others: Vec<u32> = self.connected.values().filter(healthy).copied().collect();
        let serves = |id: u32| others.iter().any(|&other| self.entries.at(other).serves(id));
        if entry.archive_ids.is_empty() {
            others.iter().any(|&other| self.entries.at(other).archive_ids.is_empty())
        } else {
            entry.archive_ids.iter().all(|&id| serves(id))
        }
    }

    fn begin_quarantine(&mut self, cx: &mut Context, name: &str) -> MoverChange {
        let policy = self.policies.get_mut(name);
        let factor = 1u32.checked_shl(policy.times).unwrap_or(LONGEST).min(LONGEST);
        policy.times = policy.times.saturating_add(1);
        let time = cx.config.quarantine.time.saturating_mul(factor);
        let until = cx.now.mono + time;
        policy.quarantine = Some(Quarantine::Until(until));
        cx.counts.quarantines += 1;
        tracing::error!(mover = name, seconds = time.as_secs(), "the mover fails too often: it gets nothing");
        self.policies.quarantined.insert(name.into());
        self.policies.changed.insert(name.into());
        self.wake_mover_at(cx, until, name);
        MoverChange::Quarantined(cx.now.wall_at(until))
    }

    /// The longest time for which a mover may be in quarantine.
    pub(super) fn longest_quarantine(&self, cx: &Context) -> Duration {
        cx.config.quarantine.time.saturating_mul(LONGEST)
    }

    pub fn end_quarantine(&mut self, name: &str) {
        let policy = self.policies.get_mut(name);
        policy.quarantine = None;
        policy.times = 0;
        policy.window = Default::default();
        self.policies.quarantined.remove(name);
        self.policies.changed.insert(name.into());
    }

    /// The time of a quarantine is over: the next request is a trial.
    pub(super) fn quarantine_over(&mut self, cx: &Context, name: &str) -> Option<MoverChange> {
        let now = cx.now.mono;
        let over = |policy: &Policy| matches!(policy.quarantine, Some(Quarantine::Until(at)) if at <= now);
        self.policies.get(name).filter(|policy| over(policy))?;
        tracing::info!(mover = name, "the mover is tried again");
        self.policies.changed.insert(name.into());
        self.policies.get_mut(name).quarantine = Some(Quarantine::Trial(NIL));
        Some(MoverChange::Trial)
    }

    /// A mover on trial is given its request.
    pub(super) fn begin_trial(&mut self, handle: Handle, name: &str) {
        if self.policies.get(name).is_some_and(|policy| policy.quarantine == Some(Quarantine::Trial(NIL))) {
            self.policies.get_mut(name).quarantine = Some(Quarantine::Trial(handle));
        }
    }

    /// A request has left its mover, and nothing was decided by it: another is to decide.
    pub(super) fn abort_trial(&mut self, handle: Handle, name: &str) {
        if self.policies.get(name).is_some_and(|policy| policy.quarantine == Some(Quarantine::Trial(handle)))
        {
            self.policies.get_mut(name).quarantine = Some(Quarantine::Trial(NIL));
        }
    }

    /// An operator ends a quarantine. Returns why not.
    pub fn release(&mut self, name: &str) -> Result<(), String> {
        if self.policies.get(name).is_none_or(|policy| policy.quarantine.is_none()) {
            return Err(format!("mover {name} is not in quarantine"));
        }
        self.end_quarantine(name);
        Ok(())
    }

    /// Connected movers that are in quarantine.
    pub fn quarantined(&self) -> Vec<u32> {
        let known = self.policies.quarantined.iter().filter_map(|name| self.mover_named(name));
        known.filter(|&mover| self.entries.at(mover).is_connected()).collect()
    }
}
