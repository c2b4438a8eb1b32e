//! The reasons why a connection to redis cannot be opened.

use std::io;

use super::address::Address;
use super::error::{RedisError, is_refusal};
use super::tls::TlsFileError;

/// An error from connecting. The message names the cause and, if a setting can fix it, the configuration key.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The server is unreachable, or does not speak the redis protocol.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(
        "the server closed the connection without a reply, as a TLS port does; if the port uses TLS, set \
         `redis_tls on`"
    )]
    TlsExpected,
    #[error("the TLS handshake failed ({0}); if the port does not use TLS, remove the `redis_tls` settings")]
    TlsHandshake(io::Error),
    #[error(
        "the server's TLS certificate is not trusted ({0}); set `redis_tls_ca` to the CA that signed it, and \
         check that it is valid for the server's name or address"
    )]
    ServerCertificate(rustls::Error),
    #[error(
        "the server ended the TLS connection ({0}); if it requires a client certificate, set \
         `redis_tls_cert` and `redis_tls_key` to one that its CA has signed"
    )]
    ClientCertificate(io::Error),
    #[error("TLS is not available on a Unix socket; remove the `redis_tls` settings")]
    TlsOnUnixSocket,
    #[error("{key}: {0}", key = .0.key)]
    TlsFile(#[from] TlsFileError),
    /// `prefix` is the prefix of the configuration keys for the login: `redis` or `redis_sentinel`.
    #[error(
        "the server requires a password ({reply}); set `{prefix}_password_file`, and `{prefix}_user` for an \
         ACL user"
    )]
    PasswordRequired { reply: String, prefix: &'static str },
    #[error("the server rejected the login ({reply}); check `{prefix}_user` and `{prefix}_password_file`")]
    LoginRejected { reply: String, prefix: &'static str },
    /// The server rejects this client with an error reply that explains the fix, as in protected mode.
    #[error("{0}")]
    Denied(String),
    #[error("cannot select database {database} ({reply}); check the URL in `redis_host`")]
    Database { database: u32, reply: String },
    #[error(
        "the server is a Sentinel, which stores no data; replace `redis_host` and `redis_port` with \
         `redis_sentinel {address}` and `redis_master NAME`{}",
        monitored(.masters)
    )]
    IsSentinel { address: Address, masters: Vec<String> },
    #[error(
        "the server is a node of a Redis Cluster, which is not supported; set `redis_host` to a server with \
         `cluster-enabled no`, or use `redis_sentinel` for high availability"
    )]
    IsClusterNode,
    #[error(
        "the server is not a Sentinel; set `redis_sentinel` to the Sentinels' ports (by default 26379), or \
         use `redis_host` for a single server"
    )]
    NotSentinel,
    #[error("it monitors no master named `{name}`; correct `redis_master`{}", monitored(.masters))]
    UnknownMaster { name: String, masters: Vec<String> },
    #[error("the server is a replica; a failover may be in progress")]
    IsReplica,
    #[error("Sentinel has promoted {0} to master")]
    MasterReplaced(Address),
    /// The error of each Sentinel.
    #[error("no Sentinel in `redis_sentinel` returned the master's address: {}", list(.0))]
    NoSentinel(Vec<(Address, ConnectError)>),
    /// The error of the server that the Sentinels report as the master.
    #[error("cannot connect to the master {address}: {cause}")]
    Master { address: Address, cause: Box<ConnectError> },
}

fn monitored(masters: &[String]) -> String {
    if masters.is_empty() { String::new() } else { format!(" (monitored masters: {})", masters.join(", ")) }
}

fn list(errors: &[(Address, ConnectError)]) -> String {
    let errors: Vec<_> = errors.iter().map(|(address, error)| format!("[{address}: {error}]")).collect();
    errors.join(", ")
}

impl ConnectError {
    /// Returns whether no server is running at the configured address.
    pub fn nobody_listens(&self) -> bool {
        matches!(self, Self::Io(error) if is_refusal(error))
    }
}

impl From<RedisError> for ConnectError {
    fn from(error: RedisError) -> Self {
        match error {
            RedisError::Io(error) => Self::Io(error),
            other => Self::Denied(other.to_string()),
        }
    }
}

impl From<ConnectError> for RedisError {
    fn from(error: ConnectError) -> Self {
        Self::Io(match error {
            ConnectError::Io(error) => error,
            other => io::Error::other(other),
        })
    }
}
