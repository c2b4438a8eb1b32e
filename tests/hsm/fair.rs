//! Fair share and priorities, with real processes on the embedded Lustre. The tests check the order in which
//! a copytool receives the requests.

use harness::{Daemon, FileSet, Mover, MoverSettings, Request, Settings, Testbed};

/// Returns the file numbers in the order in which the copytool received their requests.
fn order(mover: &Mover<'_>, files: &FileSet<'_>, first: u32) -> Vec<u32> {
    let fids = files.fids();
    let number = |fid: &str| {
        let at = fids.iter().position(|of| of.trim_matches(['[', ']']) == fid.trim_matches(['[', ']']));
        first + u32::try_from(at.expect("the FID belongs to a test file")).unwrap()
    };
    mover.journal().iter().filter(|step| step.step == "received").map(|step| number(&step.fid)).collect()
}

/// Returns the number of owner lookups that the daemon has logged.
fn looked_up(daemon: &Daemon<'_>) -> usize {
    let log = daemon.log();
    let lookups = harness::log::events(&log, "owners_received");
    lookups.iter().filter_map(|line| harness::log::field(line, "files")?.parse::<usize>().ok()).sum()
}

fn one_at_a_time() -> Settings {
    Settings::new().line("max_archive 1").line("max_restore 1").line("max_remove 1")
}

/// A job with ten queued archives delays another job's single archive by at most one turn. The job id is read
/// from the file's extended attribute.
#[test]
fn large_job_delays_another_by_at_most_one_turn() {
    let bed = Testbed::start("fair-job");
    let daemon = Daemon::start(&bed, &one_at_a_time().line("fair_share job"));
    daemon.lock(1);
    let files = FileSet::create(&bed, 0..11);
    for number in 0..11 {
        let job: &[u8] = if number < 10 { b"crowd.1" } else { b"single.2" };
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(files.path(number), "user.job", job, flags).expect("extended attributes work");
    }
    files.part(0..10).archive(&Request::default());
    daemon.wait_known(10);
    files.part(10..11).archive(&Request::default());
    daemon.wait_known(11);
    bed.wait("all owners are known", || looked_up(&daemon) >= 11);
    let mover = MoverSettings::new(&bed, "agent_0", 1).start(&bed);
    daemon.wait_mover("agent_0");
    daemon.lock(0);
    files.wait_archived();
    let order = order(&mover, &files, 0);
    assert_eq!(order.len(), 11);
    assert!(order[..2].contains(&10), "{order:?}");
}

/// Fair share by hint with a weight, and bulk restores that are dispatched after other restores.
#[test]
fn hints_have_weights_and_bulk_restores_wait() {
    let bed = Testbed::start("fair-hint");
    let settings = one_at_a_time()
        .line("fair_share hint:owner")
        .line("share_weight big 3")
        .line("priorities on")
        .line("bulk_hint class=bulk");
    let daemon = Daemon::start(&bed, &settings);
    let files = FileSet::create(&bed, 0..12);
    let mover = MoverSettings::new(&bed, "agent_0", 1).start(&bed);
    daemon.wait_mover("agent_0");
    daemon.lock(1);
    files.part(0..6).archive(&Request::data("owner=big"));
    daemon.wait_known(6);
    files.part(6..12).archive(&Request::data("owner=small"));
    daemon.wait_known(12);
    daemon.lock(0);
    files.wait_archived();
    let archived = order(&mover, &files, 0);
    // The expected ratio is six requests of `big` to two of `small`; the initial tie may go either way.
    let of_small = archived[..8].iter().filter(|&&number| number >= 6).count();
    assert!((2..=3).contains(&of_small), "{archived:?}");

    files.release();
    daemon.lock(1);
    files.part(0..4).restore(&Request::data("class=bulk"));
    daemon.wait_known(4);
    files.part(4..6).restore(&Request::data("owner=big"));
    daemon.wait_known(6);
    daemon.lock(0);
    files.part(0..6).wait_restored();
    let restored = order(&mover, &files, 0)[12..].to_vec();
    assert!(restored[..2].iter().all(|&number| number >= 4), "{restored:?}");
}
