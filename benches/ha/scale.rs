//! Measures the manager's resource usage with a thousand agents that have four resources each.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use harness::ha::Etcd;
use harness::{TestDirectory, poll, wait_limit};

use crate::black_hole::BlackHole;
use crate::fleet::{Fleet, name};
use crate::manager::{Manager, RESOURCES, Settings, endpoint_of_fleet};
use crate::metrics::{Metric, Spread};
use crate::sockets;

/// The parameters of a scale benchmark.
#[derive(Debug, Clone, Copy)]
pub struct Scale<'a> {
    pub agents: usize,
    /// Whether the agents and the manager use TLS.
    pub tls: bool,
    /// Whether to use etcd and a standby manager.
    pub etcd: bool,
    pub runs: usize,
    /// Duration of the measurement in each run.
    pub time: Duration,
    /// The monitor interval.
    pub cycle: Duration,
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// Additional cluster settings.
    pub settings: &'a [(String, String)],
}

/// The results of one run.
#[derive(Debug, Default)]
struct Run {
    started: Duration,
    monitors_per_second: f64,
    beats_per_second: f64,
    cpu_percent: f64,
    us_per_monitor: f64,
    memory: f64,
    memory_peak: f64,
    standby_memory: (f64, f64),
    files: f64,
    status_ms: f64,
    status_slowest_ms: f64,
    status_kib: f64,
    peak: f64,
    one_lost: Duration,
    tenth_lost: Duration,
}

/// Executes all runs and returns the metrics and any errors.
pub fn measure(scale: Scale<'_>) -> (Vec<Metric>, Vec<String>) {
    let Scale { agents, tls, runs, .. } = scale;
    let mut all = Vec::new();
    let mut errors = Vec::new();
    for number in 1..=runs {
        println!("  run {number} of {runs}, load {}", crate::machine::load());
        match run(scale) {
            Ok((run, more)) => {
                all.push(run);
                errors.extend(more);
            }
            Err(why) => errors.push(format!("scale: {why}")),
        }
    }
    let label = if scale.etcd {
        "etcd"
    } else if tls {
        "TLS"
    } else {
        "plain"
    };
    let metric = |name: &str, unit, of: &dyn Fn(&Run) -> f64| {
        Metric::new(format!("{agents} agents, {label}: {name}"), unit, all.iter().map(of).collect())
    };
    let exchange_us = sockets::cpu_per_exchange(agents).as_secs_f64() * 1e6;
    // Each monitor and each heartbeat is one message in each direction.
    let sockets_percent = |run: &Run| (run.monitors_per_second + run.beats_per_second) * exchange_us / 1e4;
    let mut metrics = vec![
        metric("time until all resources are started", "s", &|run| run.started.as_secs_f64()),
        metric("monitors per second", "1/s", &|run| run.monitors_per_second),
        metric("heartbeats per second", "1/s", &|run| run.beats_per_second),
        metric("CPU of the manager", "%", &|run| run.cpu_percent),
        metric("CPU of the same messages on bare sockets", "%", &sockets_percent),
        metric("CPU per monitor, heartbeats included", "us", &|run| run.us_per_monitor),
        metric("memory", "MiB", &|run| run.memory),
        metric("peak memory", "MiB", &|run| run.memory_peak),
        metric("open files", "", &|run| run.files),
        metric("GET status", "ms", &|run| run.status_ms),
        metric("GET status, slowest", "ms", &|run| run.status_slowest_ms),
        metric("size of the status", "KiB", &|run| run.status_kib),
        metric("busiest part of the cycle, ratio to the mean", "", &|run| run.peak),
        metric("recovery time after losing one host", "s", &|run| run.one_lost.as_secs_f64()),
        metric("recovery time after losing a tenth of the hosts", "s", &|run| run.tenth_lost.as_secs_f64()),
    ];
    if scale.etcd {
        metrics.push(metric("memory of a standby", "MiB", &|run| run.standby_memory.0));
        metrics.push(metric("anonymous memory of a standby", "MiB", &|run| run.standby_memory.1));
    }
    (metrics, errors)
}

fn run(scale: Scale<'_>) -> Result<(Run, Vec<String>), String> {
    let Scale { agents, tls, time, cycle, heartbeat, .. } = scale;
    let directory = TestDirectory::new("bench");
    let certificates = directory.join("tls");
    let endpoint = tls.then(|| endpoint_of_fleet(&certificates));
    let fleet = Fleet::start(agents, endpoint);
    let milliseconds = |time: Duration| format!("{}ms", time.as_millis());
    let mut settings: Settings = [
        ("monitor_interval".to_owned(), milliseconds(cycle)),
        ("heartbeat_interval".to_owned(), milliseconds(heartbeat)),
        // Declare a host lost as soon as its agent disconnects, like HALO's --fence-on-connection-close.
        ("agent_grace".to_owned(), "0".to_owned()),
    ]
    .into();
    settings.extend(scale.settings.iter().cloned());
    let [.., high, low] = std::process::id().to_be_bytes();
    let mut etcd = Etcd::new(directory.path(), &format!("127.{high}.{low}.1"), 1);
    if scale.etcd {
        etcd.start();
        settings.insert("etcd".to_owned(), format!("[{}]", etcd.urls()));
    }
    let begun = Instant::now();
    let manager = Manager::start(&directory, &fleet, &settings, tls.then_some(certificates.as_path()));
    let second = TestDirectory::new("standby");
    let standby = scale.etcd.then(|| Manager::start(&second, &fleet, &settings, None));
    let wanted = agents * RESOURCES;
    let active = |many: usize| {
        let found = poll(wait_limit(), || (fleet.observed.active() == many).then(Instant::now));
        found.ok_or_else(|| {
            format!("only {} of {many} resources are running; {}", fleet.observed.active(), manager.log())
        })
    };
    let mut run = Run { started: active(wanted)?.duration_since(begun), ..Run::default() };
    // Wait for the steady state: resources probed at startup are monitored again after one cycle.
    std::thread::sleep(cycle + cycle / 2);
    steady(&fleet, &manager, time, cycle, &mut run)?;
    status(&manager, agents, &mut run)?;
    run.standby_memory = standby.as_ref().map_or((0.0, 0.0), |standby| {
        (standby.process_stats().memory().0, standby.process_stats().anonymous())
    });
    let mut errors = Vec::new();
    for (hosts, took) in [(0..1, &mut run.one_lost), (1..1 + agents / 10, &mut run.tenth_lost)] {
        match lose(directory.path(), &fleet, hosts.clone(), wanted) {
            Ok(time) => *took = time,
            Err(why) => errors.push(format!("{} hosts lost: {why}", hosts.len())),
        }
    }
    let doubles = fleet.observed.doubles.load(Relaxed);
    if doubles > 0 {
        errors.push(format!("{doubles} resources were started twice"));
    }
    Ok((run, errors))
}

/// Powers off one host of each pair in `hosts`, and returns the time until all resources are running again.
fn lose(directory: &Path, fleet: &Fleet, hosts: Range<usize>, wanted: usize) -> Result<Duration, String> {
    let begun = Instant::now();
    // Clear the call log, because the regular checks have already queried every fence device.
    let _ = fs::remove_file(directory.join("fencing"));
    let mut still_refusing: BTreeSet<usize> = hosts.map(|host| host * 2).collect();
    for host in &still_refusing {
        fs::write(directory.join("power").join(name(*host)), "off\n").map_err(|error| error.to_string())?;
        fleet.kill(*host);
    }
    let gone = poll(wait_limit(), || (fleet.observed.active() < wanted).then_some(()));
    gone.ok_or("the resources of the killed hosts are still active")?;
    let mut black_hole = Vec::new();
    let back = poll(wait_limit(), || {
        // Once a host's fence device was queried, drop connection attempts instead of refusing them.
        let asked = fs::read_to_string(directory.join("fencing")).unwrap_or_default();
        let asked: BTreeSet<&str> = asked.lines().filter_map(|line| line.split(' ').next()).collect();
        still_refusing.retain(|host| {
            if asked.contains(name(*host).as_str())
                && let Ok(port) = BlackHole::at(fleet.addresses[*host])
            {
                black_hole.push(port);
                return false;
            }
            true
        });
        (fleet.observed.active() == wanted).then(|| begun.elapsed())
    });
    back.ok_or_else(|| format!("only {} of {wanted} resources are running again", fleet.observed.active()))
}

/// Measures the steady state, in which there are only monitors and heartbeats.
fn steady(
    fleet: &Fleet,
    manager: &Manager,
    time: Duration,
    cycle: Duration,
    run: &mut Run,
) -> Result<(), String> {
    let observed = &fleet.observed;
    let starts = observed.starts.load(Relaxed);
    observed.watch_arrivals();
    let monitors = observed.monitors.load(Relaxed);
    let beats = observed.heartbeats.load(Relaxed);
    let begun = Instant::now();
    let cpu = manager.process_stats().cpu();
    std::thread::sleep(time);
    let cpu = manager.process_stats().cpu().saturating_sub(cpu).as_secs_f64();
    let monitors = (observed.monitors.load(Relaxed) - monitors) as f64;
    let beats = (observed.heartbeats.load(Relaxed) - beats) as f64;
    let time = begun.elapsed().as_secs_f64();
    let arrivals = observed.arrivals();
    (run.monitors_per_second, run.beats_per_second) = (monitors / time, beats / time);
    (run.cpu_percent, run.us_per_monitor) = (100.0 * cpu / time, 1e6 * cpu / monitors);
    (run.memory, run.memory_peak) = manager.process_stats().memory();
    run.files = manager.process_stats().files() as f64;
    println!(
        "    locked {:.0} MiB, {} threads",
        manager.process_stats().locked(),
        manager.process_stats().threads()
    );
    let spread = Spread::new(&arrivals, cycle, 20);
    println!("{spread}");
    run.peak = spread.peak();
    match observed.starts.load(Relaxed) {
        same if same == starts => Ok(()),
        _ => Err("a resource was restarted although there was no fault".to_owned()),
    }
}

/// Measures sequential `GET` requests for the status.
fn status(manager: &Manager, agents: usize, run: &mut Run) -> Result<(), String> {
    let mut times = Vec::new();
    for _ in 0..21 {
        let begun = Instant::now();
        let body = manager.get("/api/v1/ha/status").map_err(|error| error.to_string())?;
        times.push(begun.elapsed().as_secs_f64() * 1000.0);
        run.status_kib = body.len() as f64 / 1024.0;
        let status: harness::Value = serde_json::from_slice(&body).map_err(|error| error.to_string())?;
        let all = |what: &str| status["response"][what].as_array().map_or(0, Vec::len);
        if (all("hosts"), all("groups")) != (agents, agents) {
            return Err(format!("the status has {} hosts and {} groups", all("hosts"), all("groups")));
        }
    }
    times.sort_by(f64::total_cmp);
    run.status_ms = times[times.len() / 2];
    run.status_slowest_ms = times[times.len() - 1];
    Ok(())
}
