//! Parses the names, role and expiry time of a certificate.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::{Duration, SystemTime};

use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::peer::Facts;
use super::{Peer, Role};
use crate::mover::OUR_URIS;

impl Facts {
    /// Parses a certificate in DER.
    pub fn of(certificate: &[u8]) -> Result<Self, String> {
        let (_, parsed) = X509Certificate::from_der(certificate)
            .map_err(|error| format!("cannot parse the certificate: {error}"))?;
        let mut peer = Peer::default();
        let common = parsed.subject().iter_common_name().filter_map(|name| name.as_str().ok());
        peer.names.extend(common.map(str::to_ascii_lowercase));
        let alternative = parsed
            .subject_alternative_name()
            .map_err(|error| format!("cannot parse the certificate's subject alternative names: {error}"))?;
        let mut roles = BTreeSet::new();
        for name in alternative.iter().flat_map(|names| &names.value.general_names) {
            match name {
                GeneralName::DNSName(name) => {
                    peer.dns_names.insert(name.to_ascii_lowercase());
                }
                GeneralName::IPAddress(bytes) => peer.addresses.extend(address(bytes)),
                GeneralName::URI(uri) if uri.starts_with(OUR_URIS) => {
                    peer.is_ours = true;
                    roles.extend(Role::ALL.into_iter().filter(|role| role.uri() == *uri));
                }
                _ => {}
            }
        }
        peer.names.extend(peer.dns_names.iter().cloned());
        // A certificate with several roles gets none, because it would defeat the separation of roles.
        peer.role = if roles.len() == 1 { roles.first().copied() } else { None };
        let until = parsed.validity().not_after;
        Ok(Self {
            peer,
            until: SystemTime::UNIX_EPOCH
                + Duration::from_secs(u64::try_from(until.timestamp()).unwrap_or(0)),
            until_text: until.to_datetime().date().to_string(),
        })
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let four = <[u8; 4]>::try_from(bytes).map(|bytes| Ipv4Addr::from(bytes).into());
    let sixteen = || <[u8; 16]>::try_from(bytes).map(|bytes| Ipv6Addr::from(bytes).into());
    four.or_else(|_| sixteen()).ok()
}
