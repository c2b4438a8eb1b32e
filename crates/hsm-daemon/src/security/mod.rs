//! Authentication and authorization of peers: TLS, roles and the local admin socket.

pub mod credentials;
pub mod listeners;
pub mod local;
pub mod policy;
pub mod settings;
pub mod tls_listener;

pub use credentials::Credentials;
pub use policy::{Policy, Principal};
