//! The default addresses of the APIs, which servers and clients must agree on.

/// The directory of all sockets.
pub const DIRECTORY: &str = "/run/coordinatool";
/// The API socket of the HA manager.
pub const HA_SOCKET: &str = "/run/coordinatool/ha.sock";
/// The API socket of an HSM daemon is in [`DIRECTORY`]. Its name is this prefix, the file system's name and
/// `.sock`.
pub const HSM_PREFIX: &str = "hsm-";
/// Like [`HSM_PREFIX`], for the API socket of a policy engine.
pub const POLICY_PREFIX: &str = "policy-";
/// The usual port of a policy engine's API over TLS.
pub const POLICY_PORT: u16 = 5128;
