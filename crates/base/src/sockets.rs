//! The default paths of the Unix sockets, which servers and clients must agree on.

/// The directory of all sockets.
pub const DIRECTORY: &str = "/run/coordinatool";
/// The API socket of the HA manager.
pub const HA_SOCKET: &str = "/run/coordinatool/ha.sock";
/// The API socket of an HSM daemon is in [`DIRECTORY`]. Its name is this prefix, the file system's name and `.sock`.
pub const HSM_PREFIX: &str = "hsm-";
