//! `POST /api/v1/hsm/reconcile`: a listing of the MDTs' requests, compared with what is here while it comes in.

use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, Query, State};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::time::Wall;
use coordinatool_hsm_core::{Event, OperatorReply};
use coordinatool_hsm_protocol::reconcile::{Listing, Reconcile};
use coordinatool_http::caller::Caller;
use coordinatool_http::envelope::Problem;
use coordinatool_lustre::feed::Feed;
use serde::Deserialize;
use tokio_stream::StreamExt;

use super::{Answer, Context, invalid};
use crate::api::orders;
use crate::handle::{Loop, Stopping};
use crate::reconcile::{Intake, Whose};

/// How long nothing may come of a listing.
const PATIENCE: Duration = Duration::from_secs(60);
/// The longest listing, in bytes: ten million requests.
const MOST: u64 = 4 << 30;

/// What is known of the listing.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wanted {
    /// Where it comes from.
    source: Option<String>,
    /// It shows all MDTs.
    all_mdts: bool,
    /// What may be adopted: `own`, `all`, `none`.
    adopt: Option<String>,
}

/// `POST /api/v1/hsm/reconcile?source=&all_mdts=&adopt=` with what `lctl get_param mdt.*.hsm.actions` (or `active_requests`)
/// prints as its body. The answer comes when the MDTs have been asked about all differences.
pub async fn reconcile(
    State(context): State<Context>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Query(wanted): Query<Wanted>,
    body: Body,
) -> Answer {
    let told = match wanted.adopt.as_deref() {
        None => None,
        Some("own") => Some(Whose::Own),
        Some("all") => Some(Whose::All),
        Some("none") => Some(Whose::None),
        Some(other) => return Err(invalid(format!("adopt: {other:?} is none of own, all, none"))),
    };
    let source: String = wanted.source.unwrap_or_default().chars().take(100).collect();
    let learner = context.intake.clone();
    let source = if source.is_empty() { caller.to_string() } else { format!("{source}, {caller}") };
    let intake = context.intake.clone();
    let begin = move || {
        let (mut listing, feed) = intake.begin(&source);
        listing.all_mdts = wanted.all_mdts;
        if let Some(whose) = told {
            listing.adopt = intake.adopt(whose);
        }
        (listing, feed)
    };
    let internal = |error| Problem::new(ErrorKind::Internal, error);
    let (listing, reader) = tokio::task::spawn_blocking(begin).await.map_err(internal)?;
    // Of its own, so that it comes to an end also when whoever sends it goes away.
    let task = tokio::spawn(async move { feed(&context.core, &learner, reader, listing, body).await });
    let reply = task.await.map_err(internal)??;
    // Nothing in this answer has an age.
    orders::answer(reply, Wall(0))
}

async fn feed(
    core: &Loop,
    intake: &Intake,
    mut feed: Feed,
    listing: Listing,
    body: Body,
) -> Result<OperatorReply, Stopping> {
    let (ask, reply) = core.with(move |shell| shell.reconcile(listing)).await?;
    let mut stream = body.into_data_stream();
    let mut length: u64 = 0;
    let step = |step| core.with(move |shell| shell.reconcile_step(ask, step));
    let broken = loop {
        let part = match tokio::time::timeout(PATIENCE, stream.next()).await {
            Ok(None) => break None,
            Ok(Some(Ok(part))) => part,
            Ok(Some(Err(error))) => break Some(format!("the listing is broken off: {error}")),
            Err(_) => break Some(format!("nothing of the listing came for {} s", PATIENCE.as_secs())),
        };
        length += part.len() as u64;
        if length > MOST {
            break Some(format!("the listing is longer than {MOST} bytes"));
        }
        for next in feed.push(&part) {
            step(next).await?;
        }
    };
    if let Some(why) = broken {
        step(Reconcile::Abort(why)).await?;
    } else {
        let (last, summary) = feed.finish();
        if let Some(timeout) = intake.learn(&summary.tunables) {
            core.with(move |shell| shell.handle(Event::RequestTimeout(timeout))).await?;
        }
        for next in last {
            step(next).await?;
        }
    }
    reply.await.map_err(|_| Stopping)
}
