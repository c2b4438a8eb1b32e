//! [`Endpoint`]: how to reach the redis master, directly or through Sentinels.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use redis::Connection;

use super::address::Address;
use super::connect_error::ConnectError;
use super::dial::{Dial, Login, ServerKind};
use super::error::RedisError;
use super::exchange::run_command;
use super::group_faults::GroupFault;
use super::sentinel::{SentinelSettings, Sentinels, monitored_masters};
use super::tls::TlsFiles;
use crate::StoreError;

/// The settings for connections to the master.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Access {
    pub login: Login,
    pub database: u32,
    /// Enables TLS, also for the connections to the Sentinels.
    pub tls: Option<TlsFiles>,
}

#[derive(Debug, Clone)]
enum Route {
    Direct(Address),
    Sentinel(Arc<Sentinels>),
}

/// Everything that is needed to reach the redis master. Clones share their connections to the Sentinels and
/// the Sentinels' last reports. Neither `Display` nor `Debug` shows a secret.
#[derive(Debug, Clone)]
pub struct Endpoint {
    route: Route,
    access: Access,
}

impl fmt::Display for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.route {
            Route::Direct(address) => write!(f, "redis at {address}")?,
            Route::Sentinel(sentinels) => {
                let SentinelSettings { addresses, master, .. } = &sentinels.settings;
                let addresses: Vec<_> = addresses.iter().map(Address::to_string).collect();
                write!(f, "redis master `{master}` of the Sentinels {}", addresses.join(","))?;
            }
        }
        if self.access.database != 0 {
            write!(f, ", database {}", self.access.database)?;
        }
        if self.access.tls.is_some() {
            write!(f, " with TLS")?;
        }
        Ok(())
    }
}

impl Endpoint {
    pub fn direct(address: Address, access: Access) -> Self {
        Self { route: Route::Direct(address), access }
    }

    pub fn through_sentinels(sentinels: SentinelSettings, access: Access) -> Self {
        Self { route: Route::Sentinel(Arc::new(Sentinels::new(sentinels, access.tls.clone()))), access }
    }

    /// Connects to the current master and logs in.
    ///
    /// `timeout` must not be zero. It applies to each connect, read and write, also later on the returned
    /// connection, but not to name resolution. Drop the connection after an I/O error or a timeout.
    ///
    /// # Errors
    /// Fails if the master is unknown or unreachable, rejects the login, or cannot hold the store.
    pub fn connect(&self, timeout: Duration) -> Result<Connection, ConnectError> {
        self.connect_to(&self.resolve(timeout)?, timeout)
    }

    /// Returns the master's `HOST:PORT` according to the Sentinels, or `None` for a direct address. An
    /// unresponsive Sentinel delays the result by at most 250 ms, unless no other Sentinel responds.
    ///
    /// # Errors
    /// Fails if no Sentinel reports a master.
    pub fn master_address(&self, timeout: Duration) -> Result<Option<String>, ConnectError> {
        match &self.route {
            Route::Direct(_) => Ok(None),
            Route::Sentinel(sentinels) => Ok(Some(sentinels.master(timeout)?.to_string())),
        }
    }

    pub(super) fn uses_sentinels(&self) -> bool {
        matches!(self.route, Route::Sentinel(_))
    }

    /// Without Sentinels, no faults of a group are known.
    pub(super) fn group_faults(&self, now: Instant) -> BTreeSet<GroupFault> {
        match &self.route {
            Route::Direct(_) => BTreeSet::new(),
            Route::Sentinel(sentinels) => sentinels.faults(now),
        }
    }

    /// Returns the address of the current master.
    pub(super) fn resolve(&self, timeout: Duration) -> Result<Address, ConnectError> {
        match &self.route {
            Route::Direct(address) => Ok(address.clone()),
            Route::Sentinel(sentinels) => sentinels.master(timeout),
        }
    }

    /// Connects to an address from [`Endpoint::resolve`].
    pub(super) fn connect_to(
        &self,
        address: &Address,
        timeout: Duration,
    ) -> Result<Connection, ConnectError> {
        self.open_master_connection(address, timeout).map_err(|cause| match self.route {
            Route::Direct(_) => cause,
            Route::Sentinel(_) => ConnectError::Master { address: address.clone(), cause: Box::new(cause) },
        })
    }

    /// Connects, logs in and selects the database. Rejects a Sentinel, a cluster node, and a replica that the
    /// Sentinels have reported as the master.
    fn open_master_connection(
        &self,
        address: &Address,
        timeout: Duration,
    ) -> Result<Connection, ConnectError> {
        let Access { login, database, tls } = &self.access;
        // Error messages name the configuration keys that start with `key_prefix`.
        let dial = Dial { address, login, key_prefix: "redis", tls: tls.as_ref(), timeout };
        let (mut connection, kind) = dial.open()?;

        match kind {
            ServerKind::Sentinel => {
                let masters = monitored_masters(&mut connection);
                return Err(ConnectError::IsSentinel { address: address.clone(), masters });
            }
            ServerKind::ClusterNode => return Err(ConnectError::IsClusterNode),
            ServerKind::Replica if self.uses_sentinels() => return Err(ConnectError::IsReplica),
            // A replica that is configured directly, without Sentinels, is treated as a server that rejects
            // writes.
            ServerKind::Master | ServerKind::Replica | ServerKind::Unknown => {}
        }

        if *database != 0 {
            run_command::<()>(&mut connection, redis::cmd("SELECT").arg(*database)).map_err(|error| {
                match error {
                    RedisError::Refused(reply) => ConnectError::Database { database: *database, reply },
                    other => other.into(),
                }
            })?;
        }
        Ok(connection)
    }

    /// Converts a redis error to a store error that names this endpoint.
    pub(super) fn error(&self, context: &str, error: RedisError) -> StoreError {
        StoreError::Io {
            store: self.to_string(),
            context: context.to_owned(),
            source: io::Error::other(error),
        }
    }
}

/// The address and credentials of a redis server that uses neither TLS nor Sentinels.
#[derive(Clone, PartialEq, Eq)]
pub struct Server {
    /// Host name, IP address, or the absolute path of a Unix socket.
    pub host: String,
    pub port: u16,
    /// ACL user, if any.
    pub user: Option<String>,
    pub password: Option<String>,
}

impl From<&Server> for Endpoint {
    fn from(server: &Server) -> Self {
        let login = Login { user: server.user.clone(), password: server.password.clone() };
        Self::direct(Address::new(&server.host, server.port), Access { login, ..Access::default() })
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", Endpoint::from(self))
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", Endpoint::from(self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_shown() {
        let password = Some("secret".to_owned());
        let server = Server { host: "h".into(), port: 1, user: None, password: password.clone() };
        let login = Login { user: None, password };
        let addresses = vec![Address::new("a", 1), Address::new("::1", 2)];
        let sentinels = SentinelSettings { addresses, master: "hsm".into(), login: login.clone() };
        let access = Access { login, database: 0, tls: Some(TlsFiles::default()) };
        let endpoint = Endpoint::through_sentinels(sentinels, access);
        assert_eq!(endpoint.to_string(), "redis master `hsm` of the Sentinels a:1,[::1]:2 with TLS");
        assert!(!format!("{server} {server:?} {endpoint:?}").contains("secret"));
    }
}
