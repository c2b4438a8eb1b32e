//! Tests of wall-clock steps, and of a successor whose wall clock differs.

use coordinatool_ha_model::fencing::DeviceAction;

use super::*;
use crate::power_change::PowerChange;

/// Returns the time from a manager restart until `is_over` holds, and asserts that wall-clock steps do not
/// affect it.
fn takes(begin: fn(&mut Play), is_over: fn(&Play) -> bool) -> Duration {
    let times = [0, 7200, -7200].map(|seconds: i64| {
        let mut play = Play::at_home(pair());
        begin(&mut play);
        let begun = play.now.mono;
        play.now.wall.0 += seconds * 1_000_000_000;
        play.restart(play.engine.state().clone(), LostState::No);
        play.run(Duration::from_secs(1));
        play.now.wall.0 += seconds * 1_000_000_000;
        play.run(Duration::from_secs(1));
        play.until("the wait has ended", is_over);
        play.now.mono.since(begun)
    });
    assert_eq!(times, [times[0]; 3]);
    times[0]
}

#[test]
fn an_interrupted_fencing_is_waited_out() {
    let begin = |play: &mut Play| {
        play.hold.insert(DeviceAction::Off);
        play.host("h1").silent = true;
        play.until("the device is called", |play| !play.held.is_empty());
    };
    let time = takes(begin, |play| play.engine.state().fences["h1"][0].result.is_some());
    assert!(time >= Duration::from_secs(5) + PowerChange::AFTERLIFE, "{time:?}");
}

#[test]
fn a_maintenance_lasts_for_the_rest_of_its_time() {
    let begin = |play: &mut Play| {
        play.ask(Command::Maintenance { target: None, time: Duration::from_secs(600) }).unwrap();
        play.run(Duration::from_secs(500));
    };
    let time = takes(begin, |play| play.status().maintenance_until.is_none());
    assert!((100..=160).contains(&time.as_secs()), "{time:?}");
}

#[test]
fn a_failure_counts_for_the_rest_of_its_window() {
    let begin = |play: &mut Play| {
        play.host("h0").active.remove("ost0");
        play.run(Duration::from_secs(3500));
    };
    let time = takes(begin, |play| play.group("pool0").resources[1].failures.is_empty());
    assert!((100..=170).contains(&time.as_secs()), "{time:?}");
}
