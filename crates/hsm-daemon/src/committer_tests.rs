//! Tests of the committer against a fake store that can fill up or fail.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::{Arc, mpsc};

use coordinatool_hsm_protocol::action::{ActionItem, RequestKey};
use coordinatool_hsm_store::samples::{assign, item, put, remove};
use coordinatool_hsm_store::{Recovery, SyncWait};
use parking_lot::Mutex;

use super::*;

#[derive(Debug, Default)]
struct Disk {
    /// The interval that `tend` returns.
    tend: Option<Duration>,
    /// Number of the snapshot that the store requests.
    wants: Option<u64>,
    /// Log of the appends and snapshot parts that the store received.
    steps: Vec<String>,
    durable: Vec<StoreOp>,
    appended: Vec<StoreOp>,
    full: bool,
    /// The full store still accepts removals, and stops being full once it is empty.
    accepts_removals: bool,
    sync_fails: u32,
    syncs: u32,
    closed: bool,
    poison: Option<u64>,
    held: BTreeSet<RequestKey>,
    /// The operations of each in-flight sync, in asynchronous mode.
    begun: Vec<Vec<StoreOp>>,
    /// Scripted results of `go_on`: the number of finished syncs, or `None` if all in-flight syncs fail.
    answers: Vec<Option<usize>>,
}

#[derive(Debug, Default)]
struct FakeStore {
    disk: Arc<Mutex<Disk>>,
    /// If set, the store syncs asynchronously and the committer polls this descriptor.
    async_fd: Option<OwnedFd>,
}

fn sync_error() -> StoreError {
    let source = io::Error::from_raw_os_error(libc::EIO);
    StoreError::Io { store: "fake".into(), context: "sync".into(), source }
}

fn full() -> StoreError {
    StoreError::Full { store: "fake".into(), source: io::Error::from_raw_os_error(libc::ENOSPC) }
}

/// A snapshot part reflects exactly the commits queued before it, so it must be written after them and before
/// any later commit.
#[test]
fn snapshot_parts_keep_their_order_among_commits() {
    let Fixture { disk: state, committer, reports } =
        fixture_with(Disk { tend: Some(Duration::from_millis(5)), ..Disk::default() });
    committer.commit(1, vec![put(1)]);
    assert_eq!(reports.recv().unwrap(), Report::Done { upto: 1, failed: vec![] });
    state.lock().wants = Some(7);
    assert_eq!(reports.recv().unwrap(), Report::WantsSnapshot(7));
    assert!(matches!(reports.recv().unwrap(), Report::Health(Health { trouble: Some(_), .. })));
    committer.commit(2, vec![put(2), put(3)]);
    committer.snapshot(Snapshot { number: 7, requests: vec![(item(1), None)], last: false });
    committer.commit(3, vec![put(4), put(5), put(6)]);
    committer.snapshot(Snapshot { number: 7, requests: vec![], last: true });
    committer.close();
    let rest: Vec<Report> = reports.iter().collect();
    let taken = rest.iter().filter(|report| **report == Report::SnapshotTaken(7)).count();
    let asked = rest.iter().filter(|report| matches!(report, Report::WantsSnapshot(_))).count();
    assert_eq!((taken, asked), (2, 0), "{rest:?}");
    assert!(rest.contains(&Report::Health(Health::default())), "{rest:?}");
    assert_eq!(state.lock().steps, ["1 ops", "2 ops", "part 1 of 7", "3 ops", "part 0 of 7"]);
}

impl Store for FakeStore {
    fn recover(&mut self, _: &mut dyn FnMut(ActionItem, Option<String>)) -> Result<Recovery, StoreError> {
        Ok(Recovery::default())
    }

    fn append(&mut self, ops: &[StoreOp]) -> Result<(), StoreError> {
        let mut disk = self.disk.lock();
        if disk.full && !(disk.accepts_removals && ops.iter().all(|op| matches!(op, StoreOp::Remove { .. })))
        {
            return Err(full());
        }
        for op in ops {
            if let StoreOp::Put(item) = op
                && Some(item.cookie) == disk.poison
            {
                let store = "fake".into();
                let key = item.key();
                let reason = "poison".into();
                return Err(StoreError::Unstorable { store, key, reason });
            }
        }
        for op in ops {
            match op {
                StoreOp::Put(item) => disk.held.insert(item.key()),
                StoreOp::Remove { key } => disk.held.remove(key),
                _ => false,
            };
        }
        disk.appended.extend_from_slice(ops);
        disk.steps.push(format!("{} ops", ops.len()));
        Ok(())
    }

    fn tend(&mut self) -> Option<Duration> {
        self.disk.lock().tend
    }

    fn wants_snapshot(&self) -> Option<u64> {
        self.disk.lock().wants
    }

    fn snapshot(&mut self, part: &Snapshot) -> Result<(), StoreError> {
        let mut disk = self.disk.lock();
        disk.steps.push(format!("part {} of {}", part.requests.len(), part.number));
        disk.wants.take_if(|_| part.last);
        Ok(())
    }

    fn health(&self) -> Health {
        Health { trouble: self.disk.lock().wants.map(|_| "lost".into()), ..Health::default() }
    }

    fn may_hold(&self, key: &RequestKey) -> bool {
        self.disk.lock().held.contains(key)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        let mut disk = self.disk.lock();
        assert!(disk.begun.is_empty());
        disk.syncs += 1;
        let appended = std::mem::take(&mut disk.appended);
        if disk.sync_fails > 0 {
            disk.sync_fails -= 1;
            return Err(sync_error());
        }
        disk.durable.extend(appended);
        Ok(())
    }

    fn begin_sync(&mut self) -> Result<usize, StoreError> {
        if self.async_fd.is_none() {
            return self.sync().map(|()| 1);
        }
        let mut disk = self.disk.lock();
        let ops = std::mem::take(&mut disk.appended);
        disk.begun.push(ops);
        Ok(0)
    }

    fn wants_sync(&self, more: bool) -> bool {
        !more && self.disk.lock().begun.len() < 3
    }

    fn under_way(&self) -> Option<SyncWait<'_>> {
        let descriptor = self.async_fd.as_ref()?.as_fd();
        if self.disk.lock().begun.is_empty() {
            return None;
        }
        Some(SyncWait { descriptor, until: Instant::now() + Duration::from_secs(60), enough: 1 })
    }

    fn go_on(&mut self) -> Result<usize, StoreError> {
        let disk = &mut *self.disk.lock();
        let Some(done) = disk.answers.remove(0) else {
            disk.begun.clear();
            disk.appended.clear();
            return Err(sync_error());
        };
        disk.durable.extend(disk.begun.drain(..done).flatten());
        Ok(done)
    }

    fn has_room(&mut self) -> bool {
        let mut disk = self.disk.lock();
        disk.full &= !(disk.accepts_removals && disk.held.is_empty());
        !disk.full
    }

    fn close(&mut self) -> Result<(), StoreError> {
        self.disk.lock().closed = true;
        Ok(())
    }

    fn describe(&self) -> String {
        "fake".into()
    }
}

struct Fixture {
    disk: Arc<Mutex<Disk>>,
    committer: Committer,
    reports: mpsc::Receiver<Report>,
}

fn fixture() -> Fixture {
    fixture_with(Disk::default())
}

fn fixture_with(disk: Disk) -> Fixture {
    let disk = Arc::new(Mutex::new(disk));
    let store = FakeStore { disk: Arc::clone(&disk), async_fd: None };
    let (send, reports) = mpsc::channel();
    let committer = Committer::start(Box::new(store), move |report| send.send(report).unwrap()).unwrap();
    Fixture { disk, committer, reports }
}

impl Fixture {
    /// Waits until commit `number` is reported, and returns the failed commits.
    fn done(&self, number: u64) -> Vec<(u64, i32)> {
        let mut all = Vec::new();
        loop {
            match self.reports.recv().unwrap() {
                Report::Done { upto, failed } => {
                    all.extend(failed);
                    if upto == number {
                        return all;
                    }
                }
                Report::Full(_) | Report::WantsSnapshot(_) | Report::SnapshotTaken(_) | Report::Health(_) => {
                }
                Report::Closed(result) => panic!("closed: {result:?}"),
            }
        }
    }

    fn wait_until_stored(&self, ops: &[StoreOp]) {
        while self.reports.recv().unwrap() != Report::Full(false) {}
        assert_eq!(self.disk.lock().durable, ops);
    }
}

#[test]
fn commits_are_durable_when_they_are_reported_and_share_syncs() {
    let fixture = fixture();
    for number in 1..=1000 {
        fixture.committer.commit(number, vec![put(number)]);
    }
    assert_eq!(fixture.done(1000), []);
    let disk = fixture.disk.lock();
    assert_eq!(disk.durable, (1..=1000).map(put).collect::<Vec<_>>());
    assert!(disk.syncs <= 1000);
}

#[test]
fn a_full_store_fails_commits_and_writes_them_in_order_when_there_is_room() {
    let fixture = fixture();
    fixture.committer.commit(1, vec![put(1)]);
    assert_eq!(fixture.done(1), []);
    fixture.disk.lock().full = true;
    fixture.committer.commit(2, vec![put(2)]);
    assert_eq!(fixture.done(2), [(2, libc::ENOSPC)]);
    fixture.committer.commit(3, vec![remove(1), put(3)]);
    assert_eq!(fixture.done(3), [(3, libc::ENOSPC)]);
    fixture.disk.lock().full = false;
    fixture.wait_until_stored(&[put(1), put(2), remove(1), put(3)]);
    fixture.committer.commit(4, vec![put(4)]);
    assert_eq!(fixture.done(4), []);
}

/// The daemon starts on a disk that a previous run filled. The full store is reported before any write is
/// attempted.
#[test]
fn store_full_at_startup_is_reported_and_accepts_removals() {
    let fixture = fixture_with(Disk {
        full: true,
        accepts_removals: true,
        held: [item(1).key()].into(),
        ..Disk::default()
    });
    assert_eq!(fixture.reports.recv().unwrap(), Report::Full(true));
    fixture.committer.commit(1, vec![remove(1)]);
    assert_eq!(fixture.done(1), []);
    fixture.wait_until_stored(&[remove(1)]);
}

/// The removals are queued behind a request that does not fit, but only they can free space.
#[test]
fn full_store_recovers_when_its_requests_complete() {
    let fixture = fixture();
    fixture.committer.commit(1, vec![put(1), put(2)]);
    assert_eq!(fixture.done(1), []);
    {
        let mut disk = fixture.disk.lock();
        (disk.full, disk.accepts_removals) = (true, true);
    }
    fixture.committer.commit(2, vec![put(3)]);
    fixture.committer.commit(3, vec![assign(1, "m"), put(4), remove(1), remove(4)]);
    fixture.committer.commit(4, vec![remove(2), put(2), remove(2)]);
    assert_eq!(fixture.done(4), [(2, libc::ENOSPC), (3, libc::ENOSPC), (4, libc::ENOSPC)]);
    fixture.wait_until_stored(&[put(1), put(2), remove(1), remove(2), put(3), put(4), remove(4)]);
}

#[test]
fn a_failed_sync_fails_its_commits_and_they_are_written_again() {
    let fixture = fixture();
    fixture.disk.lock().sync_fails = 1;
    fixture.committer.commit(1, vec![put(1)]);
    assert_eq!(fixture.done(1), [(1, libc::EIO)]);
    fixture.committer.commit(2, vec![put(2)]);
    assert_eq!(fixture.done(2), [(2, libc::EIO)], "the second commit must queue behind the first");
    fixture.committer.close();
    assert_eq!(fixture.reports.recv().unwrap(), Report::Closed(Ok(())));
    let disk = fixture.disk.lock();
    assert_eq!((&disk.durable[..], disk.closed), (&[put(1), put(2)][..], true));
}

#[test]
fn unstorable_request_does_not_affect_others() {
    let fixture = fixture();
    fixture.disk.lock().poison = Some(2);
    fixture.committer.commit(1, vec![put(1), put(2), put(3)]);
    assert_eq!(fixture.done(1), []);
    assert_eq!(fixture.disk.lock().durable, [put(1), put(3)]);
}

#[test]
fn close_reports_lost_changes() {
    let fixture = fixture();
    fixture.disk.lock().full = true;
    fixture.committer.commit(1, vec![put(1)]);
    assert_eq!(fixture.done(1), [(1, libc::ENOSPC)]);
    fixture.committer.close();
    let closed = fixture.reports.iter().find(|report| matches!(report, Report::Closed(_)));
    assert_eq!(closed, Some(Report::Closed(Err("1 changes could not be stored".into()))));
}

/// New commits must not reset the retry timer, or a busy daemon would never retry.
#[test]
fn backlog_is_retried_under_constant_load() {
    let fixture = fixture();
    fixture.disk.lock().sync_fails = 1;
    let end = Instant::now() + Duration::from_secs(60);
    fixture.committer.commit(1, vec![put(1)]);
    assert_eq!(fixture.done(1), [(1, libc::EIO)]);
    for number in 2.. {
        fixture.committer.commit(number, vec![put(number)]);
        if fixture.done(number).is_empty() {
            break;
        }
        assert!(Instant::now() < end, "the store recovered, but the backlog was not retried");
    }
    fixture.committer.close();
    while fixture.reports.recv().unwrap() != Report::Closed(Ok(())) {}
}

/// The first `put` may be on disk even though its sync failed. Without the removal, a restart would run the
/// request again.
#[test]
fn backlog_keeps_removals_of_possibly_stored_requests() {
    let store = FakeStore::default();
    store.disk.lock().sync_fails = 1;
    let report = Box::new(|_| ());
    let mut worker = Worker::new(Box::new(store), report);
    let (_jobs, queue) = job_queue::queue().unwrap();
    for (number, ops) in [(1, vec![put(1)]), (2, vec![remove(1), put(2), remove(2)])] {
        assert!(worker.process_jobs(Job::Commit(number, ops), &queue).is_continue());
        worker.finish_syncs();
    }
    let Worker { store, backlog, .. } = &mut worker;
    backlog.compact(&|key| store.may_hold(key));
    let left: Vec<_> = worker.backlog.groups.iter().flatten().cloned().collect();
    assert_eq!(left, [put(1), remove(1)]);
}

#[test]
fn backlog_drops_requests_that_were_added_and_removed() {
    let mut backlog = Backlog::default();
    let store = FakeStore::default();
    backlog.push(vec![put(1), assign(1, "m")], &store);
    backlog.push(vec![remove(2), put(3)], &store);
    backlog.push(vec![remove(1), put(2), remove(2), put(4), remove(4), put(4)], &store);
    backlog.compact(&|key| store.may_hold(key));
    let left: Vec<_> = backlog.groups.iter().flatten().cloned().collect();
    assert_eq!(left, [remove(2), put(3), put(2), remove(2), put(4), remove(4), put(4)]);
    assert_eq!(backlog.len(), left.len());
}

/// Each commit is reported when its own sync finishes. A failed sync also fails all later syncs and all
/// commits that were only appended. They are rewritten in order, and new commits queue behind them.
#[test]
fn commits_are_durable_one_by_one_and_fail_together() {
    let state = Arc::<Mutex<Disk>>::default();
    let (readable, _writer) = rustix::pipe::pipe().unwrap();
    let (send, reports) = mpsc::channel();
    let store = FakeStore { disk: Arc::clone(&state), async_fd: Some(readable) };
    let mut worker = Worker::new(Box::new(store), Box::new(move |report| send.send(report).unwrap()));
    let (_jobs, queue) = job_queue::queue().unwrap();
    let all = || reports.try_iter().collect::<Vec<_>>();
    for number in 1..=5 {
        assert!(worker.process_jobs(Job::Commit(number, vec![put(number)]), &queue).is_continue());
        worker.try_begin_sync(MoreCommits::NoneWaiting);
    }
    assert_eq!(all(), []);
    state.lock().answers = vec![Some(0), Some(1), None];
    worker.advance_syncs();
    assert_eq!(all(), []);
    worker.advance_syncs();
    assert_eq!(all(), [Report::Done { upto: 1, failed: vec![] }]);
    worker.advance_syncs();
    let failed = |number| vec![(number, libc::EIO)];
    let two = Report::Done { upto: 2, failed: failed(2) };
    assert_eq!(all(), [two, Report::Done { upto: 3, failed: failed(3) }]);
    // No sync was started for commits 4 to 6, and commit 6 arrives after the failure.
    assert!(worker.process_jobs(Job::Commit(6, vec![put(6)]), &queue).is_continue());
    worker.try_begin_sync(MoreCommits::NoneWaiting);
    let failed = (4..=6).flat_map(failed).collect();
    assert_eq!(all(), [Report::Done { upto: 6, failed }]);
    worker.retry_backlog();
    assert_eq!(state.lock().durable, (1..=6).map(put).collect::<Vec<_>>());
    assert!(worker.process_jobs(Job::Commit(7, vec![put(7)]), &queue).is_continue());
    state.lock().answers = vec![Some(1)];
    drop(_writer);
    worker.finish_syncs();
    assert_eq!(all(), [Report::Done { upto: 7, failed: vec![] }]);
}
