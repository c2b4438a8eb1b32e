//! The site file: the hosts of each role, and the settings that they share.

mod fencing;
mod hosts;
mod read;
#[cfg(test)]
pub(crate) mod tests;
mod values;

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_cli_common::text::fold;
use coordinatool_yaml::{Key, Node};

pub(crate) use self::read::read;

/// The commented first version of a site file.
pub(crate) const TEMPLATE: &str = include_str!("template.yaml");

/// Where hosts have their copies of the files in `site-secrets`. A host gets each file that its configuration
/// names in this directory.
pub(crate) const SECRETS_DIRECTORY: &str = "/etc/coordinatool/secrets/";

/// etcd and Sentinel need a majority, so fewer hosts would not survive the loss of one.
const MIN_QUORUM_HOSTS: usize = 3;

/// The roles, in the order in which to install bundles one host at a time. redis must run before the HSM
/// daemons, and the managers must forget a server before its agent stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Role {
    Redis,
    Managers,
    Mds,
    Oss,
    Hsm,
    Movers,
    Policy,
    Web,
    /// `ctool` on these hosts controls all services.
    Admin,
}

impl Role {
    const ALL: [Self; 9] = [
        Self::Redis,
        Self::Managers,
        Self::Mds,
        Self::Oss,
        Self::Hsm,
        Self::Movers,
        Self::Policy,
        Self::Web,
        Self::Admin,
    ];

    /// Returns the key below `hosts`.
    pub(crate) fn key(self) -> &'static str {
        match self {
            Self::Redis => "redis",
            Self::Managers => "managers",
            Self::Mds => "mds",
            Self::Oss => "oss",
            Self::Hsm => "hsm",
            Self::Movers => "movers",
            Self::Policy => "policy",
            Self::Web => "web",
            Self::Admin => "admin",
        }
    }
}

/// A valid site file.
#[derive(Debug, Clone, Default)]
pub(crate) struct Site {
    pub name: String,
    /// Set if any host needs it.
    pub mount: Option<String>,
    hosts: BTreeMap<Role, Vec<String>>,
    /// Each archive id with a directory or URL.
    pub destinations: Vec<(u32, String)>,
    /// The fence levels of each server, as in `ha.yaml`.
    pub fencing: BTreeMap<String, Vec<Node>>,
    /// Further keys of `ha.yaml`.
    pub ha: Vec<(Key, Node)>,
    /// The keys of `policy.yaml`.
    pub policy: Vec<(Key, Node)>,
    /// Further lines of `coordinatool.conf`, as keys and values.
    pub hsm: Vec<(String, String)>,
    /// Further lines of `web.conf`, as keys and values.
    pub web: Vec<(String, String)>,
}

impl Site {
    pub(crate) fn hosts(&self, role: Role) -> &[String] {
        self.hosts.get(&role).map_or(&[], Vec::as_slice)
    }

    pub(crate) fn uses(&self, role: Role) -> bool {
        !self.hosts(role).is_empty()
    }

    pub(crate) fn has_role(&self, host: &str, role: Role) -> bool {
        self.hosts(role).iter().any(|other| other == host)
    }

    pub(crate) fn roles(&self, host: &str) -> impl Iterator<Item = Role> {
        Role::ALL.into_iter().filter(move |role| self.has_role(host, *role))
    }

    /// Returns each host once, in the order of the roles.
    pub(crate) fn all_hosts(&self) -> Vec<String> {
        self.hosts_of(&Role::ALL)
    }

    /// Returns the Lustre servers.
    pub(crate) fn servers(&self) -> Vec<String> {
        self.hosts_of(&[Role::Mds, Role::Oss])
    }

    pub(crate) fn is_server(&self, host: &str) -> bool {
        self.has_role(host, Role::Mds) || self.has_role(host, Role::Oss)
    }

    /// Returns the members of etcd. A single manager needs none.
    pub(crate) fn etcd_hosts(&self) -> &[String] {
        match self.hosts(Role::Managers) {
            [_] => &[],
            managers => managers,
        }
    }

    fn hosts_of(&self, roles: &[Role]) -> Vec<String> {
        let mut seen = BTreeSet::new();
        roles.iter().flat_map(|role| self.hosts(*role)).filter(|host| seen.insert(*host)).cloned().collect()
    }
}

/// Folds host names: `oss[1-4]`.
pub(crate) fn node_set(hosts: &[String]) -> String {
    fold(&hosts.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Returns whether a character may be part of the name of a file in `site-secrets`.
pub(crate) fn is_secret_name_character(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.".contains(character)
}
