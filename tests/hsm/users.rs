//! The file commands (`ctool file restore` and the others), which users run on any client node without
//! contacting the daemon. The tests use real processes on the embedded Lustre. If they run as root, the
//! commands run as an unprivileged user.

use std::fs::{self, File, Permissions};
use std::os::fd::AsFd;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::PathBuf;
use std::process::Output;

use harness::native_mover::archive;
use harness::{Daemon, FileSet, MoverSettings, RELEASED, Request, Settings, Testbed, TestbedSettings};
use lustreapi_sys::abi::{HPS_WAITING, HS_ARCHIVED, HS_EXISTS, HUA_NONE};
use serde_json::Value;

/// The archive no longer has the file's copy.
const HS_LOST: u64 = 0x40;

/// Returns the exit code, stdout and stderr.
fn decode(output: &Output) -> (i32, String, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code().unwrap_or(-1), text(&output.stdout), text(&output.stderr))
}

fn client(bed: &Testbed, arguments: &[&str], input: &str) -> (i32, String, String) {
    decode(&bed.run_as_user("coordinatool-client", arguments, input))
}

fn list(paths: &[PathBuf], end: &str) -> String {
    paths.iter().map(|path| format!("{}{end}", path.display())).collect()
}

/// Creates released files that belong to the unprivileged user.
fn released(bed: &Testbed, count: u32) -> FileSet<'_> {
    let files = FileSet::create(bed, 0..count);
    bed.give_to_user(&files.paths());
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();
    files
}

/// Restores more files than fit into one HSM request, on both MDTs.
#[test]
fn a_job_waits_for_its_input() {
    let bed = Testbed::start("users-restore");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 120);
    let input = list(&files.paths(), "\0") + &bed.mount(0).display().to_string();
    let (code, out, errors) = client(&bed, &["restore", "--wait", "-0", "--from-file", "-"], &input);
    assert_eq!(code, 0, "{out}{errors}");
    assert!(
        out.starts_with("120 files restored (") && out.ends_with("1 skipped (not regular files)\n"),
        "{out}"
    );
    assert!(errors.contains("of 120 files restored"), "{errors}");
    files.check_contents();
    assert!(files.states().iter().all(|state| state & RELEASED == 0));
    // A second run has nothing to request or to wait for.
    let (code, out, _) = client(&bed, &["restore", "-", "--json"], &list(&files.paths(), "\r\n"));
    let out: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((code, &out["already"], &out["requested"]), (0, &120.into(), &0.into()));
    assert_eq!(client(&bed, &["wait", "--from-file", "-"], &list(&files.paths(), "\n")).0, 0);
}

/// The usual query for the layout generation needs a readable directory.
#[test]
fn a_replayed_file_is_not_released_from_an_unreadable_directory() {
    let bed = Testbed::start("users-replayed");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let replayed = FileSet::create(&bed, 0..1);
    archive(&replayed);
    bed.lustre().replay_creations();
    let ordinary = FileSet::create(&bed, 1..2);
    archive(&ordinary);

    for (files, is_releasable) in [(&replayed, false), (&ordinary, true)] {
        bed.give_to_user(&files.paths());
        let path = &files.paths()[0];
        let set_directory_mode =
            |mode| std::fs::set_permissions(path.parent().unwrap(), PermissionsExt::from_mode(mode)).unwrap();

        set_directory_mode(0o311);
        let (code, _, errors) = client(&bed, &["release", path.to_str().unwrap()], "");
        set_directory_mode(0o755);
        assert_eq!(
            (code == 0, files.states()[0] & RELEASED != 0),
            (is_releasable, is_releasable),
            "{errors}"
        );
    }
}

#[test]
fn errors_are_reported_per_file_and_other_files_continue() {
    let bed = Testbed::start("users-errors");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 4);
    let path = |number| files.path(number).display().to_string();
    bed.lustre().client().set_state(&files.path(0), HS_LOST, 0, 0).unwrap();
    let stray = bed.directory().join("not-lustre");
    fs::write(&stray, "x").unwrap();
    let missing = bed.mount(0).join("missing");
    let names = [path(0), path(1), stray.display().to_string(), missing.display().to_string(), path(3)];
    let mut arguments = vec!["restore", "--wait"];
    arguments.extend(names.iter().map(String::as_str));
    let (code, out, errors) = client(&bed, &arguments, "");
    assert_eq!(code, 1, "{out}{errors}");
    assert!(out.starts_with("2 files restored (") && out.ends_with("3 failed\n"), "{out}");
    for (path, cause) in [
        (&names[0], "is lost: its copy is missing from the archive, or may be damaged"),
        (&names[2], "is not in a Lustre file system"),
        (&names[3], "No such file or directory"),
    ] {
        assert!(errors.contains(&format!("coordinatool-client: {path}: {cause}\n")), "{errors}");
    }
    files.part(1..2).wait_restored();
    files.part(3..4).wait_restored();
}

/// By default, MDTs allow users to request only restores.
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
    } else {
        harness::skip("needs root, to run the client as another user");
    }
    bed.lustre().set_parameter("hsm.user_request_mask", "ARCHIVE RESTORE REMOVE");
    let (code, out, errors) = client(&bed, &["archive", "--wait", "-A", "1", "-D", "tag=a", "-"], &names);
    assert_eq!(code, 0, "{out}{errors}");
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    assert!(mover.journal().iter().filter(|entry| entry.step == "begun").all(|e| e.text() == "tag=a"));
    assert_eq!(client(&bed, &["release", "-"], &names), (0, "60 files released\n".into(), String::new()));
    let (code, _, errors) = client(&bed, &["remove", "-"], &names);
    assert_eq!(
        (code, errors.matches("exists only in the archive; restore it first\n").count()),
        (1, 60),
        "{errors}"
    );
    assert_eq!(client(&bed, &["restore", "--wait", "-r", "tests0", "tests1"], "").0, 0);
    let (code, out, errors) = client(&bed, &["remove", "--wait", "-r", "tests0", "tests1"], "");
    assert!(code == 0 && out.starts_with("60 files removed from the archive"), "{out}{errors}");
    files.wait_removed();
}

/// No mover does the work, so the wait times out and the requests stay queued. Then the requests are
/// cancelled.
#[test]
fn wait_ends_on_timeout_or_when_the_request_is_gone() {
    let bed = TestbedSettings::new("users-timeout").start();
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 3);
    drop(mover);
    daemon.lock(1);
    let names = list(&files.paths(), "\n");
    let (code, out, errors) = client(&bed, &["restore", "--timeout", "1s", "-"], &names);
    assert_eq!(code, 124, "{out}{errors}");
    assert!(out.ends_with("3 still in progress\n"), "{out}");
    daemon.wait_known(3);
    // A caller with access to the daemon also gets the reason for the delay.
    let (code, _, errors) = {
        let names: Vec<String> = files.paths().iter().map(|path| path.display().to_string()).collect();
        let mut arguments = vec!["wait", "--timeout", "1s"];
        arguments.extend(names.iter().map(String::as_str));
        decode(&bed.client_with_lustre(&arguments, ""))
    };
    assert!(code == 124 && errors.contains("blocked: "), "{code}: {errors}");
    files.cancel();
    let (code, _, errors) = client(&bed, &["wait", "-"], &names);
    assert_eq!(
        (code, errors.matches("no request was submitted, or the request failed").count()),
        (1, 3),
        "{errors}"
    );
}

/// The MDTs' coordinators are stopped temporarily.
#[test]
fn a_stopped_coordinator_is_waited_for() {
    let bed = Testbed::start("users-disabled");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 4);
    let names = list(&files.paths(), "\n");
    bed.lustre().set_parameter("hsm_control", "shutdown");
    bed.wait("the daemon logs that the coordinator of each MDT is stopped", || {
        harness::log::events(&daemon.log(), "coordinator_stopped").len() >= bed.mdts()
    });
    let (code, _, errors) = client(&bed, &["restore", "-"], &names);
    assert_eq!((code, errors.matches("stopped or still starting").count()), (1, 4), "{errors}");

    let rejected_requests = || {
        let calls = bed.lustre().client().calls().unwrap();
        calls.iter().filter(|call| call.name == "REQUEST" && call.result != 0).count()
    };
    let rejected_before = rejected_requests();
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| client(&bed, &["restore", "--wait", "-"], &names));
        bed.wait("an MDT has rejected the command", || rejected_requests() > rejected_before);
        bed.lustre().set_parameter("hsm_control", "enabled");
        let (code, out, errors) = waiting.join().unwrap();
        assert_eq!(code, 0, "{out}{errors}");
    });
    files.check_contents();
}

/// Lustre reports a file without a request as "waiting", with the action NONE.
#[test]
fn a_wait_ends_when_the_restore_fails() {
    let bed = Testbed::start("users-failed");
    let _daemon = Daemon::start(&bed, &Settings::new().line("retry_limit 0"));
    let mut mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 1);
    assert_eq!(bed.lustre().client().action(&files.path(0)).unwrap(), (HPS_WAITING, HUA_NONE, 0, 0));
    mover.stop();
    let _failing = MoverSettings::new(&bed, "agent_2", 2).argument("--fail=5").start(&bed);
    let (code, out, errors) =
        client(&bed, &["restore", "--timeout", "60s", "-"], &list(&files.paths(), "\n"));
    assert!(code == 1 && errors.contains("the restore failed or was cancelled"), "{code}: {out}{errors}");
}

#[test]
fn a_lost_copy_is_archived_again() {
    let bed = Testbed::start("users-lost");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 2);
    let present = list(&[files.path(0)], "\n");
    let gone = list(&[files.path(1)], "\n");
    assert_eq!(client(&bed, &["restore", "--wait", "-"], &present).0, 0);
    files.wait_ended();
    for copy in fs::read_dir(mover.archive()).unwrap() {
        fs::remove_file(copy.unwrap().path()).unwrap();
    }
    for path in files.paths() {
        bed.lustre().client().set_state(&path, HS_LOST, 0, 0).unwrap();
    }
    if rustix::process::geteuid().is_root() {
        let before = files.states();
        let (code, _, errors) = client(&bed, &["archive", "-"], &present);
        assert!(code == 1 && errors.contains("user_request_mask"), "{errors}");
        assert_eq!(files.states(), before, "a rejected request must leave the file clean");
    } else {
        harness::skip("needs root, to run the client as another user");
    }
    bed.lustre().set_parameter("hsm.user_request_mask", "ARCHIVE RESTORE");
    let (code, out, errors) = client(&bed, &["archive", "--wait", "-"], &present);
    assert!(code == 0 && out.starts_with("1 file archived"), "{out}{errors}");
    assert_eq!((files.states()[0], mover.copies()), (HS_EXISTS | HS_ARCHIVED, 1));
    let (code, _, errors) = client(&bed, &["archive", "--wait", "-"], &gone);
    assert!(code == 1 && errors.contains("Lustre has no data to archive again"), "{errors}");
}

/// `lfs mirror extend` changes the data version of a file without marking it dirty.
#[test]
fn a_changed_data_version_needs_a_forced_archive() {
    let bed = Testbed::start("users-force");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    bed.lustre().set_parameter("hsm.user_request_mask", "ARCHIVE RESTORE");
    let files = FileSet::create(&bed, 0..1);
    bed.give_to_user(&files.paths());
    let names = list(&files.paths(), "\n");
    assert_eq!(client(&bed, &["archive", "--wait", "-"], &names).0, 0);
    let other_version = [u64::MAX.to_ne_bytes(), [0; 8]].concat();
    let file = File::open(files.path(0)).unwrap();
    let set_version = lustre_sim::protocol::ioctl::DATA_VERSION_SET;
    bed.lustre()
        .client()
        .ioctl("set the archived version", set_version, &other_version, file.as_fd())
        .unwrap();
    drop(file);

    let (code, _, errors) = client(&bed, &["release", "-"], &names);
    assert!(
        code == 1 && errors.contains("data version changed") && errors.contains("archive --force"),
        "{errors}"
    );
    let (code, out, errors) = client(&bed, &["archive", "--force", "--wait", "-"], &names);
    assert!(code == 0 && out.starts_with("1 file archived"), "{out}{errors}");
    assert_eq!(client(&bed, &["release", "-"], &names).1, "1 file released\n");
    let (code, _, errors) = client(&bed, &["archive", "--force", "-"], &names);
    assert!(code == 1 && errors.contains("is released: restore it"), "{errors}");

    // While the MDT rejects the request, the old copy must not count as the result.
    assert_eq!(client(&bed, &["restore", "--wait", "-"], &names).0, 0);
    bed.lustre().set_parameter("hsm_control", "shutdown");
    let (code, out, errors) = client(&bed, &["archive", "--force", "--timeout", "1s", "-"], &names);
    assert_eq!(code, 124, "{out}{errors}");
}

/// The copytool bypasses the daemon, so only the command line can detect the truncation.
#[test]
fn a_truncated_restore_fails() {
    let bed = Testbed::start("users-truncated");
    let mover = MoverSettings::new(&bed, "agent_1", 1).without_library().start(&bed);
    let files = released(&bed, 1);
    let size = fs::metadata(files.path(0)).unwrap().len();
    let copy = fs::read_dir(mover.archive()).unwrap().next().unwrap().unwrap().path();
    File::options().write(true).open(copy).unwrap().set_len(1).unwrap();
    let (code, out, errors) = client(&bed, &["restore", "--wait", "-"], &list(&files.paths(), "\n"));
    assert!(code == 1 && out.starts_with("0 files restored"), "{out}{errors}");
    assert!(
        errors.contains(&format!(
            "was restored with 1 bytes, but its size before the restore was {size} bytes"
        )),
        "{errors}"
    );
}

#[test]
fn directories_in_a_list_are_searched_with_r() {
    let bed = Testbed::start("users-directories");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 4);
    let (code, out, errors) = client(&bed, &["restore", "--wait", "-"], "tests0\ntests1\n");
    assert!(code == 0 && out.starts_with("0 files restored"), "{out}{errors}");
    assert!(errors.contains("skipped 2 directories, such as tests0; pass -r"), "{errors}");
    let input = format!("tests0\ntests1\n{}", list(&[files.path(0)], "\n"));
    let (code, out, errors) = client(&bed, &["restore", "--wait", "-r", "-"], &input);
    assert!(code == 0 && out.starts_with("4 files restored") && !out.contains("skipped"), "{out}{errors}");
    files.check_contents();
}

#[test]
fn the_owner_restores_a_write_only_file() {
    let bed = Testbed::start("users-write-only");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 1);
    fs::set_permissions(files.path(0), Permissions::from_mode(0o200)).unwrap();
    // Without root, the embedded Lustre itself could not open the file.
    let wait: &[&str] = if rustix::process::geteuid().is_root() { &["--wait"] } else { &[] };
    let (code, out, errors) = client(&bed, &[&["restore", "-"], wait].concat(), &list(&files.paths(), "\n"));
    assert!(code == 0 && out.contains("1 file"), "{out}{errors}");
}

#[test]
fn file_lists_in_common_formats_are_read() {
    let bed = Testbed::start("users-lists");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = released(&bed, 5);
    let path = |number| files.path(number).display().to_string();
    symlink("nowhere", bed.mount(0).join("dangling")).unwrap();
    let input = format!(
        "  {} \r\n\t\n\"{}\"\n{}: (0x0000000d) released exists archived, archive_id:1\ndangling\n    \
         file,   1.00 MB,  alice,  {}\n",
        path(0),
        path(1),
        path(2),
        path(3)
    );
    let (code, out, errors) = client(&bed, &["restore", "--wait", "-"], &input);
    assert!(code == 0 && out.starts_with("4 files restored"), "{out}{errors}");
    assert!(errors.contains("dangling: skipped: is a dangling symbolic link to nowhere"), "{errors}");
    assert_eq!(client(&bed, &["restore", "dangling"], "").0, 1);

    let (code, _, errors) = client(&bed, &["restore", "-"], &format!("\n4\t{}\n", path(4)));
    assert!(
        code == 1 && errors.contains("other text") && errors.contains("(line 2 of standard input)"),
        "{errors}"
    );
    let (code, _, errors) = client(&bed, &["restore", "-"], &format!("{} \0#gone\0", path(4)));
    assert!(code == 1 && errors.contains(&format!("\"{} \": No such file", path(4))), "{errors}");
    assert!(errors.contains("#gone: No such file"), "{errors}");

    let fid = &files.fids()[4];
    let (code, _, errors) = client(&bed, &["restore", "--fs", "other", fid], "");
    assert!(code == 1 && errors.contains("`other` is not mounted"), "{errors}");
    let fsname = bed.lustre().client().fsname().unwrap();
    if rustix::process::geteuid().is_root() {
        let (code, _, errors) = client(&bed, &["restore", "--fs", &fsname, fid], "");
        assert!(code == 1 && errors.contains("use paths, or run the command as root"), "{errors}");
        // Gives the user the access that root has.
        fs::set_permissions(bed.mount(0).join(".lustre/fid"), Permissions::from_mode(0o711)).unwrap();
    } else {
        harness::skip("needs root, to run the client as another user");
    }
    let (code, out, errors) = client(&bed, &["restore", "--wait", "--fs", &fsname, "-"], fid);
    assert!(code == 0 && out.starts_with("1 file restored"), "{out}{errors}");
    files.check_contents();
}
