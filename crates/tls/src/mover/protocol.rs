//! The names and algorithms on which both ends of a connection must agree.

use std::sync::Arc;

use rustls::crypto::CryptoProvider;

/// The default TLS port of the mover protocol.
pub const DEFAULT_TLS_PORT: &str = "5124";

/// The ALPN name of the mover protocol with certificates.
pub const ALPN_CERTIFICATE: &[u8] = b"coordinatool/1";
/// The prefix of the ALPN name for a pre-shared key. The key's [id](super::Psk::id) follows it.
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
