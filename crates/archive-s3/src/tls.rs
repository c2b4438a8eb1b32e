//! Decides which certificates of a server are trusted.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use coordinatool_tls::external::{self, ServerTrust};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, Error, RootCertStore};

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read the certificates in {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: pem::Error },
    #[error("{} contains no certificate in PEM format", path.display())]
    NoCertificate { path: PathBuf },
    #[error(transparent)]
    Protocol(#[from] Error),
}

/// Trusts the certificates in the file `ca`, or else those of the system.
pub(crate) fn client_config(ca: Option<&Path>) -> Result<Arc<ClientConfig>, TlsError> {
    let trusted = match ca {
        Some(path) => CertificateDer::pem_file_iter(path)
            .and_then(Iterator::collect)
            .map_err(|source| TlsError::Unreadable { path: path.to_owned(), source })?,
        None => rustls_native_certs::load_native_certs().certs,
    };
    let verifier = Verifier::new(trusted);
    if let Some(path) = ca
        && verifier.roots.is_empty()
    {
        return Err(TlsError::NoCertificate { path: path.to_owned() });
    }

    Ok(Arc::new(external::client_config(verifier)?))
}

/// Verifies like rustls, but also accepts a server that presents one of the trusted certificates itself.
///
/// `openssl req -x509` marks its self-signed certificates as authorities, and rustls rejects an authority's
/// certificate on a server.
#[derive(Debug)]
struct Verifier {
    trusted: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        let algorithms = coordinatool_tls::mover::provider().signature_verification_algorithms;
        Self { trusted, roots, algorithms }
    }
}

impl ServerTrust for Verifier {
    fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let parsed = ParsedCertificate::try_from(certificate)?;
        let algorithms = self.algorithms.all;
        match verify_server_cert_signed_by_trust_anchor(&parsed, &self.roots, intermediates, now, algorithms)
        {
            // webpki checks the certificate's dates before it reports this error, so the dates are valid.
            Err(error) if is_authority_on_server(&error) => {
                if !self.trusted.contains(certificate) {
                    return Err(CertificateError::UnknownIssuer.into());
                }
            }
            result => result?,
        }

        verify_server_name(&parsed, name)
    }
}

fn is_authority_on_server(error: &Error) -> bool {
    let Error::InvalidCertificate(CertificateError::Other(cause)) = error else { return false };
    matches!(cause.0.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};

    use super::*;

    fn self_signed_authority(last_year: i32) -> CertificateDer<'static> {
        let mut parameters = CertificateParams::new(["s3.test".to_owned()]).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        parameters.self_signed(&KeyPair::generate().unwrap()).unwrap().into()
    }

    #[test]
    fn a_self_signed_certificate_must_be_trusted_current_and_for_this_server() {
        let [current, expired, unknown] = [3000, 2000, 3000].map(self_signed_authority);
        let verifier = Verifier::new(vec![current.clone(), expired.clone()]);
        let accepts = |certificate, name: &'static str| {
            let name = name.try_into().unwrap();
            verifier.verify(certificate, &[], &name, UnixTime::now()).is_ok()
        };

        assert!(accepts(&current, "s3.test"));
        assert!(!accepts(&current, "other.test"));
        assert!(!accepts(&expired, "s3.test"));
        assert!(!accepts(&unknown, "s3.test"));
    }
}
