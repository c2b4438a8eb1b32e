//! Configuration of the mover state machine.

use std::time::Duration;

use lustreapi_sys::hal::ItemLength;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimConfig {
    /// Mover id.
    pub client_id: String,
    /// Name of the mounted file system, which is sent to the daemon.
    pub fsname: String,
    /// Archive ids that the copytool registered for; empty means all.
    pub archive_ids: Vec<u32>,
    /// Maximum number of concurrent archive requests; `None` means unlimited.
    pub max_archive: Option<u32>,
    /// Maximum number of concurrent restore requests.
    pub max_restore: Option<u32>,
    /// Maximum number of concurrent remove requests.
    pub max_remove: Option<u32>,
    /// Size of the copytool's buffer in bytes (`hal_size`).
    pub max_bytes: u32,
    /// Whether `hai_len` includes the padding after the user data.
    pub item_length: ItemLength,
    /// Request work even while the copytool is not in `llapi_hsm_copytool_recv`. Needed if it polls the
    /// descriptor from `llapi_hsm_copytool_get_fd` instead.
    pub eager: bool,
    /// Timeout for establishing a connection, and for the daemon's reply to `ehlo`.
    pub handshake_timeout: Duration,
    /// How long the copytool may hold a request without beginning it before the shim checks that the file
    /// still exists. Zero disables the check.
    pub begin_timeout: Duration,
}

impl Default for ShimConfig {
    fn default() -> Self {
        Self {
            client_id: String::new(),
            fsname: String::new(),
            archive_ids: Vec::new(),
            max_archive: None,
            max_restore: None,
            max_remove: None,
            max_bytes: 1 << 20,
            item_length: ItemLength::Padded,
            eager: false,
            handshake_timeout: Duration::from_secs(30),
            begin_timeout: Duration::from_secs(60),
        }
    }
}
