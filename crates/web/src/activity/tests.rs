//! Tests the path from observer responses to rankings, history and alerts, with simulated time.

use std::fs;
use std::ops::Range;

use serde_json::{Value, json};

use super::ActorKind::{self, Job, User};
use super::history::{ActivityHistory, Place};
use super::ranking::{Details, Ranking, Rates, Row, Selection};
use super::record::Record;
use super::recorder;
use super::scope::ActivityScope;
use crate::alerts::{Alert, Fault, rules};
use crate::site::Site;
use crate::time::{DAY, HOUR};

const START: u64 = 20_000 * DAY;
const MDT: &str = "a-MDT0000";

/// A job id, its operations per second, and when it runs after [`START`]. `-` stands for requests without a
/// job id.
type Load = (&'static str, u64, Range<u64>);

fn receive(site: &mut Site, server: &str, now: u64, target: Value, jobs_age: u64, jobs: Value) {
    let source = |age, facts| json!({"age_seconds": age, "uptime_ms": (now - age) * 1000, "facts": facts});
    let response = json!({"sources": {"targets": source(0, json!({"targets": [target]})),
        "jobs": source(jobs_age, jobs)}});
    let next = site.servers.entry(server.into()).or_default().next(
        server,
        response.to_string().as_bytes(),
        START + now,
    );
    site.update_server(server, next.unwrap().into(), START + now);
    site.recorded = START + now;
}

/// Polls the observer of an MDT, which reads the job statistics `phase` seconds after each full minute.
fn poll(site: &mut Site, mdt: &str, now: u64, phase: u64, loads: &[Load]) {
    let count = |(_, rate, time): &Load, at: u64| rate * (at.clamp(time.start, time.end) - time.start);
    let age = (now - phase) % 60;
    let rate = |load: &Load| (count(load, now - age) - count(load, now - age - 60)) / 60;
    let jobs = loads.iter().filter(|load| load.0 != "-" && rate(load) > 0);
    let top: Value =
        jobs.clone().map(|load| json!({"id": load.0, "user": "7", "rates": [rate(load), 0, 0]})).collect();
    let current = json!({"seconds": 60, "total": [jobs.map(rate).sum::<u64>(), 0, 0], "top": top});
    let facts = json!({"targets": [{"target": mdt, "current": current}], "file_systems": {"a": current}});
    let total: u64 = loads.iter().map(|load| count(load, now)).sum();
    receive(
        site,
        &format!("server-{mdt}"),
        now,
        json!({"name": mdt, "operations": {"open": [total, total]}}),
        age,
        facts,
    );
}

/// Returns the storm alert of each poll that has one, with the time of the poll.
fn storm_alerts(loads: &[Load]) -> Vec<(u64, Alert)> {
    let mut site = Site::default();
    let alerts = (200..900).step_by(10).filter_map(|now| {
        poll(&mut site, MDT, now, 1, loads);
        Some((now, rules::find(&site).into_iter().find(|alert| alert.kind == Fault::JobStorm)?))
    });
    alerts.collect()
}

fn describe(ranking: Option<Ranking>) -> String {
    let Some(ranking) = ranking else { return "unknown".to_owned() };
    ranking
        .rows
        .iter()
        .map(|row| format!("{}={:.0}", row.id, row.rates.operations))
        .collect::<Vec<_>>()
        .join(" ")
}

#[test]
fn a_storm_is_reported_within_100_seconds_of_any_onset() {
    for (rate, background) in [(200_000, 30_000), (21_000, 15_000), (21_000, 0)] {
        for onset in (300..360).step_by(if background == 15_000 { 1 } else { 7 }) {
            let alerts = storm_alerts(&[("-", background, 0..900), ("rm.7", rate, onset..700)]);
            let (raised, first) = &alerts[0];
            let (last, _) = alerts[alerts.len() - 1];
            let case = format!("{rate}/s from {onset}: {raised} to {last}, {first:?}");
            assert!(raised - onset <= 100 && (700..830).contains(&last), "{case}");
            assert!(first.since().abs_diff(START + onset) <= 10, "{case}");
            assert_eq!(alerts.len() as u64, (last - raised) / 10 + 1, "{case}");
            assert!(alerts.iter().all(|(_, alert)| alert.since() == first.since() && alert.key == first.key));
        }
    }
    let (_, alert) = &storm_alerts(&[("-", 50_000, 0..900), ("rm.7", 200_000, 300..900)])[0];
    assert_eq!(
        alert.text,
        "metadata storm: job rm.7 of user 7 sends 200 k operations per second, 80 % of all operations on \
         a-MDT0000"
    );
    assert_eq!(alert.page.to_string(), "/job?name=rm.7");
}

#[test]
fn ordinary_loads_are_no_storm() {
    for (case, loads) in [
        ("one job on a quiet MDT", vec![("find", 12_000, 325..900)]),
        ("one job just below the threshold", vec![("du", 19_000, 292..900)]),
        ("a short burst", vec![("launch", 80_000, 350..360)]),
        ("several busy jobs", ["a", "b", "c"].map(|id| (id, 50_000, 325..900)).into()),
        ("mostly requests without a job id", vec![("-", 90_000, 0..900), ("a", 30_000, 325..900)]),
        ("a steady job while other load rises", vec![("-", 25_000, 330..900), ("a", 12_000, 0..900)]),
    ] {
        assert_eq!(storm_alerts(&loads), [], "{case}");
    }
}

#[test]
fn older_observers_give_rates_without_spikes() {
    for (listed, newcomer) in [(2, "2.7=11"), (100, "")] {
        let mut site = Site::default();
        for (now, ids) in [(600, 0..listed), (660, 1..listed + 1)] {
            let job =
                |id| json!({"id": format!("{id}.7"), "operations": now, "read_bytes": 0, "write_bytes": 0});
            let facts = json!({"targets": [{"target": MDT, "busiest": ids.map(job).collect::<Value>()}]});
            receive(&mut site, "x", now, json!({"name": MDT}), 0, facts);
        }
        for only in ["", "a", "x", MDT] {
            let rate =
                |kind, id: &str| describe(ActivityScope::new(&site, only).current(kind, Selection::Only(id)));
            assert_eq!(rate(Job, "1.7"), "1.7=1");
            assert_eq!(rate(Job, &format!("{listed}.7")), newcomer);
            assert_eq!(rate(User, "7"), if listed == 2 { "7=12" } else { "7=99" });
        }
    }
}

#[test]
fn a_spike_is_stored_at_its_time_and_kept_for_a_week() {
    let directory = tempfile::tempdir().unwrap();
    let history = ActivityHistory::open(directory.path()).unwrap();
    let mut site = Site::default();
    for now in (200..2000).step_by(10) {
        let before = site.clone();
        poll(&mut site, MDT, now, 0, &[("usual", 10, 0..9999), ("spike", 1500, 1200..1260)]);
        poll(&mut site, "a-MDT0001", now, 35, &[("usual", 20, 0..9999)]);
        recorder::record(&site, &before, &history, START + now).unwrap();
    }
    let all = ActivityScope::new(&site, "").past(&history, Job, &(START..START + 2000), Selection::All);
    assert_eq!(all.ids_by_peak(), ["spike", "usual"]);
    for (now, only, range, wanted) in [
        (2000, "", 1140..1200, "usual=30"),
        (2000, "", 1200..1260, "spike=1500 usual=30"),
        (2000, "a", 1260..2000, "usual=30"),
        (2000, MDT, 1200..1320, "spike=750 usual=10"),
        (2000, "server-a-MDT0001", 1200..1260, "usual=20"),
        (2000, "", 0..60, "unknown"),
        (5 * HOUR, "", 900..5 * HOUR, "spike=100 usual=30"),
        (7 * DAY + HOUR, "", 1200..1260, "spike=100 usual=30"),
        (DAY + 2000, "", DAY + 1200..DAY + 1260, "unknown"),
    ] {
        site.recorded = START + now;
        let past = ActivityScope::new(&site, only).past(
            &history,
            Job,
            &(START + range.start..START + range.end),
            Selection::All,
        );
        assert_eq!(describe(past.average()), wanted, "{only} {range:?} at {now}");
    }
}

fn sample(rows: usize) -> Ranking {
    let rates = Rates { operations: 1.0, read_bytes: 2.0, write_bytes: 4.0 };
    let details = Details { operations: vec![("open".into(), 1.0)], targets: vec![(MDT.into(), rates)] };
    let row =
        |id| Row {
            id: format!("é{id}").into(), rates, user: Some(7), details: Some(details.clone().into())
        };
    Ranking { total: rates, rows: (0..rows).map(row).collect() }
}

#[test]
fn files_are_bounded_and_other_formats_are_not_modified() {
    let directory = tempfile::tempdir().unwrap();
    let history = ActivityHistory::open(directory.path()).unwrap();
    let record = |time| history.record(Place::Target(MDT), ActorKind::Client, time, sample(20));
    (1..20 * 24).for_each(|hour| record(START + hour * HOUR - 1).unwrap());
    let path = directory.path().join("activity/a-MDT0000.target");
    assert!(path.metadata().unwrap().len() < 1_350_000);
    fs::write(&path, "CTACTV02").unwrap();
    assert!(record(START).unwrap_err().to_string().contains("a-MDT0000.target: not an activity history"));
    assert_eq!(fs::read(path).unwrap(), b"CTACTV02");
}

#[test]
fn a_damaged_record_is_rejected() {
    let bytes = Record { start: START, minutes: 1, ranking: sample(100) }.encode(256);
    assert_eq!(Record::decode(&bytes, Selection::All).unwrap().ranking, sample(4));
    for position in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[position] ^= 1;
        assert_eq!(Record::decode(&damaged, Selection::All), None);
    }
}

#[test]
fn files_of_format_1_can_be_read() {
    let directory = tempfile::tempdir().unwrap();
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/data/formats/web-activity-1.tar.gz");
    let mut tar = std::process::Command::new("tar");
    assert!(tar.args(["-xzof", archive, "-C"]).arg(directory.path()).status().unwrap().success());
    let history = ActivityHistory::open(directory.path()).unwrap();
    for place in [Place::FileSystem("a"), Place::Target(MDT)] {
        for (kind, rows) in ActorKind::ALL.into_iter().zip([3, 1, 2]) {
            for age in [HOUR, 7 * DAY] {
                let periods = history.read(place, kind, &(START..START + HOUR), START + age, Selection::All);
                assert_eq!(periods[0].ranking, sample(rows));
            }
        }
    }
}
