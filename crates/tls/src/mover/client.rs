//! The TLS configuration of movers and clients: their credentials, and how they verify the daemon.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::{AlwaysResolvesClientRawPublicKeys, Resumption, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore};

use super::files::{self, FileError};
use super::handshake::{OnlyThisKey, SignedServers, is_from_other_authority, refused};
use super::protocol::{ALPN_CERTIFICATE, OUR_URIS, SERVER_URI, provider};
use super::psk::Psk;

/// The files with which a mover or client authenticates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credentials {
    /// A certificate.
    Certificate {
        /// The certificates of the authorities that may sign the daemon's certificate (PEM).
        authority: PathBuf,
        /// The client's certificate, followed by any intermediate certificates (PEM).
        certificate: PathBuf,
        /// The private key of the certificate (PEM).
        key: PathBuf,
    },
    /// A pre-shared key.
    Key(PathBuf),
}

impl Credentials {
    /// Returns the paths of all credential files.
    pub fn files(&self) -> Vec<&Path> {
        match self {
            Self::Certificate { authority, certificate, key } => vec![authority, certificate, key],
            Self::Key(path) => vec![path],
        }
    }

    /// Reads the files and builds the TLS configuration.
    ///
    /// # Errors
    /// The error names the file that is unreadable or invalid.
    pub fn load(&self) -> Result<ClientConfig, FileError> {
        match self {
            Self::Certificate { authority, certificate, key } => {
                certificate_config(authority, certificate, key)
            }
            Self::Key(path) => {
                let psk = Psk::read(path)?;
                psk_config(&psk).map_err(|error| FileError::new(path, error))
            }
        }
    }
}

/// Converts a configured host to the name that is expected in the daemon's certificate.
///
/// # Errors
/// Fails if `host` is neither a DNS name nor an IP address.
pub fn server_name(host: &str) -> Result<ServerName<'static>, String> {
    let host = host.trim_end_matches('.');
    ServerName::try_from(host.to_owned())
        .map_err(|_| format!("`{host}` is neither a host name nor an IP address"))
}

/// Explains a TLS error to the administrator who configured this client.
pub fn explain(error: &rustls::Error) -> String {
    match error {
        rustls::Error::InvalidMessage(_) => {
            format!("the server did not respond with TLS (is this the plain port?): {error}")
        }
        rustls::Error::AlertReceived(alert) => explain_alert(*alert),
        // `Other` holds the reason from this crate's own checks. rustls would print it in its debug form.
        rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => {
            format!("the server's certificate is not valid: {}", reason.0)
        }
        rustls::Error::InvalidCertificate(reason) if is_from_other_authority(reason) => format!(
            "the server's certificate is not valid: it is from another certificate authority than the one in \
             tls_ca ({reason})"
        ),
        rustls::Error::InvalidCertificate(reason) => {
            format!("the server's certificate is not valid: {reason}")
        }
        error => error.to_string(),
    }
}

fn explain_alert(alert: AlertDescription) -> String {
    match alert {
        // The client selects its pre-shared key, or certificates, with the ALPN name. This alert means that
        // the server does not accept that choice.
        AlertDescription::NoApplicationProtocol => {
            "the server does not have this client's pre-shared key, or does not accept certificates"
                .to_owned()
        }
        AlertDescription::AccessDenied
        | AlertDescription::BadCertificate
        | AlertDescription::CertificateExpired
        | AlertDescription::CertificateRequired
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError
        | AlertDescription::UnknownCA
        | AlertDescription::UnsupportedCertificate => format!(
            "the server rejected this client's certificate or key ({alert:?}); see the server's log \
             for the reason"
        ),
        _ => format!("the server closed the TLS connection with the alert {alert:?}"),
    }
}

fn builder(
    provider: &Arc<CryptoProvider>,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::WantsVerifier>, rustls::Error> {
    ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
}

fn finish(mut config: ClientConfig, alpn: Vec<u8>) -> ClientConfig {
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config.enable_sni = false;
    config.alpn_protocols = vec![alpn];
    config
}

fn certificate_config(authority: &Path, certificate: &Path, key: &Path) -> Result<ClientConfig, FileError> {
    let provider = provider();
    let mut roots = RootCertStore::empty();
    for root in files::certificates(authority)? {
        roots.add(root).map_err(|error| FileError::new(authority, error))?;
    }

    let chain = files::certificates(certificate)?;
    let private_key = files::private_key(key)?;
    let own = CertifiedKey::from_der(chain, private_key, &provider)
        .map_err(|error| files::key_error(key, certificate, error))?;

    let config = builder(&provider)
        .map_err(|error| FileError::new(certificate, error))?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(SignedServers::new(Arc::new(roots), provider, is_daemon)))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)));
    Ok(finish(config, ALPN_CERTIFICATE.to_vec()))
}

fn psk_config(psk: &Psk) -> Result<ClientConfig, rustls::Error> {
    let provider = provider();
    let verifier = OnlyThisKey::new(psk.server_public()?, Arc::clone(&provider));
    let config = builder(&provider)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_client_cert_resolver(Arc::new(AlwaysResolvesClientRawPublicKeys::new(psk.client()?)));
    Ok(finish(config, psk.alpn()))
}

/// Checks that the certificate is for the host that the client connected to. If the certificate has a role,
/// it must be `server`, so that an HA agent cannot pose as the daemon.
fn is_daemon(certificate: &CertificateDer<'_>, expected_name: &ServerName<'_>) -> Result<(), rustls::Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, expected_name)?;
    let entity = webpki::EndEntityCert::try_from(certificate)
        .map_err(|_| rustls::Error::InvalidCertificate(CertificateError::BadEncoding))?;
    let mut ours = entity.valid_uri_names().filter(|uri| uri.starts_with(OUR_URIS)).peekable();
    if ours.peek().is_some() && !ours.any(|uri| uri == SERVER_URI) {
        return Err(refused("it does not have the role server"));
    }
    Ok(())
}
