//! Rules that prevent data loss, tested with the daemon, unmodified copytools under the preload library, and
//! the embedded Lustre. The tests check the MDTs' ledgers, the copytools' journals, and the contents of files
//! and copies.

use std::fs;

use harness::ledger::{Entry, Status};
use harness::{
    ARCHIVED, Daemon, FileSet, Gate, MoverSettings, Request, Settings, Testbed, TestbedSettings, Value,
};
use lustreapi_sys::abi::{HS_DIRTY, HS_EXISTS};

const EIO: u16 = 5;
const EBUSY: u16 = 16;
const ETIMEDOUT: u16 = 110;
const EALREADY: u16 = 114;
const ECANCELED: u16 = 125;

/// Returns the ledger entries of `files` for one action.
fn entries_for(files: &FileSet<'_>, action: &str) -> Vec<Entry> {
    files.entries().into_iter().filter(|entry| entry.action == action).collect()
}

/// Returns the status and errno of each entry, ordered by cookie.
fn outcomes(mut entries: Vec<Entry>) -> Vec<(Status, u16)> {
    entries.sort_by_key(|entry| entry.cookie);
    entries.iter().map(|entry| (entry.status, entry.errno())).collect()
}

/// Archives the files and waits until all requests have completed.
fn archived(files: &FileSet<'_>) {
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
}

/// Returns a test bed and settings with a short request timeout, so that the daemon quickly detects requests
/// that the MDTs forgot.
fn short_timeout_bed(name: &str) -> (Testbed, Settings) {
    let bed = TestbedSettings::new(name).parameter("active_request_timeout=20").start();
    (bed, Settings::new().line("request_timeout_sec 20").line("settle_ms 0").line("archive_id 1"))
}

/// The user releases a file while its REMOVE is queued, which Lustre allows. The archive then holds the only
/// copy.
#[test]
fn a_remove_of_a_released_file_is_never_sent() {
    let bed = Testbed::start("saving-remove");
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..6);
    archived(&files);
    daemon.lock(1);
    files.remove(&Request::default());
    daemon.wait_known(6);
    files.part(0..4).release();
    daemon.lock(0);
    files.wait_ended();
    assert!(
        outcomes(entries_for(&files.part(0..4), "REMOVE")).iter().all(|end| *end == (Status::Failed, EBUSY))
    );
    assert!(
        outcomes(entries_for(&files.part(4..6), "REMOVE")).iter().all(|end| *end == (Status::Succeeded, 0))
    );
    assert_eq!((mover.count_steps("received", "REMOVE"), mover.copies()), (2, 4));
    for number in 0..4 {
        let read = bed.lustre().read(&files.path(number)).finish_text();
        assert_eq!(read, Ok(format!("foo.{number}\n")), "the file's data must survive");
    }
}

/// Two files are changed and archived again, one while its REMOVE is running and one while it is queued.
#[test]
fn a_file_that_is_archived_during_its_remove_can_become_dirty_again() {
    let bed = Testbed::start("saving-order");
    let daemon = Daemon::start(&bed, &Settings::new().line("max_remove 1"));
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    archived(&files);

    gate.close();
    files.part(0..1).remove(&Request::default());
    bed.wait("the first remove has begun", || mover.count_steps("begun", "REMOVE") == 1);
    files.part(1..2).remove(&Request::default());
    daemon.wait_known(2);
    for path in files.paths() {
        fs::write(path, "second version").unwrap();
    }
    bed.wait("both files are dirty", || files.states().iter().all(|state| state & HS_DIRTY != 0));
    files.archive(&Request::archive(1));
    bed.wait("the queued remove is superseded", || mover.count_steps("begun", "ARCHIVE") == 3);
    gate.open();

    bed.wait("both files are archived", || files.states() == [HS_EXISTS | ARCHIVED; 2]);
    files.wait_ended();
    assert_eq!((mover.count_steps("received", "REMOVE"), mover.copies()), (1, 2));
}

/// The file becomes archived while a mover works on an ARCHIVE, which then fails. Had the file been released too,
/// the flag `dirty` would prevent its restore.
#[test]
fn a_failed_archive_does_not_make_an_archived_file_dirty() {
    let bed = Testbed::start("saving-locked");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::closed_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::archive(1));
    bed.wait("the archive has begun", || mover.count_steps("begun", "ARCHIVE") == 1);

    let path = files.path(0);
    let marked = bed.lustre().run(&["set-state", "--set", "exists,archived", path.to_str().unwrap()]);
    assert!(marked.status.success(), "{marked:?}");
    fs::remove_dir_all(mover.archive()).unwrap();
    fs::write(mover.archive(), "not a directory").unwrap();
    gate.open();

    assert_eq!(outcomes(files.wait_ended()), [(Status::Failed, EALREADY)]);
    assert_eq!(files.states()[0] & HS_DIRTY, 0);
}

/// The MDTs restart while REMOVEs are queued. Only the resubmitted requests may reach a mover, never the
/// forgotten ones.
#[test]
fn a_remove_that_its_mdt_forgot_is_not_sent() {
    let (bed, settings) = short_timeout_bed("saving-forgotten");
    let daemon = Daemon::start(&bed, &settings);
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..4);
    archived(&files);
    daemon.lock(1);
    files.remove(&Request::default());
    daemon.wait_known(4);
    let forgotten: Vec<u64> = entries_for(&files, "REMOVE").iter().map(|entry| entry.cookie).collect();
    bed.lustre().restart_mdt(0);
    bed.lustre().restart_mdt(1);
    daemon.lock(0);
    files.wait_removed();
    daemon.wait_known(0);
    let removes: Vec<_> = mover.journal().into_iter().filter(|step| step.action == "REMOVE").collect();
    assert!(removes.iter().all(|step| !forgotten.contains(&step.cookie)), "{forgotten:?} {removes:?}");
    assert_eq!(mover.count_steps("begun", "REMOVE"), 4);
}

/// The MDTs restart while a mover removes copies, and the daemon is killed before it receives the
/// completions. The copies are gone, so no file may stay marked as archived, and no copy may be removed
/// twice.
#[test]
fn copy_removed_during_an_mdt_restart_is_not_removed_twice() {
    let (bed, settings) = short_timeout_bed("saving-gone");
    let mut daemon = Daemon::start(&bed, &settings);
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..4);
    archived(&files);
    gate.close();
    files.remove(&Request::default());
    bed.wait("all removes have begun", || mover.count_steps("begun", "REMOVE") == 4);
    daemon.kill();
    bed.lustre().restart_mdt(0);
    bed.lustre().restart_mdt(1);
    gate.open();
    bed.wait("the copies are gone", || mover.copies() == 0 && mover.count_steps("ended", "REMOVE") == 4);
    assert_eq!(files.archived(), 4, "the MDTs must still mark the files as archived");
    daemon.start_again();
    files.wait_removed();
    daemon.wait_known(0);
    assert_eq!(mover.count_steps("received", "REMOVE"), 4, "each REMOVE must be dispatched once");
    let succeeded =
        entries_for(&files, "REMOVE").into_iter().filter(|entry| entry.status == Status::Succeeded);
    assert_eq!(succeeded.count(), 4);
}

/// A restore on a mover that uses the C protocol may be permanently bound to that mover. If the mover dies,
/// the daemon fails the restore so that the reader gets an error, and resubmits it so that the data is
/// restored.
#[test]
fn a_restore_bound_to_a_dead_mover_is_requested_again() {
    let bed = Testbed::start("saving-bound");
    let daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 100"));
    let mut mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..1);
    archived(&files);
    files.release();
    mover.stop();
    bed.wait("the mover is removed", || daemon.mover_status("agent_1").is_none());
    let mut c_mover = daemon.connect();
    c_mover.ehlo("c-mover");
    c_mover.ask_for_work(1);
    let reader = bed.lustre().read(&files.path(0));
    let work = c_mover.receive();
    assert_eq!(work["hsm_action_list"]["list"].as_array().map(Vec::len), Some(1), "{work}");
    drop(c_mover);
    assert!(reader.finish_text().is_err(), "the reader must get an error instead of blocking forever");
    mover.start_again();
    files.wait_restored();
    files.wait_ended();
    assert_eq!(
        outcomes(entries_for(&files, "RESTORE")),
        [(Status::Failed, ETIMEDOUT), (Status::Succeeded, 0)]
    );
    assert_eq!(bed.lustre().read(&files.path(0)).finish_text(), Ok("foo.0\n".to_owned()));
    daemon.wait_known(0);
}

/// A mover with the preload library does not bind a restore until it completes it. If it dies, another mover
/// finishes the restore and the blocked reader gets the data.
#[test]
fn unbound_restore_of_a_dead_mover_moves_to_another() {
    let bed = Testbed::start("saving-moves");
    let settings = Settings::new().line("client_grace_ms 500").line("lease_ms 500");
    let daemon = Daemon::start(&bed, &settings);
    let mut other = MoverSettings::new(&bed, "agent_2", 2).start(&bed);
    daemon.wait_mover("agent_2");
    let files = FileSet::create(&bed, 0..2);
    archived(&files);
    other.stop();
    bed.wait("the mover is removed", || daemon.mover_status("agent_2").is_none());
    let slow = MoverSettings::new(&bed, "agent_1", 1).argument("--delay-ms=600000");
    let mut slow = slow.argument("--progress-interval=20").start(&bed);
    daemon.wait_mover("agent_1");
    files.release();
    let readers: Vec<_> = (0..2).map(|number| bed.lustre().read(&files.path(number))).collect();
    // The ledger cannot show that a restore has begun: the daemon's keepalives also count as progress.
    bed.wait("both restores have begun", || slow.count_steps("begun", "RESTORE") == 2);
    bed.wait("the MDTs have progress reports", || {
        entries_for(&files, "RESTORE").iter().all(|entry| entry.progress > 0)
    });
    slow.kill();
    other.start_again();
    for (number, reader) in (0..2).zip(readers) {
        assert_eq!(reader.finish_text(), Ok(format!("foo.{number}\n")));
    }
    files.wait_ended();
    assert_eq!(
        outcomes(entries_for(&files, "RESTORE")),
        [(Status::Succeeded, 0); 2],
        "the original requests must succeed"
    );
}

/// Since Lustre 2.14, an MDT accepts a second ARCHIVE while the first is running. By the time the second can
/// be dispatched, the file is archived. It must fail with EALREADY, because any other error would mark the
/// file dirty.
#[test]
fn second_archive_is_rechecked_before_dispatch() {
    let bed = Testbed::start("saving-twice");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::closed_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..4);
    files.archive(&Request::archive(1));
    bed.wait("the first archive of each file has begun", || mover.count_steps("begun", "ARCHIVE") == 4);
    files.archive(&Request::archive(1));
    daemon.wait_known(8);
    assert_eq!(daemon.status()["pending_archive"], Value::from(4), "the second archives must stay queued");
    gate.open();
    let entries = files.wait_ended();
    assert_eq!(entries.len(), 8);
    for number in 0..4 {
        let outcomes = outcomes(entries_for(&files.part(number..number + 1), "ARCHIVE"));
        assert_eq!(outcomes, [(Status::Succeeded, 0), (Status::Failed, EALREADY)]);
    }
    assert_eq!(mover.count_steps("received", "ARCHIVE"), 4);
    assert!(files.states().iter().all(|state| state & (ARCHIVED | HS_DIRTY) == ARCHIVED));
    daemon.wait_known(0);
}

/// The MDS resends an action list because the reply was lost. Meanwhile the REMOVE in that list has
/// completed, and the file has a new copy.
#[test]
fn remove_redelivered_after_its_completion_is_dropped() {
    let (bed, settings) = short_timeout_bed("saving-late");
    let daemon = Daemon::start(&bed, &settings);
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    // A second copytool, which archives without the daemon.
    let other = MoverSettings::new(&bed, "other", 2).without_library().archives(&[2]).own_archive(&bed);
    let other = other.start(&bed);
    bed.wait("the second copytool is registered", || bed.lustre().agents() == 2 * bed.mdts());
    let files = FileSet::create(&bed, 0..1);
    archived(&files);
    files.remove(&Request::default());
    files.wait_removed();
    files.wait_ended();
    daemon.wait_known(0);
    files.archive(&Request::archive(2));
    files.wait_archived();
    files.wait_ended();
    files.release();
    bed.lustre().redeliver();
    bed.wait("the daemon has dropped the duplicate", || {
        harness::log::has_event(&daemon.log(), "duplicate_dropped")
    });
    daemon.wait_known(0);
    assert_eq!((entries_for(&files, "REMOVE").len(), mover.count_steps("received", "REMOVE")), (1, 1));
    assert_eq!(other.copies(), 1);
    assert_eq!(bed.lustre().read(&files.path(0)).finish_text(), Ok("foo.0\n".to_owned()));
}

/// An operator's cancel has no CANCEL request on the MDT that could succeed. The requests must fail, and the
/// files must stay unchanged.
#[test]
fn queued_requests_cancelled_by_an_operator_fail() {
    let bed = Testbed::start("saving-cancel");
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..3);
    let restored = files.part(0..1);
    let removed = files.part(1..2);
    let new = files.part(2..3);
    archived(&files.part(0..2));
    restored.release();
    daemon.lock(1);
    let reader = bed.lustre().read(&files.path(0));
    removed.remove(&Request::default());
    new.archive(&Request::archive(1));
    daemon.wait_known(3);
    let before = files.states();
    let output = bed.client(&["cancel", "--all", "-y", "--wait"], "");
    assert!(output.status.success(), "{output:?}");
    assert!(reader.finish_text().is_err(), "the blocked reader must get an error");
    files.wait_ended();
    assert_eq!(outcomes(entries_for(&restored, "RESTORE")), [(Status::Failed, ECANCELED)]);
    assert_eq!(outcomes(entries_for(&removed, "REMOVE")), [(Status::Failed, ECANCELED)]);
    assert_eq!(outcomes(entries_for(&new, "ARCHIVE")), [(Status::Failed, EALREADY)]);
    assert_eq!((files.states(), mover.copies()), (before, 2));
}

/// A copytool silently drops REMOVEs, while keepalives (one per quarter of the timeout) keep them active on
/// the MDT. Once the copytool has been idle for long enough, the requests fail and their slots are freed.
#[test]
fn requests_dropped_by_a_copytool_eventually_fail() {
    let bed = Testbed::start("saving-dropped");
    let daemon = Daemon::start(&bed, &Settings::new().line("max_remove 1"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).argument("--drop-removes");
    let mover = mover.variable("COORDINATOOL_BEGIN_TIMEOUT", "50").start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..2);
    archived(&files);
    files.remove(&Request::default());
    files.wait_ended();
    assert_eq!(outcomes(entries_for(&files, "REMOVE")), [(Status::Failed, EIO); 2]);
    assert_eq!(mover.count_steps("dropped", "REMOVE"), 2);
    assert_eq!((files.archived(), mover.copies()), (2, 2));
    daemon.wait_known(0);
}

#[test]
fn a_restore_waits_while_its_mdt_has_no_ost() {
    let bed = Testbed::start("no-ost");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let settings = || MoverSettings::new(&bed, "mover", 1);
    let mut mover = settings().start(&bed);
    let files = FileSet::create(&bed, 1..2);
    files.archive(&Request::default());
    files.wait_archived();
    files.release();
    mover.stop();

    let mut refused = settings().argument("--fail").argument("34").start(&bed);
    files.restore(&Request::default());
    bed.wait("the restore is tried again", || refused.log().matches("back to the coordinator").count() >= 2);
    refused.kill();

    let _mover = settings().start(&bed);
    files.wait_restored();
    files.check_each_done_once("RESTORE");
}
