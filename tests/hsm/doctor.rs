//! `ctool doctor` on an HSM site, with real processes on the embedded Lustre.

use std::fs;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};

use harness::s3::S3Server;
use harness::{Daemon, MoverSettings, Settings, Signal, TEST_VARIABLE, Testbed, send};
use rustix::process::{Pid, kill_process, kill_process_group};
use serde_json::Value;

/// Starts the doctor on a host that is both a client and the MDS, in a process group of its own as a shell would.
fn start(bed: &Testbed, arguments: &[&str]) -> Child {
    let mut command = Command::new(bed.programs().path("ctool"));
    command.arg("doctor").args(arguments).current_dir(bed.mount(0)).process_group(0);
    command.env("COORDINATOOL_CONF", bed.configuration()).env(TEST_VARIABLE, bed.directory());
    command.env("LD_PRELOAD", bed.liblustreapi()).env("PATH", bed.mount(0).join(".lustre/bin"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// The exit code and the text output of a run.
struct Report {
    code: Option<i32>,
    text: String,
}

impl Report {
    fn of(child: Child) -> Self {
        let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        Self { code: status.code(), text: String::from_utf8([stdout, stderr].concat()).unwrap() }
    }

    #[track_caller]
    fn assert_code(&self, code: i32) -> &Self {
        assert_eq!(self.code, Some(code), "{}", self.text);
        self
    }

    /// Asserts that a line has this status and check, and contains `detail`.
    #[track_caller]
    fn assert_line(&self, status: &str, check: &str, detail: &str) -> &Self {
        let start = format!("{status:13}{check:24} ");
        let is_match = |line: &str| line.starts_with(&start) && line.contains(detail);
        assert!(self.text.lines().any(is_match), "no line `{start}... {detail}` in:\n{}", self.text);
        self
    }
}

fn doctor(bed: &Testbed, arguments: &[&str]) -> Report {
    Report::of(start(bed, arguments))
}

/// Creates the directory `scratch` with a file of a user in it.
fn scratch_directory(bed: &Testbed) -> PathBuf {
    let directory = bed.mount(0).join("scratch");
    fs::create_dir(&directory).unwrap();
    fs::write(directory.join("precious"), "data").unwrap();
    directory
}

fn has_only_the_users_file(bed: &Testbed) -> bool {
    let directory = bed.mount(0).join("scratch");
    fs::read_dir(&directory).unwrap().count() == 1 && fs::read(directory.join("precious")).unwrap() == b"data"
}

fn wait_for_request(bed: &Testbed, action: &str) {
    let line = format!("action={action}");
    bed.wait("the request is active", || bed.lustre().parameter_text("hsm.active_requests").contains(&line));
}

#[test]
fn a_healthy_site_passes_and_is_not_changed() {
    let bed = Testbed::start("doctor-healthy");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).archives(&[1]).start(&bed);
    daemon.wait_mover("agent_1");
    doctor(&bed, &["."])
        .assert_code(0)
        .assert_line("ok", "client mount", "testfs0")
        .assert_line("ok", "hsm_control", "testfs0-MDT[0000-0001]: enabled")
        .assert_line("not checked", "hsm_control persistent", "MGS")
        .assert_line("ok", "max_requests", "1000")
        .assert_line("ok", "other copytools", "only the daemon")
        .assert_line("ok", "daemon", "testfs0")
        .assert_line("ok", "store", "embedded store")
        .assert_line("ok", "movers", "archive id 1: 1 mover available (agent_1)")
        .assert_line("not checked", "HA", "no HA manager");
    doctor(&bed, &["--strict"]).assert_code(3);
    doctor(&bed, &["--fs", "other", "."]).assert_code(2);

    let json: Value = serde_json::from_str(&doctor(&bed, &["--json"]).assert_code(0).text).unwrap();
    let control =
        json["findings"].as_array().unwrap().iter().find(|finding| finding["check"] == "hsm_control");
    let expected = serde_json::json!({
        "check": "hsm_control",
        "status": "ok",
        "subjects": ["testfs0-MDT0000", "testfs0-MDT0001"],
        "detail": "enabled",
        "fix": null,
    });
    assert_eq!(control, Some(&expected));
    assert_eq!(json["summary"]["failed"], 0);
    assert!(bed.lustre().ledger().is_empty());
}

#[test]
fn each_fault_of_a_site_is_reported() {
    let bed = Testbed::start("doctor-faults");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let _copytool = MoverSettings::new(&bed, "stray", 1).without_library().start(&bed);
    bed.wait("both copytools are registered", || bed.lustre().agents() == 2 * bed.mdts());
    bed.lustre().set_parameter("hsm.max_requests", "3");
    bed.lustre().set_parameter("hsm_control", "disabled");
    doctor(&bed, &[])
        .assert_code(1)
        .assert_line("failed", "hsm_control", "disabled")
        .assert_line("warning", "max_requests", "only 3")
        .assert_line("failed", "other copytools", "compete")
        .assert_line("failed", "movers", "no mover is connected");

    daemon.freeze();
    doctor(&bed, &["--probe-timeout", "1s"]).assert_code(1).assert_line("failed", "daemon", "no response");
    daemon.kill();
    doctor(&bed, &[])
        .assert_code(1)
        .assert_line("failed", "daemon", "cannot connect")
        .assert_line("not checked", "store", "")
        .assert_line("not checked", "movers", "");
}

/// The `lctl` of Lustre 2.15 prints nothing for the empty list of copytools.
#[test]
fn an_mdt_without_a_copytool_is_a_failure() {
    let bed = Testbed::start("doctor-no-copytool");
    bed.configure(&Settings::new());
    assert_eq!(bed.lustre().parameter_text("hsm.agents"), "");
    doctor(&bed, &["."]).assert_code(1).assert_line("failed", "other copytools", "no copytool is registered");
}

#[test]
fn a_site_without_hsm_has_no_failure() {
    let bed = Testbed::start("doctor-no-hsm");
    fs::write(bed.configuration(), "").unwrap();
    bed.lustre().set_parameter("hsm_control", "shutdown");
    doctor(&bed, &["."]).assert_code(0).assert_line("not checked", "HSM", "no MDT with HSM enabled");
    doctor(&bed, &["--only", "hsm", "."]).assert_code(1).assert_line("failed", "hsm_control", "stopped");
}

#[test]
fn a_hung_file_system_does_not_hang_the_doctor() {
    let bed = Testbed::start("doctor-hung");
    bed.configure(&Settings::new());
    scratch_directory(&bed);
    let named = |program: &str| -> Vec<Pid> {
        let name_of = |pid: &Pid| fs::read_to_string(format!("/proc/{}/comm", pid.as_raw_pid()));
        let all = harness::processes_of(bed.directory()).into_iter();
        all.filter(|pid| name_of(pid).is_ok_and(|name| name.trim_end() == program)).collect()
    };
    let signal_lustre =
        |signal| named("lustre-sim").into_iter().for_each(|pid| kill_process(pid, signal).unwrap());
    signal_lustre(Signal::STOP);
    let report = doctor(&bed, &["--probe-timeout", "1s", "--timeout", "1s", "--round-trip", "scratch"]);
    signal_lustre(Signal::CONT);
    report
        .assert_code(1)
        .assert_line("failed", "client mount", "did not respond within 1 s")
        .assert_line("not checked", "hsm_control", "lctl did not finish")
        .assert_line("failed", "round trip", "timed out")
        .assert_line("warning", "round trip cleanup", "has not finished");
    bed.wait("the doctor's child has exited", || named("ctool").is_empty());
    assert!(has_only_the_users_file(&bed));
}

#[test]
fn a_round_trip_leaves_nothing_behind() {
    let bed = Testbed::start("doctor-round-trip");
    let daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    scratch_directory(&bed);
    let report = doctor(&bed, &["--round-trip", "scratch", "--archive", "2"]);
    report.assert_code(0).assert_line("ok", "round trip", "(archive id 2)");
    assert!(!report.text.contains("cleanup"), "{}", report.text);
    assert_eq!(bed.lustre().ledger().len(), 3, "one archive, one restore and one remove");
    assert!(has_only_the_users_file(&bed));
    assert_eq!(mover.copies(), 0);

    let outside = bed.directory().join("outside");
    fs::create_dir(&outside).unwrap();
    doctor(&bed, &["--round-trip", outside.to_str().unwrap()]).assert_code(1).assert_line(
        "failed",
        "round trip",
        "cannot create the scratch file",
    );
    assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
}

#[test]
fn a_round_trip_without_a_mover_times_out_and_cancels_its_request() {
    let bed = Testbed::start("doctor-timeout");
    let _daemon = Daemon::start(&bed, &Settings::new());
    scratch_directory(&bed);
    doctor(&bed, &["--round-trip", "scratch", "--timeout", "3s"]).assert_code(1).assert_line(
        "failed",
        "round trip",
        "cannot archive the scratch file: the round trip timed out",
    );
    assert!(has_only_the_users_file(&bed));
    bed.wait("the request is cancelled", || bed.lustre().no_active_requests());
}

#[test]
fn a_damaged_archive_copy_fails_the_comparison_and_is_removed() {
    let bed = Testbed::start("doctor-damaged");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let archiver =
        MoverSettings::new(&bed, "archiver", 1).variable("COORDINATOOL_MAX_RESTORE", "0").start(&bed);
    scratch_directory(&bed);
    let child = start(&bed, &["--round-trip", "scratch"]);
    wait_for_request(&bed, "RESTORE");
    for copy in fs::read_dir(archiver.archive()).unwrap() {
        let path = copy.unwrap().path();
        fs::write(&path, vec![0; fs::read(&path).unwrap().len()]).unwrap();
    }
    let _restorer = MoverSettings::new(&bed, "restorer", 2).start(&bed);
    Report::of(child).assert_code(1).assert_line("failed", "round trip", "cannot verify the restored data");
    assert!(has_only_the_users_file(&bed));
    bed.wait("the copy is removed", || archiver.copies() == 0);
}

/// The file is released at that moment, so its copy can only be removed after the file is deleted.
#[test]
fn a_signal_during_the_restore_still_removes_the_file_and_its_copy() {
    let bed = Testbed::start("doctor-signal");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let mover = MoverSettings::new(&bed, "archiver", 1).variable("COORDINATOOL_MAX_RESTORE", "0").start(&bed);
    scratch_directory(&bed);

    let child = start(&bed, &["--round-trip", "scratch"]);
    wait_for_request(&bed, "RESTORE");
    assert_eq!(mover.copies(), 1);
    // A terminal sends Ctrl-C to the whole process group.
    kill_process_group(Pid::from_child(&child), Signal::INT).unwrap();
    Report::of(child).assert_code(130).assert_line("not checked", "round trip", "interrupted");
    assert!(has_only_the_users_file(&bed));
    bed.wait("the copy is removed", || mover.copies() == 0 && bed.lustre().no_active_requests());

    let child = start(&bed, &["--round-trip", "scratch"]);
    wait_for_request(&bed, "RESTORE");
    send(&child, Signal::KILL);
    assert_eq!(Report::of(child).code, None);
    bed.wait("the child has cleaned up", || has_only_the_users_file(&bed) && mover.copies() == 0);
}

#[test]
fn a_file_that_replaces_the_scratch_file_is_not_touched() {
    let bed = Testbed::start("doctor-replaced");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let directory = scratch_directory(&bed);
    let child = start(&bed, &["--round-trip", "scratch"]);
    wait_for_request(&bed, "ARCHIVE");
    let mut paths = fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path());
    let scratch_file = paths.find(|path| !path.ends_with("precious")).unwrap();
    fs::rename(directory.join("precious"), &scratch_file).unwrap();
    Report::of(child).assert_code(1).assert_line("failed", "round trip", "another file has replaced");
    assert_eq!(fs::read(scratch_file).unwrap(), b"data");
}

#[test]
fn each_s3_destination_is_tested_with_a_damaged_upload() {
    let bed = Testbed::start("doctor-s3");
    let Some(server) = S3Server::start(bed.directory()) else { return };
    let settings = Settings::new()
        .line(format!("destination 1 {}", server.url("good")))
        .line(format!("destination 1 {}", server.url("").replace("s3://archive", "s3://typo")))
        .line(format!("destination 2 {}.missing", server.url("no-key")));
    let _daemon = Daemon::start(&bed, &settings);

    doctor(&bed, &["--probe-timeout", "60s"])
        .assert_line("ok", "S3 destinations", "s3://archive/good: the server rejects a damaged upload")
        .assert_line("failed", "S3 destinations", "the bucket does not exist")
        .assert_line("not checked", "S3 destinations", "cannot read the S3 credentials");
    assert_eq!(server.keys(""), [""; 0]);
}
