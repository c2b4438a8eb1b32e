//! A request's life in the log: admitted, sent, ended. Each line has all that is needed to follow one request by its FID or
//! cookie; what users pass with their requests is theirs and is not there.

use super::history::NextEnd;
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

/// It has just been given to its mover.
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

/// It is about to be forgotten.
pub(super) fn log_ended(cx: &Context, handle: Handle, end: &NextEnd) {
    let ran_ms = end.ran.as_ref().map(|(_, ran)| u64::try_from(ran.as_millis()).unwrap_or(u64::MAX));
    let request = cx.table.at(handle);
    let age_ms = cx.now.mono.0.saturating_sub(request.queued.0) / 1_000_000;
    tracing::info!(
        fid = %request.fid,
        cookie = %format_args!("{:#x}", request.cookie),
        action = %request.kind.action(),
        archive_id = cx.table.archive_id(handle),
        mover = end.ran.as_ref().map(|(mover, _)| &**mover),
        errno = end.status,
        waited_ms = age_ms.saturating_sub(ran_ms.unwrap_or(0)),
        ran_ms,
        "ended: {}",
        end.outcome.name()
    );
}
