//! A certificate with its key and its authorities, read from files.

use std::fmt;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::peer::{Facts, Peer, Trust};
use super::verify::SignedClients;
use super::{Error, Expiry, Paths};
use crate::mover::files::{certificates, read_key};
use crate::mover::handshake::{SignedServers, refused};

/// Disables session resumption and early data, so that every connection is fully authenticated.
pub fn no_resumption(mut config: ServerConfig) -> ServerConfig {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    config
}

/// A certificate with its private key, and the trusted authorities.
#[derive(Clone)]
pub struct Identity {
    key: Arc<CertifiedKey>,
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    peer: Peer,
    /// The file name and the expiry of each certificate.
    expiries: Vec<(String, Expiry)>,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").field("peer", &self.peer).finish_non_exhaustive()
    }
}

impl Identity {
    /// Loads the files. Errors name the file. An expired certificate is accepted, because it may be renewed
    /// while the program runs; [`Identity::warnings`] reports it.
    pub fn load(paths: &Paths) -> Result<Self, Error> {
        let provider = crate::mover::provider();
        let authorities = certificates(&paths.authority)?;
        let chain = certificates(&paths.certificate)?;
        let key = read_key(&paths.key)?;
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
            .map_err(|error| Error::file(&paths.key, format!("not a private key: {error}")))?;
        let mut roots = RootCertStore::empty();
        let mut expiries = Vec::new();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| Error::file(&paths.authority, error))?;
            let facts = Facts::of(authority).map_err(|error| Error::file(&paths.authority, error))?;
            expiries.push((paths.authority.display().to_string(), Expiry::from(&facts)));
        }
        let [own, ..] = chain.as_slice() else {
            return Err(Error::file(&paths.certificate, "the file contains no certificate"));
        };
        let facts = Facts::of(own).map_err(|error| Error::file(&paths.certificate, error))?;
        expiries.push((paths.certificate.display().to_string(), Expiry::from(&facts)));
        let key = CertifiedKey::from_der(chain, key, &provider).map_err(|error| match error {
            rustls::Error::InconsistentKeys(_) => Error::file(
                &paths.key,
                format!("the key does not match the certificate {}", paths.certificate.display()),
            ),
            error => Error::file(&paths.key, error),
        })?;
        expiries.dedup();
        Ok(Self { key: Arc::new(key), roots: Arc::new(roots), provider, peer: facts.peer, expiries })
    }

    /// Returns the names and the role in this certificate, as a peer sees them.
    pub fn peer(&self) -> &Peer {
        &self.peer
    }

    /// Returns a warning for each certificate that has expired or expires within 30 days.
    pub fn warnings(&self, now: SystemTime) -> Vec<String> {
        self.expiries.iter().filter_map(|(file, expiry)| expiry.warning(file, now)).collect()
    }

    /// Returns the earliest expiry time of this certificate and the authorities' certificates.
    pub fn expires(&self) -> Option<SystemTime> {
        self.expiries.iter().map(|(_, expiry)| expiry.time).min()
    }

    /// Returns the server configuration of an agent, which accepts only managers.
    pub fn server_config(&self, trust: &Trust) -> Result<ServerConfig, Error> {
        let trust = trust.clone();
        self.server_config_for(move |peer| peer.check_is_manager(&trust))
    }

    /// Returns a server configuration that accepts the clients for which `admits` succeeds.
    pub fn server_config_for(
        &self,
        admits: impl Fn(&Peer) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<ServerConfig, Error> {
        let check = move |certificate: &CertificateDer<'_>| {
            Facts::of(certificate).and_then(|facts| admits(&facts.peer)).map_err(refused)
        };
        let verifier =
            SignedClients::new(self.roots.clone(), self.provider.clone(), check).map_err(Error::other)?;
        let config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(Error::other)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(self.resolver()));
        Ok(no_resumption(config))
    }

    /// Returns the client configuration of a manager. It accepts only an agent with one of the `expected`
    /// names: the host's name or its configured address.
    pub fn client_config(&self, expected: &[&str], trust: &Trust) -> Result<ClientConfig, Error> {
        let expected: Vec<String> = expected.iter().map(|name| (*name).to_owned()).collect();
        let trust = trust.clone();
        // Ignore the name that was used to connect, because an address may have moved to another host.
        self.client_config_for(move |peer| peer.check_is_agent(&expected, &trust))
    }

    /// Returns the configuration of an API client, which accepts only the server with this name or address.
    pub fn api_client_config(&self, host: &str) -> Result<ClientConfig, Error> {
        let host = host.to_owned();
        self.client_config_for(move |peer| peer.check_is_server(&host))
    }

    /// Returns a configuration for third-party servers. It also allows TLS 1.2, the highest version that etcd
    /// 3.4.23 supports.
    pub(super) fn foreign_client_config(&self) -> Result<ClientConfig, rustls::Error> {
        let config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_safe_default_protocol_versions()?;
        Ok(config
            .with_root_certificates(self.roots.clone())
            .with_client_cert_resolver(Arc::new(self.resolver())))
    }

    fn client_config_for(
        &self,
        admits: impl Fn(&Peer) -> Result<(), String> + Send + Sync + 'static,
    ) -> Result<ClientConfig, Error> {
        let check = move |certificate: &CertificateDer<'_>, _: &ServerName<'_>| {
            Facts::of(certificate).and_then(|facts| admits(&facts.peer)).map_err(refused)
        };
        let verifier = SignedServers::new(self.roots.clone(), self.provider.clone(), check);
        let mut config = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(Arc::new(self.resolver()));
        config.resumption = Resumption::disabled();
        config.enable_early_data = false;
        config.enable_sni = false;
        Ok(config)
    }

    fn resolver(&self) -> SingleCertAndKey {
        SingleCertAndKey::from(self.key.clone())
    }
}
