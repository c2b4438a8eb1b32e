//! Tests of processes that operations leave behind, including across an agent restart.

use super::*;

#[test]
fn what_a_successful_start_leaves_is_the_resource() {
    let mut play = Play::obeying();
    let start = play.order(1, 1, 1, "r", Action::Start);
    play.exit(start, Outcome::Exited(0), true);
    assert!(!play.finished().unwrap().unfinished);
    assert!(!play.effects.contains(&Effect::Kill { order: start }));
    // The stop kills the remaining processes of the start.
    let stop = play.order(1, 1, 2, "r", Action::Stop);
    play.exit(stop, Outcome::Exited(0), false);
    assert!(play.finished().unwrap().unfinished);
    assert!(play.effects.contains(&Effect::Kill { order: start }));
    play.take();
    play.order(1, 1, 3, "r", Action::Probe);
    assert!(matches!(play.refused(), Some(Refusal::Busy(_))));
    play.event(Event::Emptied { order: start });
    assert!(
        play.sent(|message| matches!(message, FromAgent::Emptied { order, .. } if *order == stop)),
        "{:?}",
        play.effects
    );
    let probe = play.order(1, 1, 4, "r", Action::Probe);
    assert!(play.ran(probe));
}

#[test]
fn what_any_other_operation_leaves_is_killed_and_waited_for() {
    for (action, outcome) in [
        (Action::Start, Outcome::Exited(1)),
        (Action::Start, Outcome::TimedOut),
        (Action::Stop, Outcome::Exited(1)),
        (Action::Probe, Outcome::Exited(7)),
    ] {
        let mut play = Play::obeying();
        let order = play.order(1, 1, 1, "r", action);
        play.exit(order, outcome.clone(), true);
        assert!(play.finished().unwrap().unfinished, "{action:?} {outcome}");
        assert!(play.effects.contains(&Effect::Kill { order }));
        assert_eq!(play.agent.unfinished().len(), 1);
        play.event(Event::Emptied { order });
        assert!(play.sent(|message| matches!(message, FromAgent::Emptied { .. })));
        assert!(play.agent.unfinished().is_empty());
    }
}

#[test]
fn a_restarted_agent_waits_for_what_it_had_begun_and_kills_none_of_it() {
    let mut play = Play::obeying();
    let done = play.order(1, 1, 1, "done", Action::Start);
    play.exit(done, Outcome::Exited(0), true);
    let running = play.order(1, 1, 2, "running", Action::Start);
    let mut play = Play::after(play.disk, vec![done, running], 2);
    assert_eq!(play.take(), [Effect::Watch { order: running }]);
    play.hello(1, 1, 7);
    play.seal(1, 2, false);
    let unfinished = play.effects.iter().find_map(|effect| match effect {
        Effect::Send { message: FromAgent::Sealed { unfinished, .. }, .. } => Some(unfinished.clone()),
        _ => None,
    });
    assert_eq!(unfinished.unwrap().iter().map(|left| left.order).collect::<Vec<_>>(), [running]);
    play.take();
    play.event(Event::Emptied { order: running });
    assert_eq!(play.finished().unwrap().outcome, Outcome::Lost);
    // Stopping a resource that a previous agent process started kills the processes of that start.
    play.wait(Duration::from_secs(1));
    let id = OrderId { epoch: Epoch(2), run: ManagerRun(7), number: 5 };
    play.order_quoting(1, 1, id, "done", Action::Stop);
    play.exit(id, Outcome::Exited(0), false);
    assert!(play.effects.contains(&Effect::Kill { order: done }));
}

#[test]
fn what_a_start_left_before_a_restart_is_adopted_once_the_resource_is_seen_to_run() {
    let mut play = Play::obeying();
    let start = play.order(1, 1, 1, "r", Action::Start);
    for (code, adopted) in [(7, false), (0, true)] {
        let mut play = Play::after(play.disk.clone(), vec![start], 1);
        play.sealed(1, 1);
        play.wait(Duration::from_secs(1));
        let stop = play.order(1, 1, 2, "r", Action::Stop);
        assert_eq!(play.refused(), Some(Refusal::Busy(start)));
        play.take();
        let probe = play.order(1, 1, 3, "r", Action::Probe);
        assert!(play.ran(probe) && !play.ran(stop));
        play.exit(probe, Outcome::Exited(code), false);
        assert_eq!(play.sent(|message| matches!(message, FromAgent::Emptied { .. })), adopted);
        assert_eq!(play.agent.unfinished().is_empty(), adopted);
        if adopted {
            let stop = play.order(1, 1, 4, "r", Action::Stop);
            play.exit(stop, Outcome::Exited(0), false);
            assert!(play.effects.contains(&Effect::Kill { order: start }));
        }
    }
}

#[test]
fn what_a_start_left_whose_end_nobody_saw_is_the_resource_or_goes_with_it() {
    let mut play = Play::obeying();
    let start = play.order(1, 1, 1, "r", Action::Start);
    for (restarts, code, goes) in [(1, 0, false), (1, 7, true), (1, 1, false), (2, 7, true)] {
        let mut play = Play::after(play.disk.clone(), vec![start], 2);
        play.sealed(1, 1);
        // The main process exits while other processes remain.
        play.exit(start, Outcome::Lost, true);
        let finished = play.finished().unwrap();
        assert_eq!((finished.outcome, finished.unfinished), (Outcome::Lost, false));
        assert!(
            !play.effects.contains(&Effect::Kill { order: start }),
            "the remaining processes may be the resource and must not be killed"
        );
        assert!(play.agent.unfinished().is_empty());
        if restarts == 2 {
            play = Play::after(play.disk, vec![start], 3);
            assert!(play.take().is_empty());
            play.sealed(1, 1);
        }
        let probe = play.order(1, 1, 2, "r", Action::Probe);
        play.exit(probe, Outcome::Exited(code), false);
        assert_eq!(play.effects.contains(&Effect::Kill { order: start }), goes, "{code}");
        assert_eq!(
            play.finished().unwrap().unfinished,
            goes,
            "the probe must stay unfinished until the start's processes are gone"
        );
        if !goes {
            let stop = play.order(1, 1, 3, "r", Action::Stop);
            play.exit(stop, Outcome::Exited(0), false);
            assert!(play.effects.contains(&Effect::Kill { order: start }));
        }
    }
}

#[test]
fn what_was_to_be_killed_still_is_after_a_restart() {
    for (action, outcome) in [(Action::Start, Outcome::TimedOut), (Action::Stop, Outcome::Exited(0))] {
        let mut play = Play::obeying();
        let order = play.order(1, 1, 1, "r", action);
        play.exit(order, outcome, true);
        let mut play = Play::after(play.disk, vec![order], 2);
        assert_eq!(play.take(), [Effect::Kill { order }]);
        play.sealed(1, 1);
        assert_eq!(play.agent.unfinished().len(), 1);
        play.event(Event::Emptied { order });
        assert!(play.agent.unfinished().is_empty());
        // The leftover processes of a stop whose exit was not observed are killed too.
        let stop = play.order(1, 1, 2, "other", Action::Stop);
        let mut play = Play::after(play.disk, vec![stop], 3);
        assert_eq!(play.take(), [Effect::Watch { order: stop }]);
        play.exit(stop, Outcome::Lost, true);
        assert!(play.effects.contains(&Effect::Kill { order: stop }));
    }
}

#[test]
fn a_probe_proves_nothing_while_a_start_that_said_yes_has_processes_left() {
    let mut play = Play::obeying();
    play.wait(Duration::from_secs(1));
    let start = play.order(1, 1, 1, "r", Action::Start);
    play.exit(start, Outcome::Exited(0), true);
    play.take();
    let probe = play.order(1, 1, 2, "r", Action::Probe);
    play.exit(probe, Outcome::Exited(7), false);
    assert!(play.effects.contains(&Effect::Kill { order: start }));
    assert!(play.finished().is_some_and(|finished| finished.unfinished));
    play.event(Event::Emptied { order: start });
    assert!(play.agent.unfinished().is_empty());
}
