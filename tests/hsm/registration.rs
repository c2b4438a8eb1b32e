//! The copytool registration with Lustre. It belongs to the client mount, not to the daemon, and MDTs can
//! drop it without notice.

use std::process::Command;

use harness::{Daemon, FileSet, MoverSettings, Process, Request, Settings, Testbed, TestbedSettings};

fn agents_of(bed: &Testbed, archive: &str) -> usize {
    bed.lustre().parameter_text("hsm.agents").matches(&format!("archive_id={archive} ")).count()
}

fn check_archive_works(bed: &Testbed, archive: u32, number: u32) {
    let files = FileSet::create(bed, number * 4..number * 4 + 4);
    files.archive(&Request::archive(archive));
    files.wait_archived();
}

/// An MDT keeps the archive ids of a mount's first copytool, yet reports success to a second one. Unless the
/// daemon ends the stale registration, it gets no requests for archive 2.
#[test]
fn stale_registration_of_a_killed_daemon_is_replaced() {
    let bed = TestbedSettings::new("registration-killed").released().start();
    let mut daemon = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    assert_eq!(agents_of(&bed, "1"), bed.mdts());
    daemon.kill();
    assert_eq!(agents_of(&bed, "1"), bed.mdts(), "the MDTs must still have the stale registration");
    bed.configure(&Settings::new().line("archive_id 2"));
    daemon.start_again();
    bed.wait("the daemon is registered for archive 2 only", || agents_of(&bed, "2") == bed.mdts());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    check_archive_works(&bed, 2, 0);
}

/// `hsm_control=shutdown` makes an MDT drop its copytools, and `enabled` does not restore them.
#[test]
fn daemon_registers_again_after_an_mdt_coordinator_restart() {
    let bed = Testbed::start("registration-shutdown");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    check_archive_works(&bed, 1, 0);
    let control = |value: &str| {
        let mdt = format!("mdt.{}-MDT0001.hsm_control", harness::FSNAME);
        bed.lustre().client().set_param(&mdt, value).unwrap();
    };
    control("shutdown");
    bed.wait_alert("coordinator_stopped");
    assert_eq!(bed.lustre().agents(), 1, "the other MDT must keep the registration");
    let status = status_text(&bed);
    assert!(
        status.contains("CRITICAL") && status.contains("-P mdt.testfs0-MDT0001.hsm_control=enabled"),
        "{status}"
    );
    control("enabled");
    bed.wait("the daemon is registered with both MDTs again", || bed.lustre().agents() == 2);
    assert!(daemon.log().contains("the HSM coordinator of MDT 1 is stopped"), "{}", daemon.log());
    check_archive_works(&bed, 1, 1);
}

/// The daemon starts while the MDTs' coordinators are stopped. It accepts movers, and registers once the
/// coordinators are enabled.
#[test]
fn daemon_waits_for_a_stopped_mdt_coordinator() {
    let bed = Testbed::start("registration-stopped");
    let control = |value: &str| bed.lustre().client().set_param("mdt.*.hsm_control", value).unwrap();
    control("shutdown");
    bed.configure(&Settings::new());
    let daemon = Daemon::start_without_waiting(&bed, &[]);
    bed.wait("the daemon names the parameter to set", || daemon.log().contains("hsm_control"));
    bed.wait_alert("not_registered");
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    control("enabled");
    check_archive_works(&bed, 1, 0);
}

/// In the upcoming Lustre version, closing the root descriptor through which a copytool registered ends all
/// registrations of that mount. A daemon that closed its old descriptor after registering again would
/// unregister itself in an endless loop.
#[test]
fn daemon_registers_again_once_after_another_copytool_exits() {
    for released in [true, false] {
        let settings = TestbedSettings::new(&format!("registration-stray-{released}"));
        let bed = if released { settings.released() } else { settings.development_version() }.start();
        let daemon = Daemon::start(&bed, &Settings::new());
        let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
        let mut stray = MoverSettings::new(&bed, "stray", 0).without_library().archives(&[9]).start(&bed);
        bed.wait("the second copytool has registered", || has_registered(&bed, 2));
        assert_eq!(bed.lustre().agents(), bed.mdts(), "each MDT must list one copytool per mount");
        check_archive_works(&bed, 1, 0);
        stray.kill();
        if !released {
            let again = || harness::log::events(&daemon.log(), "registered_again").len();
            bed.wait("the daemon has registered again", || {
                again() >= 1 && bed.lustre().agents() == bed.mdts()
            });
            check_archive_works(&bed, 1, 1);
            assert_eq!(again(), 1, "{}", daemon.log());
        }
        check_archive_works(&bed, 1, 2);
        drop(mover);
    }
}

fn has_registered(bed: &Testbed, at_least: usize) -> bool {
    let calls = bed.lustre().client().calls().unwrap();
    calls.iter().filter(|call| call.name == "CT_START" && call.result == 0).count() >= at_least
}

/// Returns the output of the status command, which includes the daemon's alerts.
fn status_text(bed: &Testbed) -> String {
    String::from_utf8_lossy(&bed.client(&["status"], "").stdout).into_owned()
}

/// The MDTs' coordinators restart between two probes, so no error reveals that the registration is gone. MDT
/// 1 has no directory to probe, and the client's MDT table has more slots than there are MDTs.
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
    check_archive_works(&bed, 1, 0);
}

#[test]
fn a_listing_without_a_copytool_raises_an_alert_until_the_registration_is_renewed() {
    let bed = Testbed::start("registration-listed");
    let _daemon = Daemon::start(&bed, &Settings::new());
    for value in ["shutdown", "enabled"] {
        bed.lustre().set_parameter("hsm_control", value);
    }
    // `lctl get_param` prints nothing for the empty lists, so only the output of `lctl list_param` remains.
    let names = "mdt.testfs0-MDT0000.hsm.agents\nmdt.testfs0-MDT0001.hsm.agents\n";
    bed.client(&["reconcile", "-"], names);
    let status = status_text(&bed);
    assert!(status.contains("no copytool is registered with") || bed.lustre().agents() == 2, "{status}");
    bed.wait("the registration is renewed", || bed.lustre().agents() == 2);
    bed.wait("the alert is cleared", || bed.api_status()["alerts"] == harness::json!([]));
}

/// Starts a second daemon on the test bed's mount 2, with its own address and store.
pub(crate) fn other_daemon(bed: &Testbed, lines: &str) -> Process {
    Process::spawn("other", other_daemon_command(bed, lines), &bed.log_path("other"))
}

fn other_daemon_command(bed: &Testbed, lines: &str) -> Command {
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
    command
}

fn other_log(bed: &Testbed) -> String {
    std::fs::read_to_string(bed.log_path("other")).unwrap_or_default()
}

/// On Lustre 2.15.8, a registration waits for an MDT that is away, and fails if that MDT evicts the client on its return.
#[test]
fn a_first_registration_that_fails_after_the_start_is_repeated() {
    const SOURCE: &str = r#"
        #define _GNU_SOURCE
        #include <dlfcn.h>
        #include <errno.h>
        #include <stdlib.h>
        #include <unistd.h>
        int ioctl(int fd, unsigned long request, unsigned *argument)
        {
            /* LL_IOC_HSM_CT_START, without LK_FLG_STOP in `lk_flags`. */
            if ((request & 0xffff) == ('f' << 8 | 213) && !(argument[5] & 1) && !access(getenv("AWAY"), F_OK)) {
                while (!access(getenv("AWAY"), F_OK))
                    usleep(10000);
                errno = ESHUTDOWN;
                return -1;
            }
            return ((int (*)(int, unsigned long, void *))dlsym(RTLD_NEXT, "ioctl"))(fd, request, argument);
        }
        "#;
    let bed = Testbed::start("registration-late");
    let away = bed.directory().join("away");
    std::fs::write(&away, "").unwrap();
    let libraries = [bed.compile_library("away.so", SOURCE), bed.liblustreapi().to_owned()];
    let mut command = other_daemon_command(&bed, "archive_id 2");
    command.env("AWAY", &away).env("LD_PRELOAD", std::env::join_paths(libraries).unwrap());
    let _daemon = Process::spawn("other", command, &bed.log_path("other"));

    bed.wait("the daemon starts without a registration", || {
        harness::log::has_event(&other_log(&bed), "registration_delayed")
    });
    std::fs::remove_file(&away).unwrap();
    bed.wait("the daemon is registered", || agents_of(&bed, "2") == bed.mdts());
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
    check_archive_works(&bed, 1, 0);
}

/// Some sites run one C coordinatool per archive id.
#[test]
fn daemons_for_different_archives_run_side_by_side() {
    let bed = Testbed::start("second-disjoint");
    let _first = Daemon::start(&bed, &Settings::new().line("archive_id 1"));
    let _second = other_daemon(&bed, "archive_id 2");
    bed.wait("both are registered", || agents_of(&bed, "1") == 2 && agents_of(&bed, "2") == 2);
    assert!(bed.api_status()["alerts"] == harness::json!([]));
}

#[test]
fn a_second_daemon_waits_while_the_first_is_hung_and_serves_once_it_is_dead() {
    let bed = Testbed::start("second-hung");
    let mut first = Daemon::start(&bed, &Settings::new());
    first.freeze();
    let _second = other_daemon(&bed, "archive_id 2");
    bed.wait("the second daemon waits", || harness::log::has_event(&other_log(&bed), "lock_holder_silent"));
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
    assert_eq!(agents_of(&bed, "ANY"), 0, "the replaced daemon must end its registration");
    assert!(second.is_running());
}
