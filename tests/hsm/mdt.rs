//! Long-queued requests, MDT restarts and outages, and daemon crashes. No request may be lost, run twice or
//! time out. The tests run on the embedded Lustre and check the MDTs' ledgers.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_mover_link::guards::MIN_COOKIE_REUSE_TIME;
use harness::ledger::{Entry, Status};
use harness::{
    Control, Daemon, FileSet, Gate, Mover, MoverSettings, Request, Settings, Signal, Testbed,
    TestbedSettings, write_program,
};

/// Returns a `reconcile_command` line that reads these parameters from the MDTs, as `ssh MDS lctl get_param`
/// would.
pub(crate) fn reconcile_command(bed: &Testbed, names: &[&str]) -> String {
    let names: Vec<String> = names.iter().map(|name| format!("mdt.*.hsm.{name}")).collect();
    let lustre_sim = bed.programs().path("lustre-sim");
    let mount = bed.mount(0).display();
    format!("reconcile_command {} -C {mount} get-param {}", lustre_sim.display(), names.join(" "))
}

/// Returns settings with which the daemon derives its keepalive interval from the MDTs' timeout.
fn keepalive_settings(bed: &Testbed) -> Settings {
    Settings::new()
        .line(reconcile_command(bed, &["active_request_timeout"]))
        .line("settle_ms 0")
        .line("archive_id 1")
}

/// Starts a copytool that bypasses the daemon and never reports progress or completion. Its requests time
/// out, which shows that the MDTs' timeout has passed.
fn stalled_copytool<'bed>(bed: &'bed Testbed, gate: &Gate) -> Mover<'bed> {
    let mover = MoverSettings::new(bed, "idler", 3).without_library().archives(&[9]).behind(gate);
    let mover = mover.argument("--no-progress").start(bed);
    bed.wait("the stalled copytool is registered", || bed.lustre().agents() == 2 * bed.mdts());
    mover
}

fn wait_for_mdt_timeout(bed: &Testbed, files: &FileSet<'_>) {
    files.archive(&Request::archive(9));
    bed.wait("the MDT times out the request that gets no keepalives", || {
        let entries = files.entries();
        !entries.is_empty() && entries.iter().all(|entry| entry.status == Status::Cancelled)
    });
}

/// Asserts that exactly one request succeeded for each file and action.
fn check_done_once(entries: &[Entry]) {
    let mut done: BTreeMap<(&str, &str), Vec<&Entry>> = BTreeMap::new();
    for entry in entries {
        done.entry((&entry.fid, &entry.action)).or_default().push(entry);
    }
    for (file_and_action, entries) in done {
        let succeeded = entries.iter().filter(|entry| entry.status == Status::Succeeded).count();
        assert_eq!(succeeded, 1, "{file_and_action:?}: {entries:?}");
        assert!(entries.iter().all(|entry| entry.accepted_ends <= 1), "{file_and_action:?}: {entries:?}");
    }
}

/// With the C version, a request that is queued for longer than `active_request_timeout` is lost. So is a
/// request on a mover that never reports progress, such as Phobos.
#[test]
fn long_queued_or_running_requests_do_not_time_out() {
    let bed = TestbedSettings::new("mdt-timeout").parameter("active_request_timeout=2").start();
    let daemon = Daemon::start(&bed, &keepalive_settings(&bed).line("max_archive 2"));
    let gate = Gate::closed_for_all(&bed, "1");
    let _idler = stalled_copytool(&bed, &gate);
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).argument("--no-progress").start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..10);
    files.archive(&Request::archive(1));
    bed.wait("two requests are running and eight are queued", || mover.count_steps("begun", "ARCHIVE") == 2);
    for number in [20, 21] {
        wait_for_mdt_timeout(&bed, &FileSet::create(&bed, number..number + 1));
    }
    for entry in files.entries() {
        assert_eq!(entry.status, Status::Started, "{entry:?}");
        assert!(entry.progress > 0, "{entry:?}");
    }
    gate.open();
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    daemon.wait_known(0);
}

/// A restarting MDT evicts clients that do not recover in time, and always evicts those on its own node.
/// Their calls fail with EIO. The C version abandons such an archive.
#[test]
fn archives_interrupted_by_an_eviction_complete() {
    check_archives_survive_an_eviction("mdt-evicts", Duration::ZERO);
}

/// The library checks the file of a slow archive before the completion, so the eviction fails that call instead.
#[test]
fn slow_archives_interrupted_by_an_eviction_complete() {
    check_archives_survive_an_eviction("mdt-evicts-slow", MIN_COOKIE_REUSE_TIME);
}

fn check_archives_survive_an_eviction(name: &str, copy_time: Duration) {
    let bed = TestbedSettings::new(name).start();
    let daemon = Daemon::start(&bed, &keepalive_settings(&bed));
    let gate = Gate::closed_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).argument("--no-progress").start(&bed);
    daemon.wait_mover("agent_1");
    let files = FileSet::create(&bed, 0..3);
    files.archive(&Request::archive(1));
    bed.wait("the archives have begun", || mover.count_steps("begun", "ARCHIVE") == 3);
    std::thread::sleep(copy_time);

    let client = bed.lustre().client();
    for index in 0..2 {
        client.command(&Control::StopMdt { index }, &[]).unwrap();
    }
    gate.open();
    bed.wait("the completions are blocked on their MDTs", || client.status().unwrap().blocked_calls >= 3);
    assert!(client.calls().unwrap().iter().all(|call| call.name != "COPY_END"));

    let failed_calls = || client.calls().unwrap().iter().filter(|call| call.result == -libc::EIO).count();
    let clients = client.status().unwrap().clients;
    let mount = bed.mount(1).display().to_string();
    let uuid = &clients.iter().find(|client| client.mount.as_ref() == Some(&mount)).unwrap().uuid;
    client.command(&Control::Evict { uuid: uuid.clone(), mdt: None }, &[]).unwrap();
    bed.wait("the mover's completions have failed", || failed_calls() >= 3);
    for index in 0..2 {
        client.command(&Control::StartMdt { index }, &[]).unwrap();
    }

    files.wait_archived();
    daemon.wait_known(0);
}

/// A user's cancel of a queued request arrives through the kernel pipe. Both the request and the cancel are
/// completed.
#[test]
fn user_cancels_queued_requests() {
    let bed = Testbed::start("mdt-cancel");
    let daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 0..6);
    files.archive(&Request::default());
    daemon.wait_known(6);
    files.part(0..4).cancel();
    daemon.wait_known(2);
    let entries = files.part(0..4).wait_ended();
    assert_eq!(entries.len(), 8, "expected four requests and their cancels: {entries:?}");
    let mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    files.part(4..6).wait_archived();
    files.wait_ended();
    assert_eq!((files.archived(), mover.count_steps("begun", "ARCHIVE")), (2, 2));
}

/// Both MDTs restart while archives, removes and restores are queued; two of the restores have a blocked
/// reader. The MDTs forget the archives and removes, and redeliver the restores.
#[test]
fn requests_queued_during_an_mdt_restart_run_once() {
    let bed = TestbedSettings::new("mdt-restart").parameter("active_request_timeout=20").start();
    let daemon = Daemon::start(&bed, &keepalive_settings(&bed));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.wait_mover("agent_1");
    let old = FileSet::create(&bed, 0..12);
    let new = FileSet::create(&bed, 12..18);
    old.archive(&Request::archive(1));
    old.wait_archived();
    old.wait_ended();
    let restored = old.part(0..6);
    let removed = old.part(6..12);
    restored.release();
    daemon.lock(1);
    let readers: Vec<_> = (0..2).map(|number| bed.lustre().read(&restored.path(number))).collect();
    old.part(2..6).restore(&Request::default());
    removed.remove(&Request::default());
    new.archive(&Request { archive_id: Some(1), data: b"tag=a long one".to_vec() });
    daemon.wait_known(18);
    bed.lustre().restart_mdt(0);
    bed.lustre().restart_mdt(1);
    bed.wait("the archives are resubmitted with their complete data", || {
        let entries = new.entries();
        let again = entries.iter().filter(|entry| entry.status == Status::Started).count();
        again >= 12 && entries.iter().all(|entry| entry.data == b"tag=a long one")
    });
    daemon.wait_known(18);
    daemon.lock(0);
    for (number, reader) in (0..2).zip(readers) {
        assert_eq!(
            reader.finish_text(),
            Ok(format!("foo.{number}\n")),
            "the blocked reader must get the data"
        );
    }
    restored.wait_restored();
    removed.wait_removed();
    new.wait_archived();
    daemon.wait_known(0);
    check_done_once(&old.entries());
    check_done_once(&new.entries());
}

/// The MDTs restart while requests are running. They reject the movers' completions, and the daemon resubmits
/// the requests.
#[test]
fn requests_running_during_an_mdt_restart_complete() {
    let bed = TestbedSettings::new("mdt-running").parameter("active_request_timeout=20").start();
    let daemon = Daemon::start(&bed, &keepalive_settings(&bed));
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "agent_1", 1).behind(&gate).start(&bed);
    daemon.wait_mover("agent_1");
    let old = FileSet::create(&bed, 0..8);
    let new = FileSet::create(&bed, 8..12);
    old.archive(&Request::archive(1));
    old.wait_archived();
    old.wait_ended();
    let restored = old.part(0..4);
    let removed = old.part(4..8);
    restored.release();
    gate.close();
    let reader = bed.lustre().read(&restored.path(0));
    restored.part(1..4).restore(&Request::default());
    removed.remove(&Request::default());
    new.archive(&Request::archive(1));
    let begun = |action| mover.count_steps("begun", action);
    bed.wait("all requests have begun", || {
        (begun("RESTORE"), begun("REMOVE"), begun("ARCHIVE")) == (4, 4, 12)
    });
    bed.lustre().restart_mdt(0);
    bed.lustre().restart_mdt(1);
    gate.open();
    assert_eq!(reader.finish_text(), Ok("foo.0\n".to_owned()), "the blocked reader must get the data");
    restored.wait_restored();
    new.wait_archived();
    daemon.wait_known(0);
    check_done_once(&restored.entries());
    check_done_once(&new.entries());
    // The first attempt deleted the copies, so the daemon completes the resubmitted removes without a mover.
    // No file may stay marked as archived without a copy, because releasing it would destroy its data.
    assert_eq!(mover.copies(), restored.len() + new.len());
    assert_eq!(mover.count_steps("begun", "REMOVE"), removed.len());
    removed.wait_removed();
    check_done_once(&removed.entries());
}

/// Calls to an unavailable MDT block. Requests for other MDTs continue, and the MDT's own requests complete
/// when it returns.
#[test]
fn unavailable_mdt_does_not_block_other_mdts() {
    let bed = TestbedSettings::new("mdt-away").parameter("active_request_timeout=2").start();
    let daemon = Daemon::start(&bed, &keepalive_settings(&bed));
    let away = FileSet::create(&bed, 0..20);
    let odd: Vec<FileSet<'_>> = (0..20).filter(|n| n % 2 == 1).map(|n| away.part(n..n + 1)).collect();
    odd.iter().for_each(|file| file.archive(&Request::archive(1)));
    daemon.wait_known(10);
    let client = bed.lustre().client();
    client.command(&Control::StopMdt { index: 1 }, &[]).unwrap();
    bed.wait("keepalives are blocked on the MDT", || client.status().unwrap().blocked_calls >= 2);
    let _mover = MoverSettings::new(&bed, "agent_1", 1).argument("--threads").argument("64").start(&bed);
    for number in [30, 32, 34] {
        let file = FileSet::create(&bed, number..number + 1);
        file.archive(&Request::archive(1));
        file.wait_archived();
    }
    assert!(client.status().unwrap().mdts.iter().any(|mdt| !mdt.up), "the MDT must still be down");
    client.command(&Control::StartMdt { index: 1 }, &[]).unwrap();
    odd.iter().for_each(FileSet::wait_archived);
    daemon.wait_known(0);
    odd.iter().for_each(|file| check_done_once(&file.entries()));
}

/// Makes the daemon lose archive requests: pauses it, so that the requests stay in the kernel pipe, and then
/// kills it.
fn lose_in_crash(bed: &Testbed, daemon: &mut Daemon<'_>, files: &FileSet<'_>) {
    daemon.signal(Signal::STOP);
    files.archive(&Request { archive_id: Some(1), data: b"tag=a".to_vec() });
    bed.wait("the MDTs have sent the requests", || {
        let entries = files.entries();
        entries.len() == files.len() && entries.iter().all(|entry| entry.status == Status::Started)
    });
    daemon.kill();
}

/// Requests that a crash lost before they reached the store are adopted when the daemon restarts.
#[test]
fn requests_lost_before_the_store_are_adopted() {
    let bed = Testbed::start("mdt-gap");
    let lists = reconcile_command(&bed, &["active_requests"]);
    let mut daemon =
        Daemon::start(&bed, &Settings::new().line(lists).line("settle_ms 0").line("reconcile_adopt all"));
    let files = FileSet::create(&bed, 0..40);
    lose_in_crash(&bed, &mut daemon, &files);
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.start_again();
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
    daemon.wait_known(0);
}

/// Lost requests are also adopted from a saved `hsm/actions` listing that is configured through SIGHUP. A
/// truncated listing is ignored.
#[test]
fn saved_listing_is_adopted_only_if_complete() {
    let bed = Testbed::start("mdt-file");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 0..40);
    lose_in_crash(&bed, &mut daemon, &files);
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    daemon.start_again();
    daemon.wait_mover("agent_1");
    let listing = bed.lustre().parameter_text("hsm.actions");
    let path: PathBuf = bed.directory().join("actions.txt");
    let settings =
        Settings::new().line("reconcile_adopt all").line(format!("reconcile_command cat {}", path.display()));
    std::fs::write(&path, &listing[..listing.len() - 40]).unwrap();
    bed.configure(&settings);
    daemon.signal(Signal::HUP);
    bed.wait("the daemon rejects the listing", || harness::log::has_event(&daemon.log(), "listing_failed"));
    assert!(daemon.log().contains("cut off"), "{}", daemon.log());

    // The output of a command that fails is ignored.
    let failing = bed.directory().join("failing.sh");
    write_program(
        &failing,
        &format!("#!/bin/sh\ncat {}\necho no route to host >&2\nexit 255\n", path.display()),
    );
    std::fs::write(&path, &listing).unwrap();
    bed.configure(
        &Settings::new().line("reconcile_adopt all").line(format!("reconcile_command {}", failing.display())),
    );
    daemon.signal(Signal::HUP);
    bed.wait("the failing command has run", || daemon.log().matches("exit status: 255").count() > 0);
    assert_eq!(files.archived(), 0);

    bed.configure(&settings);
    daemon.signal(Signal::HUP);
    files.wait_archived();
    files.wait_ended();
    files.check_each_done_once("ARCHIVE");
}
