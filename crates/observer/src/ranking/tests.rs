use serde_json::json;

use super::*;
use crate::formats::{job_id, job_stats};

fn job(id: &str, writes: u64, bytes: u64) -> String {
    format!(
        "- job_id: {id}\n  write_bytes: {{ samples: {writes}, unit: bytes, min: {writes}, max: {bytes}, \
         sum: {bytes} }}\n"
    )
}

fn rank(ranker: &mut Ranker, seconds: u64, text: &str) -> RankedTarget {
    ranker
        .rank_target("a-OST0000", Duration::from_secs(seconds), job_stats::entries(text.as_bytes()))
        .unwrap()
}

/// Ranks two readings that are ten seconds apart.
fn compare(before: &str, after: &str) -> RankedTarget {
    let mut first = Ranker::new(Baseline::default(), None);
    assert!(rank(&mut first, 100, before).facts.current.is_none());
    assert_eq!(first.finish_file_system(), None);
    rank(&mut Ranker::new(first.finish(), UserField::of(job_id::DEFAULT_FORMAT)), 110, after)
}

#[test]
fn rates_have_no_false_spikes() {
    let plain = |writes| job("a", writes, 0);
    let timed = |writes, start, elapsed| {
        plain(writes)
            + &format!("  start_time: {start}.5 secs.nsecs\n  elapsed_time: {elapsed}.5 secs.nsecs\n")
    };
    for (case, before, after, rate) in [
        ("running", plain(1 << 60), plain((1 << 60) + 50), Some(5.0)),
        ("idle", plain(900), plain(900), None),
        ("new", String::new(), plain(50), Some(5.0)),
        ("cleared", plain(900), plain(50), Some(5.0)),
        ("expired and restarted", timed(20, 1, 3), timed(50, 700, 3), Some(5.0)),
        ("missed by the first reading", String::new(), timed(900, 1, 5000), None),
        ("same id twice", plain(10) + &plain(900), plain(30) + &plain(930), Some(5.0)),
        ("one of the two expired", timed(10, 1, 1) + &timed(900, 2, 700), timed(950, 2, 710), Some(5.0)),
    ] {
        assert_eq!(
            json!(compare(&before, &after).facts)["current"]["top"][0]["rates"][0].as_f64(),
            rate,
            "{case}"
        );
    }
}

#[test]
fn entries_with_the_same_id_are_merged() {
    let ranked = compare("", &(job("", 2, 100) + &job("\"\"", 3, 400)));
    let [Entry { operations, .. }] = &ranked.busiest[..] else { panic!("{ranked:?}") };
    let lines: Vec<_> =
        operations.iter().map(|one| [one.samples, one.values.min, one.values.max, one.values.sum]).collect();
    assert_eq!(lines, [[5, 2, 400, 500]]);
}

#[test]
fn the_ranking_agrees_with_a_full_sort() {
    for seed in 0..3 {
        let random = |id: usize, column: usize| 1 + stable_hash((seed, id, column)) % 1_000_000;
        let mut ids: Vec<_> = (0..2 * MAX_CANDIDATES + 500).collect();
        let [before, after] = [0, 1].map(|step| {
            let count = |id, column| 1000 * random(id, 2) + step * random(id, column);
            ids.iter().map(|id| job(&id.to_string(), count(*id, 0), count(*id, 1))).collect::<String>()
        });
        let busiest = compare(&before, &after).busiest;
        assert_eq!(busiest.len(), 100, "older web UIs take a shorter list for a complete one");
        for column in [0, 1] {
            ids.sort_by_cached_key(|id| std::cmp::Reverse(random(*id, column)));
            assert!(ids[..50].iter().all(|id| busiest.iter().any(|entry| entry.id == id.to_string())));
        }
    }
}

#[test]
fn entries_beyond_the_limit_are_reported_and_have_no_rate() {
    let mut first = Ranker { free_baseline_bytes: 1, ..Ranker::new(Baseline::default(), None) };
    assert!(rank(&mut first, 100, &(job("a", 10, 0) + &job("b", 900, 0))).exceeds_limit);
    let ranked = rank(&mut Ranker::new(first.finish(), None), 110, &(job("a", 20, 0) + &job("b", 900, 0)));
    assert_eq!(json!(ranked.facts)["current"]["top"], json!([{"id": "a", "rates": [1.0, 0.0, 0.0]}]));
}

#[test]
fn full_sums_keep_the_busiest_ids() {
    let mut sums = Sums::<8>::default();
    for id in 0..100 {
        let mut counts = Counts::default();
        counts.0[0] = if id == 3 { 1000 } else { id };
        sums.add(&id.to_string(), &counts.rates_since(&Counts::default(), 1.0).unwrap());
        assert!(sums.top(100).count() <= 8);
    }
    assert_eq!(sums.top(2).map(|(id, _)| id).collect::<Vec<_>>(), ["3", "99"]);
}
