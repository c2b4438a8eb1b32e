//! Writes all figures into the history, once in each slot. A thread of its own: it waits for a disk.

use std::collections::HashMap;
use std::io;
use std::time::Duration;

use coordinatool_tls::pki::Endpoint;

use super::State;
use crate::figures::Kind;
use crate::history::{Grid, History, SLOT};
use crate::site::{Contact, Site, daemon};
use crate::time::{DAY, HOUR, now};

/// Seconds into a slot by which observers have answered.
const DELAY: u64 = 2;
/// Hours of history that make a trend.
const TREND: usize = 12;

pub fn run(state: &State, history: &History, tls: Option<&Endpoint>) {
    let mut before = state.snapshot();
    let mut hour = 0;
    loop {
        if hour != now() / HOUR {
            hour = now() / HOUR;
            let growth = growth(&before.site, history).into();
            state.change(|site| site.growth = growth);
        }
        std::thread::sleep(Duration::from_secs(SLOT - now().saturating_sub(DELAY) % SLOT));
        let snapshot = state.snapshot();
        let end = now() / SLOT * SLOT;
        let result = record(&snapshot.site, &before.site, history, end.saturating_sub(SLOT));
        state.trouble("history", result.err().map(|error| format!("is not kept: {error}")));
        tls.inspect(|tls| tls.refresh());
        state.trouble("certificate", tls.and_then(|tls| tls.warnings().pop()));
        // Only now: a chart of a slot that is half written would dip.
        state.change(|site| site.recorded = end);
        before = snapshot;
    }
}

/// One file that fails does not keep the others from being written.
fn record(site: &Site, before: &Site, history: &History, time: u64) -> io::Result<()> {
    let mut result = Ok(());
    let mut note = |kind, name: &str, values: &[f32]| {
        if values.iter().any(|value| !value.is_nan())
            && let Err(error) = history.note(kind, name, time, values)
        {
            result = Err(error);
        }
    };
    site.targets.iter().for_each(|(name, target)| note(target.kind, name, &target.values));
    site.servers.iter().for_each(|(name, server)| note(Kind::Server, name, &server.values()));
    for (at, status) in site.hsm().filter(|(at, _)| site.daemons[*at].contact == Contact::Answers) {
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

/// From one value to the next, by least squares.
fn slope(values: &[f32]) -> Option<f64> {
    let known = (0..).zip(values).filter(|(_, value)| !value.is_nan());
    let points: Vec<(f64, f64)> = known.map(|(x, y)| (x.into(), (*y).into())).collect();
    let middle = points.iter().map(|(x, _)| x).sum::<f64>() / points.len() as f64;
    let spread: f64 = points.iter().map(|(x, _)| (x - middle).powi(2)).sum();
    (points.len() >= TREND).then(|| points.iter().map(|(x, y)| (x - middle) * y).sum::<f64>() / spread)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trend_takes_half_a_day_and_goes_over_gaps() {
        let values: Vec<f32> =
            (0..21).map(|hour| if hour == 10 { f32::NAN } else { 100.0 + 3.0 * hour as f32 }).collect();
        assert_eq!((slope(&values), slope(&values[..TREND])), (Some(3.0), None));
    }
}
