//! Row 14: cancels.

use std::collections::BTreeSet;

use harness::ledger::Status;
use harness::{Daemon, FileSet, Gate, MoverSettings, Request, Settings, Testbed};

use super::{MOVER_1, MOVER_2, steps};

/// Ten archives are cancelled: three run on a mover that does not abort transfers, three are on a stopped
/// mover, and four are queued. The first mover receives three cancels and finishes its three copies. No other
/// request runs, and the MDTs have no active request left.
#[test]
fn row_14_cancel() {
    let bed = Testbed::start("14");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "both");
    let settings = |id, mount| {
        MoverSettings::new(&bed, id, mount)
            .own_archive(&bed)
            .behind(&gate)
            .argument("--ack-cancel")
            .argument("--no-progress")
    };
    let first = settings("agent_1", MOVER_1).start(&bed);
    let mut second = settings("agent_2", MOVER_2).start(&bed);
    daemon.wait_mover("agent_1");
    daemon.wait_mover("agent_2");

    let files = FileSet::create(&bed, 1..11);
    files.archive(&Request::default());
    bed.wait("each mover has begun three archives", || {
        [&first, &second].iter().all(|mover| steps(&mover.journal(), "begun", "ARCHIVE").len() == 3)
    });
    daemon.wait_known(10);
    second.stop();
    // Each MDT sends its cancels independently. Without the lock, a mover that acknowledged one MDT's cancels
    // would get the other MDT's archives.
    daemon.lock(1);
    files.cancel();
    bed.wait("the first mover has received three cancels", || {
        steps(&first.journal(), "received", "CANCEL").len() == 3
    });
    bed.wait("only the first mover's requests are left", || harness::known(&daemon.status()) <= 3);
    daemon.lock(0);
    gate.open();
    bed.wait("no active request is left", || bed.lustre().no_active_requests());
    daemon.wait_known(0);
    daemon.wait_mover("agent_1");

    let journal = first.journal();
    let cancelled: BTreeSet<&str> =
        steps(&journal, "received", "CANCEL").iter().map(|s| s.fid.as_str()).collect();
    let begun: BTreeSet<&str> = steps(&journal, "begun", "ARCHIVE").iter().map(|s| s.fid.as_str()).collect();
    assert_eq!(
        (begun.len(), &cancelled),
        (3, &begun),
        "the mover must receive cancels for exactly its three running requests"
    );
    assert_eq!(first.copies(), 3, "no other request may run");
    assert_eq!(second.copies(), 0);
    for entry in files.wait_ended() {
        if entry.action == "ARCHIVE" {
            assert_eq!(entry.status, Status::Cancelled, "{entry:?}");
        }
    }
}
