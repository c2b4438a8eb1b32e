//! Parses the lists of services in `web.conf` and `services.conf`.

use std::collections::BTreeMap;
use std::fmt;

use coordinatool_base::config::nodeset::NodeSet;

use crate::address;

/// The default port of the observer, which is also that of lustrefs-exporter.
pub const OBSERVER_PORT: u16 = 32221;
/// Maximum number of servers in all `observe` lines together.
const MAX_SERVERS: usize = 10_000;

/// The reason why a list of services is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ListError {
    #[error("{0:?} is not HOST or HOST:PORT")]
    InvalidHost(String),
    #[error("invalid node set {hosts:?}: {source}")]
    InvalidNodeSet { hosts: String, source: coordinatool_base::error::Error },
    #[error("too many servers; the limit is {MAX_SERVERS}")]
    TooManyServers,
}

/// The address of a service.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    pub host: String,
    pub port: u16,
}

impl HostPort {
    pub fn parse(text: &str, usual_port: u16) -> Result<Self, ListError> {
        let (host, port) =
            address::split(text, usual_port).ok_or_else(|| ListError::InvalidHost(text.to_owned()))?;
        Ok(Self { host: host.to_str().into_owned(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Parses a list of groups. The members of a group are joined with `+`. They are the managers of one cluster,
/// the daemons of one file system, or the policy engines of one file system.
pub fn parse_groups(value: &str, usual_port: u16) -> Result<Vec<Vec<HostPort>>, ListError> {
    let groups = value.split([' ', '\t', ',']).filter(|group| !group.is_empty());
    groups.map(|group| group.split('+').map(|peer| HostPort::parse(peer, usual_port)).collect()).collect()
}

/// Adds the observers of an `observe` line, by server name. Each word is `NODESET[:PORT]` or
/// `NAME=HOST[:PORT]`.
pub fn add_observers(value: &str, observers: &mut BTreeMap<String, HostPort>) -> Result<(), ListError> {
    for word in value.split_whitespace().map(|word| word.trim_matches(',')) {
        if let Some((name, address)) = word.split_once('=').filter(|(name, _)| !name.is_empty()) {
            observers.insert(name.to_owned(), HostPort::parse(address, OBSERVER_PORT)?);
            continue;
        }

        let (hosts, port) = word.split_at(word.find(':').unwrap_or(word.len()));
        let node_set = hosts
            .parse::<NodeSet>()
            .map_err(|error| ListError::InvalidNodeSet { hosts: hosts.to_owned(), source: error.into() })?;
        for name in node_set.names() {
            if observers.len() >= MAX_SERVERS {
                return Err(ListError::TooManyServers);
            }
            let address = HostPort::parse(&format!("{name}{port}"), OBSERVER_PORT)?;
            observers.insert(name, address);
        }
    }
    Ok(())
}
