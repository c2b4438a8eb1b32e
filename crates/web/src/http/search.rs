//! Handles the search box.

use std::time::Duration;

use axum::response::{IntoResponse, Redirect};
use coordinatool_hsm_api::FidText;
use coordinatool_system::program::{self, Keep};

use super::guard::UserRequest;
use super::live::static_page;
use super::{HandlerResult, run_blocking};
use crate::activity::scope::known_actors;
use crate::auth::Role;
use crate::search::LookupError;
use crate::{pages, search};

const PATH_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_LFS_OUTPUT_BYTES: usize = 8192;

/// Handles `GET /search?find=`. If the query is the full name of exactly one object, redirects to its page.
pub(crate) async fn page(request: UserRequest) -> HandlerResult {
    let (mut hits, request) = run_blocking(request.app.rendering_permits.clone(), move || {
        let actors = known_actors(&request.snapshot.site, &request.app.history.activity);
        Ok((search::by_name(&request.snapshot.site, actors, query(&request)), request))
    })
    .await?;

    let query = query(&request).to_owned();
    if let [only] = hits.iter().filter(|hit| hit.is_exact(&query)).collect::<Vec<_>>()[..] {
        return Ok(Redirect::to(&only.page.to_string()).into_response());
    }

    let fid_lookup = match parse_fid(&query) {
        Ok(fid) => Some(Ok(fid)),
        Err(error) if query.starts_with("[0x") => Some(Err(error)),
        Err(_) if query.starts_with('/') && hits.is_empty() => Some(fid_of_path(&request, &query).await),
        Err(_) => None,
    };
    if let Some(Ok(fid)) = fid_lookup {
        hits.extend(search::by_fid(&request.snapshot.site, fid));
    }
    static_page(request, move |view, _| Some(pages::search::page(view, &query, &hits, fid_lookup.as_ref())))
        .await
}

fn query(request: &UserRequest) -> &str {
    request.url.get("find").trim()
}

/// Resolves an absolute path in a separate process, so that a hung Lustre mount cannot block the web UI.
async fn fid_of_path(request: &UserRequest, path: &str) -> Result<FidText, LookupError> {
    // Viewers may not resolve paths, because the result reveals whether a file exists.
    if request.user.role < Role::Operator {
        return Err(LookupError::Forbidden(Role::Operator));
    }
    let _permit = request.app.path_lookup_permits.try_acquire().map_err(|_| LookupError::Busy)?;

    let mut command = program::command("lfs");
    command.args(["path2fid", path]);
    let run = program::run(&mut command, b"", Keep::First(MAX_LFS_OUTPUT_BYTES), PATH_LOOKUP_TIMEOUT)
        .await
        .map_err(LookupError::CannotRun)?;
    if !run.status.success() {
        return Err(LookupError::Failed { stderr: run.errors.text().trim().to_owned() });
    }

    // For a single path, the output is only the FID (`lfs_path2fid` in lustre/utils/lfs.c).
    parse_fid(run.output.text().trim())
}

fn parse_fid(text: &str) -> Result<FidText, LookupError> {
    text.parse().map_err(LookupError::InvalidFid)
}
