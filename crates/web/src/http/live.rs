//! Pages, and how they stay live.
//!
//! `live.js` asks for the address that it shows, with the revision that it has in [`SHOWN`]. The answer comes when there is
//! another one, and is the same for all of a role: it is made and compressed once.

use std::io::Write;
use std::time::Duration;

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::CONTENT_ENCODING;
use axum::response::{Html, IntoResponse};
use flate2::Compression;
use flate2::write::GzEncoder;
use tokio::time::{Instant, timeout, timeout_at};

use super::guard::{Call, header};
use super::{Answer, App, Problem};
use crate::address::Address;
use crate::auth::{Role, User};
use crate::collect::{Occasion, Question, Reply};
use crate::pages::{Page, View, layout};

const SHOWN: &str = "coordinatool-shown";
/// Seconds that the browser is ready to wait, and the most.
const WAIT: (&str, u64) = ("coordinatool-wait", 20);
/// A manager that is slow is waited for no longer: after 30 s the browser gives up.
const MOST: Duration = Duration::from_secs(25);
/// How often a page with questions looks whether an answer is due.
const LOOK: Duration = Duration::from_millis(350);

/// Makes a page, if there is one at that address.
pub type Make = fn(&View<'_>) -> Option<Page>;

/// What a manager must be asked for the page at an address.
pub type Ask = fn(&Address) -> Vec<Question>;

pub async fn page(mut call: Call, ask: Ask, make: Make) -> Answer {
    let questions = ask(&call.address);
    let Ok(shown) = header(&call.headers, SHOWN).parse::<u64>() else {
        call.replies = replies(&call, &questions, Occasion::Visit).await;
        // Not compressed: it has the token against forgery beside text of the address, and its length would tell it (BREACH).
        let whole = call.work(move |call, view| {
            let page = make(view).ok_or_else(Problem::not_found)?;
            Ok(Html(layout::whole(view, &call.user, &page, Some(revision(call)))).into_response())
        });
        return whole.await;
    };
    let wait = Duration::from_secs(header(&call.headers, WAIT.0).parse().unwrap_or(0).min(WAIT.1));
    if !timeout(MOST, changes(&mut call, &questions, shown, Instant::now() + wait)).await.unwrap_or(false) {
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let revision = revision(&call);
    call.work(move |call, view| {
        let update = call.app.updates.get((call.address.clone(), view.role, revision), || {
            let packed = make(view).and_then(|page| gzip(&layout::update(view, &page, revision)));
            (packed.clone(), packed.map_or(0, |packed| packed.len()))
        });
        Ok(([(CONTENT_ENCODING, "gzip")], Html(update.ok_or_else(Problem::not_found)?)).into_response())
    })
    .await
}

/// Of all that the page is made of. Each term only grows.
fn revision(call: &Call) -> u64 {
    let site =
        if call.address.path() == "/hsm" { call.snapshot.hsm_revision } else { call.snapshot.revision };
    site + call.replies.iter().map(|reply| reply.revision).sum::<u64>()
}

/// Keeps the call up to date until it has another revision than is shown, or until the deadline.
async fn changes(call: &mut Call, questions: &[Question], shown: u64, deadline: Instant) -> bool {
    let mut snapshots = call.app.state.subscribe();
    loop {
        call.snapshot = snapshots.borrow_and_update().clone();
        call.replies = replies(call, questions, Occasion::Refresh).await;
        let has_changed = revision(call) != shown;
        if has_changed || Instant::now() >= deadline {
            return has_changed;
        }
        let look = if questions.is_empty() { deadline } else { deadline.min(Instant::now() + LOOK) };
        // Either way it is time to look. The sender lives as long as the call.
        let _ = timeout_at(look, snapshots.changed()).await;
    }
}

/// Each is asked in a task of its own: side by side, and to the end if the browser goes away.
async fn replies(call: &Call, questions: &[Question], occasion: Occasion) -> Vec<Reply> {
    let ask = |question: &Question| {
        let App { apis, replies, state, .. } = &*call.app;
        let (at, _) = call.snapshot.site.manager(&call.address)?;
        let whom = (at.to_owned(), apis.connection(at).ok()?);
        Some(tokio::spawn(replies.clone().get(whom, state.subscribe(), question.clone(), occasion)))
    };
    let mut replies = Vec::new();
    for asked in questions.iter().filter_map(ask).collect::<Vec<_>>() {
        replies.extend(asked.await.ok().flatten());
    }
    replies
}

/// A page with a form that changes something. It stands still while it is filled in.
pub async fn form(
    call: Call,
    make: impl FnOnce(&View<'_>, &User) -> Option<Page> + Send + 'static,
) -> Answer {
    call.require(Role::Operator)?;
    still(call, make).await
}

/// A page that is not live.
pub async fn still(
    call: Call,
    make: impl FnOnce(&View<'_>, &User) -> Option<Page> + Send + 'static,
) -> Answer {
    call.work(|call, view| {
        let page = make(view, &call.user).ok_or_else(Problem::not_found)?;
        Ok(Html(layout::whole(view, &call.user, &page, None)).into_response())
    })
    .await
}

fn gzip(text: &str) -> Option<Bytes> {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    packed.write_all(text.as_bytes()).and_then(|()| packed.finish()).ok().map(Bytes::from)
}
