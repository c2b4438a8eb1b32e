//! The routes with the results of the surveys, and the listing of deleted files.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_cli_common::text::shown;
use coordinatool_http::body;
use coordinatool_http::envelope::{Problem, success};
use coordinatool_policy_api::replies::{DirectoryEntry, DirectoryListing, DirectoryRequest};
use coordinatool_policy_api::survey::history::DailyUsage;
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::browse::{self, Listing};
use coordinatool_policy_core::paths::split;
use coordinatool_policy_core::ports::{self, Clock, Index};
use coordinatool_policy_core::survey::history::load_day;
use coordinatool_policy_core::survey::report::Report;
use serde::{Deserialize, Serialize};

use super::{ApiResult, active_term};
use crate::service::engine::Engine;

/// The number of owners in the history. A chart has one color for each of them, and one for the sum of the
/// others.
const CHARTED_OWNERS: usize = 9;

#[derive(Deserialize)]
pub(super) struct HistoryQuery {
    by: Option<OwnerKind>,
    id: Option<u32>,
}

pub(super) async fn profiles(State(engine): State<Arc<Engine>>) -> ApiResult {
    respond(&engine, |index| Ok(Report::load(index)?.map(|report| report.profiles))).await
}

/// Returns the largest files. The route is a POST, which the role `viewer` may not send, because the response
/// contains paths.
pub(super) async fn largest(State(engine): State<Arc<Engine>>, bytes: Bytes) -> ApiResult {
    body::nothing(&bytes)?;
    respond(&engine, |index| Ok(Report::load(index)?.map(|report| report.largest))).await
}

/// Responds with null if the last survey has no sums for the subdirectories.
pub(super) async fn directories(State(engine): State<Arc<Engine>>, bytes: Bytes) -> ApiResult {
    let directory = requested_directory(&bytes)?;
    respond(&engine, move |index| {
        let listing = Report::load(index)?.and_then(|report| browse::usage(&report.directories, &directory));
        Ok(listing.map(|listing| reply(listing, &directory)))
    })
    .await
}

pub(super) async fn deleted(State(engine): State<Arc<Engine>>, bytes: Bytes) -> ApiResult {
    let directory = requested_directory(&bytes)?;
    respond(&engine, move |index| Ok(reply(browse::deleted(index, &directory)?, &directory))).await
}

fn requested_directory(bytes: &Bytes) -> Result<Vec<u8>, Problem> {
    Ok(body::parse::<DirectoryRequest>(bytes)?.path.trim_matches('/').into())
}

fn reply(listing: Listing, directory: &[u8]) -> DirectoryListing {
    let entries = listing.entries.into_iter().map(|(path, entry)| {
        let name = if path == directory && entry.deleted.is_none() { &[] } else { split(&path).1 };
        DirectoryEntry {
            name: shown(Path::new(OsStr::from_bytes(name))),
            path: String::from_utf8(path).ok(),
            amount: entry.amount,
            files_with_copy: entry.files_with_copy,
            partial: entry.is_partial,
            can_be_listed: entry.can_be_listed,
            deleted: entry.deleted,
        }
    });
    DirectoryListing { entries: entries.collect(), cut_off: listing.is_cut_off }
}

pub(super) async fn history(
    State(engine): State<Arc<Engine>>,
    query: Result<Query<HistoryQuery>, QueryRejection>,
) -> ApiResult {
    let Query(query) = query.map_err(|error| Problem::new(ErrorKind::InvalidRequest, error))?;
    let now = engine.clock.now().into();
    respond(&engine, move |index| load_history(index, &query, now)).await
}

/// Returns the days of the last year, oldest first. Each lists the requested owner, or else those that were
/// the largest on the last day.
fn load_history(index: &dyn Index, query: &HistoryQuery, now: Timestamp) -> ports::Result<Vec<DailyUsage>> {
    let kind = query.by.unwrap_or(OwnerKind::User);
    let mut listed = Vec::from_iter(query.id);
    let mut days = Vec::new();
    for day in DailyUsage::kept_days(now).rev() {
        let Some(mut usage) = load_day(index, kind, day)? else { continue };
        if listed.is_empty() {
            listed.extend(usage.owners.iter().take(CHARTED_OWNERS).map(|owner| owner.id));
        }
        usage.keep_only(&listed);
        usage.owners.shrink_to_fit();
        days.push(usage);
    }

    days.reverse();
    Ok(days)
}

async fn respond<T: Serialize + Send + 'static>(
    engine: &Engine,
    load: impl FnOnce(&dyn Index) -> ports::Result<T> + Send + 'static,
) -> ApiResult {
    let result = engine.reports.run(active_term(engine)?, |term| load(&term.index)).await;
    Ok(success(StatusCode::OK, result.map_err(|error| Problem::new(ErrorKind::Internal, error))?))
}
