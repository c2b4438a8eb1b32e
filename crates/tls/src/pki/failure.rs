//! Names the cause of a failed TLS connection.

use std::io;
use std::path::{Path, PathBuf};

use rustls::{AlertDescription, CertificateError};

use crate::mover::handshake::is_from_other_authority;

/// A TLS error of an [`super::Endpoint`]. `authority` is the file with the certificate authorities that the
/// endpoint trusts.
#[derive(Debug, thiserror::Error)]
#[error("{}", describe(cause, &format!("the one in {}", authority.display())))]
struct HandshakeError {
    #[source]
    cause: rustls::Error,
    authority: PathBuf,
}

/// Replaces the text of a TLS error with its cause in an administrator's terms. Other errors are unchanged.
pub(super) fn with_cause(error: io::Error, authority: &Path) -> io::Error {
    let Some(cause) = tls_error(&error).cloned() else { return error };
    io::Error::new(error.kind(), HandshakeError { cause, authority: authority.to_owned() })
}

fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    let inner = error.get_ref()?;
    match inner.downcast_ref::<HandshakeError>() {
        Some(handshake) => Some(&handshake.cause),
        None => inner.downcast_ref(),
    }
}

/// Returns whether an I/O error comes from TLS: one side rejected the other's certificate, or the peer does
/// not use TLS.
///
/// A client sees the rejection of its certificate only on its first read, because the TLS 1.3 handshake does
/// not wait for the server to verify it.
pub fn is_distrust(error: &io::Error) -> bool {
    tls_error(error).is_some()
}

/// Returns whether a handshake failed because the peer sent something other than TLS.
pub fn is_not_tls(error: &io::Error) -> bool {
    matches!(tls_error(error), Some(rustls::Error::InvalidMessage(_)))
}

/// Describes the error of a TLS connection that does not belong to an [`super::Endpoint`].
pub fn describe_failure(error: &io::Error) -> String {
    match tls_error(error) {
        Some(cause) => describe(cause, "the one that this host trusts"),
        None => error.to_string(),
    }
}

/// Describes a TLS error for an administrator. `trusted` names the certificate authority that this host
/// trusts.
fn describe(error: &rustls::Error, trusted: &str) -> String {
    match error {
        rustls::Error::InvalidCertificate(reason) if is_from_other_authority(reason) => format!(
            "the peer's certificate is from another certificate authority than {trusted}; issue all \
             certificates of the site from one authority"
        ),
        // `Other` holds the reason from this crate's own checks. rustls would print it in its debug form.
        rustls::Error::InvalidCertificate(CertificateError::Other(reason)) => reason.0.to_string(),
        rustls::Error::InvalidMessage(_) => "the peer does not use TLS on this port".to_owned(),
        // The peer's rustls sends `DecryptError` if the authority that it trusts has the same name as the
        // issuer of our certificate, but another key.
        rustls::Error::AlertReceived(
            alert @ (AlertDescription::UnknownCA | AlertDescription::DecryptError),
        ) => format!(
            "the peer does not trust the certificate authority of this host's certificate (TLS alert \
             {alert:?}); issue all certificates of the site from one authority"
        ),
        _ => error.to_string(),
    }
}
