//! The registration at Lustre: it belongs to the client mount and not to the daemon, and MDTs forget it without a word.

use std::process::Command;

use harness::{Daemon, FileSet, MoverSettings, Process, Request, Settings, Testbed, TestbedSettings};

fn agents_of(bed: &Testbed, archive: &str) -> usize {
    bed.lustre().parameter_text("hsm.agents").matches(&format!("archive_id={archive} ")).count()
}

fn served(bed: &Testbed, archive: u32, number: u32) {
    let files = FileSet::create(bed, number * 4..number * 4 + 4);
    files.archive(&Request::archive(archive));
    files.wait_archived();
}

/// An MDT keeps the archives of the first copytool of a mount, and says that the second one is registered: nothing would come
/// for archive 2.
#[test]
fn a_daemon_that_was_killed_leaves_none_of_its_archives() {
    let bed = TestbedSettings::new("registration-killed").released().start();
    let mut daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    assert_eq!(agents_of(&bed, "1"), bed.mdts());
    daemon.kill();
    assert_eq!(agents_of(&bed, "1"), bed.mdts(), "nobody has told the MDTs");
    bed.configure(&Settings::new().line("archive_id 2"));
    daemon.start_again();
    bed.wait("registered for archive 2 only", || agents_of(&bed, "2") == bed.mdts());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    served(&bed, 2, 0);
}

/// `hsm_control=shutdown` makes an MDT forget its copytools, and `enabled` does not bring them back.
#[test]
fn a_coordinator_that_was_stopped_gives_work_again() {
    let bed = Testbed::start("registration-shutdown");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    served(&bed, 1, 0);
    let control = |value: &str| {
        let mdt = format!("mdt.{}-MDT0001.hsm_control", harness::FSNAME);
        bed.lustre().client().set_param(&mdt, value).unwrap();
    };
    control("shutdown");
    bed.wait("the daemon notices", || daemon.log().contains("the HSM coordinator of MDT 1 is stopped"));
    assert_eq!(bed.lustre().agents(), 1, "the other MDT must not lose it");
    let status = status_text(&bed);
    assert!(
        status.contains("CRITICAL") && status.contains("-P mdt.testfs0-MDT0001.hsm_control=enabled"),
        "{status}"
    );
    control("enabled");
    bed.wait("both have it again", || bed.lustre().agents() == 2);
    served(&bed, 1, 1);
}

/// As above with a daemon that starts meanwhile: movers are served, and the rest comes later.
#[test]
fn a_coordinator_that_is_stopped_is_waited_for() {
    let bed = Testbed::start("registration-stopped");
    let control = |value: &str| bed.lustre().client().set_param("mdt.*.hsm_control", value).unwrap();
    control("shutdown");
    bed.configure(&Settings::new());
    let daemon = Daemon::start_without_waiting(&bed, &[]);
    bed.wait("it waits", || daemon.log().contains("set mdt.*.hsm_control to enabled"));
    bed.wait("status has an alert", || status_text(&bed).contains("the daemon is not registered"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    control("enabled");
    served(&bed, 1, 0);
}

/// In the next version of Lustre, closing a root through which a copytool registered ends all registrations of the mount. A
/// daemon that closes its own after it has registered again does that to itself, for ever.
#[test]
fn a_copytool_that_leaves_takes_the_registration_along_once() {
    for released in [true, false] {
        let settings = TestbedSettings::new(&format!("registration-stray-{released}"));
        let bed = if released { settings.released() } else { settings }.start();
        let daemon = Daemon::start(&bed, &Settings::new());
        let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
        let mut stray = MoverSettings::new(&bed, "stray", 0).without_library().archives(&[9]).start(&bed);
        bed.wait("it is registered", || has_registered(&bed, 2));
        assert_eq!(bed.lustre().agents(), bed.mdts(), "the MDTs know one of each mount");
        served(&bed, 1, 0);
        stray.kill();
        if !released {
            let again = || daemon.log().matches("Registered lustre copytool again").count();
            bed.wait("it registers again", || again() >= 1 && bed.lustre().agents() == bed.mdts());
            served(&bed, 1, 1);
            assert_eq!(again(), 1, "{}", daemon.log());
        }
        served(&bed, 1, 2);
        drop(mover);
    }
}

fn has_registered(bed: &Testbed, at_least: usize) -> bool {
    let calls = bed.lustre().client().calls().unwrap();
    calls.iter().filter(|call| call.name == "CT_START" && call.result == 0).count() >= at_least
}

/// The alerts of the test bed's daemon, as `status` prints them.
fn status_text(bed: &Testbed) -> String {
    String::from_utf8_lossy(&bed.client(&["status"], "").stdout).into_owned()
}

/// The coordinator is stopped and started again between two probes, so nothing shows that the registration is gone. MDT 1
/// has no directory that could be probed, and the client's table of MDTs is larger than their number.
#[test]
fn a_registration_that_was_dropped_silently_is_renewed() {
    let bed = TestbedSettings::new("registration-silent").released().start();
    let _daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    for value in ["shutdown", "enabled"] {
        bed.lustre().set_parameter("hsm_control", value);
    }
    assert_eq!(bed.lustre().agents(), 0);
    bed.wait("the registration is renewed", || bed.lustre().agents() == 2);
    served(&bed, 1, 0);
}

#[test]
fn a_listing_without_a_copytool_raises_an_alert_until_the_registration_is_renewed() {
    let bed = Testbed::start("registration-listed");
    let _daemon = Daemon::start(&bed, &Settings::new());
    for value in ["shutdown", "enabled"] {
        bed.lustre().set_parameter("hsm_control", value);
    }
    bed.client(&["reconcile", "-"], &bed.lustre().parameter_text("hsm.agents"));
    let status = status_text(&bed);
    assert!(status.contains("no copytool is registered at") || bed.lustre().agents() == 2, "{status}");
    bed.wait("the registration is renewed", || bed.lustre().agents() == 2);
    bed.wait("the alert ends", || status_text(&bed).contains("nothing needs attention"));
}

/// A daemon on the test bed's mount number 2, with its own address and store.
fn other_daemon(bed: &Testbed, lines: &str) -> Process {
    let directory = bed.directory().join("other");
    std::fs::create_dir_all(&directory).unwrap();
    let configuration = directory.join("coordinatool.conf");
    let host = bed.address().ip();
    let port = bed.address().port() + 1;
    let directory = directory.display();
    let text = format!(
        "host {host}\nport {port}\nstore embedded\nstate_dir {directory}/state\napi_socket {directory}/api.sock\n\
         local_socket {directory}/mover.sock\n{lines}\n"
    );
    std::fs::write(&configuration, text).unwrap();
    let mut command = Command::new(bed.programs().path("coordinatool"));
    command.arg(bed.mount(2)).env("COORDINATOOL_CONF", configuration).env("LD_PRELOAD", bed.liblustreapi());
    Process::spawn("other", command, &bed.log_path("other"))
}

fn other_log(bed: &Testbed) -> String {
    std::fs::read_to_string(bed.log_path("other")).unwrap_or_default()
}

#[test]
fn a_second_daemon_is_refused_and_both_name_the_other() {
    let bed = Testbed::start("second-refused");
    let first = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let mut second = other_daemon(&bed, "");
    let second_pid = second.id();
    assert_eq!(bed.wait_for("the second daemon exits", || second.status()).code(), Some(69));
    let log = other_log(&bed);
    assert!(log.contains(&format!("(pid {}) is already serving it", first.id())), "{log}");
    assert!(!log.contains("Registered"), "{log}");
    let status = status_text(&bed);
    assert!(status.contains(&format!("(pid {second_pid}) tried to serve")), "{status}");
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    served(&bed, 1, 0);
}

/// Sites run one C coordinatool for each archive.
#[test]
fn daemons_for_different_archives_run_side_by_side() {
    let bed = Testbed::start("second-disjoint");
    let _first = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let _second = other_daemon(&bed, "archive_id 2");
    bed.wait("both are registered", || agents_of(&bed, "1") == 2 && agents_of(&bed, "2") == 2);
    assert!(status_text(&bed).contains("nothing needs attention"));
}

#[test]
fn a_second_daemon_waits_while_the_first_is_hung_and_serves_once_it_is_dead() {
    let bed = Testbed::start("second-hung");
    let mut first = Daemon::start(&bed, &Settings::new());
    first.freeze();
    let _second = other_daemon(&bed, "archive_id 2");
    bed.wait("the second daemon waits", || other_log(&bed).contains("holds the lock but does not answer"));
    assert_eq!(agents_of(&bed, "2"), 0);
    first.kill();
    bed.wait("the second daemon registers", || agents_of(&bed, "2") == 2);
}

/// Deleting the claim has the same effect as an eviction of the first daemon's client: the second daemon finds no lock.
#[test]
fn a_daemon_that_was_replaced_stops() {
    let bed = Testbed::start("second-replaced");
    let mut first = Daemon::start(&bed, &Settings::new());
    first.freeze();
    std::fs::remove_dir_all(bed.mount(0).join(".coordinatool")).unwrap();
    let mut second = other_daemon(&bed, "archive_id 2");
    bed.wait("the second daemon registers", || agents_of(&bed, "2") == 2);
    first.signal(rustix::process::Signal::CONT);
    assert_eq!(first.wait_end().code(), Some(1));
    assert!(first.log().contains(&format!("(pid {}) has taken over", second.id())), "{}", first.log());
    assert_eq!(agents_of(&bed, "ANY"), 0, "the replaced daemon ends its registration");
    assert!(second.is_running());
}
