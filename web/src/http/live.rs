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

use super::guard::{Call, header};
use super::{Answer, Problem};
use crate::auth::{Role, User};
use crate::collect::Snapshot;
use crate::pages::{Page, View, layout};

const SHOWN: &str = "coordinatool-shown";
/// Seconds that the browser is ready to wait, and the most.
const WAIT: (&str, u64) = ("coordinatool-wait", 20);

/// Makes a page, if there is one at that address.
pub type Make = fn(&View<'_>) -> Option<Page>;

pub async fn page(mut call: Call, make: Make) -> Answer {
    let is_hsm = call.address.path() == "/hsm";
    let revision = move |snapshot: &Snapshot| if is_hsm { snapshot.hsm_revision } else { snapshot.revision };
    let Ok(shown) = header(&call.headers, SHOWN).parse::<u64>() else {
        // Not compressed: it has the token against forgery beside text of the address, and its length would tell it (BREACH).
        let whole = call.work(move |call, view| {
            let page = make(view).ok_or_else(Problem::not_found)?;
            Ok(Html(layout::whole(view, &call.user, &page, Some(revision(&call.snapshot)))).into_response())
        });
        return whole.await;
    };
    let wait = Duration::from_secs(header(&call.headers, WAIT.0).parse().unwrap_or(0).min(WAIT.1));
    let mut snapshots = call.app.state.subscribe();
    call.snapshot =
        match tokio::time::timeout(wait, snapshots.wait_for(|snapshot| revision(snapshot) != shown)).await {
            Ok(Ok(snapshot)) => snapshot.clone(),
            _ => return Ok(StatusCode::NO_CONTENT.into_response()),
        };
    let revision = revision(&call.snapshot);
    call.work(move |call, view| {
        let update = call.app.updates.get((call.address.clone(), view.role, revision), || {
            let packed = make(view).and_then(|page| gzip(&layout::update(view, &page, revision)));
            (packed.clone(), packed.map_or(0, |packed| packed.len()))
        });
        Ok(([(CONTENT_ENCODING, "gzip")], Html(update.ok_or_else(Problem::not_found)?)).into_response())
    })
    .await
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
