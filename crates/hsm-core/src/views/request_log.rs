//! Logs the admission, dispatch and completion of each request. Every line has the FID and the cookie, so
//! that one request can be followed. The request's data is private to its user and is not logged.

use super::history::PendingOutcome;
use crate::context::Context;
use crate::ids::Handle;

pub(super) fn log_admitted(cx: &Context, handle: Handle) {
    let request = cx.table.at(handle);
    tracing::info!(
        fid = %request.fid,
        cookie = %format_args!("{:#x}", request.cookie),
        action = %request.kind.action(),
        archive_id = cx.table.archive_id(handle),
        "admitted"
    );
}

/// Logs the dispatch of a request.
pub(super) fn log_sent(cx: &Context, handle: Handle, mover: &str) {
    let request = cx.table.at(handle);
    tracing::info!(
        fid = %request.fid,
        cookie = %format_args!("{:#x}", request.cookie),
        action = %request.kind.action(),
        archive_id = cx.table.archive_id(handle),
        %mover,
        waited_ms = cx.now.mono.0.saturating_sub(request.queued.0) / 1_000_000,
        "sent"
    );
}

/// Logs the completion of a request that is about to be removed.
pub(super) fn log_completed(cx: &Context, handle: Handle, result: &PendingOutcome) {
    let ran_ms =
        result.last_run.as_ref().map(|run| u64::try_from(run.duration.as_millis()).unwrap_or(u64::MAX));
    let request = cx.table.at(handle);
    let age_ms = cx.now.mono.0.saturating_sub(request.queued.0) / 1_000_000;
    tracing::info!(
        fid = %request.fid,
        cookie = %format_args!("{:#x}", request.cookie),
        action = %request.kind.action(),
        archive_id = cx.table.archive_id(handle),
        mover = result.last_run.as_ref().map(|run| &*run.mover),
        errno = result.status,
        waited_ms = age_ms.saturating_sub(ran_ms.unwrap_or(0)),
        ran_ms,
        "ended: {}",
        result.outcome.name()
    );
}
