//! Tests of processes that operations leave behind, including across an agent restart.

use super::*;

#[test]
fn processes_of_a_successful_start_are_the_resource() {
    let mut harness = Harness::registered();
    let start = harness.order(1, 1, 1, "r", Action::Start);
    harness.exit(start, Outcome::Exited(0), true);
    assert!(!harness.finished().unwrap().unfinished);
    assert!(!harness.effects.contains(&Effect::Kill { order: start }));
    // The stop kills the remaining processes of the start.
    let stop = harness.order(1, 1, 2, "r", Action::Stop);
    harness.exit(stop, Outcome::Exited(0), false);
    assert!(harness.finished().unwrap().unfinished);
    assert!(harness.effects.contains(&Effect::Kill { order: start }));
    harness.take();
    harness.order(1, 1, 3, "r", Action::Probe);
    assert!(matches!(harness.refused(), Some(Refusal::Busy(_))));
    harness.event(Event::Emptied { order: start });
    assert!(
        harness.sent(|message| matches!(message, FromAgent::Emptied { order, .. } if *order == stop)),
        "{:?}",
        harness.effects
    );
    let probe = harness.order(1, 1, 4, "r", Action::Probe);
    assert!(harness.ran(probe));
}

#[test]
fn processes_of_other_operations_are_killed_and_awaited() {
    for (action, outcome) in [
        (Action::Start, Outcome::Exited(1)),
        (Action::Start, Outcome::TimedOut),
        (Action::Stop, Outcome::Exited(1)),
        (Action::Probe, Outcome::Exited(7)),
    ] {
        let mut harness = Harness::registered();
        let order = harness.order(1, 1, 1, "r", action);
        harness.exit(order, outcome.clone(), true);
        assert!(harness.finished().unwrap().unfinished, "{action:?} {outcome}");
        assert!(harness.effects.contains(&Effect::Kill { order }));
        assert_eq!(harness.agent.unfinished().len(), 1);
        harness.event(Event::Emptied { order });
        assert!(harness.sent(|message| matches!(message, FromAgent::Emptied { .. })));
        assert!(harness.agent.unfinished().is_empty());
    }
}

#[test]
fn a_restarted_agent_watches_unfinished_operations_without_killing_them() {
    let mut harness = Harness::registered();
    let done = harness.order(1, 1, 1, "done", Action::Start);
    harness.exit(done, Outcome::Exited(0), true);
    let running = harness.order(1, 1, 2, "running", Action::Start);
    let mut harness = Harness::after(harness.disk, vec![done, running], 2);
    assert_eq!(harness.take(), [Effect::Watch { order: running }]);
    harness.hello(1, 1, 7);
    harness.seal(1, 2, false);
    let unfinished = harness.effects.iter().find_map(|effect| match effect {
        Effect::Send { message: FromAgent::Sealed { unfinished, .. }, .. } => Some(unfinished.clone()),
        _ => None,
    });
    assert_eq!(unfinished.unwrap().iter().map(|left| left.order).collect::<Vec<_>>(), [running]);
    harness.take();
    harness.event(Event::Emptied { order: running });
    assert_eq!(harness.finished().unwrap().outcome, Outcome::Lost);
    // Stopping a resource that a previous agent process started kills the processes of that start.
    harness.wait(Duration::from_secs(1));
    let id = OperationId { epoch: Epoch(2), run: ManagerRun(7), number: 5 };
    harness.order_quoting(1, 1, id, "done", Action::Stop);
    harness.exit(id, Outcome::Exited(0), false);
    assert!(harness.effects.contains(&Effect::Kill { order: done }));
}

#[test]
fn an_inherited_start_is_adopted_once_a_probe_finds_the_resource_running() {
    let mut harness = Harness::registered();
    let start = harness.order(1, 1, 1, "r", Action::Start);
    for (code, adopted) in [(7, false), (0, true)] {
        let mut harness = Harness::after(harness.disk.clone(), vec![start], 1);
        harness.sealed(1, 1);
        harness.wait(Duration::from_secs(1));
        let stop = harness.order(1, 1, 2, "r", Action::Stop);
        assert_eq!(harness.refused(), Some(Refusal::Busy(start)));
        harness.take();
        let probe = harness.order(1, 1, 3, "r", Action::Probe);
        assert!(harness.ran(probe) && !harness.ran(stop));
        harness.exit(probe, Outcome::Exited(code), false);
        assert_eq!(harness.sent(|message| matches!(message, FromAgent::Emptied { .. })), adopted);
        assert_eq!(harness.agent.unfinished().is_empty(), adopted);
        if adopted {
            let stop = harness.order(1, 1, 4, "r", Action::Stop);
            harness.exit(stop, Outcome::Exited(0), false);
            assert!(harness.effects.contains(&Effect::Kill { order: start }));
        }
    }
}

#[test]
fn processes_of_a_start_with_a_lost_result_live_until_the_resource_is_stopped() {
    let mut harness = Harness::registered();
    let start = harness.order(1, 1, 1, "r", Action::Start);
    for (restarts, code, is_killed) in [(1, 0, false), (1, 7, true), (1, 1, false), (2, 7, true)] {
        let mut harness = Harness::after(harness.disk.clone(), vec![start], 2);
        harness.sealed(1, 1);
        // The main process exits while other processes remain.
        harness.exit(start, Outcome::Lost, true);
        let finished = harness.finished().unwrap();
        assert_eq!((finished.outcome, finished.unfinished), (Outcome::Lost, false));
        assert!(
            !harness.effects.contains(&Effect::Kill { order: start }),
            "the remaining processes may be the resource and must not be killed"
        );
        assert!(harness.agent.unfinished().is_empty());
        if restarts == 2 {
            harness = Harness::after(harness.disk, vec![start], 3);
            assert!(harness.take().is_empty());
            harness.sealed(1, 1);
        }
        let probe = harness.order(1, 1, 2, "r", Action::Probe);
        harness.exit(probe, Outcome::Exited(code), false);
        assert_eq!(harness.effects.contains(&Effect::Kill { order: start }), is_killed, "{code}");
        assert_eq!(
            harness.finished().unwrap().unfinished,
            is_killed,
            "the probe must stay unfinished until the start's processes are gone"
        );
        if !is_killed {
            let stop = harness.order(1, 1, 3, "r", Action::Stop);
            harness.exit(stop, Outcome::Exited(0), false);
            assert!(harness.effects.contains(&Effect::Kill { order: start }));
        }
    }
}

#[test]
fn leftover_processes_are_still_killed_after_a_restart() {
    for (action, outcome) in [(Action::Start, Outcome::TimedOut), (Action::Stop, Outcome::Exited(0))] {
        let mut harness = Harness::registered();
        let order = harness.order(1, 1, 1, "r", action);
        harness.exit(order, outcome, true);
        let mut harness = Harness::after(harness.disk, vec![order], 2);
        assert_eq!(harness.take(), [Effect::Kill { order }]);
        harness.sealed(1, 1);
        assert_eq!(harness.agent.unfinished().len(), 1);
        harness.event(Event::Emptied { order });
        assert!(harness.agent.unfinished().is_empty());
        // The leftover processes of a stop whose exit was not observed are killed too.
        let stop = harness.order(1, 1, 2, "other", Action::Stop);
        let mut harness = Harness::after(harness.disk, vec![stop], 3);
        assert_eq!(harness.take(), [Effect::Watch { order: stop }]);
        harness.exit(stop, Outcome::Lost, true);
        assert!(harness.effects.contains(&Effect::Kill { order: stop }));
    }
}

#[test]
fn a_probe_is_no_proof_while_a_successful_start_has_processes() {
    let mut harness = Harness::registered();
    harness.wait(Duration::from_secs(1));
    let start = harness.order(1, 1, 1, "r", Action::Start);
    harness.exit(start, Outcome::Exited(0), true);
    harness.take();
    let probe = harness.order(1, 1, 2, "r", Action::Probe);
    harness.exit(probe, Outcome::Exited(7), false);
    assert!(harness.effects.contains(&Effect::Kill { order: start }));
    assert!(harness.finished().is_some_and(|finished| finished.unfinished));
    harness.event(Event::Emptied { order: start });
    assert!(harness.agent.unfinished().is_empty());
}
