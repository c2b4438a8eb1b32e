//! Rows 01, 04, 05, 06 and 09: transfers, with and without restarts of the daemon and movers.

use std::collections::BTreeSet;

use harness::{Daemon, FileSet, Gate, Mover, MoverSettings, Request, Settings, Testbed, copies};

use super::store::start;
use super::{MOVER_1, MOVER_2, steps};

/// Two movers archive, restore and remove a hundred files, leaving the archive empty.
#[test]
fn row_01_normal_requests() {
    let bed = Testbed::start("01");
    normal_requests(&bed, &Settings::three_at_a_time(), &Request::default());
}

/// The body of row 01, and of row 61 with reporting enabled.
pub fn normal_requests(bed: &Testbed, settings: &Settings, request: &Request) {
    let mut daemon = start(bed, settings);
    let first = MoverSettings::new(bed, "agent_1", MOVER_1).start(bed);
    let second = MoverSettings::new(bed, "agent_2", MOVER_2).start(bed);

    let files = FileSet::create(bed, 0..100);
    files.archive(request);
    files.wait_archived();
    files.wait_ended();
    assert_eq!(copies(&bed.directory().join("archive")), 100);

    files.release();
    files.restore(request);
    files.wait_restored();
    files.wait_ended();

    files.remove(request);
    files.wait_removed();
    files.wait_ended();
    assert_eq!(copies(&bed.directory().join("archive")), 0, "the archive must be empty");

    for action in ["ARCHIVE", "RESTORE", "REMOVE"] {
        files.check_each_done_once(action);
        let begun =
            steps(&first.journal(), "begun", action).len() + steps(&second.journal(), "begun", action).len();
        assert_eq!(begun, 100, "each {action} must begin once");
    }
    daemon.wait_known(0);
    daemon.stop();
}

/// The daemon restarts while two movers are copying. Every file is archived once, and all processes survive.
/// The running transfers complete while the daemon is down, so each `done` is written to a closed socket.
#[test]
fn row_04_server_restart_while_busy() {
    let bed = Testbed::start("04");
    server_restart_while_busy(&bed, |daemon| daemon.stop());
}

/// The original row restarts redis during transfers. The embedded store is part of the daemon, so this test
/// kills the daemon. Every file is still archived.
#[test]
fn row_09_server_crash_while_busy() {
    let bed = Testbed::start("09");
    server_restart_while_busy(&bed, |daemon| daemon.kill());
}

fn server_restart_while_busy(bed: &Testbed, end: impl Fn(&mut Daemon<'_>)) {
    let mut daemon = start(bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(bed, "both");
    let mut movers: Vec<Mover<'_>> = [("agent_1", MOVER_1), ("agent_2", MOVER_2)]
        .map(|(id, mount)| MoverSettings::new(bed, id, mount).behind(&gate).start(bed))
        .into();
    let files = FileSet::create(bed, 0..100);
    files.archive(&Request::default());
    daemon.wait_known(100);
    bed.wait("each mover has begun three archives", || {
        movers.iter().all(|mover| steps(&mover.journal(), "begun", "ARCHIVE").len() == 3)
    });

    end(&mut daemon);
    gate.open();
    bed.wait("the running archives have completed while the daemon is down", || files.archived() == 6);
    daemon.start_again();

    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    for mover in &mut movers {
        assert!(mover.is_running(), "mover {} must still be running", mover.id());
    }
    assert!(daemon.is_running(), "the daemon must still be running");
    let begun: Vec<String> = movers
        .iter()
        .flat_map(|mover| mover.journal())
        .filter(|step| step.step == "begun")
        .map(|step| step.fid)
        .collect();
    assert_eq!(
        (begun.len(), begun.iter().collect::<BTreeSet<_>>().len()),
        (100, 100),
        "no request may begin twice"
    );
    daemon.wait_known(0);
}

/// A mover restarts with the same id while it is copying. Every file is archived.
#[test]
fn row_05_mover_restart_while_busy() {
    let bed = Testbed::start("05");
    let daemon = start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "1");
    let mut mover = MoverSettings::new(&bed, "agent_1", MOVER_1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..100);
    files.archive(&Request::default());
    bed.wait("the mover has begun three archives", || steps(&mover.journal(), "begun", "ARCHIVE").len() == 3);
    mover.stop();
    gate.open();
    mover.start_again();
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    daemon.wait_known(0);
}

/// A mover is stopped while it is copying. After the grace period, the other mover completes all requests.
/// The C suite skips this row because the C version sometimes loses requests in it.
#[test]
fn row_06_mover_stopped_while_busy() {
    let bed = Testbed::start("06");
    mover_gone_while_busy(&bed, |mover| {
        mover.stop();
    });
}

/// Row 06 with a mover that is killed.
#[test]
fn row_06_mover_killed_while_busy() {
    let bed = Testbed::start("06k");
    mover_gone_while_busy(&bed, |mover| mover.kill());
}

fn mover_gone_while_busy(bed: &Testbed, end: impl Fn(&mut Mover<'_>)) {
    let daemon = start(bed, &Settings::three_at_a_time().line("client_grace_ms 500"));
    let gate = Gate::closed_for_all(bed, "1");
    let mut first = MoverSettings::new(bed, "agent_1", MOVER_1).behind(&gate).start(bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(bed, 0..100);
    files.archive(&Request::default());
    bed.wait("the first mover has begun three archives", || {
        steps(&first.journal(), "begun", "ARCHIVE").len() == 3
    });
    let second = MoverSettings::new(bed, "agent_2", MOVER_2).start(bed);
    bed.wait("the second mover has completed an archive", || {
        !steps(&second.journal(), "ended", "ARCHIVE").is_empty()
    });

    end(&mut first);
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    assert_eq!(
        steps(&second.journal(), "begun", "ARCHIVE").len(),
        100,
        "the second mover must run all requests"
    );
    assert!(
        steps(&first.journal(), "ended", "ARCHIVE").is_empty(),
        "the first mover must not complete any request"
    );
    daemon.wait_known(0);
}
