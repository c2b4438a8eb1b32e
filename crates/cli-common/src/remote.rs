//! `--server`: the API of a daemon or manager on another host, over TLS.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coordinatool_http_client::address::{HA_PORT, split};
use coordinatool_http_client::{connect_tcp, connect_tls};
use coordinatool_tls::pki::{Identity, Paths};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

/// Timeout for the TCP connection and the TLS handshake together.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(15);
const HEADING: &str = "Remote access";

/// The options that select a remote server and the client certificate.
#[derive(Debug, Clone, Default, Args)]
pub struct RemoteOptions {
    /// Connect to this host over TLS; with a comma-separated list, use the first host that responds
    #[arg(long, global = true, value_name = "HOST[:PORT]", conflicts_with = "socket", help_heading = HEADING)]
    pub server: Option<String>,
    /// Client certificate NAME.crt, with NAME.key and ca.crt in the same directory [default:
    /// $COORDINATOOL_CERTIFICATE, /etc/coordinatool/tls/client.crt]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub certificate: Option<PathBuf>,
}

impl RemoteOptions {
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
        let configured = self
            .certificate
            .clone()
            .or_else(|| std::env::var_os("COORDINATOOL_CERTIFICATE").map(PathBuf::from));
        let certificate = configured.unwrap_or_else(|| "/etc/coordinatool/tls/client.crt".into());
        let paths = Paths::beside(&certificate);
        let identity = Identity::load(&paths).map_err(|error| {
            format!(
                "{error}; create a client certificate with `ctool cert issue NAME --role admin` and \
                 pass it with --certificate FILE"
            )
        })?;
        Ok(Some(Remote { servers, identity }))
    }
}

/// The addresses of a remote API, and the certificate to present to it.
#[derive(Debug, Clone)]
pub struct Remote {
    servers: Vec<(ServerName<'static>, u16)>,
    identity: Identity,
}

impl Remote {
    /// Returns the leader that a standby named in its `Location` header.
    pub(super) fn redirected(&self, location: &str) -> Option<Self> {
        let server = split(location.strip_prefix("https://")?.split('/').next()?, HA_PORT)?;
        Some(Self { servers: vec![server], identity: self.identity.clone() })
    }

    /// Returns whether several managers were given.
    pub(super) fn has_standbys(&self) -> bool {
        self.servers.len() > 1
    }

    pub(super) async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let timeout = if self.has_standbys() { CONNECT_TIMEOUT / 5 } else { CONNECT_TIMEOUT };
        let mut failed = io::ErrorKind::NotFound.into();
        for (host, port) in &self.servers {
            let connect = async {
                let config = self.identity.api_client_config(&host.to_str()).map_err(io::Error::other)?;
                let stream = connect_tcp((&*host.to_str(), *port)).await?;
                connect_tls(stream, host.clone(), config).await
            };
            failed = match tokio::time::timeout(timeout, connect).await {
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
