//! The configured coordinators: their addresses, and the credentials for connecting to them.

use coordinatool_base::config::DEFAULT_PATH;
use coordinatool_hsm_protocol::shim::Level;
use coordinatool_tls::mover::{FileError, Keys, server_name};

use crate::channel::TlsSettings;
use crate::net::{self, Address, Server};
use crate::{Config, Connection, Log};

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
    pub fn new(config: &Config, log: Log) -> Result<Self, String> {
        let invalid = |message: String| format!("invalid TLS configuration: {message}");
        let mut keys = config.credentials().map_err(invalid)?.map(Keys::new);
        if let Some(keys) = &mut keys {
            keys.fresh(|_| ()).map_err(|error| invalid(error.to_string()))?;
        }
        let security = keys.map(|keys| Security { keys, server_name: config.server_name() });
        Ok(Self { servers: config.servers(), addresses: Vec::new(), security, unresolvable: false, log })
    }

    /// Returns whether the last lookup failed permanently for every server.
    pub fn unresolvable(&self) -> bool {
        self.unresolvable
    }

    /// Looks up all names, which can block. Returns the number of addresses found.
    pub fn resolve(&mut self) -> usize {
        let mut found = Vec::new();
        let mut transient = false;
        for server in &self.servers {
            let resolved = net::resolve(server).or_else(|error| match error.fallback_host {
                // Fall back to the local host only if no configured name has ever been resolved.
                Some(host) if self.addresses.iter().all(|(address, _)| address.fallback_port.is_some()) => {
                    if self.addresses.is_empty() {
                        let text = format!(
                            "cannot resolve `{}`, the default value of `host`; trying the \
                                 coordinator on this host ({host}) instead. If it runs elsewhere, set \
                                 `host` in {DEFAULT_PATH}",
                            server.host
                        );
                        (self.log)(Level::Warn, &text);
                    }
                    net::resolve_fallback(server, host)
                }
                _ => Err(error),
            });
            match resolved {
                Ok(addresses) => {
                    let configured_name =
                        self.security.as_ref().and_then(|security| security.server_name.as_ref());
                    let name = configured_name.unwrap_or(&server.host);
                    found.extend(addresses.into_iter().map(|address| (address, name.clone())));
                }
                Err(error) => {
                    transient |= error.transient;
                    (self.log)(Level::Warn, &error.to_string());
                }
            }
        }
        self.unresolvable = found.is_empty() && !transient;
        let servers = found.len();
        if servers > 0 {
            self.addresses = found;
        }
        servers
    }

    /// Returns the TLS parameters for a server, or `None` if TLS is off. Reloads the key files if they have
    /// changed.
    fn tls_settings(&mut self, server: usize) -> Result<Option<TlsSettings>, String> {
        let Some(security) = &mut self.security else { return Ok(None) };
        let Some((_, name)) = self.addresses.get(server) else { return Ok(None) };
        let name = server_name(name)?;
        let warn = |error: &FileError| {
            (self.log)(
                Level::Warn,
                &format!("cannot reload the TLS credentials: {error}; keeping the previous ones"),
            );
        };
        let config =
            security.keys.fresh(warn).map_err(|error| format!("cannot load the TLS credentials: {error}"))?;
        Ok(Some(TlsSettings { config, name }))
    }

    /// Starts to connect to the resolved address with index `server`.
    pub fn connect(&mut self, conn: u64, server: usize) -> Result<Connection, String> {
        let tls_settings = self.tls_settings(server)?;
        let (address, _) = self.addresses.get(server).ok_or("the address is no longer known")?;
        Connection::open(conn, address, tls_settings).map_err(|error| error.to_string())
    }
}
