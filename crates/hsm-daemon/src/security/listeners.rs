//! The listeners for movers and clients: the plain port, the TLS port and the local admin socket.

use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::{Duration, SystemTime};

use coordinatool_base::config;
use coordinatool_http::access::Access;
use coordinatool_http::local_socket;
use coordinatool_tls::mover::FileError;
use tokio::task::AbortHandle;

use super::credentials::Credentials;
use super::local::Local;
use super::tls_listener::{MAX_HANDSHAKES, TlsListener};
use crate::config::Settings;
use crate::handover::Inherited;
use crate::listener;
use crate::listener::Acceptor;
use crate::security::local;

/// Error message suffix that names the command line options for `host` and `port`.
const HOST_AND_PORT: &str = ", or give -H and -p";

/// An error from setting up the listeners.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// An address cannot be bound.
    #[error("cannot listen on {host}:{port}: {source} (set `host` and `{key}`{option})")]
    Listen {
        host: String,
        port: String,
        /// The configuration key that sets the port.
        key: &'static str,
        /// Message suffix that names the equivalent command line options, if any.
        option: &'static str,
        source: io::Error,
    },
    /// A certificate or key cannot be loaded.
    #[error("TLS: {0}")]
    Credentials(#[from] FileError),
    /// The local admin socket cannot be created.
    #[error("local_socket {}: {source}", path.display())]
    Local { path: PathBuf, source: io::Error },
}

impl ListenError {
    fn plain_port(host: &str, port: &str, source: io::Error) -> Self {
        Self::Listen {
            host: host.to_owned(),
            port: port.to_owned(),
            key: "port",
            option: HOST_AND_PORT,
            source,
        }
    }

    fn tls_port(host: &str, port: &str, source: io::Error) -> Self {
        Self::Listen { host: host.to_owned(), port: port.to_owned(), key: "tls_port", option: "", source }
    }
}

/// Sockets that are bound but not accepting connections yet.
#[derive(Debug)]
pub struct Listeners {
    plain: Option<std::net::TcpListener>,
    tls: Option<std::net::TcpListener>,
    local: Option<(tokio::net::UnixListener, Local)>,
    /// The credentials and access policy for peers.
    pub credentials: Credentials,
    handshake_timeout: Duration,
    peer_descriptors: usize,
}

/// The running listeners. Dropping this stops accepting connections.
#[derive(Debug)]
pub struct Open {
    tasks: Vec<AbortHandle>,
    _tls_listener: Option<TlsListener>,
    _local: Option<Local>,
}

impl Drop for Open {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl Listeners {
    /// Loads the certificates and keys, and binds all configured sockets. `peer_descriptors` is the number of
    /// file descriptors available for peers.
    ///
    /// # Errors
    /// Names the file or socket that cannot be opened.
    pub fn bind(
        settings: &Settings,
        fsname: &str,
        peer_descriptors: usize,
        inherited: &mut Inherited,
    ) -> Result<Self, ListenError> {
        let security = &settings.security;
        let credentials = Credentials::open(security.sources(), security.policy.clone())?;
        credentials.set_daemon_hosts(&settings.host);
        for warning in credentials.warnings(SystemTime::now()) {
            tracing::warn!("TLS: {warning}");
        }

        let hosts = listen_hosts(settings)?;
        let plain = if security.plain {
            let listener = listener::adopt_or_bind(inherited, &hosts, &settings.port, "");
            Some(listener.map_err(|source| ListenError::plain_port(&hosts, &settings.port, source))?)
        } else {
            tracing::info!("the plain port is disabled (`plain off`)");
            None
        };
        let tls = if security.tls {
            let listener = listener::adopt_or_bind(inherited, &hosts, &security.tls_port, "for TLS ");
            Some(listener.map_err(|source| ListenError::tls_port(&hosts, &security.tls_port, source))?)
        } else {
            None
        };
        // The remaining sockets of the previous run match no configured address.
        listener::close_others(inherited);

        // A standby has no local socket, so that commands on its host use the ports, which lead to the active
        // daemon.
        let local = if settings.failover.enabled { None } else { bind_local(settings, fsname)? };
        Ok(Self {
            plain,
            tls,
            local,
            credentials,
            handshake_timeout: settings.limits.handshake,
            peer_descriptors,
        })
    }

    /// Returns the listeners for one term. The ports stay bound after the term has ended.
    pub(crate) fn for_term(&mut self, settings: &Settings, fsname: &str) -> io::Result<Self> {
        let local = if settings.failover.enabled {
            bind_local(settings, fsname).map_err(io::Error::other)?
        } else {
            self.local.take()
        };
        Ok(Self {
            plain: self.plain.as_ref().map(std::net::TcpListener::try_clone).transpose()?,
            tls: self.tls.as_ref().map(std::net::TcpListener::try_clone).transpose()?,
            local,
            credentials: self.credentials.clone(),
            handshake_timeout: self.handshake_timeout,
            peer_descriptors: self.peer_descriptors,
        })
    }

    /// Returns the listeners of the plain port and of the TLS port.
    pub(crate) fn tcp(&self) -> (Option<&std::net::TcpListener>, Option<&std::net::TcpListener>) {
        (self.plain.as_ref(), self.tls.as_ref())
    }

    /// Duplicates the TCP listeners, so that they can be handed over to the next run.
    ///
    /// # Errors
    /// Fails if a descriptor cannot be duplicated.
    pub fn listeners(&self) -> io::Result<Vec<std::net::TcpListener>> {
        self.plain.iter().chain(&self.tls).map(std::net::TcpListener::try_clone).collect()
    }

    /// Formats the TCP listen addresses for the log.
    pub fn addresses(&self) -> String {
        let address =
            |listener: &std::net::TcpListener| listener.local_addr().ok().map(|address| address.to_string());
        let plain = self.plain.as_ref().and_then(address);
        let tls = self.tls.as_ref().and_then(address).map(|address| format!("{address} (TLS)"));
        plain.into_iter().chain(tls).collect::<Vec<_>>().join(" and ")
    }

    /// Returns a log message that describes the access granted on the plain port, or `None` if that port is
    /// disabled.
    pub fn plain_rule(&self) -> Option<String> {
        let address = self.plain.as_ref()?.local_addr().ok()?;
        let here = address.ip().is_loopback();
        let who = if here { "every user of this host" } else { "anyone who can connect to this port" };
        let role = self.credentials.policy().plain;
        let rule = match role {
            Access::Admin => {
                "has full access, including locking the daemon and emptying its queues; set \
                     `plain_role mover` to restrict that to administrators"
            }
            Access::Mover => "can act as a mover; other commands require an administrator",
            Access::ReadOnly => {
                "can query the status; other commands require a TLS connection as a mover or an \
                 administrator, or root on this host"
            }
        };
        Some(format!("port {} is unauthenticated (plain_role {role}): {who} {rule}", address.port()))
    }

    /// Returns the number of file descriptors reserved for TLS handshakes, which do not count as connections
    /// yet.
    pub fn handshakes(&self) -> usize {
        if self.tls.is_some() { MAX_HANDSHAKES.min(self.peer_descriptors / 4) } else { 0 }
    }

    /// Starts accepting connections, and passes each to `acceptor`. Dropping the result stops that.
    ///
    /// # Errors
    /// Fails if the TLS thread cannot be created or a socket cannot be registered with the runtime.
    pub fn open(self, acceptor: Acceptor) -> io::Result<Open> {
        let max_handshakes = self.handshakes();
        let acceptor = Rc::new(acceptor);
        let mut tasks = Vec::new();

        if let Some(plain) = self.plain {
            let listener = tokio::net::TcpListener::from_std(plain)?;
            let acceptor = Rc::clone(&acceptor);
            let accept = async move {
                listener::accept(listener, |stream, peer| acceptor.plain(stream, peer)).await;
            };
            tasks.push(tokio::task::spawn_local(accept).abort_handle());
        }

        // The handshakes run on their own thread, which passes on the authenticated connections.
        let tls_listener = match self.tls {
            None => None,
            Some(listener) => {
                let (tls_listener, arrivals) =
                    TlsListener::start(listener, self.credentials, self.handshake_timeout, max_handshakes)?;
                let acceptor = Rc::clone(&acceptor);
                let accept = async move { acceptor.arrivals(arrivals).await };
                tasks.push(tokio::task::spawn_local(accept).abort_handle());
                Some(tls_listener)
            }
        };

        let local = match self.local {
            None => None,
            Some((listener, local)) => {
                let permitted_users = local.gate();
                let accept = async move {
                    local::accept(listener, permitted_users, |stream, name| acceptor.local(stream, name))
                        .await;
                };
                tasks.push(tokio::task::spawn_local(accept).abort_handle());
                Some(local)
            }
        };
        Ok(Open { tasks, _tls_listener: tls_listener, _local: local })
    }
}

/// Returns the hosts to listen on, and warns if only this host will be able to connect.
fn listen_hosts(settings: &Settings) -> Result<String, ListenError> {
    let hosts = listener::hosts(&settings.host)
        .map_err(|source| ListenError::plain_port(&settings.host, &settings.port, source))?;

    if hosts == config::THIS_HOST && settings.host != hosts {
        tracing::warn!(
            "`{}`, the default of `host`, does not resolve; listening on {hosts}, which only this host can \
             reach. To serve movers on other hosts, set `host` to a name or address of this host. Do so in \
             {}, both here and on the movers",
            settings.host,
            coordinatool_config::DEFAULT_PATH
        );
    }
    Ok(hosts)
}

/// Binds the local admin socket, unless it is disabled.
fn bind_local(
    settings: &Settings,
    fsname: &str,
) -> Result<Option<(tokio::net::UnixListener, Local)>, ListenError> {
    let socket = &settings.security.local;
    let Some(path) = socket.place(fsname) else { return Ok(None) };

    match Local::listen(socket, &path) {
        Ok(bound) => {
            tracing::info!("Listening on {} for local administrators", path.display());
            Ok(Some(bound))
        }
        // The socket was not explicitly configured and is optional, so only warn.
        Err(error) if *socket == Default::default() => {
            tracing::warn!(
                "cannot create the local admin socket {}: {error}; continuing without it ({})",
                path.display(),
                local_socket::advice(&error, fsname, "local_socket", "off")
            );
            Ok(None)
        }
        Err(source) => Err(ListenError::Local { path, source }),
    }
}
