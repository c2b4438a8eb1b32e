//! `GET /metrics`: Prometheus metrics. The output grows with the number of movers, archives and error codes,
//! but never with the number of requests.

use axum::extract::State;
use axum::http::header;
use axum::response::IntoResponse;
use coordinatool_base::prometheus::{self, Kind, Page};
use coordinatool_hsm_core::mover_views::{Flow, Histogram, MoverView, Top};
use coordinatool_hsm_core::overview::Overview;
use coordinatool_hsm_core::paused::PausedArchive;
use coordinatool_hsm_core::recalls::RecallSummary;
use coordinatool_hsm_core::{Counters, TopWalk};
use coordinatool_hsm_protocol::action::Action;
use coordinatool_hsm_protocol::message::Lock;
use coordinatool_hsm_protocol::report::MoverReport;
use coordinatool_hsm_store::Health;

use super::{ApiResult, Context};
use crate::shell::{Shell, StoreState};

/// Maximum number of movers with their own time series. Peers choose their ids, so the number must be
/// bounded.
const MAX_MOVER_SERIES: usize = 10_000;

struct Snapshot {
    counters: Counters,
    overview: Overview,
    flows: Vec<(Action, u32, Flow)>,
    errors: Vec<(i32, u64)>,
    paused: Vec<PausedArchive>,
    missing: u64,
    recalls: RecallSummary,
    store: StoreState,
    health: Health,
}

fn snapshot(shell: &Shell) -> Snapshot {
    let store = shell.store_state();
    let health = shell.store_health();
    shell.query(|core, now| Snapshot {
        counters: core.counters(),
        overview: core.overview(now),
        flows: core.flows(),
        errors: core.errors(),
        paused: core.paused_archives(),
        missing: core.missing_copies().count,
        recalls: core.recalls(now),
        store,
        health,
    })
}

/// `GET /metrics`
pub(super) async fn metrics(State(context): State<Context>) -> ApiResult {
    let mut page = Page::default();
    page.family(
        "lustre_hsm_coordinator_info",
        Kind::Gauge,
        "File system name and version of the coordinator. The value is always 1.",
    );
    page.value(&[("fsname", &context.fsname), ("version", env!("CARGO_PKG_VERSION"))], 1.0);

    let view = context.failover.as_ref().map(|handle| handle.view.borrow().clone());
    if let Some(view) = &view {
        super::failover::metrics(&mut page, &view.status);
    }

    // A standby has no queue, and zeros would hide that from a dashboard.
    let text = if view.is_none_or(|view| view.serves_here()) {
        let walk = context.walk(0).await?;
        render(page, &walk, &context.core.with(snapshot).await?)
    } else {
        page.finish()
    };
    Ok(([(header::CONTENT_TYPE, prometheus::CONTENT_TYPE)], text).into_response())
}

fn render(mut page: Page, walk: &TopWalk, snapshot: &Snapshot) -> String {
    dispatch_lock(&mut page, snapshot.overview.lock);
    store(&mut page, snapshot);
    failures(&mut page, snapshot);
    requests(&mut page, &walk.top);
    recalls(&mut page, &snapshot.recalls);
    completions(&mut page, &snapshot.flows);
    durations(&mut page, &snapshot.flows);
    page.family("lustre_hsm_errors_total", Kind::Counter, "Requests that failed on movers, by errno.");
    for (errno, count) in &snapshot.errors {
        page.value(&[("errno", &errno.to_string())], *count as f64);
    }
    movers(&mut page, &walk.movers);
    running_requests(&mut page, &snapshot.counters);
    mdt_counters(&mut page, &snapshot.counters);
    retry_counters(&mut page, &snapshot.counters);
    queue_counters(&mut page, &snapshot.counters);
    queue_gauges(&mut page, &snapshot.counters);
    page.finish()
}

fn dispatch_lock(page: &mut Page, lock: Lock) {
    let help =
        "Dispatch lock: 0 unlocked, 1 locked, 2 locked and the daemon exits when no request is running.";
    let lock = match lock {
        Lock::Unlocked => 0.0,
        Lock::Locked => 1.0,
        Lock::LockedQuit => 2.0,
    };
    page.single("lustre_hsm_locked", Kind::Gauge, help, lock);
}

fn store(page: &mut Page, snapshot: &Snapshot) {
    let full = f64::from(snapshot.overview.store_full);
    page.single("lustre_hsm_store_full", Kind::Gauge, "1 if the store is full, otherwise 0.", full);

    let help = "1 if the daemon has paused reading from movers because too many changes are waiting for the \
         store, otherwise 0.";
    page.single("lustre_hsm_store_behind", Kind::Gauge, help, f64::from(snapshot.store.behind));
    let help = "Changes that the store has not made durable yet.";
    page.single("lustre_hsm_store_backlog", Kind::Gauge, help, snapshot.store.unstored as f64);

    let help = "1 if redis is out of date and changes are buffered on the local disk, otherwise 0.";
    page.single("lustre_hsm_store_trouble", Kind::Gauge, help, f64::from(snapshot.health.trouble.is_some()));
    let help = "Bytes of changes buffered on the local disk until redis is up to date again.";
    page.single("lustre_hsm_store_spilled_bytes", Kind::Gauge, help, snapshot.health.spilled_bytes as f64);

    let help = "Requests stored in redis in a form that the C coordinatool would not recover.";
    page.single("lustre_hsm_store_not_for_c", Kind::Gauge, help, snapshot.health.not_for_c as f64);
    let help = "Number of warnings about unsafe redis settings, and about missing replicas or Sentinels.";
    page.single("lustre_hsm_store_warnings", Kind::Gauge, help, snapshot.health.warnings.len() as f64);
}

fn failures(page: &mut Page, snapshot: &Snapshot) {
    let help = "Released files whose copy is missing from the archive. Their data is lost.";
    page.single("lustre_hsm_missing_copies", Kind::Gauge, help, snapshot.missing as f64);

    let help = "Paused archives: 1 if no mover can write to the archive, 0 if only some movers cannot.";
    page.family("lustre_hsm_archive_paused", Kind::Gauge, help);
    for paused in &snapshot.paused {
        let archive = paused.archive_id.to_string();
        let errno = paused.errno.to_string();
        page.value(&[("archive", &archive), ("errno", &errno)], f64::from(paused.whole));
    }
    let help = "Failed requests that are kept so that they can be retried.";
    page.single("lustre_hsm_dead_letters", Kind::Gauge, help, snapshot.counters.letters as f64);
}

fn requests(page: &mut Page, top: &Top) {
    page.family("lustre_hsm_requests", Kind::Gauge, "Requests, by action, archive and status.");
    for (action, archive, load) in &top.classes {
        let action = action.name();
        let archive = archive.to_string();
        for (status, count) in [("WAITING", load.waiting), ("STARTED", load.running)] {
            page.value(&[("action", action), ("archive", &archive), ("status", status)], count as f64);
        }
    }

    page.family(
        "lustre_hsm_oldest_seconds",
        Kind::Gauge,
        "Time that the request at the head of a queue has been waiting, by action and archive.",
    );
    for (action, archive, load) in &top.classes {
        let oldest = load.oldest.unwrap_or_default().as_secs_f64();
        page.value(&[("action", action.name()), ("archive", &archive.to_string())], oldest);
    }
}

fn recalls(page: &mut Page, recalls: &RecallSummary) {
    let help = "Restores whose copy is in cold storage, by what they wait for: `recall` or `recall_limit`.";
    page.family("lustre_hsm_cold_restores", Kind::Gauge, help);
    page.value(&[("reason", "recall")], recalls.recalling);
    page.value(&[("reason", "recall_limit")], recalls.over_limit);

    let help = "Recalls from cold storage that the daemon has permitted.";
    page.single("lustre_hsm_recalls_total", Kind::Counter, help, recalls.permitted as f64);
    let help = "Total size of the copies that the daemon has permitted movers to recall from cold storage.";
    page.single("lustre_hsm_recalled_bytes_total", Kind::Counter, help, recalls.permitted_bytes as f64);

    let help = "Bytes counted against recall_limit since 00:00 UTC, for each destination of archive copies.";
    page.family("lustre_hsm_recalled_today_bytes", Kind::Gauge, help);
    for (destination, bytes) in &recalls.used_bytes {
        page.value(&[("destination", destination)], *bytes);
    }
}

fn completions(page: &mut Page, flows: &[(Action, u32, Flow)]) {
    page.family(
        "lustre_hsm_ended_total",
        Kind::Counter,
        "Completed requests, by action, archive and result.",
    );
    for (action, archive, flow) in flows {
        let archive = archive.to_string();
        let results = [
            ("done", flow.done),
            ("failed", flow.failed),
            ("cancelled", flow.cancelled),
            ("dropped", flow.dropped),
        ];
        for (result, count) in results {
            let labels = [("action", action.name()), ("archive", &*archive), ("result", result)];
            page.value(&labels, count as f64);
        }
    }
}

fn durations(page: &mut Page, flows: &[(Action, u32, Flow)]) {
    let help = "Durations of requests that movers completed: stage `queued` lasts until dispatch, and `sent` \
         from dispatch to completion.";
    page.family("lustre_hsm_request_seconds", Kind::Histogram, help);
    for (action, archive, flow) in flows {
        let archive = archive.to_string();
        for (stage, times) in [("queued", &flow.waited), ("sent", &flow.ran)] {
            let labels = [("action", action.name()), ("archive", &*archive), ("stage", stage)];
            page.histogram(&labels, &Histogram::BOUNDS, &times.counts, times.sum_ms as f64 / 1000.0);
        }
    }
}

/// Action labels, in the order of the core's per-action arrays.
const ACTION_LABELS: [&str; 3] = ["RESTORE", "REMOVE", "ARCHIVE"];

fn movers(page: &mut Page, movers: &[MoverView]) {
    let named: Vec<_> = movers.iter().filter(|mover| !mover.anonymous).take(MAX_MOVER_SERIES).collect();
    mover_states(page, &named);
    mover_requests(page, &named);
    mover_failures(page, &named);
    mover_bytes(page, &named);
    mover_queues(page, &named);

    let reports: Vec<_> =
        named.iter().filter_map(|mover| Some((&*mover.id, mover.report.as_ref()?))).collect();
    mover_reports(page, &reports);

    let anonymous = movers.iter().filter(|mover| mover.anonymous).count();
    let help = "Connected peers that have no mover id.";
    page.single("lustre_hsm_anonymous_peers", Kind::Gauge, help, anonymous as f64);
}

fn mover_states(page: &mut Page, movers: &[&MoverView]) {
    page.family(
        "lustre_hsm_mover_state",
        Kind::Gauge,
        "1 if the mover is in the state that the label names. A mover can be in several states.",
    );
    for mover in movers {
        let states = [
            ("connected", mover.connected),
            ("waiting", mover.waiting),
            ("drained", mover.drained),
            ("quarantined", mover.quarantined.is_some()),
        ];
        for (state, on) in states {
            page.value(&[("mover", &mover.id), ("state", state)], f64::from(on));
        }
    }
}

fn mover_requests(page: &mut Page, movers: &[&MoverView]) {
    page.family("lustre_hsm_mover_inflight", Kind::Gauge, "Requests running on a mover, by action.");
    for mover in movers {
        for (kind, count) in ACTION_LABELS.iter().zip(mover.running) {
            page.value(&[("mover", &mover.id), ("action", kind)], f64::from(count));
        }
    }

    page.family("lustre_hsm_mover_ended_total", Kind::Counter, "Requests that a mover completed, by action.");
    for mover in movers {
        for (kind, count) in ACTION_LABELS.iter().zip(mover.done) {
            page.value(&[("mover", &mover.id), ("action", kind)], count as f64);
        }
    }
}

fn mover_failures(page: &mut Page, movers: &[&MoverView]) {
    page.family("lustre_hsm_mover_failed_total", Kind::Counter, "Requests that failed on a mover.");
    for mover in movers {
        page.value(&[("mover", &mover.id)], mover.failed as f64);
    }

    page.family("lustre_hsm_mover_errors_total", Kind::Counter, "Errors reported by a mover, by errno.");
    for mover in movers {
        for (errno, count) in &mover.errors {
            page.value(&[("mover", &mover.id), ("errno", &errno.to_string())], *count as f64);
        }
    }
}

fn mover_bytes(page: &mut Page, movers: &[&MoverView]) {
    let help = "Total file size of the requests that succeeded on a mover. Files of unknown size are not \
         counted.";
    page.family("lustre_hsm_bytes_total", Kind::Counter, help);
    for mover in movers {
        for (action, archive, bytes) in &mover.bytes {
            let labels =
                [("mover", &*mover.id), ("action", action.name()), ("archive", &*archive.to_string())];
            page.value(&labels, *bytes as f64);
        }
    }
}

fn mover_queues(page: &mut Page, movers: &[&MoverView]) {
    page.family(
        "lustre_hsm_mover_queue",
        Kind::Gauge,
        "Queued requests that can only be dispatched to this mover.",
    );
    for mover in movers {
        page.value(&[("mover", &mover.id)], mover.own_queue as f64);
    }
}

/// Adds the metrics that movers measure themselves. `reports` has the id and the report of each such mover.
fn mover_reports(page: &mut Page, reports: &[(&str, &MoverReport)]) {
    let help = "Bytes of file data that coordinatool-mover has copied, for both completed and running \
                requests.";
    page.family("lustre_hsm_mover_copied_bytes_total", Kind::Counter, help);
    for (mover, report) in reports {
        for (action, bytes) in
            [(Action::Archive, report.archived_bytes), (Action::Restore, report.restored_bytes)]
        {
            page.value(&[("mover", mover), ("action", action.name())], bytes);
        }
    }

    per_report(
        page,
        reports,
        "lustre_hsm_mover_checksum_failures_total",
        Kind::Counter,
        "Copies that a restore found with a wrong length or checksum.",
        |report| report.checksum_failures,
    );
    per_report(
        page,
        reports,
        "lustre_hsm_mover_repaired_copies_total",
        Kind::Counter,
        "Damaged or missing copies that were rewritten from the second copy, in the archive's other \
         directory or bucket.",
        |report| report.repaired_copies,
    );
    per_report(
        page,
        reports,
        "lustre_hsm_mover_unavailable_destinations",
        Kind::Gauge,
        "Archive directories and buckets that a mover cannot use.",
        |report| report.unavailable.len() as u64,
    );
}

/// Adds a metric with one value for each mover's report.
fn per_report(
    page: &mut Page,
    reports: &[(&str, &MoverReport)],
    name: &'static str,
    kind: Kind,
    help: &str,
    value: fn(&MoverReport) -> u64,
) {
    page.family(name, kind, help);
    for (mover, report) in reports {
        page.value(&[("mover", mover)], value(report));
    }
}

fn running_requests(page: &mut Page, counters: &Counters) {
    page.family("lustre_hsm_inflight", Kind::Gauge, "Requests running on movers, by action.");
    for (kind, count) in ACTION_LABELS.iter().zip(counters.running) {
        page.value(&[("action", kind)], count as f64);
    }

    page.family(
        "lustre_hsm_keepalives_total",
        Kind::Counter,
        "Keepalives and request status queries to the MDTs, by result.",
    );
    let results = [
        ("sent", counters.keepalives),
        ("cancelled", counters.found_cancelled),
        ("forgotten", counters.forgotten_at_mdt),
        ("unanswered", counters.unanswered),
    ];
    for (result, count) in results {
        page.value(&[("result", result)], count as f64);
    }
}

/// Adds the counters for the cases in which the daemon and an MDT disagree about a request.
fn mdt_counters(page: &mut Page, counters: &Counters) {
    let totals = [
        (
            "lustre_hsm_refused_removes_total",
            "Remove requests rejected because they would have deleted the only copy of a file.",
            counters.refused_removes,
        ),
        (
            "lustre_hsm_removes_told_total",
            "Remove requests reported as successful because a mover had already removed the copy.",
            counters.removes_told,
        ),
        (
            "lustre_hsm_needless_archives_total",
            "Archive requests that were skipped because another request had already archived the file.",
            counters.needless_archives,
        ),
        (
            "lustre_hsm_unbound_restores_total",
            "Restores that the daemon failed and resubmitted because the mover that began them is gone. The \
             MDT lets no other mover finish such a restore.",
            counters.unbound,
        ),
        (
            "lustre_hsm_late_deliveries_total",
            "Times that the daemon ignored a duplicate delivery of a request that had already completed.",
            counters.late_deliveries,
        ),
        (
            "lustre_hsm_requested_again_total",
            "Requests that an MDT had lost and that were resubmitted successfully.",
            counters.requested_again,
        ),
        (
            "lustre_hsm_given_up_total",
            "Requests that the daemon dropped because an MDT had lost them and they could not be \
             resubmitted, or because an MDT listed them as ended or rejected their completion.",
            counters.given_up,
        ),
        (
            "lustre_hsm_adopted_total",
            "Requests unknown to the daemon that were adopted from an MDT's listing.",
            counters.adopted,
        ),
    ];

    add_all(page, Kind::Counter, totals);
}

/// Adds the counters for requests that were delayed or have failed.
fn retry_counters(page: &mut Page, counters: &Counters) {
    let totals = [
        (
            "lustre_hsm_stranded_ended_total",
            "Requests that the daemon completed with an error because they had no eligible mover.",
            counters.stranded_ended,
        ),
        (
            "lustre_hsm_limited_total",
            "Times that a request was deferred because a configured limit was reached.",
            counters.limited,
        ),
        ("lustre_hsm_quarantines_total", "Times that a mover was quarantined.", counters.quarantines),
        (
            "lustre_hsm_archive_pauses_total",
            "Times that a mover could not write to an archive.",
            counters.archive_pauses,
        ),
        (
            "lustre_hsm_retries_planned_total",
            "Failed requests for which a retry was scheduled.",
            counters.retries_planned,
        ),
        (
            "lustre_hsm_retried_total",
            "Failed requests that were resubmitted and accepted by the MDT.",
            counters.retried,
        ),
        (
            "lustre_hsm_dead_letters_dropped_total",
            "Failed requests that were discarded because the list of failed requests was full.",
            counters.letters_dropped,
        ),
    ];

    add_all(page, Kind::Counter, totals);
}

/// Adds the counters for requests and cancels that enter, leave or return to the queue.
fn queue_counters(page: &mut Page, counters: &Counters) {
    let totals = [
        ("lustre_hsm_admitted_total", "Requests accepted by the daemon.", counters.admitted),
        (
            "lustre_hsm_duplicates_total",
            "Received requests that were duplicates of known requests.",
            counters.duplicates,
        ),
        ("lustre_hsm_forgotten_total", "Requests removed from the daemon, for any reason.", counters.ended),
        ("lustre_hsm_cancels_total", "Cancel requests that were acknowledged.", counters.done_cancel),
        (
            "lustre_hsm_unknown_cancels_total",
            "Cancel requests that matched no known request.",
            counters.unknown_cancels,
        ),
        (
            "lustre_hsm_foreign_ends_total",
            "Completions reported by a mover that was not running the request.",
            counters.foreign_dones,
        ),
        (
            "lustre_hsm_redeliveries_total",
            "Duplicate deliveries of requests that were already running on a mover.",
            counters.redeliveries,
        ),
        (
            "lustre_hsm_requeued_total",
            "Requests that were taken back from a mover and requeued.",
            counters.requeued,
        ),
        (
            "lustre_hsm_oversized_total",
            "Times that a request was too large for a mover's buffer.",
            counters.oversized,
        ),
    ];

    add_all(page, Kind::Counter, totals);
}

/// Adds the gauges of the core, such as the numbers of stranded requests, pending cancels, connections and
/// queues.
fn queue_gauges(page: &mut Page, counters: &Counters) {
    let gauges = [
        (
            "lustre_hsm_stranded",
            "Requests with no eligible connected mover, as of the last check.",
            counters.stranded,
        ),
        (
            "lustre_hsm_doubtful",
            "Requests that are not dispatched because the MDT may have lost them.",
            counters.doubtful,
        ),
        (
            "lustre_hsm_unpersisted",
            "Requests that were not stored because the store was full.",
            counters.unpersisted,
        ),
        (
            "lustre_hsm_pending_cancels",
            "Cancel requests waiting to be sent to their mover.",
            counters.pending_cancel,
        ),
        ("lustre_hsm_pending_ends", "Completions that the MDT has not accepted yet.", counters.ending),
        ("lustre_hsm_connections", "Connections of movers and clients.", counters.connected),
        (
            "lustre_hsm_waiting_for_file",
            "Requests waiting for another request on the same file to complete.",
            counters.waiting_for_file,
        ),
        ("lustre_hsm_queues", "Request queues in use.", counters.classes),
        (
            "lustre_hsm_shares",
            "Request owners (users, groups, projects, jobs or hint values) that currently take part in \
             fair-share scheduling.",
            counters.shares,
        ),
        ("lustre_hsm_tapes", "Tapes known to the scheduler.", counters.tapes),
        ("lustre_hsm_asking", "Requests waiting for a check with the MDT before dispatch.", counters.asking),
    ];

    add_all(page, Kind::Gauge, gauges);
}

/// Adds metrics without labels, each given by its name, its help text and its value.
fn add_all<const N: usize>(page: &mut Page, kind: Kind, metrics: [(&'static str, &str, u64); N]) {
    for (name, help, value) in metrics {
        page.single(name, kind, help, value as f64);
    }
}
