//! Rows 00 and 08: the environment, and a daemon without redis.

use std::collections::BTreeSet;

use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed};

use super::MOVER_1;

/// Every mount shows the same files, the MDTs' coordinators are enabled, and no copytool is registered. Both
/// MDTs issue the same cookies, as real MDTs do if they start in the same second.
#[test]
fn row_00_the_environment_is_sane() {
    let bed = Testbed::start("00");
    for mdt in 0..bed.mdts() {
        assert_eq!(bed.lustre().parameter(mdt, "hsm_control"), "enabled");
    }
    assert_eq!(bed.lustre().agents(), 0);
    let files = FileSet::create(&bed, 0..4);
    for mount in 0..5 {
        let seen = std::fs::read_to_string(bed.mount(mount).join("tests1/file.3")).unwrap();
        assert_eq!(seen, "foo.3\n");
    }
    assert_eq!(files.states(), [0, 0, 0, 0]);
    files.archive(&Request::default());
    let entries = files.entries();
    let cookies: BTreeSet<u64> = entries.iter().map(|entry| entry.cookie).collect();
    assert_eq!(
        (entries.len(), cookies.len()),
        (4, 2),
        "expected two requests on each MDT, with the same cookies: {entries:?}"
    );
}

/// An empty redis host disables redis.
#[test]
fn row_08_no_redis() {
    let bed = Testbed::start("08");
    // The test bed sets `COORDINATOOL_REDIS_HOST=` for every daemon, and the variable overrides the file.
    let _daemon = Daemon::start(&bed, &Settings::three_at_a_time().line("redis_host 127.0.0.1"));
    let _mover = MoverSettings::new(&bed, "agent_1", MOVER_1).start(&bed);
    let files = FileSet::create(&bed, 1..6);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
}
