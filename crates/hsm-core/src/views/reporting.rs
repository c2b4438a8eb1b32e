//! Reporting files, in which users follow the progress of their requests. Their format and lifetime match the
//! C coordinatool 0.4.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use coordinatool_hsm_protocol::action::Kind;
use lustreapi_sys::Fid;

use super::ViewTimer;
use super::Views;
use crate::collections::Interned;
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::effect::{Effect, Effects};
use crate::ids::{ClassId, Handle, Id, MoverId, ReportId};
use crate::table::{Bookmark, HAS_REPORT_FILE, HostFilter, NO_REPORT, report_name};

/// An event that is written to a reporting file.
#[derive(Debug, Clone, Copy)]
pub(crate) enum ReportLine {
    New,
    /// The request was queued. This is reported, as `assign`, only if the queue belongs to a single mover.
    Queued,
    /// The request was dispatched to this mover. If several movers of a mapping were eligible, an `assign`
    /// line is written before the `sent` line.
    Sent(MoverId),
    /// The request completed with this data FID and status.
    Done(Fid, i32),
    Cancel,
}

/// A reporting file in use.
#[derive(Debug, Default)]
struct ReportFile {
    name: String,
    /// The number of requests that report to this file.
    refs: u64,
    /// Once no request uses the file, the number of reporting intervals until the file is removed.
    left: u8,
    serial: u32,
}

/// A scan that writes `progress` lines for queued restores.
#[derive(Debug, Default)]
struct ProgressScan {
    /// The classes that remain to be scanned, each with the queue name to report.
    classes: VecDeque<(ClassId, String)>,
    name: String,
    bookmark: Option<Bookmark>,
    position: u64,
    totals: BTreeMap<String, u64>,
    /// Requests that were queued after this sequence number are skipped.
    up_to: u64,
    /// Whether the reporting timer must be started again when this scan ends.
    needs_another_interval: bool,
}

impl ProgressScan {
    /// Adds the classes of all queued restores to the scan.
    fn add_restore_queues(&mut self, dispatch: &Dispatch) {
        let queues = dispatch.view();
        for &(host_filter, kind, class) in queues.shown {
            if kind != Kind::Restore as u8 {
                continue;
            }

            let name = match host_filter {
                HostFilter::Host(host) => dispatch.movers.host(host).name.to_string(),
                HostFilter::Any | HostFilter::Set(_) => "global_queue".to_owned(),
            };
            *self.totals.entry(name.clone()).or_insert(0) += u64::from(queues.classes.at(class).list.len);
            self.classes.push_back((class, name));
        }
    }

    /// Moves on to the next class. Returns its first request (`NONE` if it has none), or `None` at the end of
    /// the scan.
    fn next_class(&mut self, dispatch: &Dispatch) -> Option<Handle> {
        // Classes with the same queue name are reported as one queue.
        let (class, name) = self.classes.pop_front()?;
        if name != self.name {
            self.position = 0;
            self.name = name;
        }

        // The class may have been removed, and its id reused, since the scan started.
        let classes = dispatch.view().classes;
        let has_restores = classes.in_use(class) && classes.at(class).key.kind == Kind::Restore;
        Some(if has_restores { classes.at(class).list.head } else { Handle::NONE })
    }
}

/// All reporting files.
#[derive(Debug, Default)]
pub(crate) struct Reports {
    files: Interned<ReportId, String, ReportFile>,
    /// The reporting files that no request uses any more.
    awaiting_removal: BTreeSet<ReportId>,
    /// The number of files that at least one request reports to.
    in_use: u64,
    serial: u32,
    scan: Option<ProgressScan>,
}

impl Reports {
    fn intern(&mut self, name: &str) -> u64 {
        let id = self.files.find(name).unwrap_or_else(|| {
            self.serial = self.serial.wrapping_add(1);
            self.files.insert(
                name.to_owned(),
                ReportFile { name: name.to_owned(), serial: self.serial, ..ReportFile::default() },
            )
        });
        u64::from(id.raw()) << 32 | u64::from(self.files.at(id).serial)
    }

    fn get(&mut self, report: u64) -> Option<(ReportId, &mut ReportFile)> {
        if report == NO_REPORT {
            return None;
        }
        let id = ReportId::new((report >> 32) as u32);
        let file = self.files.at_mut(id);
        (file.serial == report as u32).then_some((id, file))
    }

    fn forget(&mut self, id: ReportId) -> String {
        let file = std::mem::take(self.files.at_mut(id));
        self.files.remove(&file.name);
        self.awaiting_removal.remove(&id);
        file.name
    }
}

impl Views {
    /// Attaches a new request to its reporting file. The user can follow the request's progress in that file.
    ///
    /// A request has such a file if its data contains `reporting_hint` with a valid name. This function
    /// writes no line, but keeps the file from being removed and starts the periodic reports.
    pub(super) fn join_report_file(&mut self, cx: &mut Context, handle: Handle) {
        let Some(prefix) = &cx.config.reporting_hint else {
            return;
        };

        // Requests with the same data share the reporting file, so its name is parsed only once.
        let data_id = cx.table.at(handle).data;
        let data = cx.table.data.at(data_id);
        let mut cached_file = data.report;
        if self.reports.get(cached_file).is_none() {
            let Some(name) = report_name(&data.bytes, prefix, data.truncated) else {
                return;
            };
            cached_file = self.reports.intern(name);
            cx.table.set_report(data_id, cached_file);
        }

        let Some((id, file)) = self.reports.get(cached_file) else {
            return;
        };
        file.refs += 1;
        // If no other request uses this reporting file, the file may be scheduled for removal. Cancel that
        // removal.
        if file.refs == 1 {
            self.reports.in_use += 1;
            self.reports.awaiting_removal.remove(&id);
        }
        cx.table.set_flags(handle, HAS_REPORT_FILE);
        self.schedule_reports(cx);
    }

    /// Starts the next interval, or arranges for it to start when the running scan ends.
    fn schedule_reports(&mut self, cx: &Context) {
        if let Some(scan) = &mut self.reports.scan {
            scan.needs_another_interval = true;
        } else if !cx.config.reporting_interval.is_zero() && !self.timers.is_set(&ViewTimer::Report) {
            self.timers.set(ViewTimer::Report, cx.now.mono + cx.config.reporting_interval);
        }
    }

    /// Releases a completed request's reference to its reporting file.
    pub(super) fn leave_report_file(&mut self, cx: &Context, handle: Handle) {
        let request = cx.table.at(handle);
        if !request.has(HAS_REPORT_FILE) {
            return;
        }
        let report = cx.table.data.at(request.data).report;
        let Some((id, file)) = self.reports.get(report) else {
            return;
        };
        file.refs -= 1;
        if file.refs > 0 {
            return;
        }
        file.left = 2;
        self.reports.in_use -= 1;
        if cx.config.reporting_interval.is_zero() {
            self.reports.forget(id);
        } else {
            self.reports.awaiting_removal.insert(id);
            self.schedule_reports(cx);
        }
    }

    /// Writes a line to the file in which a user follows a request, if it has one. The lines are those of the
    /// C coordinatool, in which `assign` names the one mover that is going to run the request.
    pub(crate) fn report(
        &mut self,
        cx: &Context,
        dispatch: &Dispatch,
        handle: Handle,
        line: ReportLine,
        effects: &mut Effects,
    ) {
        if !cx.table.at(handle).has(HAS_REPORT_FILE) {
            return;
        }

        let dfid = cx.table.dfid(handle);
        let movers = &dispatch.movers;
        let mut write = |line| self.write_report(cx, handle, line, effects);

        match (line, dispatch.key_of(cx, handle).host_filter) {
            (ReportLine::New, _) => write(format!("new {dfid}")),
            (ReportLine::Queued, HostFilter::Host(host)) => {
                write(format!("assign {dfid} {}", movers.host(host).name))
            }
            // Several movers are eligible, so no `assign` line can name the mover yet.
            (ReportLine::Queued, _) => {}
            (ReportLine::Sent(mover), host_filter) => {
                // If a host mapping allows several movers, the mover is chosen only at dispatch. So write the
                // `assign` line now.
                if let HostFilter::Set(_) = host_filter {
                    write(format!("assign {dfid} {}", movers.at(mover).id));
                }
                write(format!("sent {dfid} {}", movers.at(mover).id));
            }
            (ReportLine::Done(dfid, status), _) => write(format!("done {dfid} {status}")),
            (ReportLine::Cancel, _) => write(format!("cancel {dfid}")),
        }
    }

    fn write_report(&mut self, cx: &Context, handle: Handle, line: String, effects: &mut Effects) {
        if let Some((_, file)) = self.reports.get(cx.table.data.at(cx.table.at(handle).data).report) {
            effects.visible.push(Effect::Report { name: file.name.clone(), line });
        }
    }

    /// Stops the periodic reports if the new configuration has no reporting files.
    pub(crate) fn reconfigure(&mut self, cx: &Context) {
        if cx.config.reporting_hint.is_none() {
            self.timers.clear(&ViewTimer::Report);
        }
    }

    /// Handles the end of a reporting interval: removes the files that have been unused for long enough, and
    /// prepares the scan with which `report_slice` reports the positions of queued restores.
    pub(crate) fn timer_expired(
        &mut self,
        cx: &Context,
        dispatch: &Dispatch,
        timer: ViewTimer,
        effects: &mut Effects,
    ) {
        let ViewTimer::Report = timer;

        // `left` is the number of intervals for which an unused file is still kept.
        for id in self.reports.awaiting_removal.clone() {
            let file = self.reports.files.at_mut(id);
            file.left -= 1;
            if file.left == 0 {
                let name = self.reports.forget(id);
                effects.visible.push(Effect::RemoveReport { name });
            }
        }

        // Files that are still waiting for their removal need another interval.
        let needs_another_interval = !self.reports.awaiting_removal.is_empty();
        let mut scan =
            ProgressScan { up_to: cx.table.sequence(), needs_another_interval, ..ProgressScan::default() };
        if self.reports.in_use > 0 {
            scan.add_restore_queues(dispatch);
        }
        self.reports.scan = Some(scan);
    }

    /// Continues the periodic scan that writes the queue position of each restore to its user's reporting
    /// file.
    ///
    /// Does nothing unless the timer has started a scan. Each queued restore uses one unit of the budget,
    /// even if it has no reporting file.
    pub(crate) fn report_slice(
        &mut self,
        cx: &mut Context,
        dispatch: &Dispatch,
        budget: &mut usize,
        effects: &mut Effects,
    ) {
        let Some(mut scan) = self.reports.scan.take() else { return };
        // `next` is `NONE` before the first queue and at the end of each one.
        let mut next = scan.bookmark.take().map_or(Handle::NONE, |bookmark| cx.table.resume(bookmark));

        while *budget > 0 {
            if next.is_some() {
                *budget -= 1;
                self.report_progress(cx, &mut scan, next, effects);
                next = cx.table.at(next).next;
            } else if let Some(head) = scan.next_class(dispatch) {
                next = head;
            } else {
                // The scan is complete.
                if scan.needs_another_interval {
                    self.schedule_reports(cx);
                }
                return;
            }
        }

        // The budget is used up, so save the position for the next step. A bookmark stays valid even if its
        // request leaves the queue.
        if next.is_some() {
            scan.bookmark = Some(cx.table.bookmark(next));
        }
        self.reports.scan = Some(scan);
    }

    /// Counts a queued restore, and writes its position to its reporting file if it has one.
    fn report_progress(
        &mut self,
        cx: &Context,
        scan: &mut ProgressScan,
        handle: Handle,
        effects: &mut Effects,
    ) {
        let request = cx.table.at(handle);
        if request.state_sequence > scan.up_to {
            return;
        }

        scan.position += 1;
        if request.has(HAS_REPORT_FILE) {
            scan.needs_another_interval = true;
            let total = scan.totals.get(&scan.name).copied().unwrap_or(0);
            let line = format!("progress {} {} {}/{total}", cx.table.dfid(handle), scan.name, scan.position);
            self.write_report(cx, handle, line, effects);
        }
    }
}
