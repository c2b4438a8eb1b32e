//! Runs a system under load and kills its processes at random moments.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use harness::ledger::Entry;
use harness::{Daemon, Mover, MoverSettings, Random, Redis, Settings, Testbed, TestbedSettings, Value, poll};

use super::c_mover::{CMover, MoverConfig};
use super::judge::{judge, key};
use super::marks::{Key, Marks};
use super::operator::Operator;
use super::tally::{Moment, Tally};
use super::users::Users;

/// The maximum number of concurrent requests per action on a mover.
const MAX_REQUESTS_PER_ACTION: usize = 3;
/// The number of files in use at a time, which is more than the movers can process at once.
const FILES_IN_USE: u32 = 60;
/// The maximum time between two kills.
const MAX_KILL_INTERVAL: Duration = Duration::from_millis(2500);
/// How often the users check their files. With a shorter interval, the checks take more time than the requests.
const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// The additional pause between steps that read the whole ledger.
const LEDGER_INTERVAL: Duration = Duration::from_millis(100);
/// The id of the mock C mover.
const C_MOVER_ID: &str = "c_mover";

/// The daemon's store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    Embedded,
    Redis,
    None,
}

impl Store {
    fn name(self) -> &'static str {
        match self {
            Store::Embedded => "embedded",
            Store::Redis => "redis",
            Store::None => "none",
        }
    }

    /// Returns the configuration for the daemon and movers.
    pub fn settings(self, bed: &Testbed) -> Settings {
        let settings = Settings::new()
            .line(format!("max_archive {MAX_REQUESTS_PER_ACTION}"))
            .line(format!("max_restore {MAX_REQUESTS_PER_ACTION}"))
            .line(format!("max_remove {MAX_REQUESTS_PER_ACTION}"))
            .line("client_grace_ms 12000")
            // With this timeout, the daemon checks its requests with the MDTs every three seconds.
            .line("request_timeout_sec 12");
        if self != Store::None {
            return settings.line("settle_ms 500");
        }
        // Without a store, a restarted daemon adopts its requests from the MDTs after the movers have
        // reconnected.
        let lustre_sim = bed.programs().path("lustre-sim");
        let mount = bed.mount(0).display();
        settings.line("settle_ms 6000").line("reconcile_interval_sec 10").line("reconcile_adopt all").line(
            format!(
                "reconcile_command {} -C {mount} get-param mdt.*.hsm.active_requests",
                lustre_sim.display()
            ),
        )
    }
}

/// A checker that returns the violations found at the end of a run.
pub type Judge = fn(&[Entry], &Marks, &mut Tally) -> Vec<String>;

/// The processes to kill together.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Victims {
    daemon: bool,
    redis: bool,
    /// An index into `Run::movers`; the index after the last means the mock C mover.
    mover: Option<usize>,
}

/// A system under load.
pub struct Run<'bed> {
    bed: &'bed Testbed,
    store: Store,
    random: Random,
    marks: Marks,
    users: Users<'bed>,
    pub operator: Operator,
    /// The redis server, with [`Store::Redis`].
    pub redis: Option<Redis<'bed>>,
    pub daemon: Daemon<'bed>,
    movers: Vec<Mover<'bed>>,
    c_mover: CMover,
    /// The index of each mover that is down, and the number of further kills for which it stays down.
    down: Vec<(usize, u64)>,
    /// The movers that are down, and whose exit the daemon may have missed. Their requests stall.
    missed_exits: BTreeSet<usize>,
    tally: Tally,
    kills: usize,
}

/// Performs `kills` random kills, and more (up to ten times as many) until they have covered all request
/// states.
pub fn round(store: Store, seed: u64, kills: usize) -> Tally {
    let bed = TestbedSettings::new(&format!("kill-{}", store.name())).start();
    let mut run = Run::start(&bed, store, seed);
    while run.kills < kills || run.kills < 10 * kills && !run.tally.has_hit_all(store == Store::Redis) {
        run.run_random_steps();
        run.kill_random_victims();
    }
    run.finish(judge)
}

fn lustre_client(bed: &Testbed, mount: usize) -> harness::Client {
    harness::Client::of(bed.mount(mount)).expect("the mount is an embedded Lustre")
}

fn is_connected(status: &Value, mover: &str) -> bool {
    let clients = status["clients"].as_array().into_iter().flatten();
    let mut of_mover = clients.filter(|client| client["client_id"] == mover);
    of_mover.any(|client| matches!(client["status"].as_str(), Some("ready" | "waiting")))
}

impl<'bed> Run<'bed> {
    /// Starts the daemon, movers, operator and users.
    pub fn start(bed: &'bed Testbed, store: Store, seed: u64) -> Self {
        Self::start_with(bed, store, seed, store.settings(bed))
    }

    /// Like [`Self::start`], with custom settings.
    pub fn start_with(bed: &'bed Testbed, store: Store, seed: u64, settings: Settings) -> Self {
        let mut random = Random::new(seed);
        let redis = (store == Store::Redis).then(|| Redis::start(bed));
        let mut arguments = vec!["--store".to_owned(), store.name().to_owned()];
        arguments.extend(redis.iter().flat_map(Redis::arguments));
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let daemon = Daemon::start_with(bed, &settings, &arguments);
        let limits = ["ARCHIVE", "RESTORE", "REMOVE"].map(|action| (action, MAX_REQUESTS_PER_ACTION));
        let path = bed.directory().join("marks");
        let marks = Marks::new(&path, &limits);
        let mover = |id: &str, mount| {
            let mover = MoverSettings::new(bed, id, mount).journal(&path).archives(&[1]);
            mover.argument("--delay-ms").argument("150").argument("--progress-interval").argument("40")
        };
        let movers =
            vec![mover("threads", 1).start(bed), mover("forks", 2).argument("--fork-per-action").start(bed)];
        let config = MoverConfig {
            id: C_MOVER_ID.to_owned(),
            address: bed.address(),
            client: lustre_client(bed, 3),
            archive: movers[0].archive().to_owned(),
            marker: marks.marker(),
            max_per_action: MAX_REQUESTS_PER_ACTION as i64,
        };
        let c_mover = CMover::start(config, random.below(u64::MAX));
        let operator = Operator::start(lustre_client(bed, 0), bed.address(), random.below(u64::MAX));
        let users = Users::start(bed, FILES_IN_USE, random.below(u64::MAX));
        let down = Vec::new();
        let tally = Tally::default();
        Self {
            bed,
            store,
            random,
            marks,
            users,
            operator,
            redis,
            daemon,
            movers,
            c_mover,
            down,
            missed_exits: BTreeSet::new(),
            tally,
            kills: 0,
        }
    }

    /// Runs the workload for a random number of copytool steps.
    pub fn run_random_steps(&mut self) {
        let max_steps = if self.random.chance(25) { 4 } else { 60 };
        let until = self.marks.copytool_steps() + self.random.below(max_steps) as usize;
        let deadline = Instant::now() + MAX_KILL_INTERVAL;
        while self.marks.copytool_steps() < until && Instant::now() < deadline {
            self.step(&[]);
        }
        // Add a random delay, so that kills do not always directly follow a step.
        std::thread::sleep(Duration::from_micros(self.random.below(20_000)));
    }

    /// Runs the workload for this many more copytool steps.
    ///
    /// # Panics
    /// If the copytools make no progress.
    pub fn run_steps(&mut self, steps: usize) {
        let until = self.marks.copytool_steps() + steps;
        let deadline = Instant::now() + harness::wait_limit();
        while self.marks.copytool_steps() < until {
            self.step(&[]);
            if Instant::now() > deadline {
                self.bed.fail("the copytools make no progress");
            }
        }
    }

    /// Runs the workload until `condition` holds.
    ///
    /// # Panics
    /// On timeout.
    pub fn run_until(&mut self, what: &str, mut condition: impl FnMut(&mut Self) -> bool) {
        let deadline = Instant::now() + harness::wait_limit();
        while !condition(self) {
            self.step(&[]);
            if Instant::now() > deadline {
                self.bed.fail(&format!("timed out waiting until {what}"));
            }
        }
    }

    /// Kills and restarts the daemon, and checks that it has recovered the acknowledged requests.
    pub fn crash(&mut self, meanwhile: impl FnOnce(&mut Self)) {
        let before = self.kill(Victims { daemon: true, ..Victims::default() });
        meanwhile(self);
        self.start_daemon();
        self.check_recovered(&before);
    }

    fn step(&mut self, ledger: &[Entry]) {
        self.users.step(ledger);
        self.marks.read();
        if self.operator.is_held() && self.movers_are_back() {
            self.operator.hold(false);
        }
        std::thread::sleep(STEP_INTERVAL);
    }

    /// Returns whether all movers that are not down are connected to the daemon.
    fn movers_are_back(&self) -> bool {
        let names = self.movers.iter().map(Mover::id).chain([C_MOVER_ID]).enumerate();
        let mut up = names.filter(|(index, _)| self.down.iter().all(|(down, _)| down != index));
        self.bed.status().is_some_and(|status| up.all(|(_, name)| is_connected(&status, name)))
    }

    fn choose(&mut self) -> Victims {
        let redis = self.store == Store::Redis;
        let mut victims = Victims::default();
        match self.random.below(100) {
            0..25 => victims.daemon = true,
            25..50 if redis => victims.redis = true,
            25..80 => victims.mover = Some(self.random_mover()),
            80..90 => {
                victims.daemon = true;
                victims.mover = Some(self.random_mover());
            }
            _ => {
                victims.daemon = true;
                victims.redis = redis;
                victims.mover = self.random.chance(30).then(|| self.random_mover());
            }
        }
        victims
    }

    fn random_mover(&mut self) -> usize {
        self.random.below(self.movers.len() as u64 + 1) as usize
    }

    fn kill_random_victims(&mut self) {
        let mut victims = self.choose();
        victims.mover = victims.mover.filter(|mover| self.down.iter().all(|(down, _)| down != mover));
        if victims == Victims::default() {
            return;
        }
        let before = self.kill(victims);
        if let Some(mover) = victims.mover {
            let stay = if self.random.chance(60) { 0 } else { self.random.below(5) };
            self.down.push((mover, stay));
        }
        if victims.redis && !victims.daemon && self.random.chance(60) {
            // Keep redis down for a while.
            self.run_random_steps();
        }
        if let Some(redis) = self.redis.as_mut().filter(|_| victims.redis) {
            redis.start_again();
        }
        if victims.daemon {
            while self.random.chance(25) {
                // Kill the daemon again during its startup.
                self.daemon.start_unready();
                std::thread::sleep(Duration::from_millis(self.random.below(150)));
                self.kill(Victims { daemon: true, ..Victims::default() });
            }
            self.start_daemon();
            self.check_recovered(&before);
        }
        let back: Vec<usize> =
            self.down.iter().filter(|(_, stay)| *stay == 0).map(|(mover, _)| *mover).collect();
        self.down.retain(|(_, stay)| *stay > 0);
        self.down.iter_mut().for_each(|(_, stay)| *stay -= 1);
        back.into_iter().for_each(|mover| self.revive(mover));
    }

    fn revive(&mut self, mover: usize) {
        self.missed_exits.remove(&mover);
        match self.movers.get_mut(mover) {
            Some(mover) => mover.start_again(),
            None => self.c_mover.start_again(),
        }
    }

    /// Starts the daemon and waits until it is registered. Lustre may not have noticed the previous daemon's
    /// death yet.
    fn start_daemon(&mut self) {
        self.daemon.start_unready();
        let bed = self.bed;
        let daemon = &mut self.daemon;
        bed.wait("the daemon is ready", || {
            assert!(daemon.is_running(), "the daemon exited: {}", daemon.log());
            bed.is_serving() && bed.lustre().agents() == bed.mdts()
        });
    }

    /// Stops the victims, records the state of the requests, and kills the victims. Returns the acknowledged
    /// requests that have not completed.
    fn kill(&mut self, victims: Victims) -> BTreeSet<Key> {
        let Victims { daemon, redis, mover } = victims;
        if daemon {
            self.daemon.freeze();
            // Without a store, the next daemon cannot know which requests are running until the movers have
            // reconnected.
            self.operator.hold(self.store == Store::None);
        }
        if let Some(redis) = self.redis.as_mut().filter(|_| redis) {
            redis.freeze();
        }
        match mover.map(|index| self.movers.get_mut(index)) {
            Some(Some(mover)) => mover.freeze(),
            Some(None) => self.c_mover.freeze(),
            None => {}
        }
        self.note_missed_exits(victims);

        let acknowledged = self.operator.acknowledged();
        let ledger = self.bed.lustre().ledger();
        self.marks.read();
        let open: BTreeSet<Key> = ledger.iter().filter(|entry| !entry.has_ended()).map(key).collect();
        let handed_over: BTreeSet<Key> =
            ledger.iter().filter(|entry| !entry.has_ended() && entry.deliveries > 0).map(key).collect();
        let on_movers: BTreeSet<&Key> = self.marks.running().map(|(_, key)| key).collect();
        let unended: BTreeSet<Key> = acknowledged.intersection(&open).cloned().collect();
        let moment = Moment {
            queued: handed_over.iter().filter(|key| !on_movers.contains(key)).count(),
            running: on_movers.len(),
            unsent: unended.iter().filter(|key| !self.marks.was_received(key)).count(),
        };
        let mut killed = Vec::new();
        if let Some(index) = mover {
            let id = self.movers.get(index).map_or(C_MOVER_ID, |mover| mover.id()).to_owned();
            let running = self.marks.running().filter(|(of, _)| *of == id).count();
            let name = if index < self.movers.len() { "mover" } else { "C mover" };
            killed.push((name, Moment { running, ..moment }));
            match self.movers.get_mut(index) {
                Some(mover) => {
                    self.marks.marker().killed(&id);
                    mover.kill_all();
                }
                None => self.c_mover.kill(),
            }
        }
        if let Some(store) = self.redis.as_mut().filter(|_| redis) {
            store.kill();
            killed.push(("redis", moment));
        }
        if daemon {
            self.daemon.kill();
            killed.push(("daemon", moment));
        }
        for (victim, moment) in killed {
            self.kills += 1;
            self.tally.killed(victim, moment);
            let Moment { queued, running, unsent } = moment;
            super::log(&format!(
                "{} {}: {victim}: {queued} queued, {running} running, {unsent} acknowledged and unsent",
                self.store.name(),
                self.kills
            ));
        }
        unended
    }

    /// The daemon sees an exit only on an open connection, and can be killed before it has stored that.
    fn note_missed_exits(&mut self, victims: Victims) {
        if victims.daemon {
            self.missed_exits.extend(self.down.iter().map(|(mover, _)| *mover).chain(victims.mover));
        } else if let Some(index) = victims.mover
            && let Some(mover) = self.movers.get(index)
            && !self.bed.status().is_some_and(|status| is_connected(&status, mover.id()))
        {
            self.missed_exits.insert(index);
        }
    }

    /// Follows the alert about stalled requests, as an administrator would. An exit that the daemon has seen must
    /// need no confirmation, and neither does that of the mock C mover.
    fn confirm_missed_exits(&self) {
        for mover in self.missed_exits.iter().filter_map(|index| self.movers.get(*index)) {
            if self.bed.alerts("mover_unresponsive").iter().any(|alert| alert["subject"] == mover.id()) {
                let output = self.bed.client(&["mover", "unquarantine", mover.id()], "");
                assert!(output.status.success(), "{output:?}");
            }
        }
    }

    /// Checks that the restarted daemon has the requests that its predecessor acknowledged.
    fn check_recovered(&mut self, before: &BTreeSet<Key>) {
        let bed = self.bed;
        let lost = || {
            let known = known_requests(bed);
            let ledger = bed.lustre().ledger();
            let ended: BTreeSet<Key> = ledger.iter().filter(|entry| entry.has_ended()).map(key).collect();
            let lost = before.iter().filter(|key| !known.contains(*key) && !ended.contains(*key));
            lost.cloned().collect::<Vec<Key>>()
        };
        if self.store == Store::None {
            self.tally.forgotten += lost().len();
            return;
        }
        // A listing may miss a request that changes state meanwhile, so retry.
        if poll(Duration::from_secs(10), || lost().is_empty().then_some(())).is_none() {
            self.bed.fail(&format!(
                "safety violation: the restarted daemon lost acknowledged requests: {:?}",
                lost()
            ));
        }
    }

    /// Lets all requests complete, and runs the checker.
    pub fn finish(mut self, judge: Judge) -> Tally {
        // One mover may stay down, so that its requests must be dispatched to others.
        let last = self.random.chance(30).then(|| self.down.pop()).flatten();
        self.finish_without(last.map(|(mover, _)| mover), judge)
    }

    /// Kills the daemon together with a mover that is archiving, and finishes without that mover.
    pub fn finish_after_a_missed_exit(mut self, judge: Judge) -> Tally {
        let mover = 0;
        self.run_until("the mover runs an archive request", |run| {
            run.marks.read();
            let id = run.movers[mover].id();
            run.marks.running().any(|(of, (_, _, action))| of == id && action == "ARCHIVE")
        });

        let before = self.kill(Victims { daemon: true, mover: Some(mover), redis: false });
        self.start_daemon();
        self.check_recovered(&before);
        self.finish_without(Some(mover), judge)
    }

    fn finish_without(mut self, last: Option<usize>, judge: Judge) -> Tally {
        for (mover, _) in std::mem::take(&mut self.down) {
            self.revive(mover);
        }
        self.users.wind_down();
        let deadline = Instant::now() + 2 * harness::wait_limit();
        loop {
            let ledger = self.bed.lustre().ledger();
            self.step(&ledger);
            if self.users.are_finished() && ledger.iter().all(Entry::has_ended) {
                break;
            }
            self.confirm_missed_exits();
            if Instant::now() > deadline {
                let text = format!(
                    "these files are still waiting: {}\n{}",
                    self.users.pending_actions(),
                    self.describe_open_requests()
                );
                self.bed.fail(&text);
            }
            std::thread::sleep(LEDGER_INTERVAL);
        }
        // The MDT may have completed a request that the daemon still keeps for the mover.
        self.bed.wait("the daemon has no requests", || {
            self.confirm_missed_exits();
            known_requests(self.bed).is_empty()
        });
        self.daemon.wait_known(0);
        if let Some(redis) = &self.redis {
            self.bed.wait("redis is empty", || redis.requests().is_empty() && redis.assigned().is_empty());
        }
        if let Some(mover) = last {
            self.revive(mover);
        }
        self.marks.read();
        self.tally.files = self.users.finished();
        self.tally.strays = self.bed.lustre().strays().len();
        let violations = judge(&self.bed.lustre().ledger(), &self.marks, &mut self.tally);
        if !violations.is_empty() {
            self.bed.fail(&format!("safety violation: {}", violations.join("\n")));
        }
        self.tally
    }

    fn describe_open_requests(&self) -> String {
        let acknowledged = self.operator.acknowledged();
        let open = self.bed.lustre().ledger().into_iter().filter(|entry| !entry.has_ended());
        let lines = open.map(|entry| {
            let key = key(&entry);
            let known = acknowledged.contains(&key);
            let begun = self.marks.times_begun(&key);
            format!("acknowledged {known}, begun {begun} times: {entry:?}")
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Returns all requests that the daemon has.
fn known_requests(bed: &Testbed) -> BTreeSet<Key> {
    // Exit code 3 means that there are no requests.
    let output = bed.wait_for("the daemon's API answers", || {
        Some(bed.client(&["requests", "--json", "--limit", "100000"], ""))
            .filter(|o| matches!(o.status.code(), Some(0 | 3)))
    });
    let lines = String::from_utf8(output.stdout).expect("text");
    let requests = lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("a request is JSON"));
    let text = |value: &Value| value.as_str().expect("text").trim_matches(['[', ']']).to_owned();
    requests
        .map(|request| {
            let cookie = u64::from_str_radix(text(&request["cookie"]).trim_start_matches("0x"), 16);
            (
                cookie.expect("the cookie is hexadecimal"),
                text(&request["fid"]),
                text(&request["action"]).to_uppercase(),
            )
        })
        .collect()
}
