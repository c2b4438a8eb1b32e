//! Requests that are cancelled, or whose mover stops or loses its lease.

use std::fs;

use harness::ledger::Status;
use harness::{Daemon, FileSet, Mover, Request, Settings, Signal, Testbed, copies};

use super::{archive, native, wait_alert_about};

/// A slow mover needs 17 minutes for this.
const FILE_BYTES: usize = 1 << 20;

/// Counts the files of copies, including staged ones.
fn stored_files(mover: &Mover<'_>) -> usize {
    let marker = mover.archive().join(".coordinatool").read_dir().unwrap();
    let marker_files = marker.filter(|entry| entry.as_ref().unwrap().path().is_file()).count();
    copies(mover.archive()) - marker_files
}

fn slow_mover(bed: &Testbed) -> Mover<'_> {
    native(bed, "slow").argument("--bandwidth=1K").argument("--update-interval=1").start(bed)
}

fn large_file(bed: &Testbed) -> FileSet<'_> {
    let files = FileSet::create(bed, 0..1);
    fs::write(files.path(0), vec![7; FILE_BYTES]).unwrap();
    files
}

fn wait_progress(bed: &Testbed, files: &FileSet<'_>) {
    bed.wait("the MDT has progress reports", || {
        files.entries().iter().any(|entry| !entry.has_ended() && entry.progress >= 2)
    });
}

#[test]
fn cancels_of_operators_and_users_stop_a_copy_and_leave_no_file() {
    let bed = Testbed::start("native-cancel");
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = slow_mover(&bed);
    let files = large_file(&bed);
    files.archive(&Request::default());
    wait_progress(&bed, &files);
    assert!(bed.client(&["request", "cancel", "--all", "-y"], "").status.success());
    assert_eq!(files.wait_ended()[0].status, Status::Failed);

    files.archive(&Request::default());
    wait_progress(&bed, &files);
    files.cancel();
    assert_eq!(files.wait_ended()[1].status, Status::Cancelled);
    daemon.wait_known(0);
    assert_eq!((files.archived(), stored_files(&mover)), (0, 0));
}

#[test]
fn a_stopped_mover_returns_its_restore_without_failing_the_reader() {
    let bed = Testbed::start("native-stop");
    let _daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 3600000"));
    let mut fast = native(&bed, "fast").start(&bed);
    let files = large_file(&bed);
    archive(&files);
    files.release();
    fast.stop();
    let mut slow = slow_mover(&bed);
    let reader = bed.lustre().read(&files.path(0));
    wait_progress(&bed, &files);
    assert!(slow.stop().success());
    fast.start_again();
    assert!(reader.finish().unwrap() == vec![7; FILE_BYTES]);
    files.check_each_done_once("RESTORE");
}

#[test]
fn a_large_copy_continues_after_its_mover_was_stopped_or_killed() {
    // A segment of a copy has 1,024 chunks.
    const SEGMENT_BYTES: usize = 4 << 20;
    let bed = Testbed::start("native-continue");
    let _daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 3000"));
    let mut mover = native(&bed, "mover").argument("--chunk-size=4K").argument("--bandwidth=2M").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    let content: Vec<u8> = (0..SEGMENT_BYTES * 7 / 2).map(|index| (index % 251) as u8).collect();
    fs::write(files.path(0), &content).unwrap();
    files.archive(&Request::default());

    let marker = mover.archive().join(".coordinatool");
    let wait_for_segments = |count: usize| {
        bed.wait("the segments are durable", || {
            let directories =
                marker.read_dir().unwrap().filter_map(|entry| entry.unwrap().path().read_dir().ok());
            let paths = directories.flatten().map(|entry| entry.unwrap().path());
            let mut checkpoints = paths.filter(|path| path.extension() == Some("checkpoint".as_ref()));
            let durable_bytes = |path| fs::read_to_string(path).ok()?.split(' ').nth(4)?.parse().ok();
            checkpoints.any(|path| durable_bytes(path) >= Some(count * SEGMENT_BYTES))
        });
    };
    wait_for_segments(1);
    assert!(mover.stop().success());
    mover.start_again();
    wait_for_segments(2);
    mover.kill();
    mover.start_again();
    files.wait_archived();

    assert_eq!(mover.log().matches("continuing the copy").count(), 2);
    files.release();
    assert!(bed.lustre().read(&files.path(0)).finish().unwrap() == content);
}

#[test]
fn a_frozen_mover_raises_an_alert_and_loses_its_restore() {
    let bed = Testbed::start("native-frozen");
    let _daemon = Daemon::start(&bed, &Settings::new().line("lease_ms 2000").line("client_grace_ms 3600000"));
    let mut fast = native(&bed, "fast").start(&bed);
    let files = large_file(&bed);
    archive(&files);
    files.release();
    fast.stop();
    let mut slow = slow_mover(&bed);
    let reader = bed.lustre().read(&files.path(0));
    wait_progress(&bed, &files);

    slow.freeze();
    fast.start_again();
    assert!(reader.finish().unwrap() == vec![7; FILE_BYTES]);
    wait_alert_about(&bed, "mover_unresponsive", "slow");

    slow.signal(Signal::CONT);
    bed.wait("the alert has cleared", || bed.alerts("mover_unresponsive").is_empty());
    files.check_each_done_once("RESTORE");
}

#[test]
fn a_mover_without_a_lease_stops_and_reports_nothing_to_the_mdt() {
    let bed = Testbed::start("native-lease");
    let mut daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 3000"));
    let mut slow = slow_mover(&bed);
    let files = large_file(&bed);
    files.archive(&Request::default());
    wait_progress(&bed, &files);
    daemon.freeze();
    bed.wait("the mover gives up", || slow.log().contains("returned=ARCHIVE"));
    slow.kill();
    daemon.signal(Signal::CONT);
    let _fast = native(&bed, "fast").start(&bed);
    files.wait_archived();
    files.check_each_done_once("ARCHIVE");
}

#[test]
fn a_file_that_changes_during_its_archive_gets_no_copy() {
    let bed = Testbed::start("native-changed");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let options = ["--bandwidth=200K", "--update-interval=1", "--abort-on-error"];
    let mut mover =
        options.iter().fold(native(&bed, "a"), |mover, option| mover.argument(option)).start(&bed);
    let files = large_file(&bed);
    files.archive(&Request::default());
    wait_progress(&bed, &files);
    fs::write(files.path(0), vec![8; FILE_BYTES]).unwrap();
    assert_eq!(i32::from(files.wait_ended()[0].errno()), libc::EBUSY);
    assert_eq!((mover.wait_end().code(), stored_files(&mover)), (Some(1), 0));
}
