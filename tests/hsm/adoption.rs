//! A daemon takes over from one on another client mount, and adopts the requests that the MDTs sent to that mount.

use harness::ledger::Status;
use harness::{
    Control, Daemon, FileSet, Gate, MoverSettings, Process, Request, Settings, Testbed, TestbedSettings,
};
use serde_json::Value;

use crate::mdt::reconcile_command;
use crate::registration::other_daemon;

/// Starts a daemon without movers on mount 2.
pub(crate) fn start_predecessor(bed: &Testbed) -> Process {
    let predecessor = other_daemon(bed, "");
    bed.wait("the predecessor is registered", || bed.lustre().agents() == bed.mdts());
    predecessor
}

/// Requests an archive of the files, and waits until the MDTs have sent the requests to a copytool.
pub(crate) fn start_archives(bed: &Testbed, files: &FileSet<'_>, archive_id: u32) {
    files.archive(&Request::archive(archive_id));
    bed.wait("the MDTs have sent the requests", || {
        let entries = files.entries();
        entries.len() == files.len() && entries.iter().all(|entry| entry.status == Status::Started)
    });
}

pub(crate) fn start_successor<'bed>(bed: &'bed Testbed, settings: Settings) -> Daemon<'bed> {
    bed.configure(&settings.line("settle_ms 500"));
    let daemon = Daemon::start_without_waiting(bed, &[]);
    bed.wait("the successor serves", || daemon.log().contains(harness::log::SERVING));
    daemon
}

fn with_command(bed: &Testbed) -> Settings {
    Settings::new().line(reconcile_command(bed, &["agents", "active_requests"]))
}

fn claim_path(bed: &Testbed) -> std::path::PathBuf {
    let entries = std::fs::read_dir(bed.mount(0).join(".coordinatool")).unwrap();
    entries.map(|entry| entry.unwrap().path()).find(|path| path.is_file()).unwrap()
}

pub(crate) fn upload(bed: &Testbed, names: &[&str]) -> Value {
    let lists: Vec<String> = names.iter().map(|name| bed.lustre().parameter_text(name)).collect();
    serde_json::from_slice(&bed.client(&["reconcile", "--json", "-"], &lists.join("\n")).stdout).unwrap()
}

#[test]
fn requests_of_a_killed_daemon_are_adopted_but_not_those_of_a_live_copytool() {
    // A released Lustre keeps the registration of a killed copytool.
    let bed = TestbedSettings::new("takeover-killed").released().start();
    let mut predecessor = other_daemon(&bed, "archive_id 1");
    let gate = Gate::closed_for_all(&bed, "foreign");
    let _foreign =
        MoverSettings::new(&bed, "foreign", 3).without_library().archives(&[9]).behind(&gate).start(&bed);
    bed.wait("both are registered", || bed.lustre().agents() == 2 * bed.mdts());
    let lost = FileSet::create(&bed, 0..6);
    let foreign = FileSet::create(&bed, 6..10);
    start_archives(&bed, &lost, 1);
    start_archives(&bed, &foreign, 9);
    predecessor.kill();

    let daemon = start_successor(&bed, with_command(&bed));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    lost.wait_archived();
    lost.wait_ended();
    lost.check_each_done_once("ARCHIVE");
    assert_eq!(bed.alerts("predecessor_registered").len(), 1);
    assert_eq!(bed.alerts("takeover_unreconciled"), [""; 0]);
    for names in [&["hsm.active_requests", "hsm.agents"], &["hsm.agents", "hsm.actions"]] {
        let report = upload(&bed, names);
        assert_eq!((&report["adopted"], &report["elsewhere"]), (&0.into(), &4.into()), "{names:?}");
    }
    assert_eq!(daemon.log().matches("adopting an unknown request").count(), 6);
}

/// Only the first MDT that writes to the dead daemon's pipe drops its registration. The other keeps sending to it.
#[test]
fn requests_for_a_killed_daemon_are_adopted_after_its_successor_has_restarted() {
    let bed = TestbedSettings::new("takeover-restart").released().start();
    let stored_predecessors = || bed.mount(0).join(".coordinatool/predecessors").read_dir().unwrap().count();
    start_predecessor(&bed).kill();
    let mut daemon = start_successor(&bed, with_command(&bed));
    bed.wait("the predecessor is stored", || stored_predecessors() == 1);
    daemon.stop();

    // The two files are on different MDTs.
    FileSet::create(&bed, 0..1).archive(&Request::archive(1));
    bed.wait("the first MDT has dropped the predecessor", || bed.lustre().agents() == 1);
    let lost = FileSet::create(&bed, 1..2);
    start_archives(&bed, &lost, 1);

    let _daemon = start_successor(&bed, with_command(&bed));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    lost.wait_archived();
    assert_eq!(bed.alerts("predecessor_registered").len(), 1);

    // A restart of the MDTs' coordinators ends all registrations.
    for value in ["shutdown", "enabled"] {
        bed.lustre().set_parameter("hsm_control", value);
    }
    bed.wait("the predecessor is no longer stored", || stored_predecessors() == 0);
}

#[test]
fn without_a_source_a_takeover_is_an_alert_until_a_listing_is_reconciled() {
    let bed = Testbed::start("takeover-alert");
    let mut predecessor = start_predecessor(&bed);
    let lost = FileSet::create(&bed, 0..4);
    start_archives(&bed, &lost, 1);
    predecessor.kill();
    let _daemon = start_successor(&bed, Settings::new());
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    bed.wait("the takeover is an alert", || bed.alerts("takeover_unreconciled").len() == 1);
    assert_eq!(crate::observers::request_run(&bed), 409);
    upload(&bed, &["hsm.max_requests"]);
    assert_eq!(bed.alerts("takeover_unreconciled").len(), 1, "settings alone recover no request");
    assert_eq!(upload(&bed, &["hsm.active_requests"])["adopted"], 4);
    assert_eq!(bed.alerts("takeover_unreconciled"), [""; 0]);
    lost.wait_archived();
}

/// The claim of an earlier version has no UUID, so only `hsm.agents` shows that the copytool is gone.
#[test]
fn requests_of_a_copytool_that_is_no_longer_registered_are_adopted() {
    let bed = TestbedSettings::new("takeover-old-claim").development_version().start();
    let mut predecessor = start_predecessor(&bed);
    let lost = FileSet::create(&bed, 0..4);
    start_archives(&bed, &lost, 1);
    predecessor.kill();
    let claim = claim_path(&bed);
    std::fs::rename(&claim, claim.with_file_name("host=hsm9,pid=7,archives=all,lock=flock,machine=0"))
        .unwrap();
    let mut daemon = start_successor(&bed, with_command(&bed).line("reconcile_adopt none"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let alert = bed.wait_alert("requests_not_adopted");
    assert!(alert["text"].to_string().contains("reconcile_adopt own"), "{alert}");
    bed.configure(&with_command(&bed));
    daemon.signal(harness::Signal::HUP);
    lost.wait_archived();
    bed.wait("the alert is cleared", || bed.alerts("requests_not_adopted").is_empty());
}

/// The MDTs prefer the idle registration of the hung daemon, so it gets every new request.
#[test]
fn new_requests_that_go_to_a_hung_daemon_are_adopted() {
    // Only in this version does the registration end as soon as the predecessor is killed.
    let bed = TestbedSettings::new("takeover-hung").development_version().start();
    let mut predecessor = start_predecessor(&bed);
    predecessor.freeze();
    // Replacing the claim file frees its lock, as an eviction does.
    let claim = claim_path(&bed);
    std::fs::remove_file(&claim).unwrap();
    std::fs::write(&claim, "").unwrap();
    let daemon = start_successor(&bed, with_command(&bed));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    bed.wait("the registration is an alert", || bed.alerts("predecessor_registered").len() == 1);
    for round in 0..2 {
        let files = FileSet::create(&bed, 2 * round..2 * round + 2);
        files.archive(&Request::archive(1));
        files.wait_archived();
    }
    assert_eq!(daemon.log().matches("adopting an unknown request").count(), 4);
    predecessor.kill();
    bed.wait("the alert is cleared", || bed.alerts("predecessor_registered").is_empty());
}

/// An MDT lists the requests that it is trying to send to a silent host, but sends no others until it evicts that client.
#[test]
fn a_silent_host_blocks_its_mdt_until_it_is_evicted() {
    let bed = Testbed::start("takeover-silent");
    let mut predecessor = start_predecessor(&bed);
    let claim = claim_path(&bed).display().to_string();
    let uuid = claim.rsplit_once("client=").unwrap().1.to_owned();
    bed.lustre().client().command(&Control::Silence { uuid: uuid.clone() }, &[]).unwrap();
    predecessor.kill();
    let _daemon = start_successor(&bed, with_command(&bed));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let in_flight = FileSet::create(&bed, 0..1);
    in_flight.archive(&Request::archive(1));
    in_flight.wait_archived();
    let blocked = FileSet::create(&bed, 2..3);
    blocked.archive(&Request::archive(1));
    let other_mdt = FileSet::create(&bed, 1..2);
    other_mdt.archive(&Request::archive(1));
    other_mdt.wait_archived();
    assert_eq!(blocked.entries()[0].status, Status::Waiting);
    assert!(
        bed.alerts("predecessor_registered")[0]["text"].to_string().contains(&format!("evict_client={uuid}"))
    );
    bed.lustre().client().command(&Control::Unmount { uuid }, &[]).unwrap();
    blocked.wait_archived();
}
