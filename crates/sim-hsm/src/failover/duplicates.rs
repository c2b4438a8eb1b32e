//! Checks that no request runs twice.
//!
//! A request runs twice if two movers may work on it at the same time. A remove also runs twice if a mover
//! works on it after another attempt has finished. The exceptions are those that
//! `docs/internals/hsm-durability.md` lists under "What failover does not cover" and "Movers with the C
//! library".

use std::collections::BTreeSet;

use coordinatool_hsm_protocol::action::{Action, RequestKey};
use coordinatool_hsm_protocol::lustre_call::LustreCall;

use super::checker::{Checker, TermFacts};
use super::redis::{MasterId, Queue};
use super::report::Report;
use super::scenario::MAX_DRIFT_PERCENT;
use super::world::{Step, TermId};
use super::{Check, Exemption};

/// A coordinator's decision to send a request to a mover.
#[derive(Debug, Clone, Copy)]
pub struct Dispatch {
    pub key: RequestKey,
    pub is_remove: bool,
    pub term: TermId,
    pub mover: usize,
    pub at: u64,
}

/// A recovery of the queue from data that may lack earlier writes. The first recovery on each redis master is
/// a takeover, and so is a recovery from a snapshot that was made with another master.
#[derive(Debug)]
pub struct Takeover {
    master: MasterId,
    at: u64,
    /// The movers that the recovered queue should list as working.
    listed: BTreeSet<usize>,
}

/// Returns the shortest true time that a daemon can measure as `time`.
pub fn at_least(time: u64) -> u64 {
    time * 100 / (100 + MAX_DRIFT_PERCENT) - 1
}

impl Checker {
    pub fn recovered(&mut self, now: u64, term: TermId, queue: &Queue, replayed_from: Option<MasterId>) {
        let master = self.terms[term.0].master;
        self.terms[term.0].overwritten.clone_from(&queue.overwritten);
        let is_first = self.takeovers.iter().all(|takeover| takeover.master != master);
        if is_first || replayed_from.is_some_and(|other| other != master) {
            self.takeovers.push(Takeover { master, at: now, listed: queue.working_movers.clone() });
        }
    }

    pub fn introduced(&mut self, now: u64, term: TermId, mover: usize) {
        self.terms[term.0].introduced.insert(mover, now);
    }

    pub fn disconnected(&mut self, now: u64, term: TermId, mover: usize) {
        self.terms[term.0].disconnected.entry(mover).or_insert(now);
    }

    pub fn cut_from_lustre(&mut self, node: usize, from: u64, until: u64) {
        self.lustre_cuts.push((node, from, until));
    }

    pub fn completed(&mut self, dispatch: Dispatch) {
        self.completed.entry(dispatch.key).or_insert(dispatch);
    }

    /// Checks a remove that a mover begins or finishes.
    pub fn check_not_completed(&mut self, dispatch: &Dispatch, report: &mut Report) -> Step {
        if !self.completed.is_empty() {
            Check::FinishedRemoveIsNotRepeated.reached();
        }
        match self.completed.get(&dispatch.key).copied() {
            Some(earlier) => self.runs_twice(Check::FinishedRemoveIsNotRepeated, &earlier, dispatch, report),
            None => Ok(()),
        }
    }

    /// Checks that a daemon's call to the MDT does not resubmit a finished remove. A resubmitted remove would
    /// delete a copy that was archived later. The MDT forgets no request in this simulator, so the daemon
    /// never needs to resubmit one.
    ///
    /// The check is skipped if `is_wanted` is set, which means that the user's last request for the file is
    /// also a remove.
    pub fn check_not_resubmitted(&self, call: &LustreCall, is_wanted: bool) -> Step {
        let key = match call {
            LustreCall::Request { item, .. } => item.key(),
            LustreCall::KeepAlive { key, .. }
            | LustreCall::State { key, .. }
            | LustreCall::Released { key, .. }
            | LustreCall::Logged { key, .. } => *key,
        };
        let is_resubmission =
            matches!(call, LustreCall::Request { item, .. } if item.action == Action::Remove);
        if self.excused.contains(&key) {
            Exemption::ResubmissionOfDuplicate.count_if(is_resubmission);
            return Ok(());
        }
        if is_wanted {
            Exemption::ResubmissionOfWantedRemove.count_if(is_resubmission);
            return Ok(());
        }

        if self.completed.get(&key).is_some_and(|dispatch| dispatch.is_remove) {
            Check::FinishedRemoveIsNotResubmitted.reached();
        }
        if is_resubmission {
            return Err(Check::FinishedRemoveIsNotResubmitted
                .violated(format!("REMOVE {key} is resubmitted after it has completed")));
        }
        Ok(())
    }

    /// Handles two attempts at one request. Fails with `check` unless the manual lists the case.
    pub fn runs_twice(
        &mut self,
        check: Check,
        one: &Dispatch,
        other: &Dispatch,
        report: &mut Report,
    ) -> Step {
        let (first, second) = if one.at <= other.at { (one, other) } else { (other, one) };
        if Exemption::FurtherDuplicate.count_if(self.excused.contains(&first.key)) {
            return Ok(());
        }

        Check::DuplicateIsDocumented.reached();
        let rivals = self.rivals(first, second);
        let is_split = !rivals.is_empty();
        let is_c = |dispatch: &Dispatch| self.scenario.movers[dispatch.mover].is_some();
        let exemption = if self.terms[second.term.0].overwritten.contains(&first.key) {
            Exemption::TwiceAfterLateWrite
        } else if (is_c(first)
            && (is_split
                || self.loss_between(first, second).is_some()
                || self.outlasted_grace(first, second)))
            || (is_c(second) && is_split)
        {
            report.twice_on_c_mover += 1;
            Exemption::TwiceOnCMover
        } else if !first.is_remove && is_split {
            report.twice_with_two_masters += 1;
            Exemption::CopyTwiceWithTwoMasters
        } else if !first.is_remove && self.was_absent_after_loss(first, second) {
            Exemption::CopyTwiceAfterLostWrites
        } else if first.is_remove && is_split && !self.scenario.has_epoch_locks {
            Exemption::RemoveTwiceWithoutFlock
        } else if first.is_remove
            && second.at - first.at >= at_least(self.scenario.lease)
            && rivals
                .iter()
                .any(|rival| self.missed_lustre(rival) || self.missed_lustre(&self.terms[second.term.0]))
        {
            Exemption::RemoveTwiceWithoutMdt
        } else if self.was_claimed_late(first, second) {
            Exemption::TwiceAfterLateClaim
        } else {
            let action = if first.is_remove { "REMOVE" } else { "request" };
            return Err(check.violated(format!(
                "{action} {} runs twice: on mover{} for term {}, and on mover{} for term {}",
                first.key, first.mover, first.term.0, second.mover, second.term.0
            )));
        };
        exemption.count();
        self.excused.insert(first.key);
        Ok(())
    }

    /// Handles an ARCHIVE or REMOVE that begins while a copytool can still write for another request, or another
    /// attempt, of that file. Fails unless redis has lost the earlier assignment or has two masters, or the
    /// earlier request went to a mover with the C library, which has no lease to stop it.
    pub fn writes_twice(&self, one: &Dispatch, other: &Dispatch) -> Step {
        let (first, second) = if one.at <= other.at { (one, other) } else { (other, one) };
        let is_assignment_lost = self.terms[second.term.0].overwritten.contains(&first.key)
            || self.loss_between(first, second).is_some()
            || !self.rivals(first, second).is_empty();
        let is_late_on_c_mover =
            self.scenario.movers[first.mover].is_some() && self.outlasted_grace(first, second);
        if Exemption::WriterLostByRedis.count_if(is_assignment_lost)
            || Exemption::TwiceOnCMover.count_if(is_late_on_c_mover)
            || Exemption::FurtherDuplicate.count_if(self.excused.contains(&one.key))
        {
            return Ok(());
        }

        Err(Check::OneWriterPerFile.violated(format!(
            "mover{} begins {} for term {}, while mover{} can still write for {} of term {}",
            other.mover, other.key, other.term.0, one.mover, one.key, one.term.0
        )))
    }

    /// Returns the rival terms of the dispatch `second`. A rival used a different redis master than `second`,
    /// and had the mover of `first` as a client. It was also still active when the master of `second` had
    /// granted its first lease.
    fn rivals(&self, first: &Dispatch, second: &Dispatch) -> Vec<&TermFacts> {
        let master = self.terms[second.term.0].master;
        let since = self.terms.iter().find(|term| term.master == master).map_or(0, |term| term.began);
        let is_rival = |term: &&TermFacts| {
            term.master != master
                && term.introduced.contains_key(&first.mover)
                && term.ended.is_none_or(|ended| ended >= since.max(first.at))
        };
        self.terms.iter().filter(is_rival).collect()
    }

    /// Returns whether the mover of `first` never connected to the term of `second`, but connected to a later
    /// term on another redis master. That master may have lost the dispatch `second`.
    fn was_claimed_late(&self, first: &Dispatch, second: &Dispatch) -> bool {
        let missed = &self.terms[second.term.0];
        let has_accepted = |term: &TermFacts| {
            term.began > second.at
                && term.master != missed.master
                && term.introduced.contains_key(&first.mover)
        };
        !missed.introduced.contains_key(&first.mover) && self.terms.iter().any(has_accepted)
    }

    fn missed_lustre(&self, term: &TermFacts) -> bool {
        let overlaps =
            |from: u64, until: u64| until >= term.began && term.ended.is_none_or(|ended| from <= ended);
        self.lustre_cuts.iter().any(|(node, from, until)| *node == term.node && overlaps(*from, *until))
    }

    /// Returns the last takeover between the two dispatches. In that takeover, redis may have lost the
    /// assignment that `first` made.
    fn loss_between(&self, first: &Dispatch, second: &Dispatch) -> Option<&Takeover> {
        let master = self.terms[second.term.0].master;
        self.takeovers
            .iter()
            .rfind(|takeover| takeover.master == master && (first.at..=second.at).contains(&takeover.at))
    }

    /// Returns whether both of the following are true. Redis may have lost writes between the two dispatches.
    /// The mover of `first` was missing from the recovered list of movers, or `settle_ms` had passed since
    /// the recovery.
    fn was_absent_after_loss(&self, first: &Dispatch, second: &Dispatch) -> bool {
        let Some(takeover) = self.loss_between(first, second) else { return false };
        !takeover.listed.contains(&first.mover) || second.at - takeover.at >= at_least(self.scenario.settle)
    }

    /// Returns whether the mover of `first` stayed disconnected from a term for at least `client_grace_ms`.
    fn outlasted_grace(&self, first: &Dispatch, second: &Dispatch) -> bool {
        self.terms[first.term.0..=second.term.0.max(first.term.0)].iter().any(|term| {
            let never_came = term
                .introduced
                .get(&first.mover)
                .is_none_or(|at| *at >= term.began + at_least(self.scenario.grace));
            let left =
                if never_came { Some(term.began) } else { term.disconnected.get(&first.mover).copied() };
            left.is_some_and(|left| {
                term.ended.unwrap_or(u64::MAX).min(second.at) >= left + at_least(self.scenario.grace)
            })
        })
    }
}
