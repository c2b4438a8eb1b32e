//! All the ways in: the plain port, the port for TLS, the socket of local administrators.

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
use super::tls_listener::{MOST, TlsListener};
use crate::config::Settings;
use crate::handover::Inherited;
use crate::listener;
use crate::listener::Acceptor;
use crate::security::local;

/// The options that say the same as `host` and `port`.
const HOST_AND_PORT: &str = ", or give -H and -p";

/// Why peers cannot be let in.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// An address to listen on.
    #[error("cannot listen on {host}:{port}: {source} (set `host` and `{key}`{option})")]
    Listen {
        /// As configured.
        host: String,
        /// As configured.
        port: String,
        /// The key of the port.
        key: &'static str,
        /// The option that says the same.
        option: &'static str,
        /// What the system said.
        source: io::Error,
    },
    /// A certificate or a key.
    #[error("TLS: {0}")]
    Credentials(#[from] FileError),
    /// The socket of local administrators.
    #[error("local_socket {}: {source}", path.display())]
    Local {
        /// Where.
        path: PathBuf,
        /// What is in the way.
        source: io::Error,
    },
}

/// Sockets that listen, and that nobody is accepted from yet.
#[derive(Debug)]
pub struct Listeners {
    plain: Option<std::net::TcpListener>,
    tls: Option<std::net::TcpListener>,
    local: Option<(tokio::net::UnixListener, Local)>,
    /// What peers are judged by.
    pub credentials: Credentials,
    handshake: Duration,
    files: usize,
}

/// Accepting ends when this is dropped.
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
    /// Reads certificates and keys, and listens wherever the configuration says. So many files may be open.
    ///
    /// # Errors
    /// Says what cannot be opened.
    pub fn bind(
        settings: &Settings,
        fsname: &str,
        files: usize,
        inherited: &mut Inherited,
    ) -> Result<Self, ListenError> {
        let security = &settings.security;
        let credentials = Credentials::open(security.sources(), security.policy.clone())?;
        for warning in credentials.warnings(SystemTime::now()) {
            tracing::warn!("TLS: {warning}");
        }
        let refused = |host: &str, port: &str, key, option, source| {
            let host = host.to_owned();
            let port = port.to_owned();
            ListenError::Listen { host, port, key, option, source }
        };
        let hosts = listener::hosts(&settings.host)
            .map_err(|error| refused(&settings.host, &settings.port, "port", HOST_AND_PORT, error))?;
        if hosts == config::THIS_HOST && settings.host != hosts {
            tracing::warn!(
                "nobody knows the name `{}`, the default of `host`: listening for this host only ({hosts}). For movers of other \
                 hosts set `host` to a name or address of this one, in {} here and there",
                settings.host,
                config::DEFAULT_PATH
            );
        }
        let mut listen = |port: &str, key, option, what| {
            listener::adopt_or_bind(inherited, &hosts, port, what)
                .map_err(|source| refused(&hosts, port, key, option, source))
        };
        let plain = if security.plain {
            Some(listen(&settings.port, "port", HOST_AND_PORT, "")?)
        } else {
            tracing::info!("no plain port: `plain off`");
            None
        };
        let tls =
            if security.tls { Some(listen(&security.tls_port, "tls_port", "", "for TLS ")?) } else { None };
        listener::close_others(inherited);
        let local = match security.local.place(fsname) {
            None => None,
            Some(path) => match Local::listen(&security.local, &path) {
                Ok((listener, local)) => {
                    tracing::info!("Listening on {} for local administrators", path.display());
                    Some((listener, local))
                }
                // Nobody asked for it, and nobody needs it.
                Err(error) if security.local == Default::default() => {
                    tracing::warn!(
                        "no socket for local administrators at {}: {error} ({})",
                        path.display(),
                        local_socket::advice(&error, fsname, "local_socket", "off")
                    );
                    None
                }
                Err(source) => return Err(ListenError::Local { path, source }),
            },
        };
        Ok(Self { plain, tls, local, credentials, handshake: settings.limits.handshake, files })
    }

    /// The sockets of ports, for the next run.
    ///
    /// # Errors
    /// As duplicating a descriptor.
    pub fn listeners(&self) -> io::Result<Vec<std::net::TcpListener>> {
        self.plain.iter().chain(&self.tls).map(std::net::TcpListener::try_clone).collect()
    }

    /// Where peers of other hosts come in.
    pub fn addresses(&self) -> String {
        let address =
            |listener: &std::net::TcpListener| listener.local_addr().ok().map(|address| address.to_string());
        let plain = self.plain.as_ref().and_then(address);
        let tls = self.tls.as_ref().and_then(address).map(|address| format!("{address} (TLS)"));
        plain.into_iter().chain(tls).collect::<Vec<_>>().join(" and ")
    }

    /// Who may do what on the plain port, and the key that says so; `None` without one.
    pub fn plain_rule(&self) -> Option<String> {
        let address = self.plain.as_ref()?.local_addr().ok()?;
        let here = address.ip().is_loopback();
        let who = if here { "every user of this host" } else { "everybody who reaches it" };
        let role = self.credentials.policy().plain;
        let rule = match role {
            Access::Admin => {
                "may do everything, lock the daemon and empty its queues too; `plain_role mover` leaves that to \
                              administrators"
            }
            Access::Mover => "may be a mover; the rest is for administrators",
            Access::ReadOnly => {
                "may look at the status; the rest is for movers and administrators with TLS, and for root here"
            }
        };
        Some(format!("port {} is plain (plain_role {role}): {who} {rule}", address.port()))
    }

    /// How many of the files that may be open are for handshakes, which are no connections yet.
    pub fn handshakes(&self) -> usize {
        if self.tls.is_some() { MOST.min(self.files / 4) } else { 0 }
    }

    /// Accepts peers from now on.
    ///
    /// # Errors
    /// As making a thread.
    pub fn open(self, acceptor: Acceptor) -> io::Result<Open> {
        let handshakes = self.handshakes();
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
        let tls_listener = match self.tls {
            None => None,
            Some(listener) => {
                let (tls_listener, arrivals) =
                    TlsListener::start(listener, self.credentials, self.handshake, handshakes)?;
                let acceptor = Rc::clone(&acceptor);
                let accept = async move { acceptor.arrivals(arrivals).await };
                tasks.push(tokio::task::spawn_local(accept).abort_handle());
                Some(tls_listener)
            }
        };
        let local = match self.local {
            None => None,
            Some((listener, local)) => {
                let gate = local.gate();
                let accept = async move {
                    local::accept(listener, gate, |stream, name| acceptor.local(stream, name)).await;
                };
                tasks.push(tokio::task::spawn_local(accept).abort_handle());
                Some(local)
            }
        };
        Ok(Open { tasks, _tls_listener: tls_listener, _local: local })
    }
}
