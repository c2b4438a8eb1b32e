//! Certificates, and TLS between managers and agents. TLS between movers and the daemon is in
//! [`crate::mover`], but its certificates are also issued here.
//!
//! Both sides present a certificate from the same authority. A URI in its subject alternative names gives the
//! certificate's [`Role`], such as manager or agent. An agent accepts only managers, so a stolen agent key
//! cannot control other agents. A manager accepts only the agent with the expected name, regardless of the
//! address that it connected to. Only TLS 1.3 is supported, without session resumption, so every connection
//! is fully authenticated.
//!
//! Certificates from a site's own authority have no role URI. They are accepted if [`Trust`] lists their
//! names.
//!
//! ```text
//! Authority ──issues──▶ NAME.crt, NAME.key ◀──reads── Endpoint ──accept──▶ agent's side
//!  ca.key                     ca.crt                           ──connect─▶ manager's side
//! ```

#[cfg(feature = "certificates")]
pub mod authority;
mod endpoint;
mod expiry;
mod identity;
pub mod peer;
#[cfg(test)]
mod tests;
mod verify;
#[cfg(feature = "read-certificates")]
mod x509;

use std::path::{Path, PathBuf};

#[cfg(feature = "certificates")]
pub use authority::Authority;
pub use endpoint::Endpoint;
pub use expiry::Expiry;
pub use identity::{Identity, no_resumption};
pub use peer::{Peer, Trust};

use crate::mover::{FileError, SERVER_URI};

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

/// The paths of a certificate, its key and the authority's certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Paths {
    /// The certificates of the authorities that may sign the peer's certificate (PEM).
    pub authority: PathBuf,
    /// This side's certificate, followed by any intermediate certificates (PEM).
    pub certificate: PathBuf,
    /// The private key (PEM). Only its owner and its group may have read access.
    pub key: PathBuf,
}

impl Paths {
    /// Returns the paths for `NAME.crt`, with `NAME.key` and `ca.crt` in the same directory.
    pub fn beside(certificate: &Path) -> Self {
        Self {
            authority: certificate.with_file_name("ca.crt"),
            certificate: certificate.to_owned(),
            key: certificate.with_extension("key"),
        }
    }

    /// Returns the paths of `ca.crt`, `NAME.crt` and `NAME.key` in a directory, as [`Authority`] writes them.
    pub fn in_directory(directory: &Path, name: &str) -> Self {
        Self {
            authority: directory.join("ca.crt"),
            certificate: directory.join(format!("{name}.crt")),
            key: directory.join(format!("{name}.key")),
        }
    }
}

/// An error in loading or issuing a certificate or key.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file is inaccessible or invalid.
    #[error("{}: {what}", path.display())]
    File {
        path: PathBuf,
        /// A description of the problem.
        what: String,
    },
    /// The operation would overwrite an existing file.
    #[error("{} already exists; refusing to overwrite it", .0.display())]
    Exists(PathBuf),
    /// The certificate that should be renewed does not exist.
    #[error("cannot renew {}: the certificate does not exist", .0.display())]
    NothingToRenew(PathBuf),
    /// The name is not valid in a certificate.
    #[error("{0:?} is not a valid host name for a certificate")]
    Name(String),
    /// Any other error.
    #[error("{0}")]
    Other(String),
}

impl Error {
    fn file(path: &Path, what: impl ToString) -> Self {
        Self::File { path: path.to_owned(), what: what.to_string() }
    }

    fn other(what: impl ToString) -> Self {
        Self::Other(what.to_string())
    }
}

impl From<FileError> for Error {
    fn from(error: FileError) -> Self {
        Self::File { path: error.path, what: error.what }
    }
}

/// Returns whether an I/O error comes from TLS: one side rejected the other's certificate, or the peer does
/// not use TLS.
///
/// A client sees the rejection of its certificate only on its first read, because the TLS 1.3 handshake does
/// not wait for the server to verify it.
pub fn is_distrust(error: &std::io::Error) -> bool {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    inner.is_some()
}
