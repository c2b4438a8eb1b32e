//! `--server`: the API of a daemon or manager on another host, over TLS.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT, split};
use coordinatool_http_client::service_list::HostPort;
use coordinatool_http_client::{connect_tcp, connect_tls};
use coordinatool_tls::pki::{self, Identity, Paths};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::services::server_option;

/// Timeout for the TCP connection and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
/// Replaces `CONNECT_TIMEOUT` if the service can run on several hosts.
const PEER_CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const HEADING: &str = "Remote access";

/// The options that select a remote server and the client certificate.
#[derive(Debug, Clone, Default, Args)]
pub struct RemoteOptions {
    /// Connect to this host over TLS; with a comma-separated list of hosts, use the active HSM daemon or the
    /// leading HA manager
    #[arg(long, global = true, value_name = "HOST[:PORT]", conflicts_with = "socket", help_heading = HEADING)]
    pub server: Option<String>,
    /// Client certificate NAME.crt, with NAME.key and ca.crt in the same directory [default:
    /// $COORDINATOOL_CERTIFICATE, /etc/coordinatool/tls/client.crt]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub certificate: Option<PathBuf>,
}

impl RemoteOptions {
    /// Returns the options that select a group of `services.conf`.
    pub fn for_group(group: &[HostPort], certificate: Option<&Path>) -> Self {
        Self { server: Some(server_option(group)), certificate: certificate.map(Path::to_owned) }
    }

    /// Returns the server given with `--server`, if any. `port` is the default port.
    ///
    /// # Errors
    /// Fails if the address is invalid or the certificate cannot be loaded.
    pub fn open(&self, port: u16) -> Result<Option<Remote>, String> {
        let Some(server) = &self.server else { return Ok(None) };
        let parse = |one: &str| {
            split(one.trim(), port)
                .ok_or_else(|| format!("invalid --server {one:?}: expected HOST or HOST:PORT"))
        };
        let servers = server.split(',').map(parse).collect::<Result<_, _>>()?;
        let identity = load_identity(self.certificate.as_deref()).map_err(|error| error.to_string())?;
        Ok(Some(Remote::new(servers, identity)))
    }
}

/// The client certificate cannot be loaded.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0}; create a client certificate with `ctool cert issue NAME --role admin` and pass it with \
     --certificate FILE"
)]
pub struct NoCertificate(#[from] pki::Error);

/// Returns the files of the client certificate given with `--certificate`, or else of the default one.
pub fn client_files(given: Option<&Path>) -> Paths {
    let configured =
        given.map(Path::to_owned).or_else(|| std::env::var_os("COORDINATOOL_CERTIFICATE").map(PathBuf::from));
    Paths::beside(&configured.unwrap_or_else(|| "/etc/coordinatool/tls/client.crt".into()))
}

/// Loads the [`client_files`].
pub fn load_identity(given: Option<&Path>) -> Result<Identity, NoCertificate> {
    Ok(Identity::load(&client_files(given))?)
}

/// The addresses of a remote API, and the certificate to present to it.
#[derive(Debug, Clone)]
pub struct Remote {
    servers: Vec<(ServerName<'static>, u16)>,
    identity: Identity,
    connect_timeout: Duration,
}

/// Compares the addresses.
impl PartialEq for Remote {
    fn eq(&self, other: &Self) -> bool {
        self.servers == other.servers
    }
}

impl Eq for Remote {}

fn parse_location(location: &str, default_port: u16) -> Option<(ServerName<'static>, u16)> {
    split(location.strip_prefix("https://")?.split('/').next()?, default_port)
}

impl Remote {
    /// `servers` are the hosts and ports on which the service can run.
    pub fn new(servers: Vec<(ServerName<'static>, u16)>, identity: Identity) -> Self {
        let connect_timeout = if servers.len() > 1 { PEER_CONNECT_TIMEOUT } else { CONNECT_TIMEOUT };
        Self { servers, identity, connect_timeout }
    }

    /// Returns the active HSM daemon that a standby named in its `Location` header. Like any server, it must
    /// have a certificate for that name from the authority of `identity`.
    pub(super) fn of_daemon(location: &str, identity: Identity) -> Option<Self> {
        let servers = vec![parse_location(location, HSM_PORT)?];
        Some(Self { servers, identity, connect_timeout: PEER_CONNECT_TIMEOUT })
    }

    pub(super) fn each_host(&self) -> impl Iterator<Item = Self> {
        self.servers.iter().map(|server| Self { servers: vec![server.clone()], ..self.clone() })
    }

    pub(super) fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Returns the leader that a standby named in its `Location` header.
    pub(super) fn redirected(&self, location: &str) -> Option<Self> {
        Some(Self::new(vec![parse_location(location, HA_PORT)?], self.identity.clone()))
    }

    /// Returns whether several managers were given.
    pub(super) fn has_standbys(&self) -> bool {
        self.servers.len() > 1
    }

    pub(super) async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let mut failed = io::ErrorKind::NotFound.into();
        for (host, port) in &self.servers {
            let connect = async {
                let config = self.identity.api_client_config(&host.to_str()).map_err(io::Error::other)?;
                let stream = connect_tcp((&*host.to_str(), *port)).await?;
                connect_tls(stream, host.clone(), config).await
            };
            failed = match tokio::time::timeout(self.connect_timeout, connect).await {
                Ok(Ok(stream)) => return Ok(stream),
                Ok(Err(error)) => error,
                Err(_) => io::ErrorKind::TimedOut.into(),
            };
        }
        Err(failed)
    }
}

impl std::fmt::Display for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let all: Vec<String> =
            self.servers.iter().map(|(host, port)| format!("{} port {port}", host.to_str())).collect();
        f.write_str(&all.join(", "))
    }
}
