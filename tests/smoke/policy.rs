//! The policy engine with Lustre, the daemon, the archive and the command line.

use std::fs::{self, FileTimes};
use std::time::{Duration, SystemTime};

use harness::policy::{ARCHIVE, Engine, RELEASE, archived_files, released, start_hsm};
use harness::{Daemon, FileSet, Gate, MoverSettings, Settings, Testbed, Value, copy_path};

#[test]
fn scanned_and_new_files_are_archived_with_the_id_and_hints_of_the_rule() {
    let bed = Testbed::start("policy-archive");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "mover", 1).start(&bed);
    let excluded = FileSet::create(&bed, 0..1);
    let scanned = FileSet::create(&bed, 1..5);
    let policy = "exclude: name == \"file.0\"\n\
        rules:\n  - {name: tape, action: archive, quiet: 0s, every: 1s, archive_id: 3, hints: 'tag=p{project}'}";
    let _engine = Engine::start(&bed, policy);
    scanned.wait_archived();
    for files in [scanned, FileSet::create(&bed, 5..9)] {
        files.wait_archived();
        for request in files.wait_ended() {
            assert!(request.archive_id == 3 && request.data == b"tag=p0", "{request:?}");
        }
        files.check_each_done_once("ARCHIVE");
    }
    assert!(excluded.entries().is_empty());
}

#[test]
fn a_file_whose_copy_is_missing_or_damaged_is_archived_again_instead_of_released() {
    let bed = Testbed::start("policy-missing-copy");
    let (_daemon, mover) = start_hsm(&bed);
    let files = archived_files(&bed, 3);
    let copy = copy_path(mover.archive(), &files.fids()[0]);
    fs::remove_file(&copy).unwrap();

    // Only the checksum shows this damage.
    let damaged = fs::File::options().write(true).open(copy_path(mover.archive(), &files.fids()[2])).unwrap();
    let mtime = damaged.metadata().unwrap().modified().unwrap();
    std::os::unix::fs::FileExt::write_all_at(&damaged, b"\xff", 0).unwrap();
    damaged.set_modified(mtime).unwrap();

    let mut engine = Engine::start(&bed, RELEASE);
    engine.enable("release");
    engine.run("release");
    assert_eq!(released(&files), [false, true, false]);
    engine.reload(ARCHIVE);
    bed.wait("the copy exists again", || copy.exists());
}

#[test]
fn a_killed_engine_neither_misses_nor_repeats_a_file() {
    let bed = Testbed::start("policy-kill");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::closed_for_all(&bed, "gate");
    let _mover = MoverSettings::new(&bed, "mover", 1).behind(&gate).start(&bed);
    let before = FileSet::create(&bed, 0..10);
    let mut engine = Engine::start(&bed, ARCHIVE);
    daemon.wait_known(10);
    engine.process().kill();
    let meanwhile = FileSet::create(&bed, 10..20);
    engine.spawn();
    bed.wait("a new run has selected files", || {
        let state = engine.rule("archive");
        state["last"]["end"] == "interrupted" && state["current"]["selected"]["files"].as_u64() >= Some(10)
    });
    gate.open();
    for files in [before, meanwhile] {
        files.wait_archived();
        files.wait_ended();
        files.check_each_done_once("ARCHIVE");
    }
}

#[test]
fn the_overall_status_and_the_doctor_include_the_engine() {
    let bed = Testbed::start("policy-overall-status");
    std::fs::write(bed.mount(0).join("data"), [1; 123]).unwrap();
    let _hsm = start_hsm(&bed);
    let mut engine = Engine::start(&bed, RELEASE);
    let socket = format!("--policy-socket={}", engine.socket().display());
    let status = |engine: &Engine<'_>| String::from_utf8(engine.ctool(&["status", &socket]).stdout).unwrap();
    let doctor = |engine: &Engine<'_>| -> Vec<Value> {
        let report: Value =
            serde_json::from_slice(&engine.ctool(&["doctor", "--json", &socket]).stdout).unwrap();
        let findings = report["findings"].as_array().unwrap().iter();
        let own = findings.filter(|finding| finding["check"].as_str().unwrap().starts_with("policy_"));
        own.map(|finding| finding["status"].clone()).collect()
    };
    bed.wait("the file is counted", || {
        let headline = engine.status()["headline"].take();
        headline["unarchived"]["bytes"] == 123 && headline["complete"] == true
    });
    assert!(status(&engine).contains("123 B in 1 file without a current copy"));
    assert!(engine.ctool(&["status", &socket]).status.success());
    assert_eq!(doctor(&engine), ["ok", "ok"]);

    engine.act("pause");
    engine.reload("exclde: size > 1");
    assert!(status(&engine).contains("WARNING the reload failed"));
    assert_eq!(doctor(&engine), ["warning", "warning"]);

    engine.stop();
    assert!(status(&engine).starts_with("== HSM =="));
    assert_eq!(engine.ctool(&["status", &socket]).status.code(), Some(1));
    assert_eq!(doctor(&engine), ["failed"]);
}

#[test]
fn a_deleted_file_comes_back_from_its_copy() {
    let bed = Testbed::start("smoke-undelete");
    let _hsm = start_hsm(&bed);
    let engine = Engine::start(&bed, ARCHIVE);
    let path = bed.mount(0).join("thesis");
    let found =
        |arguments: &[&str]| String::from_utf8_lossy(&engine.ctool(arguments).stdout).contains("thesis");

    fs::write(&path, "the only draft").unwrap();
    bed.wait("the index has the archived file", || found(&["find", "state == archived"]));
    fs::remove_file(&path).unwrap();
    bed.wait("the deletion is recorded", || found(&["find", "--deleted"]));

    let undelete = engine.ctool(&["undelete", path.to_str().unwrap()]);
    assert!(undelete.status.success(), "{undelete:?}");
    assert_eq!(bed.lustre().read(&path).finish_text().unwrap(), "the only draft");
}

#[test]
fn a_purge_deletes_an_idle_file_and_spares_one_that_is_read_during_the_notice() {
    let bed = Testbed::start("smoke-purge");
    let [idle, read] = ["idle", "read"].map(|name| bed.mount(0).join(name));
    let long_ago = SystemTime::now() - Duration::from_secs(40 * 86_400);
    for path in [&idle, &read] {
        fs::write(path, "data").unwrap();
        let times = FileTimes::new().set_accessed(long_ago).set_modified(long_ago);
        fs::File::open(path).unwrap().set_times(times).unwrap();
    }

    // The rule runs only on request, and its first run only announces the files.
    let rule = "name: scratch, action: purge, age: 30d, ignore_ctime: true, notice: 3s, every: 1d";
    let engine = Engine::start(&bed, &format!("rules:\n  - {{{rule}, limits: {{max_share: 100%}}}}"));
    engine.enable("scratch");
    engine.run("scratch");
    assert!(idle.exists());
    fs::read(&read).unwrap();

    bed.wait("the idle file is purged", || {
        engine.run("scratch");
        !idle.exists()
    });
    assert_eq!(fs::read_to_string(&read).unwrap(), "data");
}
