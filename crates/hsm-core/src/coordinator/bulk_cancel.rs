//! Operators' cancel commands, which scan all requests in slices.

use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_protocol::action::{Action, ActionItem};

use super::Coordinator;
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::ids::Handle;
use crate::operator::{CancelReport, CommandError, OperatorCommandId, OperatorReply};
use crate::outcome::CancelledBy;
use crate::table::{CANCELLING, Cursor, State};
use crate::views::ReportLine;

/// The maximum number of concurrent cancel commands.
const MAX_BULK_CANCELS: usize = 16;
/// The maximum number of example requests in one report.
const MAX_EXAMPLES: usize = 1000;

/// [`CancelReport::progress`] is in thousandths.
const PROGRESS_COMPLETE: u32 = 1000;

/// Scanning a request is cheaper than other background work, so this many scanned requests cost one unit of a
/// step's work budget.
const SCANS_PER_SLICE_UNIT: usize = 8;

/// A cancel command in progress.
#[derive(Debug)]
pub(super) struct BulkCancel {
    select: Select,
    max_examples: usize,
    /// The timestamp of the newest request when the command arrived. Later requests are not cancelled.
    newest_timestamp: i64,
    cursor: Cursor,
    report: CancelReport,
}

impl BulkCancel {
    /// Validates the selection and prepares to cancel the matching requests that exist now.
    pub(super) fn new(
        cx: &Context,
        select: Select,
        preview: bool,
        examples: usize,
    ) -> Result<Self, CommandError> {
        if select.hint.as_deref() == Some("") {
            return Err(CommandError::EmptyHint);
        }
        if select.mover.as_deref() == Some("") {
            return Err(CommandError::EmptyMover);
        }
        if select.user.is_some() && !cx.config.knows_users() {
            return Err(CommandError::OwnersUnknown);
        }
        Ok(Self {
            select,
            max_examples: examples.min(MAX_EXAMPLES),
            newest_timestamp: cx.last_timestamp(),
            cursor: Cursor::default(),
            report: CancelReport { preview, ..CancelReport::default() },
        })
    }
}

impl Coordinator {
    /// Starts a cancel command. Returns the reply, or `None` if the reply is sent later.
    ///
    /// A command that selects by FID runs to its end here. Any command fails while `MAX_BULK_CANCELS` others
    /// are in progress.
    pub(super) fn start_bulk_cancel(
        &mut self,
        command_id: OperatorCommandId,
        mut cancel: BulkCancel,
        effects: &mut Effects,
    ) -> Result<Option<OperatorReply>, CommandError> {
        if self.bulk_cancels.len() >= MAX_BULK_CANCELS {
            return Err(CommandError::TooManyCancels(MAX_BULK_CANCELS));
        }

        // A scan of all requests is too long for one step, so `bulk_cancel_slice` runs it and replies.
        if cancel.select.fids.is_empty() {
            self.bulk_cancels.insert(command_id, cancel);
            self.cx.request_next_step();
            return Ok(None);
        }

        // Requests selected by FID are found through the index, without a scan.
        let mut fids = cancel.select.fids.clone();
        fids.sort_unstable();
        fids.dedup();
        for fid in fids {
            for handle in self.cx.table.of_file(fid, usize::MAX) {
                self.cancel_if_selected(handle, &mut cancel, effects);
            }
        }

        cancel.report.progress = PROGRESS_COMPLETE;
        Ok(Some(OperatorReply::Cancel(cancel.report)))
    }

    /// Continues the operators' cancel commands, one after another. `budget` is the amount of background work
    /// that is left for this step. Sends the reply to each command that finishes.
    pub(super) fn bulk_cancel_slice(&mut self, budget: &mut usize, effects: &mut Effects) {
        while *budget > 0 {
            let Some((command_id, mut cancel)) = self.bulk_cancels.pop_first() else {
                return;
            };

            // Scanning is cheaper than other background work, so one unit of the budget pays for several
            // entries.
            let mut scan_budget = *budget * SCANS_PER_SLICE_UNIT;
            while let Some(handle) = cancel.cursor.next(&self.cx.table, &mut scan_budget) {
                self.cancel_if_selected(handle, &mut cancel, effects);
            }
            *budget = scan_budget / SCANS_PER_SLICE_UNIT;

            // The budget ran out before the end of the table, so the next slice continues the scan.
            if cancel.cursor.unless_finished(&self.cx.table).is_some() {
                cancel.report.progress = cancel.cursor.progress(&self.cx.table, PROGRESS_COMPLETE);
                self.bulk_cancels.insert(command_id, cancel);
                continue;
            }

            cancel.report.progress = PROGRESS_COMPLETE;
            let report = &cancel.report;
            tracing::info!(
                selected = report.selected,
                waiting = report.waiting,
                running = report.running,
                preview = report.preview,
                "operator's cancel command finished"
            );
            effects
                .visible
                .push(Effect::Operator { ask: command_id, reply: OperatorReply::Cancel(cancel.report) });
        }
    }

    /// Counts a request in the command's report if the command selects it, and cancels it unless the command
    /// is a preview. A request that arrived after the command is never selected.
    fn cancel_if_selected(&mut self, handle: Handle, cancel: &mut BulkCancel, effects: &mut Effects) {
        let request = self.cx.table.at(handle);
        if request.timestamp > cancel.newest_timestamp || !self.inspect().selected(handle, &cancel.select) {
            return;
        }

        let is_running = request.state == State::Running;
        let report = &mut cancel.report;
        report.selected += 1;
        if report.examples.len() < cancel.max_examples {
            report.examples.push(self.inspect().request_view(handle));
        }
        if is_running {
            report.running += 1;
            report.cancelling += u64::from(self.cx.table.at(handle).has(CANCELLING));
        } else {
            report.waiting += 1;
        }

        if report.preview {
            return;
        }
        if is_running {
            // The request stays in the table until its mover has stopped it.
            self.cancel_running(handle);
        } else {
            self.cancel_waiting(handle, effects);
        }
    }

    /// Cancels a running request for an operator. Its mover is sent a cancel, and the request is never
    /// dispatched again.
    fn cancel_running(&mut self, handle: Handle) {
        if self.cx.table.at(handle).has(CANCELLING) {
            return;
        }
        let item = ActionItem {
            action: Action::Cancel,
            data: Box::default(),
            extra: Box::default(),
            ..self.cx.table.item(handle)
        };
        let running_on = self.cx.table.at(handle).mover;
        tracing::info!(
            key = %item.key(), mover = %self.dispatch.movers.at(running_on).id,
            "sending an operator's cancel to the mover"
        );
        self.dispatch.cancel(&mut self.cx, handle, item, CancelledBy::Operator);
    }

    /// Cancels a waiting request for an operator and completes it at the MDT immediately.
    fn cancel_waiting(&mut self, handle: Handle, effects: &mut Effects) {
        if self.ignore_cancel_if_copy_gone(handle) {
            return;
        }

        let item = self.cx.table.item(handle);
        tracing::info!(key = %item.key(), "operator cancelled a waiting request");
        self.write_report_line(handle, ReportLine::Cancel, effects);
        self.complete_cancelled_waiting(handle, item, CancelledBy::Operator, effects);
    }

    /// Returns the cancel commands in progress, with their results so far.
    pub fn orders(&self) -> Vec<(OperatorCommandId, CancelReport)> {
        self.bulk_cancels.iter().map(|(&command_id, cancel)| (command_id, cancel.report.clone())).collect()
    }
}
