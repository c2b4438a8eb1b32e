//! Read-only API handlers: explain, history, top, movers and failed requests.

use std::time::Duration;

use axum::extract::{Query, State};
use axum::http::StatusCode;
use coordinatool_base::time::Now;
use coordinatool_hsm_core::Coordinator;
use coordinatool_hsm_core::ops::{AtMdt, Cookie, DeadLetter, Ended, FidText, FileReport, Mover, Select, Top};
use coordinatool_hsm_core::views::{Find, HistoryQuery};
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_http::envelope::success;
use coordinatool_lustre::tunables::MdtWarning;
use lustreapi_sys::Fid;
use serde::Deserialize;

use super::{ApiResult, Context, invalid};
use crate::handle::Stopping;

/// Default number of completed requests in a history response.
const DEFAULT_HISTORY_LIMIT: usize = 100;
/// Maximum number of completed requests in a history response.
const MAX_HISTORY_LIMIT: usize = 10_000;
/// Number of a file's completed requests that `explain` includes.
const FILE_HISTORY: usize = 20;
/// Default number of tags in a `top` response.
const DEFAULT_TAGS: usize = 20;
const MAX_TAGS: usize = 1000;

/// Timeout for querying the MDT about a file's current HSM action.
const MDT_QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Query parameters of `explain`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ExplainQuery {
    fid: String,
    cookie: Option<String>,
}

/// `GET /api/v1/hsm/explain?fid=&cookie=`: explains the state of a file's active requests and lists its
/// completed ones.
pub(super) async fn explain(State(context): State<Context>, Query(query): Query<ExplainQuery>) -> ApiResult {
    let fid: FidText = query.fid.parse().map_err(invalid)?;
    let cookie: Option<Cookie> = query.cookie.map(|cookie| cookie.parse()).transpose().map_err(invalid)?;
    let find = match cookie {
        Some(cookie) => Find::Request(RequestKey { cookie: cookie.0, fid: fid.0 }),
        None => Find::File(fid.0),
    };
    Ok(success(StatusCode::OK, file_report(&context, fid.0, find).await?))
}

/// Builds the report on the file `fid`: its active requests and its history. `find` selects either all active
/// requests of the file or a single one.
pub(super) async fn file_report(context: &Context, fid: Fid, find: Find) -> Result<FileReport, Stopping> {
    let of_file = HistoryQuery { fid: Some(fid), most: FILE_HISTORY, ..HistoryQuery::default() };
    let query =
        move |core: &Coordinator, now: Now| (core.explain_for_api(&find, now), core.history(&of_file), now);
    let (explanations, history, now) = context.core.query(query).await?;
    let at_mdt = if explanations.is_empty() { at_mdt(context, fid).await } else { None };

    Ok(FileReport {
        fid: FidText(fid),
        now: now.wall.0,
        requests: explanations,
        history: history.iter().map(Ended::from).collect(),
        at_mdt,
    })
}

/// Queries the MDT for the file's current HSM action. Returns `None` if there is none or the MDT does not
/// respond.
async fn at_mdt(context: &Context, fid: Fid) -> Option<AtMdt> {
    let reconciler = context.intake.clone();
    let lookup = tokio::task::spawn_blocking(move || reconciler.action_of(fid));
    let (action, started) = tokio::time::timeout(MDT_QUERY_TIMEOUT, lookup).await.ok()?.ok()??;

    // If the MDT has already sent the request, no setting of the MDT is delaying it.
    let mdt = super::mdts::mdt_indexes(context, [fid.seq].into()).await.get(&fid.seq).copied();
    let mdts = super::mdts::gather(context).await.unwrap_or_default();
    let affects_file = |warning: &&MdtWarning| !started && (mdt.is_none() || warning.mdt() == mdt);
    let obstacles = mdts.obstacles.iter().filter(affects_file).map(ToString::to_string).collect();
    Some(AtMdt { action: action.name().to_owned(), started, obstacles })
}

/// Query parameters of `history`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct HistoryParameters {
    fid: Option<String>,
    mover: Option<String>,
    status: Option<i32>,
    failed: bool,
    limit: Option<usize>,
}

/// `GET /api/v1/hsm/history?fid=&mover=&status=&failed=&limit=`: lists completed requests, most recent first.
pub(super) async fn history(
    State(context): State<Context>,
    Query(parameters): Query<HistoryParameters>,
) -> ApiResult {
    let fid = parameters.fid.map(|fid| fid.parse::<FidText>()).transpose().map_err(invalid)?;
    let most = parameters.limit.unwrap_or(DEFAULT_HISTORY_LIMIT);
    if most == 0 || most > MAX_HISTORY_LIMIT {
        return Err(invalid(format!("limit: must be from 1 to {MAX_HISTORY_LIMIT}")));
    }

    let query = HistoryQuery {
        fid: fid.map(|fid| fid.0),
        mover: parameters.mover,
        status: parameters.status,
        failed: parameters.failed,
        most,
    };
    let ended = context.core.query(move |core, _| core.history(&query)).await?;
    let ended: Vec<Ended> = ended.iter().map(Ended::from).collect();
    Ok(success(StatusCode::OK, ended))
}

/// Query parameters of `top`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct TopParameters {
    tags: Option<usize>,
}

/// `GET /api/v1/hsm/top?tags=`: returns the current load by action and archive, mover, tag and owner. `tags`
/// limits the number of tags and owners.
pub(super) async fn top(
    State(context): State<Context>,
    Query(parameters): Query<TopParameters>,
) -> ApiResult {
    let tags = parameters.tags.unwrap_or(DEFAULT_TAGS).min(MAX_TAGS);
    let walk = context.walk(tags).await?;
    let paused = context.core.query(|core, _| core.paused_archives()).await?;
    let mdts = super::mdts::gather(&context).await?;
    Ok(success(StatusCode::OK, mdts.add_to(Top::from(&walk.top).with_paused(&paused))))
}

/// `GET /api/v1/hsm/movers`
pub(super) async fn movers(State(context): State<Context>) -> ApiResult {
    let walk = context.walk(0).await?;
    let movers: Vec<Mover> = walk.movers.iter().map(Mover::from).collect();
    Ok(success(StatusCode::OK, movers))
}

/// `GET /api/v1/hsm/seen-movers`
pub(super) async fn seen_movers(State(context): State<Context>) -> ApiResult {
    Ok(success(StatusCode::OK, context.core.query(|coordinator, _| coordinator.seen_movers()).await?))
}

/// Query parameters that filter failed requests, as in [`Select`]. If `trying` is true, the result also
/// includes the requests that are being retried.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct DeadLetterParameters {
    fid: Option<String>,
    cookie: Option<String>,
    hint: Option<String>,
    mover: Option<String>,
    archive_id: Option<u32>,
    action: Option<String>,
    trying: bool,
}

/// `GET /api/v1/hsm/dead-letters?...`: lists failed requests that can be retried, oldest failure first.
pub(super) async fn dead_letters(
    State(context): State<Context>,
    Query(parameters): Query<DeadLetterParameters>,
) -> ApiResult {
    let select = Select {
        fids: Select::fids(parameters.fid.as_deref()).map_err(invalid)?,
        cookie: parameters.cookie.as_deref().map(str::parse).transpose().map_err(invalid)?,
        hint: parameters.hint,
        mover: parameters.mover,
        archive_id: parameters.archive_id,
        action: parameters.action,
        ..Select::default()
    };
    let select = select.to_core().map_err(invalid)?;

    // Read the list in parts, so that a long one does not block the main loop.
    let includes_retrying = parameters.trying;
    let mut failed_requests: Vec<DeadLetter> = Vec::new();
    let mut next_position = Some(0);
    while let Some(position) = next_position {
        let select = select.clone();
        let read_part = move |core: &Coordinator, _| core.letters_part(position, &select, includes_retrying);
        let (part, position_after_part) = context.core.query(read_part).await?;
        failed_requests.extend(part.iter().map(DeadLetter::from));
        next_position = position_after_part;
    }
    Ok(success(StatusCode::OK, failed_requests))
}
