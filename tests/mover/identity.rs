//! The reference on a Lustre file, the trash, and the id of the file system.

use std::fs;
use std::path::Path;

use harness::{Daemon, FileSet, Request, Settings, Testbed, copies, copy_path};

use super::{archive, native, run, wait_unavailable};

/// Only root can use `trusted` xattrs.
pub(super) fn is_root() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        harness::skip("needs root");
    }
    is_root
}

/// Replaces a copy with a plain file that has its mtime, as a backup without xattrs would.
fn replace_copy(path: &Path, data: &str) {
    let mtime = path.metadata().unwrap().modified().unwrap();
    fs::remove_file(path).and_then(|()| fs::write(path, data)).unwrap();
    fs::File::open(path).unwrap().set_modified(mtime).unwrap();
}

#[test]
fn a_restore_uses_the_trash_and_rejects_other_bytes() {
    if !is_root() {
        return;
    }
    let bed = Testbed::start("native-reference");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..2);
    for version in ["first", "later"] {
        files.paths().iter().for_each(|path| fs::write(path, version).unwrap());
        archive(&files);
    }
    files.release();
    let fids = files.fids();

    // Move the copy to the trash, as a delayed remove does if it takes effect after the last archive.
    let copy = copy_path(mover.archive(), &fids[0]);
    let groups = mover.archive().join(".coordinatool/trash").read_dir().unwrap();
    let mut trashes = groups.map(|group| group.unwrap().path().join(copy.file_name().unwrap()));
    fs::rename(&copy, trashes.find(|trash| trash.exists()).unwrap().join("1_0")).unwrap();
    assert_eq!(bed.lustre().read(&files.path(0)).finish_text().unwrap(), "later");

    replace_copy(&copy_path(mover.archive(), &fids[1]), "first");
    files.part(1..2).restore(&Request::default());
    bed.wait_alert("copy_missing");
    assert_ne!(files.states()[1] & harness::RELEASED, 0);
}

#[test]
fn without_a_grace_period_a_request_deletes_the_copy_that_it_makes_obsolete() {
    let bed = Testbed::start("native-no-trash");
    let daemon = Daemon::start(&bed, &Settings::new().line("archive_trash_sec 0"));
    let mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    let trash = mover.archive().join(".coordinatool/trash");
    for version in ["first", "later"] {
        fs::write(files.path(0), version).unwrap();
        archive(&files);
        daemon.wait_known(0);
        assert_eq!(copies(&trash), 0);
    }
    assert_eq!(fs::read_to_string(copy_path(mover.archive(), &files.fids()[0])).unwrap(), "later");

    files.remove(&Request::default());
    files.wait_ended();
    daemon.wait_known(0);
    assert_eq!((trash.exists(), copies(&trash)), (true, 0));
}

#[test]
fn a_new_file_system_needs_an_administrator_to_take_over_an_archive_and_keeps_its_copies() {
    if !is_root() {
        return;
    }
    let lost = Testbed::start("native-lost-fs");
    let root = lost.directory().join("shared");
    fs::create_dir(&root).unwrap();
    let old_files = FileSet::create(&lost, 0..1);
    fs::write(old_files.path(0), "old results").unwrap();
    {
        let _daemon = Daemon::start(&lost, &Settings::new());
        let _mover = native(&lost, "a").root(&root).start(&lost);
        archive(&old_files);
    }

    let bed = Testbed::start("native-new-fs");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let settings = native(&bed, "a").root(&root);
    let files = FileSet::create(&bed, 0..1);
    assert_eq!(files.fids(), old_files.fids());
    assert!(run(&bed, &settings, &["--adopt"]).unwrap_err().contains("belongs to another file system"));

    fs::remove_file(root.join(".coordinatool/file-system-id")).unwrap();
    let _mover = settings.start(&bed);
    wait_unavailable(&bed, "a", &root);

    run(&bed, &settings, &["--adopt"]).unwrap();
    archive(&files);
    let mut path = root.join(".coordinatool/displaced");
    while path.is_dir() {
        path = path.read_dir().unwrap().map(|entry| entry.unwrap().path()).min().unwrap();
    }
    assert_eq!(fs::read_to_string(path).unwrap(), "old results");
}
