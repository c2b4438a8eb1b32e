//! `coordinatool-mover` during a takeover.

use harness::{FileSet, MoverSettings, Redis, Request, Testbed};

use super::{A, B, MOVER_MOUNT, settings, start_pair, wait_archives};

#[test]
fn a_copy_continues_when_the_active_daemon_is_killed() {
    const FILE_BYTES: usize = 1 << 20;
    let bed = Testbed::start("failover-native");
    let redis = Redis::start(&bed);
    let mut group = start_pair(&bed, &settings(&redis));
    let _mover =
        MoverSettings::new(&bed, "mover", MOVER_MOUNT).native().argument("--bandwidth=128K").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    std::fs::write(files.path(0), vec![1; FILE_BYTES]).unwrap();
    files.archive(&Request::default());
    wait_archives(&bed, &group, A, 0, 1);
    group.process(A).kill();
    group.wait_active(B);
    files.wait_archived();
    wait_archives(&bed, &group, B, 0, 0);
    files.check_each_done_once("ARCHIVE");
    bed.wait("the mover reports that it copied the data once", || {
        group.query(B, "movers").is_some_and(|movers| movers[0]["report"]["archived_bytes"] == FILE_BYTES)
    });
}
