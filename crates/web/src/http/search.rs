//! Handles the search box.

use std::time::Duration;

use axum::response::{IntoResponse, Redirect};
use coordinatool_hsm_core::ops::FidText;
use coordinatool_system::program::{self, Keep};

use super::guard::Call;
use super::live::static_page;
use super::{HandlerResult, work};
use crate::activity::scope::known_actors;
use crate::auth::Role;
use crate::{pages, search};

const PATH_LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_LFS_OUTPUT_BYTES: usize = 8192;

/// Handles `GET /search?find=`. If the query is the full name of exactly one object, redirects to its page.
pub async fn page(call: Call) -> HandlerResult {
    let (mut hits, call) = work(call.app.rendering.clone(), move || {
        let actors = known_actors(&call.snapshot.site, &call.app.history.activity);
        Ok((search::by_name(&call.snapshot.site, actors, query(&call)), call))
    })
    .await?;
    let query = query(&call).to_owned();
    if let [only] = hits.iter().filter(|hit| hit.is_exact(&query)).collect::<Vec<_>>()[..] {
        return Ok(Redirect::to(&only.page.to_string()).into_response());
    }
    let file = match query.parse() {
        Ok(fid) => Some(Ok(fid)),
        Err(why) if query.starts_with("[0x") => Some(Err(why)),
        Err(_) if query.starts_with('/') && hits.is_empty() => Some(fid_of_path(&call, &query).await),
        Err(_) => None,
    };
    if let Some(Ok(fid)) = file {
        hits.extend(search::by_fid(&call.snapshot.site, fid));
    }
    static_page(call, move |view, _| Some(pages::search::page(view, &query, &hits, file.as_ref()))).await
}

fn query(call: &Call) -> &str {
    call.address.get("find").trim()
}

/// Resolves an absolute path in a separate process, so that a hung Lustre mount cannot block the web UI.
async fn fid_of_path(call: &Call, path: &str) -> Result<FidText, String> {
    // The result reveals whether a file exists.
    if call.user.role < Role::Operator {
        return Err(format!("searching by path requires the role {}", Role::Operator));
    }
    let _permit = call.app.path_lookups.try_acquire().map_err(|_| "too many lookups are running")?;
    let mut command = program::command("lfs");
    command.args(["path2fid", path]);
    let run = program::run(&mut command, b"", Keep::First(MAX_LFS_OUTPUT_BYTES), PATH_LOOKUP_TIMEOUT)
        .await
        .map_err(|error| format!("cannot run lfs on the web UI's host: {error}"))?;
    if !run.status.success() {
        return Err(format!("lfs failed on the web UI's host ({})", run.errors.text().trim()));
    }
    // For a single path, the output is only the FID (`lfs_path2fid` in lustre/utils/lfs.c).
    run.output.text().trim().parse()
}
