//! A TLS endpoint that reloads its certificates when their files change.

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use parking_lot::{Mutex, MutexGuard};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::error::Error;
use super::failure::with_cause;
use super::identity::Identity;
use super::paths::Paths;
use super::peer::{Facts, Peer, Trust};
use super::role::Role;

/// The longest time that a new connection waits for the certificate files to be checked.
const FILE_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The local side of TLS connections. Clones share the same state.
///
/// Before each connection, the endpoint checks whether its files have changed. Valid new files are used for
/// this and all later connections. If they are invalid, for example in the middle of a renewal, the previous
/// certificate stays in use and [`Endpoint::warnings`] reports the problem.
#[derive(Debug, Clone)]
pub struct Endpoint(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    role: Role,
    paths: Paths,
    trust: Trust,
    current: Mutex<Current>,
}

#[derive(Debug)]
struct Current {
    identity: Identity,
    /// The versions of the files at the last attempt to load them, whether or not it succeeded.
    versions: FileVersions,
    /// The error that prevented loading the current files.
    load_error: Option<String>,
}

/// The modification time and inode of each file; `None` for a missing file.
type FileVersions = [Option<(SystemTime, u64)>; 3];

impl Endpoint {
    /// Loads the files. Fails if the certificate has a role other than `role`. A certificate without a role
    /// is accepted here; the peer decides whether to trust it.
    pub fn open(role: Role, paths: Paths, trust: Trust) -> Result<Self, Error> {
        // Take the versions before reading the files, so that a change in between is detected on the next
        // check.
        let versions = file_versions(&paths);
        let current = Current { identity: load(role, &paths)?, versions, load_error: None };
        Ok(Self(Arc::new(Shared { role, paths, trust, current: Mutex::new(current) })))
    }

    /// Performs an agent's side of the handshake, which accepts only managers. The caller must apply a
    /// timeout.
    pub async fn accept<S>(&self, stream: S) -> io::Result<(server::TlsStream<S>, Peer)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config =
            self.refreshed_identity().await?.server_config(&self.0.trust).map_err(io::Error::other)?;
        accept(config, stream).await.map_err(|error| self.with_cause(error))
    }

    /// Performs an API server's side of the handshake, which accepts any certificate from a trusted
    /// authority. The caller must check the peer's role.
    pub async fn accept_any_role<S>(&self, stream: S) -> io::Result<(server::TlsStream<S>, Peer)>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self
            .refreshed_identity()
            .await?
            .server_config_for(|_| Ok::<(), !>(()))
            .map_err(io::Error::other)?;
        accept(config, stream).await.map_err(|error| self.with_cause(error))
    }

    /// Performs a server's side of a handshake without a client certificate. The caller must authenticate the
    /// client in another way, and apply a timeout.
    pub async fn accept_anonymous<S>(&self, stream: S) -> io::Result<server::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.refreshed_identity().await?.anonymous_server_config().map_err(io::Error::other)?;
        TlsAcceptor::from(Arc::new(config)).accept(stream).await
    }

    /// Performs a manager's side of the handshake. The agent's certificate must contain one of the `expected`
    /// names: the host's name or its configured address.
    ///
    /// The caller must apply a timeout. [`super::is_distrust`] classifies the errors of this call and of the
    /// first read.
    pub async fn connect<S>(&self, expected: &[&str], stream: S) -> io::Result<client::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self
            .refreshed_identity()
            .await?
            .client_config(expected, &self.0.trust)
            .map_err(io::Error::other)?;
        connect(config, stream).await.map_err(|error| self.with_cause(error))
    }

    /// Performs a client's side of the handshake with the API server on `host`.
    pub async fn connect_to_api<S>(&self, host: &str, stream: S) -> io::Result<client::TlsStream<S>>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let config = self.refreshed_identity().await?.api_client_config(host).map_err(io::Error::other)?;
        connect(config, stream).await.map_err(|error| self.with_cause(error))
    }

    /// Returns the web UI's configuration for a client that asks for [`WEB_API_PROTOCOL`](super::WEB_API_PROTOCOL).
    pub async fn web_api_server_config(&self) -> io::Result<rustls::ServerConfig> {
        self.refreshed_identity().await?.web_api_server_config().map_err(io::Error::other)
    }

    /// Returns the configuration for connecting to a third-party server, such as etcd, with standard host
    /// name verification.
    pub async fn foreign_client_config(&self) -> io::Result<rustls::ClientConfig> {
        self.refreshed_identity().await?.foreign_client_config().map_err(io::Error::other)
    }

    /// Returns the certificate and key that are in use.
    pub fn identity(&self) -> Identity {
        self.lock().identity.clone()
    }

    /// Returns warnings about certificates that expire within 30 days, and about changed files that cannot be
    /// loaded.
    pub fn warnings(&self) -> Vec<String> {
        let current = self.lock();
        let mut warnings = current.identity.warnings(SystemTime::now());
        warnings.extend(current.load_error.as_ref().map(|why| {
            format!(
                "the certificate files changed but cannot be loaded, so the previous ones stay in use: {why}"
            )
        }));
        warnings
    }

    /// Reloads the files if they have changed. Blocks on disk I/O. Files that cannot be loaded are tried
    /// again only after their next change.
    pub fn refresh(&self) {
        let versions = file_versions(&self.0.paths);
        if versions == self.lock().versions {
            return;
        }

        // Read the files without the lock, so that a hung disk does not block connections.
        let loaded = load(self.0.role, &self.0.paths);
        let mut current = self.lock();
        current.versions = versions;
        match loaded {
            Ok(identity) => {
                current.identity = identity;
                current.load_error = None;
                tracing::info!(certificate = %self.0.paths.certificate.display(), "reloaded the certificate");
            }
            Err(error) => {
                tracing::warn!(
                    "the certificate files changed but cannot be loaded, so the previous ones stay in \
                     use: {error}"
                );
                current.load_error = Some(error.to_string());
            }
        }
    }

    async fn refreshed_identity(&self) -> io::Result<Identity> {
        let endpoint = self.clone();
        // File access can hang, and must not block the caller's thread.
        let refreshed = tokio::task::spawn_blocking(move || {
            endpoint.refresh();
            endpoint.identity()
        });
        match tokio::time::timeout(FILE_CHECK_TIMEOUT, refreshed).await {
            Ok(identity) => identity.map_err(io::Error::other),
            // On timeout, keep using the certificate that was loaded earlier.
            Err(_) => Ok(self.identity()),
        }
    }

    fn with_cause(&self, error: io::Error) -> io::Error {
        with_cause(error, &self.0.paths.authority)
    }

    fn lock(&self) -> MutexGuard<'_, Current> {
        self.0.current.lock()
    }
}

async fn accept<S>(config: rustls::ServerConfig, stream: S) -> io::Result<(server::TlsStream<S>, Peer)>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
    let peer = peer(stream.get_ref().1.peer_certificates())?;
    Ok((stream, peer))
}

async fn connect<S>(config: rustls::ClientConfig, stream: S) -> io::Result<client::TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    // This placeholder is neither sent nor verified. The custom verifier in `config` checks the peer's name.
    let placeholder = ServerName::try_from("agent.invalid").map_err(io::Error::other)?;
    TlsConnector::from(Arc::new(config)).connect(placeholder, stream).await
}

fn load(role: Role, paths: &Paths) -> Result<Identity, Error> {
    let identity = Identity::load(paths)?;
    match identity.peer().role {
        Some(other) if other != role => Err(Error::file(
            &paths.certificate,
            format!(
                "the certificate has the role {}, but the role {} is required",
                other.label(),
                role.label()
            ),
        )),
        _ => Ok(identity),
    }
}

fn file_versions(paths: &Paths) -> FileVersions {
    use std::os::unix::fs::MetadataExt;

    [&paths.authority, &paths.certificate, &paths.key].map(|path| {
        let found = path.metadata().ok()?;
        Some((found.modified().ok()?, found.ino()))
    })
}

fn peer(certificates: Option<&[rustls::pki_types::CertificateDer<'_>]>) -> io::Result<Peer> {
    let certificate = certificates.and_then(|all| all.first());
    let certificate = certificate.ok_or_else(|| io::Error::other("the peer presented no certificate"))?;
    Ok(Facts::parse(certificate).map_err(io::Error::other)?.peer)
}
