//! Runs one rule: decides when a run starts and ends, and stores its reports.
//!
//! A *destructive* rule deletes a copy of data: it releases or purges files, removes their copies or drops
//! mirrors. A *deferral* is the delay before a rule tries a skipped or failed file again.

pub mod candidate_queue;
mod candidates_by_mdt;
mod freed_space_wait;
mod purge;
mod recheck;
mod release;
mod relocate;
mod requests;
mod results;
mod run;
mod second_check;
pub mod selection;
mod smallest;
pub mod space_to_free;
mod submitted;

use std::time::Duration;

use coordinatool_base::time::{Mono, Now};
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::purge::{Emptying, PurgeState};
use coordinatool_policy_api::rule::{Blocked, Mode, RuleState, RunEnd, RunReport};
use coordinatool_policy_api::time::Timestamp;

use self::freed_space_wait::FreedSpaceWait;
use self::purge::{MdsClock, PurgeRun, RuleClock, RunKind};
pub(crate) use self::results::MAX_DEFERRAL;
use self::results::StepResults;
use self::run::Run;
use self::selection::Selection;
use self::space_to_free::SpaceToFree;
use crate::decision::Decider;
use crate::documents;
use crate::documents::{Controls, Cursors, IndexerState};
use crate::policy::{Action, Policy, Rule};
use crate::ports::{
    Actions, Archives, Clock, Coordinator, Error, FileSystem, Index, Operation, Outcome, PurgePorts, Result,
    Transaction,
};
use crate::time::MAX_CLOCK_STEP;
use crate::{Fid, Step};

const HISTORY_RUNS: usize = 20;
/// How long destructive rules wait after a jump of the system clock, so that the clock can be corrected.
const CLOCK_JUMP_WAIT: Duration = Duration::from_secs(3600);
/// The longest time between two sweeps of a purge rule's quarantine.
const SWEEP_INTERVAL: Duration = Duration::from_secs(3600);
/// The longest time between two commits of a purge rule's uptime. A restart loses at most this much of it.
pub(crate) const UPTIME_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Clone, Copy)]
pub struct Ports<'a> {
    pub index: &'a dyn Index,
    pub file_system: &'a dyn FileSystem,
    pub actions: &'a dyn Actions,
    pub coordinator: &'a dyn Coordinator,
    pub archives: &'a dyn Archives,
    pub clock: &'a dyn Clock,
    /// Only purge rules need these.
    pub purge: Option<PurgePorts<'a>>,
}

/// The inputs of one step.
struct Context<'a> {
    ports: Ports<'a>,
    decider: Decider<'a>,
}

/// Each action first confirms that this engine is the active one, so that an engine that was replaced changes
/// no further file.
impl Context<'_> {
    fn perform(&self, operations: &[(Fid, Operation)]) -> Result<Vec<Result<Outcome>>> {
        self.ports.actions.confirm_still_active()?;
        Ok(self.ports.actions.perform(operations))
    }

    fn mark_dirty(&self, fid: Fid) -> Result<()> {
        self.ports.actions.confirm_still_active()?;
        self.ports.actions.mark_dirty(fid)
    }
}

/// The result of one piece of a rule's work.
enum Progress {
    Busy,
    Waiting,
    Blocked(Blocked),
    /// A watermark run has taken its last file.
    LastFileTaken(FreedSpaceWait),
    /// The candidates are used up, and the run may take more.
    FurtherRound(Box<Selection>),
    Ended(RunEnd),
}

#[derive(Debug)]
enum Phase {
    Idle,
    /// The run reads the index.
    Selecting(Selection),
    Acting(Run),
    /// A purge rule has phases of its own.
    Purging(Box<PurgeRun>),
    /// A watermark run waits for the OSTs to report the space that it has freed.
    AwaitingFreedSpace(FreedSpaceWait),
}

/// How much of the rule's limits a run may use.
#[derive(Debug, Clone, Copy)]
enum RunLimits {
    Whole,
    /// The run continues an interrupted one, which has used this much.
    RestAfter(Amount),
}

/// Whether the policy file protects files that the loaded policy does not.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PendingReload {
    None,
    /// The file has just been edited, and the reload may be on its way.
    Recent,
    /// The text is the reason for the status.
    Overdue(String),
}

#[derive(Debug)]
pub struct Runner {
    /// The MDTs that have a changelog reader.
    mdts: Vec<MdtIndex>,
    state: RuleState,
    phase: Phase,
    next_run: Mono,
    last_step: Now,
    /// The end of the wait after a clock jump.
    clock_jump_wait_end: Mono,
    next_idle_measurement: Mono,
    /// This field and the following ones apply only to a purge rule.
    pending_reload: PendingReload,
    rule_clock: RuleClock,
    mds_clock: MdsClock,
    next_sweep: Mono,
}

impl Runner {
    /// Continues from the rule's stored state, and commits the updated state. A run that was in progress ends
    /// as `Interrupted`, and another continues its work. If the rule's definition has changed, its next run is due at
    /// once, and the deferrals of its files are cleared.
    pub fn new(policy: &Policy, rule: &Rule, mdts: Vec<MdtIndex>, ports: Ports<'_>) -> Result<Self> {
        let key = RuleState::key(&rule.name);
        let state: RuleState = documents::load(ports.index, &key)?;
        let now = ports.clock.now();

        // Restarts keep the schedule. Otherwise each restart would allow a destructive rule another full run.
        // The stored time is from the wall clock, which can have been set back, so the wait is at most one
        // interval.
        let remaining_wait = state.next_run.since(now.into()).min(rule.every);
        let next_run = now.mono + remaining_wait;
        let uptime_at_start = state.purge.as_ref().map(|purge| purge.uptime).unwrap_or_default();
        let mut runner = Self {
            mdts,
            state,
            phase: Phase::Idle,
            next_run,
            last_step: now,
            clock_jump_wait_end: now.mono,
            next_idle_measurement: now.mono,
            pending_reload: PendingReload::None,
            rule_clock: RuleClock { uptime_at_start, started: now.mono },
            mds_clock: MdsClock::default(),
            next_sweep: now.mono,
        };

        // The end of the wait after a clock jump is not stored, so a restart begins that wait again.
        if runner.state.blocked == Some(Blocked::ClockJump) {
            runner.clock_jump_wait_end = now.mono + CLOCK_JUMP_WAIT;
        }

        // The candidates of an interrupted run were only in memory. A rule that deletes nothing starts a whole
        // new run. The others get only what the interrupted run has left of their limits.
        let was_interrupted = runner.state.current.is_some();
        if was_interrupted && !rule.action.is_destructive() {
            runner.next_run = now.mono;
        }
        runner.end_run(rule, RunEnd::Interrupted, now.into());

        // If the rule's definition has changed, discard the old schedule, measurements and deferrals.
        let mut transaction = Transaction::default();
        let definition = policy.definition(rule);
        if runner.state.definition != definition {
            if !Policy::differ_only_in_watermarks(&runner.state.definition, &definition) {
                runner.reset_purge_state(rule, &mut transaction);
            }
            runner.state.definition = definition;
            runner.state.full_osts.clear();
            runner.state.unfreed.clear();
            runner.next_run = now.mono;
            transaction.clear_deferrals.push(rule.name.clone());
        }

        documents::commit(ports.index, &key, &runner.state, transaction)?;
        Ok(runner)
    }

    /// The owners were notified under the earlier definition of the purge rule, so all notice periods start
    /// again.
    fn reset_purge_state(&mut self, rule: &Rule, transaction: &mut Transaction) {
        let earlier = self.state.purge.take();
        if earlier.is_some() {
            transaction.clear_notices.push(rule.name.clone());
        }

        if rule.action.purge().is_some() {
            let PurgeState { uptime, epoch, quarantined, removed_directories, emptying, .. } =
                earlier.unwrap_or_default();
            let lists_outdated = true;
            self.state.purge = Some(PurgeState {
                uptime,
                epoch,
                quarantined,
                removed_directories,
                lists_outdated,
                emptying,
                ..PurgeState::default()
            });
        }
    }

    /// While a reload is pending, the rule makes only dry runs.
    pub fn set_pending_reload(&mut self, pending_reload: PendingReload) {
        self.pending_reload = pending_reload;
    }

    /// Returns whether a run is in progress and not blocked. Frequent steps then keep the movers busy.
    pub fn is_running(&self) -> bool {
        self.state.current.is_some() && self.state.blocked.is_none()
    }

    /// Returns whether the next step reads the index for candidates, which takes much memory.
    pub fn is_selecting(&self) -> bool {
        match &self.phase {
            Phase::Selecting(_) => true,
            Phase::Purging(run) => run.is_selecting(),
            Phase::Idle | Phase::Acting(_) | Phase::AwaitingFreedSpace(_) => false,
        }
    }

    /// Does one piece of the rule's work, and commits the changes of its state. Only an error of the index or
    /// `Error::Superseded` is returned. Any other error is stored as the reason why the rule is blocked.
    ///
    /// `policy` and `rule` must be those that were given to `new`.
    pub fn step(&mut self, policy: &Policy, rule: &Rule, ports: Ports<'_>) -> Result<Step> {
        let now = ports.clock.now();
        let context = Context { ports, decider: Decider { policy, rule, now: now.into() } };
        let stored_state = self.state.clone();
        let mut transaction = Transaction::default();

        let progress = match self.advance(&context, now, &mut transaction) {
            Ok(progress) => progress,
            // After these errors, this runner cannot store its state. The next runner continues from the
            // state in the index.
            Err(error @ (Error::Index(_) | Error::Superseded)) => return Err(error),
            // The status shows any other error, and the next step tries again.
            Err(error) => Progress::Blocked(Blocked::Error(error.to_string())),
        };

        let is_emptying = matches!(&self.phase, Phase::Purging(run) if run.kind() == RunKind::Emptying);
        if self.state.emptying_requests > stored_state.emptying_requests
            && !is_emptying
            && let Some(purge) = &mut self.state.purge
        {
            tracing::warn!(
                rule = rule.name,
                "the quarantine was not emptied, because the rule is blocked or not active; see `ctool policy status`"
            );
            purge.emptying = Some(Emptying::InterruptedAt(now.into()));
        }

        let step = match progress {
            Progress::Busy | Progress::LastFileTaken(_) | Progress::FurtherRound(_) => Step::Busy,
            Progress::Waiting | Progress::Blocked(_) | Progress::Ended(_) => Step::Idle,
        };

        self.state.blocked = None;
        match progress {
            Progress::Busy | Progress::Waiting => {}
            Progress::LastFileTaken(wait) => self.phase = Phase::AwaitingFreedSpace(wait),
            Progress::FurtherRound(selection) => self.phase = Phase::Selecting(*selection),
            Progress::Ended(end) => self.end_run(rule, end, now.into()),
            Progress::Blocked(reason) => {
                if stored_state.blocked.as_ref() != Some(&reason) {
                    tracing::info!(rule = rule.name, "the rule is waiting: {reason}");
                }
                self.state.blocked = Some(reason);
            }
        }

        // The next step may act and then crash, so its files are counted now.
        let used_limits = match &self.phase {
            Phase::Acting(run) => Some(run.used_limits(rule)),
            Phase::Purging(run) => run.used_limits(),
            Phase::Idle | Phase::Selecting(_) | Phase::AwaitingFreedSpace(_) => None,
        };
        self.state.used_limits = used_limits.or(self.state.used_limits);

        let mut has_changes = self.state != stored_state || transaction != Transaction::default();
        if let Some(purge) = &mut self.state.purge {
            let uptime = self.rule_clock.uptime(ports.clock.now().mono);
            has_changes |= uptime.since(purge.uptime) >= UPTIME_INTERVAL;
            if has_changes {
                purge.uptime = uptime;
            }
        }
        if has_changes {
            documents::commit(ports.index, &RuleState::key(&rule.name), &self.state, transaction)?;
        }
        Ok(step)
    }

    /// Checks whether the rule may act at all, and then does the next piece of work of the current phase.
    ///
    /// A jump of the clock, or pausing the rule, also ends the current run.
    ///
    /// `step` applies the returned `Progress` to the phase and the status.
    fn advance(
        &mut self,
        context: &Context<'_>,
        now: Now,
        transaction: &mut Transaction,
    ) -> Result<Progress> {
        let rule = context.decider.rule;
        let controls: Controls = documents::load(context.ports.index, Controls::KEY)?;
        // Each `ctool policy run` increments this counter. The rule's state has the last value that was
        // served.
        let run_requests = controls.run_requests.get(&rule.name).copied().unwrap_or(0);

        // A request that cannot be served at once is dropped. Later, the quarantine could have other files.
        let emptying_requests = controls.emptying_requests.get(&rule.name).copied().unwrap_or(0);
        let is_emptying_requested =
            std::mem::replace(&mut self.state.emptying_requests, emptying_requests) < emptying_requests;

        // A wrong clock makes files look older than they are, so destructive rules wait after a jump.
        if self.has_clock_jumped(now) {
            self.clock_jump_wait_end = now.mono + CLOCK_JUMP_WAIT;
            // Discard the pending run requests. Only a `ctool policy run` that is given after the clock jump
            // may end the wait.
            self.state.run_requests = run_requests;
            self.end_run(rule, RunEnd::ClockJump, now.into());
        }
        self.last_step = now;
        let is_requested = run_requests != self.state.run_requests;
        if rule.action.is_destructive() && now.mono < self.clock_jump_wait_end && !is_requested {
            self.measure_for_alert(context, now);
            return Ok(Progress::Blocked(Blocked::ClockJump));
        }

        // A rule in dry-run mode never starts to act. If such a rule is acting, it was disabled during this
        // run.
        let mode = controls.mode_with_definition(rule, &self.state.definition);
        let was_disabled = mode == Mode::DryRun && self.is_acting();
        if mode == Mode::Paused || was_disabled {
            self.measure_for_alert(context, now);
            return Ok(Progress::Ended(RunEnd::Stopped));
        }

        match (&self.pending_reload, mode) {
            (PendingReload::None, _) | (_, Mode::DryRun) => {}
            (PendingReload::Recent, _) => return Ok(Progress::Waiting),
            (PendingReload::Overdue(reason), _) => {
                return Ok(Progress::Blocked(Blocked::Error(reason.clone())));
            }
        }
        if !matches!(self.phase, Phase::Purging(_)) && self.must_wait_for_scan(context)? {
            return Ok(Progress::Blocked(Blocked::IndexIncomplete));
        }
        if self.releases_with_clock_ahead(context)? {
            return Ok(Progress::Blocked(Blocked::ClockAhead));
        }

        // A purge rule reads this host's clock and the MDS's clock, and uses the earlier time. If only one
        // clock is wrong, no file then looks older than it is.
        let mut decider = context.decider;
        if rule.action.purge().is_some() {
            let Some(time) = self.mds_clock.earlier_time(context)? else {
                return Ok(Progress::Blocked(Blocked::ClockAhead));
            };
            decider.now = time;
        }
        let context = &Context { decider, ports: context.ports };

        let kind = if mode == Mode::DryRun { RunKind::Dry } else { RunKind::Scheduled };
        if is_emptying_requested && mode == Mode::Active && self.state.purge.is_some() {
            // The space is needed now. The run continues afterwards, as it does after a restart.
            self.end_run(rule, RunEnd::Interrupted, now.into());
            let progress = self.start_purge(context, self.purge_setup(RunKind::Emptying, now), None, now)?;
            self.state.purge.get_or_insert_default().emptying = Some(Emptying::Running);
            Ok(progress)
        } else if !matches!(self.phase, Phase::Idle) {
            self.continue_run(context, mode, now, transaction)
        } else if is_requested {
            self.start_requested_run(context, mode, run_requests, now, transaction)
        } else if now.mono >= self.next_run {
            self.start_run(context, kind, RunLimits::Whole, now, transaction)
        } else if let Some(used) = self.state.used_limits {
            self.start_run(context, kind, RunLimits::RestAfter(used), now, transaction)
        } else if self.state.purge.is_some() && mode == Mode::Active && now.mono >= self.next_sweep {
            self.start_purge(context, self.purge_setup(RunKind::Sweep, now), None, now)
        } else {
            Ok(Progress::Waiting)
        }
    }

    fn is_acting(&self) -> bool {
        match &self.phase {
            Phase::Acting(_) => true,
            Phase::Purging(run) => run.kind() != RunKind::Dry,
            Phase::Idle | Phase::Selecting(_) | Phase::AwaitingFreedSpace(_) => false,
        }
    }

    /// Does one step of the current run. A run goes through the phases `Selecting`, which reads the index,
    /// `Acting` and, if it has a watermark, `AwaitingFreedSpace`.
    fn continue_run(
        &mut self,
        context: &Context<'_>,
        mode: Mode,
        now: Now,
        transaction: &mut Transaction,
    ) -> Result<Progress> {
        let rule = context.decider.rule;
        let index = context.ports.index;
        match &mut self.phase {
            Phase::Idle => Ok(Progress::Waiting),
            Phase::Selecting(selection) => {
                let step = selection.read_next_page(&context.decider, index)?;
                selection.drop_old_deferrals(rule, transaction);
                let has_more_pages = step == Step::Busy;
                if has_more_pages {
                    return Ok(Progress::Busy);
                }

                // The whole index has been read. A dry run only reports the amount that it has selected.
                let selected = std::mem::take(selection).finish(&rule.limits, index)?;
                let report = self.state.current.get_or_insert_default();
                if mode == Mode::DryRun {
                    report.selected = selected.amount_of_all_rounds;
                    return Ok(Progress::Ended(RunEnd::DryRun));
                }

                // A watermark rule is meant to leave files.
                let overdue = if selected.space_to_free.is_none() { selected.overdue } else { None };
                StepResults::new(rule, now.into(), report, transaction)
                    .add_selected(selected.amount, overdue);
                self.phase = Phase::Acting(Run::new(context, selected));
                Ok(Progress::Busy)
            }
            Phase::Acting(run) => {
                let report = self.state.current.get_or_insert_default();
                let mut results = StepResults::new(rule, now.into(), report, transaction);
                let progress = run.advance(context, &mut results, self.next_run);
                // Even a step that fails can have changed files, which the indexer must read again.
                results.queue_changed_files();
                progress
            }
            Phase::Purging(run) => {
                // Between two runs, the rule also processes its quarantine. That work has no report.
                let mut no_report = RunReport::default();
                let report = self.state.current.as_mut().unwrap_or(&mut no_report);
                let mut results = StepResults::new(rule, now.into(), report, transaction);
                let progress = run.advance(context, self.state.purge.get_or_insert_default(), &mut results);
                results.queue_changed_files();
                progress
            }
            Phase::AwaitingFreedSpace(wait) if now.mono < wait.next_measurement => Ok(Progress::Waiting),
            Phase::AwaitingFreedSpace(wait) => {
                let osts = context.ports.file_system.osts()?;
                let Some(end) = wait.update(&osts, now.mono) else { return Ok(Progress::Waiting) };

                // Later runs skip the OSTs on which this run has freed nothing, for example because of a
                // snapshot.
                self.state.full_osts = wait.space_to_free.full_osts();
                self.state.unfreed.extend(wait.space_to_free.groups_that_freed_nothing(now.into()));
                Ok(Progress::Ended(end))
            }
        }
    }

    /// Compares the wall clock with the monotonic clock since the last step.
    fn has_clock_jumped(&self, now: Now) -> bool {
        let expected = self.last_step.wall_at(now.mono);
        Duration::from_nanos(expected.0.abs_diff(now.wall.0)) > MAX_CLOCK_STEP
    }

    /// Returns whether this is a release rule that must wait because the engine's clock is ahead, which makes
    /// files look older than they are. Grace periods do not use that clock.
    fn releases_with_clock_ahead(&self, context: &Context<'_>) -> Result<bool> {
        if !matches!(context.decider.rule.action, Action::Release { .. }) {
            return Ok(false);
        }
        let cursors = Cursors::load(context.ports.index, &self.mdts)?;
        Ok(cursors.0.values().any(|cursor| cursor.is_engine_clock_ahead))
    }

    fn must_wait_for_scan(&self, context: &Context<'_>) -> Result<bool> {
        let index = context.ports.index;
        let indexer: IndexerState = documents::load(index, IndexerState::KEY)?;
        Ok(match &context.decider.rule.action {
            Action::Remove { .. } => !indexer.is_complete(&Cursors::load(index, &self.mdts)?),
            // All rules except remove rules can work with a partial index. They still wait a short time for
            // the first scan, because their first run would otherwise find nothing.
            _ => indexer.completed_scan.is_none() && indexer.uptime.0 < context.decider.rule.every.as_secs(),
        })
    }

    /// Queries the OSTs, and stores which ones are full. Returns `None` if the rule has no watermark.
    fn measure_osts(&mut self, context: &Context<'_>) -> Result<Option<SpaceToFree>> {
        let Some(watermark) = context.decider.rule.action.watermark() else { return Ok(None) };
        let mut space_to_free =
            SpaceToFree::measure(watermark, &context.ports.file_system.osts()?, &self.state.full_osts)?;
        space_to_free.spare_mirrors_kept_by(&context.decider.rule.action);
        space_to_free.skip_unfreed_groups(&mut self.state.unfreed, context.decider.now);
        self.state.full_osts = space_to_free.full_osts();
        Ok(Some(space_to_free))
    }

    fn measure_inodes(&mut self, context: &Context<'_>) -> Result<()> {
        let watermark = context.decider.rule.action.purge().and_then(|purge| purge.inode_watermark);
        if let Some((watermark, ports)) = watermark.zip(context.ports.purge) {
            let state = self.state.purge.get_or_insert_default();
            state.above_inode_watermark = purge::excess_inodes(watermark, ports, state)? > 0;
        }
        Ok(())
    }

    /// Measures the OSTs and the inodes, to keep the alert about the watermarks current. An error is only logged, so that the
    /// status still shows why the rule is stopped.
    fn measure_for_alert(&mut self, context: &Context<'_>, now: Now) {
        let rule = context.decider.rule;
        if now.mono < self.next_idle_measurement {
            return;
        }
        self.next_idle_measurement = now.mono + rule.every;
        if let Err(error) = self.measure_osts(context).and_then(|_| self.measure_inodes(context)) {
            tracing::warn!(rule = rule.name, "cannot check the watermark: {error}");
        }
    }

    /// Starts the run of `ctool policy run`. It ignores all waiting times: for OSTs that have freed no space,
    /// after a clock jump, and before the retry of a file.
    fn start_requested_run(
        &mut self,
        context: &Context<'_>,
        mode: Mode,
        run_requests: u64,
        now: Now,
        transaction: &mut Transaction,
    ) -> Result<Progress> {
        self.state.unfreed.clear();
        let kind = if mode == Mode::DryRun { RunKind::Dry } else { RunKind::Requested };
        let progress = self.start_run(context, kind, RunLimits::Whole, now, transaction)?;

        // After an error, the request stays pending for the next step.
        self.state.run_requests = run_requests;
        self.clock_jump_wait_end = now.mono;
        transaction.clear_deferrals.push(context.decider.rule.name.clone());
        Ok(progress)
    }

    /// Starts a run. Unless it continues an interrupted one, the next is scheduled for `every` after this start. A
    /// watermark run ends at once if it has no space to free. A release rule first checks the files that it has
    /// released earlier, which can restore some of them. Only a purge rule uses `kind`.
    fn start_run(
        &mut self,
        context: &Context<'_>,
        kind: RunKind,
        limits: RunLimits,
        now: Now,
        transaction: &mut Transaction,
    ) -> Result<Progress> {
        let rule = context.decider.rule;
        if matches!(rule.action, Action::Release { .. }) {
            // Each release is followed by a check for files that a user has protected meanwhile. A crash or
            // an error can have interrupted that check.
            second_check::restore_newly_protected_files(context, transaction)?;
        }

        let space_to_free = self.measure_osts(context)?;
        let (used_limits, next_run) = match limits {
            RunLimits::Whole => (Amount::default(), now.mono + rule.every),
            RunLimits::RestAfter(used) => (used, self.next_run),
        };
        let is_purge = rule.action.purge().is_some();
        if is_purge {
            let setup = purge::Setup { used_limits, next_run, ..self.purge_setup(kind, now) };
            self.start_purge(context, setup, space_to_free.clone(), now)?;
        }
        self.next_run = next_run;
        if let RunLimits::Whole = limits {
            self.state.next_run = context.decider.now.plus(rule.every);
        }
        self.state.used_limits = Some(used_limits);
        self.state.current = Some(RunReport { started: context.decider.now, ..RunReport::default() });

        // A purge rule runs even below its watermark, because it must still publish its lists.
        if is_purge {
            return Ok(Progress::Busy);
        }

        // A watermark rule with no space to free does not need to read the index.
        if space_to_free.as_ref().is_some_and(SpaceToFree::needs_no_more_files) {
            // An OST can be full and still be skipped, because an earlier run has freed nothing on it.
            let skips_full_osts = !self.state.unfreed.is_empty();
            let end = if skips_full_osts { RunEnd::SpaceNotFreed } else { RunEnd::BelowWatermark };
            return Ok(Progress::Ended(end));
        }

        let mut selection = Selection::new(space_to_free);
        selection.used_limits = used_limits;
        self.phase = Phase::Selecting(selection);
        Ok(Progress::Busy)
    }

    fn purge_setup(&self, kind: RunKind, now: Now) -> purge::Setup {
        purge::Setup {
            kind,
            clock: self.rule_clock,
            started: self.rule_clock.uptime(now.mono),
            is_scan_only: self.mdts.is_empty(),
            used_limits: Amount::default(),
            next_run: self.next_run,
        }
    }

    fn start_purge(
        &mut self,
        context: &Context<'_>,
        setup: purge::Setup,
        space_to_free: Option<SpaceToFree>,
        now: Now,
    ) -> Result<Progress> {
        let run = PurgeRun::new(context, setup, self.state.purge.get_or_insert_default(), space_to_free)?;
        self.phase = Phase::Purging(Box::new(run));
        self.next_sweep = now.mono + context.decider.rule.every.min(SWEEP_INTERVAL);
        Ok(Progress::Busy)
    }

    /// Does nothing if no run is in progress.
    fn end_run(&mut self, rule: &Rule, end: RunEnd, now: Timestamp) {
        self.phase = Phase::Idle;
        if let Some(purge) = &mut self.state.purge
            && purge.emptying == Some(Emptying::Running)
        {
            let is_cut_short = matches!(end, RunEnd::Interrupted | RunEnd::Stopped | RunEnd::ClockJump);
            purge.emptying = if is_cut_short { Some(Emptying::InterruptedAt(now)) } else { None };
        }

        let Some(mut report) = self.state.current.take() else { return };
        report.end = Some(end);
        report.ended = Some(now);
        if end != RunEnd::Interrupted {
            self.state.used_limits = None;
        }

        // After a long run, the next one would be due at once. Wait a full interval, so that the fault can
        // pass.
        if end == RunEnd::TooManyErrors {
            self.next_run = self.last_step.mono + rule.every;
            self.state.next_run = now.plus(rule.every);
        }
        if end == RunEnd::BelowWatermark {
            self.state.unfreed.clear();
        }

        self.record_report(rule, end, report);
    }

    fn record_report(&mut self, rule: &Rule, end: RunEnd, report: RunReport) {
        self.state.total_done.files += report.done.files;
        self.state.total_done.bytes = self.state.total_done.bytes.saturating_add(report.done.bytes);
        self.state.total_failed += report.failed;

        // A run that has selected no file is not added to the history. Such runs would push the useful
        // reports out.
        if report.selected.files > 0 {
            tracing::info!(
                rule = rule.name,
                selected = report.selected.files,
                done = report.done.files,
                bytes = report.done.bytes,
                skipped = report.skipped,
                failed = report.failed,
                "the run has ended: {end}"
            );
            self.state.history.insert(0, report.clone());
            self.state.history.truncate(HISTORY_RUNS);
        }
        self.state.last = Some(report);
    }
}
