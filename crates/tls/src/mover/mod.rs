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
pub mod psk;
mod session;
mod settings;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use client::{Credentials, explain, server_name};
pub use files::FileError;
pub use keys::Keys;
pub use psk::Psk;
use rustls::crypto::CryptoProvider;
pub use session::Session;
pub use settings::{Asking, ClientSettings};

/// The default TLS port of the mover protocol.
pub const DEFAULT_TLS_PORT: &str = "5124";

/// The ALPN name of the mover protocol with certificates.
pub const ALPN_CERTIFICATE: &[u8] = b"coordinatool/1";
/// The prefix of the ALPN name for a pre-shared key. The key's [`Psk::id`] follows it.
pub const ALPN_PSK: &str = "coordinatool-psk/1:";

/// The URI in the subject alternative names of the daemon's certificate. The built-in authority adds it to
/// certificates with the role `server`; a site's own authority may omit it.
pub const SERVER_URI: &str = "urn:coordinatool:server";
/// The prefix of all role URIs. A certificate that has such a URI, but not [`SERVER_URI`], is not accepted as
/// a daemon's.
pub const OUR_URIS: &str = "urn:coordinatool:";

/// Returns the cryptography provider for TLS, which is ring.
// The alternative, aws-lc, has post-quantum key exchange, but takes minutes to build and needs CMake.
#[allow(deprecated)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// The prefix of the local socket that speaks the mover protocol: `mover-FSNAME.sock` in the default socket
/// directory.
pub const PREFIX: &str = "mover-";
