//! Lustre 2.15 sends nothing of a list with an invalid request, but logs the other requests as started (LU-16188).

use harness::ledger::Status;
use harness::{FileSet, Gate, MoverSettings, Reader, Request, Settings, Testbed};

use crate::adoption::start_successor;
use crate::mdt::reconcile_command;
use crate::observers::{request_run, start_site, with_live_parameters};

/// The requests that the MDTs have forgotten: one restore and one archive on each.
struct Forgotten<'bed> {
    released: FileSet<'bed>,
    readers: Vec<Reader>,
    unarchived: FileSet<'bed>,
}

impl<'bed> Forgotten<'bed> {
    /// Needs a daemon and a mover.
    fn cause(bed: &'bed Testbed) -> Self {
        let [released, unarchived, invalid] = [0..2, 2..4, 4..6].map(|numbers| FileSet::create(bed, numbers));
        released.archive(&Request::archive(1));
        released.wait_ended();
        released.release();

        bed.lustre().set_parameter("hsm_control", "disabled");
        unarchived.archive(&Request::archive(1));
        invalid.archive(&Request::archive(1));
        let readers = released.paths().iter().map(|path| bed.lustre().read(path)).collect();
        bed.wait("the restores are logged", || released.entries().len() == 2 * released.len());

        // A file must not be archived if it has the flag `noarchive`.
        for path in invalid.paths() {
            assert!(
                bed.lustre()
                    .run(&["set-state", "--set", "noarchive", path.to_str().unwrap()])
                    .status
                    .success()
            );
        }
        bed.lustre().set_parameter("hsm_control", "enabled");
        assert!(invalid.wait_ended().iter().all(|entry| entry.status == Status::Failed));
        Self { released, readers, unarchived }
    }

    fn check_served(self) {
        for reader in self.readers {
            assert!(reader.finish_text().unwrap().starts_with("foo."));
        }
        self.released.check_contents();
        self.released.check_each_done_once("RESTORE");
        self.unarchived.wait_archived();
    }
}

fn with_command(bed: &Testbed) -> Settings {
    let names = ["max_requests", "loop_period", "active_requests", "agents", "actions"];
    Settings::new().line(reconcile_command(bed, &names))
}

#[test]
fn a_daemon_with_observers_serves_forgotten_requests_unasked() {
    let bed = Testbed::start("forgotten-observers");
    let (_servers, settings) = start_site(&bed);
    with_live_parameters(&bed, || {
        let _daemon = start_successor(&bed, settings);
        let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
        let forgotten = Forgotten::cause(&bed);
        forgotten.check_served();

        // The daemon serves all archives again, without having let the cancels through.
        bed.wait("the repair ends", || {
            assert_eq!(request_run(&bed), 202);
            bed.lustre().parameter_text("hsm.agents").matches("archive_id=ANY").count() == bed.mdts()
        });
        let ledger = bed.lustre().ledger();
        let cancels: Vec<_> = ledger.iter().filter(|entry| entry.action == "CANCEL").collect();
        assert_eq!(cancels.iter().map(|entry| entry.status).collect::<Vec<_>>(), [Status::Started; 2]);
        assert_eq!(bed.alerts("restores_forgotten"), [""; 0]);
    });
}

#[test]
fn a_reconciliation_serves_forgotten_requests_of_the_configured_archives() {
    let bed = Testbed::start("forgotten-command");
    let _daemon = start_successor(&bed, with_command(&bed).line("archive_id 1"));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let forgotten = Forgotten::cause(&bed);
    assert_eq!(request_run(&bed), 202);
    forgotten.check_served();
}

#[test]
fn another_copytool_postpones_the_repair_with_an_alert() {
    let bed = Testbed::start("forgotten-foreign");
    let _daemon = start_successor(&bed, with_command(&bed));
    let _mover = MoverSettings::new(&bed, "agent_1", 1).start(&bed);
    let forgotten = Forgotten::cause(&bed);

    // This copytool serves all archives, so it would get the cancels.
    let gate = Gate::closed_for_all(&bed, "foreign");
    let mut foreign = MoverSettings::new(&bed, "foreign", 3).without_library().behind(&gate).start(&bed);
    bed.wait("both are registered", || bed.lustre().agents() == 2 * bed.mdts());
    assert_eq!(request_run(&bed), 202);
    let alert = bed.wait_alert("restores_forgotten")["text"].to_string();
    assert!(alert.contains("2 in all") && alert.contains("not the only registered copytool"), "{alert}");
    assert!(forgotten.readers.iter().all(Reader::is_blocked));

    foreign.stop();
    assert_eq!(request_run(&bed), 202);
    forgotten.check_served();
    assert_eq!(bed.alerts("restores_forgotten"), [""; 0]);
}

#[test]
fn a_restore_that_stays_with_another_copytool_raises_an_alert() {
    let bed = Testbed::start("forgotten-stray");
    let gate = Gate::open_for_all(&bed, "stray");
    let _stray = MoverSettings::new(&bed, "stray", 3).without_library().behind(&gate).start(&bed);
    let file = FileSet::create(&bed, 0..1);
    file.archive(&Request::archive(1));
    file.wait_ended();
    file.release();

    gate.close();
    let reader = bed.lustre().read(&file.path(0));
    bed.wait("the copytool has the restore", || !bed.lustre().no_active_requests());
    let _daemon = start_successor(&bed, with_command(&bed));
    let has_alert = || {
        assert_eq!(request_run(&bed), 202);
        bed.alerts("requests_not_adopted").iter().any(|alert| alert.to_string().contains(&file.fids()[0]))
    };
    bed.wait("an alert names the file", has_alert);

    gate.open();
    reader.finish_text().unwrap();
    bed.wait("the alert has cleared", || !has_alert());
}
