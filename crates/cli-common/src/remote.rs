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

/// Time to connect and shake hands.
const PATIENCE: Duration = Duration::from_secs(15);
const HEADING: &str = "On another host";

/// Which host, and as who.
#[derive(Debug, Clone, Default, Args)]
pub struct RemoteOptions {
    /// Ask this host over TLS; of several with commas, the first that answers
    #[arg(long, global = true, value_name = "HOST[:PORT]", conflicts_with = "socket", help_heading = HEADING)]
    pub server: Option<String>,
    /// Your NAME.crt, with NAME.key and ca.crt beside it [default: $COORDINATOOL_CERTIFICATE, /etc/coordinatool/tls/client.crt]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub certificate: Option<PathBuf>,
}

impl RemoteOptions {
    /// The server that is named, if one is. `port` is the usual one.
    ///
    /// # Errors
    /// When it is no host and port, or the certificate cannot be used.
    pub fn open(&self, port: u16) -> Result<Option<Remote>, String> {
        let Some(server) = &self.server else { return Ok(None) };
        let parse = |one: &str| {
            split(one.trim(), port).ok_or_else(|| format!("--server: {one:?} is not HOST or HOST:PORT"))
        };
        let servers = server.split(',').map(parse).collect::<Result<_, _>>()?;
        let told = self
            .certificate
            .clone()
            .or_else(|| std::env::var_os("COORDINATOOL_CERTIFICATE").map(PathBuf::from));
        let certificate = told.unwrap_or_else(|| "/etc/coordinatool/tls/client.crt".into());
        let paths = Paths::beside(&certificate);
        let identity = Identity::load(&paths).map_err(|error| {
            format!("{error} (`coordinatool-client ca issue NAME --role admin` makes a certificate, --certificate FILE names it)")
        })?;
        Ok(Some(Remote { servers, identity }))
    }
}

/// An API on another host.
#[derive(Debug, Clone)]
pub struct Remote {
    servers: Vec<(ServerName<'static>, u16)>,
    identity: Identity,
}

impl Remote {
    /// Where a standby says that the leader is.
    pub(super) fn redirected(&self, location: &str) -> Option<Self> {
        let server = split(location.strip_prefix("https://")?.split('/').next()?, HA_PORT)?;
        Some(Self { servers: vec![server], identity: self.identity.clone() })
    }

    /// Whether it names several managers.
    pub(super) fn has_standbys(&self) -> bool {
        self.servers.len() > 1
    }

    pub(super) async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let patience = if self.has_standbys() { PATIENCE / 5 } else { PATIENCE };
        let mut failed = io::ErrorKind::NotFound.into();
        for (host, port) in &self.servers {
            let connect = async {
                let config = self.identity.api_client_config(&host.to_str()).map_err(io::Error::other)?;
                let stream = connect_tcp((&*host.to_str(), *port)).await?;
                connect_tls(stream, host.clone(), config).await
            };
            failed = match tokio::time::timeout(patience, connect).await {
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
