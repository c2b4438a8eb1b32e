//! The HTTP server. It serves metrics from the latest stored readings and never waits for a source.

use std::io;
use std::time::{Duration, Instant};

use coordinatool_base::prometheus;
use coordinatool_observer_api::logs::PATH as LOGS_PATH;
use coordinatool_observer_api::report;
use coordinatool_observer_api::report::{ObserverReport, SourceReport};
use coordinatool_system::accept;
use coordinatool_system::write_timeout::WriteTimeout;
use coordinatool_tls::pki::{Endpoint, Role};
use http_body_util::{Either, Full};
use hyper::body::{Bytes, Incoming};
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, Version};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};

use crate::hsm_stream::{self, HsmStreams, ListingBody, StreamError};
use crate::logs::{Cursor, Logs};
use crate::metrics::{Family, Metrics, merge};
use crate::options::{LogAccess, Options};
use crate::reader::Readings;

/// Maximum number of concurrent connections. Further clients wait.
const MAX_CLIENTS: usize = 64;
/// Timeout for the TLS handshake, for the request headers and for an idle connection.
const HEADER_TIMEOUT: Duration = Duration::from_secs(30);
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

static AGE: Family = Family::gauge(
    "coordinatool_observer_age_seconds",
    "Age of the last successful reading of a source, in seconds",
);
static READING: Family = Family::gauge(
    "coordinatool_observer_reading_seconds",
    "Time for which the current reading of a source has been running, in seconds; 0 between readings",
);
static FAILING: Family = Family::gauge(
    "coordinatool_observer_failing",
    "1 if the last reading of a source failed completely or in part, otherwise 0",
);

/// The data that clients can request.
#[derive(Clone)]
struct Content {
    readings: Readings,
    hsm: HsmStreams,
    logs: LogService,
}

/// The logs, and the rule for who may read them.
#[derive(Debug, Clone)]
pub struct LogService {
    access: LogAccess,
    /// `None` with `--logs off`.
    logs: Option<Logs>,
}

impl LogService {
    /// Starts reading the journal even if no client may read its lines, because it also feeds the `kernel`
    /// source in `readings`.
    pub fn start(options: &Options, readings: &Readings) -> Self {
        let logs = if options.logs == LogAccess::Off { None } else { Some(Logs::start(&options.root)) };
        if let Some(logs) = &logs {
            tokio::spawn(logs.clone().report_faults_forever(readings.clone()));
        }
        Self { access: options.logs, logs }
    }

    async fn respond(&self, query: Option<&str>, role: Option<Role>) -> Response<Full<Bytes>> {
        let logs = match &self.logs {
            Some(logs) if may_read_logs(self.access, role) => logs,
            _ => return json_error(StatusCode::FORBIDDEN, why_logs_are_forbidden(self.access, role)),
        };

        let cursor = query.and_then(|query| Cursor::parse(query.strip_prefix("after=")?));
        if query.is_some() && cursor.is_none() {
            let text = "the query must be after=CURSOR, where CURSOR is the cursor from an earlier response";
            return json_error(StatusCode::BAD_REQUEST, text);
        }
        response(StatusCode::OK, "application/json", logs.json_after(cursor).await)
    }
}

/// `role` is `None` on a connection without TLS.
fn may_read_logs(access: LogAccess, role: Option<Role>) -> bool {
    match access {
        LogAccess::Certificate => matches!(role, Some(Role::Web | Role::Admin)),
        LogAccess::Public => matches!(role, None | Some(Role::Web | Role::Admin | Role::ReadOnly)),
        LogAccess::Off => false,
    }
}

fn why_logs_are_forbidden(access: LogAccess, role: Option<Role>) -> &'static str {
    match (access, role) {
        (LogAccess::Off, _) => "the observer runs with --logs off",
        (_, Some(_)) => "the logs require a certificate with the role web or admin",
        (_, None) => {
            "the observer does not serve logs without authentication; start it with --certificate, or on a \
             trusted network with --logs public"
        }
    }
}

/// Which URL paths a client may request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Access {
    Metrics,
    /// Reading an HSM list puts load on the MDT and reveals the users' requests, so it needs a certificate.
    HsmLists,
    All,
}

impl Access {
    fn of(role: Option<Role>) -> Option<Self> {
        match role? {
            Role::Web | Role::ReadOnly => Some(Self::Metrics),
            Role::Server => Some(Self::HsmLists),
            Role::Admin => Some(Self::All),
            Role::Agent | Role::Manager | Role::Mover => None,
        }
    }
}

/// Accepts and serves connections until the process exits.
pub async fn serve(
    listener: TcpListener,
    tls: Option<Endpoint>,
    readings: Readings,
    hsm: HsmStreams,
    logs: LogService,
) {
    let content = Content { readings, hsm, logs };
    let serve_or_log = |stream, _| {
        let tls = tls.clone();
        let content = content.clone();
        async move {
            if let Err(error) = serve_client(stream, tls, &content).await {
                tracing::debug!("client connection failed: {error}");
            }
        }
    };
    let incoming = accept::Incoming::new(listener, "cannot accept a client").max_connections(MAX_CLIENTS);
    incoming.serve(tokio::spawn, serve_or_log).await;
}

async fn serve_client(stream: TcpStream, tls: Option<Endpoint>, content: &Content) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let Some(tls) = tls else { return serve_http(stream, Access::Metrics, None, content).await };
    let (stream, peer) = tokio::time::timeout(HEADER_TIMEOUT, tls.accept_any_role(stream)).await??;
    let Some(access) = Access::of(peer.role) else {
        tracing::warn!(
            "rejected the connection: the certificate of {peer} has none of the roles web, viewer, server \
             and admin"
        );
        return Ok(());
    };
    serve_http(stream, access, peer.role, content).await
}

async fn serve_http(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    access: Access,
    role: Option<Role>,
    content: &Content,
) -> io::Result<()> {
    let service = service_fn(|request: Request<Incoming>| async move {
        Ok::<_, !>(route(&request, access, role, content).await)
    });
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    let stream = TokioIo::new(WriteTimeout::new(stream));
    server.serve_connection(stream, service).await.map_err(io::Error::other)
}

/// Only the body of an HSM listing is streamed.
async fn route(
    request: &Request<Incoming>,
    access: Access,
    role: Option<Role>,
    content: &Content,
) -> Response<Either<Full<Bytes>, ListingBody>> {
    let path = request.uri().path();
    if path.starts_with(hsm_stream::PATH_PREFIX) {
        return match open_listing(request, access, &content.hsm).await {
            Ok(listing) => plain(StatusCode::OK, String::new()).map(|_| Either::Right(listing)),
            Err(error) => plain(error.status(), format!("{error}\n")).map(Either::Left),
        };
    }

    let response = if access == Access::HsmLists {
        let text = "Forbidden. A certificate with the role server may only read the HSM lists.\n";
        plain(StatusCode::FORBIDDEN, text.into())
    } else if path == LOGS_PATH && request.method() == Method::GET {
        content.logs.respond(request.uri().query(), role).await
    } else {
        respond(request, &content.readings)
    };
    response.map(Either::Left)
}

/// The reason why a request for an HSM listing is not served.
#[derive(Debug, thiserror::Error)]
enum ListingError {
    #[error(
        "Forbidden. The HSM lists require an observer with --certificate, and a client certificate with the \
         role server or admin."
    )]
    Forbidden,
    #[error("Method not allowed. Use GET.")]
    WrongMethod,
    #[error("Use HTTP/1.1. With HTTP/1.0, a truncated list would look complete.")]
    WrongVersion,
    #[error("Not found. The paths are /api/v1/hsm/FSNAME/ followed by settings, active_requests or actions.")]
    NotFound,
    #[error(transparent)]
    Unavailable(#[from] StreamError),
}

impl ListingError {
    fn status(&self) -> StatusCode {
        match self {
            Self::Forbidden => StatusCode::FORBIDDEN,
            Self::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
            Self::WrongVersion => StatusCode::HTTP_VERSION_NOT_SUPPORTED,
            Self::NotFound => StatusCode::NOT_FOUND,
            Self::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

async fn open_listing(
    request: &Request<Incoming>,
    access: Access,
    hsm: &HsmStreams,
) -> Result<ListingBody, ListingError> {
    if access == Access::Metrics {
        return Err(ListingError::Forbidden);
    }
    if request.method() != Method::GET {
        return Err(ListingError::WrongMethod);
    }
    if request.version() != Version::HTTP_11 {
        return Err(ListingError::WrongVersion);
    }

    let (fsname, list) = hsm_stream::parse_path(request.uri().path()).ok_or(ListingError::NotFound)?;
    Ok(hsm.open(fsname, list).await?)
}

fn respond<B>(request: &Request<B>, readings: &Readings) -> Response<Full<Bytes>> {
    if request.method() != Method::GET && request.method() != Method::HEAD {
        return plain(
            StatusCode::METHOD_NOT_ALLOWED,
            "Method not allowed. The observer is read-only; use GET or HEAD.\n".into(),
        );
    }
    match request.uri().path() {
        "/metrics" => response(StatusCode::OK, prometheus::CONTENT_TYPE, metrics(readings)),
        report::PATH => response(StatusCode::OK, "application/json", facts(readings)),
        "/" => plain(StatusCode::OK, "/metrics\n/api/v1/observer\n/api/v1/logs\n".into()),
        _ => plain(
            StatusCode::NOT_FOUND,
            "Not found. The available paths are /metrics, /api/v1/observer and /api/v1/logs.\n".into(),
        ),
    }
}

fn json_error(code: StatusCode, text: &str) -> Response<Full<Bytes>> {
    response(code, "application/json", serde_json::json!({"errors": [text]}).to_string())
}

fn plain(code: StatusCode, text: String) -> Response<Full<Bytes>> {
    response(code, PLAIN_TEXT, text)
}

fn response(code: StatusCode, kind: &'static str, text: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(text)));
    *response.status_mut() = code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(kind));
    response
}

/// Returns the body of `/metrics`: the metrics of all readings that are not stale, plus the age and status of
/// each source.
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

/// Returns the body of `/api/v1/observer`, including stale readings: `{"version": ..., "sources": {"targets":
/// {"age_seconds": ..., "facts": ...}}}`.
fn facts(readings: &Readings) -> String {
    let now = Instant::now();
    let sources = readings.with_plugins().into_iter().map(|(source, state)| {
        let found = state.found;
        let report = SourceReport {
            age_seconds: found.as_ref().map(|found| now.duration_since(found.since).as_secs_f64()),
            uptime_ms: found.as_ref().map(|found| found.uptime.as_millis().try_into().unwrap_or(u64::MAX)),
            took_seconds: found.as_ref().map(|found| found.took.as_secs_f64()),
            reading_seconds: state.reading.map(|since| now.duration_since(since).as_secs_f64()),
            problem: state.problem,
            facts: found.map(|found| found.facts),
        };
        (source.name(), report)
    });
    let all =
        ObserverReport { version: Some(env!("CARGO_PKG_VERSION").to_owned()), sources: sources.collect() };
    serde_json::to_string(&all).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_only_the_web_ui_and_administrators_get_the_logs() {
        for role in Role::ALL.map(Some).into_iter().chain([None]) {
            let is_trusted = [Some(Role::Web), Some(Role::Admin)].contains(&role);
            assert_eq!(may_read_logs(LogAccess::Certificate, role), is_trusted);
            assert!(!may_read_logs(LogAccess::Off, role));
        }
    }

    #[test]
    fn the_hsm_daemon_gets_only_the_hsm_lists() {
        let roles = |access| {
            Role::ALL.into_iter().filter(|role| Access::of(Some(*role)) == Some(access)).collect::<Vec<_>>()
        };
        assert_eq!(roles(Access::HsmLists), [Role::Server]);
        assert_eq!(roles(Access::All), [Role::Admin]);
        assert_eq!(roles(Access::Metrics), [Role::ReadOnly, Role::Web]);
        assert_eq!(Access::of(None), None);
    }
}
