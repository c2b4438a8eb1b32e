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
mod error;
mod expiry;
mod failure;
mod identity;
mod paths;
pub mod peer;
mod role;
#[cfg(test)]
mod tests;
mod verify;
#[cfg(feature = "read-certificates")]
mod x509;

#[cfg(feature = "certificates")]
pub use authority::Authority;
pub use endpoint::Endpoint;
pub use error::Error;
pub use expiry::Expiry;
pub use failure::{describe_failure, is_distrust, is_not_tls};
pub use identity::{Identity, WEB_API_PROTOCOL, anonymous_client_config, no_resumption};
pub use paths::Paths;
pub use peer::{Peer, Trust};
pub use role::Role;
