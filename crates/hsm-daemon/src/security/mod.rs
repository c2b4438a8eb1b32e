//! Who may do what at the daemon: TLS, roles, the socket of the local administrator.

pub mod credentials;
pub mod listeners;
pub mod local;
pub mod policy;
pub mod settings;
pub mod tls_listener;

pub use credentials::Credentials;
pub use policy::{Policy, Principal};
