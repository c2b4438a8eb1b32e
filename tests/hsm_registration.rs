//! The registration at Lustre: it belongs to the client mount and not to the daemon, and MDTs forget it without a word.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed, TestbedSettings};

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
            bed.wait("it registers again", || again() == 1 && bed.lustre().agents() == bed.mdts());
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
