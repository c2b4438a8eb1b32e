//! Root's tools, such as `rsync -X`, delete our xattrs, set them back, and copy them to another file system.

use std::fs::{self, File};
use std::path::Path;
use std::time::{Duration, SystemTime};

use harness::{Daemon, FileSet, Request, Settings, Testbed};
use rustix::fs::{XattrFlags, getxattr, listxattr, removexattr, setxattr};

use super::identity::is_root;
use super::{archive, native, wait_unavailable};

type Xattrs = Vec<(String, Vec<u8>)>;

fn our_xattrs(path: &Path) -> Xattrs {
    let mut buffer = [0; 4096];
    let length = listxattr(path, &mut buffer).unwrap();
    let names = String::from_utf8(buffer[..length].to_vec()).unwrap();

    let mut xattrs = Vec::new();
    for name in names.split('\0').filter(|name| name.starts_with("trusted.coordinatool.")) {
        let length = getxattr(path, name, &mut buffer).unwrap();
        xattrs.push((name.to_owned(), buffer[..length].to_vec()));
    }
    xattrs
}

fn replace_xattrs(path: &Path, xattrs: &Xattrs) {
    our_xattrs(path).iter().for_each(|(name, _)| removexattr(path, name).unwrap());
    xattrs.iter().for_each(|(name, value)| setxattr(path, name, value, XattrFlags::empty()).unwrap());
}

fn write(bed: &Testbed, path: &Path, data: &str, mtime: u64) {
    // The embedded Lustre notices a write by the new mtime.
    fs::write(path, data).unwrap();
    bed.lustre().hsm_states(&[path.to_owned()]);
    File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(mtime)).unwrap();
}

#[test]
fn a_reference_from_a_backup_never_brings_back_the_old_version() {
    if !is_root() {
        return;
    }
    let bed = Testbed::start("native-old-reference");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = native(&bed, "a").start(&bed);
    let read = |path: &Path| bed.lustre().read(path).finish_text();

    // The columns: whether the later version has a new mtime, whether the file was restored since it was
    // archived, and whether the evidence suffices.
    let cases = [(true, false, true), (false, false, true), (true, true, true), (false, true, false)];
    for (number, (has_new_mtime, was_restored, is_restorable)) in (0..).zip(cases) {
        let file = FileSet::create(&bed, number..number + 1);
        let path = file.path(number);
        write(&bed, &path, "first", 1000);
        archive(&file);
        let backup = our_xattrs(&path);

        write(&bed, &path, "later", if has_new_mtime { 2000 } else { 1000 });
        archive(&file);
        file.release();
        if was_restored {
            read(&path).unwrap();
            file.release();
        }
        replace_xattrs(&path, &backup);

        if !is_restorable {
            file.restore(&Request::default());
            bed.wait_alert("copy_missing");
            file.wait_ended();
            // This is the advice in the mover's error.
            replace_xattrs(&path, &Vec::new());
        }
        assert_eq!(read(&path).unwrap(), "later", "case {number}");
        assert_ne!(our_xattrs(&path), backup, "the reference was not repaired");
    }
}

/// rsync backs up an xattr as empty if a mover removes it during the backup.
#[test]
fn empty_xattrs_from_a_backup_prevent_neither_an_archive_nor_a_restore() {
    if !is_root() {
        return;
    }
    let bed = Testbed::start("native-empty-xattrs");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = native(&bed, "a").start(&bed);
    let backup = ["copy.1", "stamp"].map(|name| (format!("trusted.coordinatool.{name}"), Vec::new())).into();

    let file = FileSet::create(&bed, 0..1);
    replace_xattrs(&file.path(0), &backup);
    archive(&file);
    file.release();

    replace_xattrs(&file.path(0), &backup);
    assert_eq!(bed.lustre().read(&file.path(0)).finish_text().unwrap(), "foo.0\n");
}

#[test]
fn a_deleted_file_system_id_is_restored_from_the_archive() {
    if !is_root() {
        return;
    }
    let bed = Testbed::start("native-deleted-id");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mut mover = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archive(&files);
    files.release();

    mover.stop();
    let id_xattrs = || {
        let mut xattrs = our_xattrs(bed.mount(0));
        xattrs.retain(|(name, _)| name.starts_with("trusted.coordinatool.id"));
        xattrs
    };
    let id = id_xattrs();
    assert!(!id.is_empty());
    replace_xattrs(bed.mount(0), &Vec::new());
    mover.start_again();

    assert_eq!(bed.lustre().read(&files.path(0)).finish_text().unwrap(), "foo.0\n");
    assert_eq!(id_xattrs(), id);
}

#[test]
fn a_copy_of_the_tree_in_another_file_system_does_not_own_the_archive() {
    if !is_root() {
        return;
    }
    let old = Testbed::start("native-original-fs");
    let root = old.directory().join("shared");
    fs::create_dir(&root).unwrap();
    let old_files = FileSet::create(&old, 0..1);
    let _old_daemon = Daemon::start(&old, &Settings::new());
    let _old_mover = native(&old, "a").root(&root).start(&old);
    archive(&old_files);

    let new = Testbed::start("native-copied-fs");
    let files = FileSet::create(&new, 0..1);
    assert_eq!(files.fids(), old_files.fids());
    replace_xattrs(&files.path(0), &our_xattrs(&old_files.path(0)));
    replace_xattrs(new.mount(0), &our_xattrs(old.mount(0)));

    let _daemon = Daemon::start(&new, &Settings::new());
    let _mover = native(&new, "a").root(&root).start(&new);
    assert!(wait_unavailable(&new, "a", &root).contains("belongs to another file system"));
}
