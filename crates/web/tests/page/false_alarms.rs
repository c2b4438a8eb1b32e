//! Measures the false alarms and the delay of the health rules on the demo's load, in simulated time.
//! `docs/reference/web-performance.md` publishes the results of a run with `HEALTH_HOURS=24`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coordinatool_web::metrics::ObjectKind;
use coordinatool_web::site::{Health, Server};
use serde_json::json;

use crate::support::lustre_files::{Fault, Target, noise};

const START: u64 = 1_800_000_000;
const PERIOD_SECONDS: u64 = 10;
/// The worst case: a reading just misses a poll, and the assessment follows 3 s after the next poll.
const DELIVERY_SECONDS: u64 = 13;

/// Returns a factor for the latency of a target in the interval that starts at the given time.
type Distortion = fn(&str, u64) -> f64;

struct Simulation {
    /// Each target with its total requests and microseconds.
    targets: Vec<(Target, [f64; 2])>,
    distortion: Distortion,
    servers: BTreeMap<String, Arc<Server>>,
    health: Health,
    now: u64,
}

impl Simulation {
    fn new(distortion: Distortion) -> Self {
        let mdts = (0..2).map(|index| format!("scratch-MDT{index:04x}"));
        let osts = (0..14).map(|index| format!("scratch-OST{index:04x}"));
        let targets = mdts.chain(osts).map(|name| (Target::new(name, START), [0.0; 2])).collect();
        Self { targets, distortion, servers: BTreeMap::new(), health: Health::default(), now: START }
    }

    /// Advances by `seconds`, which must not pass the next reading.
    fn advance(&mut self, seconds: u64) {
        for (target, [requests, microseconds]) in &mut self.targets {
            let metrics = if target.kind == ObjectKind::Ost {
                ["requests", "latency"]
            } else {
                ["operations", "mdt_latency"]
            };
            let [rate, latency] = metrics.map(|metric| target.metric(metric, self.now));
            *requests += rate * seconds as f64;
            *microseconds += rate * seconds as f64 * latency * (self.distortion)(&target.name, self.now);
        }
        self.now += seconds;
        if self.now.is_multiple_of(PERIOD_SECONDS) {
            self.read();
        }
    }

    fn read(&mut self) {
        let mut targets = Vec::new();
        let mut disks = BTreeMap::new();
        for (target, totals) in &self.targets {
            let [requests, microseconds] = totals.map(|total| total as u64);
            let operation = if target.kind == ObjectKind::Ost { "read" } else { "open" };
            targets.push(json!({"name": target.name, "operations": {operation: [requests, microseconds]}}));
            disks.insert(
                &target.name,
                json!({"completed": requests, "wait_ms": microseconds / 1000, "in_flight": 2}),
            );
        }
        let source = |facts: serde_json::Value| {
            json!({"age_seconds": 0, "uptime_ms": self.now * 1000,
            "facts": facts})
        };
        let sources =
            json!({"targets": source(json!({"targets": targets})), "disks": source(json!({"disks": disks}))});
        let answer = json!({"sources": sources}).to_string();
        let server = self.servers.entry("oss".to_owned()).or_default();
        *server = server.next("oss", answer.as_bytes(), self.now).unwrap().into();
        self.health.assess(&self.servers, self.now + DELIVERY_SECONDS);
    }
}

/// Returns the number of alerts per target and day.
fn false_alarm_rate(load: &str, distortion: Distortion) -> f64 {
    let hours: u64 = std::env::var("HEALTH_HOURS").map_or(1, |hours| hours.parse().unwrap());
    let mut simulation = Simulation::new(distortion);
    let mut raised = BTreeSet::new();
    let mut alerts = 0;
    while simulation.now < START + hours * 3600 {
        simulation.advance(PERIOD_SECONDS);
        let impaired: BTreeSet<_> = simulation.health.impaired_targets().map(str::to_owned).collect();
        alerts += impaired.difference(&raised).count();
        raised = impaired;
    }
    let target_days = simulation.targets.len() as f64 * hours as f64 / 24.0;
    println!("{load}: {alerts} false alarms in {target_days:.0} target-days");
    alerts as f64 / target_days
}

#[test]
fn a_healthy_load_raises_no_alert() {
    assert_eq!(false_alarm_rate("demo", |_, _| 1.0), 0.0);
    // The demo's latencies are below the minimum for an alert. These loads exceed it.
    assert_eq!(false_alarm_rate("noisy", |name, at| 1.0 + 5.0 * noise((name, at))), 0.0);
    let spikes: Distortion = |name, at| if noise((name, at)) < 0.001 { 100.0 } else { 1.0 };
    assert!(false_alarm_rate("spikes", spikes) < 0.05);
}

#[test]
fn faults_are_found_within_45_seconds() {
    for fault in [Fault::Slow, Fault::Stalled] {
        let mut longest_delay = 0;
        // Vary the target and the time between the last reading and the onset.
        for index in 0..10 {
            let mut simulation = Simulation::new(|_, _| 1.0);
            (0..60 + index).for_each(|_| simulation.advance(1));
            simulation.targets[index].0.fault = Some(fault);
            let name = simulation.targets[index].0.name.clone();
            let mut delay = DELIVERY_SECONDS;
            while !simulation.health.impaired_targets().eq([name.as_str()]) {
                simulation.advance(1);
                delay += 1;
                assert!(delay <= 45, "{name} is not reported as {fault:?}");
            }
            longest_delay = longest_delay.max(delay);
        }
        println!("{fault:?}: found within {longest_delay} s");
    }
}
