//! The state and event loop of one HSM simulation run.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use coordinatool_base::time::{Mono, Now, Wall};
use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_store::memory_disk::MemoryDisk;
use coordinatool_sim_common::network::{Arrival, End, LinkId, Network};
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::{self, CallId, ClientId, FileSystem, FsConfig, FsEvent, Params, Time};
use lustreapi_sys::Fid;

use super::archives::Archives;
use super::cold_copies::{self, ColdStorage};
use super::daemon::Daemon;
use super::exclusive::BootState;
use super::file_order::RequestOrder;
use super::missing_copies::BadView;
use super::mover::Mover;
use super::operator::Operator;
use super::orphans::Orphan;
use super::redis::Redis;
use super::report::Report;
use super::scenario::{SECOND, Scenario};
use super::tasks::{Continuation, Task};
use super::users::UserFile;
use super::{Check, Exemption};
use crate::hsm::missing_copies;
use crate::stale_pipe::StalePipe;

/// The wall-clock time at which a run starts, in seconds.
const EPOCH: i64 = 1_795_216_572;
/// The start time of runs in which cookies exceed 31 bits, in seconds.
const LATE_EPOCH: i64 = 2_200_000_000;
/// The client mount that all users share.
pub(super) const USERS: ClientId = ClientId(1);
/// The client mount of the daemon.
pub(super) const DAEMON: ClientId = ClientId(2);
pub(super) const DAEMON_UUID: &str = "daemon";

pub(super) struct World {
    pub now: u64,
    pub scenario: Scenario,
    pub seed: u64,
    schedule: BTreeMap<(u64, u64), Task>,
    tasks: u64,
    pub net: Network,
    /// The process at the client end of each connection.
    pub link_owner: BTreeMap<LinkId, Owner>,
    /// The connections whose end reaches the daemon as a close by the peer, and not as a timeout.
    pub closed_by_mover: BTreeSet<LinkId>,
    pub fs: FileSystem,
    pub fs_effects: Vec<mdt::Effect>,
    pub calls: u64,
    pub waiting: BTreeMap<CallId, Continuation>,
    pub daemon: Option<Daemon>,
    pub boots: u64,
    /// The daemon's disk while it is not running.
    pub disk: MemoryDisk,
    /// The redis server while the daemon is not running.
    pub redis: Option<Box<Redis>>,
    /// The last daemon process that started after the movers' assignments were lost.
    pub assignments_lost_boot: u64,
    /// The initial state of the current daemon process.
    pub boot_state: BootState,
    pub pipe_at: u64,
    pub stale_pipe: Option<StalePipe>,
    pub sync_planned: bool,
    /// Deliver the next list twice.
    pub deliver_twice: bool,
    /// Crash the daemon the next time that it has unsynced changes.
    pub crash_unsynced: bool,
    /// Cut the power of the daemon and redis the next time that a mover receives a request.
    pub lose_host_soon: bool,
    /// Pause the next busy mover that renews its lease.
    pub stop_at_renewal: bool,
    /// The MDTs reply slowly to the daemon until this time.
    pub slow_until: u64,
    /// Error of the daemon's wall clock, in nanoseconds.
    pub wall_offset: i64,
    pub movers: Vec<Mover>,
    /// Child processes of crashed copytools.
    pub orphans: BTreeMap<u64, Orphan>,
    pub last_orphan: u64,
    pub clients: u32,
    pub users: Vec<UserFile>,
    pub operator: Operator,
    /// The requests that must survive a daemon crash: those that were acknowledged or dispatched and have not
    /// completed.
    pub must_survive: BTreeSet<RequestKey>,
    /// The contents of each file, represented by a number that is unique to each write.
    pub contents: BTreeMap<Fid, u64>,
    pub last_content: u64,
    /// The contents of each released file at the time of its release.
    pub released: BTreeMap<Fid, u64>,
    /// When each file was released.
    pub released_at: BTreeMap<Fid, u64>,
    /// The time of the last dispatch of each request.
    pub dispatched_at: BTreeMap<RequestKey, u64>,
    /// The files whose copy a process that no daemon can stop has changed since their last release, each with the
    /// kind of that process.
    pub unstoppable_writes: BTreeMap<Fid, Exemption>,
    /// Released files that Lustre marked dirty after a mover's completion.
    pub locked: BTreeSet<Fid>,
    /// The archive faults of this run.
    pub archives: Archives,
    /// The mover, if any, that does not find the copies.
    pub bad_view: Option<BadView>,
    /// The files whose copy the mover in `bad_view` has failed to read. A file is removed from this set when
    /// it is restored.
    pub missed_copies: BTreeSet<Fid>,
    /// Present if the copies of this run are cold.
    pub cold_storage: Option<ColdStorage>,
    /// The contents of each file's archive copy.
    pub backend: BTreeMap<Fid, u64>,
    /// The copies that `coordinatool-mover` has replaced or removed.
    pub trash: BTreeSet<(Fid, u64)>,
    /// Restores that the MDT has bound to a mover's volatile file. The daemon has lost its record of which
    /// mover has each of these restores.
    pub bound_unknown: BTreeSet<RequestKey>,
    /// The requests that an MDT had in memory when it restarted, by MDT index and cookie.
    pub forgotten: BTreeSet<(u32, u64)>,
    /// Requests that the daemon cannot or need not resubmit, each with the first reason.
    pub excused_requests: BTreeMap<RequestKey, Exemption>,
    /// Requests whose file had a current archive copy when the daemon queried its state.
    pub found_archived: BTreeSet<RequestKey>,
    /// Requests for which the MDT rejected the completion, but the mover could not report the rejection to
    /// the daemon.
    pub unreported_refusals: BTreeSet<RequestKey>,
    pub order: RequestOrder,
    pub faults_over: bool,
    pub rng: Rng,
    /// Random numbers for reconciliation.
    pub watch_rng: Rng,
    /// Random numbers for redis outages.
    pub outage_rng: Rng,
    /// Random numbers for copytool quirks, pauses and clock steps.
    pub quirk_rng: Rng,
    /// Random numbers for client evictions at MDT restarts.
    pub eviction_rng: Rng,
    /// Random numbers for owner lookups and tapes.
    pub site_rng: Rng,
    /// Random numbers for operator commands and the faulty mover.
    pub order_rng: Rng,
    pub report: Report,
    pub trace: bool,
}

/// The process at the client end of a connection. `boot` identifies the daemon process that accepted the
/// connection.
#[derive(Debug, Clone, Copy)]
pub(super) enum Owner {
    Mover { mover: usize, incarnation: u64, conn: u64, boot: u64 },
    Operator,
}

fn epoch(scenario: &Scenario) -> i64 {
    if scenario.late { LATE_EPOCH } else { EPOCH }
}

impl World {
    pub(super) fn new(seed: u64, scenario: Scenario, trace: bool) -> Self {
        let params = Params {
            max_requests: scenario.max_requests,
            loop_period: 1,
            active_request_timeout: scenario.config.request_timeout.as_secs() as u32,
            ..Params::default()
        };
        let behaviour = scenario.lustre.behaviour();
        let config = FsConfig { mdts: scenario.mdts, params, behaviour, ..FsConfig::default() };
        let fs = FileSystem::new(config, Time { mono: 0, wall: epoch(&scenario) });

        let movers = scenario.movers.iter().cloned().map(Mover::new).collect();
        let mut world = Self {
            now: 0,
            net: Network::new(Rng::stream(seed, "network"), scenario.net_delay),
            users: (0..scenario.files).map(|_| UserFile::default()).collect(),
            disk: MemoryDisk::default(),
            redis: scenario.redis.then(Box::default),
            assignments_lost_boot: 0,
            rng: Rng::stream(seed, "world"),
            watch_rng: Rng::stream(seed, "watch, later"),
            outage_rng: Rng::stream(seed, "outages, later"),
            quirk_rng: Rng::stream(seed, "habits"),
            eviction_rng: Rng::stream(seed, "evictions"),
            site_rng: Rng::stream(seed, "site, later"),
            order_rng: Rng::stream(seed, "operators"),
            archives: Archives::new(seed),
            bad_view: missing_copies::generate(seed, scenario.movers.len()),
            cold_storage: cold_copies::generate(seed, &scenario),
            scenario,
            seed,
            schedule: BTreeMap::new(),
            tasks: 0,
            link_owner: BTreeMap::new(),
            closed_by_mover: BTreeSet::new(),
            fs,
            fs_effects: Vec::new(),
            calls: 0,
            waiting: BTreeMap::new(),
            daemon: None,
            boots: 0,
            boot_state: BootState::default(),
            pipe_at: 0,
            stale_pipe: None,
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
            must_survive: BTreeSet::new(),
            contents: BTreeMap::new(),
            last_content: 0,
            released: BTreeMap::new(),
            released_at: BTreeMap::new(),
            dispatched_at: BTreeMap::new(),
            unstoppable_writes: BTreeMap::new(),
            locked: BTreeSet::new(),
            missed_copies: BTreeSet::new(),
            backend: BTreeMap::new(),
            trash: BTreeSet::new(),
            bound_unknown: BTreeSet::new(),
            forgotten: BTreeSet::new(),
            excused_requests: BTreeMap::new(),
            found_archived: BTreeSet::new(),
            unreported_refusals: BTreeSet::new(),
            order: RequestOrder::default(),
            faults_over: false,
            report: Report { fingerprint: 0xcbf2_9ce4_8422_2325, ..Report::default() },
            trace,
        };
        if trace {
            println!("{:#?}", world.scenario);
        }

        world.set_clock_before_midnight();

        // Start the daemon, the movers and the users.
        for (client, uuid) in [(USERS, "users"), (DAEMON, DAEMON_UUID)] {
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

        // Start the recurring tasks that the scenario needs. Each schedules its own repetition.
        if world.scenario.fault_every > 0 {
            world.after(world.scenario.fault_every, Task::Fault);
        }
        if world.scenario.archives_fill {
            world.after(10 * SECOND, Task::CloseArchive);
        }
        if world.scenario.orders.mean_interval > 0 {
            world.after(world.scenario.orders.mean_interval, Task::Orders);
        }
        if world.scenario.config.archives_first_when_full.is_some() {
            world.after(SECOND, Task::Space);
        }
        if world.scenario.redis {
            world.after(SECOND, Task::MaintainRedis);
        }
        world.after(world.scenario.fault_period, Task::EndFaults);
        world
    }

    /// Hashes an event into the run's fingerprint, and prints it if tracing is on. Changing the text of an
    /// event changes the fingerprint.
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

    /// Schedules a task after `delay` nanoseconds.
    pub(super) fn after(&mut self, delay: u64, task: Task) {
        self.tasks += 1;
        self.schedule.insert((self.now + delay, self.tasks), task);
    }

    /// Removes the frames that daemon process `boot` has not read from its pipe yet, and returns them in
    /// order.
    pub(super) fn take_unread_frames(&mut self, boot: u64) -> Vec<Vec<u8>> {
        let mut frames = Vec::new();
        self.schedule.retain(|_, task| match task {
            Task::Pipe { boot: reader, bytes } if *reader == boot => {
                frames.push(std::mem::take(bytes));
                false
            }
            _ => true,
        });
        frames
    }

    /// Runs the event loop until all work has completed or a check fails.
    pub(super) fn run(mut self) -> Result<Report> {
        self.run_until(|world| world.faults_over && world.finished())?;
        Check::AllWorkCompletes.reached();

        if let Some(counters) = self.daemon.as_ref().map(|daemon| daemon.core.counters()) {
            self.count(&counters);
        }
        self.check_final_state()?;
        self.report.seconds = self.now / SECOND;
        Ok(self.report)
    }

    /// Handles events until `is_done` returns true or a check fails.
    pub(super) fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Result {
        loop {
            self.settle()?;
            if is_done(self) {
                return Ok(());
            }

            let Some(next) = self.next_event_at() else {
                return Err(Check::AllWorkCompletes.violated(format!(
                    "the simulation is stuck: no event is scheduled:\n{}",
                    self.outstanding()
                )));
            };
            self.now = self.now.max(next);

            if self.now > self.scenario.fault_period + 4 * 3600 * SECOND {
                return Err(Check::AllWorkCompletes.violated(format!(
                    "work is still unfinished four hours after the last fault:\n{}",
                    self.outstanding()
                )));
            }
            if self.report.events > 3_000_000 {
                return Err(Check::AllWorkCompletes
                    .violated(format!("the run exceeded the event limit:\n{}", self.outstanding())));
            }

            self.advance()?;
        }
    }

    fn next_event_at(&self) -> Option<u64> {
        let times = [
            self.schedule.keys().next().map(|(at, _)| *at),
            self.net.next_arrival(),
            self.fs.next_deadline(),
            self.daemon.as_ref().and_then(|d| d.core.next_deadline()).map(|at| at.0),
            self.movers.iter().filter_map(|m| Some(m.next_deadline()?.0.max(m.paused_until))).min(),
        ];
        times.into_iter().flatten().min()
    }

    /// Handles the next due arrivals, task or timer.
    fn advance(&mut self) -> Result {
        if self.net.next_arrival().is_some_and(|at| at <= self.now) {
            while let Some((link, end, arrival)) = self.net.take(self.now) {
                self.arrival(link, end, arrival)?;
                self.settle()?;
            }
            return Ok(());
        }

        if let Some(entry) = self.schedule.first_entry()
            && entry.key().0 <= self.now
        {
            let task = entry.remove();
            return self.perform(task);
        }

        // Only timers are left: the daemon's, a mover's, or else that of the MDTs.
        let clock = self.clock();
        if let Some(daemon) = &mut self.daemon
            && daemon.core.next_deadline().is_some_and(|at| at <= clock.mono)
        {
            daemon.feed(clock, Event::Tick)?;
            if daemon.core.next_deadline().is_some_and(|at| at <= clock.mono) {
                // The daemon did one slice of a longer job. Advance the clock slightly.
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
            Check::MoverHandlesItsDeadline.reached();
            if due(&self.movers[mover]) {
                return Err(Check::MoverHandlesItsDeadline
                    .violated(format!("mover{mover}: the deadline is still due after it was handled")));
            }
            return Ok(());
        }

        self.mdt_event(FsEvent::Tick);
        Ok(())
    }

    /// Passes data, or the loss of a connection, to the process at one end of it.
    pub(super) fn arrival(&mut self, link: LinkId, end: End, arrival: Arrival) -> Result {
        match (end, arrival) {
            (End::Daemon, Arrival::Bytes(bytes)) => {
                self.note(format_args!("daemon: {} bytes from {link:?}", bytes.len()));
                self.trace_bytes(&bytes);
                self.with_daemon(|daemon, clock| daemon.receive(clock, link, &bytes))
            }
            (End::Daemon, Arrival::Broken) => {
                self.note(format_args!("daemon: {link:?} is closed"));
                let end = if self.closed_by_mover.remove(&link) { Daemon::gone } else { Daemon::lost };
                self.with_daemon(|daemon, clock| end(daemon, clock, link))
            }

            (End::Peer, arrival) => match self.link_owner.get(&link).copied() {
                // A paused mover gets the data when it resumes.
                Some(Owner::Mover { mover, incarnation, .. })
                    if self.lives(mover, incarnation) && self.movers[mover].paused_until > self.now =>
                {
                    self.after(self.movers[mover].paused_until - self.now, Task::Frozen { link, arrival });
                    Ok(())
                }

                Some(Owner::Mover { mover, incarnation, conn, boot }) if self.lives(mover, incarnation) => {
                    match arrival {
                        Arrival::Bytes(bytes) => {
                            self.note(format_args!("mover{mover}: {} bytes", bytes.len()));
                            self.trace_bytes(&bytes);
                            // Data in transit belongs to the daemon process that sent it, even if that
                            // process has died since.
                            self.movers[mover].connection_boot = boot;
                            self.shim(
                                mover,
                                coordinatool_hsm_protocol::shim::Event::Received { conn, bytes: &bytes },
                            )
                        }
                        Arrival::Broken => {
                            self.note(format_args!("mover{mover}: connection {conn} is closed"));
                            self.shim(
                                mover,
                                coordinatool_hsm_protocol::shim::Event::Disconnected {
                                    conn,
                                    reason: "reset",
                                },
                            )
                        }
                    }
                }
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

    /// Executes the effects of the MDTs and the daemon until none are left, and schedules a sync if one is
    /// needed.
    pub(super) fn settle(&mut self) -> Result {
        loop {
            if !self.fs_effects.is_empty() {
                for effect in std::mem::take(&mut self.fs_effects) {
                    self.mdt_effect(effect)?;
                }
                continue;
            }

            // Check what the daemon has dispatched before its output reaches a mover.
            if let Some(daemon) = &mut self.daemon {
                let dispatched = std::mem::take(&mut daemon.dispatched);
                let ended = std::mem::take(&mut daemon.ended);
                let sent = std::mem::take(&mut daemon.sent);
                self.forget_completed(ended);
                self.record_sent(sent);
                for item in dispatched {
                    self.check_dispatch(&item)?;
                }
            }
            let Some(output) = self.daemon.as_mut().and_then(|d| d.outputs.pop_front()) else { break };
            self.daemon_output(output)?;
        }

        // Schedule the sync of the store. A planned crash comes just before it.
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

    pub(super) fn lives(&self, mover: usize, incarnation: u64) -> bool {
        self.movers.get(mover).is_some_and(|m| m.incarnation == incarnation && m.shim.is_some())
    }
}
