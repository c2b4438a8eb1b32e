//! Measures how long HSM work is interrupted by a switchover or a failure, with many queued requests.
//!
//! Two daemons, three redis servers with Sentinel and two movers run in network namespaces, which needs root.

use std::time::{Duration, Instant};

use harness::RedisMember::Server;
use harness::{
    Control, FailoverGroup, FailoverNode, FileSet, Gate, Lan, Mover, MoverSettings, RedisGroup,
    RedisGroupSettings, Request, Signal, Testbed, TestbedSettings, poll,
};

use crate::bench::Bench;
use crate::server::Core;
use crate::site;
use crate::table::Line;

const MAX_QUEUED: u32 = 100_000;
const DAEMON_HOSTS: [usize; 2] = [0, 1];
const REDIS_HOSTS: [usize; 3] = [2, 3, 4];
const MOVER_HOST: usize = 5;
/// The mount numbers of the movers. The daemons use the mounts with lower numbers.
const MOVER_MOUNTS: [usize; 2] = [3, 4];
/// The number of requests that each mover runs at a time. Without a limit, the movers would take the whole
/// queue.
const RUNNING_PER_MOVER: usize = 4;
/// The data of the queued requests, which the gate pauses.
const QUEUED: &str = "queue";
const POLL_INTERVAL: Duration = Duration::from_millis(10);
const TIMEOUT: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Switchover,
    Kill,
    Hang,
    SilentHost,
    HostAndMaster,
}

const EVENTS: [(Event, &str); 5] = [
    (Event::Switchover, "switchover"),
    (Event::Kill, "daemon killed"),
    (Event::Hang, "daemon hung"),
    (Event::SilentHost, "host silent"),
    (Event::HostAndMaster, "host and redis master lost"),
];

/// The seconds until a mover receives a request of each kind.
struct Resumed {
    queued: f64,
    new: f64,
}

struct Cluster<'bed> {
    bed: &'bed Testbed,
    movers: Vec<Mover<'bed>>,
    daemons: FailoverGroup<'bed>,
    redis: RedisGroup<'bed>,
    lan: Lan,
    gate: Gate,
    queued: u32,
}

/// Measures each event, on one cluster.
pub fn measure(bench: &mut Bench) -> Result<(), String> {
    site::build(&["lustre-sim", "lustre-sim-liblustreapi", "lustre-sim-copytool", "coordinatool-preload"])?;
    let queued = bench.requests.min(MAX_QUEUED);
    // The queue must not limit the new requests at the MDTs. Each measurement takes a few requests from it.
    let bed = TestbedSettings::new("bench-failover")
        .released()
        .parameter(&format!("max_requests={}", 2 * MAX_QUEUED))
        .start();
    let mut cluster = Cluster::start(&bed, queued)?;
    let count = u32::try_from(EVENTS.len() * bench.runs).map_err(|error| error.to_string())?;
    let released = FileSet::create(&bed, 0..count);
    released.archive(&Request::default());
    released.wait_archived();
    released.release();
    cluster.gate.close_for(QUEUED);
    FileSet::create(&bed, count..count + queued).archive(&Request::data(QUEUED));
    cluster.wait_queue()?;

    let mut files = (0..count).map(|number| released.part(number..number + 1));
    for (event, name) in EVENTS {
        let runs = files.by_ref().take(bench.runs).map(|file| cluster.run(event, &file));
        let runs: Vec<Resumed> =
            runs.collect::<Result<_, _>>().map_err(|error| format!("{name}: {error}"))?;
        bench.add(Line::new(
            format!("failover, {name}: queued work"),
            "s",
            runs.iter().map(|run| run.queued).collect(),
        ));
        bench.add(Line::new(
            format!("failover, {name}: new work"),
            "s",
            runs.iter().map(|run| run.new).collect(),
        ));
    }
    let mut received = cluster.received("ARCHIVE");
    received.sort();
    match received.windows(2).find(|pair| pair[0] == pair[1]) {
        Some(pair) => Err(format!("the ARCHIVE of {} was dispatched twice", pair[0])),
        None => Ok(()),
    }
}

impl<'bed> Cluster<'bed> {
    fn start(bed: &'bed Testbed, queued: u32) -> Result<Self, String> {
        let lan = Lan::start(bed, MOVER_HOST + 1)?;
        let mut settings = RedisGroupSettings::new(REDIS_HOSTS.map(|host| lan.redis_node(host)).into());
        // Give Sentinel a long timeout, so that it does not replace a redis that is only busy. This time is
        // not part of any result.
        settings.down_after = Duration::from_secs(3);
        let redis = RedisGroup::start(bed, settings);
        let node = |host| FailoverNode {
            prefix: [lan.prefix(host), Core::Server.prefix()].concat(),
            ..lan.failover_node(host)
        };
        let mut daemons = FailoverGroup::on(bed, DAEMON_HOSTS.map(node).into());
        daemons.configure(&redis.daemon_settings().line(format!("max_archive {RUNNING_PER_MOVER}")));
        daemons.start();
        let gate = Gate::open_for_all(bed, "queue");
        let start_mover = |mount| {
            let settings =
                MoverSettings::new(bed, &format!("mover{mount}"), mount).prefix(lan.prefix(MOVER_HOST));
            settings.variable("COORDINATOOL_VERBOSE", "normal").behind(&gate).start(bed)
        };
        let movers = MOVER_MOUNTS.map(start_mover).into();
        Ok(Self { bed, movers, daemons, redis, lan, gate, queued })
    }

    /// Returns the FIDs of the actions of this kind that the movers have received.
    fn received(&self, action: &str) -> Vec<String> {
        let steps = self.movers.iter().flat_map(Mover::journal);
        steps.filter(|step| step.step == "received" && step.action == action).map(|step| step.fid).collect()
    }

    /// Waits until a daemon has stored the whole queue and all movers are busy. Returns that daemon.
    fn wait_queue(&self) -> Result<usize, String> {
        let running = self.movers.len() * RUNNING_PER_MOVER;
        let is_ready = |node: &usize| {
            let Some(status) = self.daemons.query(*node, "status") else { return false };
            let steps: Vec<_> =
                self.movers.iter().flat_map(Mover::journal).filter(|step| step.text() == QUEUED).collect();
            let count = |name: &str| steps.iter().filter(|step| step.step == name).count();
            status["queued"]["archive"] == self.queued as usize - count("received")
                && status["running"]["archive"] == running
                && status["store"]["unstored"] == 0
                && count("begun") == count("ended") + running
        };
        poll(TIMEOUT, || (0..DAEMON_HOSTS.len()).find(is_ready))
            .ok_or_else(|| "no daemon has the whole queue".to_owned())
    }

    /// Waits until both replicas follow the master that all Sentinels report, and returns that master.
    fn wait_redis(&self) -> usize {
        self.bed.wait_for("redis has a master and two replicas", || {
            let master = self.redis.master_according_to(0)?;
            let agree =
                (1..REDIS_HOSTS.len()).all(|node| self.redis.master_according_to(node) == Some(master));
            let replication = self.redis.try_ask(Server(master), &["INFO", "replication"])?;
            (agree && replication.matches("state=online").count() == REDIS_HOSTS.len() - 1).then_some(master)
        })
    }

    /// Causes the event, measures the interruption, and repairs the cluster. `file` is a released file.
    fn run(&mut self, event: Event, file: &FileSet<'_>) -> Result<Resumed, String> {
        let master = self.wait_redis();
        let active = self.wait_queue()?;
        let standby = 1 - active;
        self.daemons.wait_standby(standby, active);
        let uuid = self.daemons.lustre_client(active).ok_or("the active daemon has no claim file")?;
        let control =
            |command| self.bed.lustre().client().command(&command, &[]).map_err(|error| error.to_string());

        let is_silent = matches!(event, Event::SilentHost | Event::HostAndMaster);
        if is_silent {
            control(Control::Silence { uuid: uuid.clone() })?;
        }
        let mut since = Instant::now();
        match event {
            Event::Switchover => {}
            Event::Kill => self.daemons.process(active).kill(),
            Event::Hang | Event::SilentHost | Event::HostAndMaster => {
                self.daemons.process(active).signal(Signal::STOP)
            }
        }
        if event == Event::SilentHost {
            self.lan.isolate(&[DAEMON_HOSTS[active]]);
        } else if event == Event::HostAndMaster {
            self.lan.isolate(&[DAEMON_HOSTS[active], REDIS_HOSTS[master]]);
        }
        if event != Event::Switchover {
            file.restore(&Request::default());
        }
        if event == Event::HostAndMaster {
            let sentinels = (0..REDIS_HOSTS.len()).filter(|node| *node != master);
            wait(|| {
                sentinels
                    .clone()
                    .any(|node| self.redis.master_according_to(node).is_some_and(|new| new != master))
            })?;
            since = Instant::now();
        }
        let resumed = std::thread::scope(|scope| {
            if event == Event::Switchover {
                let socket = self.daemons.api_socket(active);
                scope.spawn(move || harness::ha::http::ask(&socket, "POST", "/api/v1/hsm/switchover", "{}"));
            }
            self.wait_resumed(event, standby, file, since)
        })?;

        if event != Event::Switchover {
            self.daemons.process(active).kill();
            if is_silent {
                control(Control::Unmount { uuid })?;
                self.lan.reconnect();
            }
            self.daemons.spawn(active);
        }
        file.wait_restored();
        Ok(resumed)
    }

    fn wait_resumed(
        &self,
        event: Event,
        successor: usize,
        file: &FileSet<'_>,
        since: Instant,
    ) -> Result<Resumed, String> {
        let archives = self.received("ARCHIVE").len();
        let fid = file.fids().remove(0);
        // From now on, only the successor can dispatch a request.
        wait(|| self.daemons.query(successor, "failover").is_some_and(|view| view["role"] == "active"))?;
        self.gate.open_for(QUEUED);
        if event == Event::Switchover {
            file.restore(&Request::default());
        }
        let mut queued = None;
        let mut new = None;
        wait(|| {
            if queued.is_none() && self.received("ARCHIVE").len() > archives {
                queued = Some(since.elapsed().as_secs_f64());
                self.gate.close_for(QUEUED);
            }
            if new.is_none() && self.received("RESTORE").contains(&fid) {
                new = Some(since.elapsed().as_secs_f64());
            }
            queued.is_some() && new.is_some()
        })?;
        Ok(Resumed { queued: queued.unwrap_or_default(), new: new.unwrap_or_default() })
    }
}

/// Polls at a fixed interval, which is the resolution of the results.
fn wait(mut is_done: impl FnMut() -> bool) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    while !is_done() {
        if Instant::now() > deadline {
            return Err(format!("work has not resumed after {} s", TIMEOUT.as_secs()));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}
