//! `--server`: the API of a daemon or manager on another host, over TLS.

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::tls::{Identity, Paths};

/// The port of the HSM daemon's API, unless told.
pub const HSM_PORT: u16 = 5125;
/// The port of the HA manager's API, unless told.
pub const HA_PORT: u16 = 5126;
/// Time to connect and shake hands.
const PATIENCE: Duration = Duration::from_secs(15);
const HEADING: &str = "On another host";

/// Which host, and as who.
#[derive(Debug, Clone, Default, Args)]
pub struct RemoteOptions {
    /// Ask this host over TLS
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
        let (host, port) =
            split(server, port).ok_or_else(|| format!("--server: {server:?} is not HOST or HOST:PORT"))?;
        let told = self
            .certificate
            .clone()
            .or_else(|| std::env::var_os("COORDINATOOL_CERTIFICATE").map(PathBuf::from));
        let certificate = told.unwrap_or_else(|| "/etc/coordinatool/tls/client.crt".into());
        let paths = Paths::beside(&certificate);
        let config = Identity::load(&paths).and_then(|identity| identity.api_client_config(&host.to_str())).map_err(|error| {
            format!("{error} (`coordinatool-client ca issue NAME --role admin` makes a certificate, --certificate FILE names it)")
        })?;
        Ok(Some(Remote { host, port, config: Arc::new(config) }))
    }
}

/// `HOST`, `HOST:PORT` or `[ADDRESS]:PORT`. `None` if it is none of these.
pub fn split(server: &str, usual: u16) -> Option<(ServerName<'static>, u16)> {
    if let Ok(address) = server.parse::<SocketAddr>() {
        return Some((address.ip().into(), address.port()));
    }
    if let Ok(address) = server.trim_matches(['[', ']']).parse::<Ipv6Addr>() {
        return Some((address.into(), usual));
    }
    let (host, port) = match server.split_once(':') {
        Some((host, port)) => (host, port.parse().ok()?),
        None => (server, usual),
    };
    Some((host.to_owned().try_into().ok()?, port))
}

/// An API on another host.
#[derive(Debug, Clone)]
pub struct Remote {
    host: ServerName<'static>,
    port: u16,
    config: Arc<rustls::ClientConfig>,
}

impl Remote {
    pub(super) async fn connect(&self) -> io::Result<TlsStream<TcpStream>> {
        let connect = async {
            let stream = TcpStream::connect((&*self.host.to_str(), self.port)).await?;
            stream.set_nodelay(true)?;
            TlsConnector::from(self.config.clone()).connect(self.host.clone(), stream).await
        };
        tokio::time::timeout(PATIENCE, connect).await.map_err(|_| io::ErrorKind::TimedOut)?
    }
}

impl std::fmt::Display for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} port {}", self.host.to_str(), self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_and_ports() {
        let read = |text| split(text, 1).map(|(host, port)| format!("{} {port}", host.to_str()));
        for (text, wanted) in [
            ("a.b", "a.b 1"),
            ("a:2", "a 2"),
            ("10.0.0.1", "10.0.0.1 1"),
            ("::1", "::1 1"),
            ("[::1]", "::1 1"),
            ("[::1]:2", "::1 2"),
        ] {
            assert_eq!(read(text).as_deref(), Some(wanted));
        }
        assert_eq!(["", "a:", "a:b", "https://a", "a b"].map(read), [const { None }; 5]);
    }
}
