//! Property tests with arbitrary device answers and a caller that stalls.

use proptest::prelude::*;

use super::*;

fn any_answer() -> impl Strategy<Value = DeviceAnswer> {
    prop_oneof![
        3 => Just(DeviceAnswer::On),
        4 => Just(DeviceAnswer::Off),
        3 => Just(DeviceAnswer::Done),
        1 => Just(DeviceAnswer::TimedOut),
        1 => Just(failed("x")),
        1 => Just(DeviceAnswer::Unsupported),
    ]
}

fn any_levels() -> impl Strategy<Value = Vec<FenceLevel>> {
    let any_device = (0u32..4, 0u32..20, 1u32..40).prop_map(|(attempts, delay, timeout)| FenceDevice {
        attempts,
        delay: delay * SECOND,
        timeout: timeout * SECOND,
        ..device("d")
    });
    let any_level = prop::collection::vec(any_device, 0..4).prop_map(level);
    prop::collection::vec(any_level, 0..4)
}

fn any_goal() -> impl Strategy<Value = Goal> {
    prop_oneof![4 => Just(Goal::Off), 1 => Just(Goal::On), 1 => Just(Goal::Status)]
}

proptest! {
    #[test]
    fn off_requires_a_report_from_each_device_of_a_level(
        levels in any_levels(),
        goal in any_goal(),
        answers in prop::collection::vec((any_answer(), 0u64..=100), 400),
        sleeps in prop::collection::vec(0u32..2000, 0..3),
    ) {
        let mut change = PowerChange::new(levels.clone(), goal);
        let budget = change.budget();
        let begin = Mono(1_000_000_000_000);
        let mut now = begin;
        // Each device's last answer to `status`. Switching the device clears it.
        let mut last_status: Vec<Vec<Option<DeviceAnswer>>> =
            levels.iter().map(|level| vec![None; level.devices.len()]).collect();
        let mut acted = false;
        let mut answer = None;
        let mut calls = 0;
        let mut sleeps = sleeps.into_iter();
        let mut answers = answers.into_iter().cycle();
        let verdict = loop {
            match change.step(now, answer.take()) {
                Step::Over(verdict) => break verdict,
                Step::Wait(until) => {
                    prop_assert!(until > now, "a wait must end in the future");
                    now = until + sleeps.next().unwrap_or(0) * SECOND;
                }
                Step::Call { level, device, action } => {
                    calls += 1;
                    prop_assert!(calls < 400, "the power change does not terminate");
                    let configured = &levels[level].devices[device];
                    prop_assert!(
                        now + configured.timeout + PowerChange::AFTERLIFE <= begin + budget,
                        "a call outlives the budget"
                    );
                    let (given, per_cent) = answers.next().unwrap();
                    now += configured.timeout * u32::try_from(per_cent).unwrap() / 100;
                    match action {
                        DeviceAction::Status => last_status[level][device] = Some(given.clone()),
                        DeviceAction::Off | DeviceAction::On => {
                            prop_assert_eq!(action == DeviceAction::On, goal == Goal::On);
                            prop_assert!(goal != Goal::Status);
                            last_status[level][device] = None;
                            acted = true;
                        }
                        _ => prop_assert!(false, "{:?}", action),
                    }
                    answer = Some(given);
                }
            }
        };
        match verdict {
            Verdict::Off { acted: told } => {
                prop_assert_eq!(told, acted);
                // A device without `status` is not queried again and provides no proof.
                let off = |level: &Vec<Option<DeviceAnswer>>| {
                    level.contains(&Some(DeviceAnswer::Off))
                        && level.iter().all(|status| {
                            matches!(status, None | Some(DeviceAnswer::Off | DeviceAnswer::Unsupported))
                        })
                };
                prop_assert!(goal != Goal::On && last_status.iter().any(off));
            }
            Verdict::On => {
                prop_assert!(goal != Goal::Off);
                prop_assert!(last_status.iter().flatten().any(|status| *status == Some(DeviceAnswer::On)));
            }
            Verdict::Failed(words) => prop_assert!(!words.is_empty()),
        }
    }

    #[test]
    fn a_prompt_caller_never_runs_out_of_time(
        levels in any_levels(),
        goal in any_goal(),
        answers in prop::collection::vec(any_answer(), 400),
    ) {
        let mut change = PowerChange::new(levels.clone(), goal);
        let mut without_deadline = change.clone().ending_by(Mono::MAX);
        let mut now = Mono(0);
        let mut answer = None;
        let mut answers = answers.into_iter().cycle();
        loop {
            let step = change.step(now, answer.clone());
            prop_assert_eq!(&step, &without_deadline.step(now, answer.take()));
            match step {
                Step::Over(_) => break,
                Step::Wait(until) => now = until,
                Step::Call { level, device, .. } => {
                    now += levels[level].devices[device].timeout;
                    answer = answers.next();
                }
            }
        }
    }
}
