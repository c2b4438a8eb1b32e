//! Tests of the site model, and helpers that simulate observer responses.

use serde_json::{Value, json};

use super::*;

const OST: &str = "a-OST0000";

/// Returns the JSON for a nearly full OST from which `read` bytes have been read.
pub(crate) fn ost(read: u64) -> Value {
    json!([{"name": OST, "size_kilobytes": 100, "available_kilobytes": 5, "operations": {"read_bytes": [1,
        read]}}])
}

/// Simulates an observer response at the time `now`, with targets that were read at `read_at`.
pub(crate) fn receive_targets(
    site: &mut Site,
    server: &str,
    now: u64,
    read_at: u64,
    targets: Value,
) -> Vec<Event> {
    let source =
        json!({"age_seconds": now - read_at, "uptime_ms": read_at * 1000, "facts": {"targets": targets}});
    let response = json!({"sources": {"targets": source}}).to_string();
    let next =
        site.servers.entry(server.to_owned()).or_default().next(server, response.as_bytes(), now).unwrap();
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
        let operations = json!({"rename": [n, 30 * n], "samedir_rename": [n, 30 * n], "read": [n, 10 * n],
            "read_bytes": [n, 4096 * n]});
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
    let space = |name, free, available| {
        json!({"name": name, "size_kilobytes": 1100, "free_kilobytes": free,
        "available_kilobytes": available})
    };
    receive_targets(&mut site, "x", 1, 1, json!([space("a-MDT0000", 1090, 990), space(OST, 100, 0)]));
    assert_eq!(site.targets["a-MDT0000"].space_used(), Some(0.01));
    assert_eq!(site.targets[OST].space_used(), Some(1.0));
    assert_eq!(site.targets[OST].metric("used"), 1000.0 * 1024.0);
    assert_eq!(target::space_used(site.targets.values().map(|target| &**target)), Some(0.505));
}

#[test]
fn usage_agrees_with_lfs_df() {
    // From a real Lustre, where `lfs df -i` printed the summary "261971 629 261342 1%".
    let inodes = [
        ("a-MDT0000", 838_864, 838_510),
        ("a-MDT0001", 838_864, 838_589),
        (OST, 131_072, 130_673),
        ("a-OST0001", 131_072, 130_669),
    ];
    let targets = inodes.map(|(name, all, free)| json!({"name": name, "inodes": all, "free_inodes": free}));
    let mut site = Site::default();
    receive_targets(&mut site, "x", 1, 1, json!(targets));
    assert_eq!(target::inodes(&site.file_systems()["a"]), Some((629.0, 261_971.0)));
    assert_eq!(site.targets[OST].inodes_used(), Some(0.01));

    for (now, dirty_bytes, used) in [(2, 0, 0.07), (3, 1024, 0.08), (4, 1 << 20, 1.0)] {
        let ost = json!({"name": OST, "size_kilobytes": 100, "available_kilobytes": 93,
            "dirty_bytes": dirty_bytes});
        receive_targets(&mut site, "x", now, now, json!([ost]));
        assert_eq!(site.targets[OST].space_used(), Some(used));
    }
}

#[test]
fn a_latency_needs_durations_in_both_readings() {
    for (before, now, latency) in [
        ([5, 50], [9, 130], Some(20.0)),
        ([5, 5], [9, 9], None),
        ([5, 0], [9, 0], None),
        ([5, 0], [9, 130], None),
    ] {
        let mut site = Site::default();
        for (at, mkdir) in [(1, before), (2, now)] {
            receive_targets(
                &mut site,
                "x",
                at,
                at,
                json!([{"name": "a-MDT0000", "operations": {"mkdir": mkdir}}]),
            );
        }
        let mdt = &site.targets["a-MDT0000"];
        assert_eq!((mdt.known_metric("mdt_latency"), mdt.request_rate()), (latency, Some(4.0)), "{now:?}");
    }
}

#[test]
fn the_age_of_a_reading_grows_between_responses() {
    let mut site = Site::default();
    receive_targets(&mut site, "x", 100, 96, ost(0));
    let server = &site.servers["x"];
    assert_eq!(server.age(&server.sources["targets"], 700), Some(604));
}
