//! Scripted tests of each path through a power change.

use super::*;

/// Runs a script against a power change. Each line is an expected step with its answer: `status a: on`, `off
/// b: failed why`, or `wait 2` (seconds). The last line is the verdict: `= off acted`, `= off`, `= on` or `=
/// failed TEXT`.
fn run_script(levels: &[FenceLevel], goal: Goal, script: &str) {
    let mut change = PowerChange::new(levels.to_vec(), goal);
    let mut now = Mono(1_000);
    let mut answer = None;
    for line in script.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let step = change.step(now, answer.take());
        if let Some(verdict) = line.strip_prefix("= ") {
            let expected = match verdict {
                "off" => Verdict::Off { acted: false },
                "off acted" => Verdict::Off { acted: true },
                "on" => Verdict::On,
                _ => Verdict::Failed(verdict.strip_prefix("failed ").unwrap().to_owned()),
            };
            assert_eq!(step, Step::Over(expected.clone()), "{line} of {script}");
            assert_eq!(
                change.step(now + 1000 * SECOND, None),
                Step::Over(expected),
                "the verdict must not change"
            );
            return;
        }
        if let Some(seconds) = line.strip_prefix("wait ") {
            let until = now + seconds.parse::<u32>().unwrap() * SECOND;
            assert_eq!(step, Step::Wait(until), "{line} of {script}");
            assert_eq!(change.step(now, None), Step::Wait(until), "an early return must repeat the wait");
            now = until;
            continue;
        }
        let (call, reply) = line.split_once(": ").unwrap();
        let Step::Call { level, device, action } = step else {
            panic!("expected {line} but got {step:?} in {script}")
        };
        let name = &levels[level].devices[device].name;
        assert_eq!(change.called_device(level, device), Some(&levels[level].devices[device]));
        assert_eq!(format!("{} {name}", format!("{action:?}").to_lowercase()), call, "in {script}");
        answer = Some(match reply {
            "on" => DeviceAnswer::On,
            "off" => DeviceAnswer::Off,
            "done" => DeviceAnswer::Done,
            "blind" => DeviceAnswer::Unsupported,
            "nothing" => DeviceAnswer::TimedOut,
            _ => failed(reply.strip_prefix("failed ").unwrap()),
        });
    }
    panic!("the script has no verdict: {script}");
}

/// Runs a power-off script with fence levels whose devices have these `attempts`.
fn off(attempts: &[&[u32]], script: &str) {
    run_script(&levels(attempts), Goal::Off, script);
}

#[test]
fn a_device_that_is_already_off_is_not_switched() {
    off(&[&[1]], "status a: off\n = off");
    off(&[&[1, 1], &[1]], "status a: off\n status b: off\n = off");
}

#[test]
fn off_must_be_confirmed_by_status() {
    off(&[&[1]], "status a: on\n off a: done\n status a: off\n = off acted");
    // Only devices that are not off are switched, but all devices are queried again.
    off(
        &[&[1, 1]],
        "status a: off\n status b: on\n off b: done\n status a: off\n status b: off\n = off acted",
    );
    // A failed `status` proves nothing, so the device is switched.
    off(
        &[&[1, 1]],
        "status a: nothing\n status b: failed x\n off a: done\n off b: done\n status a: off\n \
         status b: off\n = off acted",
    );
}

/// This models `fence_heuristics_ping` in the same level as a BMC, and `fence_kdump` in the level before one.
#[test]
fn a_device_without_status_is_called_first_and_is_no_proof() {
    let beside = levels(&[&[1, 1], &[1]]);
    run_script(
        &beside,
        Goal::Off,
        "status a: blind\n status b: on\n off a: done\n off b: done\n status b: off\n = off acted",
    );
    run_script(
        &beside,
        Goal::Off,
        "status a: blind\n status b: on\n off a: failed no\n status c: on\n off c: done\n status c: off\n \
         = off acted",
    );
    run_script(&beside, Goal::Off, "status a: blind\n status b: off\n = off");
    let alone = levels(&[&[2], &[1]]);
    let next = "status b: on\n off b: done\n status b: off\n = off acted";
    run_script(&alone, Goal::Off, &format!("status a: blind\n off a: done\n {next}"));
    run_script(&alone, Goal::Off, &format!("status a: blind\n off a: nothing\n {next}"));
    off(&[&[1]], "status a: blind\n off a: done\n = failed a: off: done, status: not supported");
    run_script(&levels(&[&[1]]), Goal::Status, "status a: blind\n = failed a: status: not supported");
    // A host that is writing a crash dump is spared for the device's timeout.
    let kdump = FenceDevice { agent: "fence_kdump".to_owned(), ..device("a") };
    let before = [level([kdump]), level([device("b")])];
    run_script(&before, Goal::Off, &format!("status a: blind\n off a: done\n wait 10\n {next}"));
    run_script(&before, Goal::Off, &format!("status a: blind\n off a: failed no message\n {next}"));
}

#[test]
fn a_slow_device_is_polled_until_the_verification_times_out() {
    off(
        &[&[1]],
        "status a: on\n off a: done\n status a: on\n wait 1\n status a: failed x\n wait 2\n status a: on\n \
         wait 4\n
         status a: off\n = off acted",
    );
    // The device reports success, but still reports the host as on after 20 s.
    off(
        &[&[1]],
        "status a: on\n off a: done\n status a: on\n wait 1\n status a: on\n wait 2\n status a: on\n wait 4\n
         status a: on\n wait 4\n status a: on\n wait 4\n status a: on\n wait 4\n status a: on\n wait 1\n \
         status a: on\n
         = failed a: off: done, status: on",
    );
}

#[test]
fn an_off_that_failed_may_have_worked() {
    for answer in ["nothing", "failed x"] {
        off(&[&[1]], &format!("status a: on\n off a: {answer}\n status a: off\n = off acted"));
    }
    // The `off` may also take effect between two queries.
    off(&[&[2]], "status a: on\n off a: nothing\n status a: nothing\n wait 1\n status a: off\n = off acted");
}

#[test]
fn off_is_tried_as_often_as_configured_with_backoff() {
    off(
        &[&[3]],
        "status a: on\n off a: failed x\n status a: on\n wait 1\n status a: on\n off a: nothing\n \
         status a: on\n
         wait 2\n status a: on\n off a: failed y\n status a: on\n = failed a: off: failed (y), status: on",
    );
    // `attempts: 0` counts as one attempt.
    off(
        &[&[0]],
        "status a: on\n off a: failed x\n status a: nothing\n
         = failed a: off: failed (x), status: timed out",
    );
    // Only devices that are not off and have attempts left are retried.
    off(&[&[2, 2]],
        "status a: on\n status b: on\n off a: done\n off b: failed x\n status a: off\n status b: on\n wait 1\n
         status a: off\n status b: on\n off b: done\n status a: off\n status b: off\n = off acted",
    );
    off(
        &[&[1, 2]],
        "status a: on\n status b: on\n off a: failed x\n off b: failed y\n status a: on\n wait 1\n
         status a: on\n status b: off\n
         = failed a: off: failed (x), status: on; b: off: failed (y), status: off",
    );
}

#[test]
fn the_next_level_decides_when_one_fails() {
    off(
        &[&[1], &[], &[1, 1]],
        "status a: failed x\n off a: failed y\n status a: failed z\n status b: on\n status c: on\n \
         off b: done\n
         off c: done\n status b: off\n status c: off\n = off acted",
    );
    // `acted` is set if any level switched a device.
    off(&[&[1], &[1]], "status a: on\n off a: failed y\n status a: on\n status b: off\n = off acted");
    off(
        &[&[1], &[1]],
        "status a: on\n off a: failed x\n status a: on\n status b: on\n off b: failed y\n status b: on\n
         = failed a: off: failed (x), status: on; b: off: failed (y), status: on",
    );
}

#[test]
fn half_a_level_is_no_proof() {
    off(
        &[&[1, 1]],
        "status a: off\n status b: nothing\n off b: failed x\n status a: off\n status b: nothing\n
         = failed a: status: off; b: off: failed (x), status: timed out",
    );
    // A device that was off in the first query must also be off in the last one.
    off(
        &[&[1, 2]],
        "status a: off\n status b: on\n off b: failed x\n status a: on\n wait 1\n status a: off\n \
         status b: off\n = off acted",
    );
    // A level has as many attempts as the largest `attempts` of its devices.
    off(
        &[&[1, 1]],
        "status a: off\n status b: on\n off b: failed x\n status a: on\n
         = failed a: status: on; b: off: failed (x), status: not queried",
    );
}

#[test]
fn the_delay_comes_before_the_first_off_only() {
    let delayed = |name: &str, seconds| FenceDevice { delay: seconds * SECOND, attempts: 2, ..device(name) };
    let levels = [level([delayed("a", 3), delayed("b", 5)]), level([delayed("c", 9)])];
    run_script(&levels, Goal::Off, "status a: off\n status b: off\n = off");
    run_script(
        &levels,
        Goal::Off,
        "status a: on\n status b: off\n wait 3\n off a: failed x\n status a: on\n wait 1\n status a: on\n
         status b: on\n off a: failed x\n off b: failed x\n status a: on\n
         status c: on\n off c: done\n status c: off\n = off acted",
    );
    run_script(
        &levels,
        Goal::On,
        "status a: off\n status b: on\n on a: done\n status a: on\n status b: on\n = on",
    );
}

#[test]
fn on_uses_the_first_level_that_answers() {
    let two = levels(&[&[1, 1], &[1]]);
    run_script(&two, Goal::On, "status a: on\n status b: on\n = on");
    run_script(&two, Goal::On, "status a: nothing\n status b: on\n = on");
    run_script(
        &two,
        Goal::On,
        "status a: off\n status b: nothing\n on a: done\n status a: off\n wait 1\n status a: on\n \
         status b: nothing\n = on",
    );
    run_script(
        &two,
        Goal::On,
        "status a: nothing\n status b: failed x\n status c: off\n on c: nothing\n status c: on\n
         status a: on\n status b: on\n = on",
    );
    run_script(
        &two,
        Goal::On,
        "status a: off\n status b: off\n on a: done\n on b: failed x\n status a: on\n status b: off\n
         status c: nothing\n
         = failed a: on: done, status: on; b: on: failed (x), status: off; c: status: timed out",
    );
}

/// The first level is a BMC, and the second is the outlet that supplies the host and the BMC.
#[test]
fn on_returns_to_the_bmc_once_the_outlets_are_on() {
    let levels = levels(&[&[1], &[1]]);
    let on = |script: &str| run_script(&levels, Goal::On, script);
    let outlet_switched = "status a: nothing\n status b: off\n on b: done\n status b: on";
    let bmc_boots = "status a: nothing\n wait 10\n";

    on(&format!("{outlet_switched}\n {bmc_boots} status a: off\n on a: done\n status a: on\n = on"));

    // The outlet does not overrule a BMC that reports the host as off.
    let bmc_fails = "status a: off\n on a: failed x\n status a: off";
    on(&format!(
        "{bmc_fails}\n status b: on\n {bmc_fails}\n = failed b: status: on; a: on: failed (x), status: off"
    ));

    // A host whose BMC is broken may boot by itself.
    on(&format!("{outlet_switched}\n {} status a: nothing\n = on", bmc_boots.repeat(12)));
    on("status a: nothing\n status b: on\n status a: nothing\n = on");
}

#[test]
fn on_is_unconfirmed_only_if_the_first_level_stays_silent() {
    use DeviceAnswer::{On, TimedOut};
    for (answers, is_unconfirmed) in [([TimedOut, On, TimedOut], true), ([TimedOut, On, On], false)] {
        let mut change = PowerChange::new(levels(&[&[1], &[1]]), Goal::On);
        let mut step = change.step(Mono(0), None);
        for answer in answers {
            step = change.step(Mono(0), Some(answer));
        }
        assert_eq!((step, change.has_unconfirmed_level()), (Step::Over(Verdict::On), is_unconfirmed));
    }
}

#[test]
fn status_is_decided_by_the_first_level_that_answers_completely() {
    let two = levels(&[&[1, 1], &[1]]);
    run_script(&two, Goal::Status, "status a: off\n status b: off\n = off");
    run_script(&two, Goal::Status, "status a: off\n status b: on\n = on");
    run_script(&two, Goal::Status, "status a: on\n status b: off\n = on");
    run_script(&two, Goal::Status, "status a: off\n status b: nothing\n status c: off\n = off");
    run_script(&two, Goal::Status, "status a: on\n status b: done\n status c: on\n = on");
    run_script(
        &two,
        Goal::Status,
        "status a: off\n status b: done\n status c: failed x\n
         = failed a: status: off; b: status: done; c: status: failed (x)",
    );
}

#[test]
fn every_goal_fails_without_devices() {
    for levels in [levels(&[]), levels(&[&[]]), levels(&[&[], &[]])] {
        for goal in [Goal::Off, Goal::On, Goal::Status] {
            run_script(&levels, goal, "= failed no fence device is configured for this host");
        }
    }
}

#[test]
fn a_missing_answer_counts_as_a_timeout() {
    let mut change = PowerChange::new(levels(&[&[1]]), Goal::Status);
    let asked = change.step(Mono(0), Some(DeviceAnswer::Off));
    assert_eq!(asked, Step::Call { level: 0, device: 0, action: DeviceAction::Status });
    let verdict = Verdict::Failed("a: status: timed out".to_owned());
    assert_eq!(change.step(Mono(1), None), Step::Over(verdict));
}

#[test]
fn no_call_is_made_close_to_the_deadline() {
    let levels = levels(&[&[5]]);
    let mut change = PowerChange::new(levels, Goal::Off);
    let budget = change.budget();
    assert!(matches!(change.step(Mono(0), None), Step::Call { action: DeviceAction::Status, .. }));
    let late = Mono(0) + budget - 9 * SECOND;
    let step = change.step(late, Some(DeviceAnswer::On));
    assert_eq!(
        step,
        Step::Over(Verdict::Failed("a: status: on; a: not enough time left to call off".to_owned()))
    );
}

#[test]
fn a_late_first_step_does_not_move_the_end() {
    let levels = levels(&[&[1]]);
    let change = PowerChange::new(levels.clone(), Goal::Off);
    let end = Mono(1_000) + change.budget();
    let mut change = change.ending_by(end);
    assert_eq!(change.levels(), levels);
    let verdict =
        Verdict::Failed("a: status: not queried; a: not enough time left to call status".to_owned());
    assert_eq!(change.step(end - 5 * SECOND, None), Step::Over(verdict));
}

#[test]
fn long_error_messages_are_truncated() {
    let mut change = PowerChange::new(levels(&[&[1]]), Goal::Status);
    change.step(Mono(0), None);
    match change.step(Mono(0), Some(failed(&"é".repeat(100_000)))) {
        Step::Over(Verdict::Failed(words)) => assert!(words.len() < 1000, "{}", words.len()),
        step => panic!("{step:?}"),
    }
}
