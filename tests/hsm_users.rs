//! What users do with their own files on any node: `coordinatool-client restore` and its relatives, without a word to the daemon.
//! Real processes on the embedded Lustre, as a user without rights where the tests run as root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use std::path::PathBuf;
use std::process::Output;

use harness::{Daemon, FileSet, MoverSettings, RELEASED, Request, Settings, Testbed, TestbedSettings};
use serde_json::Value;

/// `HS_LOST`: the archive does not have the copy any more.
const HS_LOST: u64 = 0x40;

/// Exit code, standard output, standard error.
fn told(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

fn client(bed: &Testbed, arguments: &[&str], input: &str) -> (i32, String, String) {
    told(&bed.run_as_user("coordinatool-client", arguments, input))
}

fn list(paths: &[PathBuf], end: &str) -> String {
    paths.iter().map(|path| format!("{}{end}", path.display())).collect()
}

/// Files of a user whose data is in the archive only.
fn released(bed: &Testbed, count: u32) -> FileSet<'_> {
    let files = FileSet::create(bed, 0..count);
    bed.give_to_user(&files.paths());
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();
    files
}

/// More files than a request takes, on both MDTs.
#[test]
fn a_job_waits_for_its_input() {
    let bed = Testbed::start("users-restore");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 120);
    let input = list(&files.paths(), "\0") + &bed.mount(0).display().to_string();
    let (code, out, errors) = client(&bed, &["restore", "--wait", "-0", "--from-file", "-"], &input);
    assert_eq!(code, 0, "{out}{errors}");
    assert!(out.starts_with("120 files restored (") && out.ends_with("1 left out: not files\n"), "{out}");
    assert!(errors.contains("of 120 files restored"), "{errors}");
    files.check_contents();
    assert!(files.states().iter().all(|state| state & RELEASED == 0));
    // Again there is nothing to do, nor to wait for.
    let (code, out, _) = client(&bed, &["restore", "-", "--json"], &list(&files.paths(), "\r\n"));
    let out: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &out["already"], &out["requested"]), (0, &120.into(), &0.into()));
    assert_eq!(client(&bed, &["wait", "--from-file", "-"], &list(&files.paths(), "\n")).0, 0);
}

#[test]
fn what_cannot_be_is_told_and_the_others_go_on() {
    let bed = Testbed::start("users-errors");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 4);
    let path = |number| files.path(number).display().to_string();
    bed.lustre().client().set_state(&files.path(0), HS_LOST, 0, 0).unwrap();
    let stray = bed.directory().join("not-lustre");
    std::fs::write(&stray, "x").unwrap();
    let missing = bed.mount(0).join("missing");
    let names = [path(0), path(1), stray.display().to_string(), missing.display().to_string(), path(3)];
    let mut arguments = vec!["restore", "--wait"];
    arguments.extend(names.iter().map(String::as_str));
    let (code, out, errors) = client(&bed, &arguments, "");
    assert_eq!(code, 1, "{out}{errors}");
    assert!(out.starts_with("2 files restored (") && out.ends_with("3 failed\n"), "{out}");
    for (path, cause) in [
        (&names[0], "is lost: its copy is missing from the archive"),
        (&names[2], "is not in a Lustre file system"),
        (&names[3], "No such file or directory"),
    ] {
        assert!(errors.contains(&format!("coordinatool-client: {path}: {cause}\n")), "{errors}");
    }
    files.part(1..2).wait_restored();
    files.part(3..4).wait_restored();
}

/// Users may ask for restores only, unless the MDTs' parameters say more.
#[test]
fn files_are_archived_released_and_removed() {
    let bed = Testbed::start("users-archive");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..60);
    bed.give_to_user(&files.paths());
    let names = list(&files.paths(), "\n");
    let (code, _, errors) = client(&bed, &["release", "-"], &names);
    assert_eq!((code, errors.matches("is not archived\n").count()), (1, 60), "{errors}");
    if rustix::process::geteuid().is_root() {
        let (code, out, errors) = client(&bed, &["archive", "-"], &names);
        assert_eq!((code, errors.matches("user_request_mask").count()), (1, 60), "{out}{errors}");
    }
    bed.lustre().set_parameter("hsm.user_request_mask", "ARCHIVE RESTORE REMOVE");
    let (code, out, errors) = client(&bed, &["archive", "--wait", "-A", "1", "-D", "tag=a", "-"], &names);
    assert_eq!(code, 0, "{out}{errors}");
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    assert!(mover.journal().iter().filter(|entry| entry.step == "begun").all(|e| e.text() == "tag=a"));
    assert_eq!(client(&bed, &["release", "-"], &names), (0, "60 files released\n".into(), String::new()));
    let (code, _, errors) = client(&bed, &["remove", "-"], &names);
    assert_eq!((code, errors.matches("is all there is of it\n").count()), (1, 60), "{errors}");
    assert_eq!(client(&bed, &["restore", "--wait", "-r", "tests0", "tests1"], "").0, 0);
    let (code, out, errors) = client(&bed, &["remove", "--wait", "-r", "."], "");
    assert!(code == 0 && out.starts_with("60 files removed from the archive"), "{out}{errors}");
    files.wait_removed();
}

/// Nobody does the work: the time is over, and the requests stay. Then they are cancelled.
#[test]
fn a_wait_ends_after_its_time_and_when_a_request_is_gone() {
    let bed = TestbedSettings::new("users-timeout").start();
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 3);
    drop(mover);
    daemon.lock(1);
    let names = list(&files.paths(), "\n");
    let (code, out, errors) = client(&bed, &["restore", "--timeout", "1s", "-"], &names);
    assert_eq!(code, 124, "{out}{errors}");
    assert!(out.ends_with("3 still under way\n"), "{out}");
    daemon.wait_known(3);
    // Whoever may ask the daemon is told why.
    let (code, _, errors) = {
        let names: Vec<String> = files.paths().iter().map(|path| path.display().to_string()).collect();
        let mut arguments = vec!["wait", "--timeout", "1s"];
        arguments.extend(names.iter().map(String::as_str));
        told(&bed.client_with_lustre(&arguments, ""))
    };
    assert!(code == 124 && errors.contains("waits: "), "{code}: {errors}");
    files.cancel();
    let (code, _, errors) = client(&bed, &["wait", "-"], &names);
    assert_eq!((code, errors.matches("none was asked for, or it failed").count()), (1, 3), "{errors}");
}

/// An MDT's coordinator is disabled for a while.
#[test]
fn a_stopped_coordinator_is_waited_for() {
    let bed = Testbed::start("users-disabled");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 4);
    let names = list(&files.paths(), "\n");
    bed.lustre().set_parameter("hsm_control", "shutdown");
    for mdt in 0..bed.mdts() {
        let told = format!("the HSM coordinator of MDT {mdt} is stopped");
        bed.wait("the daemon notices", || daemon.log().contains(&told));
    }
    let (code, _, errors) = client(&bed, &["restore", "-"], &names);
    assert_eq!((code, errors.matches("disabled or stopping").count()), (1, 4), "{errors}");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| client(&bed, &["restore", "--wait", "-"], &names));
        bed.lustre().set_parameter("hsm_control", "enabled");
        let (code, out, errors) = waiting.join().unwrap();
        assert_eq!(code, 0, "{out}{errors}");
    });
    files.check_contents();
}
