//! Scenarios from observer responses to alerts, in simulated time.

use serde_json::{Value, json};

use super::*;
use crate::alerts::rules;
use crate::site::Site;

/// One server, whose sources a test edits between readings.
struct Scenario {
    site: Site,
    now: u64,
    sources: Value,
}

fn add(counter: &mut Value, increase: u64) {
    *counter = json!(counter.as_u64().unwrap_or(0) + increase);
}

impl Scenario {
    fn new(osts: usize) -> Self {
        let operations = json!({"write": [0, 0], "write_bytes": [0, 0], "statfs": [0, 0]});
        let ost = |index| json!({"name": format!("a-OST{index:04}"), "operations": operations});
        let targets: Vec<_> = (0..osts).map(ost).collect();
        let sources = json!({"targets": {"facts": {"targets": targets}}});
        let mut scenario = Self { site: Site::default(), now: 990, sources };
        scenario.read(&["targets"]);
        scenario
    }

    fn facts(&mut self, source: &str) -> &mut Value {
        &mut self.sources[source]["facts"]
    }

    fn ost(&mut self, index: usize) -> &mut Value {
        &mut self.facts("targets")["targets"][index]
    }

    /// Lets 10 s pass, after which only `sources` have a new reading.
    fn read(&mut self, sources: &[&str]) {
        self.now += 10;
        for (name, source) in self.sources.as_object_mut().unwrap() {
            add(&mut source["age_seconds"], 10);
            if sources.contains(&name.as_str()) {
                source["age_seconds"] = json!(0);
                source["uptime_ms"] = json!(self.now * 1000);
            }
        }
        let response = json!({"sources": self.sources}).to_string();
        let server = self.site.servers.entry("x".to_owned()).or_default();
        let next = server.next("x", response.as_bytes(), self.now).unwrap();
        self.site.update_server("x", next.into(), self.now);
        for delay in [2, 7] {
            Arc::make_mut(&mut self.site.health).assess(&self.site.servers, self.now + delay);
        }
    }

    /// Runs with one latency per OST. An OST with 0 is idle, and those beyond the list receive nothing at
    /// all.
    fn work(&mut self, intervals: usize, latencies_ms: &[u64]) {
        for _ in 0..intervals {
            for (index, latency) in latencies_ms.iter().enumerate() {
                let requests = if *latency == 0 { 0 } else { 50 };
                let operations = &mut self.ost(index)["operations"];
                add(&mut operations["statfs"][0], 2);
                add(&mut operations["write_bytes"][0], requests);
                add(&mut operations["write"][0], requests);
                add(&mut operations["write"][1], requests * latency * 1000);
            }
            self.read(&["targets"]);
        }
    }

    fn impaired(&self) -> String {
        self.site.health.impaired_targets().map(|name| &name[8..]).collect()
    }

    fn alerts(&self) -> Vec<String> {
        rules::find(&self.site)
            .iter()
            .map(|alert| format!("{} {} {}", alert.since(), alert.subject, alert.text))
            .collect()
    }
}

#[test]
fn slow_targets() {
    for (usual, now, expected, why) in [
        ([3, 3, 3, 3], [3, 80, 3, 3], "1", "slower than its peers and its history"),
        ([0, 0, 0, 0], [3, 3, 900, 3], "2", "very slow from the start"),
        ([3, 3, 3, 3], [3, 3, 90, 90], "23", "half of the targets"),
        ([3, 3, 3, 3], [900, 0, 0, 0], "0", "very slow while the peers are idle"),
        ([3, 3, 3, 3], [90, 0, 0, 0], "", "the only busy target"),
        ([0, 0, 0, 0], [3, 3, 3, 90], "", "a slower disk without a pool"),
        ([3, 3, 3, 60], [3, 3, 3, 200], "", "a slower disk under load"),
        ([3, 3, 3, 3], [700, 900, 800, 600], "", "load on all targets"),
        ([1, 1, 1, 1], [1, 1, 30, 1], "", "cache misses"),
        ([3, 3, 3, 3], [3, 0, 3, 3], "", "an idle target"),
    ] {
        let mut scenario = Scenario::new(4);
        scenario.work(6, &usual);
        for intervals in [2, 50] {
            scenario.work(intervals, &now);
            assert_eq!(scenario.impaired(), expected, "{why}");
        }
    }
}

#[test]
fn a_slow_alert_dates_from_the_onset_and_does_not_flap() {
    let mut scenario = Scenario::new(2);
    scenario.work(5, &[4, 4]);
    scenario.work(1, &[4, 3000]);
    assert_eq!(scenario.impaired(), "");
    scenario.work(1, &[4, 3000]);
    assert_eq!(
        scenario.alerts(),
        ["1050 a-OST0001 target is slow: it takes 3 s per write request; its peers take 4 ms"]
    );
    for (intervals, latencies, expected) in
        [(9, [4, 30], "1"), (9, [0, 60], "1"), (2, [4, 4], "1"), (1, [4, 4], "")]
    {
        scenario.work(intervals, &latencies);
        assert_eq!(scenario.impaired(), expected, "{latencies:?}");
    }
}

#[test]
fn a_pool_is_compared_with_itself_even_during_an_mdt_failover() {
    let mut scenario = Scenario::new(5);
    for pools in [json!({"a.cold": ["a-OST0003", "a-OST0004"]}), json!({})] {
        scenario.facts("targets")["pools"] = pools;
        scenario.work(5, &[1, 1, 1, 400, 400]);
        assert_eq!(scenario.impaired(), "");
    }
    scenario.work(2, &[1, 1, 1, 400, 5000]);
    assert_eq!(scenario.impaired(), "4");
}

#[test]
fn the_disk_wait_counts_towards_the_write_latency() {
    let mut scenario = Scenario::new(2);
    for _ in 0..3 {
        add(&mut scenario.ost(1)["bulk_io"]["write_wait_microseconds"], 50 * 700_000);
        scenario.work(1, &[2, 2]);
    }
    assert_eq!(scenario.site.targets["a-OST0001"].metric("latency"), 702_000.0);
    assert_eq!(scenario.impaired(), "1");
}

#[test]
fn a_hung_disk_is_found_while_the_targets_source_is_blocked() {
    for (completions, in_flight, journal_blocked, expected) in
        [(0, 8, false, "0"), (0, 0, true, "0"), (0, 0, false, ""), (1, 8, true, "")]
    {
        let mut scenario = Scenario::new(2);
        for reading in 0..20 {
            scenario.facts("disks")["disks"]["a-OST0000"] = json!({"completed": reading * completions,
                "wait_ms": 0, "in_flight": in_flight, "journal_blocked": journal_blocked});
            scenario.read(&["disks"]);
            assert_eq!(scenario.impaired(), if reading < 2 { "" } else { expected });
        }
    }
}

#[test]
fn uncommitted_writes_distinguish_a_stalled_target_from_an_idle_one() {
    let mut scenario = Scenario::new(4);
    for (index, pending_bytes) in [4096, 4096, 0, 4096].into_iter().enumerate() {
        scenario.ost(index)["pending_bytes"] = json!(pending_bytes);
    }
    scenario.ost(3)["recovery"] = json!({"status": "RECOVERING"});
    scenario.work(3, &[2, 0, 0, 0]);
    assert_eq!(scenario.impaired(), "1");
}

#[test]
fn a_silent_ost_is_stalled_unless_the_mdts_have_stopped_polling_it() {
    let deactivated = json!([{"target": "a-OST0002", "reason": "deactivated"}]);
    for (polled, restrictions, expected) in [(2, json!([]), "2"), (0, json!([]), ""), (2, deactivated, "")] {
        let mut scenario = Scenario::new(3);
        scenario.work(4, &[2, 2, 2]);
        scenario.facts("targets")["restrictions"] = restrictions;
        scenario.work(20, &vec![2; polled]);
        assert_eq!(scenario.impaired(), expected);
    }
}

#[test]
fn eviction_storms_and_lnet_errors_raise_one_alert_each() {
    let mut scenario = Scenario::new(2);
    for count in [100, 112] {
        scenario.ost(0)["evictions"] = json!(2 * count);
        scenario.ost(1)["evictions"] = json!(count);
        scenario.facts("network")["interfaces"] =
            json!([{"nid": "1@tcp", "status": "up", "drop_count": count, "error_count": 4 * count}]);
        scenario.read(&["targets", "network"]);
    }
    let expected = [
        "1022 a eviction storm: a-OST0000 evicted 24 clients in 5 min; 2 targets are affected",
        "1022 x LNet errors: 60 messages on 1@tcp failed or were dropped in 5 min",
    ];
    assert_eq!(scenario.alerts(), expected);
    scenario.work(30, &[]);
    assert!(scenario.alerts().is_empty());
}

#[test]
fn a_reported_state_survives_a_short_gap_in_the_readings() {
    let mut scenario = Scenario::new(1);
    scenario.ost(0)["flags"] = json!({"degraded": true});
    scenario.read(&["targets"]);
    for expected in [true, false] {
        (0..7).for_each(|_| scenario.read(&[]));
        assert_eq!(scenario.alerts().concat().contains("degraded"), expected);
    }
}
