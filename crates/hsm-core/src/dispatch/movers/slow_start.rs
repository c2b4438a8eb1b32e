//! Slow start for the ARCHIVEs of a mover without `max_archive`.
//!
//! Such a mover would receive the whole queue before its first error arrives, and every request would fail
//! before the archive is paused. A mover without a recent successful ARCHIVE therefore starts with a small
//! *window*, a limit on the ARCHIVEs that it runs at the same time. The mover's first success removes this
//! limit. The window also doubles each second, because some copytools collect many requests before they
//! complete any.

use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Kind;

use super::Movers;
use crate::context::Context;
use crate::ids::MoverId;

/// How many ARCHIVEs a mover may run at first.
const INITIAL_WINDOW: u32 = 16;
/// The window is the number of ARCHIVEs that a mover may run. It doubles this long after the mover has filled
/// it.
const GROWTH_INTERVAL: Duration = Duration::from_secs(1);
/// How long a successful ARCHIVE counts as evidence that the mover can write.
const SUCCESS_LIFETIME: Duration = Duration::from_secs(10);

/// The slow start of one mover.
#[derive(Debug, Default)]
pub(super) struct SlowStart {
    /// How many ARCHIVEs the mover may run; `None` for no limit.
    pub(super) window: Option<u32>,
    grows_at: Option<Mono>,
    last_success: Option<Mono>,
}

impl SlowStart {
    pub(super) fn succeeded(&mut self, now: Mono) {
        *self = Self { last_success: Some(now), ..Self::default() };
    }
}

impl Movers {
    /// Updates the slow start of a mover that has been given an ARCHIVE.
    pub(super) fn archive_started(&mut self, cx: &Context, mover: MoverId) {
        let now = cx.now.mono;
        let entry = self.entries.at_mut(mover);
        let running = entry.running[Kind::Archive.array_index()];
        let state = &mut entry.slow_start;
        if running == 1 {
            let is_unlimited = entry.recv.is_some_and(|recv| recv.max_archive.is_none());
            let is_unproven = state.last_success.is_none_or(|at| now.since(at) > SUCCESS_LIFETIME);
            let pauses = cx.config.ask_lustre && !cx.config.archive_pause.is_zero();
            // Only a named mover gets a slow start, because the timer that raises the limit on ARCHIVEs
            // (`window`) finds the mover by its name.
            let is_named = entry.host.is_some();
            state.window = (is_unlimited && is_unproven && pauses && is_named).then_some(INITIAL_WINDOW);
            state.grows_at = None;
        }
        if state.window.is_some_and(|window| running >= window) && state.grows_at.is_none() {
            state.grows_at = Some(now + GROWTH_INTERVAL);
            let name = entry.id.clone();
            self.wake_mover_at(now + GROWTH_INTERVAL, &name);
        }
    }

    /// Returns when slow start will raise the mover's limit on concurrent ARCHIVEs. Returns `None` if the
    /// mover has not reached that limit.
    pub(crate) fn slow_start_widens_at(&self, mover: MoverId) -> Option<Mono> {
        self.entries.at(mover).slow_start.grows_at
    }

    /// Doubles the mover's slow-start limit on concurrent ARCHIVEs, if the time for that has come.
    pub(super) fn widen_archive_window(&mut self, cx: &Context, name: &str) {
        let Some(mover) = self.mover_named(name) else { return };
        let entry = self.entries.at_mut(mover);
        let running = entry.running[Kind::Archive.array_index()];
        let state = &mut entry.slow_start;
        if state.grows_at.take_if(|at| *at <= cx.now.mono).is_some() {
            state.window = state.window.map(|window| window.max(running).saturating_mul(2));
        }
    }
}
