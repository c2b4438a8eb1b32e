//! Handles requests with no eligible mover: no connected mover serves their archive, or all hosts of their
//! mapping are disconnected.
//!
//! Keepalives prevent the MDT from timing these requests out, so they would occupy its `max_requests` forever
//! and block all other requests. They are therefore shown in the status and logged, limited in number per
//! class, and failed after a timeout. The MDT receives an error, so that users see the failure.
//!
//! A *class* is a FIFO queue of requests that every scheduling decision treats alike. All its requests
//! therefore have the same eligible movers.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::Action;

use super::DispatchTimer;
use super::queues::ClassKey;
use super::{Dispatch, Overdue, QueuesView};
use crate::context::Context;
use crate::ids::{ClassId, Handle, Id};
use crate::table::HostFilter;

/// The maximum time between two scans of all classes.
const MAX_SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// The time between two scans is `stranded_timeout` divided by this number, within fixed bounds.
const SCANS_PER_TIMEOUT: u32 = 8;
/// How long a class may have no eligible mover before a warning is logged. This allows for mover restarts.
const WARNING_DELAY: Duration = Duration::from_secs(60);
/// The time between repeated warnings about the same class.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// The maximum number of classes scanned in one step.
const CLASSES_PER_STEP: u32 = 256;
/// The maximum number of requests failed in one step.
const MAX_FAILED_PER_STEP: u32 = 256;

/// The error for requests that exceed `stranded_max`.
const ENODEV: i32 = 19;
/// The error for requests that exceed `stranded_timeout`.
const ETIMEDOUT: i32 = 110;

/// A class of queued requests that no connected mover can take.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NoEligibleMover {
    /// The action of the requests.
    pub action: Action,
    /// The archive id of the requests.
    pub archive_id: u32,
    /// The hosts that may run the requests; empty if any mover that serves the archive may.
    pub hosts: Vec<String>,
    /// The number of queued requests.
    pub requests: u64,
    /// How long the requests have had no eligible mover.
    pub lasted: Duration,
}

#[derive(Debug)]
struct Entry {
    key: ClassKey,
    since: Mono,
    last_warning: Option<Mono>,
}

/// Tracks the classes that have no eligible mover.
#[derive(Debug, Default)]
pub(crate) struct NoMoverTracker {
    by_class: BTreeMap<ClassId, Entry>,
    armed: bool,
    /// The next class to scan, while a scan is in progress.
    at: Option<ClassId>,
    /// The requests without an eligible mover that this scan has found so far.
    found_in_this_scan: u64,
    pub(super) found_in_last_scan: u64,
}

/// One step of a scan of all classes.
pub(crate) struct Scan {
    class: ClassId,
    step_end: ClassId,
    end: ClassId,
    failed_requests: u32,
    /// The time since which the current class has had no eligible mover. `None` until the scan has found that
    /// the class has no such mover.
    without_mover_since: Option<Mono>,
}

impl Dispatch {
    fn queued_in(&self, class: ClassId) -> u64 {
        u64::from(self.classes.at(class).list.len)
    }

    fn hosts_of(&self, host_filter: HostFilter) -> Vec<String> {
        self.hosts_at(&host_filter).iter().map(|&host| self.movers.host(host).name.to_string()).collect()
    }

    /// Returns whether this class has queued requests that no connected mover can take.
    fn has_no_eligible_mover(&self, id: ClassId, key: &ClassKey) -> bool {
        self.classes.in_use(id)
            && self.classes.at(id).key == *key
            && !self.classes.at(id).list.is_empty()
            && !self.has_eligible_mover(key)
    }

    /// Returns whether a connected mover may take requests of this class, regardless of its current load.
    fn has_eligible_mover(&self, key: &ClassKey) -> bool {
        if key.host_filter == HostFilter::Any {
            return self.available.serving(key.archive_id) > 0;
        }
        self.movers
            .connected_of(self.hosts_at(&key.host_filter))
            .any(|mover| self.serves_archive(mover, key.archive_id))
    }

    /// Schedules the periodic scan unless it is already scheduled.
    pub(super) fn schedule_no_mover_scan(&mut self, cx: &Context) {
        if !self.no_mover.armed {
            self.no_mover.armed = true;
            let every = match cx.config.stranded_timeout {
                Duration::ZERO => MAX_SCAN_INTERVAL,
                timeout => (timeout / SCANS_PER_TIMEOUT).clamp(Duration::from_millis(100), MAX_SCAN_INTERVAL),
            };
            self.timers.set(DispatchTimer::NoEligibleMover, cx.now.mono + every);
        }
    }

    /// Stops the periodic scan if the last request has been removed.
    pub(super) fn disarm_no_mover_scan(&mut self, cx: &Context) {
        if cx.table.len() == 0 {
            self.no_mover = NoMoverTracker::default();
            self.timers.clear(&DispatchTimer::NoEligibleMover);
        }
    }

    /// Starts the next step of the scan.
    pub(super) fn start_no_mover_scan(&mut self) -> Scan {
        let class = self.no_mover.at.take().unwrap_or(ClassId::FIRST);
        let end = self.classes.end();
        Scan {
            class,
            step_end: end.min(class.advanced(CLASSES_PER_STEP)),
            end,
            failed_requests: 0,
            without_mover_since: None,
        }
    }

    /// Continues the scan for requests that no connected mover can take. Returns the next one that must fail,
    /// with its errno, or `None` at the end of this step.
    ///
    /// The caller must remove that request before the next call. One step covers at most `CLASSES_PER_STEP`
    /// classes and `MAX_FAILED_PER_STEP` requests. If keepalives are disabled, the scan only counts and
    /// warns, and no request fails.
    pub(super) fn next_without_mover(&mut self, cx: &mut Context, scan: &mut Scan) -> Option<Overdue> {
        while scan.class < scan.step_end {
            if scan.without_mover_since.is_none() {
                scan.without_mover_since = self.track_class_without_mover(cx, scan.class);
            }

            // Continue with this class for as long as it has requests that must fail.
            if let Some(since) = scan.without_mover_since
                && let Some((handle, errno)) = self.next_to_fail(cx, scan.class, since)
            {
                if scan.failed_requests >= MAX_FAILED_PER_STEP {
                    break;
                }
                scan.failed_requests += 1;
                tracing::warn!(
                    key = %cx.table.at(handle).key(), errno,
                    "failing a request that has no eligible mover (stranded_timeout_sec or stranded_max \
                     exceeded)"
                );
                cx.counts.stranded_ended += 1;
                return Some(Overdue::NoEligibleMover(handle, errno));
            }

            // Count the requests that keep waiting, and move on to the next class.
            if scan.without_mover_since.take().is_some() {
                self.no_mover.found_in_this_scan += self.queued_in(scan.class);
            }
            scan.class = scan.class.advanced(1);
        }

        self.end_scan_step(cx, scan);
        None
    }

    /// Schedules the next step of the scan, or publishes its result and schedules the next scan.
    fn end_scan_step(&mut self, cx: &Context, scan: &Scan) {
        if scan.class < scan.end {
            self.no_mover.at = Some(scan.class);
            return self.timers.set(DispatchTimer::NoEligibleMover, Mono(cx.now.mono.0 + 1));
        }

        self.no_mover.found_in_last_scan = std::mem::take(&mut self.no_mover.found_in_this_scan);
        self.no_mover.armed = false;
        if cx.table.len() > 0 {
            self.schedule_no_mover_scan(cx);
        }
    }

    /// Updates the state of a class and logs a warning if one is due. Returns the time since which the class
    /// has had no eligible mover, or `None` if the class has such a mover.
    ///
    /// The time is that of the first scan that found the class without a mover. A class without queued
    /// requests also gives `None`.
    fn track_class_without_mover(&mut self, cx: &Context, id: ClassId) -> Option<Mono> {
        let key = self.classes.at(id).key;
        if !self.has_no_eligible_mover(id, &key) {
            self.no_mover.by_class.remove(&id);
            return None;
        }

        // The entry may belong to a removed class that had the same id. If its class key differs, replace the
        // entry.
        let now = cx.now.mono;
        let entry = self.no_mover.by_class.entry(id).or_insert(Entry { key, since: now, last_warning: None });
        if entry.key != key {
            *entry = Entry { key, since: now, last_warning: None };
        }

        let since = entry.since;
        let warned_recently = entry.last_warning.is_some_and(|at| now.since(at) < WARNING_INTERVAL);
        if now.since(since) >= WARNING_DELAY && !warned_recently {
            entry.last_warning = Some(now);
            tracing::warn!(
                action = %key.kind.action(),
                archive_id = key.archive_id,
                hosts = self.hosts_of(key.host_filter).join(" "),
                requests = self.queued_in(id),
                seconds = now.since(since).as_secs(),
                "queued requests have no eligible mover; start a copytool that may serve them"
            );
        }
        Some(since)
    }

    /// Returns the next request to fail in a class without an eligible mover, and its errno. This is the
    /// first request if it has timed out, or the last request if the class is too long.
    fn next_to_fail(&self, cx: &Context, id: ClassId, since: Mono) -> Option<(Handle, i32)> {
        // Without keepalives, never fail requests. There may be no MDT to notify, and the daemon may then be
        // the only place that has these requests.
        cx.keepalive_interval()?;

        if !self.classes.in_use(id) {
            return None;
        }
        let list = self.classes.at(id).list;
        let timeout = cx.config.stranded_timeout;
        let max_queued = cx.config.stranded_max;
        if list.is_empty() {
            return None;
        }

        let queued = cx.table.at(list.head).queued;
        if !timeout.is_zero() && cx.now.mono.since(since.max(queued)) >= timeout {
            return Some((list.head, ETIMEDOUT));
        }

        let waited = cx.now.mono.since(since) >= WARNING_DELAY;
        (max_queued > 0 && list.len > max_queued && waited).then_some((list.tail, ENODEV))
    }
}

impl QueuesView<'_> {
    pub(crate) fn no_mover(&self, cx: &Context) -> Vec<NoEligibleMover> {
        let dispatch = self.dispatch;
        let known = dispatch.no_mover.by_class.iter();
        known
            .filter(|(id, entry)| dispatch.has_no_eligible_mover(**id, &entry.key))
            .map(|(&id, entry)| NoEligibleMover {
                action: entry.key.kind.action(),
                archive_id: entry.key.archive_id,
                hosts: dispatch.hosts_of(entry.key.host_filter),
                requests: dispatch.queued_in(id),
                lasted: cx.now.mono.since(entry.since),
            })
            .collect()
    }
}
