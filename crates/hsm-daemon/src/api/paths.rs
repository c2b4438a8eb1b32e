//! `POST /api/v1/hsm/paths`: looks up the paths and owners of files. It changes nothing, but is not a GET,
//! because viewers must not learn the names of users' files.

use std::io;
use std::time::Duration;

use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use coordinatool_hsm_api::FidText;
use coordinatool_http::body;
use coordinatool_http::envelope::success;
use coordinatool_lustre::mount::{Mount, by_fid};
use rustix::fs::{AtFlags, StatxFlags, statx};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};

use super::{ApiResult, Context, invalid};

const MAX_FIDS: usize = 100;
/// The time limit for all lookups of one request.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// Limits the number of threads that an unavailable MDT can block.
static LOOKUP_THREADS: Semaphore = Semaphore::const_new(4);

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PathsBody {
    /// At most 100 FIDs.
    fids: Vec<FidText>,
}

/// The path and the owner of a file.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct FilePath {
    fid: FidText,
    /// One path of the file, relative to the mount point. Bytes that are not UTF-8 are replaced.
    path: Option<String>,
    uid: Option<u32>,
    /// Why `path` or `uid` is unknown.
    problem: Option<String>,
}

impl FilePath {
    fn unknown(fid: FidText, problem: &str) -> Self {
        Self { fid, path: None, uid: None, problem: Some(problem.to_owned()) }
    }

    /// Blocks while the file's MDT is unavailable.
    fn look_up(mount: &Mount, fid: FidText) -> Self {
        let path = mount.path_of(fid.0);
        // Request only the owner. The size would require a query to the OSTs, which may be unavailable.
        let owner = statx(mount.root(), by_fid(fid.0), AtFlags::SYMLINK_NOFOLLOW, StatxFlags::UID)
            .map_err(io::Error::from);

        let problem = path.as_ref().err().or(owner.as_ref().err()).map(coordinatool_lustre::file::text);
        let path = path.ok().map(|path| path.to_string_lossy().into_owned());
        Self { fid, path, uid: owner.ok().map(|owner| owner.stx_uid), problem }
    }
}

/// `POST /api/v1/hsm/paths`: `{"fids": [...]}`. Responds with one entry for each FID, in the same order.
pub(super) async fn paths(State(context): State<Context>, bytes: Bytes) -> ApiResult {
    let PathsBody { fids } = body::parse(&bytes)?;
    if fids.len() > MAX_FIDS {
        return Err(invalid(format!("fids: at most {MAX_FIDS} FIDs are allowed")));
    }

    let files = match context.intake.mount() {
        Some(mount) => {
            look_up_until(fids, Instant::now() + LOOKUP_TIMEOUT, move |fid| FilePath::look_up(&mount, fid))
                .await
        }
        None => fids.iter().map(|fid| FilePath::unknown(*fid, "the daemon runs without Lustre")).collect(),
    };
    Ok(success(StatusCode::OK, files))
}

/// Looks up the files in order, on a thread that may block. A file that has no result at the deadline is
/// reported as unknown.
async fn look_up_until(
    fids: Vec<FidText>,
    deadline: Instant,
    look_up: impl Fn(FidText) -> FilePath + Send + 'static,
) -> Vec<FilePath> {
    let mut files = Vec::new();
    if let Ok(Ok(permit)) = timeout_at(deadline, LOOKUP_THREADS.acquire()).await {
        let (sender, mut results) = mpsc::unbounded_channel();
        let wanted = fids.clone();
        tokio::task::spawn_blocking(move || {
            let _permit = permit;
            // After the deadline, the next send fails and ends the thread.
            let _ = wanted.into_iter().try_for_each(|fid| sender.send(look_up(fid)));
        });

        while let Ok(Some(file)) = timeout_at(deadline, results.recv()).await {
            files.push(file);
        }
    }

    let late = fids.into_iter().skip(files.len());
    files.extend(late.map(|fid| FilePath::unknown(fid, "Lustre did not respond in time")));
    files
}

#[cfg(test)]
mod tests {
    use lustreapi_sys::Fid;

    use super::*;

    #[test]
    fn the_files_behind_a_blocked_lookup_are_unknown_at_the_deadline() {
        let fids: Vec<FidText> = (1..=3).map(|oid| FidText(Fid::new(0x400, oid, 0))).collect();
        let (unblock, blocked) = std::sync::mpsc::channel::<()>();
        let look_up = move |fid: FidText| {
            if fid.0.oid == 2 {
                let _ = blocked.recv();
            }
            FilePath { fid, path: None, uid: Some(fid.0.oid), problem: None }
        };

        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let files = runtime.block_on(look_up_until(fids, Instant::now() + Duration::from_secs(2), look_up));
        drop(unblock);

        let results: Vec<_> =
            files.iter().map(|file| (file.fid.0.oid, file.uid, file.problem.is_some())).collect();
        assert_eq!(results, [(1, Some(1), false), (2, None, true), (3, None, true)]);
    }
}
