//! Unmodified copytools under the preload library.

use std::fs;

use harness::{
    Daemon, FileSet, Mover, MoverSettings, RELEASED, Request, Settings, Testbed, TestbedSettings,
    processes_of,
};

/// The daemon restarts several times during transfers. SIGPIPE must not kill the copytool.
///
/// The C library uses plain `write()`: "a server restart can kill the mover".
#[test]
fn daemon_restarts_during_transfers() {
    let bed = Testbed::start("restarts");
    let mut daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let mut movers: Vec<Mover<'_>> = [("agent_1", 1), ("agent_2", 2)]
        .map(|(id, mount)| {
            MoverSettings::new(&bed, id, mount).argument("--delay-ms").argument("20").start(&bed)
        })
        .into();
    let files = FileSet::create(&bed, 0..120);
    files.archive(&Request::default());
    // Requests that are still in the kernel pipe would be lost in a crash.
    bed.wait("the daemon has received all requests", || {
        let status = daemon.status();
        let count = |key: &str| status[key].as_u64().unwrap_or(0);
        count("pending_archive") + count("running_archive") + count("done_archive") == 120
    });
    daemon.wait_stored();
    for part in 1..=4 {
        bed.wait("the next 20 files are archived", || files.archived() >= part * 20);
        if part % 2 == 0 {
            daemon.crash_and_restart();
        } else {
            daemon.restart();
        }
    }
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    for mover in &mut movers {
        assert!(mover.is_running(), "mover {} must still be running", mover.id());
    }
}

/// The copytool daemonizes before it registers: it calls `fork` and `setsid`, and the parent exits.
#[test]
fn copytool_that_daemonizes() {
    let bed = Testbed::start("daemon");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let mut mover = MoverSettings::new(&bed, "agent_1", 1).argument("--daemon").start(&bed);
    let status = mover.wait_end();
    assert!(status.success(), "the parent must exit successfully: {status}");
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..10);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    assert!(
        processes_of(bed.directory()).len() >= 3,
        "the daemon, the embedded Lustre and the copytool must be running"
    );
}

/// Cookies of at least 2^31, and of at least 2^32.
///
/// The C library packs the cookie of `done` as an int, so such requests "never finish with C movers". Lustre
/// seeds cookies from the Unix time, which reaches 2^31 in 2038.
#[test]
fn long_cookies() {
    for first in [0x7fff_fffa, 0xffff_fffa, 0x1234_5678_9abc_def0] {
        let bed = TestbedSettings::new("cookies").first_cookie(first).start();
        let daemon = Daemon::start(&bed, &Settings::new());
        let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
        let files = FileSet::create(&bed, 0..24);
        files.archive(&Request::default());
        files.wait_archived();
        files.wait_ended();
        files.check_each_done_once("ARCHIVE");
        files.release();
        files.restore(&Request::default());
        files.wait_restored();
        files.wait_ended();
        daemon.wait_known(0);
        let largest = files.entries().iter().map(|entry| entry.cookie).max().unwrap();
        assert!(largest > 0x8000_0000, "{largest:#x}");
    }
}

/// An ARCHIVE to tape may take hours. A reader of the file must not have to wait for it.
#[test]
fn a_restore_does_not_wait_for_an_archive_of_its_file() {
    let bed = Testbed::start("saving-reader");
    let daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 0..1);
    let path = files.path(0);
    fs::remove_file(&path).unwrap();
    fs::write(&path, "").unwrap();
    let fid = files.fids().remove(0);
    // A mover claims an earlier ARCHIVE of the file and never completes it.
    let (seq, rest) = fid.trim_start_matches("0x").split_once(":0x").unwrap();
    let oid = u64::from_str_radix(rest.split_once(':').unwrap().0, 16).unwrap();
    let fid_value =
        harness::json!({"f_seq": u64::from_str_radix(seq, 16).unwrap(), "f_oid": oid, "f_ver": 0});
    let mut busy = daemon.connect();
    busy.ask(&harness::json!({"command": "ehlo", "fsname": "testfs0", "id": "busy", "hai_list": [{
        "hai_action": 20, "hai_fid": fid_value, "hai_dfid": fid_value, "hai_extent_offset": 0,
        "hai_extent_length": -1, "hai_cookie": 7, "hai_gid": 0, "hal_archive_id": 1, "hal_flags": 0, "hai_data": "",
    }]}));
    daemon.wait_known(1);
    // Meanwhile the file becomes released, so its data exists only on tape.
    let imported = bed.lustre().run(&["import", "--archive", "1", "--size", "6", path.to_str().unwrap()]);
    assert!(imported.status.success(), "{imported:?}");
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    fs::write(mover.archive().join(&fid), "tape.\n").unwrap();
    assert_eq!(bed.lustre().read(&path).finish_text(), Ok("tape.\n".to_owned()));
    daemon.wait_known(1);
    assert_eq!(files.states()[0] & RELEASED, 0);
}
