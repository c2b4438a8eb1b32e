//! Writes all metrics to the history once per slot. It runs in its own thread because it blocks on disk I/O.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use coordinatool_tls::pki::Endpoint;

use super::State;
use crate::activity;
use crate::history::{Grid, History, SLOT_SECONDS};
use crate::metrics::Kind;
use crate::site::{ConnectionState, Site, daemon};
use crate::time::{DAY, HOUR, now};

/// Record this long after the start of a slot, when the observers have responded.
const RECORD_DELAY_SECONDS: u64 = 2;
/// Minimum number of hourly values that are needed to compute a growth trend.
const MIN_TREND_HOURS: usize = 12;

pub fn run(state: &State, history: &History, tls: Option<&Endpoint>) {
    let mut before = state.snapshot();
    let mut hour = 0;
    loop {
        if hour != now() / HOUR {
            hour = now() / HOUR;
            let growth = growth(&before.site, history).into();
            state.change(|site| site.growth = growth);
        }
        std::thread::sleep(Duration::from_secs(
            SLOT_SECONDS - now().saturating_sub(RECORD_DELAY_SECONDS) % SLOT_SECONDS,
        ));
        let snapshot = state.snapshot();
        let end = now() / SLOT_SECONDS * SLOT_SECONDS;
        let result = record(&snapshot.site, &before.site, history, end.saturating_sub(SLOT_SECONDS));
        let result =
            result.and(activity::recorder::record(&snapshot.site, &before.site, &history.activity, now()));
        state.set_internal_problem(
            "history",
            result.err().map(|error| format!("cannot write the metric history: {error}")),
        );
        tls.inspect(|tls| tls.refresh());
        state.set_internal_problem("certificate", tls.and_then(|tls| tls.warnings().pop()));
        // Advance `recorded` only after all files are written. A partially written slot would show as a dip
        // in the charts.
        state.change(|site| site.recorded = end);
        activity::names::prefetch(&snapshot.site);
        before = snapshot;
    }
}

/// Records the metrics of all objects. If one file fails, the others are still written and the last error is
/// returned.
fn record(site: &Site, before: &Site, history: &History, time: u64) -> io::Result<()> {
    let mut result = Ok(());
    let mut note = |kind, name: &str, values: &[f32]| {
        if values.iter().any(|value| !value.is_nan())
            && let Err(error) = history.record(kind, name, time, values)
        {
            result = Err(error);
        }
    };
    site.targets.iter().for_each(|(name, target)| note(target.kind, name, &target.values));
    site.servers.iter().for_each(|(name, server)| note(Kind::Server, name, &server.values()));
    for (at, status) in site.hsm().filter(|(at, _)| site.daemons[*at].contact == ConnectionState::Responding)
    {
        let before = before.daemons.get(at).and_then(|daemon| daemon.status.as_deref());
        note(Kind::Hsm, &status.fsname, &daemon::values(status, before));
    }
    result
}

fn growth(site: &Site, history: &History) -> HashMap<String, f64> {
    let grid = Grid::new(&(now().saturating_sub(7 * DAY)..now()), 7 * 24, now());
    let of_targets = site.targets.iter().filter_map(|(name, target)| {
        let column = target.kind.column("used")?;
        let used = history.read(target.kind, name, column..column + 1, &grid).pop()?;
        Some((name.clone(), slope(&used)? / grid.step as f64))
    });
    of_targets.collect()
}

/// Returns the least-squares slope per step, ignoring NaN, or `None` if there are too few values.
fn slope(values: &[f32]) -> Option<f64> {
    let known = (0..).zip(values).filter(|(_, value)| !value.is_nan());
    let points: Vec<(f64, f64)> = known.map(|(x, y)| (x.into(), (*y).into())).collect();
    let middle = points.iter().map(|(x, _)| x).sum::<f64>() / points.len() as f64;
    let spread: f64 = points.iter().map(|(x, _)| (x - middle).powi(2)).sum();
    (points.len() >= MIN_TREND_HOURS)
        .then(|| points.iter().map(|(x, y)| (x - middle) * y).sum::<f64>() / spread)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trend_needs_twelve_values_and_ignores_missing_ones() {
        let values: Vec<f32> =
            (0..21).map(|hour| if hour == 10 { f32::NAN } else { 100.0 + 3.0 * hour as f32 }).collect();
        assert_eq!((slope(&values), slope(&values[..MIN_TREND_HOURS])), (Some(3.0), None));
    }
}
