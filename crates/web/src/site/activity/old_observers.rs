//! Computes the rates of jobs and clients for an observer that is too old to report them.

use std::collections::{BTreeMap, HashMap};

use coordinatool_observer_api::activity::{
    ActivityReading, ActorRates, ActorTotals, CurrentRates, MAX_BUSIEST_PER_TARGET, TargetActivity,
};

use crate::activity::ranking::Rates;
use crate::site::target::split_name;

/// Computes the rates for an older observer. Such an observer reports no rates, only the cumulative
/// counters of the ids with the highest counts.
pub(crate) fn compute_rates(reading: &mut ActivityReading, before: &[TargetActivity], seconds: f64) {
    let mut by_file_system = BTreeMap::<&str, Vec<_>>::new();
    for now in &mut reading.targets {
        let Some(before) = before.iter().find(|before| before.target == now.target) else { continue };
        let Some((_, file_system)) = split_name(&now.target) else { continue };
        let rates = rates_between(&before.busiest, &now.busiest, seconds);
        now.current = Some(current_rates(&rates, seconds));
        by_file_system.entry(file_system).or_default().extend(rates);
    }
    let sums =
        by_file_system.into_iter().map(|(name, rates)| (name.to_owned(), current_rates(&rates, seconds)));
    reading.file_systems = Some(sums.collect());
}

fn current_rates(all: &[(&str, Rates)], seconds: f64) -> CurrentRates {
    let mut total = Rates::default();
    for (_, rates) in all {
        total.add_weighted(*rates, 1.0);
    }
    CurrentRates {
        seconds: Some(seconds),
        total: total.into(),
        top: sum_by(all, |id| Some(id)),
        users: sum_by(all, user_of),
        whole_jobs: Vec::new(),
    }
}

/// Returns the rates of the ids that were active between two readings.
fn rates_between<'a>(before: &[ActorTotals], now: &'a [ActorTotals], seconds: f64) -> Vec<(&'a str, Rates)> {
    let was_truncated = before.len() >= MAX_BUSIEST_PER_TARGET;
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

fn totals_by_id(list: &[ActorTotals]) -> HashMap<&str, [u64; 3]> {
    let mut sums = HashMap::<&str, [u64; 3]>::new();
    for totals in list {
        let counts = [totals.operations, totals.read_bytes, totals.write_bytes];
        for (sum, count) in sums.entry(&totals.id).or_default().iter_mut().zip(counts) {
            *sum = sum.saturating_add(count);
        }
    }
    sums
}

/// Adds up the rates of the ids that have the same key. Ids without a key are left out.
fn sum_by(all: &[(&str, Rates)], key_of: fn(&str) -> Option<&str>) -> Vec<ActorRates> {
    let mut sums = BTreeMap::<&str, Rates>::new();
    for (id, rates) in all {
        if let Some(key) = key_of(id) {
            sums.entry(key).or_default().add_weighted(*rates, 1.0);
        }
    }

    let entries = sums.into_iter().map(|(id, rates)| ActorRates {
        id: id.to_owned(),
        rates: rates.into(),
        user: user_of(id).map(str::to_owned),
        ..ActorRates::default()
    });
    entries.collect()
}

/// Returns the uid from a job id that ends with `.%u`, as Lustre's default format does (`obd_jobid_name`,
/// lustre/obdclass/jobid.c).
fn user_of(job: &str) -> Option<&str> {
    job.rsplit_once('.').map(|(_, user)| user).filter(|user| user.parse::<u32>().is_ok())
}
