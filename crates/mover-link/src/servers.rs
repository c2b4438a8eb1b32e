//! The configured coordinators: their addresses, and the credentials for connecting to them.

use coordinatool_config::DEFAULT_PATH;
use coordinatool_hsm_protocol::shim::Level;
use coordinatool_tls::mover::{FileError, Keys, server_name};

use crate::channel::TlsSettings;
use crate::net::{self, Address, ResolveError, Server};
use crate::{Config, Connection, ConnectionError, Log, TlsConfigError};

/// The mover's TLS configuration.
#[derive(Debug)]
struct Security {
    /// The certificate or pre-shared key. It is reloaded when its files change.
    keys: Keys,
    /// The name expected in the server's certificate, if it differs from the host name.
    server_name: Option<String>,
}

#[derive(Debug)]
pub struct Servers {
    servers: Vec<Server>,
    /// The resolved addresses, each with the name expected in its server's certificate.
    addresses: Vec<(Address, String)>,
    security: Option<Security>,
    unresolvable: bool,
    log: Log,
}

impl Servers {
    /// Loads the TLS credentials. Unusable files are a configuration error.
    pub fn from_config(config: &Config, log: Log) -> Result<Self, TlsConfigError> {
        let mut keys = config.credentials().map_err(TlsConfigError::Settings)?.map(Keys::new);
        if let Some(keys) = &mut keys {
            keys.fresh(|_| ())?;
        }

        let security = keys.map(|keys| Security { keys, server_name: config.server_name() });
        Ok(Self { servers: config.servers(), addresses: Vec::new(), security, unresolvable: false, log })
    }

    /// Returns whether the last lookup failed permanently for every server.
    pub fn unresolvable(&self) -> bool {
        self.unresolvable
    }

    /// Looks up all server names, and logs each failure. This can block. Returns the number of addresses
    /// found. If there are any, they replace the stored addresses. Also updates `unresolvable`.
    pub fn resolve(&mut self) -> usize {
        let configured_name = self.security.as_ref().and_then(|security| security.server_name.as_ref());
        let mut found = Vec::new();
        let mut may_succeed_later = false;
        for server in &self.servers {
            match self.resolve_server(server) {
                Ok(addresses) => {
                    // TLS later checks that the server's certificate has this name.
                    let certificate_name = configured_name.unwrap_or(&server.host);
                    found.extend(addresses.into_iter().map(|address| (address, certificate_name.clone())));
                }
                Err(error) => {
                    may_succeed_later |= error.transient;
                    (self.log)(Level::Warn, &error.to_string());
                }
            }
        }

        // This flag distinguishes a wrong configuration from an outage of the name service.
        self.unresolvable = found.is_empty() && !may_succeed_later;

        // The previous addresses stay if the name service is down.
        let address_count = found.len();
        if address_count > 0 {
            self.addresses = found;
        }
        address_count
    }

    /// Resolves the name of a server. If the server has the default name and that name does not exist, falls
    /// back to the local host.
    fn resolve_server(&self, server: &Server) -> Result<Vec<Address>, ResolveError> {
        let error = match net::resolve(server) {
            Ok(addresses) => return Ok(addresses),
            Err(error) => error,
        };

        // Fall back to the local host only if no configured name has ever been resolved.
        let Some(host) = error.fallback_host else { return Err(error) };
        if self.addresses.iter().any(|(address, _)| address.fallback_port.is_none()) {
            return Err(error);
        }

        let is_first_lookup = self.addresses.is_empty();
        if is_first_lookup {
            let text = format!(
                "cannot resolve `{}`, the default value of `host`; trying the coordinator on this host \
                 ({host}) instead. If it runs elsewhere, set `host` in {DEFAULT_PATH}",
                server.host
            );
            (self.log)(Level::Warn, &text);
        }
        net::resolve_fallback(server, host)
    }

    /// Returns the TLS parameters for a server, or `None` if TLS is off. Reloads the key files if they have
    /// changed.
    fn tls_settings(&mut self, server: usize) -> Result<Option<TlsSettings>, ConnectionError> {
        let Some(security) = &mut self.security else { return Ok(None) };
        let Some((_, name)) = self.addresses.get(server) else { return Ok(None) };
        let name = server_name(name).map_err(|error| ConnectionError::InvalidServerName(error.into()))?;

        let warn = |error: &FileError| {
            (self.log)(
                Level::Warn,
                &format!("cannot reload the TLS credentials: {error}; keeping the previous ones"),
            );
        };
        let config = security.keys.fresh(warn).map_err(ConnectionError::Credentials)?;
        Ok(Some(TlsSettings { config, name }))
    }

    /// Starts to connect to the resolved address with index `server`.
    pub fn start_connection(&mut self, conn: u64, server: usize) -> Result<Connection, ConnectionError> {
        let tls_settings = self.tls_settings(server)?;
        let (address, _) = self.addresses.get(server).ok_or(ConnectionError::UnknownAddress)?;
        Ok(Connection::open(conn, address, tls_settings)?)
    }
}
