//! The listening sockets of the manager's API. They stay open when a standby becomes the leader.

use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::path::Path;

use coordinatool_ha_api::ids::ManagerRun;
use coordinatool_ha_core::election::Member;
use coordinatool_http::local_socket;
use coordinatool_system::service::Failure;
use coordinatool_tls::pki::Paths;

use super::options::HaOptions;

/// The bound sockets: the Unix socket, and optionally the TLS port and the metrics port.
#[derive(Debug)]
pub(super) struct Listeners {
    local: UnixListener,
    remote: Option<coordinatool_http::remote::Listener>,
    metrics: Option<TcpListener>,
}

impl Listeners {
    /// Binds the configured sockets. Must be called inside a Tokio runtime.
    pub(crate) fn bind(options: &HaOptions) -> Result<Self, Failure> {
        Ok(Self {
            metrics: options.metrics_listen.as_deref().map(bind_metrics).transpose()?,
            remote: options.api_listen.as_deref().map(|address| bind_remote(address, options)).transpose()?,
            local: bind_local(&options.socket)?,
        })
    }

    /// Duplicates the sockets for the tasks that serve them.
    pub(crate) fn sockets(&self) -> io::Result<crate::api::Sockets> {
        let metrics =
            self.metrics.as_ref().map(|socket| tokio::net::TcpListener::from_std(socket.try_clone()?));
        Ok(crate::api::Sockets {
            local: tokio::net::UnixListener::from_std(self.local.try_clone()?)?,
            remote: self.remote.as_ref().map(coordinatool_http::remote::Listener::try_clone).transpose()?,
            metrics: metrics.transpose()?,
        })
    }

    /// Returns this manager's election entry, with the address at which other managers reach its API.
    pub(crate) fn member(&self, run: ManagerRun, options: &HaOptions) -> Member {
        let host = options.advertise.clone().unwrap_or_else(coordinatool_system::hostname);
        let address = self.api_address(&host, options);
        Member { run, host, address }
    }

    fn api_address(&self, host: &str, options: &HaOptions) -> Option<String> {
        // Without certificates there is no TLS port, so the managers of a test use each other's Unix sockets.
        if options.insecure_loopback {
            return std::path::absolute(&options.socket).ok().map(|path| path.display().to_string());
        }

        let Some(bound) = self.remote.as_ref().and_then(coordinatool_http::remote::Listener::address) else {
            tracing::warn!(
                "--api-listen is not set, so standby managers cannot forward commands to this manager"
            );
            return None;
        };

        // `SocketAddr` adds the brackets that an IPv6 address needs.
        Some(match host.parse() {
            Ok(ip) => SocketAddr::new(ip, bound.port()).to_string(),
            Err(_) => format!("{host}:{}", bound.port()),
        })
    }
}

fn bind_metrics(address: &str) -> Result<TcpListener, Failure> {
    coordinatool_http::serve::bind_tcp(address)
        .map_err(|error| format!("cannot listen on {address}: {error} (--metrics-listen)").into())
}

fn bind_local(socket: &Path) -> Result<UnixListener, Failure> {
    local_socket::bind(socket, None).and_then(tokio::net::UnixListener::into_std).map_err(|error| {
        let text = format!("cannot listen on {}: {error} (--socket)", socket.display());
        match error.kind() {
            io::ErrorKind::AddrInUse => {
                Failure::System(format!("{}: another manager listens on it (--socket)", socket.display()))
            }
            io::ErrorKind::AlreadyExists => Failure::User(vec![text]),
            _ => Failure::System(text),
        }
    })
}

/// Binds the TLS port with the separate certificate `api`, because the manager's own certificate is valid
/// only for TLS clients.
fn bind_remote(address: &str, options: &HaOptions) -> Result<coordinatool_http::remote::Listener, Failure> {
    coordinatool_http::remote::Listener::bind(address, Paths::in_directory(&options.tls_dir, "api")).map_err(
        |error| {
            Failure::from(format!(
                "--api-listen {address}: {error} (to create the API's certificate, run `ctool cert issue \
                 api --role server --also HOST`)"
            ))
        },
    )
}
