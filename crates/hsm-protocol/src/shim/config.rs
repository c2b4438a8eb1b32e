//! What a mover is configured with.

use std::time::Duration;

use lustreapi_sys::hal::ItemLength;

/// What a mover is configured with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShimConfig {
    /// Mover id.
    pub client_id: String,
    /// Name of the mounted file system, told to the daemon.
    pub fsname: String,
    /// Archive ids that the copytool registered for; empty for all.
    pub archive_ids: Vec<u32>,
    /// Archives that may run at the same time; `None` for no limit.
    pub max_archive: Option<u32>,
    /// Restores that may run at the same time.
    pub max_restore: Option<u32>,
    /// Removes that may run at the same time.
    pub max_remove: Option<u32>,
    /// The copytool's buffer, in bytes (`hal_size`).
    pub max_bytes: u32,
    /// How `hai_len` counts the data.
    pub item_length: ItemLength,
    /// Keep asking for work although the copytool is not in recv: it waits for the descriptor of get_fd to become readable.
    pub eager: bool,
    /// How long the daemon may take to answer `ehlo`, and a connection to stand.
    pub handshake_timeout: Duration,
    /// How long a copytool may sit on an action that it never began before the file is looked at; zero for ever.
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
