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
use tokio::net::TcpListener;

use super::caller::{Caller, refuse};
use super::envelope::Problem;
use super::grant::Grant;
use super::serve::{answer, bind_tcp, clients};

/// Time for a handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Between two connections: handshakes of strangers must leave the manager time for heartbeats.
const PAUSE: Duration = Duration::from_millis(5);

/// Decides what the holder of a certificate may do. It is called for each request, so that a reload also applies to open
/// connections.
pub trait Rules: Clone + Send + Sync + 'static {
    /// The decision for one request of `peer`.
    fn decide(&self, peer: &Peer) -> impl Future<Output = Decision> + Send;
}

/// What [`Rules`] decide about a certificate.
#[derive(Debug)]
pub enum Decision {
    /// The request is checked against this grant.
    Grant(Grant),
    /// The request is refused with 403, for this reason.
    Refuse(String),
    /// The routes change nothing and reveal nothing, so any valid certificate may use them.
    Public,
    /// The rules cannot be read at the moment.
    Unavailable(Problem),
}

impl From<Result<Grant, String>> for Decision {
    fn from(grant: Result<Grant, String>) -> Self {
        grant.map_or_else(Self::Refuse, Self::Grant)
    }
}

/// A port, and the certificate that is shown there.
#[derive(Debug)]
pub struct Listener {
    socket: std::net::TcpListener,
    endpoint: Endpoint,
}

impl Listener {
    /// Reads the certificate, which must be a server's, and binds the address.
    pub fn bind(address: &str, paths: Paths) -> io::Result<Self> {
        let endpoint = Endpoint::open(Role::Server, paths, Trust::default()).map_err(io::Error::other)?;
        endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(Self { socket: bind_tcp(address)?, endpoint })
    }

    /// A second handle to the same port.
    pub fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { socket: self.socket.try_clone()?, endpoint: self.endpoint.clone() })
    }

    /// The address that the port is bound to.
    pub fn address(&self) -> Option<std::net::SocketAddr> {
        self.socket.local_addr().ok()
    }

    /// Answers requests for as long as the process runs.
    pub async fn serve<R: Rules>(self, router: Router, rules: R) {
        let socket = match TcpListener::from_std(self.socket) {
            Ok(socket) => socket,
            Err(error) => return tracing::error!("the API cannot be served over TLS: {error}"),
        };
        let warnings = Rc::new(RateLimitedLog::default());
        let mut clients = clients(socket);
        loop {
            let (stream, from, slot) = clients.accept().await;
            let router = router.clone();
            let rules = rules.clone();
            let endpoint = self.endpoint.clone();
            let warnings = warnings.clone();
            tokio::task::spawn_local(async move {
                let _ = stream.set_nodelay(true);
                let shaken = tokio::time::timeout(HANDSHAKE, endpoint.accept_any_role(stream)).await;
                match shaken.unwrap_or_else(|late| Err(late.into())) {
                    Ok((stream, peer)) => {
                        answer(
                            stream,
                            router.layer(middleware::from_fn_with_state((rules, peer), guard::<R>)),
                        )
                        .await
                    }
                    Err(error) => warnings.log(format_args!("the API refuses {from}: {error}")),
                }
                drop(slot);
            });
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn guard<R: Rules>(
    State((rules, peer)): State<(R, Peer)>,
    mut request: Request,
    next: Next,
) -> Response {
    let grant = match rules.decide(&peer).await {
        Decision::Grant(grant) => Ok(grant),
        Decision::Refuse(why) => Err(why),
        Decision::Public => return next.run(request).await,
        Decision::Unavailable(problem) => return problem.into_response(),
    };
    match grant
        .and_then(|grant| grant.admit(&peer, request.method(), request.uri().path(), request.headers()))
    {
        Ok(name) => {
            request.extensions_mut().insert(ConnectInfo(Caller::named(name)));
            next.run(request).await
        }
        Err(why) => {
            tracing::warn!(caller = %peer, method = %request.method(), path = request.uri().path(), "refused: {why}");
            refuse(request, why).await
        }
    }
}
