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
use super::{App, ErrorPage, HandlerResult};
use crate::auth::{Role, User};
use crate::collect::{Query, QueryReply, RenderReason};
use crate::history::SLOT_SECONDS;
use crate::pages::{Page, View, layout};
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

/// Renders a page. Returns `None` if the object in the URL does not exist.
pub(crate) type RenderFn = fn(&View<'_>) -> Option<Page>;

/// Returns the manager queries that the page at a URL needs.
pub(crate) type QueriesFn = fn(&Url) -> Vec<Query>;

/// Responds with the full page, or with a live update if the request has a revision.
pub(crate) async fn page(request: UserRequest, queries_for: QueriesFn, render: RenderFn) -> HandlerResult {
    let queries = queries_for(&request.url);
    match header(&request.headers, REVISION_HEADER).parse() {
        Ok(shown_revision) => update(request, &queries, render, shown_revision).await,
        Err(_) => full_page(request, &queries, render).await,
    }
}

/// A full page is not compressed. It contains both the CSRF token and text from the URL, so its compressed
/// length could reveal the token (BREACH).
async fn full_page(mut request: UserRequest, queries: &[Query], render: RenderFn) -> HandlerResult {
    request.replies = replies(&request, queries, RenderReason::Visit).await;
    request
        .respond_blocking(move |request, view| {
            // Read the revision first, because log lines can arrive during rendering.
            let revision = revision(request);
            let page = render(view).ok_or_else(ErrorPage::not_found)?;
            Ok(Html(layout::full_page(view, &request.user, &page, Some(revision))).into_response())
        })
        .await
}

/// Responds with the new content as soon as it differs from `shown_revision`, or with no content if it does
/// not change in time.
///
/// The browser chooses the time, up to `MAX_WAIT_SECONDS`. The content is shared by all users with the same
/// role. It is always compressed, because only `live.js` asks for it and it contains no CSRF token.
async fn update(
    mut request: UserRequest,
    queries: &[Query],
    render: RenderFn,
    shown_revision: u64,
) -> HandlerResult {
    let wait_seconds = header(&request.headers, WAIT_HEADER).parse().unwrap_or(0).min(MAX_WAIT_SECONDS);
    let deadline = Instant::now() + Duration::from_secs(wait_seconds);

    // The deadline ends the waiting. The timeout also covers a query to a manager that hangs.
    let change = wait_for_change(&mut request, queries, shown_revision, deadline);
    let has_changed = timeout(UPDATE_TIMEOUT, change).await.unwrap_or(false);
    if !has_changed {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }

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
