//! Tests of the site model, and helpers that simulate observer responses.

use serde_json::{Value, json};

use super::*;

const OST: &str = "a-OST0000";

/// Returns the JSON for a nearly full OST from which `read` bytes have been read.
pub fn ost(read: u64) -> Value {
    json!([{"name": OST, "size_kilobytes": 100, "available_kilobytes": 5, "operations": {"read_bytes": [1, read]}}])
}

/// Simulates an observer response at the time `now`, with targets that were read at `read_at`.
pub fn receive_targets(site: &mut Site, server: &str, now: u64, read_at: u64, targets: Value) -> Vec<Event> {
    let source =
        json!({"age_seconds": now - read_at, "uptime_ms": read_at * 1000, "facts": {"targets": targets}});
    let answer = json!({"sources": {"targets": source}}).to_string();
    let next =
        site.servers.entry(server.to_owned()).or_default().next(server, answer.as_bytes(), now).unwrap();
    site.update_server(server, next.into(), now)
}

#[test]
fn rates_have_gaps_and_no_spikes() {
    let mut site = Site::default();
    for (server, now, read_at, targets, wanted, why) in [
        ("x", 100, 100, ost(500), "x NaN", "the first reading"),
        ("x", 110, 110, ost(1500), "x 100", "the second reading"),
        ("x", 120, 110, ost(1500), "x 100", "the same reading again"),
        ("x", 130, 130, ost(3500), "x 100", "one reading was missed"),
        ("y", 140, 139, ost(900_000), "y NaN", "the target has moved"),
        ("x", 140, 131, ost(3600), "y NaN", "a late reading from the previous server"),
        ("y", 150, 149, ost(900_100), "y 10", "the second reading on the new server"),
        ("y", 160, 159, ost(5), "y NaN", "counters were cleared"),
        ("y", 170, 169, ost(15), "y 1", "counting continues after the reset"),
        ("y", 230, 169, ost(15), "y NaN", "the reader hangs"),
    ] {
        receive_targets(&mut site, server, now, read_at, targets);
        let target = &site.targets[OST];
        assert_eq!(format!("{} {}", target.server, target.metric("read")), wanted, "{why}");
        assert_eq!(target.metric("used"), 95.0 * 1024.0, "{why}");
    }
}

#[test]
fn renames_and_transfers_of_an_mdt_count_once() {
    let mdt = |n: u64| {
        let operations = json!({"rename": [n, 30 * n], "samedir_rename": [n, 30 * n], "read": [n, 10 * n], "read_bytes": [n, 4096 * n]});
        json!([{"name": "a-MDT0000", "operations": operations, "evictions": n / 10}, {"name": "MGS"}])
    };
    let mut site = Site::default();
    assert!(receive_targets(&mut site, "x", 100, 100, mdt(10)).is_empty());
    assert_eq!(receive_targets(&mut site, "x", 110, 110, mdt(20))[0].what, "evicted");
    let metrics =
        ["operations", "mdt_latency", "rename", "open"].map(|name| site.targets["a-MDT0000"].metric(name));
    assert_eq!(metrics, [2.0, 20.0, 1.0, 0.0]);
}

#[test]
fn reserved_space_counts_as_neither_used_nor_available() {
    let mut site = Site::default();
    let space = |name, free, available| json!({"name": name, "size_kilobytes": 1100, "free_kilobytes": free, "available_kilobytes": available});
    receive_targets(&mut site, "x", 1, 1, json!([space("a-MDT0000", 1090, 990), space(OST, 100, 0)]));
    assert_eq!(site.targets["a-MDT0000"].space_used(), Some(0.01));
    assert_eq!(site.targets[OST].space_used(), Some(1.0));
    assert_eq!(site.targets[OST].metric("used"), 1000.0 * 1024.0);
    assert_eq!(target::space_used(site.targets.values().map(|target| &**target)), Some(0.505));
}
