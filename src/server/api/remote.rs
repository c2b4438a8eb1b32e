//! The APIs over TCP, with mutual TLS.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, Request, State};
use axum::middleware::{self, Next};
use axum::response::Response;
use tokio::net::TcpListener;
#[cfg(feature = "daemon")]
use {super::envelope::Problem, crate::server::ha::handle::Manager, axum::response::IntoResponse};

use super::caller::{Caller, refuse};

use super::grant::Grant;
use super::serve::{ClientSlots, answer, bind_tcp};

use crate::server::listener::RateLimitedLog;
use crate::server::security::Credentials;
use crate::tls::{Endpoint, Paths, Peer, Role, Trust};

/// Time for a handshake.
const HANDSHAKE: Duration = Duration::from_secs(5);
/// Between two connections: handshakes of strangers must leave the manager time for heartbeats.
const PAUSE: Duration = Duration::from_millis(5);

/// Who says what a certificate is good for. Asked for each request, so that a reload holds for open connections too.
#[derive(Debug, Clone)]
pub(crate) enum Rules {
    #[cfg(feature = "daemon")]
    Manager(Manager),
    /// Whoever has a certificate is told where the leader is, and nothing else.
    Standby,
    /// With the name of the file system.
    Daemon(Credentials, Arc<str>),
}

/// A port, and the certificate that is shown there.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: std::net::TcpListener,
    endpoint: Endpoint,
}

impl Listener {
    /// Reads the certificate, which must be a server's, and binds the address.
    pub(crate) fn bind(address: &str, paths: Paths) -> io::Result<Self> {
        let endpoint = Endpoint::open(Role::Server, paths, Trust::default()).map_err(io::Error::other)?;
        endpoint.warnings().iter().for_each(|warning| tracing::warn!("{warning}"));
        Ok(Self { socket: bind_tcp(address)?, endpoint })
    }

    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Ok(Self { socket: self.socket.try_clone()?, endpoint: self.endpoint.clone() })
    }

    pub(crate) fn address(&self) -> Option<std::net::SocketAddr> {
        self.socket.local_addr().ok()
    }

    /// Answers requests for as long as the process runs.
    pub(crate) async fn serve(self, router: Router, rules: Rules) {
        let socket = match TcpListener::from_std(self.socket) {
            Ok(socket) => socket,
            Err(error) => return tracing::error!("the API cannot be served over TLS: {error}"),
        };
        let (slots, warnings) = (ClientSlots::new(), Rc::new(RateLimitedLog::default()));
        while let Some((stream, slot)) = slots.next(|| socket.accept()).await {
            let (router, rules, endpoint, warnings) =
                (router.clone(), rules.clone(), self.endpoint.clone(), warnings.clone());
            tokio::task::spawn_local(async move {
                let from = stream.peer_addr().map(|address| address.to_string()).unwrap_or_default();
                let _ = stream.set_nodelay(true);
                let shaken = tokio::time::timeout(HANDSHAKE, endpoint.accept_any_role(stream)).await;
                match shaken.unwrap_or_else(|late| Err(late.into())) {
                    Ok((stream, peer)) => {
                        answer(stream, router.layer(middleware::from_fn_with_state((rules, peer), guard)))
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

async fn guard(State((rules, peer)): State<(Rules, Peer)>, mut request: Request, next: Next) -> Response {
    let grant = match rules {
        Rules::Standby => return next.run(request).await,
        Rules::Daemon(credentials, fsname) => Grant::of_daemon(&peer, &credentials.policy(), &fsname),
        #[cfg(feature = "daemon")]
        Rules::Manager(manager) => match manager.config().await {
            Ok(config) => Grant::of_manager(&peer, &config.settings),
            Err(stopping) => return Problem::from(stopping).into_response(),
        },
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
