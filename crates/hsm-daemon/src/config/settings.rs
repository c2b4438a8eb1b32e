//! The daemon's settings and their defaults.

use std::path::PathBuf;
use std::time::Duration;

use coordinatool_base::config::Verbosity;
use coordinatool_config::keys::CoordinatorKey;
use coordinatool_config::{KeySet, defaults};
use coordinatool_hsm_core::HsmConfig;
use coordinatool_http::local_socket;

use super::RedisAccess;
use super::key::set_coordinator_key;
use crate::locator::settings::LocatorSettings;
use crate::security::settings::SecuritySettings;
use crate::{failover, reconcile, record, restore_ahead};

/// The daemon's complete configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Comma-separated addresses to listen on, in the format that clients also accept. The first address that
    /// can be bound is used.
    pub host: String,
    /// Port or service name.
    pub port: String,
    /// Log level.
    pub verbose: Verbosity,
    pub lustre: Lustre,
    /// Name of the file system, if configured.
    pub fsname: Option<String>,
    pub store: StoreKind,
    /// Directory of the journal, if configured.
    pub state_dir: Option<PathBuf>,
    /// Whether `redis_host` is unset, empty or set.
    pub redis: Redis,
    pub redis_server: RedisServer,
    pub redis_access: RedisAccess,
    pub failover: failover::Settings,
    /// Directory of the reporting files, relative to the mount point.
    pub reporting_dir: Option<String>,
    /// Settings of the request record, if it is enabled.
    pub record: Option<record::Settings>,
    /// Settings for restoring related files before they are read.
    pub restore_ahead: restore_ahead::Settings,
    pub limits: Limits,
    /// Settings for reconciliation with the MDTs' request listings.
    pub reconcile: reconcile::Settings,
    /// Authentication and authorization of peers.
    pub security: SecuritySettings,
    /// Location of the admin API's Unix socket.
    pub api: local_socket::Place,
    /// Group with full access to the API, in addition to the daemon's user.
    pub api_group: Option<String>,
    /// Group with read-only access to the API.
    pub api_read_group: Option<String>,
    /// TCP address on which to serve metrics, if any.
    pub metrics_listen: Option<String>,
    /// The locator, which reports the tape and host that hold a file's archived data.
    pub locator: Option<LocatorSettings>,
    /// Settings of the coordinator core. `fsname` is filled in once it is known.
    pub hsm: HsmConfig,
}

/// How the daemon accesses Lustre.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lustre {
    /// Through a Lustre client mount at this path.
    Mount(PathBuf),
    /// Without Lustre. Requests only arrive through the `queue` command.
    None,
}

/// Where requests are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// In redis or in the local journal, depending on [`Redis`].
    Auto,
    Redis,
    /// In the local journal.
    Embedded,
    /// Only in memory, so a restart loses the requests.
    None,
}

/// The state of `redis_host`. It has the same meaning as in the C coordinatool 0.4, except that the local
/// journal is used where that version stores nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redis {
    /// Not set: use redis on this host if it is running.
    Unset,
    /// Set to an empty value: do not use redis.
    Disabled,
    /// `redis_host` names a host, or `redis_sentinel` is set instead. Redis is then required.
    Configured,
}

/// Connection settings of the redis server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedisServer {
    /// Host name, IP address, or path of a Unix socket.
    pub host: String,
    pub port: u16,
    /// ACL user.
    pub user: Option<String>,
    pub password_file: Option<PathBuf>,
    /// Prefix of all redis keys.
    pub namespace: String,
}

impl Default for RedisServer {
    fn default() -> Self {
        Self {
            host: "localhost".to_owned(),
            port: defaults::redis_port(),
            user: None,
            password_file: None,
            namespace: defaults::redis_namespace(),
        }
    }
}

/// Resource limits for connected peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of one message.
    pub message_bytes: usize,
    /// Maximum JSON nesting depth of one message.
    pub depth: usize,
    /// Maximum bytes of unsent output for a peer that is not reading.
    pub client_buffer: usize,
    /// Maximum bytes of incomplete messages from all peers together.
    pub inputs: usize,
    /// Maximum number of connections. With 0, only the open file limit applies.
    pub connections: usize,
    /// Timeout for a new peer's first message. Zero disables it.
    pub handshake: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            message_bytes: defaults::max_message_size() as usize,
            depth: defaults::max_message_depth(),
            client_buffer: defaults::max_client_buffer() as usize,
            inputs: defaults::max_input_buffers() as usize,
            connections: defaults::max_connections(),
            handshake: defaults::handshake_timeout_ms(),
        }
    }
}

impl Default for Settings {
    fn default() -> Self {
        // The core does not depend on the table of keys. Its own defaults are for its tests and the simulator.
        let mut hsm = HsmConfig::default();
        for (_, default) in CoordinatorKey::defaults() {
            set_coordinator_key(&mut hsm, default);
        }

        Self {
            host: defaults::host(),
            port: defaults::port(),
            verbose: defaults::verbose(),
            lustre: Lustre::None,
            fsname: None,
            store: StoreKind::Auto,
            state_dir: None,
            redis: Redis::Unset,
            redis_server: RedisServer::default(),
            redis_access: RedisAccess::default(),
            failover: failover::Settings::default(),
            reporting_dir: None,
            record: None,
            restore_ahead: restore_ahead::Settings::default(),
            limits: Limits::default(),
            reconcile: reconcile::Settings::default(),
            security: SecuritySettings::default(),
            api: local_socket::Place::Usual,
            api_group: None,
            api_read_group: None,
            metrics_listen: defaults::metrics_listen(),
            locator: None,
            hsm,
        }
    }
}

/// Returns the name of this daemon instance for use in paths: the mount point as escaped by `systemd-escape
/// --path` (`mnt-lustre`), or the file system name if there is no mount point.
pub fn instance(lustre: &Lustre, fsname: &str) -> String {
    use std::os::unix::ffi::OsStrExt;
    let Lustre::Mount(path) = lustre else { return fsname.to_owned() };
    let parts: Vec<_> = path.as_os_str().as_bytes().split(|b| *b == b'/').filter(|p| !p.is_empty()).collect();
    if parts.is_empty() {
        return "-".to_owned();
    }

    let joined = parts.join(&b'/');
    let mut name = String::with_capacity(joined.len());
    for (index, byte) in joined.iter().enumerate() {
        match byte {
            b'/' => name.push('-'),
            b'.' if index == 0 => name.push_str("\\x2e"),
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b':' | b'_' | b'.' => name.push(char::from(*byte)),
            other => name.push_str(&format!("\\x{other:02x}")),
        }
    }
    name
}
