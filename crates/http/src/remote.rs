//! The APIs over TCP, with mutual TLS.

use std::io;
use std::rc::Rc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use coordinatool_system::rate_limited_log::RateLimitedLog;
use coordinatool_tls::pki::{Endpoint, Paths, Peer, Role, Trust};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::spawn_local;

use super::caller::{Caller, refuse};
use super::envelope::Problem;
use super::grant::Grant;
use super::serve::{bind_tcp, clients, serve_stream};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after each accepted connection. Without it, the TLS handshakes of unauthenticated peers could
/// use so much CPU time that the HA manager would process heartbeats late.
const ACCEPT_DELAY: Duration = Duration::from_millis(5);

/// Decides what the holder of a certificate may do. It is called for each request, so that a reload also
/// applies to open connections.
pub trait Rules: Clone + Send + Sync + 'static {
    /// Returns the decision for one request of `peer`.
    fn decide(&self, peer: &Peer) -> impl Future<Output = Decision> + Send;
}

/// The decision of [`Rules`] about a certificate.
#[derive(Debug)]
pub enum Decision {
    /// The request is checked against this grant.
    Grant(Grant),
    /// The request is refused with 403, for this reason.
    Refuse(String),
    /// Any valid certificate may make the request. Use this only if the routes change nothing and reveal
    /// nothing.
    Public,
    /// The rules cannot be read at the moment.
    Unavailable(Problem),
}

impl From<Result<Grant, String>> for Decision {
    fn from(grant: Result<Grant, String>) -> Self {
        grant.map_or_else(Self::Refuse, Self::Grant)
    }
}

/// A TCP port, and the server certificate that is presented on it.
#[derive(Debug)]
pub struct Listener {
    socket: std::net::TcpListener,
    endpoint: Endpoint,
}

impl Listener {
    /// Loads the certificate, which must have the role `server`, and binds the address.
    pub fn bind(address: &str, paths: Paths) -> io::Result<Self> {
        let endpoint = Endpoint::open(Role::Server, paths, Trust::default()).map_err(io::Error::other)?;
        endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(Self { socket: bind_tcp(address)?, endpoint })
    }

    /// Returns a second handle to the same port.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { socket: self.socket.try_clone()?, endpoint: self.endpoint.clone() })
    }

    /// Returns the bound address.
    pub fn address(&self) -> Option<std::net::SocketAddr> {
        self.socket.local_addr().ok()
    }

    /// Serves requests for as long as the process runs.
    pub async fn serve<R: Rules>(self, router: Router, rules: R) {
        let socket = match TcpListener::from_std(self.socket) {
            Ok(socket) => socket,
            Err(error) => return tracing::error!("cannot serve the API over TLS: {error}"),
        };

        // Any host can cause a failed handshake, so the warnings have a rate limit.
        let warnings = Rc::new(RateLimitedLog::default());
        let serve_or_warn = |stream, from| {
            let serving = serve_client(stream, self.endpoint.clone(), router.clone(), rules.clone());
            let warnings = warnings.clone();
            async move {
                if let Err(error) = serving.await {
                    warnings.log(format_args!("the API refused a TLS connection from {from}: {error}"));
                }
            }
        };
        clients(socket).accept_delay(ACCEPT_DELAY).serve(spawn_local, serve_or_warn).await;
    }
}

/// Serves the requests of one connection. Fails only if the TLS handshake fails.
async fn serve_client<R: Rules>(
    stream: TcpStream,
    endpoint: Endpoint,
    router: Router,
    rules: R,
) -> io::Result<()> {
    let _ = stream.set_nodelay(true);
    let (stream, peer) = tokio::time::timeout(HANDSHAKE_TIMEOUT, endpoint.accept_any_role(stream)).await??;
    serve_stream(stream, router.layer(middleware::from_fn_with_state((rules, peer), authorize::<R>))).await;
    Ok(())
}

/// Middleware that applies the rules to a request, and passes the caller's role and name to the handler.
async fn authorize<R: Rules>(
    State((rules, peer)): State<(R, Peer)>,
    mut request: Request,
    next: Next,
) -> Response {
    if let Some(role) = peer.role {
        request.extensions_mut().insert(role);
    }

    let grant = match rules.decide(&peer).await {
        Decision::Grant(grant) => grant,
        Decision::Refuse(reason) => return log_and_refuse(&peer, request, reason).await,
        Decision::Public => return next.run(request).await,
        Decision::Unavailable(problem) => return problem.into_response(),
    };

    match grant.admit(&peer, request.method(), request.uri().path(), request.headers()) {
        Ok(name) => {
            request.extensions_mut().insert(ConnectInfo(Caller::named(name)));
            next.run(request).await
        }
        Err(refusal) => log_and_refuse(&peer, request, refusal.to_string()).await,
    }
}

async fn log_and_refuse(peer: &Peer, request: Request, reason: String) -> Response {
    let method = request.method();
    let path = request.uri().path();
    tracing::warn!(event = "request_refused", caller = %peer, %method, path, "request refused: {reason}");
    refuse(request, reason).await
}
