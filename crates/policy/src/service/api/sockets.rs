//! The sockets of the API, and the roles of their callers.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use axum::routing::get;
use coordinatool_base::config::Permission;
use coordinatool_http::caller::Groups;
use coordinatool_http::grant::{Grant, no_role};
use coordinatool_http::remote::{Decision, Listener, Rules};
use coordinatool_http::{local_socket, serve};
use coordinatool_policy_core::config::Config;
use coordinatool_tls::pki::{Peer, Role};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::spawn_local;

use super::{metrics, router};
use crate::coordinator::tls_paths;
use crate::service::engine::Engine;

/// Removes the Unix socket when it is dropped.
pub(crate) struct SocketFile(PathBuf);

impl Drop for SocketFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Binds all configured sockets, and serves them in local tasks.
pub(crate) fn start(engine: &Arc<Engine>) -> io::Result<SocketFile> {
    let config = engine.config();

    // On the Unix socket, the caller's groups decide its role.
    let groups = socket_groups(&config)?;
    let path = config.api_socket(engine.lustre.fsname());
    let socket =
        local_socket::bind_for_groups(&path, groups).map_err(cannot_listen("api_socket", path.display()))?;
    let remove_on_drop = SocketFile(path);
    spawn_local(serve::serve(UnixListener::from_std(socket)?, router(engine), groups));

    // On the TLS port, the caller's certificate decides.
    if let Some(address) = &config.api_listen {
        let paths = tls_paths(&config).map_err(io::Error::other)?;
        let listener = Listener::bind(address, paths).map_err(cannot_listen("api_listen", address))?;
        spawn_local(listener.serve(router(engine), CertificateRoles(Arc::clone(engine))));
    }

    // This port has no authentication, so it serves only the metrics.
    if let Some(address) = &config.metrics_listen {
        let socket = serve::bind_tcp(address).map_err(cannot_listen("metrics_listen", address))?;
        let page = get(metrics::metrics).with_state(Arc::clone(engine));
        spawn_local(serve::metrics(TcpListener::from_std(socket)?, page));
    }
    Ok(remove_on_drop)
}

fn socket_groups(config: &Config) -> io::Result<Groups> {
    let admin = config.api_group.as_ref().map(|name| local_socket::group("api_group", name));
    let admin = admin.transpose()?;
    let read_only = config.api_read_group.as_ref().map(|name| local_socket::group("api_read_group", name));
    Ok(Groups { admin, read_only: read_only.transpose()? })
}

fn cannot_listen(key: &str, address: impl std::fmt::Display) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot listen on {address} (`{key}`): {error}"))
}

#[derive(Clone)]
struct CertificateRoles(Arc<Engine>);

impl Rules for CertificateRoles {
    async fn decide(&self, peer: &Peer) -> Decision {
        let permission = match peer.role {
            Some(Role::Admin) => Permission::Administer,
            Some(Role::ReadOnly) => Permission::Read,
            Some(Role::Web) => self.0.config().web,
            _ => return Decision::Refuse(no_role(peer)),
        };
        Decision::Grant(Grant::new(permission, self.0.lustre.fsname()))
    }
}
