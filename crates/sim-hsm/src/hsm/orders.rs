//! Simulates operator commands such as drain, cancel and retry, and a faulty mover that produces failed
//! requests for them.
//!
//! This module has its own random number streams, so that it does not affect runs without these commands.

use std::time::Duration;

use coordinatool_hsm_core::config::{Limit, QuarantineConfig, Rate};
use coordinatool_hsm_core::views::Select;
use coordinatool_hsm_core::{OperatorCommand, OperatorReply};
use coordinatool_hsm_protocol::action::{Action, RequestKey};
use coordinatool_hsm_protocol::reconcile::Reconciled;
use coordinatool_sim_common::rng::Rng;
use coordinatool_sim_common::violation::Result;
use lustre_sim::mdt::LedgerEntry;

use super::Exemption;
use super::checker::key_of;
use super::copytool::mdt_action;
use super::scenario::{SECOND, Scenario};
use super::tasks::Task;
use super::world::World;

/// The generated operator behavior of a run.
#[derive(Debug, Clone, Default)]
pub struct OrderPlan {
    /// Mean time between two commands, in nanoseconds; 0 for none.
    pub mean_interval: u64,
    /// The mover on which one in three copies fails.
    pub sick: Option<usize>,
}

/// Generates the operator behavior and the retry, quarantine and limit settings of a scenario.
pub(super) fn generate(seed: u64, scenario: &mut Scenario) {
    let mut rng = Rng::stream(seed, "orders");
    if rng.one_in(2) {
        return;
    }
    scenario.orders.mean_interval = rng.between(1, 20) * SECOND;

    // The first mover is never the faulty one, so that every request can complete.
    let movers = scenario.movers.len() as u64;
    if movers > 1 {
        scenario.orders.sick = Some(rng.between(1, movers - 1) as usize);
    }

    let config = &mut scenario.config;
    config.retry_limit = rng.below(3) as u32;
    config.retry_backoff = Duration::from_secs(rng.between(1, 30));
    config.dead_letters = *rng.pick(&[2, 1000]).unwrap_or(&1000);

    if rng.one_in(2) {
        config.quarantine = QuarantineConfig {
            errors: rng.between(1, 3) as u32,
            window: Duration::from_secs(rng.between(10, 100)),
            time: Duration::from_secs(rng.between(5, 50)),
        };
    }

    if rng.one_in(2) {
        let max = Limit { max: Some(rng.between(1, 3) as u32), ..Limit::default() };
        let rate = Rate { count: rng.between(1, 5) as u32, per: Duration::from_secs(2) };
        config.limits.movers = vec![("*".to_owned(), max)];
        config.limits.hints = vec![
            ("t=".to_owned(), Some("a".to_owned()), Limit { max: Some(1), ..Limit::default() }),
            ("t=".to_owned(), None, Limit { rate: Some(rate), ..Limit::default() }),
        ];
    }
}

/// Returns whether a request matches the criteria of a selection that do not depend on the daemon's state.
fn may_select(select: &Select, request: &LedgerEntry) -> bool {
    (select.fids.is_empty() || select.fids.contains(&request.fid))
        && select.action.is_none_or(|action| mdt_action(action) == request.action)
        && select.hint.as_ref().is_none_or(|hint| request.data.starts_with(hint.as_bytes()))
}

impl World {
    /// Decides randomly whether a copy fails because its mover is faulty.
    pub(super) fn copy_fails(&mut self, mover: usize) -> bool {
        let fails = !self.faults_over && self.scenario.orders.sick == Some(mover) && self.order_rng.one_in(3);
        self.report.sick += u64::from(fails);
        fails
    }

    /// Sends one random operator command and schedules the next.
    pub(super) fn run_orders(&mut self) -> Result {
        if self.faults_over {
            return self.undo_orders();
        }
        let delay = 1 + self.order_rng.below(2 * self.scenario.orders.mean_interval);
        self.after(delay, Task::Orders);

        // Choose a mover and some requests. The command below uses one or the other.
        let movers = self.movers.len() as u64;
        let number = self.order_rng.below(movers) as usize;
        let mover = format!("mover{number}");
        let select = match self.order_rng.below(5) {
            0 => Select { mover: Some(mover.clone()), ..Select::default() },
            1 => Select { action: Some(Action::Archive), running: Some(true), ..Select::default() },
            2 => Select { hint: Some("t=".to_owned()), running: Some(false), ..Select::default() },
            _ => {
                let fids = self.users.iter().filter_map(|user| user.fid).collect::<Vec<_>>();
                let fid = self.order_rng.pick(&fids).copied();
                match fid {
                    Some(fid) => Select { fids: vec![fid], ..Select::default() },
                    None => return Ok(()),
                }
            }
        };

        // `Retry` and `Forget` apply to failed requests and reject a filter by state, so their selection has
        // no such filter.
        let failed = Select { running: None, ..select.clone() };
        let order = match self.order_rng.below(10) {
            0..=2 => OperatorCommand::Drain { mover, on: true },
            3..=4 => OperatorCommand::Drain { mover, on: false },
            5 => {
                self.kill_if_stalled(number)?;
                OperatorCommand::Release { mover }
            }
            6 => OperatorCommand::Retry { select: failed },
            7 => OperatorCommand::Forget { select: failed },
            8 => OperatorCommand::Cancel { select, preview: true, examples: 3 },
            // Set `examples` high enough that the reply lists every cancelled request.
            _ => {
                self.record_cancel(&select);
                OperatorCommand::Cancel { select, preview: false, examples: 1000 }
            }
        };
        self.order(order)
    }

    /// Kills a disconnected copytool that has stalled requests. Its alert demands that before `ctool mover
    /// unquarantine`.
    fn kill_if_stalled(&mut self, mover: usize) -> Result {
        let stalled = self.daemon.as_ref().map(|daemon| daemon.core.stalled_movers()).unwrap_or_default();
        if !stalled.iter().any(|stalled| stalled.id == self.movers[mover].plan.id && !stalled.is_connected) {
            return Ok(());
        }
        self.report.confirmed_stops += 1;
        self.crash_mover(mover)
    }

    /// Records the requests that an operator's cancel may select.
    fn record_cancel(&mut self, select: &Select) {
        if self.daemon.is_none() {
            return;
        }
        let selected = self.fs.ledger().filter(|entry| may_select(select, entry));
        self.operator.cancelled.extend(selected.map(key_of));
    }

    /// Handles a request that the daemon treats as cancelled. It need not be resubmitted if a user or an
    /// operator has really cancelled it.
    pub(super) fn excuse_if_cancelled(&mut self, key: RequestKey) {
        let is_cancelled_by_user =
            self.fs.ledger().any(|entry| key_of(entry) == key && self.is_cancelled(entry));
        if is_cancelled_by_user || self.operator.cancelled.contains(&key) {
            self.excuse_request(key, Exemption::Cancelled);
        }
    }

    pub(super) fn order(&mut self, order: OperatorCommand) -> Result {
        let clock = self.clock();
        let Some(daemon) = &mut self.daemon else { return Ok(()) };
        self.report.orders += 1;
        daemon.order(clock, order.clone())?;
        self.note(format_args!("operator: {order:?}"));
        Ok(())
    }

    /// Records the daemon's reply to an operator command.
    pub(super) fn order_answered(&mut self, reply: &OperatorReply) {
        match reply {
            OperatorReply::Cancel(report) if !report.preview => {
                self.report.cancelled_by_operator += report.selected;
                for request in &report.examples {
                    self.excuse_if_cancelled(request.key);
                }
            }
            OperatorReply::Reconciled(report) => self.report.adopted += report.adopted,
            OperatorReply::Letters(count) => self.report.letters += count,
            _ => {}
        }

        // The sentences in a refusal and in the examples of a report must not be part of the fingerprint.
        match reply {
            OperatorReply::Refused(_) => self.note(format_args!("operator: refused")),
            OperatorReply::Reconciled(report) => {
                let counts = Reconciled { examples: Vec::new(), ..(**report).clone() };
                self.note(format_args!("operator: {counts:?}"));
            }
            _ => self.note(format_args!("operator: {reply:?}")),
        }
    }

    /// Undrains all movers.
    pub(super) fn undo_orders(&mut self) -> Result {
        let drained = self.daemon.as_ref().map(|daemon| daemon.core.drained()).unwrap_or_default();
        for mover in drained {
            self.order(OperatorCommand::Drain { mover, on: false })?;
        }
        Ok(())
    }
}
