//! Helpers that wait for a condition instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

const FIRST_PAUSE: Duration = Duration::from_millis(2);
const USUAL_PAUSE: Duration = Duration::from_millis(50);
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// Returns the timeout for waits in tests. It is generous, because it only delays failing tests.
/// `COORDINATOOL_TEST_PATIENCE` overrides it, in seconds.
pub fn wait_limit() -> Duration {
    let seconds = std::env::var("COORDINATOOL_TEST_PATIENCE").ok().and_then(|text| text.parse().ok());
    Duration::from_secs(seconds.unwrap_or(60))
}

/// Calls `probe` repeatedly until it returns a value. Returns `None` on timeout.
pub fn poll<T>(wait_limit: Duration, mut probe: impl FnMut() -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + wait_limit;
    let mut pause = FIRST_PAUSE;
    loop {
        let probe_start = Instant::now();
        if let Some(found) = probe() {
            return Some(found);
        }
        if Instant::now() >= deadline {
            return None;
        }

        // A probe that starts a program or renders a page must leave the processors to the programs under test.
        let pause_for_cost = (probe_start.elapsed() * 4).min(LONGEST_PAUSE);
        std::thread::sleep(pause.max(pause_for_cost));
        pause = (pause * 2).min(USUAL_PAUSE);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn poll_retries_until_the_probe_succeeds() {
        let mut asked = 0;
        let found = poll(wait_limit(), || {
            asked += 1;
            (asked == 3).then_some(asked)
        });
        assert_eq!(found, Some(3));
        assert_eq!(poll(Duration::ZERO, || None::<()>), None);
    }
}
