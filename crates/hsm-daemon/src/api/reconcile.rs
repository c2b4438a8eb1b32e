//! Compares a listing of the MDTs' requests with the daemon's requests. The listing is uploaded, or comes
//! from the configured source.
//!
//! A *listing* is the text of `hsm/active_requests` or `hsm/actions`. A `Session` parses it into *steps*,
//! which are the parts in which the core receives it.

use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::{ConnectInfo, Query, State};
use axum::http::StatusCode;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::time::Wall;
use coordinatool_hsm_core::{Event, OperatorCommandId, OperatorReply};
use coordinatool_hsm_protocol::reconcile::{Listing, Reconcile};
use coordinatool_http::body;
use coordinatool_http::caller::Caller;
use coordinatool_http::envelope::{Problem, success};
use schemars::JsonSchema;
use serde::Deserialize;
use tokio_stream::StreamExt;

use super::{ApiResult, Context, Operator, invalid};
use crate::api::commands;
use crate::handle::{CoreHandle, Stopping};
use crate::reconcile::session::{Plan, Session};
use crate::reconcile::{AdoptionScope, Reconciler};

/// The upload is aborted if no data arrives for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of a listing, enough for ten million requests.
const MAX_LISTING_BYTES: u64 = 4 << 30;

/// Query parameters of `reconcile`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Parameters {
    /// Describes where the listing comes from.
    source: Option<String>,
    /// The listing covers all MDTs.
    all_mdts: bool,
    /// Which unknown requests may be adopted: `own`, `all` or `none`.
    adopt: Option<String>,
}

impl Parameters {
    fn into_plan(self, caller: &Caller) -> Result<Plan, Problem> {
        let scope = match self.adopt.as_deref() {
            None => None,
            Some("own") => Some(AdoptionScope::Own),
            Some("all") => Some(AdoptionScope::All),
            Some("none") => Some(AdoptionScope::None),
            Some(other) => {
                return Err(invalid(format!("adopt: invalid value {other:?}; expected own, all or none")));
            }
        };

        let source: String = self.source.unwrap_or_default().chars().take(100).collect();
        let source = if source.is_empty() { caller.to_string() } else { format!("{source}, {caller}") };
        Ok(Plan {
            source,
            all_mdts: self.all_mdts,
            scope,
            is_claim_period_over: true,
            has_active_requests: false,
        })
    }
}

/// Why an uploaded listing is incomplete.
#[derive(Debug, thiserror::Error)]
enum UploadError {
    #[error("the upload of the MDT listing was interrupted: {0}")]
    Interrupted(#[from] axum::Error),
    #[error("the upload of the MDT listing timed out: no data for {} s", IDLE_TIMEOUT.as_secs())]
    Idle,
    #[error("the MDT listing exceeds the limit of {MAX_LISTING_BYTES} bytes")]
    TooLong,
}

/// The body of a request, with a listing.
struct Upload {
    stream: BodyDataStream,
    received_bytes: u64,
}

impl Upload {
    /// Returns `None` at the end of the listing.
    async fn next_part(&mut self) -> Result<Option<Bytes>, UploadError> {
        let next =
            tokio::time::timeout(IDLE_TIMEOUT, self.stream.next()).await.map_err(|_| UploadError::Idle)?;
        let Some(part) = next.transpose()? else { return Ok(None) };

        self.received_bytes += part.len() as u64;
        if self.received_bytes > MAX_LISTING_BYTES {
            return Err(UploadError::TooLong);
        }
        Ok(Some(part))
    }
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct RunBody {
    /// Waits for the end of the reconciliation and responds with its report. By default, the response is sent
    /// at once.
    wait: bool,
}

/// `POST /api/v1/hsm/reconcile/run`: starts a reconciliation from the configured source. Responds at once, or
/// with the report if the body is `{"wait": true}`.
pub(super) async fn run((State(context), ConnectInfo(caller)): Operator, bytes: Bytes) -> ApiResult {
    let RunBody { wait } = body::parse(&bytes)?;
    let result = context.intake.request_run().map_err(|error| Problem::new(ErrorKind::Conflict, error))?;
    tracing::info!(event = "reconciliation_requested", "{caller} requested a reconciliation");
    if !wait {
        return Ok(success(StatusCode::ACCEPTED, ()));
    }
    match result.await.map_err(|_| Stopping)? {
        Ok(report) => Ok(success(StatusCode::OK, report)),
        Err(cause) => Err(Problem::new(ErrorKind::Internal, format!("cannot reconcile: {cause}"))),
    }
}

/// `POST /api/v1/hsm/reconcile?source=&all_mdts=&adopt=`: the body is the output of `lctl get_param
/// mdt.*.hsm.actions` (or `active_requests`). Responds after all differences have been checked with the MDTs.
pub(super) async fn reconcile(
    State(context): State<Context>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    Query(parameters): Query<Parameters>,
    body: Body,
) -> ApiResult {
    let plan = parameters.into_plan(&caller)?;
    let reconciler = context.intake.clone();
    let (listing, session) =
        tokio::task::spawn_blocking(move || Session::begin(&reconciler, plan)).await.map_err(internal)?;

    // Use a separate task, so that the reconciliation finishes even if the client disconnects.
    let upload = async move { process_upload(&context.core, &context.intake, session, listing, body).await };
    let reply = tokio::spawn(upload).await.map_err(internal)??;

    // This reply contains no ages, so the current time is not needed.
    commands::respond(reply, Wall(0))
}

fn internal(error: impl ToString) -> Problem {
    Problem::new(ErrorKind::Internal, error)
}

/// Streams an uploaded listing to the core, and waits for its report.
///
/// An upload that breaks off, stalls or is too long aborts the reconciliation; the result is then still `Ok`,
/// with the core's reply to the abort. A complete listing also updates the known MDT settings, and with them
/// the core's request timeout.
async fn process_upload(
    core: &CoreHandle,
    reconciler: &Reconciler,
    mut session: Session,
    listing: Listing,
    body: Body,
) -> Result<OperatorReply, Stopping> {
    let _postpones_periodic_listings = reconciler.start_upload();
    let (id, reply) = core.with(move |shell| shell.reconcile(listing)).await?;

    let mut upload = Upload { stream: body.into_data_stream(), received_bytes: 0 };
    let last_steps = loop {
        match upload.next_part().await {
            Ok(Some(part)) => send_steps(core, id, session.push(&part)).await?,
            Ok(None) => {
                let (steps, tunables) = session.end();
                if let Some(timeout) = reconciler.record_tunables(&tunables, session.registration_before) {
                    core.with(move |shell| shell.handle(Event::RequestTimeout(timeout))).await?;
                }
                break steps;
            }
            // A partial listing would make the requests that it lacks look completed or lost.
            Err(error) => break vec![Reconcile::Abort(error.to_string())],
        }
    };
    send_steps(core, id, last_steps).await?;

    let reply = reply.await.map_err(|_| Stopping)?;
    if let OperatorReply::Reconciled(report) = &reply {
        session.record_report(report);
    }
    Ok(reply)
}

async fn send_steps(core: &CoreHandle, id: OperatorCommandId, steps: Vec<Reconcile>) -> Result<(), Stopping> {
    for step in steps {
        core.with(move |shell| shell.reconcile_step(id, step)).await?;
    }
    Ok(())
}
