//! The identity in a peer's certificate, and the rules for accepting a peer.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;
use std::time::SystemTime;

use super::Role;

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
    /// The names and the role of its holder.
    pub peer: Peer,
    /// The expiry time.
    pub until: SystemTime,
    /// The expiry date, formatted for messages.
    pub until_text: String,
}

#[cfg(not(feature = "read-certificates"))]
impl Facts {
    /// Always fails: this build cannot parse certificates.
    pub fn of(_certificate: &[u8]) -> Result<Self, String> {
        Err("this demo build cannot read certificates; use the programs from `cargo build`".to_owned())
    }
}

impl Peer {
    /// Parses the holder's names and role from a DER certificate, without verifying it.
    ///
    /// # Errors
    /// Fails if the certificate cannot be parsed.
    pub fn of(certificate: &[u8]) -> Result<Self, String> {
        Facts::of(certificate).map(|facts| facts.peer)
    }

    /// Checks that an agent may accept this peer as its manager.
    pub(super) fn check_is_manager(&self, trust: &Trust) -> Result<(), String> {
        match self.role {
            Some(Role::Manager) => Ok(()),
            Some(Role::Agent) => Err(format!("the certificate of {self} has the role agent, not manager")),
            Some(role) => {
                Err(format!("the certificate of {self} has the role {}, not manager", role.label()))
            }
            None if !self.is_ours && self.names.iter().any(|name| trust.allowed_names.contains(name)) => {
                Ok(())
            }
            None => Err(format!("the certificate of {self} does not have the role manager")),
        }
    }

    /// Checks that this peer is an agent with one of the `expected` names.
    pub(super) fn check_is_agent(&self, expected: &[String], trust: &Trust) -> Result<(), String> {
        let is_expected = expected.iter().any(|name| self.has_name(name));
        match self.role {
            Some(Role::Manager) => {
                return Err(format!("the certificate of {self} has the role manager, not agent"));
            }
            Some(Role::Agent) => {}
            Some(role) => {
                return Err(format!("the certificate of {self} has the role {}, not agent", role.label()));
            }
            None => {
                if self.is_ours {
                    return Err(format!("the certificate of {self} has no valid role"));
                }
                if trust.server_name.as_ref().is_some_and(|shared| self.has_name(shared)) {
                    return Ok(());
                }
                if !self.dns_names.iter().any(|name| trust.allowed_names.contains(name)) {
                    return Err(format!("the certificate of {self} does not have the role agent"));
                }
            }
        }
        if is_expected {
            return Ok(());
        }
        Err(format!("the certificate is for {self}, not for {}", expected.join(" or ")))
    }

    /// Checks that this peer is the server named `host`.
    pub(super) fn check_is_server(&self, host: &str) -> Result<(), String> {
        if self.is_ours && self.role != Some(Role::Server) {
            return Err(format!("the certificate of {self} does not have the role server"));
        }
        if self.has_name(host) {
            Ok(())
        } else {
            Err(format!("the certificate is for {self}, not for {host}"))
        }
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
