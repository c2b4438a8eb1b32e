//! Queries the daemon about a file's request, to add detail to messages. Yields nothing if no daemon is
//! accessible.

use std::path::Path;
use std::time::Duration;

use coordinatool_cli_common::text::one_line;
use coordinatool_hsm_core::ops::{FidText, FileReport};
use coordinatool_http_client::address::segment;
use lustreapi_sys::Fid;

use crate::hsm::options::Place;
use crate::hsm::{render, which_daemon};

/// Short, because the result only improves a message.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

fn report(of: &Place, path: &Path, fid: Fid) -> Option<FileReport> {
    let api =
        which_daemon::api(of, None, &[path.to_str()?.to_owned()]).ok()?.with_takeover_timeout(Duration::ZERO);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?;
    let question = format!("/api/v1/hsm/explain?fid={}", segment(&FidText(fid).to_string()));
    runtime.block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, api.get(&question)).await.ok()?.ok() })
}

/// Returns the first reason why the file's request is still queued.
pub fn why_waits(of: &Place, path: &Path, fid: Fid) -> Option<String> {
    let report = report(of, path, fid)?;
    let reasons = report.requests.iter().flat_map(|request| &request.reasons).map(|reason| &reason.text);
    let obstacles = report.at_mdt.iter().flat_map(|at| &at.obstacles);
    reasons.chain(obstacles).next().map(|text| one_line(text))
}

/// Returns the error with which the file's last request failed.
pub fn why_failed(of: &Place, path: &Path, fid: Fid) -> Option<String> {
    let ended = report(of, path, fid)?.history.into_iter().next()?;
    (ended.status != 0).then(|| render::errno(ended.status))
}
