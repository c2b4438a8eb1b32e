//! Decides which certificates each host needs.

use coordinatool_tls::pki::{Paths, Role as CertificateRole};
use serde::{Deserialize, Serialize};

use crate::site::{Role, Site};

const TLS_DIRECTORY: &str = "/etc/coordinatool/tls";
const WEB_DIRECTORY: &str = "/etc/coordinatool-web";

/// The use of a certificate. Each has its own key, so that a service cannot act as another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Purpose {
    /// The agent and the observer of a server.
    Agent,
    /// A manager as the client of agents and daemons.
    Manager,
    ManagerApi,
    /// A manager as the client of etcd.
    EtcdClient,
    Etcd,
    /// redis and Sentinel.
    Redis,
    Daemon,
    Mover,
    Policy,
    /// The web UI as the client of the other services.
    Web,
    /// The web UI as the HTTPS server for browsers.
    Https,
    /// `ctool`.
    Admin,
}

/// The authority that signs a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Signer {
    Site,
    /// A client of etcd controls the commands that all servers run as root, and etcd accepts every
    /// certificate of the authority that it trusts. Its option `--client-cert-allowed-hostname` is no
    /// alternative, because it breaks the JSON gateway that the managers use (tried with etcd 3.4.23).
    Etcd,
}

impl Purpose {
    pub(crate) fn all_of(site: &Site, host: &str) -> Vec<Self> {
        let mut purposes = Vec::new();
        for role in site.roles(host) {
            purposes.extend_from_slice(match role {
                Role::Redis => &[Self::Redis],
                Role::Managers if site.etcd_hosts().is_empty() => &[Self::Manager, Self::ManagerApi],
                Role::Managers => &[Self::Manager, Self::ManagerApi, Self::EtcdClient, Self::Etcd],
                Role::Mds | Role::Oss => &[Self::Agent],
                Role::Hsm => &[Self::Daemon],
                Role::Movers => &[Self::Mover],
                Role::Policy => &[Self::Policy],
                Role::Web if has_own_https_certificate(site) => &[Self::Web],
                Role::Web => &[Self::Web, Self::Https],
                Role::Admin => &[Self::Admin],
            });
        }
        purposes.dedup();
        purposes
    }

    pub(crate) fn signer(self) -> Signer {
        if matches!(self, Self::Etcd | Self::EtcdClient) { Signer::Etcd } else { Signer::Site }
    }

    /// Returns `None` for a server whose certificate must give no access to a coordinatool service.
    pub(crate) fn role(self) -> Option<CertificateRole> {
        Some(match self {
            Self::Etcd | Self::Redis | Self::Https => return None,
            Self::Agent => CertificateRole::Agent,
            Self::Manager | Self::EtcdClient => CertificateRole::Manager,
            Self::ManagerApi | Self::Daemon | Self::Policy => CertificateRole::Server,
            Self::Mover => CertificateRole::Mover,
            Self::Web => CertificateRole::Web,
            Self::Admin => CertificateRole::Admin,
        })
    }

    /// Returns the group of a service that does not run as root.
    pub(crate) fn group(self) -> Option<&'static str> {
        match self {
            Self::Etcd => Some("etcd"),
            Self::Redis => Some("redis"),
            Self::Web | Self::Https => Some("coordinatool-web"),
            _ => None,
        }
    }

    /// Returns the paths of the authority, the certificate and the key, in this order.
    pub(crate) fn files(self) -> [String; 3] {
        let (directory, name) = match self {
            Self::Agent => (TLS_DIRECTORY, "agent"),
            Self::Manager => (TLS_DIRECTORY, "manager"),
            Self::ManagerApi => (TLS_DIRECTORY, "api"),
            Self::Daemon => (TLS_DIRECTORY, "daemon"),
            Self::Mover => (TLS_DIRECTORY, "mover"),
            Self::Policy => (TLS_DIRECTORY, "policy"),
            Self::Admin => (TLS_DIRECTORY, "client"),
            Self::Web => (WEB_DIRECTORY, "web"),
            Self::Https => (WEB_DIRECTORY, "https"),
            Self::EtcdClient => ("/etc/coordinatool/etcd", "manager"),
            // The users etcd and redis get directories of their own. They may have no access to
            // /etc/coordinatool, and they may own /etc/etcd and /etc/redis.
            Self::Etcd => ("/etc/coordinatool-etcd", "etcd"),
            Self::Redis => ("/etc/coordinatool-redis", "redis"),
        };
        [format!("{directory}/ca.crt"), format!("{directory}/{name}.crt"), format!("{directory}/{name}.key")]
    }

    pub(crate) fn paths(self) -> Paths {
        let [authority, certificate, key] = self.files().map(Into::into);
        Paths { authority, certificate, key }
    }
}

pub(super) fn has_own_https_certificate(site: &Site) -> bool {
    site.web.iter().any(|(key, _)| key == "https_certificate")
}
