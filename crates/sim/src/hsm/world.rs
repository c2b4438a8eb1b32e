//! The world of one run: time, network, disk, MDTs, daemon, movers, users.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_store::memory_disk::MemoryDisk;
use lustre_sim::mdt::{self, CallId, ClientId, FileSystem, FsConfig, FsEvent, Params, Time};
use lustreapi_sys::Fid;

use super::archives::Archives;
use super::daemon::Daemon;
use super::exclusive::Began;
use super::missing_copies::BadView;
use super::mover::Mover;
use super::operator::Operator;
use super::orphans::Orphan;
use super::redis::Redis;
use super::report::Report;
use super::scenario::{SECOND, Scenario};
use super::tasks::{Task, Then};
use super::users::UserFile;
use crate::hsm::missing_copies;
use crate::network::{Arrival, End, LinkId, Network};
use crate::rng::Rng;

/// Wall-clock second at which every run starts.
const EPOCH: i64 = 1_795_216_572;
/// The same for runs of the day after tomorrow, when cookies do not fit into 31 bits any more.
const LATE_EPOCH: i64 = 2_200_000_000;
/// The client mount of everybody who is no mover and not the daemon.
pub(super) const USERS: ClientId = ClientId(1);
/// The client mount of the daemon.
pub(super) const DAEMON: ClientId = ClientId(2);

/// One run.
pub(super) struct World {
    pub now: u64,
    pub scenario: Scenario,
    pub seed: u64,
    agenda: BTreeMap<(u64, u64), Task>,
    tasks: u64,
    pub net: Network,
    /// Whose connection it is, and the mover's life and number for it.
    pub link_owner: BTreeMap<LinkId, Owner>,
    pub fs: FileSystem,
    pub fs_effects: Vec<mdt::Effect>,
    pub calls: u64,
    pub waiting: BTreeMap<CallId, Then>,
    pub daemon: Option<Daemon>,
    pub boots: u64,
    /// The daemon's disk while it is not running.
    pub disk: MemoryDisk,
    /// The redis server while the daemon is not running.
    pub redis: Option<Box<Redis>>,
    /// The daemon's life that began without knowing what movers have.
    pub amnesia: u64,
    /// What the daemon's present life began with.
    pub began: Began,
    pub pipe_at: u64,
    pub sync_planned: bool,
    /// Deliver the next list twice.
    pub deliver_twice: bool,
    /// Crash when changes next wait for the disk.
    pub crash_unsynced: bool,
    /// Cut the power of the daemon and its redis when a mover next gets something.
    pub lose_host_soon: bool,
    /// Stop the next busy mover that asks for its lease.
    pub stop_at_renewal: bool,
    /// Until when MDTs are slow to answer the daemon.
    pub slow_until: u64,
    /// How far the daemon's wall clock is off, in nanoseconds.
    pub wall_offset: i64,
    pub movers: Vec<Mover>,
    /// Children of copytools that are dead.
    pub orphans: BTreeMap<u64, Orphan>,
    pub last_orphan: u64,
    pub clients: u32,
    pub users: Vec<UserFile>,
    pub operator: Operator,
    /// What must survive crashes of the daemon: requests whose queueing was acknowledged, or that a mover was given, and that
    /// the daemon has not ended since.
    pub promised: BTreeSet<RequestKey>,
    /// What is in each file: a number for each content there ever was.
    pub contents: BTreeMap<Fid, u64>,
    pub last_content: u64,
    /// What was in a file when it was released.
    pub released: BTreeMap<Fid, u64>,
    /// When each file was released.
    pub released_at: BTreeMap<Fid, u64>,
    /// When the daemon last decided to give a request to a mover.
    pub given_at: BTreeMap<RequestKey, u64>,
    /// Files whose copy a mover has removed.
    pub removed: BTreeSet<Fid>,
    /// Files that Lustre made dirty although they are released, after an end that a mover gave.
    pub locked: BTreeSet<Fid>,
    /// What is wrong with the archives.
    pub archives: Archives,
    /// The mover, if any, that does not find the copies.
    pub bad_view: Option<BadView>,
    /// What the back end holds.
    pub backend: BTreeMap<Fid, u64>,
    /// Restores that are bound to a mover of which the daemon has forgotten that it had them.
    pub bound_unknown: BTreeSet<RequestKey>,
    /// MDTs that restarted while they had these requests in memory.
    pub forgotten: BTreeSet<(u32, u64)>,
    /// Requests that the daemon cannot know of any more, or need not.
    pub given_up: BTreeSet<RequestKey>,
    /// Requests whose end an MDT refused, and whose mover could not say so.
    pub unsaid: BTreeSet<RequestKey>,
    pub calm: bool,
    pub rng: Rng,
    /// For comparisons with what the MDTs list.
    pub watch_rng: Rng,
    /// For the redis server.
    pub outage_rng: Rng,
    /// For quirks of copytools and what processes suffer.
    pub quirk_rng: Rng,
    /// For clients that MDTs evict when they restart.
    pub eviction_rng: Rng,
    /// For owners and tapes.
    pub site_rng: Rng,
    /// For orders and what leads to them.
    pub order_rng: Rng,
    pub report: Report,
    pub trace: bool,
}

/// Whose connection. `boot`: in which life of the daemon it was made.
#[derive(Debug, Clone, Copy)]
pub(super) enum Owner {
    Mover { mover: usize, life: u64, conn: u64, boot: u64 },
    Operator,
}

fn epoch(scenario: &Scenario) -> i64 {
    if scenario.late { LATE_EPOCH } else { EPOCH }
}

impl World {
    pub(super) fn new(seed: u64, trace: bool) -> Self {
        let scenario = Scenario::draw(seed);
        let params = Params {
            max_requests: scenario.max_requests,
            loop_period: 1,
            active_request_timeout: scenario.config.request_timeout.as_secs() as u32,
            ..Params::default()
        };
        let config = FsConfig { mdts: scenario.mdts, params, ..FsConfig::default() };
        let fs = FileSystem::new(config, Time { mono: 0, wall: epoch(&scenario) });
        let movers = scenario.movers.iter().cloned().map(Mover::new).collect();
        let mut world = Self {
            now: 0,
            net: Network::new(Rng::stream(seed, "network"), scenario.net_delay),
            users: (0..scenario.files).map(|_| UserFile::default()).collect(),
            disk: MemoryDisk::default(),
            redis: scenario.redis.then(Box::default),
            amnesia: 0,
            rng: Rng::stream(seed, "world"),
            watch_rng: Rng::stream(seed, "watch, later"),
            outage_rng: Rng::stream(seed, "outages, later"),
            quirk_rng: Rng::stream(seed, "habits"),
            eviction_rng: Rng::stream(seed, "evictions"),
            site_rng: Rng::stream(seed, "site, later"),
            order_rng: Rng::stream(seed, "operators"),
            archives: Archives::new(seed),
            bad_view: missing_copies::draw(seed, scenario.movers.len()),
            scenario,
            seed,
            agenda: BTreeMap::new(),
            tasks: 0,
            link_owner: BTreeMap::new(),
            fs,
            fs_effects: Vec::new(),
            calls: 0,
            waiting: BTreeMap::new(),
            daemon: None,
            boots: 0,
            began: Began::default(),
            pipe_at: 0,
            sync_planned: false,
            deliver_twice: false,
            crash_unsynced: false,
            lose_host_soon: false,
            stop_at_renewal: false,
            slow_until: 0,
            wall_offset: 0,
            movers,
            orphans: BTreeMap::new(),
            last_orphan: 0,
            clients: 10,
            operator: Operator::default(),
            promised: BTreeSet::new(),
            contents: BTreeMap::new(),
            last_content: 0,
            released: BTreeMap::new(),
            released_at: BTreeMap::new(),
            given_at: BTreeMap::new(),
            removed: BTreeSet::new(),
            locked: BTreeSet::new(),
            backend: BTreeMap::new(),
            bound_unknown: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            given_up: BTreeSet::new(),
            unsaid: BTreeSet::new(),
            calm: false,
            report: Report { fingerprint: 0xcbf2_9ce4_8422_2325, ..Report::default() },
            trace,
        };
        if trace {
            println!("{:#?}", world.scenario);
        }
        for (client, uuid) in [(USERS, "users"), (DAEMON, "daemon")] {
            world.mdt_event(FsEvent::Mount { client, uuid: uuid.to_owned() });
        }
        world.after(0, Task::DaemonStart);
        for mover in 0..world.movers.len() {
            let delay = world.rng.below(5 * SECOND);
            world.after(delay, Task::MoverStart { mover });
        }
        for file in 0..world.users.len() {
            let delay = world.rng.below(10 * SECOND);
            world.after(delay, Task::User { file });
        }
        if world.scenario.fault_every > 0 {
            world.after(world.scenario.fault_every, Task::Fault);
        }
        if world.scenario.archives_fill {
            world.after(10 * SECOND, Task::CloseArchive);
        }
        if world.scenario.orders.every > 0 {
            world.after(world.scenario.orders.every, Task::Orders);
        }
        if world.scenario.config.archives_first_when_full.is_some() {
            world.after(SECOND, Task::Space);
        }
        if world.scenario.redis {
            world.after(SECOND, Task::Tend);
        }
        world.after(world.scenario.busy, Task::Calm);
        world
    }

    /// Notes something that happened: it becomes part of the run's fingerprint.
    pub(super) fn note(&mut self, what: std::fmt::Arguments<'_>) {
        struct Hash(u64);
        impl std::fmt::Write for Hash {
            fn write_str(&mut self, text: &str) -> std::fmt::Result {
                for byte in text.bytes() {
                    self.0 = (self.0 ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3);
                }
                Ok(())
            }
        }
        let mut hash = Hash(self.report.fingerprint);
        let _ = write!(hash, "{} {what}", self.now);
        self.report.fingerprint = hash.0;
        self.report.events += 1;
        if self.trace {
            println!("{:>14.6} {what}", self.now as f64 / 1e9);
        }
    }

    pub(super) fn clock(&self) -> Now {
        let wall = i64::try_from(self.now).unwrap_or(i64::MAX).saturating_add(self.wall_offset);
        let epoch = epoch(&self.scenario).saturating_mul(1_000_000_000);
        Now { mono: Mono(self.now), wall: Wall(epoch.saturating_add(wall)) }
    }

    pub(super) fn time(&self) -> Time {
        Time { mono: self.now, wall: epoch(&self.scenario) + (self.now / SECOND) as i64 }
    }

    /// Plans something.
    pub(super) fn after(&mut self, delay: u64, task: Task) {
        self.tasks += 1;
        self.agenda.insert((self.now + delay, self.tasks), task);
    }

    /// Runs to the end.
    pub(super) fn run(mut self) -> Result<Report, String> {
        loop {
            self.settle()?;
            if self.calm && self.finished() {
                break;
            }
            let next = [
                self.agenda.keys().next().map(|(at, _)| *at),
                self.net.next_arrival(),
                self.fs.next_deadline(),
                self.daemon.as_ref().and_then(|d| d.core.next_deadline()).map(|at| at.0),
                self.movers.iter().filter_map(|m| Some(m.next_deadline()?.0.max(m.paused_until))).min(),
            ];
            let Some(next) = next.into_iter().flatten().min() else {
                return Err(format!("nothing will ever happen again:\n{}", self.outstanding()));
            };
            self.now = self.now.max(next);
            if self.now > self.scenario.busy + 4 * 3600 * SECOND {
                return Err(format!("not finished four hours after the last fault:\n{}", self.outstanding()));
            }
            if self.report.events > 3_000_000 {
                return Err(format!("too much happens:\n{}", self.outstanding()));
            }
            self.advance()?;
        }
        if let Some(counters) = self.daemon.as_ref().map(|daemon| daemon.core.counters()) {
            self.count(&counters);
        }
        self.judge()?;
        self.report.seconds = self.now / SECOND;
        Ok(self.report)
    }

    /// Does one thing that is due.
    fn advance(&mut self) -> Result<(), String> {
        if self.net.next_arrival().is_some_and(|at| at <= self.now) {
            while let Some((link, end, arrival)) = self.net.take(self.now) {
                self.arrival(link, end, arrival)?;
                self.settle()?;
            }
            return Ok(());
        }
        if let Some(entry) = self.agenda.first_entry()
            && entry.key().0 <= self.now
        {
            let task = entry.remove();
            return self.perform(task);
        }
        let clock = self.clock();
        if let Some(daemon) = &mut self.daemon
            && daemon.core.next_deadline().is_some_and(|at| at <= clock.mono)
        {
            daemon.feed(clock, Event::Tick)?;
            if daemon.core.next_deadline().is_some_and(|at| at <= clock.mono) {
                // A slice of longer work: the clock moves on a little.
                self.now += 1000;
            }
            self.note(format_args!("daemon: timer"));
            return Ok(());
        }
        let due = |m: &Mover| {
            m.paused_until <= clock.mono.0 && m.next_deadline().is_some_and(|at| at <= clock.mono)
        };
        if let Some(mover) = self.movers.iter().position(due) {
            self.note(format_args!("mover{mover}: timer"));
            self.shim(mover, coordinatool_hsm_protocol::shim::Event::Tick)?;
            if due(&self.movers[mover]) {
                return Err(format!("mover{mover}: the timer does not go away"));
            }
            return Ok(());
        }
        self.mdt_event(FsEvent::Tick);
        Ok(())
    }

    pub(super) fn arrival(&mut self, link: LinkId, end: End, arrival: Arrival) -> Result<(), String> {
        match (end, arrival) {
            (End::Daemon, Arrival::Bytes(bytes)) => {
                self.note(format_args!("daemon: {} bytes from {link:?}", bytes.len()));
                self.trace_bytes(&bytes);
                self.with_daemon(|daemon, clock| daemon.receive(clock, link, &bytes))
            }
            (End::Daemon, Arrival::Broken) => {
                self.note(format_args!("daemon: {link:?} is gone"));
                self.with_daemon(|daemon, clock| daemon.gone(clock, link))
            }
            (End::Peer, arrival) => match self.link_owner.get(&link).copied() {
                Some(Owner::Mover { mover, life, .. })
                    if self.lives(mover, life) && self.movers[mover].paused_until > self.now =>
                {
                    self.after(self.movers[mover].paused_until - self.now, Task::Frozen { link, arrival });
                    Ok(())
                }
                Some(Owner::Mover { mover, life, conn, boot }) if self.lives(mover, life) => match arrival {
                    Arrival::Bytes(bytes) => {
                        self.note(format_args!("mover{mover}: {} bytes", bytes.len()));
                        self.trace_bytes(&bytes);
                        // What was under way when the daemon died is the dead one's, whenever it is read.
                        self.movers[mover].heard = boot;
                        self.shim(
                            mover,
                            coordinatool_hsm_protocol::shim::Event::Received { conn, bytes: &bytes },
                        )
                    }
                    Arrival::Broken => {
                        self.note(format_args!("mover{mover}: connection {conn} is gone"));
                        self.shim(
                            mover,
                            coordinatool_hsm_protocol::shim::Event::Disconnected { conn, reason: "reset" },
                        )
                    }
                },
                Some(Owner::Operator) => self.operator_arrival(link, arrival),
                _ => Ok(()),
            },
        }
    }

    fn trace_bytes(&self, bytes: &[u8]) {
        if self.trace {
            println!("{:>14} {}", "", String::from_utf8_lossy(bytes));
        }
    }

    /// Carries out everything that the machines want, until they want nothing more.
    pub(super) fn settle(&mut self) -> Result<(), String> {
        loop {
            if !self.fs_effects.is_empty() {
                for effect in std::mem::take(&mut self.fs_effects) {
                    self.mdt_effect(effect)?;
                }
                continue;
            }
            if let Some(daemon) = &mut self.daemon {
                let given = std::mem::take(&mut daemon.given);
                let ended = std::mem::take(&mut daemon.ended);
                self.no_longer_promised(ended);
                for item in given {
                    self.given(&item)?;
                }
            }
            let Some(output) = self.daemon.as_mut().and_then(|d| d.outputs.pop_front()) else { break };
            self.daemon_output(output)?;
        }
        if let Some(daemon) = &self.daemon
            && daemon.unsynced()
            && !self.sync_planned
        {
            self.sync_planned = true;
            let boot = daemon.boot;
            if std::mem::take(&mut self.crash_unsynced) {
                self.after(1000, Task::Crash { boot });
            }
            let delay = self.rng.between(100_000, self.scenario.sync_delay.max(100_000));
            self.after(delay, Task::Sync { boot });
        }
        Ok(())
    }

    pub(super) fn lives(&self, mover: usize, life: u64) -> bool {
        self.movers.get(mover).is_some_and(|m| m.life == life && m.shim.is_some())
    }
}
