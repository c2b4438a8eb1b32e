//! HTTP: what was read last, at once.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_base::prometheus;
use coordinatool_system::accept;
use coordinatool_tls::pki::{Endpoint, Role};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use crate::metrics::{Family, Metrics, merge};
use crate::reader::Readings;

/// Clients at once. Others wait.
const MAX_CLIENTS: usize = 64;
/// Time for the head of a request, and between requests.
const HEAD: Duration = Duration::from_secs(30);

static AGE: Family =
    Family::gauge("coordinatool_observer_age_seconds", "How old the figures of a source are, in seconds");
static READING: Family = Family::gauge(
    "coordinatool_observer_reading_seconds",
    "For how long a process has been waiting for a source, in seconds",
);
static FAILING: Family = Family::gauge(
    "coordinatool_observer_failing",
    "1 if the last reading of a source failed wholly or in part, else 0",
);

/// Answers for as long as the process runs.
pub async fn serve(listener: TcpListener, tls: Option<Endpoint>, readings: Readings) {
    let mut incoming = accept::Incoming::new(listener, "cannot accept a client").max_connections(MAX_CLIENTS);
    loop {
        let (stream, _, slot) = incoming.accept().await;
        let tls = tls.clone();
        let readings = readings.clone();
        tokio::spawn(async move {
            if let Err(error) = admit(stream, tls, &readings).await {
                tracing::debug!("a client: {error}");
            }
            drop(slot);
        });
    }
}

async fn admit(stream: TcpStream, tls: Option<Endpoint>, readings: &Readings) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return converse(stream, readings).await };
    let (stream, peer) = tokio::time::timeout(HEAD, tls.accept_any_role(stream)).await??;
    if !matches!(peer.role, Some(Role::Web | Role::ReadOnly | Role::Admin)) {
        tracing::warn!("the certificate of {peer} has none of the roles web, read_only and admin");
        return Ok(());
    }
    converse(stream, readings).await
}

async fn converse(stream: impl AsyncRead + AsyncWrite + Unpin, readings: &Readings) -> io::Result<()> {
    let answer = service_fn(|request: Request<Incoming>| {
        let response = answer(&request, readings);
        async { Ok::<_, Infallible>(response) }
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD);
    server.serve_connection(TokioIo::new(stream), answer).await.map_err(io::Error::other)
}

fn answer<B>(request: &Request<B>, readings: &Readings) -> Response<Full<Bytes>> {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return plain(StatusCode::METHOD_NOT_ALLOWED, "There is nothing to change here: GET only.\n".into());
    }
    match request.uri().path() {
        "/metrics" => response(StatusCode::OK, prometheus::CONTENT_TYPE, metrics(readings)),
        "/api/v1/observer" => response(StatusCode::OK, "application/json", facts(readings)),
        "/" => plain(StatusCode::OK, "/metrics\n/api/v1/observer\n".into()),
        _ => plain(StatusCode::NOT_FOUND, "There are /metrics and /api/v1/observer.\n".into()),
    }
}

fn plain(code: StatusCode, text: String) -> Response<Full<Bytes>> {
    response(code, "text/plain; charset=utf-8", text)
}

fn response(code: StatusCode, kind: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// What is fresh of all sources, and how old it is.
fn metrics(readings: &Readings) -> String {
    let now = Instant::now();
    let mut ours = Metrics::default();
    let all = readings.with_plugins();
    for (source, state) in &all {
        let labels = [("source", &*source.name())];
        let since = |then: Instant| now.duration_since(then).as_secs();
        if let Some(found) = &state.found {
            ours.add(&AGE, &labels, since(found.since));
        }
        ours.add(&READING, &labels, state.reading.map_or(0, since));
        ours.add(&FAILING, &labels, state.is_failing().into());
    }
    let fresh = all.iter().filter_map(|(source, state)| state.fresh_for(source.period(), now));
    merge(fresh.map(|found| &*found.metrics)) + &ours.text()
}

/// `{"version": ..., "sources": {"targets": {"age_seconds": ..., "facts": ...}}}`; all facts, however old.
fn facts(readings: &Readings) -> String {
    let now = Instant::now();
    let sources = readings.with_plugins().into_iter().map(|(source, state)| {
        let found = state.found;
        let told = Told {
            age_seconds: found.as_ref().map(|found| now.duration_since(found.since).as_secs_f64()),
            uptime_ms: found.as_ref().map(|found| found.uptime.as_millis()),
            took_seconds: found.as_ref().map(|found| found.took.as_secs_f64()),
            reading_seconds: state.reading.map(|since| now.duration_since(since).as_secs_f64()),
            problem: state.problem,
            facts: found.map(|found| found.facts),
        };
        (source.name(), told)
    });
    let sources: BTreeMap<String, Told> = sources.collect();
    let all = All { version: env!("CARGO_PKG_VERSION"), sources };
    serde_json::to_string(&all).unwrap_or_default()
}

#[derive(Serialize)]
struct All {
    version: &'static str,
    sources: BTreeMap<String, Told>,
}

/// A source as JSON tells of it.
#[derive(Serialize)]
struct Told {
    /// How old the facts are.
    age_seconds: Option<f64>,
    /// When they were read, by a clock that nobody sets: rates follow from two of these.
    uptime_ms: Option<u128>,
    /// How long it took to read them.
    took_seconds: Option<f64>,
    /// For how long a process has been reading anew.
    reading_seconds: Option<f64>,
    /// Why the last process found nothing.
    problem: Option<String>,
    facts: Option<Arc<RawValue>>,
}
