//! Model-based test of the redis store, with faults at arbitrary bytes and restarts in between.

use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::Duration;

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_store::redis::values::{Place, item_text, place_of};
use coordinatool_hsm_store::redis::{Options, RedisStore, Server};
use coordinatool_hsm_store::{Snapshot, Store};
use harness::{Random, Redis, poll, wait_limit};
use lustreapi_sys::Fid;

use super::faulty::{FaultyProxy, Plan};
use super::small_bed;

/// The number of distinct requests in the model.
const REQUESTS: u64 = 8;

/// The expected content of the store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Model {
    requests: BTreeMap<RequestKey, (ActionItem, Option<String>)>,
    notes: BTreeMap<String, String>,
}

impl Model {
    fn apply(&mut self, op: &StoreOp) {
        match op {
            StoreOp::Put(item) => {
                let mover = self.requests.get(&item.key()).and_then(|(_, mover)| mover.clone());
                self.requests.insert(item.key(), (item.clone(), mover));
            }
            StoreOp::Assign { key, mover } => {
                self.requests.entry(*key).and_modify(|(_, of)| *of = Some(mover.to_string()));
            }
            StoreOp::Unassign { key } => drop(self.requests.entry(*key).and_modify(|(_, of)| *of = None)),
            StoreOp::Remove { key } => drop(self.requests.remove(key)),
            StoreOp::Note { name, value: Some(value) } => {
                drop(self.notes.insert(name.clone(), value.clone()))
            }
            StoreOp::Note { name, value: None } => drop(self.notes.remove(name)),
        }
    }
}

/// Returns a request whose `shape` selects where it is stored: under the usual field, under another data FID,
/// or in the hash that the C version does not read.
fn item(number: u64, shape: u64, random: &mut Random) -> ActionItem {
    let fid = Fid::new(0x2_0000_0401, number as u32, 0);
    let dfid =
        if shape.is_multiple_of(3) { fid } else { Fid::new(0x2_0000_0500, (10 * number + shape) as u32, 0) };
    // Some requests are long, so that one sync needs several transactions.
    let long = if random.chance(20) { 60_000 } else { 4 };
    let data: Vec<u8> = if shape == 2 { b"\xff".to_vec() } else { vec![b'x'; random.below(long) as usize] };
    ActionItem {
        action: Action::Remove,
        fid,
        dfid,
        extent_offset: 0,
        extent_length: u64::MAX,
        cookie: 1000 + number,
        gid: 0,
        archive_id: u32::from(shape != 5),
        flags: 0,
        data: data.into(),
        timestamp: 1 + number as i64,
        extra: "".into(),
    }
}

/// Returns a random operation that the daemon could perform in the state `known`.
fn next_op(known: &Model, random: &mut Random) -> StoreOp {
    let number = random.below(REQUESTS);
    let put = item(number, random.below(7), random);
    let key = put.key();
    match (random.below(10), known.requests.get(&key)) {
        (0, _) => {
            let value = random.chance(60).then(|| format!("v{}", random.below(1000)));
            StoreOp::Note { name: format!("note/{}", random.below(3)), value }
        }
        (_, None) | (1, Some((_, None))) => StoreOp::Put(put),
        (1..6, Some((_, None))) => {
            let mover = ["mover1", "mover2", "odd\0mover"][random.below(3) as usize];
            StoreOp::Assign { key, mover: mover.into() }
        }
        (1..6, Some(_)) => StoreOp::Unassign { key },
        _ => StoreOp::Remove { key },
    }
}

/// A store under test, with the operations that it was given.
struct Run<'bed> {
    redis: &'bed Redis<'bed>,
    proxy: FaultyProxy,
    spill: PathBuf,
    store: Option<RedisStore>,
    runs: u64,
    /// `states[n]` is the expected content after the first `n` entries of `groups`.
    states: Vec<Model>,
    groups: Vec<Vec<StoreOp>>,
    /// The number of groups that were reported as durable; `appended` counts those passed to the store.
    durable: usize,
    appended: usize,
    /// For each sync in progress, the number of groups that are durable once it completes.
    begun: VecDeque<usize>,
    random: Random,
    label: String,
}

impl<'bed> Run<'bed> {
    fn new(redis: &'bed Redis<'bed>, spill: PathBuf, seed: u64) -> Self {
        let mut run = Self {
            redis,
            proxy: FaultyProxy::start(redis),
            spill,
            store: None,
            runs: 0,
            states: vec![Model::default()],
            groups: Vec::new(),
            durable: 0,
            appended: 0,
            begun: VecDeque::new(),
            random: Random::new(seed),
            label: format!("seed {seed}"),
        };
        run.start();
        run
    }

    fn store(&mut self) -> &mut RedisStore {
        self.store.as_mut().expect("the store is started")
    }

    fn known(&self) -> Model {
        self.states.last().cloned().unwrap_or_default()
    }

    /// Starts the store and checks the recovered content against the model.
    fn start(&mut self) {
        let address = self.proxy.address();
        let host = address.ip().to_string();
        let port = address.port();
        let found = poll(wait_limit(), || {
            self.runs += 1;
            let server = Server { host: host.clone(), port, user: None, password: None };
            let namespace = "coordinatool".to_owned();
            let fsname = "lus".to_owned();
            let options = Options { server, namespace, fsname, run: self.runs };
            let mut store = RedisStore::open(options, &self.spill).unwrap().ok()?;
            let mut found = Model::default();
            let mut take = |item: ActionItem, mover| {
                let twice = found.requests.insert(item.key(), (item, mover));
                assert_eq!(twice, None, "a request was recovered twice");
            };
            let recovery = store.recover(&mut take).ok()?;
            assert_eq!(recovery.quarantined, Vec::<String>::new());
            found.notes = store.take_notes().into_iter().collect();
            self.store = Some(store);
            Some(found)
        });
        let found = found.unwrap_or_else(|| panic!("{}: the store does not start", self.label));
        self.check(&found);
        self.states = vec![found];
        self.groups.clear();
        (self.durable, self.appended) = (0, 0);
        self.begun.clear();
    }

    /// Asserts that each recovered request and note matches the last durable state or a later one.
    fn check(&self, found: &Model) {
        let allowed = &self.states[self.durable..];
        let label = &self.label;
        for number in 0..REQUESTS {
            let key = item(number, 0, &mut Random::new(0)).key();
            let items: Vec<_> =
                allowed.iter().map(|known| known.requests.get(&key).map(|(item, _)| item)).collect();
            let movers: Vec<_> =
                allowed.iter().map(|known| known.requests.get(&key).map(|(_, of)| of)).collect();
            let at = found.requests.get(&key);
            let got = at.map(|(item, _)| item);
            assert!(items.contains(&got), "{label}: request {number} is {got:?}, expected one of {items:?}");
            let changed = items.iter().any(|other| *other != items[0]);
            let none = changed && at.is_some_and(|(_, mover)| mover.is_none());
            let mover = at.map(|(_, mover)| mover);
            let some_mover = changed && mover.is_some_and(|mover| movers.contains(&Some(mover)));
            let fits = none || some_mover || movers.contains(&mover);
            assert!(fits, "{label}: request {number} is assigned to {mover:?}, expected one of {movers:?}");
        }
        for name in (0..3).map(|name| format!("note/{name}")) {
            let allowed: Vec<_> = allowed.iter().map(|known| known.notes.get(&name)).collect();
            let got = found.notes.get(&name);
            assert!(allowed.contains(&got), "{label}: note {name} is {got:?}, expected one of {allowed:?}");
        }
    }

    /// Generates a group of operations, and appends it unless earlier groups still have to be appended again.
    fn change(&mut self) {
        let mut known = self.known();
        let mut group = Vec::new();
        let many = if self.random.chance(10) { 80 } else { 6 };
        for _ in 0..=self.random.below(many) {
            let op = next_op(&known, &mut self.random);
            known.apply(&op);
            println!("  {}: {op:?}", self.groups.len() + 1);
            group.push(op);
        }
        self.states.push(known);
        self.groups.push(group);
        if self.appended + 1 == self.groups.len() {
            self.append();
        }
    }

    fn append(&mut self) {
        while let Some(group) = self.groups.get(self.appended).cloned() {
            self.store().append(&group).unwrap();
            self.appended += 1;
        }
    }

    /// Begins a sync if some appended groups are not covered by one.
    fn begin(&mut self) {
        if self.begun.back().copied().unwrap_or(self.durable) < self.appended {
            self.begun.push_back(self.appended);
            let done = self.store().begin_sync();
            self.done(done);
        }
    }

    fn poll_sync(&mut self) {
        let done = self.store().go_on();
        self.done(done);
    }

    /// Prints a trace line for debugging a failure.
    fn note(&self, label: &str) {
        let health = self.store.as_ref().and_then(|store| store.health().trouble);
        println!(
            "{} {label}: durable {} of {} ({} appended) {health:?}",
            self.label,
            self.durable,
            self.groups.len(),
            self.appended
        );
    }

    fn done(&mut self, done: Result<usize, coordinatool_hsm_store::StoreError>) {
        match done {
            Ok(done) => {
                for _ in 0..done {
                    self.durable = self.begun.pop_front().expect("no more syncs complete than were begun");
                }
            }
            Err(_) => {
                self.begun.clear();
                self.appended = self.durable;
            }
        }
    }

    /// Runs the store's periodic maintenance, and writes a snapshot if the store requests one.
    fn tend(&mut self) {
        self.store().tend();
        let Some(number) = self.store().wants_snapshot() else { return };
        self.settle();
        let all: Vec<_> = self.known().requests.into_values().collect();
        let (first, rest) = all.split_at(self.random.below(all.len() as u64 + 1) as usize);
        for (requests, last) in [(first, false), (rest, true)] {
            // If the snapshot fails, the store requests another.
            let _ = self.store().snapshot(&Snapshot { number, requests: requests.to_vec(), last });
        }
    }

    /// Waits until all syncs in progress have completed.
    fn settle(&mut self) {
        loop {
            self.begin();
            let Some(under_way) = self.store().under_way() else { return };
            let mut waiting =
                [rustix::event::PollFd::from_borrowed_fd(under_way.descriptor, rustix::event::PollFlags::IN)];
            let wait = Duration::from_millis(100).try_into().unwrap();
            rustix::event::poll(&mut waiting, Some(&wait)).unwrap();
            self.poll_sync();
        }
    }

    /// Injects a random fault, or clears the server's faults.
    fn fault(&mut self) {
        let near = if self.random.chance(50) { 300 } else { 20_000 };
        let bytes = self.random.below(near) as usize;
        let fault = self.random.below(9);
        self.note(&format!("fault {fault} {bytes}"));
        match fault {
            0 | 1 => self.proxy.plan().cut_commands = Some(bytes),
            2 | 3 => self.proxy.plan().cut_replies = Some((bytes / 4, Vec::new())),
            4 => {
                let garbage: [&[u8]; 5] =
                    [b"\r\n", b"$99999999999\r\n", b"*1\r\n%", b"-ERR no\r\n*-1\r\n", b"+OK\r\n:1\r\n*0\r\n"];
                let garbage = garbage[self.random.below(5) as usize].to_vec();
                self.proxy.plan().cut_replies = Some((bytes / 4, garbage));
            }
            5 => self.proxy.plan().trickles = self.random.chance(50),
            6 => self.redis.ask::<()>(&["CONFIG", "SET", "maxmemory", "1"]),
            7 => self.redis.ask::<()>(&["CONFIG", "SET", "min-replicas-to-write", "1"]),
            _ => self.clear_server_faults(),
        }
    }

    fn clear_server_faults(&self) {
        self.redis.ask::<()>(&["CONFIG", "SET", "maxmemory", "0"]);
        self.redis.ask::<()>(&["CONFIG", "SET", "min-replicas-to-write", "0"]);
    }

    /// Makes the creation of spill files work or fail, to simulate a full disk.
    fn disk(&self, works: bool) {
        let away = self.spill.with_extension("away");
        let (from, to) = if works { (&away, &self.spill) } else { (&self.spill, &away) };
        if from.exists() {
            std::fs::rename(from, to).unwrap();
        }
    }

    fn clear_faults(&mut self) {
        self.disk(true);
        self.clear_server_faults();
        *self.proxy.plan() = Plan::default();
    }

    /// Clears all faults, and waits until redis has all changes.
    fn heal(&mut self) {
        self.note("heal");
        self.clear_faults();
        let healed = poll(wait_limit(), || {
            self.append();
            self.settle();
            self.tend();
            let all = self.durable == self.groups.len() && self.store().health().trouble.is_none();
            all.then_some(())
        });
        let health = self.store().health();
        assert!(healed.is_some(), "{}: {health:?}", self.label);
    }

    /// Simulates a crash of the process.
    fn die(&mut self) {
        self.note("dies");
        self.store = None;
        self.clear_faults();
        self.proxy.wait_empty();
    }

    /// Asserts that redis has exactly as many requests and assignments as the model.
    fn check_redis(&self) {
        let fields = |hash: &str| self.redis.ask::<usize>(&["HLEN", &format!("coordinatool_{hash}")]);
        let known = self.known();
        let movers = known.requests.values().filter(|(_, mover)| mover.is_some()).count();
        assert_eq!(fields("requests") + fields("rs_requests"), known.requests.len(), "{}", self.label);
        assert_eq!(self.redis.assigned().len() + fields("rs_assigned"), movers, "{}", self.label);
    }

    /// Runs random changes and faults, followed by a restart.
    fn round(&mut self, round: u64) {
        for _ in 0..4 + self.random.below(24) {
            self.note("step");
            match self.random.below(12) {
                0..4 => self.change(),
                4..7 => self.begin(),
                7 | 8 => self.poll_sync(),
                9 => self.tend(),
                10 => self.fault(),
                _ => {
                    let works = self.random.chance(60);
                    self.disk(works);
                }
            }
        }
        match self.random.below(4) {
            // Redis loses all data, and the store must rewrite it.
            0 => {
                self.clear_server_faults();
                self.redis.ask::<()>(&["FLUSHALL"]);
                self.note("flushed");
                self.change();
                self.heal();
            }
            1 | 2 => self.heal(),
            _ => {}
        }
        self.label = format!("{}, {round}", self.label.split(',').next().unwrap_or_default());
        let whole = self.durable == self.groups.len();
        self.die();
        self.start();
        if whole {
            self.check_redis();
        }
    }
}

/// No durable change is lost, and no removed request reappears.
#[test]
fn durable_changes_survive_random_faults() {
    let bed = small_bed("redis-store");
    let redis = Redis::start_with(&bed, 6379, &[]);
    let seed = harness::seed("COORDINATOOL_REDIS_SEED");
    let rounds = std::env::var("COORDINATOOL_REDIS_ROUNDS").map_or(12, |text| text.parse().unwrap());
    let mut run = Run::new(&redis, bed.directory().join("spill"), seed);
    for round in 0..rounds {
        run.round(round);
    }
}

/// A transaction from a killed daemon can reach redis after the next daemon has read the data.
#[test]
fn late_transaction_of_a_killed_daemon_is_undone() {
    let bed = small_bed("redis-late");
    let redis = Redis::start_with(&bed, 6379, &[]);
    let mut run = Run::new(&redis, bed.directory().join("spill"), 1);
    let late = item(1, 0, &mut Random::new(1));
    for item in [item(0, 0, &mut Random::new(1)), late.clone()] {
        run.store().append(&[StoreOp::Put(item)]).unwrap();
    }
    run.store().sync().unwrap();
    let stamp = |at: u64| format!("1 {:016x} {at}", 1);
    assert_eq!(redis.hash("coordinatool_rs_meta")["stamp"], stamp(1));
    run.die();

    let server = Server { host: redis.host(), port: 6379, user: None, password: None };
    let namespace = "coordinatool".to_owned();
    let fsname = "lus".to_owned();
    let options = Options { server, namespace, fsname, run: 2 };
    let mut store = RedisStore::open(options, &run.spill).unwrap().unwrap();
    let mut known = Vec::new();
    let field = Place::usual(&late.key()).field(&late.key());
    let mut found = |item: ActionItem, mover| {
        known.push((item, mover));
        redis.ask::<()>(&["HDEL", harness::REQUESTS, &field]);
        redis.ask::<()>(&["HSET", "coordinatool_rs_meta", "stamp", &stamp(2)]);
    };
    store.recover(&mut found).unwrap();
    assert_eq!((known.len(), redis.requests().len()), (2, 1));
    let healed = poll(wait_limit(), || {
        store.tend();
        if let Some(number) = store.wants_snapshot() {
            store.snapshot(&Snapshot { number, requests: known.clone(), last: true }).unwrap();
        }
        store.health().trouble.is_none().then_some(())
    });
    assert!(healed.is_some() && redis.requests().len() == 2, "the store must rewrite the recovered requests");
}

/// A request can be stored twice if redis rejected its removal from one place and then stored it in another.
#[test]
fn request_stored_twice_is_removed_from_both_places() {
    let bed = small_bed("redis-twice");
    let redis = Redis::start_with(&bed, 6379, &[]);
    let random = &mut Random::new(1);
    let shapes = [item(0, 0, random), item(0, 1, random), item(0, 4, random), item(0, 5, random)];
    let texts = shapes.map(|item| (place_of(&item), item.key(), item_text(&item)));
    for (first, second) in [(0, 1), (1, 2), (1, 3), (0, 3)] {
        for (place, key, text) in [&texts[first], &texts[second]] {
            let hash = if *place == Place::Own { "coordinatool_rs_requests" } else { harness::REQUESTS };
            redis.set(hash, &place.field(key), text);
        }
        let server = Server { host: redis.host(), port: 6379, user: None, password: None };
        let namespace = "coordinatool".to_owned();
        let fsname = "lus".to_owned();
        let options = Options { server, namespace, fsname, run: 2 };
        let mut store = RedisStore::open(options, &bed.directory().join("spill")).unwrap().unwrap();
        store.recover(&mut |_, _| ()).unwrap();
        store.append(&[StoreOp::Remove { key: texts[0].1 }]).unwrap();
        store.sync().unwrap();
        let left: [usize; 2] =
            [harness::REQUESTS, "coordinatool_rs_requests"].map(|hash| redis.ask(&["HLEN", hash]));
        assert_eq!(left, [0, 0], "shapes {first} and {second}");
    }
}
