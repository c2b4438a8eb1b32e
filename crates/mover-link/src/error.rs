//! Why a connection to a coordinator cannot be made or has ended.

use std::io;

use coordinatool_base::config::THIS_HOST;
use coordinatool_base::error::Error;
use coordinatool_tls::mover::{FileError, explain};

/// Why a connection has failed or ended. The error's text becomes the reason in `Event::Disconnected`.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    #[error("the address to connect to is no longer among the coordinator's resolved addresses")]
    UnknownAddress,
    #[error(transparent)]
    InvalidServerName(Error),
    #[error("cannot load the TLS credentials: {0}")]
    Credentials(#[source] FileError),
    #[error(transparent)]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Listener(#[from] ListenerError),
    #[error("{}", explain(.0))]
    Tls(#[from] rustls::Error),
    #[error("the coordinator closed the connection")]
    Closed,
    #[error(
        "the coordinator closed the connection during the TLS handshake; either it is a standby, or this is \
         not its TLS port"
    )]
    ClosedDuringHandshake,
}

/// Why the process on a local port is not trusted as the coordinator.
#[derive(Debug, thiserror::Error)]
pub enum ListenerError {
    #[error("cannot read /proc/net/tcp: {0}")]
    Unknown(#[source] io::Error),
    #[error(
        "port {port} on this host belongs to the untrusted uid {uid}; if that user runs the coordinator, \
         set `host {THIS_HOST}`"
    )]
    Untrusted { port: u16, uid: u32 },
    #[error("no process is listening on local port {port} anymore")]
    Gone { port: u16 },
}

#[derive(Debug, thiserror::Error)]
pub enum TlsConfigError {
    #[error("invalid TLS configuration: {0}")]
    Settings(#[source] Error),
    #[error("invalid TLS configuration: {0}")]
    Files(#[from] FileError),
}
