//! Conditions that must be reported to administrators unprompted: lost data, and requests that wait on an MDT
//! without reaching the daemon. The tests run the whole system on the embedded Lustre.

use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed};

/// Runs the client and returns its stdout followed by its stderr.
fn client_output(bed: &Testbed, arguments: &[&str]) -> String {
    let output = bed.client(arguments, "");
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Returns the number of failed requests that the daemon keeps.
fn failed_requests(bed: &Testbed) -> u64 {
    bed.api_status()["dead_letters"].as_u64().unwrap()
}

/// Returns the number of finished ARCHIVE attempts, but only while an archive is paused for all movers and
/// `count` requests are waiting.
fn trials_while_all_wait(bed: &Testbed, count: u64) -> Option<u64> {
    let status = bed.api_status();
    let classes = status["top"]["classes"].as_array()?;
    if status["paused"][0]["whole"] != true || classes.iter().all(|class| class["waiting"] != count) {
        return None;
    }
    status["done"]["archive"].as_u64()
}

/// A missing copy means lost data. The alert persists, even across daemon restarts, until an operator
/// acknowledges it.
#[test]
fn missing_copy_raises_the_first_alert_until_acknowledged() {
    let bed = Testbed::start("seen-missing");
    let mut daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..3);
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.part(0..2).release();
    std::fs::remove_dir_all(mover.archive()).unwrap();
    std::fs::create_dir(mover.archive()).unwrap();
    files.part(0..2).restore(&Request::default());
    bed.wait("both restores have failed", || failed_requests(&bed) == 2);
    let status = client_output(&bed, &["status"]);
    assert!(status.contains("no copy of 2 released files"), "{status}");
    let name = |number| files.path(number).file_name().unwrap().to_str().unwrap().to_owned();
    daemon.restart();
    let status = client_output(&bed, &["status"]);
    let first = status.lines().nth(1).unwrap();
    assert!(first.contains("DATA LOST") && first.contains(&name(0)) && first.contains(&name(1)), "{status}");
    assert!(daemon.log().contains("DATA LOST"));
    let letters = client_output(&bed, &["dead-letters"]);
    assert!(letters.contains("NO COPY"), "{letters}");
    client_output(&bed, &["forget", "--action", "restore"]);
    assert!(!client_output(&bed, &["status"]).contains("DATA LOST"));
}

#[test]
fn mover_without_its_archive_is_quarantined_and_fails_no_restore() {
    let bed = Testbed::start("seen-unmounted");
    let daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mut good = MoverSettings::new(&bed, "good", 1).start(&bed);
    let files = FileSet::create(&bed, 0..12);
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();
    let bad = MoverSettings::new(&bed, "bad", 2).own_archive(&bed).start(&bed);
    daemon.wait_mover("bad");

    // Otherwise the good mover can take so many requests that the bad one misses too few copies.
    good.freeze();
    files.restore(&Request::default());
    let misses = || bad.journal().iter().filter(|step| step.step == "ended").count();
    bed.wait("the bad mover has missed three copies", || misses() >= 3);
    good.signal(rustix::process::Signal::CONT);

    files.wait_restored();
    files.check_contents();
    files.wait_ended();
    files.check_each_done_once("RESTORE");
    bed.wait_alert("quarantined");
    let status = client_output(&bed, &["status"]);
    assert!(status.contains("mover bad is in quarantine"), "{status}");
    assert!(!daemon.log().contains("DATA LOST"));
}

#[test]
fn a_truncated_copy_is_not_restored_until_its_size_is_accepted() {
    let bed = Testbed::start("seen-truncated");
    let _daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    std::fs::write(files.path(0), [7; 5000]).unwrap();
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();
    let truncate = |path| std::fs::File::options().write(true).open(path).unwrap().set_len(100).unwrap();
    truncate(std::fs::read_dir(mover.archive()).unwrap().next().unwrap().unwrap().path());
    files.restore(&Request::default());
    bed.wait_alert("copy_missing");
    assert!(client_output(&bed, &["status"]).contains("DATA LOST"));
    files.wait_ended();
    assert_ne!(files.states()[0] & harness::RELEASED, 0);
    assert_eq!(std::fs::metadata(files.path(0)).unwrap().len(), 5000);
    assert!(mover.log().contains("the copy has 100 bytes, but the file had 5000"), "{}", mover.log());

    truncate(files.path(0));
    files.restore(&Request::default());
    bed.wait("the file is restored", || files.states()[0] & harness::RELEASED == 0);
    assert_eq!(std::fs::read(files.path(0)).unwrap(), [7; 100]);
    bed.wait("the alert is cleared", || bed.alerts("copy_missing").is_empty());
}

/// The archive may have been restored from a backup that has a longer version of the file.
#[test]
fn a_copy_that_is_too_long_is_not_restored() {
    let bed = Testbed::start("seen-too-long");
    let _daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();

    let copy = std::fs::read_dir(mover.archive()).unwrap().next().unwrap().unwrap().path();
    std::fs::write(copy, "an older and longer version").unwrap();
    files.restore(&Request::default());
    bed.wait_alert("copy_missing");
    files.wait_ended();
    assert_ne!(files.states()[0] & harness::RELEASED, 0);
}

/// A deleted file needs no copy.
#[test]
fn failed_restore_of_a_deleted_file_is_not_data_loss() {
    let bed = Testbed::start("seen-gone");
    let daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
    files.release();
    daemon.lock(1);
    files.restore(&Request::default());
    daemon.wait_known(1);
    std::fs::remove_dir_all(mover.archive()).unwrap();
    std::fs::create_dir(mover.archive()).unwrap();
    std::fs::remove_file(files.path(0)).unwrap();
    daemon.lock(0);
    daemon.wait_known(0);
    bed.wait("no failed request is kept", || failed_requests(&bed) == 0);
    assert!(!daemon.log().contains("DATA LOST"));
}

/// A host runs one copytool per archive, as with plain Lustre. Both use the host name as their id.
#[test]
fn mover_refused_for_a_duplicate_id_is_reported() {
    let bed = Testbed::start("seen-refused");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _first = MoverSettings::new(&bed, "host1", 1).archives(&[1]).start(&bed);
    daemon.wait_mover("host1");
    let _second = MoverSettings::new(&bed, "host1", 2).archives(&[2]).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::archive(2));
    daemon.wait_known(1);
    bed.wait_alert("refused");
    for shown in [client_output(&bed, &["status"]), client_output(&bed, &["explain", &files.fids()[0]])] {
        assert!(shown.contains("another copytool already uses the id host1"), "{shown}");
        assert!(shown.contains("COORDINATOOL_CLIENT_ID"), "{shown}");
    }
}

/// Covers the user complaint "I archive a file and nothing happens."
#[test]
fn request_waiting_on_its_mdt_is_explained() {
    let bed = Testbed::start("seen-waiting");
    let daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let files = FileSet::create(&bed, 0..3);
    bed.lustre().set_parameter("hsm_control", "disabled");
    files.part(0..1).archive(&Request::archive(1));
    let fids = files.fids();
    let why = client_output(&bed, &["explain", &fids[0]]);
    assert!(
        why.contains("ARCHIVE is waiting at its MDT") && why.contains("max_requests is reached"),
        "{why}"
    );
    assert!(client_output(&bed, &["explain", &fids[1]]).contains("has no request for this file"));
    let exit_code = |arguments: &[&str]| bed.client(arguments, "").status.code();
    assert_eq!(exit_code(&["explain", &fids[0]]), Some(0));
    assert_eq!(exit_code(&["explain", "--json", &fids[0]]), Some(0));
    assert_eq!(exit_code(&["explain", &fids[1]]), Some(3));

    let lists =
        ["hsm_control", "hsm.max_requests", "hsm.actions"].map(|name| bed.lustre().parameter_text(name));
    bed.client(&["reconcile", "-"], &lists.join("\n"));
    let why = client_output(&bed, &["explain", &fids[0]]);
    assert!(why.contains("the HSM coordinator of testfs0-MDT0000 is disabled"), "{why}");
    let status = client_output(&bed, &["status"]);
    assert!(status.contains("is disabled") && status.contains("1 request waiting at the MDTs"), "{status}");
    assert!(status.contains("ON MDT") && status.contains("MDT0000  ARCHIVE  1"), "{status}");
    let top = client_output(&bed, &["top"]);
    assert!(top.contains("MDT0000  ARCHIVE  1") && top.contains("is disabled"), "{top}");

    // The MDT has reached its `max_requests` limit.
    bed.lustre().set_parameter("hsm.max_requests", "1");
    bed.lustre().set_parameter("hsm_control", "enabled");
    daemon.wait_known(1);
    assert!(!client_output(&bed, &["status"]).contains("waiting at the MDTs"));

    // The request shows that its MDT is enabled again. The other MDT has sent none.
    let status = client_output(&bed, &["status"]);
    assert!(!status.contains("MDT0000 is disabled") && status.contains("MDT0001 is disabled"), "{status}");
    files.part(2..3).archive(&Request::archive(1));
    let lists = ["hsm_control", "hsm.max_requests"].map(|name| bed.lustre().parameter_text(name));
    bed.client(&["reconcile", "-"], &lists.join("\n"));
    let why = client_output(&bed, &["explain", &fids[2]]);
    assert!(why.contains("testfs0-MDT0000 has reached its limit of 1 active requests"), "{why}");
}

/// A full archive must not fail its whole queue. It is paused, restores continue, and no request has to be
/// resubmitted.
#[test]
fn full_archive_is_paused_and_reported() {
    let bed = Testbed::start("seen-full");
    let settings = Settings::new().line("max_archive 1").line("dead_letters 5").line("retry_backoff_ms 50");
    let mut daemon = Daemon::start(&bed, &settings);
    let mut mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let files = FileSet::create(&bed, 0..20);
    let old = files.part(0..1);
    old.archive(&Request::archive(1));
    old.wait_archived();
    files.wait_ended();
    old.release();
    mover.stop();
    let mut full = MoverSettings::new(&bed, "agent_1", 1).argument("--fail").argument("28").start(&bed);
    daemon.wait_mover("agent_1");
    files.part(1..20).archive(&Request::archive(1));

    // Each trial of the archive takes a request out of the queue for a moment, so the output counts only if
    // no trial has overlapped it.
    let status = bed.wait_for("all requests wait for the paused archive", || {
        let trials_before = trials_while_all_wait(&bed, 19)?;
        let status = client_output(&bed, &["status"]);
        (trials_while_all_wait(&bed, 19)? == trials_before).then_some(status)
    });
    for part in [
        "archive 1 has been paused for",
        "agent_1 cannot write to it",
        "No space left on device",
        "; 19 ARCHIVE requests waiting",
    ] {
        assert!(status.contains(part), "{status}");
    }
    assert!(status.contains("CRITICAL") && status.contains("ctool hsm resume 1"), "{status}");
    let why = client_output(&bed, &["explain", &files.fids()[9]]);
    assert!(why.contains("waiting: archive 1 has been paused"), "{why}");
    let top = client_output(&bed, &["top"]);
    assert!(top.contains("paused: ENOSPC"), "{top}");
    assert_eq!(client_output(&bed, &["dead-letters"]).matches("no automatic retry").count(), 0);
    daemon.restart();
    assert!(
        client_output(&bed, &["status"]).contains("archive 1 has been paused"),
        "the pause must survive a restart"
    );

    full.stop();
    let _repaired = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    // The daemon tries the archive again on the reconnected mover, so no operator has to resume it.
    files.wait_archived();
    assert!(!client_output(&bed, &["status"]).contains("has been paused"));
    let refused = client_output(&bed, &["resume", "1"]);
    assert!(refused.contains("archive 1 is not paused"), "{refused}");
}
