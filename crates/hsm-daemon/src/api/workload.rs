//! The routes that a policy engine polls. Both use GET, so the role `viewer` is sufficient.

use axum::extract::{Query, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_hsm_core::ops::{FileActivities, MAX_QUERIED_FILES, Select, Workload};
use coordinatool_http::envelope::{Problem, success};
use serde::Deserialize;

use super::{ApiResult, Context, invalid};

/// `GET /api/v1/hsm/workload`
pub(super) async fn workload(State(context): State<Context>) -> ApiResult {
    let workload = context.core.query(|core, _| core.workload()).await?.ok_or_else(recovering)?;
    let fsname = context.fsname.to_string();
    Ok(success(StatusCode::OK, Workload { fsname, max_requests: context.intake.max_requests(), ..workload }))
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct FilesQuery {
    fid: String,
}

/// `GET /api/v1/hsm/files?fid=FID,FID`
pub(super) async fn files(State(context): State<Context>, Query(query): Query<FilesQuery>) -> ApiResult {
    let fids: Vec<_> = Select::fids(Some(&query.fid)).map_err(invalid)?.iter().map(|fid| fid.0).collect();
    if fids.len() > MAX_QUERIED_FILES {
        return Err(invalid(format!("fid: at most {MAX_QUERIED_FILES} FIDs are allowed")));
    }
    let files =
        context.core.query(move |core, _| core.file_activities(&fids)).await?.ok_or_else(recovering)?;
    Ok(success(
        StatusCode::OK,
        FileActivities { fsname: context.fsname.to_string(), started: context.started, files },
    ))
}

fn recovering() -> Problem {
    Problem::new(ErrorKind::Conflict, "the daemon is still reading its stored requests")
}
