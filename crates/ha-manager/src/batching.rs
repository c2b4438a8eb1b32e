//! To wake up costs a manager more than to take a heartbeat or the result of a monitor. So while a large cluster has nothing
//! else to tell, its thread pauses before it waits for its sockets, and then takes all that has gathered.

use std::cell::Cell;
use std::time::Duration;

use coordinatool_base::time::Mono;

/// With fewer agents there is too little to gather.
const MANY: usize = 100;
/// The longest pause. It is also at most a fiftieth of the heartbeats' interval.
const PAUSE: Duration = Duration::from_millis(20);
/// For so long after a decision or a question there is no pause: more of them is likely to follow.
const ATTENTION: Duration = Duration::from_millis(200);

thread_local! {
    /// From the shell to its runtime, whose hook takes no arguments.
    static NEXT_PAUSE: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

/// For a runtime whose tasks all wait. Once only: if nothing has gathered, it waits for its sockets as always.
pub(super) fn pause() {
    std::thread::sleep(NEXT_PAUSE.take());
}

/// Decides whether the thread may pause.
#[derive(Debug, Default)]
pub(super) struct Batching {
    not_before: Mono,
}

impl Batching {
    /// The engine has taken an event.
    pub fn stepped(&self, now: Mono, agents: usize, heartbeat_interval: Duration) {
        if agents >= MANY && now >= self.not_before {
            NEXT_PAUSE.set(PAUSE.min(heartbeat_interval / 50));
        }
    }

    /// Something was decided or asked.
    pub fn interrupt(&mut self, now: Mono) {
        self.not_before = now + ATTENTION;
        NEXT_PAUSE.set(Duration::ZERO);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_cluster_in_which_nothing_happens_is_heard_in_batches() {
        let ms = Duration::from_millis;
        // Since the last decision, agents, heartbeats' interval; the pause.
        for (since, agents, interval, pause) in [
            (200, 100, 1000, 20),
            (200, 100, 3000, 20),
            (200, 100, 100, 2),
            (199, 100, 1000, 0),
            (200, 99, 1000, 0),
        ] {
            let mut batching = Batching::default();
            batching.stepped(Mono(0), MANY, ms(1000));
            batching.interrupt(Mono(0));
            batching.stepped(Mono(0) + ms(since), agents, ms(interval));
            assert_eq!(NEXT_PAUSE.take(), ms(pause), "{since} {agents} {interval}");
        }
    }
}
