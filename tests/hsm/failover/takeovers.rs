//! The work and the state that a successor takes over.

use harness::{
    FailoverGroup, FileSet, Gate, Peer, Redis, Request, Signal, Testbed, TestbedSettings, wait_limit,
};

use super::{
    A, B, RUNNING_PER_MOVER, check_archived_once, received, settings, start_mover, start_pair, wait_archives,
    wait_listed,
};

/// Lets `end_term` end the term of A while two movers are copying and more requests are queued.
fn copies_continue(bed: &Testbed, end_term: fn(&mut FailoverGroup<'_>)) {
    let redis = Redis::start(bed);
    let mut group = start_pair(bed, &settings(&redis));
    let first_epoch = group.wait_active(A);
    let gate = Gate::closed_for_all(bed, "copies");
    let movers = [&start_mover(bed, "m0", &gate), &start_mover(bed, "m1", &gate)];
    let running = movers.len() * RUNNING_PER_MOVER;
    let files = FileSet::create(bed, 0..20);
    files.part(0..10).archive(&Request::default());
    wait_archives(bed, &group, A, 10 - running, running);
    bed.wait("the movers are copying", || received(&movers, "ARCHIVE").len() == running);

    end_term(&mut group);
    // No daemon is active after a failure, so the MDTs keep these requests or send them to A.
    files.part(10..20).archive(&Request::default());
    assert!(group.wait_active(B) > first_epoch);
    wait_archives(bed, &group, B, 20 - running, running);
    gate.open();
    check_archived_once(&files, &movers);
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
}

#[test]
fn copies_continue_after_a_switchover() {
    copies_continue(&Testbed::start("fo-switchover"), |group| {
        group.switch_over(A, B);
        assert_eq!(group.registrations(A), 0);
    });
}

#[test]
fn copies_continue_after_a_stop() {
    copies_continue(&Testbed::start("fo-stop"), |group| {
        assert!(group.process(A).terminate(wait_limit()).success())
    });
}

/// Released Lustre versions keep the registration of a killed daemon.
#[test]
fn copies_continue_after_a_kill() {
    copies_continue(&TestbedSettings::new("fo-kill").released().start(), |group| group.process(A).kill());
}

#[test]
fn copies_continue_after_a_hang() {
    copies_continue(&Testbed::start("fo-hang"), |group| group.process(A).freeze());
}

/// When A resumes, it has requests in its pipe and an idle mover that cannot check epochs.
#[test]
fn a_resumed_daemon_sends_nothing_and_deregisters() {
    let bed = Testbed::start("fo-resume");
    let redis = Redis::start(&bed);
    let mut group = FailoverGroup::local(&bed, 2);
    group.configure(&settings(&redis));
    // Without `settle_ms 0`, B would inherit the first term's wait for movers, and would wait for the C
    // mover.
    group.configure_daemon(A, &settings(&redis).line("settle_ms 0"));
    group.start();
    let mut c_mover = Peer::connect(group.address(A)).unwrap();
    c_mover.ehlo("c_mover");
    c_mover.ask_for_work(10);
    wait_listed(&bed, &redis, "c_mover");
    group.process(A).freeze();
    let files = FileSet::create(&bed, 0..6);
    files.archive(&Request::default());
    bed.wait("the MDTs have sent the requests to A", || {
        files.entries().iter().all(|entry| entry.deliveries == 1)
    });
    let epoch = group.wait_active(B);
    wait_archives(&bed, &group, B, files.len(), 0);
    assert_eq!(group.registrations(A), bed.mdts());

    group.process(A).signal(Signal::CONT);
    assert_eq!(c_mover.recv(), None);
    group.wait_standby(A, B);
    bed.wait("A has deregistered", || group.registrations(A) == 0);
    assert_eq!(redis.assigned().len(), 0);
    let mover = start_mover(&bed, "m0", &Gate::open_for_all(&bed, "copies"));
    check_archived_once(&files, &[&mover]);
    assert_eq!(group.wait_active(B), epoch, "A must not disturb the term of B");
}

/// If redis has lost no writes, the successor does not wait `settle_ms` for a mover that is gone.
#[test]
fn an_intact_redis_holds_no_request_after_a_kill() {
    let bed = Testbed::start("fo-intact");
    let redis = Redis::start(&bed);
    let mut group = FailoverGroup::local(&bed, 2);
    group.configure(&settings(&redis));
    // The first term cannot know that redis has lost nothing, so it waits `settle_ms`. Turn that off,
    // because B would inherit the rest of the wait.
    group.configure_daemon(A, &settings(&redis).line("settle_ms 0"));
    group.start();
    let gate = Gate::closed_for_all(&bed, "gone");
    let mut gone = start_mover(&bed, "gone", &gate);
    let files = FileSet::create(&bed, 0..10);
    files.archive(&Request::default());
    let queued = files.len() - RUNNING_PER_MOVER;
    wait_archives(&bed, &group, A, queued, RUNNING_PER_MOVER);
    group.process(A).kill();
    gone.kill_all();

    let _mover = start_mover(&bed, "m0", &Gate::open_for_all(&bed, "copies"));
    bed.wait("the queued requests complete", || files.archived() == queued);
    wait_archives(&bed, &group, B, 0, RUNNING_PER_MOVER);
}

#[test]
fn the_lock_and_drained_movers_survive_takeovers() {
    let bed = Testbed::start("fo-lock");
    let redis = Redis::start(&bed);
    let mut group = start_pair(&bed, &settings(&redis));
    let gate = Gate::open_for_all(&bed, "copies");
    let drained = start_mover(&bed, "drained", &gate);
    let working = start_mover(&bed, "working", &gate);
    wait_listed(&bed, &redis, "working");
    bed.wait("the mover is drained", || group.api(A, "POST", "movers/drained/drain", "").code == 200);
    assert_eq!(group.api(A, "POST", "lock", r#"{"lock": "locked"}"#).code, 200);
    let files = FileSet::create(&bed, 0..12);
    files.archive(&Request::default());
    wait_archives(&bed, &group, A, files.len(), 0);

    group.switch_over(A, B);
    group.wait_standby(A, B);
    group.process(B).kill();
    group.wait_active(A);
    bed.wait("both movers have reconnected", || {
        group.query(A, "status").is_some_and(|status| status["movers"].as_array().unwrap().len() == 2)
    });
    assert_eq!(group.query(A, "status").unwrap()["lock"], "locked");
    wait_archives(&bed, &group, A, files.len(), 0);
    assert_eq!(group.api(A, "POST", "lock", r#"{"lock": "unlocked"}"#).code, 200);
    check_archived_once(&files, &[&working]);
    assert_eq!(drained.journal(), []);
}

/// The steps of "From one daemon to two" in `docs/hsm/failover.md`.
#[test]
fn a_single_daemon_is_upgraded_by_a_restart() {
    let bed = Testbed::start("fo-upgrade");
    let redis = Redis::start(&bed);
    let mut group = FailoverGroup::local(&bed, 2);
    // The store of a single daemon lists no movers, so the first term holds its requests for `settle_ms`.
    let settings = settings(&redis).line("settle_ms 2000");
    group.configure(&settings.clone().line("failover off"));
    group.spawn(A);
    let gate = Gate::closed_for_all(&bed, "copies");
    let mover = start_mover(&bed, "m0", &gate);
    let files = FileSet::create(&bed, 0..10);
    files.archive(&Request::default());
    let queued = files.len() - RUNNING_PER_MOVER;
    wait_archives(&bed, &group, A, queued, RUNNING_PER_MOVER);
    assert_eq!(group.api(A, "GET", "failover", "").code, 409);

    group.configure(&settings);
    assert!(group.process(A).terminate(wait_limit()).success());
    group.start();
    wait_archives(&bed, &group, A, queued, RUNNING_PER_MOVER);
    group.switch_over(A, B);
    gate.open();
    check_archived_once(&files, &[&mover]);
}

#[test]
fn threads_and_descriptors_do_not_grow_with_the_number_of_terms() {
    /// A leak of one thread or descriptor per term exceeds the tolerance.
    const ROUNDS: u32 = 8;
    /// The number of additional threads or descriptors that is accepted: idle threads of the runtime's pool,
    /// and connections that are being replaced.
    const TOLERANCE: usize = 3;
    let bed = Testbed::start("fo-leaks");
    let redis = Redis::start(&bed);
    let mut group = start_pair(&bed, &settings(&redis));
    let pid = group.process(A).id();
    let usage =
        || ["task", "fd"].map(|kind| std::fs::read_dir(format!("/proc/{pid}/{kind}")).unwrap().count());
    let mover = start_mover(&bed, "m0", &Gate::open_for_all(&bed, "copies"));
    wait_listed(&bed, &redis, "m0");
    let files = FileSet::create(&bed, 0..ROUNDS);
    let mut first = None;
    for round in 0..ROUNDS {
        let file = files.part(round..round + 1);
        file.archive(&Request::default());
        group.switch_over(A, B);
        group.switch_over(B, A);
        file.wait_archived();
        first.get_or_insert_with(usage);
    }
    let first = first.unwrap();
    bed.wait(&format!("the threads and descriptors, now {:?}, are back at {first:?}", usage()), || {
        usage().into_iter().zip(first).all(|(now, first)| now <= first + TOLERANCE)
    });
    check_archived_once(&files, &[&mover]);
}
