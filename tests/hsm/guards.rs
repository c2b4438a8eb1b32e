//! Races and crashes inside a copytool, which only the preload library can see.

use std::fs;
use std::io::Write;
use std::time::{Duration, Instant};

use coordinatool_mover_link::guards::MIN_COOKIE_REUSE_TIME;
use harness::{
    ARCHIVED, Daemon, FileSet, Gate, Mover, MoverSettings, Request, Settings, Signal, Step, Testbed,
    TestbedSettings,
};
use lustreapi_sys::abi::{HS_EXISTS, HS_LOST, HS_NORELEASE, HS_RELEASED};
use rustix::process::{Pid, kill_process};

fn steps(mover: &Mover<'_>, step: &str, action: &str) -> Vec<Step> {
    mover.journal().into_iter().filter(|entry| entry.step == step && entry.action == action).collect()
}

/// Waits until the copytool has made a step `count` times, and returns the last one.
fn wait_step(bed: &Testbed, mover: &Mover<'_>, step: &str, action: &str, count: usize) -> Step {
    bed.wait_for(&format!("{action} is {step} {count} times"), || {
        steps(mover, step, action).into_iter().nth(count - 1)
    })
}

fn archived(files: &FileSet<'_>) {
    files.archive(&Request::archive(1));
    files.wait_archived();
    files.wait_ended();
}

fn read(bed: &Testbed, files: &FileSet<'_>, number: u32) -> Result<String, String> {
    bed.lustre().read(&files.path(number)).finish_text()
}

#[test]
fn a_file_that_is_released_while_its_remove_waits_in_the_copytool_keeps_its_copy() {
    let bed = Testbed::start("guard-queued-remove");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "a", 1).argument("--threads=1").behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    let (precious, other) = (files.part(0..1), files.part(1..2));
    archived(&precious);

    gate.close();
    other.archive(&Request::archive(1));
    wait_step(&bed, &mover, "begun", "ARCHIVE", 2);
    precious.remove(&Request::default());
    bed.wait("the remove is dispatched", || daemon.status()["running_remove"] == 1);
    precious.release();

    gate.open();
    files.wait_ended();
    daemon.wait_known(0);
    assert_eq!(read(&bed, &files, 0).unwrap(), "foo.0\n");
}

/// Returns the text of the alert about a mover that keeps its archive and remove requests.
fn stall_alert(bed: &Testbed) -> Option<String> {
    let mut texts = bed.alerts("mover_unresponsive").into_iter().map(|alert| alert["text"].to_string());
    texts.find(|text| text.contains("archive or remove request"))
}

fn confirm_stop(bed: &Testbed, mover: &str) {
    let output = bed.client(&["mover", "unquarantine", mover], "");
    assert!(output.status.success(), "{output:?}");
}

const SHORT_LEASE: Duration = Duration::from_millis(1500);

fn short_lease() -> Settings {
    Settings::new().line(format!("lease_ms {}", SHORT_LEASE.as_millis())).line("client_grace_ms 1500")
}

/// A copytool freezes during an archive request, and a user tries to change, archive and release the file before
/// the copytool resumes. `lose_connection` runs after the freeze.
fn frozen_archive_destroys_no_newer_copy(name: &str, lose_connection: impl FnOnce(&mut Daemon<'_>)) {
    let bed = Testbed::start(name);
    let mut daemon = Daemon::start(&bed, &short_lease());
    let gate = Gate::open_for_all(&bed, "1");
    let mut frozen = MoverSettings::new(&bed, "a", 1).argument("--no-progress").behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    let (precious, released) = (files.part(0..1), files.part(1..2));
    archived(&released);
    released.release();

    gate.close();
    precious.archive(&Request::archive(1));
    let reader = bed.lustre().read(&files.path(1));
    wait_step(&bed, &frozen, "begun", "ARCHIVE", 2);
    wait_step(&bed, &frozen, "begun", "RESTORE", 1);
    frozen.freeze();
    gate.open();
    lose_connection(&mut daemon);

    // The restore moves on when the lease has expired.
    fs::write(files.path(0), "newer content\n").unwrap();
    let _other = MoverSettings::new(&bed, "b", 2).start(&bed);
    assert_eq!(reader.finish_text().unwrap(), "foo.1\n");
    precious.archive(&Request::archive(1));
    bed.wait("the archive request stalls or completes", || {
        stall_alert(&bed).is_some() || precious.archived() == 1
    });
    if precious.archived() == 1 {
        bed.wait("the file is released", || bed.lustre().try_release(&files.path(0)));
    }

    frozen.signal(Signal::CONT);
    wait_step(&bed, &frozen, "ended", "ARCHIVE", 2);
    precious.wait_archived();
    precious.wait_ended();
    precious.release();
    assert_eq!(read(&bed, &files, 0).unwrap(), "newer content\n");
    assert_eq!(stall_alert(&bed), None);
}

#[test]
fn a_frozen_copytool_does_not_overwrite_a_newer_copy() {
    frozen_archive_destroys_no_newer_copy("guard-frozen", |_| {});
}

#[test]
fn a_frozen_copytool_without_a_connection_does_not_overwrite_a_newer_copy() {
    frozen_archive_destroys_no_newer_copy("guard-absent", |daemon| daemon.crash_and_restart());
}

/// When the library of a hung copytool learns that its request has been overtaken.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rejection {
    /// The lease has expired, so the library asks the daemon first.
    BeforeCompletion,
    /// The lease is valid, and the daemon is slow.
    AfterCompletion,
}

/// A copytool has copied a file's old data, and hangs. A daemon without a store restarts, and lets another copytool
/// archive the new data.
struct OvertakenArchive<'bed> {
    file: FileSet<'bed>,
    hung: Mover<'bed>,
    gate: Gate,
    _other: Mover<'bed>,
    daemon: Daemon<'bed>,
    rejection: Rejection,
}

impl<'bed> OvertakenArchive<'bed> {
    /// With `shares_temporary_file`, the other copytool takes the hung one's temporary file, whose rename then fails.
    fn start(bed: &'bed Testbed, shares_temporary_file: bool, rejection: Rejection) -> Self {
        let (settings, hang) = match rejection {
            Rejection::BeforeCompletion => (short_lease(), SHORT_LEASE),
            // The library skips its checks for a quicker request.
            Rejection::AfterCompletion => (Settings::new().line("lease_ms 600000"), MIN_COOKIE_REUSE_TIME),
        };
        let mut daemon = Daemon::start(bed, &settings.line("store none"));
        let gate = Gate::closed_for_all(bed, "1");
        let settings = MoverSettings::new(bed, "a", 1).argument("--no-progress");
        let mut hung = settings.argument("--hold-rename").argument(gate.path()).start(bed);
        let file = FileSet::create(bed, 0..1);
        let temporary = hung.archive().join(format!("{}_tmp", file.fids()[0]));
        let saved = bed.directory().join("saved");

        file.archive(&Request::archive(1));
        bed.wait("the old data is copied", || fs::read(&temporary).is_ok_and(|data| data == b"foo.0\n"));
        hung.freeze();
        let frozen = Instant::now();
        daemon.crash_and_restart();
        let mut descriptor = fs::File::options().write(true).open(&temporary).unwrap();
        if !shares_temporary_file {
            fs::rename(&temporary, &saved).unwrap();
        }

        fs::write(file.path(0), "newer\n").unwrap();
        let other = MoverSettings::new(bed, "b", 2).start(bed);
        file.archive(&Request::archive(1));
        file.wait_archived();
        if shares_temporary_file {
            // This stands for the write in which the copytool has hung.
            descriptor.write_all(b"foo.0\n").unwrap();
        } else {
            fs::rename(&saved, &temporary).unwrap();
        }

        bed.wait("the copytool has hung for long enough", || frozen.elapsed() > hang);
        Self { file, hung, gate, _other: other, daemon, rejection }
    }

    fn resume(&mut self, bed: &Testbed) {
        if self.rejection == Rejection::AfterCompletion {
            self.daemon.freeze();
        }
        self.gate.open();
        self.hung.signal(Signal::CONT);
        wait_step(bed, &self.hung, "ended", "ARCHIVE", 1);
        self.daemon.signal(Signal::CONT);
    }
}

#[test]
fn a_released_file_does_not_get_the_old_data_of_an_overtaken_archive() {
    for rejection in [Rejection::BeforeCompletion, Rejection::AfterCompletion] {
        let bed = Testbed::start(&format!("guard-overtaken-released-{rejection:?}"));
        let mut overtaken = OvertakenArchive::start(&bed, false, rejection);
        // The embedded Lustre releases no open file while it has an archive request.
        bed.lustre().set_parameter("hsm_control", "purge");
        bed.wait("the file is released", || bed.lustre().try_release(&overtaken.file.path(0)));

        overtaken.resume(&bed);
        let content = read(&bed, &overtaken.file, 0);
        assert!(content.is_err(), "{content:?}");
        assert_eq!(overtaken.file.states(), [HS_EXISTS | ARCHIVED | HS_RELEASED | HS_LOST], "{rejection:?}");
    }
}

#[test]
fn a_file_is_not_released_with_the_copy_that_an_overtaken_archive_has_left() {
    for (shares_temporary_file, rejection, protection) in [
        (true, Rejection::AfterCompletion, HS_LOST),
        (true, Rejection::BeforeCompletion, HS_LOST),
        (false, Rejection::AfterCompletion, HS_LOST),
        // The MDT still lists the rejected request. The library cannot tell it from one whose success would clear `lost`.
        (false, Rejection::BeforeCompletion, HS_LOST | HS_NORELEASE),
    ] {
        let case = format!("{shares_temporary_file}-{rejection:?}");
        let bed = Testbed::start(&format!("guard-overtaken-{case}"));
        let mut overtaken = OvertakenArchive::start(&bed, shares_temporary_file, rejection);
        // Otherwise the daemon may dispatch the rejected request again, which repairs the copy.
        overtaken.daemon.lock(1);

        overtaken.resume(&bed);
        assert!(!bed.lustre().try_release(&overtaken.file.path(0)), "{case}");
        assert_eq!(overtaken.file.states(), [HS_EXISTS | ARCHIVED | protection], "{case}");
    }
}

#[test]
fn the_archive_of_a_frozen_copytool_moves_on_when_the_copytool_is_killed() {
    let bed = Testbed::start("guard-killed");
    let _daemon = Daemon::start(&bed, &short_lease());
    let gate = Gate::closed_for_all(&bed, "1");
    let mut frozen = MoverSettings::new(&bed, "a", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    files.part(0..1).archive(&Request::archive(1));
    wait_step(&bed, &frozen, "begun", "ARCHIVE", 1);
    frozen.freeze();

    // The copytool leaves this request unread, so that its exit resets the connection.
    files.part(1..2).archive(&Request::archive(1));
    bed.wait("an alert appears", || stall_alert(&bed).is_some());
    let _other = MoverSettings::new(&bed, "b", 2).start(&bed);
    frozen.kill();
    files.wait_archived();
    assert_eq!(stall_alert(&bed), None);
}

/// Stops a copytool with SIGTERM while its archive request hangs in a thread or a child.
fn archive_outlives_the_registration(name: &str, argument: &str) {
    let bed = Testbed::start(name);
    let _daemon = Daemon::start(&bed, &short_lease());
    let gate = Gate::closed_for_all(&bed, "1");
    let settings = MoverSettings::new(&bed, "a", 1).argument("--no-progress").argument(argument);
    let mut hung = settings.behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    files.archive(&Request::archive(1));
    wait_step(&bed, &hung, "begun", "ARCHIVE", 1);

    hung.signal(Signal::TERM);
    let other = MoverSettings::new(&bed, "b", 2).start(&bed);
    bed.wait("the request stalls or moves on", || stall_alert(&bed).is_some() || files.archived() == 1);
    assert_eq!(steps(&other, "begun", "ARCHIVE").len(), 0);

    hung.kill_all();
    files.wait_archived();
}

#[test]
fn a_copytool_that_unregisters_keeps_its_archive_until_it_has_exited() {
    archive_outlives_the_registration("guard-unregister", "--linger");
}

#[test]
fn a_copytool_that_has_exited_keeps_its_archive_until_its_child_has_exited() {
    archive_outlives_the_registration("guard-orphan", "--fork-per-action");
}

#[test]
fn a_copytool_that_has_unregistered_gets_no_restore_and_begins_no_remove() {
    let bed = Testbed::start("guard-unregistered-queue");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "1");
    let settings = MoverSettings::new(&bed, "a", 1).argument("--threads=1").argument("--linger");
    let mut leaving = settings.behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..3);
    archived(&files.part(0..2));
    files.part(0..1).release();

    gate.close();
    files.part(2..3).archive(&Request::archive(1));
    wait_step(&bed, &leaving, "begun", "ARCHIVE", 3);
    let lists_before = leaving.log().matches(": list of ").count();
    files.part(1..2).remove(&Request::default());
    bed.wait("the remove is dispatched", || daemon.status()["running_remove"] == 1);
    bed.wait("the copytool has queued it", || leaving.log().matches(": list of ").count() > lists_before);
    leaving.signal(Signal::TERM);
    bed.wait("the daemon has noticed", || !bed.alerts("mover_away").is_empty());

    let _other = MoverSettings::new(&bed, "b", 2).start(&bed);
    assert_eq!(read(&bed, &files, 0).unwrap(), "foo.0\n");
    gate.open();
    bed.wait("the begin has failed with ESHUTDOWN", || leaving.log().contains("os error 108"));
    assert_eq!(steps(&leaving, "begun", "REMOVE").len(), 0);
    leaving.kill_all();
}

/// Freezes a copytool during the remove of an archived file, and ends its connection by restarting the daemon.
fn freeze_during_remove<'bed>(
    bed: &'bed Testbed,
    daemon: &mut Daemon<'_>,
    files: &FileSet<'_>,
) -> Mover<'bed> {
    let gate = Gate::open_for_all(bed, "1");
    let mut frozen = MoverSettings::new(bed, "a", 1).behind(&gate).start(bed);
    archived(files);

    gate.close();
    files.remove(&Request::default());
    wait_step(bed, &frozen, "begun", "REMOVE", 1);
    frozen.freeze();
    gate.open();
    daemon.restart();
    frozen
}

#[test]
fn the_remove_of_a_disconnected_copytool_waits_until_it_resumes() {
    let bed = Testbed::start("guard-stalled-remove");
    let mut daemon = Daemon::start(&bed, &Settings::new().line("lease_ms 3000").line("client_grace_ms 3000"));
    let files = FileSet::create(&bed, 0..1);
    let mut frozen = freeze_during_remove(&bed, &mut daemon, &files);
    let other = MoverSettings::new(&bed, "b", 2).start(&bed);
    let alert = bed.wait_for("an alert appears", || stall_alert(&bed));
    assert!(alert.contains("ctool mover unquarantine a"), "{alert}");

    frozen.signal(Signal::CONT);
    files.wait_removed();
    files.wait_ended();
    assert_eq!(steps(&other, "begun", "REMOVE").len(), 0);
    assert_eq!(read(&bed, &files, 0).unwrap(), "foo.0\n");
}

#[test]
fn a_remove_that_ends_after_the_next_archive_leaves_the_file_unreleasable() {
    let bed = Testbed::start("guard-late-remove");
    let mut daemon = Daemon::start(&bed, &Settings::new().line("lease_ms 3000").line("client_grace_ms 3000"));
    let files = FileSet::create(&bed, 0..1);
    let mut frozen = freeze_during_remove(&bed, &mut daemon, &files);

    // An operator wrongly confirms that the copytool has stopped, so another one repeats the remove.
    let _other = MoverSettings::new(&bed, "b", 2).start(&bed);
    bed.wait("an alert appears", || stall_alert(&bed).is_some());
    confirm_stop(&bed, "a");
    files.wait_removed();
    files.wait_ended();
    archived(&files);
    assert!(!bed.lustre().try_release(&files.path(0)), "the frozen copytool can still remove the copy");

    frozen.signal(Signal::CONT);
    wait_step(&bed, &frozen, "ended", "REMOVE", 1);
    assert_eq!(frozen.copies(), 0, "the late remove has had no effect");
    assert_eq!(files.states()[0] & (ARCHIVED | HS_LOST), ARCHIVED | HS_LOST);
    assert_eq!(read(&bed, &files, 0).unwrap(), "foo.0\n");
}

#[test]
fn an_archive_does_not_complete_the_restore_that_has_got_its_cookie() {
    const BURST: u32 = 200;
    let bed = TestbedSettings::new("guard-cookie").one_mdt().parameter("grace_delay=1").start();
    let mut daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "a", 1).argument("--no-progress").behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..BURST + 10);
    let (released, busy) = (files.part(0..1), files.part(1..2));
    archived(&released);
    released.release();

    // A restarted MDT with an empty log takes its cookies from the clock. A burst takes them ahead of it.
    archived(&FileSet::create(&bed, 1000..1000 + BURST));

    gate.close();
    busy.archive(&Request::archive(1));
    let archives = BURST as usize + 2;
    let cookie = wait_step(&bed, &mover, "begun", "ARCHIVE", archives).cookie;
    let begun_at = Instant::now();

    daemon.freeze();
    bed.lustre().set_parameter("hsm_control", "purge");
    bed.wait("the MDT's log is empty", || bed.lustre().parameter(0, "hsm.actions").trim().is_empty());
    bed.lustre().restart_mdt(0);
    let first = files.part(2..3);
    first.archive(&Request::archive(1));
    let unused_cookies = u32::try_from(cookie - first.entries()[0].cookie - 1).unwrap();
    files.part(3..3 + unused_cookies).archive(&Request::archive(1));
    released.restore(&Request::default());
    let restore = format!("/{cookie:#x} action=RESTORE");
    bed.wait("the restore has the archive's cookie", || bed.lustre().active_requests(0).contains(&restore));

    // A real MDT cannot restart as quickly as the embedded one.
    std::thread::sleep(MIN_COOKIE_REUSE_TIME.saturating_sub(begun_at.elapsed()) + Duration::from_millis(1));
    gate.open();
    wait_step(&bed, &mover, "ended", "ARCHIVE", archives);

    // Look before the daemon resumes. It acknowledges the purge of the archive, which can fail the restore.
    assert!(bed.lustre().active_requests(0).contains(&restore), "the archive has completed the restore");
    assert_ne!(released.states()[0] & HS_RELEASED, 0);
    assert_eq!(fs::read_to_string(files.path(1)).unwrap(), "foo.1\n");
    daemon.signal(Signal::CONT);
}

#[test]
fn the_restore_of_a_killed_child_runs_again() {
    let bed = Testbed::start("guard-dead-child");
    let _daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "a", 1).argument("--fork-per-action").behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archived(&files);
    files.release();

    gate.close();
    let reader = bed.lustre().read(&files.path(0));
    let child = wait_step(&bed, &mover, "begun", "RESTORE", 1).pid;
    kill_process(Pid::from_raw(child.cast_signed()).unwrap(), Signal::KILL).unwrap();

    gate.open();
    assert_eq!(reader.finish_text().unwrap(), "foo.0\n");
}

#[test]
fn a_restore_that_outlasts_the_timeout_raises_an_alert_whether_it_runs_or_waits() {
    let bed = TestbedSettings::new("guard-overdue").parameter("active_request_timeout=8").start();
    let daemon = Daemon::start(&bed, &Settings::new().line("request_timeout_sec 8"));
    let gate = Gate::open_for_all(&bed, "1");
    let mover = MoverSettings::new(&bed, "a", 1).behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..2);
    archived(&files);
    files.release();

    gate.close();
    files.part(0..1).restore(&Request::default());
    wait_step(&bed, &mover, "begun", "RESTORE", 1);
    daemon.lock(1);
    files.part(1..2).restore(&Request::default());
    bed.wait("the alert names both files", || {
        let alerts = bed.alerts("restore_overdue");
        alerts.iter().any(|alert| files.fids().iter().all(|fid| alert["text"].to_string().contains(fid)))
    });

    gate.open();
    daemon.lock(0);
    bed.wait("the alert has cleared", || bed.alerts("restore_overdue").is_empty());
    assert_eq!(read(&bed, &files, 1).unwrap(), "foo.1\n");
}

#[test]
fn a_hung_restore_fails_as_with_lustre_alone_if_running_requests_get_no_keepalives() {
    let bed = TestbedSettings::new("guard-no-keepalive").parameter("active_request_timeout=4").start();
    let settings = Settings::new().line("request_timeout_sec 4").line("keepalive_running_max_sec 1");
    let _daemon = Daemon::start(&bed, &settings);
    let gate = Gate::open_for_all(&bed, "1");
    let _mover = MoverSettings::new(&bed, "a", 1).argument("--no-progress").behind(&gate).start(&bed);
    let files = FileSet::create(&bed, 0..1);
    archived(&files);
    files.release();

    gate.close();
    read(&bed, &files, 0).unwrap_err();
    assert_ne!(files.states()[0] & HS_RELEASED, 0);
}
