//! Archives that are not mounted, and the adoption of new ones.

use std::fs;

use harness::{Daemon, FileSet, Request, Settings, Testbed};

use super::{archive, native, run, wait_alert_about, wait_unavailable};

#[test]
fn a_restore_waits_for_an_unmounted_archive_while_another_archive_works() {
    let bed = Testbed::start("native-unmounted");
    let [one, two, away] = ["one", "two", "away"].map(|name| bed.directory().join(name));
    let mut settings = Settings::new();
    for (id, root) in [(1, &one), (2, &two)] {
        fs::create_dir(root).unwrap();
        settings = settings.line(format!("destination {id} {}", root.display()));
    }
    let _daemon = Daemon::start(&bed, &settings);
    let _mover = native(&bed, "a").root("").start(&bed);
    let files = FileSet::create(&bed, 0..2);
    archive(&files.part(0..1));
    files.part(0..1).release();
    fs::rename(&one, &away).unwrap();
    fs::create_dir(&one).unwrap();
    let reader = bed.lustre().read(&files.path(0));
    wait_unavailable(&bed, "a", &one);
    wait_alert_about(&bed, "no_mover", "RESTORE 1");
    files.part(1..2).archive(&Request::archive(2));
    files.part(1..2).wait_archived();
    assert!(reader.is_blocked() && bed.alerts("copy_missing").is_empty());
    // The rename fails if the mover has written anything to the empty mount point.
    fs::rename(&away, &one).unwrap();
    reader.finish().unwrap();
    files.check_contents();
}

#[test]
fn an_empty_root_of_a_used_id_is_adopted_only_on_request_even_after_a_restart() {
    let bed = Testbed::start("native-adopt");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let mut first = native(&bed, "a").start(&bed);
    let files = FileSet::create(&bed, 0..2);
    archive(&files.part(0..1));
    assert!(first.stop().success());
    daemon.wait_stored();
    daemon.crash_and_restart();

    let settings = native(&bed, "b").archives(&[1]).own_archive(&bed);
    let second = settings.start(&bed);
    files.part(1..2).archive(&Request::default());
    wait_unavailable(&bed, "b", second.archive());
    assert!(run(&bed, &settings, &["--dry-run"]).is_err());
    assert_eq!(fs::read_dir(second.archive()).unwrap().count(), 0);
    run(&bed, &settings, &["--adopt"]).unwrap();
    files.wait_archived();
    files.check_each_done_once("ARCHIVE");
}

#[test]
fn movers_that_see_different_directories_archive_nothing_until_they_see_the_same() {
    if !super::identity::is_root() {
        return;
    }
    let bed = Testbed::start("native-split");
    let [nfs, disk_a, disk_b] = ["nfs", "disk-a", "disk-b"].map(|name| bed.directory().join(name));
    [&nfs, &disk_a, &disk_b].iter().for_each(|directory| fs::create_dir(directory).unwrap());

    // The same path leads each mover to what is "mounted" in its working directory.
    let mount_point = std::path::Path::new("/proc/self/cwd/mounted");
    let mount = |host: &str, directory| {
        let link = bed.directory().join(host).join("mounted");
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(directory, link.with_extension("new")).unwrap();
        fs::rename(link.with_extension("new"), link).unwrap();
    };
    let start = |host: &str| {
        let change_directory = format!("--chdir={}", bed.directory().join(host).display());
        native(&bed, host).root("").prefix(vec!["env".into(), change_directory]).start(&bed)
    };
    mount("a", &disk_a);
    mount("b", &disk_b);
    let _daemon =
        Daemon::start(&bed, &Settings::new().line(format!("destination 1 {}", mount_point.display())));
    let _movers = [start("a"), start("b")];
    bed.wait("both movers have marked their directory", || {
        !bed.alerts("archive_unavailable").is_empty()
            && [&disk_a, &disk_b].iter().all(|root| root.join(".coordinatool/file-system-id").exists())
    });

    let files = FileSet::create(&bed, 0..4);
    files.archive(&Request::default());
    for mover in ["a", "b"] {
        wait_unavailable(&bed, mover, mount_point);
    }
    let copies = |root: &std::path::PathBuf| {
        files.fids().iter().filter(|fid| harness::copy_path(root, fid).exists()).count()
    };
    assert_eq!([&disk_a, &disk_b].map(copies), [0, 0]);

    mount("a", &nfs);
    bed.wait("the new mount is adopted", || nfs.join(".coordinatool/file-system-id").exists());
    mount("b", &nfs);
    files.wait_archived();
    bed.wait("the alerts clear", || bed.alerts("archive_unavailable").is_empty());
    assert_eq!([&nfs, &disk_a, &disk_b].map(copies), [4, 0, 0]);
}
