//! End-to-end tests of unmodified copytools under the `LD_PRELOAD` library, with the daemon and the embedded
//! Lustre. They reproduce behaviors of lhsmtool_posix, lhsmtool_phobos, lhsmtool_cmd and lemur.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write as _;
use std::process::Command;

use harness::ledger::Status;
use harness::{
    Control, Daemon, Faults, FileSet, Gate, Mover, MoverSettings, RELEASED, Request, Settings, Signal, Step,
    Testbed, TestbedSettings,
};

fn steps<'a>(journal: &'a [Step], step: &str, action: &str) -> Vec<&'a Step> {
    journal.iter().filter(|entry| entry.step == step && entry.action == action).collect()
}

/// Archives, releases, restores (explicitly and by reading) and removes files. Each request must succeed
/// exactly once.
fn check_all_actions(bed: &Testbed, settings: &Settings, mover: impl Fn(MoverSettings) -> MoverSettings) {
    let daemon = Daemon::start(bed, settings);
    let mut mover = mover(MoverSettings::new(bed, "agent_1", 1)).start(bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(bed, 0..24);
    files.archive(&Request::data("tag=foo"));
    files.wait_archived();
    files.wait_ended();
    files.release();
    let readers: Vec<_> = (20..24).map(|number| bed.lustre().read(&files.path(number))).collect();
    files.part(0..20).restore(&Request::default());
    for (number, reader) in (20..24).zip(readers) {
        assert_eq!(reader.finish_text(), Ok(format!("foo.{number}\n")), "a blocked reader gets the data");
    }
    files.wait_restored();
    files.wait_ended();
    files.remove(&Request::default());
    files.wait_removed();
    files.wait_ended();
    for action in ["ARCHIVE", "RESTORE", "REMOVE"] {
        files.check_each_done_once(action);
    }
    daemon.wait_known(0);
    if mover.is_running() {
        mover.stop();
    }
}

/// One thread for each item, like lhsmtool_posix and lhsmtool_phobos.
#[test]
fn copytool_with_a_thread_per_item() {
    let bed = Testbed::start("threads");
    check_all_actions(&bed, &Settings::new(), |mover| mover.argument("--threads").argument("32"));
}

/// A single thread, which requests work only between items.
#[test]
fn single_threaded_copytool() {
    let bed = Testbed::start("single");
    check_all_actions(&bed, &Settings::new(), |mover| mover.argument("--threads").argument("1"));
}

/// Actions complete in forked children, whose memory the registered process cannot see.
#[test]
fn copytool_completes_actions_in_forked_children() {
    let bed = Testbed::start("fork");
    check_all_actions(&bed, &Settings::three_at_a_time(), |mover| mover.argument("--fork-per-action"));
}

/// Like lemur, the copytool registers as non-blocking, polls the descriptor from `llapi_hsm_copytool_get_fd`
/// edge-triggered, and receives until EAGAIN.
///
/// The C library fails `get_fd` with EINVAL, so lemur cannot run under it.
#[test]
fn polled_and_non_blocking() {
    let bed = Testbed::start("nonblock");
    check_all_actions(&bed, &Settings::three_at_a_time(), |mover| mover.argument("--nonblock"));
}

/// lemur parses the request data as JSON and needs its exact length, which copytools get if they register as
/// non-blocking. For other copytools the data is padded to a multiple of 8 bytes with at least one zero, as
/// in the C library.
#[test]
fn data_is_padded_only_for_blocking_copytools() {
    let bed = Testbed::start("hai-len");
    let daemon = Daemon::start(&bed, &Settings::new());
    let exact = MoverSettings::new(&bed, "exact", 1).archives(&[1]).argument("--nonblock").start(&bed);
    let padded = MoverSettings::new(&bed, "padded", 2).archives(&[2]).start(&bed);
    daemon.wait_mover("exact");
    daemon.wait_mover("padded");
    let data = ["", "1", "1234567", "12345678", "123456789"];
    let files = FileSet::create(&bed, 0..10);
    for (number, data) in (0..).zip(data) {
        files.part(number..number + 1).archive(&Request { archive_id: Some(1), data: data.into() });
        files.part(number + 5..number + 6).archive(&Request { archive_id: Some(2), data: data.into() });
    }
    files.wait_archived();
    let lengths = |mover: &Mover<'_>| -> BTreeSet<(String, u32)> {
        steps(&mover.journal(), "received", "ARCHIVE")
            .iter()
            .map(|step| (step.text(), step.hai_len))
            .collect()
    };
    let expected = |lengths: [u32; 5]| -> BTreeSet<(String, u32)> {
        data.iter().map(|&text| text.to_owned()).zip(lengths).collect()
    };
    assert_eq!(lengths(&exact), expected([72, 73, 79, 80, 81]));
    let seen = lengths(&padded);
    for (text, length) in &seen {
        let bytes = 72 + text.len() as u32;
        assert!(length % 8 == 0 && *length >= bytes, "{text:?} has length {length}");
        assert!(text.is_empty() || *length > bytes, "{text:?} is followed by a zero: {length}");
    }
    assert_eq!(seen.len(), 5);
}

/// Like lhsmtool_cmd, the copytool acknowledges the cancel and then also completes the original request.
///
/// The C library calls `abort()` when one key is completed twice: "SIGABRT, status 134; tree.c
/// action_delete".
#[test]
fn double_acknowledgement() {
    let bed = Testbed::start("double");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::closed_for_all(&bed, "1");
    let mut mover = MoverSettings::new(&bed, "agent_1", 1)
        .behind(&gate)
        .argument("--ack-cancel")
        .argument("--no-progress")
        .start(&bed);
    let files = FileSet::create(&bed, 0..6);
    files.archive(&Request::default());
    bed.wait("all six archives have begun", || mover.count_steps("begun", "ARCHIVE") == 6);
    files.part(0..3).cancel();
    bed.wait("the cancels were acknowledged", || mover.count_steps("ended", "CANCEL") == 3);
    assert_eq!(files.archived(), 0, "a successful cancel must not mark the file as archived");
    gate.open();
    files.wait_ended();
    daemon.wait_known(0);
    daemon.wait_mover("agent_1");
    assert!(mover.is_running(), "the copytool must still be running");
    assert_eq!(files.part(3..6).archived(), 3, "the requests that were not cancelled must succeed");
    for entry in files.part(0..3).entries().iter().filter(|entry| entry.action == "ARCHIVE") {
        assert_eq!(entry.status, Status::Cancelled, "{entry:?}");
    }
    // The copytool keeps working afterwards.
    let more = FileSet::create(&bed, 10..14);
    more.archive(&Request::default());
    more.wait_archived();
}

/// Like lhsmtool_posix, the copytool never acknowledges a cancel. It gets ECANCELED at its next progress
/// report and stops.
#[test]
fn cancel_seen_at_progress() {
    let bed = Testbed::start("posix-cancel");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::closed_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1)
        .behind(&gate)
        .argument("--progress-interval")
        .argument("1")
        .start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::default());
    bed.wait("both archives have begun", || mover.count_steps("begun", "ARCHIVE") == 2);
    files.part(0..1).cancel();
    bed.wait("the mover has received the cancel", || mover.count_steps("received", "CANCEL") == 1);
    gate.open();
    files.wait_ended();
    daemon.wait_known(0);
    assert_eq!(files.archived(), 1, "the file that was not cancelled must be archived");
    let status = daemon.status();
    assert_eq!(status["done_archive"], 1, "a cancelled archive must not count as done: {status}");
}

/// Like lhsmtool_phobos, the copytool neither acknowledges a cancel nor reports progress. It eventually
/// completes the request.
#[test]
fn cancel_ignored() {
    let bed = Testbed::start("phobos-cancel");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).argument("--no-progress").start(&bed);
    let files = FileSet::create(&bed, 0..8);
    files.archive(&Request::default());
    bed.wait("three archives have begun", || mover.count_steps("begun", "ARCHIVE") == 3);
    files.cancel();
    bed.wait("the mover has received three cancels", || mover.count_steps("received", "CANCEL") == 3);
    gate.open();
    files.wait_ended();
    daemon.wait_known(0);
    assert_eq!(mover.count_steps("begun", "ARCHIVE"), 3, "cancelled queued requests must not be dispatched");
    // The mover's slots are free again.
    let more = FileSet::create(&bed, 10..16);
    more.archive(&Request::default());
    more.wait_archived();
}

/// The copytool drops an item without beginning or completing it, because the file was unlinked while the
/// request was queued. lhsmtool_posix and lhsmtool_phobos do this when `llapi_get_mdt_index_by_fid` fails.
/// The mover's slot must not leak.
#[test]
fn dropped_item_does_not_leak_its_slot() {
    let bed = Testbed::start("early");
    let mut daemon = Daemon::start(&bed, &Settings::new().line("max_restore 1").line("begin_timeout_ms 300"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).argument("--early-return-on-missing").start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files.release();
    daemon.lock(1);
    files.part(0..1).restore(&Request::default());
    daemon.wait_known(1);
    fs::remove_file(files.path(0)).unwrap();
    daemon.lock(0);
    bed.wait("the copytool has dropped the restore", || mover.count_steps("dropped", "RESTORE") >= 1);
    // The library detects that the request never began and that its file is gone, and reports this to the
    // daemon.
    let kept = files.part(1..2);
    kept.restore(&Request::default());
    kept.wait_restored();
    assert!(daemon.is_running());
}

/// A mover is killed during a copy. The next mover with the same id does the work, and no partial copy is
/// left as if it were complete.
#[test]
fn mover_killed_during_a_copy() {
    let bed = Testbed::start("killed");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "1");
    let mut mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..20);
    files.archive(&Request::default());
    bed.wait("three archives have begun", || mover.count_steps("begun", "ARCHIVE") == 3);
    for _ in 0..3 {
        let begun = mover.count_steps("begun", "ARCHIVE");
        mover.kill();
        mover.start_again();
        bed.wait("three more archives have begun", || mover.count_steps("begun", "ARCHIVE") >= begun + 3);
    }
    gate.open();
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    daemon.wait_known(0);
}

/// `lfs hsm_remove` of an unlinked file by FID has archive id 0, because the MDT no longer has the file's
/// archive id.
///
/// Such a request crashes the C server ("assert abort, then redis recovery refuses to start").
#[test]
fn remove_of_an_unlinked_file() {
    let bed = TestbedSettings::new("unlinked").parameter("remove_archive_on_last_unlink=1").start();
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    let fids = files.fids();
    assert_eq!(mover.copies(), 2);
    // Lock the daemon, so that the request stays queued and is also recovered from the store.
    daemon.lock(1);
    fs::remove_file(files.path(0)).unwrap();
    bed.lustre().remove_by_fid(&fids[0]);
    bed.wait("the daemon has the removes", || {
        let ledger = bed.lustre().ledger();
        let open =
            ledger.iter().filter(|entry| entry.action == "REMOVE" && !entry.has_ended()).count() as u64;
        open > 0 && daemon.status()["pending_remove"].as_u64() == Some(open)
    });
    daemon.wait_stored();
    daemon.crash_and_restart();
    daemon.lock(0);
    bed.wait("the copy is removed", || mover.copies() == 1);
    bed.wait("all removes have completed", || {
        bed.lustre().ledger().iter().filter(|entry| entry.action == "REMOVE").all(|entry| entry.has_ended())
    });
    assert!(daemon.is_running());
}

/// Request data that is not UTF-8 reaches the mover unchanged.
///
/// The C server drops such a request: "non-UTF-8 data: request dropped (ENOMEM)".
#[test]
fn non_utf8_data_is_preserved() {
    let bed = Testbed::start("binary");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 0..3);
    let data: [&[u8]; 3] = [b"tag=\xff\xfe", b"\x80", "tag=\u{e9}".as_bytes()];
    for (number, data) in (0..).zip(data) {
        files.part(number..number + 1).archive(&Request::data(data));
    }
    daemon.wait_known(3);
    daemon.restart();
    let mover = MoverSettings::new(&bed, "agent_1", 1).argument("--nonblock").start(&bed);
    files.wait_archived();
    let seen: BTreeSet<Vec<u8>> =
        steps(&mover.journal(), "begun", "ARCHIVE").iter().map(|step| step.bytes()).collect();
    assert_eq!(seen, data.map(<[u8]>::to_vec).into());
}

/// A file changes while it is being archived. The MDT rejects the completion with EBUSY, the mover reports
/// that in `done`, the slot is freed, and a second request archives the file.
#[test]
fn file_changed_while_archived() {
    let bed = Testbed::start("busy");
    let daemon = Daemon::start(&bed, &Settings::new().line("max_archive 1"));
    let gate = Gate::closed_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::default());
    bed.wait("the archive has begun", || mover.count_steps("begun", "ARCHIVE") == 1);
    fs::OpenOptions::new().append(true).open(files.path(0)).unwrap().write_all(b"more\n").unwrap();
    gate.open();
    let entries = files.wait_ended();
    assert_eq!((entries.len(), entries[0].status), (1, Status::Failed), "{entries:?}");
    assert_eq!(i32::from(entries[0].errno()), libc::EBUSY, "expected EBUSY: {entries:?}");
    assert_eq!(files.archived(), 0);
    daemon.wait_known(0);

    files.archive(&Request::default());
    files.wait_archived();
    let entries = files.wait_ended();
    assert_eq!(entries.iter().filter(|entry| entry.status == Status::Succeeded).count(), 1);
}

/// An MDT restarts during a restore and redelivers the request with the same cookie. The mover's completion
/// is accepted, the reader gets the data, and no request runs twice concurrently.
#[test]
fn mdt_restart_with_a_running_restore() {
    let bed = Testbed::start("mdt-restart");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::open_for_all(&bed, "1");
    let first = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..4);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files.release();

    gate.close();
    let mut readers: Vec<_> = (0..4).map(|number| bed.lustre().read(&files.path(number))).collect();
    bed.wait("three restores have begun", || first.count_steps("begun", "RESTORE") == 3);
    let delivered =
        || files.entries().iter().filter(|e| e.action == "RESTORE").map(|e| e.deliveries).sum::<usize>();
    let before = delivered();
    bed.lustre().restart_mdt(0);
    bed.lustre().restart_mdt(1);
    bed.wait("the restores were sent again", || delivered() >= before + 3);
    assert!(readers[0].is_blocked());
    gate.open();
    for (number, reader) in (0..4).zip(readers.drain(..)) {
        assert_eq!(reader.finish_text(), Ok(format!("foo.{number}\n")));
    }
    files.wait_restored();
    files.wait_ended();
    daemon.wait_known(0);
    assert!(files.states().iter().all(|state| state & RELEASED == 0));
}

/// An MDT restarts and redelivers a running restore, and then the mover dies. Another mover completes the
/// restore.
///
/// The C server drops the duplicate of a running request and then forgets the original: "request lost until
/// the MDT timeout".
#[test]
fn redelivered_restore_of_a_mover_that_dies() {
    let bed = Testbed::start("redelivery");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::open_for_all(&bed, "1");
    let mut first = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files.release();
    gate.close();
    files.restore(&Request::default());
    bed.wait("the restores have begun", || first.count_steps("begun", "RESTORE") == 2);
    bed.lustre().restart_mdt(0);
    bed.lustre().restart_mdt(1);
    bed.wait("the restores were sent again", || {
        files.entries().iter().filter(|entry| entry.action == "RESTORE").all(|entry| entry.deliveries >= 2)
    });
    let _second = MoverSettings::new(&bed, "agent_2", 2).start(&bed);
    daemon.wait_mover("agent_2");
    first.kill();
    files.wait_restored();
    files.wait_ended();
    daemon.wait_known(0);
}

/// A mover is stopped (SIGSTOP) for longer than its grace period and then continues. It keeps its running
/// archives, and another mover runs all other requests.
#[test]
fn mover_paused_beyond_its_grace_period() {
    let bed = Testbed::start("slept");
    let mut daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "1");
    let mut first = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..12);
    files.archive(&Request::default());
    bed.wait("three archives have begun", || first.count_steps("begun", "ARCHIVE") == 3);
    first.signal(Signal::STOP);
    // The restart closes the connection, and the stopped mover cannot reconnect.
    daemon.restart();
    let _second = MoverSettings::new(&bed, "agent_2", 2).start(&bed);
    bed.wait_alert("mover_unresponsive");
    daemon.wait_known(3);
    gate.open();
    first.signal(Signal::CONT);
    bed.wait("the first mover has reported its late completions", || {
        first.count_steps("ended", "ARCHIVE") == 3
    });
    files.wait_archived();
    files.wait_ended();
    daemon.wait_mover("agent_1");
    files.check_each_done_once("ARCHIVE");
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    daemon.wait_known(0);
}

/// The MDT gets no reply to an action list and sends it again, like a resent RPC. Each request still runs
/// once.
#[test]
fn duplicate_action_lists_run_once() {
    let bed = Testbed::start("twice");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let faults = Faults { deliver_twice: 1000, ..Faults::default() };
    bed.lustre().client().command(&Control::Faults(faults), &[]).expect("faults can be set");
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..40);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    bed.lustre().redeliver();
    let more = FileSet::create(&bed, 40..42);
    more.archive(&Request::default());
    more.wait_archived();
    files.check_each_done_once("ARCHIVE");
    daemon.wait_known(0);
    assert_eq!(mover.count_steps("begun", "ARCHIVE"), 42, "each request must begin once");
}

/// The copy would go to the root disk, where the next mount hides it.
#[test]
fn a_copytool_whose_archive_is_unmounted_archives_nothing() {
    if !Command::new("unshare").args(["--mount", "true"]).status().is_ok_and(|status| status.success()) {
        return harness::skip("needs a mount namespace");
    }
    let bed = Testbed::start("unmounted-archive");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let root = bed.directory().join("nas");
    fs::create_dir(&root).unwrap();
    let script = format!("mount -t tmpfs nas {} && exec \"$0\" \"$@\"", root.display());
    let prefix = ["unshare", "--mount", "sh", "-c", &script].map(String::from);
    let mover = MoverSettings::new(&bed, "agent_1", 1).root(&root).prefix(prefix.into()).start(&bed);

    let files = FileSet::create(&bed, 0..2);
    let (before, after) = (files.part(0..1), files.part(1..2));
    before.archive(&Request::default());
    before.wait_archived();

    let mut unmount = Command::new("nsenter");
    unmount.args(["--mount", "--target", &mover.process_id().to_string(), "umount", "--lazy"]).arg(&root);
    assert!(unmount.status().unwrap().success());
    after.archive(&Request::default());
    assert_eq!(after.wait_ended()[0].status, Status::Failed);
    assert_eq!((after.archived(), fs::read_dir(&root).unwrap().count()), (0, 0));
}
