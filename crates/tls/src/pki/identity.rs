//! A certificate with its key and its authorities, read from files.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::error::Error;
use super::expiry::Expiry;
use super::paths::Paths;
use super::peer::{Facts, Peer, Rejection, Trust};
use super::role::Role;
use super::verify::SignedClients;
use crate::external::{self, ServerTrust};
use crate::mover::files;
use crate::mover::handshake::{SignedServers, refused};

/// With this ALPN name, a client asks the web UI to authenticate it by its certificate. Browsers are never asked for
/// one, because some would then show a dialog.
pub const WEB_API_PROTOCOL: &[u8] = b"coordinatool-api";

/// Disables session resumption and early data, so that every connection is fully authenticated.
pub fn no_resumption(mut config: ServerConfig) -> ServerConfig {
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    config
}

/// Returns the configuration of a client without a certificate. It accepts only the server with the name or
/// address `host`, whose certificate is from an authority in the file `authority`.
pub fn anonymous_client_config(authority: &Path, host: &str) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    for certificate in files::certificates(authority)? {
        roots.add(certificate).map_err(|error| Error::file(authority, error))?;
    }
    let host = host.to_owned();
    let admits = move |peer: &Peer| peer.check_is_server(&host);
    client_config_for(Arc::new(roots), crate::mover::provider(), admits)
}

/// Returns a configuration without a client certificate that accepts the servers for which `admits` succeeds.
fn client_config_for(
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    admits: impl Fn(&Peer) -> Result<(), Rejection> + Send + Sync + 'static,
) -> Result<ClientConfig, Error> {
    let check =
        move |certificate: &CertificateDer<'_>, _: &ServerName<'_>| check_holder(certificate, &admits);
    let verifier = SignedServers::new(roots, provider.clone(), check);
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();

    // Every connection is fully authenticated.
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config.enable_sni = false;
    Ok(config)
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
        let authorities = files::certificates(&paths.authority)?;
        let chain = files::certificates(&paths.certificate)?;
        let private_key = files::private_key(&paths.key)?;

        // A peer's certificate must be signed by one of these authorities.
        let mut roots = RootCertStore::empty();
        let mut expiries = Vec::new();
        for authority in &authorities {
            roots.add(authority.clone()).map_err(|error| Error::file(&paths.authority, error))?;
            let facts = Facts::parse(authority).map_err(|error| Error::file(&paths.authority, error))?;
            expiries.push((paths.authority.display().to_string(), Expiry::from(&facts)));
        }

        // The first certificate is this side's own. Intermediate certificates follow it.
        let Some(own) = chain.first() else {
            return Err(Error::file(&paths.certificate, "the file contains no certificate"));
        };
        let facts = Facts::parse(own).map_err(|error| Error::file(&paths.certificate, error))?;
        expiries.push((paths.certificate.display().to_string(), Expiry::from(&facts)));
        // For an authority's own identity, both paths name `ca.crt`, which must not cause two warnings.
        expiries.dedup();

        // This fails if the key does not belong to the certificate.
        let provider = crate::mover::provider();
        let key = CertifiedKey::from_der(chain, private_key, &provider)
            .map_err(|error| files::key_error(&paths.key, &paths.certificate, error))?;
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
    pub fn server_config_for<E: fmt::Display>(
        &self,
        admits: impl Fn(&Peer) -> Result<(), E> + Send + Sync + 'static,
    ) -> Result<ServerConfig, Error> {
        let check = move |certificate: &CertificateDer<'_>| check_holder(certificate, &admits);
        let verifier =
            SignedClients::new(self.roots.clone(), self.provider.clone(), check).map_err(Error::other)?;
        let config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])
            .map_err(Error::other)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(Arc::new(self.resolver()));
        Ok(no_resumption(config))
    }

    /// Returns a server configuration that requests no certificate from its clients.
    pub(super) fn anonymous_server_config(&self) -> Result<ServerConfig, rustls::Error> {
        let config = ServerConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(&[&rustls::version::TLS13])?
            .with_no_client_auth()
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

    /// Returns the web UI's configuration for clients that ask for [`WEB_API_PROTOCOL`]. It accepts viewers and
    /// administrators.
    pub(super) fn web_api_server_config(&self) -> Result<ServerConfig, Error> {
        let mut config = self.server_config_for(|peer| match peer.role {
            Some(Role::Admin) => Ok(()),
            _ => peer.check_has_role(Role::ReadOnly),
        })?;
        config.alpn_protocols = vec![WEB_API_PROTOCOL.to_vec()];
        Ok(config)
    }

    /// Returns the configuration of a client that shows its certificate to the web UI, and accepts only the web UI.
    pub fn web_api_client_config(&self) -> Result<ClientConfig, Error> {
        let check = |certificate: &CertificateDer<'_>| {
            check_holder(certificate, |peer| peer.check_has_role(Role::Web))
        };
        let verifier =
            SignedClients::new(self.roots.clone(), self.provider.clone(), check).map_err(Error::other)?;
        let mut config = external::client_config(WebUiTrust(Arc::new(verifier))).map_err(Error::other)?;
        config.client_auth_cert_resolver = Arc::new(self.resolver());
        config.alpn_protocols = vec![WEB_API_PROTOCOL.to_vec()];
        Ok(config)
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
        admits: impl Fn(&Peer) -> Result<(), Rejection> + Send + Sync + 'static,
    ) -> Result<ClientConfig, Error> {
        let mut config = client_config_for(self.roots.clone(), self.provider.clone(), admits)?;
        config.client_auth_cert_resolver = Arc::new(self.resolver());
        Ok(config)
    }

    fn resolver(&self) -> SingleCertAndKey {
        SingleCertAndKey::from(self.key.clone())
    }
}

/// The web UI's certificate from the site's authority is a client certificate, and names no host. Its HTTPS certificate
/// is of no use here, because it can come from any authority.
#[derive(Debug)]
struct WebUiTrust(Arc<dyn ClientCertVerifier>);

impl ServerTrust for WebUiTrust {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), rustls::Error> {
        self.0.verify_client_cert(certificate, intermediates, now).map(drop)
    }
}

/// Applies `admits` to the holder of a certificate whose signature has been verified.
fn check_holder<E: fmt::Display>(
    certificate: &CertificateDer<'_>,
    admits: impl Fn(&Peer) -> Result<(), E>,
) -> Result<(), rustls::Error> {
    let facts = Facts::parse(certificate).map_err(|error| refused(error.to_string()))?;
    admits(&facts.peer).map_err(|error| refused(error.to_string()))
}
