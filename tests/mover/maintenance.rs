//! The modes and options that `lhsmtool_posix` also has.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::os::unix::fs::OpenOptionsExt;
use std::process::Stdio;

use harness::{Daemon, FileSet, Settings, Signal, Testbed, Value, copy_path};
use rustix::process::{Pid, kill_process};

use super::{archive, native, run};

#[test]
fn an_imported_tree_can_be_read_and_existing_files_are_not_replaced() {
    let bed = Testbed::start("native-import");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let settings = native(&bed, "a").archives(&[1]);
    let mover = settings.start(&bed);
    fs::create_dir_all(mover.archive().join("old/run")).unwrap();
    fs::write(mover.archive().join("old/run/result"), "42").unwrap();
    let target = bed.mount(0).join("new");
    let import = |source, target: &str| run(&bed, &settings, &["--import", source, target]);
    run(&bed, &settings, &["--dry-run", "--import", "old", target.to_str().unwrap()]).unwrap();
    assert!(!target.exists());

    // Create the unfinished file that a killed import leaves behind.
    fs::create_dir_all(target.join("old/run")).unwrap();
    File::options().write(true).create_new(true).mode(0o1600).open(target.join("old/run/result")).unwrap();
    assert_eq!(import("old", target.to_str().unwrap()).unwrap(), "1 imported, 0 failed\n");
    assert!(import("old", target.to_str().unwrap()).unwrap_err().contains("File exists"));
    assert!(import("../archive", target.to_str().unwrap()).unwrap_err().contains("below the archive's root"));
    assert!(import("old", bed.directory().to_str().unwrap()).unwrap_err().contains("not in the file system"));
    assert_eq!(bed.lustre().read(&target.join("old/run/result")).finish_text().unwrap(), "42");
}

#[test]
fn an_imported_copy_must_keep_its_length_but_the_file_can_be_truncated() {
    let bed = Testbed::start("native-import-length");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let settings = native(&bed, "a").archives(&[1]);
    let mover = settings.start(&bed);
    let source = mover.archive().join("old");
    fs::create_dir(&source).unwrap();
    for name in ["shortened", "extended", "intact"] {
        fs::write(source.join(name), "0123").unwrap();
    }
    run(&bed, &settings, &["--import", "old", bed.mount(0).to_str().unwrap()]).unwrap();
    let target = bed.mount(0).join("old");

    for (name, content) in [("shortened", "01"), ("extended", "012345")] {
        fs::write(source.join(name), content).unwrap();
        assert!(bed.lustre().read(&target.join(name)).finish_text().is_err(), "{name}");
    }

    // `truncate` sets the size on the MDT before it starts the restore.
    File::options().write(true).open(target.join("intact")).unwrap().set_len(3).unwrap();
    assert!(bed.lustre().read(&target.join("intact")).finish_text().unwrap().starts_with("012"));
}

#[test]
fn a_rebound_and_converted_copy_is_restored() {
    let bed = Testbed::start("native-rebind");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let settings = native(&bed, "a");
    let mut mover = settings.start(&bed);
    let files = FileSet::create(&bed, 0..2);
    fs::write(files.path(0), "old").unwrap();
    archive(&files);
    // The second file is an empty placeholder, whose reference the rebind must replace.
    fs::write(files.path(1), "").unwrap();
    archive(&files);
    let fids = files.fids();
    let rebind = || run(&bed, &settings, &["--rebind", &fids[0], &fids[1]]);
    assert!(rebind().unwrap_err().contains("is not released"), "no restore would ever read the copy");

    files.release();
    mover.stop();
    fs::remove_file(files.path(0)).unwrap();
    rebind().unwrap();
    assert!(rebind().unwrap_err().contains("has no copy"));
    let old_path = copy_path(mover.archive(), &fids[1]);
    run(&bed, &settings, &["--archive-upgrade=v1"]).unwrap();
    assert!(!old_path.exists() && copy_path(mover.archive(), &fids[1]).exists());
    let (sequence, _) = fids[1].split_once(':').unwrap();
    assert_eq!(run(&bed, &settings, &["--max-sequence"]).unwrap(), format!("max_sequence: {sequence}\n"));
    mover.start_again();
    assert_eq!(bed.lustre().read(&files.path(1)).finish_text().unwrap(), "old");
}

#[test]
fn a_background_mover_locks_its_pid_file_and_writes_events() {
    let bed = Testbed::start("native-background");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let [pid_file, fifo, root] = ["pid", "events", "archive"].map(|name| bed.directory().join(name));
    fs::create_dir_all(root).unwrap();
    let settings = native(&bed, "a")
        .argument("--daemon")
        .argument("-P")
        .argument(&pid_file)
        .argument("-f")
        .argument(&fifo);
    assert!(settings.command(&bed).stderr(Stdio::null()).status().unwrap().success());
    let events = BufReader::new(File::open(fifo).unwrap());
    assert!(run(&bed, &settings, &[]).unwrap_err().contains("another process has locked it"));
    archive(&FileSet::create(&bed, 0..1));
    let pid = fs::read_to_string(pid_file).unwrap().trim().parse().unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    let mut types: Vec<_> =
        events.lines().map(|line| line.unwrap().parse::<Value>().unwrap()["event_type"].clone()).collect();
    types.dedup();
    assert_eq!(types, ["ARCHIVE_START", "ARCHIVE_RUNNING", "ARCHIVE_FINISH", "UNREGISTER"]);
}
