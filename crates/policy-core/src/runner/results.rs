//! Records the result of each file in the run's report and in the index.

use std::fmt::Display;
use std::time::Duration;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::rule::{Overdue, RunReport};
use coordinatool_policy_api::time::Timestamp;

use super::selection::Candidate;
use crate::Fid;
use crate::policy::{Action, Rule};
use crate::ports::{Change, Deferral, Error, Queue, Transaction};

/// The delay before a file's next attempt starts at the rule's interval, and doubles up to this limit.
pub(crate) const MAX_DEFERRAL: Duration = Duration::from_secs(86_400);

/// The results of one step.
pub(super) struct StepResults<'a> {
    rule: &'a Rule,
    now: Timestamp,
    report: &'a mut RunReport,
    pub transaction: &'a mut Transaction,
    /// Files whose rows are probably outdated.
    changed: Vec<Change>,
}

impl<'a> StepResults<'a> {
    pub(super) fn new(
        rule: &'a Rule,
        now: Timestamp,
        report: &'a mut RunReport,
        transaction: &'a mut Transaction,
    ) -> Self {
        Self { rule, now, report, transaction, changed: Vec::new() }
    }

    /// Adds a round to the report.
    pub(super) fn add_selected(&mut self, amount: Amount, overdue: Option<Overdue>) {
        self.report.selected.add(amount);
        self.report.overdue = overdue;
    }

    /// Makes the indexer read a file again, without counting it in the report.
    pub(super) fn read_again(&mut self, fid: Fid) {
        self.changed.push(Change::ReadAgain(fid));
    }

    pub(super) fn done(&mut self, file: &Candidate) {
        self.count_as_done(file);
        self.read_again(file.fid);
    }

    /// Like [`Self::done`], but does not queue the file to be read again. Use it if the indexer learns of the
    /// change in another way.
    pub(super) fn count_as_done(&mut self, file: &Candidate) {
        tracing::debug!(rule = self.rule.name, fid = %file.fid, "{} succeeded", self.rule.action.name());
        self.report.done.add_file(file.size);
        if file.attempts > 0 {
            self.transaction.drop_deferrals.push((self.rule.name.clone(), file.fid));
        }
    }

    /// Counts a failure, and defers the file's next attempt.
    pub(super) fn fail(&mut self, file: &Candidate, error: impl Display) {
        tracing::warn!(rule = self.rule.name, fid = %file.fid, "{} failed: {error}", self.rule.action.name());
        self.report.failed += 1;
        self.report.last_error = Some(format!("{}: {error}", file.fid));
        self.defer(file, error.to_string());
    }

    /// Like [`Self::fail`], but the files of an MDT that is down must not end the run for those of the others.
    pub(super) fn fail_to_read(&mut self, file: &Candidate, error: Error) {
        match error {
            Error::Unresponsive(_) => self.postpone(file, error),
            _ => self.fail(file, error),
        }
    }

    /// Counts a file as skipped, and defers its next attempt.
    pub(super) fn skip(&mut self, file: &Candidate, reason: impl Display) {
        tracing::debug!(rule = self.rule.name, fid = %file.fid, "skipped: {reason}");
        self.report.skipped += 1;
        self.report.last_skip = Some(format!("{}: {reason}", file.fid));
        self.defer(file, reason.to_string());
    }

    /// Skips a file for a reason that will pass, so its delay does not grow.
    pub(super) fn postpone(&mut self, file: &Candidate, reason: impl Display) {
        self.skip(&Candidate { attempts: 0, ..*file }, reason);
    }

    fn defer(&mut self, file: &Candidate, reason: String) {
        let delay = self.rule.every.saturating_mul(2_u32.saturating_pow(file.attempts)).min(MAX_DEFERRAL);
        let attempts = file.attempts.saturating_add(1);
        let deferral = Deferral { fid: file.fid, until: self.now.plus(delay), attempts, reason };
        self.transaction.put_deferrals.push((self.rule.name.clone(), deferral));
        self.changed.push(Change::ReadAgain(file.fid));
    }

    pub(super) fn has_too_many_errors(&self) -> bool {
        let failed = self.report.failed;
        let attempted = failed + self.report.done.files;
        failed >= self.rule.limits.min_errors
            && failed as f64 * 100.0 > attempted as f64 * self.rule.limits.max_error_percent
    }

    /// Makes the indexer read the files of this step again. The files of a remove rule no longer exist.
    pub(super) fn queue_changed_files(self) {
        if !matches!(self.rule.action, Action::Remove { .. }) {
            self.transaction.enqueue(Queue::Changes, &self.changed);
        }
    }
}
