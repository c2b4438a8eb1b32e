//! Tests of wall-clock steps, and of a successor whose wall clock differs.

use coordinatool_ha_model::fencing::DeviceAction;

use super::*;
use crate::power_change::PowerChange;

/// Returns the time from a manager restart until `is_over` holds, and asserts that wall-clock steps do not
/// affect it.
fn time_after_restart(begin: fn(&mut Harness), is_over: fn(&Harness) -> bool) -> Duration {
    let times = [0, 7200, -7200].map(|seconds: i64| {
        let mut harness = Harness::at_home(pair());
        begin(&mut harness);
        let begun = harness.now.mono;
        harness.now.wall.0 += seconds * 1_000_000_000;
        harness.restart(harness.engine.state().clone(), LostState::No);
        harness.run(Duration::from_secs(1));
        harness.now.wall.0 += seconds * 1_000_000_000;
        harness.run(Duration::from_secs(1));
        harness.until("the wait has ended", is_over);
        harness.now.mono.since(begun)
    });
    assert_eq!(times, [times[0]; 3]);
    times[0]
}

#[test]
fn an_interrupted_fencing_is_waited_out() {
    let begin = |harness: &mut Harness| {
        harness.hold.insert(DeviceAction::Off);
        harness.host("h1").silent = true;
        harness.until("the device is called", |harness| !harness.held.is_empty());
    };
    let time = time_after_restart(begin, |harness| harness.engine.state().fences["h1"][0].result.is_some());
    assert!(time >= Duration::from_secs(5) + PowerChange::AFTERLIFE, "{time:?}");
}

#[test]
fn a_maintenance_lasts_for_the_rest_of_its_time() {
    let begin = |harness: &mut Harness| {
        harness.submit(Command::Maintenance { target: None, time: Duration::from_secs(600) }).unwrap();
        harness.run(Duration::from_secs(500));
    };
    let time = time_after_restart(begin, |harness| harness.status().maintenance_until.is_none());
    assert!((100..=160).contains(&time.as_secs()), "{time:?}");
}

#[test]
fn a_failure_counts_for_the_rest_of_its_window() {
    let begin = |harness: &mut Harness| {
        harness.host("h0").active.remove("ost0");
        harness.run(Duration::from_secs(3500));
    };
    let time = time_after_restart(begin, |harness| harness.group("pool0").resources[1].failures.is_empty());
    assert!((100..=170).contains(&time.as_secs()), "{time:?}");
}
