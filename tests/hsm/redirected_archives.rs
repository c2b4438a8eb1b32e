//! An administrator gives a file another archive id. A request for the former id must then neither mark the file as
//! archived, nor restore it from there.

use std::fs;

use coordinatool_mover_link::guards::MIN_COOKIE_REUSE_TIME;
use harness::native_mover::{archive, native};
use harness::{Daemon, FileSet, Gate, MoverSettings, Request, Settings, Testbed};
use lustreapi_sys::abi::{HS_EXISTS, HS_RELEASED};

fn redirect(bed: &Testbed, file: &FileSet<'_>) {
    bed.lustre().client().set_state(&file.path(0), HS_EXISTS.into(), 0, 2).unwrap();
}

fn check_is_not_archived(bed: &Testbed, daemon: &Daemon<'_>, file: &FileSet<'_>) {
    file.wait_ended();
    daemon.wait_known(0);
    assert_eq!((file.states(), file.archive_ids()), (vec![HS_EXISTS], vec![2]));
    assert!(!bed.lustre().try_release(&file.path(0)));
    assert_eq!(bed.api_status()["dead_letters"], 1);
}

#[test]
fn the_library_fails_a_request_that_was_running() {
    let bed = Testbed::start("redirect-library");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "a", 1).behind(&gate).start(&bed);
    let file = FileSet::create(&bed, 0..1);

    gate.close();
    file.archive(&Request::archive(1));
    bed.wait("the archive has begun", || mover.count_steps("begun", "ARCHIVE") == 1);
    redirect(&bed, &file);

    // The library checks a quick request only when it begins.
    std::thread::sleep(MIN_COOKIE_REUSE_TIME);
    gate.open();

    check_is_not_archived(&bed, &daemon, &file);
}

fn check_waiting_request_fails(bed: &Testbed, mover: MoverSettings) {
    let daemon = Daemon::start(bed, &Settings::new());
    let file = FileSet::create(bed, 0..1);

    file.archive(&Request::archive(1));
    daemon.wait_known(1);
    redirect(bed, &file);
    let _mover = mover.start(bed);

    check_is_not_archived(bed, &daemon, &file);
}

#[test]
fn the_library_fails_a_request_that_was_waiting() {
    let bed = Testbed::start("redirect-waiting-library");
    check_waiting_request_fails(&bed, MoverSettings::new(&bed, "a", 1));
}

#[test]
fn the_mover_fails_a_request_that_was_waiting() {
    let bed = Testbed::start("redirect-waiting");
    check_waiting_request_fails(&bed, native(&bed, "native"));
}

#[test]
fn the_mover_fails_a_request_that_was_running() {
    let bed = Testbed::start("redirect-running");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover =
        native(&bed, "native").argument("--bandwidth=1K").argument("--update-interval=1").start(&bed);
    let file = FileSet::create(&bed, 0..1);
    fs::write(file.path(0), [b'o'; 8192]).unwrap();

    file.archive(&Request::archive(1));
    bed.wait("the archive has begun", || file.entries().iter().any(|entry| entry.progress > 0));
    redirect(&bed, &file);

    check_is_not_archived(&bed, &daemon, &file);
}

fn check_restore_from_former_archive_fails(bed: &Testbed, mover: MoverSettings) {
    let daemon = Daemon::start(bed, &Settings::new());
    let _mover = mover.start(bed);
    let file = FileSet::create(bed, 0..1);
    archive(&file);
    file.release();
    redirect(bed, &file);

    file.restore(&Request::archive(1));
    file.wait_ended();
    daemon.wait_known(0);
    assert_ne!(file.states()[0] & HS_RELEASED, 0);
    assert_eq!(bed.api_status()["dead_letters"], 1);
}

#[test]
fn the_library_restores_nothing_from_the_former_archive() {
    let bed = Testbed::start("redirect-restore-library");
    check_restore_from_former_archive_fails(&bed, MoverSettings::new(&bed, "a", 1));
}

#[test]
fn the_mover_restores_nothing_from_the_former_archive() {
    let bed = Testbed::start("redirect-restore-mover");
    check_restore_from_former_archive_fails(&bed, native(&bed, "native"));
}
