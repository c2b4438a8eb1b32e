//! Request lists that an administrator saved and queues later. They must recover only requests that the MDTs
//! still have, and never cause damage. The tests run on the embedded Lustre and check the MDTs' ledgers.

use harness::ledger::Status;
use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed};

/// Formats a request as a line of `active_requests`.
fn record(fid: &str, cookie: u32, action: &str) -> String {
    format!(
        "fid=[{fid}] dfid=[{fid}] compound/cookie=0x0/{cookie:#x} action={action} archive#=1 flags=0x0 \
         extent=0x0-0xffffffffffffffff gid=0x0 data=[] canceled=0 uuid=0a1b done=0\n"
    )
}

fn queue(bed: &Testbed, list: &str) -> String {
    let output = bed.client(&["-Q"], list);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stderr).into_owned()
}

/// The list is either stale (saved before an upgrade, its requests have since completed), or comes from
/// another file system with the same FIDs and has no file system name.
#[test]
fn list_recovers_only_requests_that_the_mdt_still_has() {
    let bed = Testbed::start("lists-old");
    // With this timeout, the daemon checks its requests with the MDTs twice per second.
    let mut daemon = Daemon::start(&bed, &Settings::new().line("request_timeout_sec 2").line("settle_ms 0"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..6);
    let archived = files.part(0..4);
    let new = files.part(4..6);
    archived.archive(&Request::archive(1));
    archived.wait_archived();
    archived.wait_ended();
    let before = bed.lustre().ledger().len();
    let mut list = String::new();
    for (cookie, fid) in (1..).zip(archived.fids()) {
        list.push_str(&record(&fid, cookie, "REMOVE"));
    }
    for (cookie, fid) in (100..).zip(new.fids()) {
        list.push_str(&record(&fid, cookie, "ARCHIVE"));
    }
    for restarts in [false, true] {
        if restarts {
            daemon.lock(1);
        }
        queue(&bed, &list);
        if restarts {
            daemon.crash_and_restart();
        }
        daemon.wait_known(0);
        assert_eq!(
            bed.lustre().ledger().len(),
            before,
            "no request from the list may be submitted to the MDTs"
        );
        assert_eq!((archived.archived(), new.archived()), (4, 0));
    }
    assert!(daemon.log().contains("in a listing or reported by a mover: its MDT does not know the request"));
}

/// `hsm/actions` also lists requests that the MDT has not sent yet, with truncated data. `-Q` must skip them.
#[test]
fn list_skips_requests_that_the_mdt_has_not_sent() {
    let bed = Testbed::start("lists-waiting");
    let daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    bed.lustre().set_parameter("hsm_control", "disabled");
    let files = FileSet::create(&bed, 0..3);
    files.archive(&Request { archive_id: Some(1), data: b"tag=project".to_vec() });
    let told = queue(&bed, &bed.lustre().parameter_text("hsm.actions"));
    assert!(told.contains("3 waiting requests not queued"), "{told}");
    bed.lustre().set_parameter("hsm_control", "enabled");
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    let begun: Vec<String> = mover.journal().iter().filter(|e| e.step == "begun").map(|e| e.text()).collect();
    assert_eq!(begun, ["tag=project"; 3]);
}

/// Sets up restores that were purged while the daemon was stopped. The MDT still accepts keepalives for them.
fn purged<'bed>(bed: &'bed Testbed) -> (Daemon<'bed>, FileSet<'bed>) {
    let mut daemon = Daemon::start(bed, &Settings::new().line("archive_id 1"));
    let mover = MoverSettings::new(bed, "agent_1", 1).start(bed);
    let files = FileSet::create(bed, 0..4);
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();
    daemon.lock(1);
    files.restore(&Request::default());
    daemon.wait_known(4);
    daemon.stop();
    drop(mover);
    bed.lustre().set_parameter("hsm_control", "purge");
    bed.wait("the MDTs have cancelled the restores", || {
        files.entries().iter().filter(|entry| entry.status == Status::Cancelled).count() == 4
    });
    daemon.start_again();
    daemon.wait_known(4);
    daemon.lock(0);
    (daemon, files)
}

#[test]
fn reconcile_drops_requests_purged_while_the_daemon_was_stopped() {
    let bed = Testbed::start("lists-purged");
    let (daemon, _) = purged(&bed);
    let output = bed.client(&["reconcile", "-"], &bed.lustre().parameter_text("hsm.actions"));
    let told = String::from_utf8_lossy(&output.stdout);
    assert!(told.contains("4 already completed on the MDT: dropped"), "{output:?}");
    daemon.wait_known(0);
    bed.wait("the MDTs have no active requests", || bed.lustre().no_active_requests());
}

#[test]
fn requests_purged_while_the_daemon_was_stopped_are_not_dispatched() {
    let bed = Testbed::start("lists-purged-start");
    let (daemon, files) = purged(&bed);
    let mover = MoverSettings::new(&bed, "agent_2", 2).start(&bed);
    daemon.wait_known(0);
    bed.wait("the MDTs have no active requests", || bed.lustre().no_active_requests());
    assert_eq!(mover.journal().len(), 0);
    // New restores of the same files succeed.
    files.part(0..2).restore(&Request::default());
    files.part(0..2).wait_restored();
}
