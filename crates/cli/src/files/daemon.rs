//! Queries the daemon about a file's request, to add detail to messages. Yields nothing if no daemon is
//! accessible.

use std::path::Path;
use std::time::Duration;

use coordinatool_cli_common::text::one_line;
use coordinatool_hsm_api::{FidText, FileReport};
use coordinatool_http_client::address::segment;
use lustreapi_sys::Fid;

use crate::hsm::which_daemon;
use crate::options::common::LocalDaemon;
use crate::output::tables;

/// Short, because the result only improves a message.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

fn report(local_daemon: &LocalDaemon, path: &Path, fid: Fid) -> Option<FileReport> {
    let api = which_daemon::api(local_daemon, None, &[path.to_str()?.to_owned()])
        .ok()?
        .with_takeover_timeout(Duration::ZERO);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let query = format!("/api/v1/hsm/explain?fid={}", segment(&FidText(fid).to_string()));
    runtime.block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, api.get(&query)).await.ok()?.ok() })
}

/// Returns the first reason why the file's request is still queued.
pub(super) fn why_waits(local_daemon: &LocalDaemon, path: &Path, fid: Fid) -> Option<String> {
    let report = report(local_daemon, path, fid)?;
    let reasons = report.requests.iter().flat_map(|request| &request.reasons).map(|reason| &reason.text);
    let obstacles = report.at_mdt.iter().flat_map(|at| &at.obstacles);
    reasons.chain(obstacles).next().map(|text| one_line(text))
}

/// Returns the error with which the file's last request failed.
pub(super) fn why_failed(local_daemon: &LocalDaemon, path: &Path, fid: Fid) -> Option<String> {
    let ended = report(local_daemon, path, fid)?.history.into_iter().next()?;
    if ended.status == 0 { None } else { Some(tables::errno(ended.status)) }
}
