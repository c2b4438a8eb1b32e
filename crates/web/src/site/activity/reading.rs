//! The JSON of the observer's `jobs` and `clients` sources (`docs/reference/observer.md`).

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;

use crate::activity::ranking::Rates;
use crate::site::target::split_name;

/// The observer lists at most this many totals per target, so a list of this length may be truncated.
const OBSERVER_LIST_LIMIT: usize = 100;

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Reading {
    pub targets: Vec<TargetReading>,
    /// `None` if the observer is too old to compute rates.
    pub file_systems: Option<BTreeMap<String, Current>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct TargetReading {
    pub target: String,
    pub clients: Option<f64>,
    pub busiest: Vec<Totals>,
    pub current: Option<Current>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Totals {
    id: String,
    operations: u64,
    read_bytes: u64,
    write_bytes: u64,
}

/// The rates since the observer's previous reading.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Current {
    pub seconds: f64,
    pub total: Rates,
    pub top: Vec<Entry>,
    pub users: Vec<Entry>,
    /// The sums over the nodes of each job. Empty unless the job ids contain a host name.
    pub whole_jobs: Vec<Entry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    pub id: String,
    pub rates: Rates,
    pub user: Option<String>,
    pub by_operation: BTreeMap<String, f32>,
}

impl Reading {
    /// Computes the rates for an older observer. Such an observer reports no rates, only the cumulative
    /// counters of the ids with the highest counts.
    pub(crate) fn compute_rates(&mut self, before: &[TargetReading], seconds: f64) {
        let mut by_file_system = BTreeMap::<&str, Vec<_>>::new();
        for now in &mut self.targets {
            let Some(before) = before.iter().find(|before| before.target == now.target) else { continue };
            let Some((_, file_system)) = split_name(&now.target) else { continue };
            let rates = rates_between(&before.busiest, &now.busiest, seconds);
            now.current = Some(Current::of(&rates, seconds));
            by_file_system.entry(file_system).or_default().extend(rates);
        }
        let sums =
            by_file_system.into_iter().map(|(name, rates)| (name.to_owned(), Current::of(&rates, seconds)));
        self.file_systems = Some(sums.collect());
    }
}

/// Returns the rates of the ids that were active between two readings.
fn rates_between<'a>(before: &[Totals], now: &'a [Totals], seconds: f64) -> Vec<(&'a str, Rates)> {
    let was_truncated = before.len() >= OBSERVER_LIST_LIMIT;
    let before = totals_by_id(before);

    let mut active = Vec::new();
    for (id, totals) in totals_by_id(now) {
        let earlier = match before.get(id) {
            Some(earlier) => *earlier,
            // An id that was missing from a truncated list may have been active for days.
            None if was_truncated => continue,
            // The earlier list was not truncated, so this id is new and its counters started at 0.
            None => [0; 3],
        };
        let [operations, read_bytes, write_bytes] = std::array::from_fn(|column| {
            (totals[column].saturating_sub(earlier[column]) as f64 / seconds) as f32
        });
        if operations > 0.0 {
            active.push((id, Rates { operations, read_bytes, write_bytes }));
        }
    }
    active
}

fn totals_by_id(list: &[Totals]) -> HashMap<&str, [u64; 3]> {
    let mut sums = HashMap::<&str, [u64; 3]>::new();
    for totals in list {
        let counts = [totals.operations, totals.read_bytes, totals.write_bytes];
        for (sum, count) in sums.entry(&totals.id).or_default().iter_mut().zip(counts) {
            *sum = sum.saturating_add(count);
        }
    }
    sums
}

impl Current {
    fn of(all: &[(&str, Rates)], seconds: f64) -> Self {
        let mut total = Rates::default();
        for (_, rates) in all {
            total.add_weighted(*rates, 1.0);
        }
        Self {
            seconds,
            total,
            top: sum_by(all, |id| Some(id)),
            users: sum_by(all, user_of),
            whole_jobs: Vec::new(),
        }
    }
}

/// Adds up the rates of the ids that have the same key. Ids without a key are left out.
fn sum_by(all: &[(&str, Rates)], key_of: fn(&str) -> Option<&str>) -> Vec<Entry> {
    let mut sums = BTreeMap::<&str, Rates>::new();
    for (id, rates) in all {
        if let Some(key) = key_of(id) {
            sums.entry(key).or_default().add_weighted(*rates, 1.0);
        }
    }

    let entries = sums.into_iter().map(|(id, rates)| Entry {
        id: id.to_owned(),
        rates,
        user: user_of(id).map(str::to_owned),
        ..Entry::default()
    });
    entries.collect()
}

/// Returns the uid from a job id that ends with `.%u`, as Lustre's default format does (`obd_jobid_name`,
/// lustre/obdclass/jobid.c).
fn user_of(job: &str) -> Option<&str> {
    job.rsplit_once('.').map(|(_, user)| user).filter(|user| user.parse::<u32>().is_ok())
}
