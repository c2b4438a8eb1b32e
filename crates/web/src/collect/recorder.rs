//! Writes all metrics to the history once per slot. It runs in its own thread because it blocks on disk I/O.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use coordinatool_tls::pki::Endpoint;

use super::SharedState;
use crate::activity;
use crate::history::{Grid, History, SLOT_SECONDS};
use crate::metrics::ObjectKind;
use crate::site::{ConnectionState, Site, daemon};
use crate::time::{DAY, HOUR, now};

/// Record this long after the start of a slot, when the observers have responded.
const RECORD_DELAY_SECONDS: u64 = 2;
/// Minimum number of hourly values that are needed to compute a growth trend.
const MIN_TREND_HOURS: usize = 12;

/// Starts the recorder thread. It also reloads `tls` from its files, which blocks on disk I/O too.
pub(crate) fn start(state: Arc<SharedState>, history: Arc<History>, tls: Option<Endpoint>) -> io::Result<()> {
    std::thread::Builder::new().name("history".into()).spawn(move || run(&state, &history, tls.as_ref()))?;
    Ok(())
}

/// Once per slot of `SLOT_SECONDS`, writes the metrics and the rankings to the history, and refreshes `tls`
/// from its files. Once per hour, computes the growth trend of each target. Never returns: a write error
/// becomes an alert.
fn run(state: &SharedState, history: &History, tls: Option<&Endpoint>) {
    let mut before = state.snapshot();
    let mut hour_of_trends = 0;
    loop {
        if hour_of_trends != now() / HOUR {
            hour_of_trends = now() / HOUR;
            let growth = growth(&before.site, history).into();
            state.change(|site| site.growth = growth);
        }

        let seconds_since_recording = now().saturating_sub(RECORD_DELAY_SECONDS) % SLOT_SECONDS;
        std::thread::sleep(Duration::from_secs(SLOT_SECONDS - seconds_since_recording));

        let snapshot = state.snapshot();
        let slot_end = now() / SLOT_SECONDS * SLOT_SECONDS;
        let metrics_result =
            record(&snapshot.site, &before.site, history, slot_end.saturating_sub(SLOT_SECONDS));
        let rankings_result =
            activity::recorder::record(&snapshot.site, &before.site, &history.activity, now());
        let error = metrics_result.and(rankings_result).err();
        let problem = error.map(|error| format!("cannot write the metric history: {error}"));
        state.set_internal_problem("history", problem);

        if let Some(tls) = tls {
            tls.refresh();
            state.set_internal_problem("certificate", tls.warnings().pop());
        }

        // Advance `recorded` only after all files are written. A partially written slot would show as a dip
        // in the charts.
        state.change(|site| site.recorded = slot_end);
        activity::names::prefetch(&snapshot.site);
        before = snapshot;
    }
}

/// Records the metrics of all objects. If one file fails, the others are still written and the last error is
/// returned.
fn record(site: &Site, before: &Site, history: &History, time: u64) -> io::Result<()> {
    let mut result = Ok(());
    for (name, target) in &site.targets {
        result = record_if_known(history, target.kind, name, time, &target.values).and(result);
    }
    for (name, server) in &site.servers {
        result = record_if_known(history, ObjectKind::Server, name, time, &server.values()).and(result);
    }

    for (at, status) in site.hsm() {
        if site.daemons[at].connection == ConnectionState::Responding {
            let earlier_status = before.daemons.get(at).and_then(|daemon| daemon.status.as_deref());
            let values = daemon::values(status, earlier_status);
            result = record_if_known(history, ObjectKind::Hsm, &status.fsname, time, &values).and(result);
        }
    }
    result
}

/// Records the values of one object, unless all of them are unknown.
fn record_if_known(
    history: &History,
    kind: ObjectKind,
    name: &str,
    time: u64,
    values: &[f32],
) -> io::Result<()> {
    if values.iter().all(|value| value.is_nan()) {
        return Ok(());
    }
    history.record(kind, name, time, values)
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
    if points.len() < MIN_TREND_HOURS {
        return None;
    }

    let mean_x = points.iter().map(|(x, _)| x).sum::<f64>() / points.len() as f64;
    let variance: f64 = points.iter().map(|(x, _)| (x - mean_x).powi(2)).sum();
    let covariance: f64 = points.iter().map(|(x, y)| (x - mean_x) * y).sum();
    Some(covariance / variance)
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
