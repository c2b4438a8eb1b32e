//! Serves pages and their live updates.
//!
//! `live.js` long-polls the URL of its page and sends its current revision in the [`REVISION_HEADER`] header.
//! The server responds when the revision changes. The update is identical for all users with the same role,
//! so it is rendered and compressed only once.

use std::io::Write;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_ENCODING;
use axum::response::{Html, IntoResponse};
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout, timeout_at};

use super::guard::{UserRequest, header};
use super::{App, ErrorPage, HandlerResult, run_blocking};
use crate::auth::{Role, User};
use crate::collect::{Query, QueryReply, RenderReason};
use crate::history::SLOT_SECONDS;
use crate::pages::{Page, View, layout};
use crate::site::daemon::HsmFile;
use crate::url::Url;

const REVISION_HEADER: &str = "coordinatool-shown";
/// The request header with the number of seconds that the browser is willing to wait for a change.
const WAIT_HEADER: &str = "coordinatool-wait";
const MAX_WAIT_SECONDS: u64 = 20;
/// Limit for a whole update request, including queries to a slow manager. The browser gives up after 30 s.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(25);
/// The revision of every page changes at least once per slot of the history.
const UPDATE_LIFETIME: Duration = Duration::from_secs(SLOT_SECONDS);
/// How often a page checks for expired replies to its manager queries, or for new log lines.
const REPLY_CHECK_INTERVAL: Duration = Duration::from_millis(350);
/// An unavailable MDT must not delay a live page. Paths that are found later appear with the next update.
const MAX_WAIT_FOR_PATHS: Duration = Duration::from_millis(500);

/// Renders a page. Returns `None` if the object in the URL does not exist.
pub(crate) type RenderFn = fn(&View<'_>) -> Option<Page>;

/// Returns the manager queries that the page at a URL needs.
pub(crate) type QueriesFn = fn(&Url) -> Vec<Query>;

/// Returns the files whose paths and owners a page shows.
pub(crate) type FilesFn = fn(&View<'_>) -> Vec<HsmFile>;

/// Responds with the full page, or with a live update if the request has a revision. An update has no content
/// if the page does not change in time.
pub(crate) async fn page(
    mut request: UserRequest,
    queries_for: QueriesFn,
    files_in: Option<FilesFn>,
    render: RenderFn,
) -> HandlerResult {
    let queries = queries_for(&request.url);
    let shown_revision = header(&request.headers, REVISION_HEADER).parse().ok();
    if let Some(shown_revision) = shown_revision {
        if !wait_for_update(&mut request, &queries, shown_revision).await {
            return Ok(StatusCode::NO_CONTENT.into_response());
        }
    } else {
        request.replies = replies(&request, &queries, RenderReason::Visit).await;
    }

    if let Some(files_in) = files_in {
        request = with_file_names(request, files_in).await?;
    }
    if shown_revision.is_some() { update(request, render).await } else { full_page(request, render).await }
}

async fn with_file_names(request: UserRequest, files_in: FilesFn) -> Result<UserRequest, ErrorPage> {
    // Use the blocking thread pool, because finding the visible rows can require sorting thousands of rows.
    let permits = request.app.rendering_permits.clone();
    let (files, mut request) =
        run_blocking(permits, move || Ok((request.with_view(files_in), request))).await?;
    request.look_up_files(&files, MAX_WAIT_FOR_PATHS).await;
    Ok(request)
}

/// A full page is not compressed. It contains both the CSRF token and text from the URL, so its compressed
/// length could reveal the token (BREACH).
async fn full_page(request: UserRequest, render: RenderFn) -> HandlerResult {
    request
        .respond_blocking(move |request, view| {
            // Read the revision first, because log lines can arrive during rendering.
            let revision = revision(request);
            let page = render(view).ok_or_else(ErrorPage::not_found)?;
            Ok(Html(layout::full_page(view, &request.user, &page, Some(revision))).into_response())
        })
        .await
}

/// Waits until the page differs from `shown_revision`, and returns whether it does. The browser chooses the
/// time limit, up to `MAX_WAIT_SECONDS`.
async fn wait_for_update(request: &mut UserRequest, queries: &[Query], shown_revision: u64) -> bool {
    let wait_seconds = header(&request.headers, WAIT_HEADER).parse().unwrap_or(0).min(MAX_WAIT_SECONDS);
    let deadline = Instant::now() + Duration::from_secs(wait_seconds);

    // `wait_for_change` stops waiting for changes at `deadline`. The outer timeout also ends a query to a
    // manager that hangs.
    let change = wait_for_change(request, queries, shown_revision, deadline);
    timeout(UPDATE_TIMEOUT, change).await.unwrap_or(false)
}

/// Responds with the new content, which is shared by all users with the same role. It is always compressed,
/// because only `live.js` asks for it and it contains no CSRF token.
async fn update(request: UserRequest, render: RenderFn) -> HandlerResult {
    let revision = revision(&request);
    request
        .respond_blocking(move |request, view| {
            let key = (request.url.clone(), view.role, revision);
            let update = request.app.updates.get(key, UPDATE_LIFETIME, || {
                let compressed = render(view).and_then(|page| gzip(&layout::update(view, &page, revision)));
                let bytes = compressed.as_ref().map_or(0, Bytes::len);
                (compressed, bytes)
            });
            let update = update.ok_or_else(ErrorPage::not_found)?;
            Ok(([(CONTENT_ENCODING, "gzip")], Html(update)).into_response())
        })
        .await
}

/// Returns the combined revision of the page's data. Each term only increases, so any change produces a new
/// sum.
fn revision(request: &UserRequest) -> u64 {
    let site = if matches!(request.url.path(), "/hsm" | "/data") {
        request.snapshot.hsm_revision
    } else {
        request.snapshot.revision
    };
    let logs = if shows_logs(request) { request.app.state.logs.revision() } else { 0 };
    site + logs + request.replies.iter().map(|reply| reply.revision).sum::<u64>()
}

fn shows_logs(request: &UserRequest) -> bool {
    request.url.path() == "/logs"
}

/// Refreshes the data in `request` until its revision differs from `shown` or the deadline passes. Returns
/// whether the revision changed.
async fn wait_for_change(
    request: &mut UserRequest,
    queries: &[Query],
    shown: u64,
    deadline: Instant,
) -> bool {
    let mut snapshots = request.app.state.subscribe();
    loop {
        request.snapshot = snapshots.borrow_and_update().clone();
        request.replies = replies(request, queries, RenderReason::Refresh).await;
        let has_changed = revision(request) != shown;
        if has_changed || Instant::now() >= deadline {
            return has_changed;
        }
        let next_check = if queries.is_empty() && !shows_logs(request) {
            deadline
        } else {
            deadline.min(Instant::now() + REPLY_CHECK_INTERVAL)
        };
        // Check again after either a change or the timeout. `changed` cannot fail, because `request` keeps
        // the sender alive.
        let _ = timeout_at(next_check, snapshots.changed()).await;
    }
}

/// Fetches the replies to the queries. Each runs in its own task, so they run concurrently and finish even if
/// the browser disconnects.
async fn replies(request: &UserRequest, queries: &[Query], reason: RenderReason) -> Vec<QueryReply> {
    let tasks: Vec<_> = queries.iter().filter_map(|query| spawn_query(request, query, reason)).collect();
    let mut replies = Vec::new();
    for task in tasks {
        if let Ok(Some(reply)) = task.await {
            replies.push(reply);
        }
    }
    replies
}

/// Returns `None` if the URL names no known manager.
fn spawn_query(
    request: &UserRequest,
    query: &Query,
    reason: RenderReason,
) -> Option<JoinHandle<Option<QueryReply>>> {
    let App { apis, query_cache, state, .. } = &*request.app;
    let (at, _) = request.snapshot.site.manager(&request.url)?;
    let manager = (at.to_owned(), apis.connection(at).ok()?);
    Some(tokio::spawn(query_cache.clone().get(manager, state.subscribe(), query.clone(), reason)))
}

/// Serves a page with a form that changes state. The page has no live updates, so it does not change while
/// the user fills it in.
pub(crate) async fn form(
    request: UserRequest,
    make: impl FnOnce(&View<'_>, &User) -> Option<Page> + Send + 'static,
) -> HandlerResult {
    request.require(Role::Operator)?;
    static_page(request, make).await
}

/// Like [`form`], for a page that needs replies from a manager.
pub(crate) async fn form_with_queries(
    mut request: UserRequest,
    queries_for: QueriesFn,
    make: RenderFn,
) -> HandlerResult {
    request.replies = replies(&request, &queries_for(&request.url), RenderReason::Visit).await;
    form(request, move |view, _| make(view)).await
}

/// Serves a page without live updates.
pub(crate) async fn static_page(
    request: UserRequest,
    make: impl FnOnce(&View<'_>, &User) -> Option<Page> + Send + 'static,
) -> HandlerResult {
    request
        .respond_blocking(|request, view| {
            let page = make(view, &request.user).ok_or_else(ErrorPage::not_found)?;
            Ok(Html(layout::full_page(view, &request.user, &page, None)).into_response())
        })
        .await
}

fn gzip(text: &str) -> Option<Bytes> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(text.as_bytes()).and_then(|()| packed.finish()).ok().map(Bytes::from)
}
