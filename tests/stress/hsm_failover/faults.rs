//! Injects faults and ends them after a random time.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use harness::RedisMember::Server;
use harness::{Random, Signal};

use super::site::{DAEMON_HOSTS, MOVER_HOSTS, REDIS_HOSTS, Site};

/// A fault lasts between these times, so some end before a takeover and others after it.
const MIN_FAULT_MS: u64 = 300;
const MAX_FAULT_MS: u64 = 3500;
/// A mover that is paused for longer than its lease cannot stop a remove that it has begun.
const MAX_MOVER_PAUSE: Duration = Duration::from_millis(500);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    KillActive,
    PauseActive,
    IsolateActive,
    CutActiveFromRedis,
    KillActiveAndMaster,
    /// The active daemon, the redis master and one mover reach only each other, so redis gets a second master.
    SplitSite,
    KillStandby,
    KillMaster,
    PauseMaster,
    IsolateMaster,
    KillMover,
    PauseMover,
    IsolateMover,
}
use Fault::*;

impl Fault {
    pub const ALL: &[Self] = &[
        KillActive,
        PauseActive,
        IsolateActive,
        CutActiveFromRedis,
        KillActiveAndMaster,
        SplitSite,
        KillStandby,
        KillMaster,
        PauseMaster,
        IsolateMaster,
        KillMover,
        PauseMover,
        IsolateMover,
    ];
    /// The faults that hit the active daemon.
    pub const TAKEOVERS: &[Self] = Self::ALL.split_at(6).0;
}

/// A part of the site that at most one fault affects at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Target {
    Daemon(usize),
    Redis(usize),
    Mover(usize),
    Network,
}

/// The effect of a fault on one target.
#[derive(Debug, Clone)]
enum Damage {
    Kill(Target),
    Pause(Target),
    Isolate(Vec<usize>),
    Cut(usize, Vec<usize>),
}

impl Damage {
    fn target(&self) -> Target {
        match self {
            Self::Kill(target) | Self::Pause(target) => *target,
            Self::Isolate(_) | Self::Cut(..) => Target::Network,
        }
    }

    fn begin(&self, site: &mut Site<'_>) {
        match *self {
            Self::Kill(Target::Daemon(node)) => site.daemons.process(node).kill(),
            Self::Kill(Target::Redis(node)) => site.redis.process(Server(node)).kill(),
            Self::Kill(Target::Mover(number)) => {
                site.killed_movers.insert(site.movers[number].process_id());
                site.movers[number].kill();
            }
            Self::Pause(target) => signal(site, target, Signal::STOP),
            Self::Isolate(ref hosts) => site.lan.isolate(hosts),
            Self::Cut(host, ref others) => site.lan.cut(&[host], others),
            Self::Kill(Target::Network) => unreachable!("the network is not a process"),
        }
    }

    fn end(&self, site: &mut Site<'_>) {
        match *self {
            Self::Kill(Target::Daemon(node)) => site.daemons.spawn(node),
            Self::Kill(Target::Redis(node)) => site.redis.start_again(Server(node)),
            Self::Kill(Target::Mover(number)) => site.movers[number].start_again(),
            Self::Pause(target) => signal(site, target, Signal::CONT),
            Self::Kill(Target::Network) | Self::Isolate(_) | Self::Cut(..) => site.lan.reconnect(),
        }
    }
}

fn signal(site: &mut Site<'_>, target: Target, signal: Signal) {
    match target {
        Target::Daemon(node) => site.daemons.process(node).signal(signal),
        Target::Redis(node) => site.redis.process(Server(node)).signal(signal),
        Target::Mover(number) => site.movers[number].signal(signal),
        Target::Network => unreachable!("the network is not a process"),
    }
}

/// The faults that are in effect.
pub struct Faults {
    /// Each damage with the time of its end.
    current: Vec<(Damage, Instant)>,
    counts: BTreeMap<Fault, usize>,
    started: Instant,
}

impl Faults {
    pub fn new() -> Self {
        Self { current: Vec::new(), counts: BTreeMap::new(), started: Instant::now() }
    }

    /// Returns `false`, and does nothing, if another fault already affects one of the targets.
    pub fn inject(&mut self, fault: Fault, site: &mut Site<'_>, random: &mut Random) -> bool {
        let mut pick = |count: usize| random.below(count as u64) as usize;
        let is_serving =
            |node: &usize| !self.affects(Target::Daemon(*node)) && site.daemons.is_serving(*node);
        let any_daemon = pick(DAEMON_HOSTS.len());
        let active = (0..DAEMON_HOSTS.len()).find(is_serving).unwrap_or(any_daemon);
        let master = site.redis.master_according_to(pick(REDIS_HOSTS.len())).unwrap_or(0);
        let mover = pick(MOVER_HOSTS.len());
        let damages = match fault {
            KillActive => vec![Damage::Kill(Target::Daemon(active))],
            PauseActive => vec![Damage::Pause(Target::Daemon(active))],
            IsolateActive => vec![Damage::Isolate(vec![DAEMON_HOSTS[active]])],
            CutActiveFromRedis => vec![Damage::Cut(DAEMON_HOSTS[active], REDIS_HOSTS.into())],
            KillActiveAndMaster => {
                vec![Damage::Kill(Target::Redis(master)), Damage::Kill(Target::Daemon(active))]
            }
            SplitSite => {
                vec![Damage::Isolate(vec![DAEMON_HOSTS[active], REDIS_HOSTS[master], MOVER_HOSTS[mover]])]
            }
            KillStandby => vec![Damage::Kill(Target::Daemon(1 - active))],
            KillMaster => vec![Damage::Kill(Target::Redis(master))],
            PauseMaster => vec![Damage::Pause(Target::Redis(master))],
            IsolateMaster => vec![Damage::Isolate(vec![REDIS_HOSTS[master]])],
            KillMover => vec![Damage::Kill(Target::Mover(mover))],
            PauseMover => vec![Damage::Pause(Target::Mover(mover))],
            IsolateMover => vec![Damage::Isolate(vec![MOVER_HOSTS[mover]])],
        };
        if damages.iter().any(|damage| self.affects(damage.target())) {
            return false;
        }
        let mut duration = Duration::from_millis(MIN_FAULT_MS + random.below(MAX_FAULT_MS - MIN_FAULT_MS));
        if fault == PauseMover {
            duration = duration.min(MAX_MOVER_PAUSE);
        } else if fault == SplitSite || self.counts.is_empty() {
            // Leave time for a promotion and a takeover.
            duration += Duration::from_secs(2);
        }
        println!("{:.1?}: {fault:?} for {duration:?}: {damages:?}", self.started.elapsed());
        for damage in damages {
            damage.begin(site);
            self.current.push((damage, Instant::now() + duration));
        }
        *self.counts.entry(fault).or_default() += 1;
        true
    }

    /// Ends the faults whose time is over, and restarts a daemon that could not start.
    pub fn end_due(&mut self, site: &mut Site<'_>) {
        let now = Instant::now();
        for (damage, _) in self.current.extract_if(.., |(_, end)| *end <= now) {
            damage.end(site);
        }
        for node in (0..DAEMON_HOSTS.len()).filter(|node| !self.affects(Target::Daemon(*node))) {
            let Some(status) = site.daemons.process(node).status() else { continue };
            // A daemon exits if it cannot reach redis at its start, and its unit then starts it again.
            let log = site.daemons.process(node).log();
            let last = log.lines().last().unwrap_or_default();
            assert!(
                status.code() == Some(1) && last.contains("redis"),
                "daemon {node} exited with {status}: {last}"
            );
            site.daemons.spawn(node);
        }
    }

    pub fn have_ended(&self) -> bool {
        self.current.is_empty()
    }

    /// Returns how often each fault was injected.
    pub fn counts(&self) -> &BTreeMap<Fault, usize> {
        &self.counts
    }

    fn affects(&self, target: Target) -> bool {
        self.current.iter().any(|(damage, _)| damage.target() == target)
    }
}
