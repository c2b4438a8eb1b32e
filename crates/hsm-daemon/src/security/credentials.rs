//! The daemon's certificates and pre-shared keys, which are reloaded when their files change.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use coordinatool_http::access::Access;
use coordinatool_tls::mover::files::FileVersion;
use coordinatool_tls::mover::handshake::OnlyThisKey;
use coordinatool_tls::mover::{ALPN_CERTIFICATE, FileError, Psk, files};
use coordinatool_tls::pki::peer::Facts;
use coordinatool_tls::pki::{Identity, Paths, Peer, Role, no_resumption};
use parking_lot::{Mutex, MutexGuard};
use rustls::ServerConfig;
use rustls::pki_types::CertificateDer;
use rustls::server::AlwaysResolvesServerRawPublicKeys;

use super::policy::{Policy, Principal, is_daemon_certificate};

/// Paths of the credential files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Sources {
    /// The certificate files, if certificate authentication is enabled.
    pub certificate: Option<Paths>,
    /// The pre-shared key files, each with the access that it grants.
    pub keys: Vec<(PathBuf, Access)>,
}

impl Sources {
    /// Returns the metadata by which a change of each file is detected.
    fn file_versions(&self) -> Vec<FileVersion> {
        let paths = self.certificate.iter().flat_map(|p| [&p.authority, &p.certificate, &p.key]);
        paths.chain(self.keys.iter().map(|(path, _)| path)).map(|path| files::file_version(path)).collect()
    }
}

/// The credentials from the last successful load.
#[derive(Debug)]
struct Loaded {
    certificate: Option<Identity>,
    keys: Vec<(Psk, Access)>,
}

impl Loaded {
    fn read(sources: &Sources) -> Result<Self, FileError> {
        let certificate = match &sources.certificate {
            Some(paths) => Some(Identity::load(paths).map_err(|error| match error {
                coordinatool_tls::pki::Error::File { path, what } => FileError { path, what },
                other => FileError::new(&paths.certificate, other),
            })?),
            None => None,
        };
        let mut keys: Vec<(Psk, Access)> = Vec::new();
        for (path, access) in &sources.keys {
            let psk = Psk::read(path)?;
            if keys.iter().any(|(other, _)| other.id() == psk.id()) {
                return Err(FileError::new(
                    path,
                    "contains the same key as the file of another role; each role needs its own key",
                ));
            }
            keys.push((psk, *access));
        }
        Ok(Self { certificate, keys })
    }

    fn ids(&self) -> BTreeMap<String, Access> {
        self.keys.iter().map(|(psk, access)| (psk.id().to_owned(), *access)).collect()
    }
}

/// Certificates, keys and the access policy, shared by the TLS handshake thread and the main loop.
#[derive(Debug, Clone)]
pub struct Credentials(Arc<Mutex<State>>);

#[derive(Debug)]
struct State {
    sources: Sources,
    file_versions: Vec<FileVersion>,
    loaded: Loaded,
    policy: Arc<Policy>,
    /// The value of `host`, which names this daemon and its standbys.
    daemon_hosts: String,
    /// The TLS configuration for each ALPN protocol name. Rebuilt after every change.
    configs: BTreeMap<Vec<u8>, Arc<ServerConfig>>,
}

impl Credentials {
    /// Loads the credential files and fills in the key ids of `policy`.
    ///
    /// # Errors
    /// Fails if a file cannot be used. The error names the file.
    pub fn open(sources: Sources, policy: Policy) -> Result<Self, FileError> {
        // Take the versions before reading, so that a concurrent change is detected by the next refresh.
        let file_versions = sources.file_versions();
        let loaded = Loaded::read(&sources)?;
        let mut state = State {
            sources,
            file_versions,
            loaded,
            policy: Arc::new(policy),
            daemon_hosts: String::new(),
            configs: BTreeMap::new(),
        };
        state.rebuild_configs()?;
        Ok(Self(Arc::new(Mutex::new(state))))
    }

    pub(crate) fn set_daemon_hosts(&self, hosts: &str) {
        hosts.clone_into(&mut self.state().daemon_hosts);
    }

    /// Gives the role `admin` to the certificates of this daemon and its standbys. A client or mover presents
    /// such a certificate if it runs on a daemon's host and shares the daemon's configuration file.
    pub(crate) fn with_effective_role(&self, mut peer: Peer) -> Peer {
        let state = self.state();
        if let Some(own) = &state.loaded.certificate
            && is_daemon_certificate(&peer, own.peer(), &state.daemon_hosts)
        {
            peer.role = Some(Role::Admin);
        }
        peer
    }

    /// Returns the current access policy.
    pub fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.state().policy)
    }

    /// Returns warnings about certificates that have expired or expire soon.
    pub fn warnings(&self, now: SystemTime) -> Vec<String> {
        self.state().loaded.certificate.iter().flat_map(|identity| identity.warnings(now)).collect()
    }

    /// Replaces the policy and the credential files.
    ///
    /// # Errors
    /// Fails, without changing anything, if a file cannot be used. The error names the file.
    pub fn reconfigure(&self, sources: Sources, policy: Policy) -> Result<(), FileError> {
        let file_versions = sources.file_versions();
        let loaded = Loaded::read(&sources)?;
        let mut state = self.state();
        state.sources = sources;
        state.file_versions = file_versions;
        state.loaded = loaded;
        state.policy = Arc::new(policy);
        state.rebuild_configs()
    }

    /// Reloads the files if they have changed, and logs the result. If the new files are invalid, the
    /// previous credentials stay in use. Does blocking I/O. Returns whether the credentials were replaced.
    pub fn refresh(&self) -> bool {
        // The lock is not held while files are read, because the main loop also takes it.
        let (sources, before) = {
            let state = self.state();
            (state.sources.clone(), state.file_versions.clone())
        };
        let file_versions = sources.file_versions();
        if file_versions == before {
            return false;
        }

        let read = Loaded::read(&sources);
        let mut state = self.state();

        // A reload has replaced the list of files in the meantime.
        if state.sources != sources {
            return false;
        }

        // The versions of invalid files are recorded too, so that they are reported only once.
        state.file_versions = file_versions;
        match read {
            Ok(loaded) => {
                state.loaded = loaded;
                match state.rebuild_configs() {
                    Ok(()) => tracing::info!("TLS: reloaded the certificates and keys"),
                    Err(error) => tracing::warn!("TLS: {error}"),
                }
                true
            }
            Err(error) => {
                tracing::warn!(
                    "TLS: the changed certificate or key files are not usable; keeping the previous \
                     ones: {error}"
                );
                false
            }
        }
    }

    /// Returns the TLS configuration for a client that offers these ALPN names. A client without ALPN is
    /// assumed to use a certificate.
    pub fn config<'a>(&self, offered: Option<impl Iterator<Item = &'a [u8]>>) -> Option<Arc<ServerConfig>> {
        let state = self.state();
        match offered {
            None => state.configs.get(ALPN_CERTIFICATE).cloned(),
            Some(mut offered) => offered.find_map(|name| state.configs.get(name).cloned()),
        }
    }

    /// Returns an arbitrary TLS configuration, which is needed to send an alert to a client whose ALPN names
    /// are all unknown.
    pub fn any_config(&self) -> Option<Arc<ServerConfig>> {
        self.state().configs.values().next().cloned()
    }

    /// Identifies a peer from the negotiated ALPN name and the certificate or raw key that it presented.
    pub fn principal(&self, alpn: Option<&[u8]>, shown: &CertificateDer<'_>) -> Result<Principal, String> {
        let key = alpn.and_then(|name| std::str::from_utf8(name).ok());
        if let Some(id) = key.and_then(|name| name.strip_prefix(coordinatool_tls::mover::ALPN_PSK)) {
            return Ok(Principal::Key { id: id.to_owned() });
        }
        let peer = Facts::parse(shown).map_err(|error| error.to_string())?.peer;
        Ok(Principal::Certificate(Box::new(self.with_effective_role(peer))))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // The state is consistent whenever the lock is released.
        self.0.lock()
    }
}

impl State {
    /// Rebuilds the policy's keys and the TLS configurations from the loaded credentials.
    fn rebuild_configs(&mut self) -> Result<(), FileError> {
        let mut policy = Policy::clone(&self.policy);
        policy.keys = self.loaded.ids();
        self.policy = Arc::new(policy);

        let mut configs = BTreeMap::new();
        let paths = self.sources.certificate.as_ref();
        if let (Some(identity), Some(paths)) = (&self.loaded.certificate, paths) {
            let failed = |error: coordinatool_tls::pki::Error| FileError::new(&paths.certificate, error);
            let policy = Arc::clone(&self.policy);
            let admits = move |peer: &Peer| policy.access_of_certificate(peer).map(drop);
            let config = identity.server_config_for(admits).map_err(failed)?;
            configs.insert(ALPN_CERTIFICATE.to_vec(), with_alpn(config, ALPN_CERTIFICATE));
        }
        for (psk, _) in &self.loaded.keys {
            let failed = |error: rustls::Error| FileError::new(std::path::Path::new("psk_file"), error);
            let config = psk_config(psk).map_err(failed)?;
            configs.insert(psk.alpn(), with_alpn(config, &psk.alpn()));
        }
        self.configs = configs;
        Ok(())
    }
}

/// Builds the TLS configuration for clients that use this pre-shared key.
fn psk_config(psk: &Psk) -> Result<ServerConfig, rustls::Error> {
    let provider = coordinatool_tls::mover::provider();
    let verifier = OnlyThisKey::new(psk.client_public()?, Arc::clone(&provider));
    let config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(verifier))
        .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(psk.server()?)));
    Ok(no_resumption(config))
}

fn with_alpn(mut config: ServerConfig, alpn: &[u8]) -> Arc<ServerConfig> {
    config.alpn_protocols = vec![alpn.to_vec()];
    Arc::new(config)
}
