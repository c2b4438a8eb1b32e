//! The roles that a certificate can have.

use crate::mover::SERVER_URI;

/// The role of a certificate, which determines what its holder may do.
///
/// There is no operator role, because earlier releases would not accept such a certificate. `Display` gives
/// the stable name that JSON output uses; use [`Role::label`] in messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// The HA agent on the host that the certificate names.
    Agent,
    /// An HA manager, which controls agents.
    Manager,
    /// The HSM daemon, or an API server, on the host that the certificate names.
    Server,
    /// An administrator, with full access to the HSM daemon and the APIs.
    Admin,
    /// The mover that the certificate names, which receives requests from the HSM daemon.
    Mover,
    /// A viewer, with read-only access to the HSM daemon and the APIs.
    ReadOnly,
    /// The web UI, which calls the APIs on behalf of its users. The key `web` in each server's configuration
    /// limits its permissions.
    Web,
}

impl Role {
    pub const ALL: [Role; 7] =
        [Role::Agent, Role::Manager, Role::Server, Role::Admin, Role::Mover, Role::ReadOnly, Role::Web];

    /// Returns the subject alternative name URI that gives a certificate this role. The URIs must never
    /// change, because issued certificates and other releases depend on them.
    pub fn uri(self) -> &'static str {
        match self {
            Role::Agent => "urn:coordinatool:agent",
            Role::Manager => "urn:coordinatool:manager",
            Role::Server => SERVER_URI,
            Role::Admin => "urn:coordinatool:admin",
            Role::Mover => "urn:coordinatool:mover",
            Role::ReadOnly => "urn:coordinatool:read-only",
            Role::Web => "urn:coordinatool:web",
        }
    }

    /// Returns the name of the role for messages and tables.
    pub fn label(self) -> &'static str {
        match self {
            Role::ReadOnly => "viewer",
            other => other.stable_name(),
        }
    }

    fn stable_name(self) -> &'static str {
        match self {
            Role::Agent => "agent",
            Role::Manager => "manager",
            Role::Server => "server",
            Role::Admin => "admin",
            Role::Mover => "mover",
            Role::ReadOnly => "read_only",
            Role::Web => "web",
        }
    }
}

impl std::fmt::Display for Role {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.stable_name())
    }
}

impl std::str::FromStr for Role {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let role = Self::ALL.into_iter().find(|role| text == role.label() || text == role.stable_name());
        role.ok_or_else(|| {
            format!("{text:?} is not a role; the roles are {}", Self::ALL.map(Self::label).join(", "))
        })
    }
}
