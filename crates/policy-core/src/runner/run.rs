//! Works through the candidates of one run.

use std::collections::VecDeque;
use std::time::Duration;

use coordinatool_base::time::Mono;

use super::pressure::Pressure;
use super::requests::Requests;
use super::results::StepResults;
use super::selection::{Candidate, Selected, fids_of};
use super::settling::Settling;
use super::{Context, Progress, recheck, release, relocate};
use crate::documents::RunEnd;
use crate::policy::Action;
use crate::ports::Result;

/// The time between two queries of the OSTs during a watermark run.
const MEASURE_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Run {
    candidates: VecDeque<Candidate>,
    end: RunEnd,
    pressure: Option<Pressure>,
    next_measurement: Mono,
    requests: Requests,
    /// When the last candidate was submitted.
    exhausted_at: Option<Mono>,
}

impl Run {
    pub(super) fn new(selected: Selected) -> Self {
        Self {
            candidates: selected.candidates.into(),
            end: selected.end,
            pressure: selected.pressure,
            next_measurement: Mono::default(),
            requests: Requests::default(),
            exhausted_at: None,
        }
    }

    /// After an error, the candidates of this step stay in the run.
    pub(super) fn advance(
        &mut self,
        context: &Context<'_>,
        results: &mut StepResults<'_>,
    ) -> Result<Progress> {
        self.requests.poll(context, results)?;
        self.measure(context)?;

        if results.has_too_many_errors() {
            Ok(Progress::Ended(RunEnd::TooManyErrors))
        } else if let Some(settling) = self.start_settling(context) {
            Ok(Progress::Settling(settling))
        } else if self.candidates.is_empty() {
            Ok(self.wait_for_requests(context))
        } else if context.decider.rule.action.needs_mover() {
            self.submit(context, results)
        } else {
            self.operate(context, results)
        }
    }

    /// Returns `None` unless this is a watermark run that takes no further file.
    fn start_settling(&mut self, context: &Context<'_>) -> Option<Settling> {
        let is_exhausted = self.candidates.is_empty();
        let pressure = self.pressure.take_if(|pressure| pressure.is_relieved() || is_exhausted)?;
        let end_if_full = if pressure.is_relieved() { RunEnd::AboveWatermark } else { self.end };
        Some(Settling::new(pressure, end_if_full, context.ports.clock.now().mono))
    }

    /// One slow request must not keep new files from being archived, so the wait is limited. The next run
    /// selects the same files again, and takes over their requests.
    fn wait_for_requests(&mut self, context: &Context<'_>) -> Progress {
        const MIN_WAIT: Duration = Duration::from_secs(900);
        let now = context.ports.clock.now().mono;
        let waited = now.since(*self.exhausted_at.get_or_insert(now));
        if self.requests.is_empty() {
            Progress::Ended(self.end)
        } else if waited >= context.decider.rule.every.max(MIN_WAIT) {
            Progress::Ended(RunEnd::RequestsPending)
        } else {
            Progress::Waiting
        }
    }

    fn measure(&mut self, context: &Context<'_>) -> Result<()> {
        let now = context.ports.clock.now().mono;
        if let Some(pressure) = &mut self.pressure
            && now >= self.next_measurement
        {
            pressure.update(&context.ports.file_system.osts()?);
            self.next_measurement = now + MEASURE_INTERVAL;
        }
        Ok(())
    }

    fn submit(&mut self, context: &Context<'_>, results: &mut StepResults<'_>) -> Result<Progress> {
        let load = context.ports.coordinator.load()?;
        let batch = match self.requests.capacity(context, &load) {
            Err(blocked) => return Ok(Progress::Blocked(blocked)),
            Ok(0) => return Ok(Progress::Waiting),
            Ok(capacity) => self.next_candidates(capacity),
        };
        self.requests.submit(context, &batch, &load, results)?;
        self.candidates.drain(..batch.len());
        Ok(Progress::Busy)
    }

    /// Releases or relocates the next batch. These actions need no mover, so they are complete when this
    /// returns.
    fn operate(&mut self, context: &Context<'_>, results: &mut StepResults<'_>) -> Result<Progress> {
        let rule = context.decider.rule;
        let is_release = matches!(rule.action, Action::Release { .. });
        if is_release {
            // A release needs the daemon. While it is down, do not inspect the same files again and again.
            context.ports.coordinator.load()?;
        }

        // The rows in the index can be outdated, so Lustre decides which files are still due.
        let (batch, consumed) = self.next_useful_candidates(context)?;
        let mut files = recheck::living_files(context, &batch, results)?;
        if let Some(pressure) = &self.pressure {
            for (candidate, _) in files.extract_if(.., |(_, file)| !pressure.needs_space_of(&file.attributes))
            {
                results.postpone(&candidate, "the file has moved to other OSTs");
            }
        }

        let moved = if is_release {
            release::release(context, files, results)?
        } else {
            relocate::relocate(context, files, results)?
        };

        // OSTs report freed space late, so the run keeps its own estimate.
        if let Some(pressure) = &mut self.pressure {
            for file in &moved {
                pressure.subtract_allocated(file);
            }
        }

        // Only now, so that an error above leaves the batch in the run.
        self.candidates.drain(..consumed);
        Ok(Progress::Busy)
    }

    fn next_candidates(&self, count: usize) -> Vec<Candidate> {
        self.candidates.iter().take(count).copied().collect()
    }

    /// Returns the next batch, and the number of candidates that it uses up. A watermark run passes over
    /// files whose OSTs have enough space by now, and takes no more files than it needs.
    fn next_useful_candidates(&self, context: &Context<'_>) -> Result<(Vec<Candidate>, usize)> {
        let next = self.next_candidates(context.decider.rule.limits.parallel);
        let count = next.len();
        let Some(pressure) = &self.pressure else { return Ok((next, count)) };

        let mut after_batch = pressure.clone();
        let mut batch = Vec::new();
        for (position, row) in context.ports.index.rows(&fids_of(&next))?.into_iter().enumerate() {
            let Some(file) = row.map(|row| row.entry.attributes).filter(|file| pressure.needs_space_of(file))
            else {
                continue;
            };

            // The batch may free enough on this file's OSTs. If it does not, the next batch starts with this
            // file.
            if !after_batch.needs_space_of(&file) {
                return Ok((batch, position));
            }
            after_batch.subtract(&file);
            batch.push(next[position]);
        }
        Ok((batch, count))
    }
}
