//! Batches the messages of a large, idle cluster to save CPU time.
//!
//! Waking up costs the manager more than processing a heartbeat or a monitor result. While only such messages
//! arrive, its thread pauses briefly before it polls its sockets, and then processes all accumulated messages
//! together.

use std::cell::Cell;
use std::time::Duration;

use coordinatool_base::time::Mono;

/// With fewer agents, too few messages accumulate for batching to help.
const MIN_AGENTS: usize = 100;
/// The longest pause. A pause is also limited to a fiftieth of the heartbeat interval.
const MAX_PAUSE: Duration = Duration::from_millis(20);
/// There are no pauses for this long after a commit or an API request, because more are likely to follow.
const SUSPEND_DURATION: Duration = Duration::from_millis(200);

thread_local! {
    /// Passes the pause from the shell to the runtime's park hook, which takes no arguments.
    static NEXT_PAUSE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// The runtime's park hook, called when all tasks are idle. It sleeps only once per requested pause, so the
/// runtime blocks on its sockets as usual if no message has arrived.
pub(super) fn sleep_if_requested() {
    std::thread::sleep(NEXT_PAUSE.take());
}

/// Decides whether the thread may pause.
#[derive(Debug, Default)]
pub(super) struct Batching {
    not_before: Mono,
}

impl Batching {
    /// Requests a pause if the cluster is large and idle. Call this after the engine has processed an event.
    pub(crate) fn pause_if_large_and_idle(&self, now: Mono, agents: usize, heartbeat_interval: Duration) {
        if agents >= MIN_AGENTS && now >= self.not_before {
            NEXT_PAUSE.set(MAX_PAUSE.min(heartbeat_interval / 50));
        }
    }

    /// Suspends batching after a commit or an API request.
    pub(crate) fn suspend(&mut self, now: Mono) {
        self.not_before = now + SUSPEND_DURATION;
        NEXT_PAUSE.set(Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_idle_cluster_is_batched() {
        let ms = Duration::from_millis;
        // Columns: milliseconds since the last commit, number of agents, heartbeat interval, expected pause.
        for (since, agents, interval, pause) in [
            (200, 100, 1000, 20),
            (200, 100, 3000, 20),
            (200, 100, 100, 2),
            (199, 100, 1000, 0),
            (200, 99, 1000, 0),
        ] {
            let mut batching = Batching::default();
            batching.pause_if_large_and_idle(Mono(0), MIN_AGENTS, ms(1000));
            batching.suspend(Mono(0));
            batching.pause_if_large_and_idle(Mono(0) + ms(since), agents, ms(interval));
            assert_eq!(NEXT_PAUSE.take(), ms(pause), "{since} {agents} {interval}");
        }
    }
}
