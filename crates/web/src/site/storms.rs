//! Detects metadata storms: one job that sends most of an MDT's operations, at a high rate.
//!
//! A window is the time between two readings of the job statistics, about a minute. The MDT's own rate is
//! read more often, so it shows the onset of a storm, which is the time at which it began.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;
use std::sync::Arc;

use super::Server;
use super::activity::{KEPT_SECONDS, Window};
use super::target::Target;
use crate::activity::ActorKind;
use crate::activity::ranking::{Ranking, Row};
use crate::metrics::{Aggregation, ObjectKind};

/// Operations per second. A single process waits for each reply, so it would need round trips below 50 µs to
/// reach this rate.
const DEFAULT_MIN_RATE: u32 = 20_000;
const MIN_SHARE: f32 = 0.5;
/// A rise of an MDT's rate is attributed to a job under two conditions: the rise lasts for this many
/// readings, and the job has sent at least [`MIN_EXPLAINED_PART`] of the added operations. That fraction is
/// below 1, because the start of the rise is known only roughly.
const MIN_LASTING_SAMPLES: usize = 2;
const MIN_EXPLAINED_PART: f32 = 0.75;
/// A rise of the MDT's rate must begin at least this long before the end of a window of job statistics. A
/// shorter rise adds so few operations that any job could account for them.
const MIN_OBSERVED_SECONDS: u64 = 20;
/// A storm lasts until its rate or share falls below this fraction of the threshold.
const CLEAR_FACTOR: f32 = 0.5;

#[derive(Debug, Clone)]
pub(crate) struct Storm {
    /// The job id, without the host name if it has one.
    pub job: Arc<str>,
    /// The complete id of the job on its busiest node, if that is known.
    pub id_on_node: Option<Arc<str>>,
    pub user: Option<u32>,
    /// Operations per second.
    pub rate: f32,
    /// The job's fraction of the MDT's operations.
    pub share: f32,
    pub onset: u64,
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Storms {
    /// `storm_rate` in `web.conf`.
    pub min_rate: Option<NonZeroU32>,
    /// By server name, and then by MDT name.
    mdts: BTreeMap<String, BTreeMap<String, Mdt>>,
}

#[derive(Debug, Clone, Default)]
struct Mdt {
    /// The MDT's own recent operation rates, by the end of their interval. They are more frequent than job
    /// statistics, and include requests without a job id.
    rates: BTreeMap<u64, f32>,
    storm: Option<Storm>,
}

impl Storms {
    pub(crate) fn update(&mut self, name: &str, server: &Server) {
        let min_rate = self.min_rate.map_or(DEFAULT_MIN_RATE, NonZeroU32::get) as f32;
        let mut before = self.mdts.remove(name).unwrap_or_default();
        for target in server.targets.values().filter(|target| target.kind == ObjectKind::Mdt) {
            let mut mdt = before.remove(target.name()).unwrap_or_default();
            mdt.rates.insert(target.read_at, target.metric("operations"));
            mdt.rates.retain(|at, rate| at + KEPT_SECONDS > target.read_at && !rate.is_nan());
            mdt.storm = mdt.detect(target, server, min_rate);
            self.mdts.entry(name.to_owned()).or_default().insert(target.name().to_owned(), mdt);
        }
    }

    /// Returns the current storms, each with the name of its MDT.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&str, &Storm)> {
        self.mdts.values().flatten().filter_map(|(name, mdt)| Some((name.as_str(), mdt.storm.as_ref()?)))
    }
}

/// Returns the row whose id is `job`. If there is none, returns the first row whose id is `job` followed by a
/// separator and a host name.
fn row_of_job<'a>(ranking: &'a Ranking, job: &str) -> Option<&'a Row> {
    ranking.row(job).or_else(|| {
        let mut rows = ranking.rows.iter();
        rows.find(|row| row.id.strip_prefix(job).is_some_and(|rest| !rest.starts_with(char::is_alphanumeric)))
    })
}

impl Mdt {
    /// Returns the storm of the busiest job that exceeds the thresholds on this MDT, if there is one.
    fn detect(&self, target: &Target, server: &Server, min_rate: f32) -> Option<Storm> {
        let window = server.current_window(ActorKind::Job)?;
        let ranking = window.ranking_of_whole_jobs(target.name())?;
        let previous = server
            .jobs
            .previous(ActorKind::Job)
            .and_then(|window| window.ranking_of_whole_jobs(target.name()));

        let mut storms = Vec::new();
        for job in &ranking.rows {
            let previous_rate =
                previous.map(|ranking| ranking.row(&job.id).map_or(0.0, |row| row.rates.operations));
            let Some(storm) = self.estimate_storm(job, previous_rate, ranking.total.operations, window)
            else {
                continue;
            };
            let factor = if self.ongoing_storm_of(job).is_some() { CLEAR_FACTOR } else { 1.0 };
            if storm.rate >= min_rate * factor && storm.share >= MIN_SHARE * factor {
                storms.push(storm);
            }
        }

        // Take the storm with the highest rate. Look up its user in the ranking of the file system, because
        // the ranking of a target has no users.
        let storm = storms.into_iter().max_by(|a, b| a.rate.total_cmp(&b.rate))?;
        let row = window.file_systems.get(&target.file_system).and_then(|sums| row_of_job(sums, &storm.job));
        Some(Storm { user: row.and_then(|row| row.user), id_on_node: row.map(|row| row.id.clone()), ..storm })
    }

    fn ongoing_storm_of(&self, job: &Row) -> Option<&Storm> {
        self.storm.as_ref().filter(|storm| storm.job == job.id)
    }

    /// Estimates the load of a job. Returns `None` if the MDT's own statistics contradict it.
    ///
    /// The thresholds are not applied here, so the result is only a candidate for a storm. `previous_rate` is
    /// the job's rate in the previous window, if there is one. The contradiction is an MDT whose peak rate is
    /// below half of the job's average.
    fn estimate_storm(
        &self,
        job: &Row,
        previous_rate: Option<f32>,
        rate_of_all_jobs: f32,
        window: &Window,
    ) -> Option<Storm> {
        // The MDT's own rates are NaN if they are unknown. The comparison and `max` then ignore them.
        let job_average = job.rates.operations;
        let mdt_peak = Aggregation::Max.of(self.rates_in(window.time.start..u64::MAX));
        if mdt_peak < job_average / 2.0 {
            return None;
        }
        let mdt_average = Aggregation::Mean.of(self.rates_in(window.time.clone())).max(rate_of_all_jobs);

        let onset = match self.ongoing_storm_of(job) {
            Some(ongoing) => ongoing.onset,
            None => self.find_onset(window, job_average).unwrap_or(window.time.start),
        };

        // The average understates a job that started within the window, so prefer its rate since the onset.
        let mut rate = job_average;
        if let Some(previous_rate) = previous_rate
            && let Some(rise) = self.explained_rise(onset, &window.time, job_average - previous_rate)
        {
            // If the storm began before this window, `previous_rate` already contains a part of the rise.
            // Adding it to `rise` would count that part twice.
            let rate_before_onset = if onset < window.time.start { 0.0 } else { previous_rate };
            rate = (rate_before_onset + rise).max(job_average);
        }

        let rate_of_others = mdt_average - job_average;
        Some(Storm {
            job: job.id.clone(),
            id_on_node: None,
            user: None,
            rate,
            share: rate / (rate_of_others + rate),
            onset,
        })
    }

    /// Returns the lasting rise of the MDT's own rate, if the `increase` of the job's average is large enough
    /// to explain that rise.
    ///
    /// The job's average is too low if the job started within the window, and the next window comes only a
    /// minute later. The rise gives a better estimate sooner.
    fn explained_rise(&self, onset: u64, window: &Range<u64>, increase: f32) -> Option<f32> {
        // Skip the intervals next to the onset, because they contain only a part of the rise.
        let (_, before) = self.rates.range(..onset).next_back()?;
        let after: Vec<_> = self.rates_in(onset..u64::MAX).skip(1).take(MIN_LASTING_SAMPLES).collect();
        let observed_seconds = window.end.saturating_sub(onset);
        if after.len() < MIN_LASTING_SAMPLES || observed_seconds < MIN_OBSERVED_SECONDS {
            return None;
        }

        let rise = after.into_iter().reduce(f32::min)? - before;
        let added_operations = rise * observed_seconds as f32;
        let job_operations = increase * (window.end - window.start) as f32;
        if job_operations >= added_operations * MIN_EXPLAINED_PART { Some(rise) } else { None }
    }

    fn rates_in(&self, time: Range<u64>) -> impl Iterator<Item = f32> {
        self.rates.range(time.start + 1..).take_while(move |(at, _)| **at <= time.end).map(|(_, rate)| *rate)
    }

    /// Returns when the storm began: the last time before the MDT's peak rate at which its rate was below a
    /// limit. The limit is the MDT's lowest rate before the peak, plus half of `job_rate`.
    fn find_onset(&self, window: &Window, job_rate: f32) -> Option<u64> {
        let (peak_at, _) = self.rates.range(window.time.start..).max_by(|a, b| a.1.total_cmp(b.1))?;
        let earlier = self.rates.range(..*peak_at);
        let limit = earlier.clone().map(|(_, rate)| *rate).reduce(f32::min)? + job_rate / 2.0;
        let (at, _) = earlier.rev().find(|(_, rate)| **rate < limit)?;
        if self.rates[peak_at] >= limit { Some(*at) } else { None }
    }
}
