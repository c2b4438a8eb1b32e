//! TLS between the daemon and its movers or clients. This module needs no async runtime, because the
//! `LD_PRELOAD` library includes it.
//!
//! Both ends authenticate, in one of two ways:
//!
//! - With **certificates**, each end presents one that is signed by an authority that the other end trusts
//!   (the module `pki` issues them). The names and the role in the certificate determine the peer's
//!   permissions.
//! - With a **pre-shared key** ([`psk`]), both ends prove that they hold the same key file.
//!
//! The client selects the method and the key with the ALPN name in its hello. Only TLS 1.3 is supported,
//! without session resumption or early data, so every connection is fully authenticated.
//!
//! ```text
//! files ──▶ Keys (reloaded when they change) ──▶ ClientConfig ──▶ Session ──▶ bytes to and from the socket
//! ```

mod client;
pub mod files;
pub mod handshake;
mod keys;
mod protocol;
pub mod psk;
mod session;
mod settings;
#[cfg(test)]
mod tests;

pub use client::{Credentials, explain, server_name};
pub use files::FileError;
pub use keys::Keys;
pub use protocol::{ALPN_CERTIFICATE, ALPN_PSK, DEFAULT_TLS_PORT, OUR_URIS, PREFIX, SERVER_URI, provider};
pub use psk::Psk;
pub use session::Session;
pub use settings::{ClientSettings, PskChoice};
