//! Replays requests captured from a real Lustre. The test rebuilds their state in the embedded Lustre with
//! the same FIDs and cookies, queues the captured listing with `coordinatool-client -Q`, and checks that the
//! MDTs accept the mover's completions.

use harness::captured::{ACTIONS, ACTIVE_REQUESTS, Captured};
use harness::ledger::Status;
use harness::{Daemon, MoverSettings, Settings, json};

#[test]
fn requests_of_a_real_lustre_are_queued_and_done() {
    let bed = Captured::testbed("captured").start();
    let captured = Captured::rebuild(&bed, &MoverSettings::new(&bed, "agent_1", 1));
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());

    // `-Q` skips WAITING requests, which the MDT would send anyway. Here they have all been sent already, so
    // queue them again as STARTED.
    let output = bed.client(&["-Q"], ACTIONS);
    assert!(output.status.success() && output.stdout.is_empty(), "{output:?}");
    let output = bed.client(&["-Q"], &ACTIONS.replace("status=WAITING", "status=STARTED"));
    assert!(output.status.success(), "{output:?}");
    daemon.wait_known(8);
    // Three of the requests again, with their data truncated to five bytes. They count as duplicates.
    let output = bed.client(&["-Q"], ACTIVE_REQUESTS);
    assert!(output.status.success(), "{output:?}");
    daemon.wait_known(8);
    let status = daemon.status();
    let pending =
        ["pending_archive", "pending_restore", "pending_remove"].map(|counter| status[counter].clone());
    assert_eq!(pending, [json!(5), json!(2), json!(1)], "{status}");

    let mover = MoverSettings::new(&bed, "agent_2", 2).start(&bed);
    bed.wait("all fourteen requests have completed", || {
        bed.lustre().ledger().iter().all(|entry| entry.has_ended())
    });
    let ledger = bed.lustre().ledger();
    assert_eq!(ledger.len(), 14);
    for entry in &ledger {
        assert_eq!((entry.status, entry.accepted_ends), (Status::Succeeded, 1), "{entry:?}");
    }
    for path in captured.paths() {
        assert_eq!(std::fs::read_to_string(path).unwrap(), Captured::content(path));
    }
    // File a4 was requested for archive 2 with one byte of data; a1 and a2 had more than five bytes.
    let seen: Vec<(String, u32, String)> = mover
        .journal()
        .into_iter()
        .filter(|step| step.step == "begun")
        .map(|step| (step.fid.clone(), step.archive_id, step.text()))
        .collect();
    assert_eq!(seen.len(), 8);
    for (fid, archive, data) in [
        ("0x200000402:0xc:0x0", 1, "tag=f"),
        ("0x200000402:0xd:0x0", 1, "tag=f"),
        ("0x200000402:0xf:0x0", 2, "x"),
        ("0x240000402:0x2:0x0", 1, "mdt1"),
    ] {
        assert!(seen.contains(&(fid.to_owned(), archive, data.to_owned())), "{fid} in {seen:?}");
    }
    daemon.wait_known(0);
}
