//! Parses the names, role and expiry time of a certificate.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::peer::{CertificateParseError, Facts, Peer};
use super::role::Role;
use crate::mover::OUR_URIS;

impl Facts {
    /// Parses a certificate in DER.
    pub fn parse(certificate: &[u8]) -> Result<Self, CertificateParseError> {
        let (_, parsed) = X509Certificate::from_der(certificate)
            .map_err(|error| CertificateParseError::Encoding(error.into()))?;

        let expiry = parsed.validity().not_after;
        let seconds_since_epoch = u64::try_from(expiry.timestamp()).unwrap_or(0);
        Ok(Self {
            peer: holder(&parsed)?,
            until: SystemTime::UNIX_EPOCH + Duration::from_secs(seconds_since_epoch),
            until_text: expiry.to_datetime().date().to_string(),
        })
    }
}

/// Returns the names and the role of a certificate's holder.
fn holder(certificate: &X509Certificate<'_>) -> Result<Peer, CertificateParseError> {
    let alternative_names = certificate
        .subject_alternative_name()
        .map_err(|error| CertificateParseError::AlternativeNames(error.into()))?;

    let mut peer = Peer::default();
    let mut roles = BTreeSet::new();
    for name in alternative_names.iter().flat_map(|names| &names.value.general_names) {
        match name {
            GeneralName::DNSName(name) => {
                peer.dns_names.insert(name.to_ascii_lowercase());
            }
            GeneralName::IPAddress(bytes) => peer.addresses.extend(address(bytes)),
            // `ctool cert` stores the role as a URI with this prefix. Such a URI marks the certificate as one
            // of coordinatool's, even if the role is unknown.
            GeneralName::URI(uri) if uri.starts_with(OUR_URIS) => {
                peer.is_ours = true;
                roles.extend(Role::ALL.into_iter().filter(|role| role.uri() == *uri));
            }
            _ => {}
        }
    }

    // `names` has the common names and the DNS names together.
    let common_names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    peer.names.extend(common_names.map(str::to_ascii_lowercase));
    peer.names.extend(peer.dns_names.iter().cloned());

    // A certificate with several roles gets none, because it would defeat the separation of roles.
    peer.role = if roles.len() == 1 { roles.first().copied() } else { None };
    Ok(peer)
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match <[u8; 4]>::try_from(bytes) {
        Ok(ipv4) => Some(ipv4.into()),
        Err(_) => <[u8; 16]>::try_from(bytes).ok().map(IpAddr::from),
    }
}
