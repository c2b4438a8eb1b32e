//! Rows 02 and 03: the daemon restarts while requests are queued and no mover is connected.

use harness::{FileSet, MoverSettings, Request, Settings, Testbed};

use super::store::{restart_forgetful, start, start_forgetful};
use super::{MOVER_1, requeue_active_requests};

/// Without a store, the daemon loses its queue. The MDTs' active requests are then queued again.
#[test]
fn row_02_server_restart_and_active_requests() {
    let bed = Testbed::start("02");
    let mut daemon = start_forgetful(&bed, Settings::three_at_a_time());
    let files = FileSet::create(&bed, 0..100);
    files.archive(&Request::default());
    daemon.wait_known(100);

    restart_forgetful(&mut daemon);
    daemon.wait_known(0);
    requeue_active_requests(&bed);
    daemon.wait_known(100);
    // Queuing them a second time adds no duplicates.
    requeue_active_requests(&bed);
    daemon.wait_known(100);

    let _mover = MoverSettings::new(&bed, "agent_1", MOVER_1).start(&bed);
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
}

/// With a store, the queue survives both a clean stop and a crash.
#[test]
fn row_03_server_restart_with_queued_requests() {
    let bed = Testbed::start("03");
    let mut daemon = start(&bed, &Settings::three_at_a_time());
    let files = FileSet::create(&bed, 0..100);
    files.archive(&Request::default());
    daemon.wait_known(100);

    daemon.restart();
    daemon.wait_known(100);
    daemon.crash_and_restart();
    daemon.wait_known(100);

    let _mover = MoverSettings::new(&bed, "agent_1", MOVER_1).start(&bed);
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
}
