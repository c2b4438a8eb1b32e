//! The index in a PostgreSQL database, which several engines can share. The active one holds an advisory lock
//! on its writing connection, so the server releases the lock when that engine or its host fails.

mod connection;
mod url;

use std::path::Path;
use std::time::Duration;

use coordinatool_tls::mover::{FileError, files, provider};
use postgres::Config;
use postgres::config::{Host, SslMode, TargetSessionAttrs};
use rustls::{ClientConfig, RootCertStore};
use tokio_postgres_rustls::MakeRustlsConnect;

use self::connection::PostgresConnection;
pub use self::url::{InvalidUrl, Url};
use crate::backend::{Backend, Connection, Error, Result};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Both ends probe an idle connection at this interval, and close it after [`PEER_TIMEOUT`] without an
/// answer.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

const SESSION_SETTINGS: &str = "
    -- Every query has an index. A plan that was made for an empty table would ignore it.
    SET enable_seqscan = off; SET enable_bitmapscan = off; SET jit = off;
    -- A suspended process must not keep rows locked.
    SET idle_in_transaction_session_timeout = '60s';
    -- The engine clears the changelog after a commit, so the commit must be durable.
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off';";

/// The keys are `ctpi` in ASCII and the schema, so that one database can hold several indexes.
const TRY_LOCK: &str = "SELECT pg_try_advisory_lock(x'63747069'::int,
    coalesce((SELECT oid::int FROM pg_namespace WHERE nspname = current_schema()), 0))::int::bigint";

pub(crate) struct Server {
    config: Config,
    tls: MakeRustlsConnect,
}

impl Server {
    /// Reads the URL and the certificate authorities, and does not connect yet. The URL can set
    /// `connect_timeout`, but the engine overrides its application name, its keepalives and
    /// `target_session_attrs`.
    pub(crate) fn from_file(url_file: &Path) -> std::result::Result<Self, FileError> {
        let Url { mut config, root_certificates } =
            Url::parse(&files::read_secret(url_file)?).map_err(|error| FileError::new(url_file, error))?;

        // Set timeouts and keepalives, so that a failed server is noticed soon. If the URL has several hosts,
        // connect only to the one that accepts writes.
        let connect_timeout = config.get_connect_timeout().copied().unwrap_or(CONNECT_TIMEOUT);
        config
            .application_name("coordinatool-policy")
            .target_session_attrs(TargetSessionAttrs::ReadWrite)
            .connect_timeout(connect_timeout)
            .keepalives(true)
            .keepalives_idle(KEEPALIVE_INTERVAL)
            .keepalives_interval(KEEPALIVE_INTERVAL)
            .tcp_user_timeout(PEER_TIMEOUT);

        // Every TLS connection verifies the server's certificate, even with `sslmode=require`.
        let mut roots = RootCertStore::empty();
        if config.get_ssl_mode() != SslMode::Disable {
            roots.add_parsable_certificates(match root_certificates {
                Some(path) => files::certificates(&path)?,
                None => rustls_native_certs::load_native_certs().certs,
            });
        }
        let tls = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(|error| FileError::new(url_file, error))?
            .with_root_certificates(roots)
            .with_no_client_auth();
        Ok(Self { config, tls: MakeRustlsConnect::new(tls) })
    }
}

impl std::fmt::Display for Server {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let hosts = self.config.get_hosts().iter().map(|host| match host {
            Host::Tcp(name) => name.clone(),
            Host::Unix(path) => path.display().to_string(),
        });
        write!(formatter, "in PostgreSQL at {}", hosts.collect::<Vec<_>>().join(", "))
    }
}

impl Backend for Server {
    fn connect(&self) -> Result<Box<dyn Connection>> {
        let mut client = self.config.connect(self.tls.clone())?;
        let interval = KEEPALIVE_INTERVAL.as_secs();
        let timeout = PEER_TIMEOUT.as_millis();
        client.batch_execute(&format!(
            "SET tcp_keepalives_idle = {interval}; SET tcp_keepalives_interval = {interval};
             SET tcp_user_timeout = {timeout}; {SESSION_SETTINGS}"
        ))?;
        Ok(Box::new(PostgresConnection::new(client)))
    }

    fn connect_as_engine(&self) -> Result<Box<dyn Connection>> {
        let mut connection = self.connect()?;
        if connection.integer(TRY_LOCK, &[])? == 1 { Ok(connection) } else { Err(Error::Locked) }
    }
}

/// The client's own message names only the kind of an error, such as "db error".
fn explain(error: &postgres::Error) -> String {
    match (error.as_db_error(), std::error::Error::source(error)) {
        (Some(from_server), _) => from_server.message().to_owned(),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}

impl From<postgres::Error> for Error {
    fn from(error: postgres::Error) -> Self {
        Self::Database(explain(&error))
    }
}
