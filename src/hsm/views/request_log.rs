//! A request's life in the log: admitted, sent, ended. Each line has all that is needed to follow one request by its FID or
//! cookie; what users pass with their requests is theirs and is not there.

use crate::hsm::context::Context;
use crate::hsm::movers::Movers;
use crate::hsm::outcome::Outcome;
use crate::hsm::table::Handle;

/// How a request ended, for the log.
#[derive(Debug, Clone, Copy)]
pub struct End<'a> {
    /// The mover that had it last.
    pub mover: Option<&'a str>,
    /// How.
    pub outcome: Outcome,
    /// 0 or a positive errno.
    pub errno: i32,
    /// How long that mover had it, in milliseconds.
    pub(super) ran_ms: Option<u64>,
}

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
pub(super) fn log_sent(cx: &Context, movers: &Movers, handle: Handle) {
    let request = cx.table.at(handle);
    tracing::info!(
        fid = %request.fid,
        cookie = %format_args!("{:#x}", request.cookie),
        action = %request.kind.action(),
        archive_id = cx.table.archive_id(handle),
        mover = %movers.at(request.owner).id,
        waited_ms = cx.now.mono.0.saturating_sub(request.queued.0) / 1_000_000,
        "sent"
    );
}

/// It is about to be forgotten.
pub(super) fn log_ended(cx: &Context, handle: Handle, end: End<'_>) {
    let request = cx.table.at(handle);
    let age_ms = cx.now.mono.0.saturating_sub(request.queued.0) / 1_000_000;
    tracing::info!(
        fid = %request.fid,
        cookie = %format_args!("{:#x}", request.cookie),
        action = %request.kind.action(),
        archive_id = cx.table.archive_id(handle),
        mover = end.mover,
        errno = end.errno,
        waited_ms = age_ms.saturating_sub(end.ran_ms.unwrap_or(0)),
        ran_ms = end.ran_ms,
        "ended: {}",
        end.outcome.name()
    );
}
