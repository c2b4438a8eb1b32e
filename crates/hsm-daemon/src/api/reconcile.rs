//! Compares a listing of the MDTs' requests with the daemon's requests. The listing is uploaded, or comes from the
//! configured source.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{ConnectInfo, Query, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::time::Wall;
use coordinatool_hsm_core::{Event, OperatorReply};
use coordinatool_hsm_protocol::reconcile::{Listing, Reconcile};
use coordinatool_http::body;
use coordinatool_http::caller::Caller;
use coordinatool_http::envelope::{Problem, good};
use serde::Deserialize;
use tokio_stream::StreamExt;

use super::{Answer, Context, Operator, invalid};
use crate::api::commands;
use crate::handle::{Loop, Stopping};
use crate::reconcile::session::{Plan, Session};
use crate::reconcile::{Intake, Whose};

/// The upload is aborted if no data arrives for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a listing, enough for ten million requests.
const MAX_LISTING_BYTES: u64 = 4 << 30;

/// Query parameters of `reconcile`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Wanted {
    /// Describes where the listing comes from.
    source: Option<String>,
    /// The listing covers all MDTs.
    all_mdts: bool,
    /// Which unknown requests may be adopted: `own`, `all` or `none`.
    adopt: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RunBody {
    wait: bool,
}

/// `POST /api/v1/hsm/reconcile/run`: starts a reconciliation from the configured source. Responds at once, or with the
/// report if the body is `{"wait": true}`.
pub async fn run((State(context), ConnectInfo(caller)): Operator, bytes: Bytes) -> Answer {
    let RunBody { wait } = body::parse(&bytes)?;
    let result = context.intake.request_run().map_err(|error| Problem::new(ErrorKind::Conflict, error))?;
    tracing::info!("{caller} requested a reconciliation");
    if !wait {
        return Ok(good(StatusCode::ACCEPTED, ()));
    }
    match result.await.map_err(|_| Stopping)? {
        Ok(report) => Ok(good(StatusCode::OK, report)),
        Err(cause) => Err(Problem::new(ErrorKind::Internal, format!("cannot reconcile: {cause}"))),
    }
}

/// `POST /api/v1/hsm/reconcile?source=&all_mdts=&adopt=`: the body is the output of `lctl get_param
/// mdt.*.hsm.actions` (or `active_requests`). Responds after all differences have been checked with the MDTs.
pub async fn reconcile(
    State(context): State<Context>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Query(wanted): Query<Wanted>,
    body: Body,
) -> Answer {
    let adopt_override = match wanted.adopt.as_deref() {
        None => None,
        Some("own") => Some(Whose::Own),
        Some("all") => Some(Whose::All),
        Some("none") => Some(Whose::None),
        Some(other) => {
            return Err(invalid(format!("adopt: invalid value {other:?}; expected own, all or none")));
        }
    };
    let source: String = wanted.source.unwrap_or_default().chars().take(100).collect();
    let learner = context.intake.clone();
    let source = if source.is_empty() { caller.to_string() } else { format!("{source}, {caller}") };
    let intake = context.intake.clone();
    let plan = Plan {
        source,
        all_mdts: wanted.all_mdts,
        whose: adopt_override,
        is_settled: true,
        has_active_requests: false,
    };
    let begin = move || Session::begin(&intake, plan);
    let internal = |error| Problem::new(ErrorKind::Internal, error);
    let (listing, session) = tokio::task::spawn_blocking(begin).await.map_err(internal)?;
    // Use a separate task, so that the reconciliation finishes even if the client disconnects.
    let task = tokio::spawn(async move { feed(&context.core, &learner, session, listing, body).await });
    let reply = task.await.map_err(internal)??;
    // This reply contains no ages, so the current time is not needed.
    commands::answer(reply, Wall(0))
}

async fn feed(
    core: &Loop,
    intake: &Intake,
    mut session: Session,
    listing: Listing,
    body: Body,
) -> Result<OperatorReply, Stopping> {
    let _upload = intake.start_upload();
    let (ask, reply) = core.with(move |shell| shell.reconcile(listing)).await?;
    let mut stream = body.into_data_stream();
    let mut length: u64 = 0;
    let step = |step| core.with(move |shell| shell.reconcile_step(ask, step));
    let broken = loop {
        let part = match tokio::time::timeout(IDLE_TIMEOUT, stream.next()).await {
            Ok(None) => break None,
            Ok(Some(Ok(part))) => part,
            Ok(Some(Err(error))) => {
                break Some(format!("the upload of the MDT listing was interrupted: {error}"));
            }
            Err(_) => {
                break Some(format!(
                    "the upload of the MDT listing timed out: no data for {} s",
                    IDLE_TIMEOUT.as_secs()
                ));
            }
        };
        length += part.len() as u64;
        if length > MAX_LISTING_BYTES {
            break Some(format!("the MDT listing exceeds the limit of {MAX_LISTING_BYTES} bytes"));
        }
        for next in session.push(&part) {
            step(next).await?;
        }
    };
    if let Some(why) = broken {
        step(Reconcile::Abort(why)).await?;
    } else {
        let (last, tunables) = session.end();
        if let Some(timeout) = intake.learn(&tunables) {
            core.with(move |shell| shell.handle(Event::RequestTimeout(timeout))).await?;
        }
        for next in last {
            step(next).await?;
        }
    }
    let reply = reply.await.map_err(|_| Stopping)?;
    if let OperatorReply::Reconciled(report) = &reply {
        session.conclude(report);
    }
    Ok(reply)
}
