//! `ctool undelete`.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, lchown, symlink};
use std::path::Path;
use std::time::{Duration, SystemTime};

use harness::Testbed;
use lustreapi_sys::abi::HS_DIRTY;
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::process::Signal;

use super::Site;

#[test]
fn a_tree_comes_back_right_after_its_deletion() {
    let bed = Testbed::start("policy-undelete");
    let site = Site::start(&bed, "");
    site.write(&[("t/a/data", "data"), ("t/a.txt", "text"), ("t/a/empty", ""), ("t/x.tmp", "excluded")]);
    fs::create_dir(site.path("t/void")).unwrap();
    symlink("a/data", site.path("t/link")).unwrap();
    fs::set_permissions(site.path("t/a"), Permissions::from_mode(0o750)).unwrap();
    File::open(site.path("t/a"))
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(1000))
        .unwrap();
    site.archive();
    fs::remove_dir_all(site.path("t")).unwrap();

    let predicted = site.json("undelete --dry-run t", 1);
    assert!(!site.path("t").exists());
    let recorded = site.json("find --deleted t/a 'type == directory'", 0);
    let report = site.run("undelete --no-wait t", 1);
    assert!(report.contains("cannot undelete t/x.tmp: the file has no archive copy"));
    assert!(report.contains("Undeleted 4 files (14 B) and 3 directories; 1 failed"));
    assert_eq!(predicted["summary"]["undeleted"]["files"], 4);
    assert_eq!(predicted["summary"]["directories"], 3);

    let directory = site.path("t/a").metadata().unwrap();
    assert_eq!(directory.mode() & 0o7777, 0o750);
    assert_eq!(recorded["mtime"], directory.mtime());
    assert_eq!(site.path("t/a").read_dir().unwrap().count(), 2);
    assert_eq!(site.path("t/link").read_link().unwrap(), Path::new("a/data"));
    assert_eq!(site.read("t/a/data"), "data");
    assert_eq!(site.read("t/a.txt"), "text");
    site.run("undelete --no-wait t/a", 3);
    site.run("copy audit", 0);
}

#[test]
fn files_come_back_under_the_present_name_of_their_directory() {
    let bed = Testbed::start("policy-undelete-renamed");
    let site = Site::start(&bed, "");
    site.write(&[
        ("draft/one", "1"),
        ("draft/stays/two", "2"),
        ("draft/goes/three", "3"),
        ("other/four", "4"),
    ]);
    site.archive();
    for name in ["draft/one", "draft/stays/two", "draft/goes/three", "other/four"] {
        fs::remove_file(site.path(name)).unwrap();
        site.wait_until_deleted(name);
    }
    fs::remove_dir(site.path("draft/goes")).unwrap();
    site.wait_until_deleted("draft/goes");
    fs::rename(site.path("draft"), site.path("final")).unwrap();

    site.run("undelete final/one", 0);
    assert!(!site.path("final/stays/two").exists());
    site.run("undelete final", 0);
    assert_eq!(
        ["final/one", "final/stays/two", "final/goes/three"].map(|name| site.read(name)),
        ["1", "2", "3"]
    );
    assert!(!site.path("draft").exists() && !site.path("other/four").exists());
}

#[test]
fn a_symbolic_link_that_a_killed_undelete_has_left_gets_its_owner() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, to give a link to another user");
    }
    let bed = Testbed::start("policy-undelete-link");
    let site = Site::start(&bed, "");
    site.write(&[("t/data", "data")]);
    symlink("data", site.path("t/link")).unwrap();
    lchown(site.path("t/link"), Some(4242), Some(4243)).unwrap();
    site.archive();
    fs::remove_file(site.path("t/link")).unwrap();
    site.wait_until_deleted("t/link");

    // Lustre creates a link with the owner of the process.
    symlink("data", site.path("t/link")).unwrap();
    site.run("policy scan --wait --timeout 2m", 0);
    site.run("undelete t", 0);
    let link = site.path("t/link").symlink_metadata().unwrap();
    assert_eq!((link.uid(), link.gid()), (4242, 4243));
}

#[test]
fn the_newest_version_comes_back_and_is_not_overwritten() {
    let bed = Testbed::start("policy-versions");
    let site = Site::start(&bed, "");
    let mut fids = Vec::new();
    for content in ["old", "newer"] {
        site.write(&[("a/b/file", content)]);
        site.archive();
        fids.push(site.fid("a/b/file"));
        fs::remove_dir_all(site.path("a")).unwrap();
    }
    assert_eq!(site.json_lines("undelete --list a/b/file", 0).len(), 2);
    assert_eq!(site.json("undelete --no-wait --since 1h a/b/file", 0)["summary"]["directories"], 2);
    assert!(site.run("undelete --no-wait a/b/file", 1).contains("the name exists"));
    bed.wait("the deletion is too old", || {
        site.output("undelete --no-wait -l --since 1s a").status.code() == Some(3)
    });
    site.run(&format!("undelete --no-wait --fid {} --to typo/old", fids[0]), 2);
    site.run(&format!("undelete --no-wait --fid {} --to a/old", fids[0]), 0);
    assert_eq!(site.read("a/b/file"), "newer");
    assert_eq!(site.read("a/old"), "old");
}

#[test]
fn a_file_that_had_replaced_a_directory_comes_back() {
    let bed = Testbed::start("policy-replaced-directory");
    let site = Site::start(&bed, "");
    site.write(&[("t/x/old", "old")]);
    site.archive();
    fs::remove_dir_all(site.path("t/x")).unwrap();
    site.wait_until_deleted("t/x");
    site.write(&[("t/x", "new")]);
    site.archive();
    fs::remove_dir_all(site.path("t")).unwrap();
    assert_eq!(site.undelete_result("t", "t/x/old")["result"], "failed");
    assert_eq!(site.read("t/x"), "new");
}

#[test]
fn a_change_just_before_the_deletion_is_reported() {
    let bed = Testbed::start("policy-late-change");
    let mut site = Site::start(&bed, "");
    site.write(&[("file", "old")]);
    site.archive();
    site.engine.process().signal(Signal::STOP);
    site.write(&[("file", "changed")]);
    bed.wait("the file is dirty", || bed.lustre().hsm_states(&[site.path("file")])[0].flags & HS_DIRTY != 0);
    fs::remove_file(site.path("file")).unwrap();
    site.engine.process().signal(Signal::CONT);
    assert_eq!(site.undelete_result("file", "file")["result"], "older_version");
    assert_eq!(site.read("file"), "old");
}

#[test]
fn files_do_not_go_to_a_directory_that_another_user_controls() {
    let bed = Testbed::start("policy-owners");
    let site = Site::start(&bed, "");
    let names = ["linked", "deleted", "renamed"];
    site.write(&[("linked/d/f", "linked"), ("deleted/d/f", "deleted"), ("renamed/d/f", "renamed")]);
    site.archive();
    for name in names {
        fs::remove_dir_all(site.path(name).join("d")).unwrap();
        site.wait_until_deleted(&format!("{name}/d"));
    }
    fs::remove_dir(site.path("deleted")).unwrap();
    fs::rename(site.path("renamed"), site.path("elsewhere")).unwrap();
    symlink("../elsewhere", site.path("linked/d")).unwrap();
    assert!(site.run("undelete linked", 1).contains("linked/d exists and is not a directory"));
    assert!(!site.path("elsewhere/f").exists());
    if rustix::process::geteuid().is_root() {
        for name in &names[1..] {
            fs::create_dir(site.path(name)).unwrap();
            chown(site.path(name), Some(4242), None).unwrap();
            assert!(site.run(&format!("undelete --no-wait {name}/d/f"), 1).contains("belongs to 4242"));
            assert!(!site.path(name).join("d").exists());
        }
    } else {
        harness::skip("needs root, to create a directory for another user");
    }
    for name in names {
        site.run(&format!("undelete --no-wait {name} --to {name}.back"), 0);
        assert_eq!(site.read(&format!("{name}.back/d/f")), name);
    }
}

#[test]
fn a_truncated_copy_is_not_passed_off_as_the_file() {
    let bed = Testbed::start("policy-truncated");
    let site = Site::start(&bed, "");
    site.write(&[("d/native", "whole"), ("d/foreign", "whole")]);
    site.archive();
    // A new file has no checksum, like a copy from lhsmtool_posix.
    fs::remove_file(site.copy_path(1, &site.fid("d/foreign"))).unwrap();
    for name in ["d/native", "d/foreign"] {
        fs::write(site.copy_path(1, &site.fid(name)), "who").unwrap();
        fs::remove_file(site.path(name)).unwrap();
    }
    let report = site.run("undelete d", 1);
    assert!(report.contains("is damaged") && report.contains("--ignore-length"));
    assert_eq!(site.path("d").read_dir().unwrap().count(), 0);
    site.run("undelete --no-wait --ignore-length d/foreign", 1);
    assert_eq!(site.read("d/foreign"), "who");
}

#[test]
fn an_outdated_or_damaged_copy_is_not_passed_off_as_the_file() {
    if !rustix::process::geteuid().is_root() {
        return harness::skip("needs root, for the xattrs `trusted.*`");
    }
    let bed = Testbed::start("policy-bad-copies");
    let site = Site::start(&bed, "");
    let names = ["outdated", "damaged", "intact", "misrecorded", "rebound"];
    site.write(&[("outdated", "first"), ("damaged", "whole"), ("intact", "whole")]);
    site.write(&[("misrecorded", "whole"), ("rebound", "\0\0\0\0\0")]);
    site.archive();
    let [outdated, damaged, intact, misrecorded, rebound] =
        names.map(|name| site.copy_path(1, &site.fid(name)));

    // The archive returns to a version of the same size.
    let backup = bed.directory().join("backup");
    fs::hard_link(&outdated, &backup).unwrap();
    site.write(&[("outdated", "later")]);
    site.run("file archive --wait outdated", 0);
    site.run("policy scan --wait --timeout 2m", 0);
    fs::rename(&backup, &outdated).unwrap();

    // A backup tool keeps the mtimes, but drops the checksum records.
    for (copy, content) in [(damaged, "wh0le"), (intact, "whole")] {
        let mtime = copy.metadata().unwrap().modified().unwrap();
        fs::write(&backup, content).unwrap();
        fs::File::open(&backup).unwrap().set_modified(mtime).unwrap();
        fs::rename(&backup, copy).unwrap();
    }

    // One digit of a recorded checksum changes.
    let mut record = [0; 128];
    let length = getxattr(&misrecorded, "user.ctool", &mut record).unwrap();
    let digit = record.iter().position(|byte| *byte == b':').unwrap() + 1;
    record[digit] = if record[digit] == b'0' { b'1' } else { b'0' };
    setxattr(&misrecorded, "user.ctool", &record[..length], XattrFlags::empty()).unwrap();

    // A rebind gives another tool's copy to a placeholder, and the index does not learn of that.
    let mtime = rebound.metadata().unwrap().mtime().cast_unsigned();
    fs::write(&backup, "other").unwrap();
    fs::File::open(&backup)
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(mtime))
        .unwrap();
    fs::rename(&backup, rebound).unwrap();

    for name in names {
        fs::remove_file(site.path(name)).unwrap();
    }
    assert_eq!(site.undelete_result("outdated", "outdated")["result"], "older_version");
    site.run("undelete --no-wait damaged", 0);
    site.run("undelete --no-wait intact", 0);
    assert_eq!(site.read("outdated"), "first");
    assert_eq!(site.read("intact"), "whole");
    assert!(bed.lustre().read(&site.path("damaged")).finish_text().is_err());

    site.run("undelete --no-wait misrecorded", 0);
    assert_eq!(site.read("misrecorded"), "whole");
    assert_eq!(site.undelete_result("--no-wait rebound", "rebound")["result"], "older_version");
    assert_eq!(site.read("rebound"), "other");
}

#[test]
fn a_killed_undelete_is_completed_by_the_next() {
    let bed = Testbed::start("policy-resume");
    let site = Site::start(&bed, "");
    let names: Vec<_> = (0..30).map(|number| format!("t/d/{number}")).collect();
    for name in &names {
        site.write(&[(name, name)]);
    }
    site.archive();
    fs::remove_dir_all(site.path("t")).unwrap();
    // Create a directory as an undelete leaves it before the directory gets its attributes.
    fs::create_dir(site.path("t")).unwrap();
    fs::set_permissions(site.path("t"), Permissions::from_mode(0o1700)).unwrap();

    let entries = || site.path("t/d").read_dir().map_or(0, Iterator::count);
    let mut first = site.command("undelete t").spawn().unwrap();
    while entries() == 0 && first.try_wait().unwrap().is_none() {
        std::thread::sleep(Duration::from_millis(1));
    }
    first.kill().unwrap();
    first.wait().unwrap();
    let second = site.output("undelete --no-wait t");
    assert!(matches!(second.status.code(), Some(0 | 3)), "{second:?}");
    assert_eq!(entries(), names.len());
    assert_eq!(site.path("t").metadata().unwrap().mode(), site.path("t/d").metadata().unwrap().mode());
    site.run("file restore --recursive --wait t", 0);
    for name in &names {
        assert_eq!(site.read(name), *name);
    }
}
