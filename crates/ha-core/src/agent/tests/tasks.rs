//! Tests of tasks: queries and job steps.

use coordinatool_ha_model::config::Secret;
use coordinatool_ha_model::jobs::task::{Change, Secrets};

use super::*;

/// Requests a job step that carries a secret, on link 1.
fn change(play: &mut Play, number: u64) -> OrderId {
    let id = OrderId { epoch: Epoch(1), run: ManagerRun(1), number };
    let secrets = Secrets::from([("password".to_owned(), Secret("hunter2".to_owned()))]);
    let operation = Change::PowerOff.operation(&format!("job {number}"), &secrets);
    let boot = BootId::from("boot 1");
    let agent = play.agent.identity.run;
    let heartbeat = play.agent.heartbeats.last;
    play.hear(1, ToAgent::Order(Order { id, boot, agent, heartbeat, operation }));
    id
}

#[test]
fn a_secret_reaches_the_process_and_nothing_else() {
    let mut play = Play::obeying();
    let order = change(&mut play, 1);
    play.hello(2, 1, 2);
    play.seal(2, 2, false);
    assert!(
        play.sent(|message| matches!(message, FromAgent::Sealed { unfinished, .. } if unfinished.len() == 1))
    );
    let told: Vec<Effect> =
        play.take().into_iter().filter(|effect| format!("{effect:?}").contains("hunter2")).collect();
    assert!(matches!(told[..], [Effect::Run { order: run, .. }] if run == order), "{told:?}");
}

#[test]
fn tasks_that_hang_leave_room_for_monitors() {
    let mut play = Play::obeying();
    let orders: Vec<OrderId> = (1..=300).map(|number| change(&mut play, number)).collect();
    assert!(play.ran(orders[0]) && !play.ran(orders[299]));
    let probe = play.order(1, 1, 301, "ost0", Action::Probe);
    assert!(play.ran(probe));
}

#[test]
fn a_change_that_an_earlier_run_has_begun_can_be_cancelled() {
    let mut first = Play::obeying();
    let order = change(&mut first, 1);
    let mut play = Play::after(first.disk, vec![order], 2);
    play.sealed(2, 2);
    play.hear(2, ToAgent::Abandon { order });
    assert_eq!(play.take(), [Effect::Kill { order }]);
}

#[test]
fn an_older_manager_is_told_nothing_that_it_cannot_read() {
    let mut play = Play::obeying();
    let over = change(&mut play, 1);
    let runs = change(&mut play, 2);
    play.exit(over, Outcome::Exited(0), false);
    play.take();
    play.hello_as(2, 2, 1, 2);
    play.seal(2, 2, false);
    play.exit(runs, Outcome::Exited(0), false);
    assert!(
        play.sent(|message| matches!(message, FromAgent::Sealed { unfinished, .. } if unfinished.is_empty()))
    );
    assert_eq!(play.finished(), None);
}
