//! Connections of clients: so many at once, and none of them for ever without saying anything.

use std::io;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{ConnectInfo, Request};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::{Extension, Router};
use coordinatool_base::api_error::ErrorKind;
use coordinatool_system::accept::{Incoming, Listener};
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, UnixListener};

use super::caller::{self, Caller, Groups};
use super::envelope::{Problem, no_such_path};
use super::stall::Stalling;

/// Clients at once. Others wait until one of these is gone.
const MAX_CLIENTS: usize = 256;
/// Time for the head of a request, and between requests.
const HEAD: Duration = Duration::from_secs(10);
/// Time for a body.
const BODY: Duration = Duration::from_secs(10);
/// Largest body of a request, in bytes.
const MAX_BODY: usize = 64 * 1024;

/// Has the bodies of requests read, and found to be short, before anything else happens.
pub fn with_whole_bodies<S: Clone + Send + Sync + 'static>(router: Router<S>) -> Router<S> {
    router.layer(middleware::from_fn(with_whole_body))
}

/// The connections of one API socket. Each socket has its own limit.
pub(super) fn clients<L: Listener>(socket: L) -> Incoming<L> {
    Incoming::new(socket, "the API cannot accept a client").max_connections(MAX_CLIENTS)
}

/// Answers requests for as long as the process runs, those that the caller may make.
pub async fn serve(socket: UnixListener, router: Router, groups: Groups) {
    let router = router.layer(middleware::from_fn(caller::guard));
    let mut clients = clients(socket);
    loop {
        let (stream, _, slot) = clients.accept().await;
        let router = router.clone();
        tokio::task::spawn_local(async move {
            let caller = Caller::of(&stream, groups).await;
            answer(stream, router.layer(Extension(ConnectInfo(caller)))).await;
            drop(slot);
        });
    }
}

/// Binds a port for a runtime that may not be there yet.
pub fn bind_tcp(address: &str) -> io::Result<std::net::TcpListener> {
    let socket = std::net::TcpListener::bind(address)?;
    socket.set_nonblocking(true)?;
    Ok(socket)
}

/// Answers over TCP, without a caller: nothing that could change anything, or tells what files are called.
pub async fn metrics(socket: TcpListener, page: axum::routing::MethodRouter) {
    let router = with_whole_bodies(Router::new().route("/metrics", page).fallback(no_such_path));
    let mut clients = clients(socket);
    loop {
        let (stream, _, slot) = clients.accept().await;
        let router = router.clone();
        tokio::task::spawn_local(async move {
            answer(stream, router).await;
            drop(slot);
        });
    }
}

pub(super) async fn answer<S>(stream: S, router: Router)
where
    S: AsyncRead + AsyncWrite + Unpin + 'static,
{
    let mut server = http1::Builder::new();
    server.timer(TokioTimer::new()).header_read_timeout(HEAD);
    let connection =
        server.serve_connection(TokioIo::new(Stalling::new(stream)), TowerToHyperService::new(router));
    if let Err(error) = connection.await {
        tracing::debug!("a client of the API: {error}");
    }
}

/// Reads the body before anything else happens.
async fn with_whole_body(request: Request, next: Next) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let read = tokio::time::timeout(BODY, axum::body::to_bytes(body, MAX_BODY)).await;
    let late = |_| Problem::new(ErrorKind::RequestTimeout, format!("the body did not come within {BODY:?}"));
    let bytes = read.map_err(late)?.map_err(|_| {
        let error = format!("the body is longer than {MAX_BODY} bytes, or broken off");
        Problem::new(ErrorKind::BodyTooLarge, error)
    })?;
    Ok(next.run(Request::from_parts(head, Body::from(bytes))).await)
}
