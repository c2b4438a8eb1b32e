//! Tests of tasks: queries and job steps.

use coordinatool_alert::receiver::Secret;
use coordinatool_ha_model::jobs::task::{Change, Secrets};

use super::*;

/// Requests a job step that carries a secret, on link 1.
fn change(harness: &mut Harness, number: u64) -> OperationId {
    let id = OperationId { epoch: Epoch(1), run: ManagerRun(1), number };
    let secrets = Secrets::from([("password".to_owned(), Secret("hunter2".to_owned()))]);
    let operation = Change::PowerOff.operation(&format!("job {number}"), &secrets);
    let boot = BootId::from("boot 1");
    let agent = harness.agent.identity.run;
    let heartbeat = harness.agent.heartbeats.last;
    harness.receive(1, ToAgent::Order(AgentOperation { id, boot, agent, heartbeat, operation }));
    id
}

#[test]
fn a_secret_reaches_the_process_and_nothing_else() {
    let mut harness = Harness::registered();
    let order = change(&mut harness, 1);
    harness.hello(2, 1, 2);
    harness.seal(2, 2, false);
    assert!(
        harness
            .sent(|message| matches!(message, FromAgent::Sealed { unfinished, .. } if unfinished.len() == 1))
    );
    let leaks: Vec<Effect> =
        harness.take().into_iter().filter(|effect| format!("{effect:?}").contains("hunter2")).collect();
    assert!(matches!(leaks[..], [Effect::Run { order: run, .. }] if run == order), "{leaks:?}");
}

#[test]
fn hanging_tasks_leave_capacity_for_monitors() {
    let mut harness = Harness::registered();
    let orders: Vec<OperationId> = (1..=300).map(|number| change(&mut harness, number)).collect();
    assert!(harness.ran(orders[0]) && !harness.ran(orders[299]));
    let probe = harness.order(1, 1, 301, "ost0", Action::Probe);
    assert!(harness.ran(probe));
}

#[test]
fn a_change_that_an_earlier_run_has_begun_can_be_cancelled() {
    let mut first = Harness::registered();
    let order = change(&mut first, 1);
    let mut harness = Harness::after(first.disk, vec![order], 2);
    harness.sealed(2, 2);
    harness.receive(2, ToAgent::Abandon { order });
    assert_eq!(harness.take(), [Effect::Kill { order }]);
}

#[test]
fn an_older_manager_receives_no_messages_about_tasks() {
    let mut harness = Harness::registered();
    let over = change(&mut harness, 1);
    let runs = change(&mut harness, 2);
    harness.exit(over, Outcome::Exited(0), false);
    harness.take();
    harness.hello_as(2, 2, 1, 2);
    harness.seal(2, 2, false);
    harness.exit(runs, Outcome::Exited(0), false);
    assert!(
        harness
            .sent(|message| matches!(message, FromAgent::Sealed { unfinished, .. } if unfinished.is_empty()))
    );
    assert_eq!(harness.finished(), None);
}
