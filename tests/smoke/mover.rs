//! A released file comes back with its own bytes: round trips, damaged copies and removes with
//! `coordinatool-mover`.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt};

use harness::native_mover::{archive, native, wait_metric};
use harness::{Ask, Daemon, FileSet, RELEASED, Request, Settings, Testbed, copy_path, flip_bit};
use lustreapi_sys::abi::HS_LOST;

#[test]
fn two_movers_archive_restore_and_remove_each_file_once() {
    let bed = Testbed::start("native-cycle");
    let _daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let movers = ["a", "b"].map(|id| native(&bed, id).start(&bed));
    let files = FileSet::create(&bed, 0..30);
    archive(&files);
    let copies = || files.fids().iter().filter(|fid| copy_path(movers[0].archive(), fid).exists()).count();
    assert_eq!(copies(), 30);
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    files.check_contents();
    files.remove(&Request::default());
    files.wait_ended();
    assert_eq!((copies(), files.states()), (0, vec![0; 30]));
    for action in ["ARCHIVE", "RESTORE", "REMOVE"] {
        files.check_each_done_once(action);
    }
}

#[test]
fn the_reference_does_not_fail_the_archive_of_a_file_with_data_on_the_mdt() {
    let bed = Testbed::start("native-dom");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    bed.lustre().set_layout(&files.path(0), include_bytes!("../../fuzz/corpus/file_layout/data-on-mdt"));

    archive(&files);
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    files.check_contents();
}

#[test]
fn a_sparse_file_with_a_binary_name_keeps_its_holes_and_its_latest_content() {
    let bed = Testbed::start("native-sparse");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    let name = OsStr::from_bytes(b"caf\xe9");
    let path = bed.mount(0).join(name);
    let file = File::create(files.path(0)).unwrap();
    file.write_all_at(b"second", 1 << 30).unwrap();
    file.set_len(4 << 30).unwrap();
    drop(file);
    fs::rename(files.path(0), &path).unwrap();
    for action in [Ask::Archive, Ask::Release, Ask::Restore] {
        bed.lustre().request(action, std::slice::from_ref(&path), &Request::default());
        bed.wait("the request has completed", || bed.lustre().ledger().iter().all(|entry| entry.has_ended()));
    }
    for path in [path, mover.archive().join("shadow").join(name)] {
        let mut data = [0; 6];
        File::open(&path).unwrap().read_exact_at(&mut data, 1 << 30).unwrap();
        let stat = path.metadata().unwrap();
        assert_eq!((&data, stat.len(), stat.blocks() < 8192), (b"second", 4 << 30, true), "{path:?}");
    }
}

#[test]
fn flipped_truncated_and_deleted_copies_raise_the_lost_data_alert() {
    let bed = Testbed::start("native-damage");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..3);
    archive(&files);
    files.release();
    let copy = |number: usize| copy_path(mover.archive(), &files.fids()[number]);
    flip_bit(&copy(0));
    File::options().write(true).open(copy(1)).unwrap().set_len(1).unwrap();
    fs::remove_file(copy(2)).unwrap();
    files.restore(&Request::default());
    wait_metric(&bed, "missing_copies 3");
    let alert = bed.wait_alert("copy_missing");
    assert!(alert["text"].to_string().contains("DATA LOST: the archive has no copy of"), "{alert}");
    wait_metric(&bed, r#"mover_checksum_failures_total{mover="a"} 2"#);
    assert!(files.states().iter().all(|state| state & RELEASED != 0));
}

#[test]
fn a_restore_repairs_a_damaged_copy_from_the_second_destination() {
    let bed = Testbed::start("native-repair");
    let roots = ["first", "second"].map(|name| bed.directory().join(name));
    let mut settings = Settings::new();
    for root in &roots {
        fs::create_dir(root).unwrap();
        settings = settings.line(format!("destination 1 {}", root.display()));
    }
    let _daemon = Daemon::start(&bed, &settings);
    let _mover = native(&bed, "a").root("").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    files.release();
    let copy = copy_path(&roots[0], &files.fids()[0]);
    flip_bit(&copy);
    assert_eq!(bed.lustre().read(&files.path(0)).finish().unwrap(), fs::read(copy).unwrap());
    files.check_contents();
    wait_metric(&bed, r#"mover_repaired_copies_total{mover="a"} 1"#);
    assert!(bed.alerts("copy_missing").is_empty());
}

#[test]
fn a_remove_spares_a_file_that_was_released_after_its_dispatch() {
    let bed = Testbed::start("native-guard");
    let daemon = Daemon::start(&bed, &Settings::new());
    let mut mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    daemon.wait_known(0);
    mover.freeze();
    files.remove(&Request::default());
    wait_metric(&bed, r#"mover_inflight{mover="a",action="REMOVE"} 1"#);
    files.release();
    mover.signal(harness::Signal::CONT);
    assert_eq!(i32::from(files.wait_ended()[1].errno()), libc::EBUSY);
    bed.lustre().read(&files.path(0)).finish().unwrap();
    files.check_contents();
}

/// A remove finds no copy if an earlier mover died after deleting the copy and before reporting that.
#[test]
fn a_remove_that_finds_no_copy_prevents_a_release() {
    let bed = Testbed::start("native-lost");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    fs::remove_dir_all(copy_path(mover.archive(), &files.fids()[0]).parent().unwrap()).unwrap();
    files.remove(&Request::default());
    files.wait_ended();
    assert_ne!(files.states()[0] & HS_LOST, 0);
}
