//! Runs the sequences of events that only one seed in tens of thousands produces.
//!
//! After almost any change to the simulator, the same seed produces different events. These tests inject the
//! faults themselves, so they keep testing the same sequences.

use std::time::Duration;

use coordinatool_hsm_core::config::{HostChoice, HostMapping, Limit};
use coordinatool_hsm_core::{HsmConfig, OperatorCommand};
use coordinatool_sim_common::lustre_version::LustreVersion;
use lustre_sim::mdt::{Action, Call, FsEvent, LedgerEntry, NewFile, RecordStatus, UserRequest};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::HS_ARCHIVED;

use super::Check;
use super::checker::key_of;
use super::mover::{Attempt, Stage};
use super::orders::OrderPlan;
use super::redis::Loss;
use super::scenario::{MILLI, MoverPlan, OnCancel, SECOND, Scenario};
use super::tasks::{Continuation, Task};
use super::timeouts::WatchPlan;
use super::users::UserFile;
use super::world::{USERS, World};

/// Returns a site with one MDT and one fast mover, and without users or random faults.
fn quiet_site() -> Scenario {
    let mover = MoverPlan {
        id: "mover0".to_owned(),
        archives: Vec::new(),
        limits: [None; 3],
        cancels: OnCancel::Ignore,
        c_library: false,
        is_native: false,
        progress: true,
        silent_on_missing: false,
        hangs: false,
        forks: false,
        uses_wrong_mdt: false,
        step: 10 * MILLI,
        steps: 1,
    };

    // Use long times, so that no lease or grace period expires during these tests.
    let config = HsmConfig {
        fsname: "testfs0".to_owned(),
        client_grace: Duration::from_secs(600),
        lease: Duration::from_secs(600),
        ask_lustre: true,
        ..HsmConfig::default()
    };

    Scenario {
        lustre: LustreVersion::V2_15,
        config,
        store: true,
        redis: false,
        movers: vec![mover],
        late: false,
        mdts: 1,
        max_requests: 20,
        files: 0,
        fault_period: 400 * SECOND,
        fault_every: 0,
        net_delay: MILLI,
        sync_delay: MILLI,
        archives_fill: false,
        orders: OrderPlan::default(),
        watch: WatchPlan { unaided: true, ..WatchPlan::default() },
    }
}

impl World {
    /// Starts a site, and waits until the movers have connected.
    fn started(scenario: Scenario) -> Self {
        Self::new(1, scenario, false).start()
    }

    /// Starts a site with a redis that makes no backups by itself.
    fn started_with_redis(scenario: Scenario) -> Self {
        let mut world = Self::new(1, scenario, false);
        world.scenario.redis = true;
        world.redis = Some(Box::default());
        world.start()
    }

    fn start(mut self) -> Self {
        self.bad_view = None;
        self.wait(10 * SECOND);
        self
    }

    #[track_caller]
    fn wait_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        self.run_until(is_done).unwrap();
    }

    #[track_caller]
    fn wait(&mut self, time: u64) {
        // The clock moves only from one event to the next, so schedule an event at `end`. `DaemonStart` has
        // no effect while the daemon is running.
        let end = self.now + time;
        self.after(time, Task::DaemonStart);
        self.wait_until(|world| world.now >= end);
    }

    fn user_call(&mut self, call: Call, then: Continuation) {
        self.call(USERS, call, then);
        self.wait(10 * MILLI);
    }

    fn create_file(&mut self) -> Fid {
        let file = self.users.len();
        self.users.push(UserFile::default());
        self.user_call(Call::Create { mdt: 0, file: NewFile::default() }, Continuation::Created { file });
        self.users[file].fid.unwrap()
    }

    fn create_archived_file(&mut self) -> Fid {
        let fid = self.create_file();
        self.request(UserRequest::new(Action::Archive, [fid], b""));
        self.wait_until(|world| world.last_request().status == RecordStatus::Succeed);
        self.wait(SECOND);
        fid
    }

    fn request(&mut self, request: UserRequest) {
        self.user_call(Call::Request(request), Continuation::Ignore);
    }

    fn last_request(&self) -> &LedgerEntry {
        self.fs.ledger().last().unwrap()
    }

    /// Waits until the mover has begun a request, and then pauses the mover.
    fn pause_mover_at_work(&mut self, time: u64) {
        self.wait_until(|world| world.movers[0].has_running_work(0));
        self.stop_mover(0, time);
    }

    fn restart_mdt_and_wait(&mut self) {
        self.restart_mdt();
        self.wait_until(|world| world.fs.mdts()[0].is_up());
        self.wait(2 * SECOND);
    }

    /// Kills the daemon, lets redis lose data in the meantime, and waits for the next daemon.
    fn lose_daemon_and_redis(&mut self, loss: Loss) {
        self.redis().unwrap().stop();
        self.end_daemon(false).unwrap();
        self.redis_back(loss);
        self.wait_until(|world| world.daemon.is_some());
    }
}

#[test]
fn a_request_that_a_mover_reads_late_is_not_attributed_to_the_next_daemon() {
    let mut world = World::started_with_redis(quiet_site());
    let fid = world.create_file();

    // The first daemon stores the request and sends it to a mover that is paused.
    world.stop_mover(0, 60 * SECOND);
    world.request(UserRequest::new(Action::Archive, [fid], b""));
    world.wait(5 * SECOND);
    let key = key_of(world.last_request());

    // The operator queues the request at the next daemon. That daemon does not sync its store until the mover
    // has read the request from the first daemon.
    world.lose_daemon_and_redis(Loss::Everything);
    world.sync_planned = true;
    world.wait_until(|world| !world.movers[0].attempts.is_empty());
    assert_eq!(world.daemon.as_ref().unwrap().not_durable(), [key]);
    world.sync_planned = false;

    assert_eq!(world.run().unwrap().succeeded, 1);
}

#[test]
fn a_daemon_that_stops_cleanly_reads_its_pipe() {
    let mut world = World::started(quiet_site());
    let fid = world.create_file();

    world.pipe_at = world.now + 5 * SECOND;
    world.request(UserRequest::new(Action::Archive, [fid], b""));
    world.wait_until(|world| !world.last_request().sent.is_empty());
    assert_eq!(world.daemon.as_ref().unwrap().stored(), 0);
    world.end_daemon(true).unwrap();

    let report = world.run().unwrap();
    assert_eq!((report.succeeded, report.frames_lost, report.requeued), (1, 0, 0));
}

#[test]
fn requests_that_the_client_of_a_killed_daemon_discards_are_recovered() {
    let mut world = World::started(Scenario { mdts: 2, ..quiet_site() });
    let first = world.create_file();
    world.users.push(UserFile::default());
    world.user_call(Call::Create { mdt: 1, file: NewFile::default() }, Continuation::Created { file: 1 });
    let second = world.users[1].fid.unwrap();

    // Both MDTs send a list before the next daemon starts. Only the MDT that sends first gets an error.
    world.end_daemon(false).unwrap();
    world.call(
        USERS,
        Call::Request(UserRequest::new(Action::Archive, [first, second], b"")),
        Continuation::Ignore,
    );
    world.wait_until(|world| world.daemon.is_some());
    let statuses: Vec<_> = world.fs.ledger().map(|entry| entry.status).collect();
    assert_eq!(statuses, [RecordStatus::Waiting, RecordStatus::Started]);

    let report = world.run().unwrap();
    assert_eq!((report.succeeded, report.frames_lost), (2, 1));
}

#[test]
fn a_remove_that_is_reported_late_leaves_the_file_archived() {
    let mut site = Scenario { store: false, ..quiet_site() };
    let without_removes = [None, None, Some(0)];
    site.movers.push(MoverPlan {
        id: "mover1".to_owned(),
        limits: without_removes,
        ..site.movers[0].clone()
    });
    let mut world = World::started(site);
    let fid = world.create_archived_file();

    // The MDT forgets the REMOVE. The mover deletes the copy, and is paused before it can tell the daemon.
    world.request(UserRequest::new(Action::Remove, [fid], b""));
    world.wait_until(|world| world.movers[0].has_running_work(0));
    world.restart_mdt();
    world.wait_until(|world| !world.backend.contains_key(&fid));
    world.stop_mover(0, 120 * SECOND);

    // The next daemon has no record of the REMOVE, so the other mover can create a new copy.
    world.end_daemon(false).unwrap();
    world.wait(40 * SECOND);
    world.user_call(Call::Write { fid, version: None }, Continuation::Wrote { fid });
    world.request(UserRequest::new(Action::Archive, [fid], b""));

    world.wait(300 * SECOND);
    assert!(world.backend.contains_key(&fid) && world.fs.file(fid).unwrap().has(HS_ARCHIVED));
    world.run().unwrap();
}

#[test]
fn an_archive_of_a_released_file_does_not_block_its_restore() {
    let mut site = quiet_site();
    site.config.limits.movers = vec![("*".to_owned(), Limit { max: Some(1), ..Limit::default() })];
    site.movers[0].forks = true;
    site.movers[0].step = 200 * SECOND;
    let mut world = World::started(site);
    let fid = world.create_file();

    // The mover dies, and its child continues the ARCHIVE. The next process gets the same request.
    world.request(UserRequest::new(Action::Archive, [fid], b""));
    world.wait_until(|world| world.movers[0].has_running_work(0));
    world.wait(10 * MILLI);
    world.crash_mover(0).unwrap();
    world.pause_mover_at_work(250 * SECOND);

    // The child completes the request. The file is released before the new mover process reads the file.
    world.wait_until(|world| world.last_request().status == RecordStatus::Succeed);
    world.user_call(Call::Release { fid }, Continuation::Ignore);

    assert_eq!(world.run().unwrap().blocked_archives, 1);
}

#[test]
fn a_reused_cookie_does_not_give_a_file_the_data_of_another() {
    let mut site = quiet_site();
    site.movers.push(MoverPlan { id: "mover1".to_owned(), archives: vec![2], ..site.movers[0].clone() });
    site.movers[0].archives = vec![1];
    let mut world = World::started_with_redis(site);
    let released = world.create_archived_file();
    world.user_call(Call::Release { fid: released }, Continuation::Ignore);

    // This request waits for a paused mover. It stays in the MDT's log, so a restarted MDT continues to
    // number its cookies from this request's cookie.
    let waiting = world.create_file();
    world.stop_mover(1, 300 * SECOND);
    world.request(UserRequest { archive_id: 2, ..UserRequest::new(Action::Archive, [waiting], b"") });

    // Redis is backed up while it holds an ARCHIVE. The MDT purges that request a minute after its
    // completion.
    let other = world.create_file();
    world.request(UserRequest::new(Action::Archive, [other], b""));
    world.pause_mover_at_work(SECOND);
    let cookie = world.last_request().cookie;
    world.redis().unwrap().sync_disk();
    world.redis().unwrap().make_copy();
    world.wait_until(|world| world.last_request().purged.is_some());
    world.user_call(Call::Write { fid: other, version: None }, Continuation::Wrote { fid: other });

    // A RESTORE gets the cookie of the purged ARCHIVE. The RESTORE is lost when the daemon dies.
    world.restart_mdt_and_wait();
    world.pipe_at = world.now + 5 * SECOND;
    world.request(UserRequest::new(Action::Restore, [released], b""));
    assert_eq!(world.last_request().cookie, cookie);

    // The next daemon recovers the old ARCHIVE. That request seems to be valid, because the MDT's log has a
    // new ARCHIVE for the same file.
    world.request(UserRequest::new(Action::Archive, [other], b""));
    world.wait_until(|world| !world.last_request().sent.is_empty());
    world.lose_daemon_and_redis(Loss::Older);

    world.run().unwrap();
}

#[test]
fn an_archive_whose_record_is_lost_in_a_crash_does_not_complete_the_restore_with_its_cookie() {
    for is_running in [false, true] {
        // The second mover needs 100 seconds for an archive, and sends the MDT nothing in that time.
        let mut site = quiet_site();
        let slow =
            MoverPlan { archives: vec![2], progress: false, step: 100 * SECOND, ..site.movers[0].clone() };
        site.movers.push(MoverPlan { id: "mover1".to_owned(), limits: [Some(1); 3], ..slow });
        site.movers[0].archives = vec![1];
        let mut world = World::started(site);
        let released = world.create_archived_file();
        world.user_call(Call::Release { fid: released }, Continuation::Ignore);

        for _ in 0..if is_running { 1 } else { 2 } {
            let fid = world.create_file();
            world.request(UserRequest { archive_id: 2, ..UserRequest::new(Action::Archive, [fid], b"") });
            world.wait(2 * SECOND);
        }
        let lost = key_of(world.last_request());

        world.forgotten.extend(world.fs.mdts()[0].running().map(|request| (0, request.record.cookie)));
        world.mdt_event(FsEvent::CrashMdt(0));
        world.after(SECOND, Task::MdtStart { mdt: 0 });
        world.wait(3 * SECOND);

        // Pause the mover, so that the MDT has not bound the RESTORE to a volatile file by the time the lost
        // ARCHIVE would complete.
        world.stop_mover(0, 300 * SECOND);
        world.request(UserRequest::new(Action::Restore, [released], b""));
        assert_eq!(world.last_request().cookie, lost.cookie);

        world.wait(350 * SECOND);
        assert!(world.fs.file(lost.fid).unwrap().has(HS_ARCHIVED), "{is_running}");
        assert!(!world.fs.file(released).unwrap().released(), "{is_running}");
        world.run().unwrap();
    }
}

/// Returns a site with two movers and short leases. The first mover needs up to two seconds for a step, and gets
/// the requests while the second one is paused.
fn site_with_short_leases(is_native: bool) -> Scenario {
    let mut site = quiet_site();
    site.config.lease = Duration::from_secs(5);
    site.config.client_grace = Duration::from_secs(5);
    site.movers[0].is_native = is_native;
    site.movers.push(MoverPlan { id: "mover1".to_owned(), ..site.movers[0].clone() });
    site.movers[0].step = 2 * SECOND;
    site
}

impl World {
    /// Submits a request, and waits until the first mover is about to change the archive for it.
    fn run_on_first_mover_until_write(&mut self, action: Action, fid: Fid) {
        self.stop_mover(1, 15 * SECOND);
        self.wait(10 * SECOND);
        self.request(UserRequest::new(action, [fid], b""));
        let is_writing = |attempt: &Attempt| matches!(attempt.stage, Stage::Writing { .. });
        self.wait_until(|world| world.movers[0].attempts.values().any(is_writing));
    }

    /// Tries for a minute to give a file new content, to archive it and to release it. Returns whether it is
    /// released.
    fn try_to_release_new_content(&mut self, fid: Fid) -> bool {
        self.user_call(Call::Write { fid, version: None }, Continuation::Wrote { fid });
        for _ in 0..3 {
            self.request(UserRequest::new(Action::Archive, [fid], b""));
            self.wait(20 * SECOND);
        }
        self.user_call(Call::Release { fid }, Continuation::Ignore);
        self.fs.file(fid).unwrap().released()
    }
}

#[test]
fn a_mover_that_resumes_late_destroys_no_data() {
    let faults: [fn(&mut World); 3] = [
        |_| {},
        |world| world.silence_host(0),
        |world| {
            world.silence_host(0);
            world.end_daemon(false).unwrap();
        },
    ];
    for is_native in [false, true] {
        for action in [Action::Archive, Action::Remove] {
            for fault in faults {
                let mut world = World::started(site_with_short_leases(is_native));
                let fid =
                    if action == Action::Remove { world.create_archived_file() } else { world.create_file() };
                world.run_on_first_mover_until_write(action, fid);
                world.stop_mover(0, 200 * SECOND);
                fault(&mut world);
                world.wait(30 * SECOND);

                // Only a mover with a trash loses its request.
                let is_released = world.try_to_release_new_content(fid);
                let report = world.run().unwrap();
                assert_eq!(
                    (is_released, report.late_writes, report.lost_files),
                    (is_native, 1, 0),
                    "{action:?}"
                );
            }
        }
    }
}

#[test]
fn an_overtaken_archive_does_not_mark_the_released_file_dirty() {
    let mut site = Scenario { lustre: LustreVersion::Next, ..site_with_short_leases(true) };
    let mapping = |tag: &str, mover: &str| HostMapping {
        tag: tag.to_owned(),
        hosts: vec![mover.to_owned()],
        choice: HostChoice::Any,
    };
    site.config.host_mappings = vec![mapping("t=a", "mover0"), mapping("t=b", "mover1")];
    let mut world = World::started(site);
    let fid = world.create_file();

    // The first request waits for its frozen mover, and the MDT keeps it.
    world.request(UserRequest::new(Action::Archive, [fid], b"t=a"));
    let is_writing = |attempt: &Attempt| matches!(attempt.stage, Stage::Writing { .. });
    world.wait_until(|world| world.movers[0].attempts.values().any(is_writing));
    world.stop_mover(0, 200 * SECOND);
    world.wait(30 * SECOND);

    // The other mover completes a second request for the same file.
    world.request(UserRequest::new(Action::Archive, [fid], b"t=b"));
    world.end_daemon(true).unwrap();
    world.wait(60 * SECOND);
    world.user_call(Call::Release { fid }, Continuation::Ignore);
    assert!(world.fs.file(fid).unwrap().released());

    world.run().unwrap();
}

#[test]
fn an_archive_that_continues_after_its_cancel_destroys_no_data() {
    let mut site = site_with_short_leases(false);
    site.movers[0].cancels = OnCancel::Acknowledge;
    site.movers[0].step = 3000 * SECOND;
    let mut world = World::started(site);
    let fid = world.create_file();
    world.run_on_first_mover_until_write(Action::Archive, fid);
    world.order(OperatorCommand::Drain { mover: "mover0".to_owned(), on: true }).unwrap();
    world.request(UserRequest::new(Action::Cancel, [fid], b""));
    world.wait_until(|world| world.movers[0].attempts.values().any(|attempt| attempt.cancel_acked));

    let is_released = world.try_to_release_new_content(fid);
    assert!(world.movers[0].attempts.len() == 1, "the cancelled copy must still be running");
    assert_eq!((world.run().unwrap().lost_files, is_released), (0, false));
}

#[test]
fn a_restore_with_wrong_data_fails_the_run() {
    let mut world = World::started(quiet_site());
    let fid = world.create_archived_file();
    world.user_call(Call::Release { fid }, Continuation::Ignore);

    world.backend.insert(fid, u64::MAX);
    world.request(UserRequest::new(Action::Restore, [fid], b""));

    assert_eq!(world.run().unwrap_err().check, Check::RestoredContentIsRight.into());
}
