//! `GET /api/v1/hsm/requests`: streams all requests at the speed at which the client reads them.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::IntoResponse;
use coordinatool_hsm_core::listing::ListCursor;
use coordinatool_hsm_core::ops::{Request, STATES, Select};
use coordinatool_hsm_core::views;
use coordinatool_http::envelope::Problem;
use serde::Deserialize;
use tokio::sync::mpsc::{Sender, channel};
use tokio_stream::wrappers::ReceiverStream;

use super::{ApiResult, Context, invalid};

/// Number of requests fetched from the coordinator per step.
const REQUESTS_PER_STEP: usize = 512;
/// The response is aborted if the client reads nothing for this long.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Query parameters that filter requests, as in [`Select`]. In addition, `state` selects the requests that
/// are in the named state.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Parameters {
    fid: Option<String>,
    cookie: Option<String>,
    hint: Option<String>,
    user: Option<u32>,
    mover: Option<String>,
    archive_id: Option<u32>,
    action: Option<String>,
    running: Option<bool>,
    state: Option<String>,
    limit: Option<u64>,
}

impl Parameters {
    fn select(&self) -> Result<views::Select, Problem> {
        let select = Select {
            fids: Select::fids(self.fid.as_deref()).map_err(invalid)?,
            cookie: self.cookie.as_deref().map(str::parse).transpose().map_err(invalid)?,
            hint: self.hint.clone(),
            user: self.user,
            mover: self.mover.clone(),
            archive_id: self.archive_id,
            action: self.action.clone(),
            running: self.running,
            all: false,
        };
        select.to_core().map_err(invalid)
    }
}

/// `GET /api/v1/hsm/requests?...`: lists requests, unordered and each at most once, one per line inside the
/// response envelope.
pub(super) async fn requests(
    State(context): State<Context>,
    Query(parameters): Query<Parameters>,
) -> ApiResult {
    let select = parameters.select()?;
    if let Some(state) = parameters.state.as_deref()
        && !STATES.contains(&state)
    {
        return Err(invalid(format!(
            "state: invalid value {state:?}; expected one of {}",
            STATES.join(", ")
        )));
    }

    let (send, receive) = channel(2);
    tokio::spawn(async move {
        // If the client disconnects or the daemon stops, the response is truncated, which HTTP lets the
        // client detect.
        let _ = write_requests(&context, &select, parameters.state.as_deref(), parameters.limit, &send).await;
    });
    let body = Body::from_stream(ReceiverStream::new(receive));
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

type Chunk = Result<Bytes, std::io::Error>;

/// The response ends early.
struct Aborted;

async fn send(out: &Sender<Chunk>, chunk: Chunk) -> Result<(), Aborted> {
    match tokio::time::timeout(IDLE_TIMEOUT, out.send(chunk)).await {
        Ok(Ok(())) => Ok(()),
        Ok(Err(_)) | Err(_) => Err(Aborted),
    }
}

/// Writes the response envelope by hand, so that only one step's requests are in memory at a time.
///
/// `limit` counts the requests that match both `select` and `state`. Aborts in the middle of the JSON text if
/// the client disconnects or reads nothing for `IDLE_TIMEOUT`, or if the daemon stops.
async fn write_requests(
    context: &Context,
    select: &views::Select,
    state: Option<&str>,
    limit: Option<u64>,
    out: &Sender<Chunk>,
) -> Result<(), Aborted> {
    send(out, Ok(Bytes::from_static(b"{\"errors\": [], \"response\": ["))).await?;

    let mut remaining = limit.unwrap_or(u64::MAX);
    let mut cursor = Some(ListCursor::default());
    let mut separator = "\n";
    while remaining > 0
        && let Some(from) = cursor
    {
        let select = select.clone();
        let listed = context
            .core
            .query(move |core, now| (core.list_requests(from, &select, REQUESTS_PER_STEP), now.wall));
        let Ok((part, now)) = listed.await else {
            send(out, Err(std::io::Error::other("the daemon is stopping"))).await?;
            return Err(Aborted);
        };

        let mut text = Vec::new();
        for request in part.requests.iter().map(|request| Request::new(request, now)) {
            if remaining == 0 || state.is_some_and(|state| state != request.state) {
                continue;
            }
            remaining -= 1;
            text.extend_from_slice(separator.as_bytes());
            separator = ",\n";
            // Serialization only fails for maps with non-string keys, and a request has none.
            serde_json::to_writer(&mut text, &request).map_err(|_| Aborted)?;
        }

        if !text.is_empty() {
            send(out, Ok(Bytes::from(text))).await?;
        }
        cursor = part.next;
    }

    send(out, Ok(Bytes::from_static(b"\n], \"success\": true}"))).await
}
