//! The identity in a peer's certificate, and the rules for accepting a peer.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::SystemTime;

use super::role::Role;

/// The subject of a certificate.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Peer {
    /// The DNS names and the common name, in lower case.
    pub names: BTreeSet<String>,
    /// The DNS names, without the common name.
    pub dns_names: BTreeSet<String>,
    pub addresses: BTreeSet<IpAddr>,
    /// The role, if the certificate has exactly one known role URI.
    pub role: Option<Role>,
    /// Whether the certificate has any `urn:coordinatool:` URI, even one that is not a known role.
    pub is_ours: bool,
}

/// The certificates that are accepted even though they have no role.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Trust {
    /// Names that are accepted in certificates without a coordinatool URI. An agent lists managers here. A
    /// manager lists agents, which must also have the expected host name. Names are exact and in lower case;
    /// patterns are not supported.
    pub allowed_names: BTreeSet<String>,
    /// For a manager: the name in a certificate that all agents share, as with HALO
    /// (`HALO_SERVER_DOMAIN_NAME`). Such a certificate is accepted without a role, and without the host's own
    /// name.
    pub server_name: Option<String>,
}

/// The data that is parsed from a certificate.
pub struct Facts {
    /// The names and the role of the certificate's holder.
    pub peer: Peer,
    /// The expiry time.
    pub until: SystemTime,
    /// The expiry date, formatted for messages.
    pub until_text: String,
}

/// The reason why a certificate cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum CertificateParseError {
    #[error("cannot parse the certificate: {0}")]
    Encoding(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("cannot parse the certificate's subject alternative names: {0}")]
    AlternativeNames(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error("this demo build cannot read certificates; use the programs from `cargo build`")]
    Unsupported,
}

impl Facts {
    /// Always fails: this build cannot parse certificates.
    #[cfg(not(feature = "read-certificates"))]
    pub fn parse(_certificate: &[u8]) -> Result<Self, CertificateParseError> {
        Err(CertificateParseError::Unsupported)
    }
}

/// The reason why a validly signed certificate is not accepted. `holder` lists the names in the certificate.
#[derive(Debug, thiserror::Error)]
pub(super) enum Rejection {
    #[error("the certificate of {holder} has the role {}, not {}", found.label(), required.label())]
    OtherRole { holder: String, found: Role, required: Role },
    #[error("the certificate of {holder} does not have the role {}", required.label())]
    MissingRole { holder: String, required: Role },
    #[error("the certificate of {holder} has no valid role")]
    InvalidRole { holder: String },
    #[error("the certificate is for {holder}, not for {}", expected.join(" or "))]
    OtherName { holder: String, expected: Vec<String> },
}

impl Peer {
    /// Parses the holder's names and role from a DER certificate, without verifying it.
    ///
    /// # Errors
    /// Fails if the certificate cannot be parsed.
    pub fn of(certificate: &[u8]) -> Result<Self, String> {
        Facts::parse(certificate).map(|facts| facts.peer).map_err(|error| error.to_string())
    }

    /// Checks that an agent may accept this peer as its manager.
    pub(super) fn check_is_manager(&self, trust: &Trust) -> Result<(), Rejection> {
        let required = Role::Manager;
        let is_listed = self.names.iter().any(|name| trust.allowed_names.contains(name));
        match self.role {
            Some(Role::Manager) => Ok(()),
            Some(found) => Err(Rejection::OtherRole { holder: self.to_string(), found, required }),
            None if !self.is_ours && is_listed => Ok(()),
            None => Err(Rejection::MissingRole { holder: self.to_string(), required }),
        }
    }

    /// Checks that this peer is an agent with one of the `expected` names.
    pub(super) fn check_is_agent(&self, expected: &[String], trust: &Trust) -> Result<(), Rejection> {
        let required = Role::Agent;
        match self.role {
            Some(Role::Agent) => {}
            Some(found) => return Err(Rejection::OtherRole { holder: self.to_string(), found, required }),
            // This certificate has a coordinatool URI, but no valid role. `trust` does not apply to it:
            // `trust` is only for certificates without such a URI.
            None if self.is_ours => return Err(Rejection::InvalidRole { holder: self.to_string() }),
            // A certificate that all agents share does not name the host.
            None if trust.server_name.as_ref().is_some_and(|shared| self.has_name(shared)) => return Ok(()),
            None if self.dns_names.iter().any(|name| trust.allowed_names.contains(name)) => {}
            None => return Err(Rejection::MissingRole { holder: self.to_string(), required }),
        }

        // The agent of one host must not be able to report for another host.
        if !expected.iter().any(|name| self.has_name(name)) {
            return Err(Rejection::OtherName { holder: self.to_string(), expected: expected.to_vec() });
        }
        Ok(())
    }

    pub(super) fn check_has_role(&self, required: Role) -> Result<(), Rejection> {
        match self.role {
            Some(found) if found == required => Ok(()),
            Some(found) => Err(Rejection::OtherRole { holder: self.to_string(), found, required }),
            None => Err(Rejection::MissingRole { holder: self.to_string(), required }),
        }
    }

    /// Checks that this peer is the server named `host`.
    pub(super) fn check_is_server(&self, host: &str) -> Result<(), Rejection> {
        if self.is_ours && self.role != Some(Role::Server) {
            return Err(Rejection::MissingRole { holder: self.to_string(), required: Role::Server });
        }
        if !self.has_name(host) {
            return Err(Rejection::OtherName { holder: self.to_string(), expected: vec![host.to_owned()] });
        }
        Ok(())
    }

    /// Returns whether `name` is exactly one of the certificate's DNS names or addresses. Wildcards and the
    /// common name do not match.
    fn has_name(&self, name: &str) -> bool {
        match name.parse::<IpAddr>() {
            Ok(address) => self.addresses.contains(&address),
            Err(_) => self.dns_names.contains(&name.to_ascii_lowercase()),
        }
    }
}

/// The maximum number of a certificate's names to display. An untrusted certificate may have thousands.
const MAX_DISPLAYED_NAMES: usize = 8;
/// The maximum number of characters to display of each name.
const MAX_DISPLAYED_NAME_CHARS: usize = 64;

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses = self.addresses.iter().map(ToString::to_string);
        let count = self.names.len() + self.addresses.len();
        let shown: Vec<String> = self
            .names
            .iter()
            .map(|name| printable(name))
            .chain(addresses)
            .take(MAX_DISPLAYED_NAMES)
            .collect();
        match count {
            0 => f.write_str("(no name)"),
            _ if count > MAX_DISPLAYED_NAMES => {
                write!(f, "{} and {} more", shown.join(", "), count - MAX_DISPLAYED_NAMES)
            }
            _ => f.write_str(&shown.join(", ")),
        }
    }
}

/// Truncates a name and replaces its control characters, so that it is safe to log.
fn printable(name: &str) -> String {
    name.chars().take(MAX_DISPLAYED_NAME_CHARS).map(|c| if c.is_control() { '?' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_names_are_sanitized_for_logs() {
        let names = |names: Vec<String>| Peer { names: names.into_iter().collect(), ..Peer::default() };
        assert_eq!(names(vec![]).to_string(), "(no name)");
        assert_eq!(names(vec!["a\nERROR b\x1b[0m".into()]).to_string(), "a?ERROR b?[0m");
        assert_eq!(names(vec!["x".repeat(70_000)]).to_string(), "x".repeat(64));
        let many = names((0..2000).map(|number| format!("n{number:04}")).collect()).to_string();
        assert_eq!(many, "n0000, n0001, n0002, n0003, n0004, n0005, n0006, n0007 and 1992 more");
    }
}
