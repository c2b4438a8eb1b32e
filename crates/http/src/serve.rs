//! Serves HTTP connections, with a limit on their number and timeouts for idle clients.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::{Extension, Router};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_system::accept::{Incoming, Listener};
use coordinatool_system::write_timeout::WriteTimeout;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::spawn_local;

use super::caller::{self, Caller, Groups};
use super::envelope::{Problem, no_such_path};

/// The maximum number of concurrent clients. Further clients wait until one disconnects.
const MAX_CLIENTS: usize = 256;
/// The timeout for the headers of a request, which includes the idle time between requests.
const HEADER_TIMEOUT: Duration = Duration::from_secs(10);
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const MAX_BODY_BYTES: usize = 64 * 1024;

/// Adds middleware that reads the whole request body, and enforces its size limit, before the handler runs.
pub fn with_whole_bodies<S: Clone + Send + Sync + 'static>(router: Router<S>) -> Router<S> {
    router.layer(middleware::from_fn(with_whole_body))
}

/// Returns the incoming connections of one API socket. Each socket has its own limit.
pub(super) fn clients<L: Listener>(socket: L) -> Incoming<L> {
    Incoming::new(socket, "the API cannot accept a client").max_connections(MAX_CLIENTS)
}

/// Serves requests on a Unix socket for as long as the process runs, checking each caller's role.
pub async fn serve(socket: UnixListener, router: Router, groups: Groups) {
    let router = router.layer(middleware::from_fn(caller::guard));
    let serve_client = |stream, _| {
        let router = router.clone();
        async move {
            let caller = Caller::of(&stream, groups).await;
            serve_stream(stream, router.layer(Extension(ConnectInfo(caller)))).await;
        }
    };
    clients(socket).serve(spawn_local, serve_client).await;
}

/// Binds a non-blocking TCP port. This works before a Tokio runtime exists.
pub fn bind_tcp(address: &str) -> io::Result<std::net::TcpListener> {
    let socket = std::net::TcpListener::bind(address)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Serves only `/metrics` over TCP, without authentication. That route changes nothing and reveals no file
/// names.
pub async fn metrics(socket: TcpListener, page: axum::routing::MethodRouter) {
    let router = with_whole_bodies(Router::new().route("/metrics", page).fallback(no_such_path));
    clients(socket).serve(spawn_local, |stream, _| serve_stream(stream, router.clone())).await;
}

pub(super) async fn serve_stream<S>(stream: S, router: Router)
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEADER_TIMEOUT);
    let connection =
        server.serve_connection(TokioIo::new(WriteTimeout::new(stream)), TowerToHyperService::new(router));
    if let Err(error) = connection.await {
        tracing::debug!("an API connection failed: {error}");
    }
}

/// Reads the whole request body before the handler runs.
async fn with_whole_body(request: Request, next: Next) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    match tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, MAX_BODY_BYTES)).await {
        Ok(Ok(bytes)) => Ok(next.run(Request::from_parts(head, Body::from(bytes))).await),
        Ok(Err(_)) => {
            let error = format!("the request body is longer than {MAX_BODY_BYTES} bytes, or is incomplete");
            Err(Problem::new(ErrorKind::BodyTooLarge, error))
        }
        Err(_) => {
            let error = format!("the request body did not arrive within {BODY_TIMEOUT:?}");
            Err(Problem::new(ErrorKind::RequestTimeout, error))
        }
    }
}
