//! The table of all keys of `coordinatool.conf`.

pub use super::suggest::nearest as nearest_of;

/// The programs that read a key. The other programs ignore the key silently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Owner {
    /// The daemon.
    Server,
    /// The client and the library for movers.
    Client,
    /// The daemon, the client and the library.
    Both,
}

/// A key of the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Key {
    /// Keys are case-insensitive in the file.
    pub name: &'static str,
    pub owner: Owner,
    /// The environment variable that sets the same value, if there is one.
    pub env: Option<&'static str>,
    /// Whether the key may appear without a value. The C version skips such lines with a warning.
    pub may_be_empty: bool,
}

const fn key(name: &'static str, owner: Owner, env: Option<&'static str>) -> Key {
    Key { name, owner, env, may_be_empty: false }
}

/// All keys: first those of the C coordinatool 0.4, then those that this version adds.
pub const KEYS: &[Key] = &[
    key("host", Owner::Both, Some("COORDINATOOL_HOST")),
    key("port", Owner::Both, Some("COORDINATOOL_PORT")),
    key("verbose", Owner::Both, Some("COORDINATOOL_VERBOSE")),
    Key { may_be_empty: true, ..key("redis_host", Owner::Server, Some("COORDINATOOL_REDIS_HOST")) },
    key("redis_port", Owner::Server, Some("COORDINATOOL_REDIS_PORT")),
    key("client_grace_ms", Owner::Server, Some("COORDINATOOL_CLIENT_GRACE")),
    key("archive_id", Owner::Server, None),
    key("archive_on_hosts", Owner::Server, None),
    key("archive_on_hosts_ch", Owner::Server, None),
    key("batch_archives_slices_sec", Owner::Server, None),
    key("batch_archives_slots_per_client", Owner::Server, None),
    key("reporting_dir", Owner::Server, None),
    key("reporting_hint", Owner::Server, None),
    key("reporting_schedule_interval_ms", Owner::Server, None),
    key("client_id", Owner::Client, Some("COORDINATOOL_CLIENT_ID")),
    key("max_restore", Owner::Client, Some("COORDINATOOL_MAX_RESTORE")),
    key("max_archive", Owner::Client, Some("COORDINATOOL_MAX_ARCHIVE")),
    key("max_remove", Owner::Client, Some("COORDINATOOL_MAX_REMOVE")),
    key("hal_size", Owner::Client, Some("COORDINATOOL_HAL_SIZE")),
    // Keys that the C version does not have.
    key("lustre", Owner::Server, Some("COORDINATOOL_LUSTRE")),
    key("fsname", Owner::Server, Some("COORDINATOOL_FSNAME")),
    key("store", Owner::Server, Some("COORDINATOOL_STORE")),
    key("redis_user", Owner::Server, None),
    key("redis_password_file", Owner::Server, None),
    key("redis_namespace", Owner::Server, None),
    key("redis_sentinel", Owner::Server, None),
    key("redis_master", Owner::Server, None),
    key("redis_sentinel_user", Owner::Server, None),
    key("redis_sentinel_password_file", Owner::Server, None),
    key("redis_tls", Owner::Server, None),
    key("redis_tls_ca", Owner::Server, None),
    key("redis_tls_cert", Owner::Server, None),
    key("redis_tls_key", Owner::Server, None),
    key("failover", Owner::Server, None),
    key("failover_timeout_ms", Owner::Server, None),
    key("failover_evict_command", Owner::Server, None),
    key("state_dir", Owner::Server, Some("COORDINATOOL_STATE_DIR")),
    key("api_socket", Owner::Both, Some("COORDINATOOL_API_SOCKET")),
    key("api_group", Owner::Server, None),
    key("api_read_group", Owner::Server, None),
    key("metrics_listen", Owner::Server, None),
    key("api_listen", Owner::Server, None),
    key("user_listen", Owner::Server, None),
    key("user_service", Owner::Client, None),
    key("web", Owner::Server, None),
    key("lease_ms", Owner::Server, None),
    key("ageing_remove_ms", Owner::Server, None),
    key("ageing_archive_ms", Owner::Server, None),
    key("settle_ms", Owner::Server, None),
    key("request_timeout_sec", Owner::Server, None),
    key("keepalive_running_max_sec", Owner::Server, None),
    key("keepalive_rate", Owner::Server, None),
    key("stranded_max", Owner::Server, None),
    key("stranded_timeout_sec", Owner::Server, None),
    key("priorities", Owner::Server, None),
    key("ageing_restore_ms", Owner::Server, None),
    key("ageing_bulk_ms", Owner::Server, None),
    key("blocked_without_data", Owner::Server, None),
    key("bulk_restores", Owner::Server, None),
    key("bulk_hint", Owner::Server, None),
    key("priority_weight", Owner::Server, None),
    key("fair_share", Owner::Server, None),
    key("share_weight", Owner::Server, None),
    key("archives_first_when_full", Owner::Server, None),
    key("locator", Owner::Server, None),
    key("locator_timeout_ms", Owner::Server, None),
    key("locator_wait_ms", Owner::Server, None),
    key("locator_cache_ms", Owner::Server, None),
    key("locator_threads", Owner::Server, None),
    key("locator_batch", Owner::Server, None),
    key("locator_xattr", Owner::Server, None),
    key("locator_host", Owner::Server, None),
    key("locator_failure", Owner::Server, None),
    key("locate_removes", Owner::Server, None),
    key("tape_wait_ms", Owner::Server, None),
    key("tape_wait_most", Owner::Server, None),
    key("tape_max_ms", Owner::Server, None),
    key("tapes_per_mover", Owner::Server, None),
    key("observers", Owner::Server, None),
    key("reconcile_command", Owner::Server, None),
    key("reconcile_interval_sec", Owner::Server, None),
    key("reconcile_timeout_sec", Owner::Server, None),
    key("reconcile_adopt", Owner::Server, None),
    key("retry_limit", Owner::Server, None),
    key("retry_backoff_ms", Owner::Server, None),
    key("dead_letters", Owner::Server, None),
    key("archive_pause_ms", Owner::Server, None),
    key("quarantine_errors", Owner::Server, None),
    key("quarantine_window_ms", Owner::Server, None),
    key("quarantine_ms", Owner::Server, None),
    key("limit_mover", Owner::Server, None),
    key("limit_hint", Owner::Server, None),
    key("limit_user", Owner::Server, None),
    key("restore_ahead", Owner::Server, None),
    key("restore_ahead_after", Owner::Server, None),
    key("restore_ahead_requests", Owner::Server, None),
    key("restore_ahead_bytes", Owner::Server, None),
    key("restore_ahead_full", Owner::Server, None),
    key("history_size", Owner::Server, None),
    key("count_bytes", Owner::Server, None),
    key("record_dir", Owner::Both, None),
    key("record_max_size", Owner::Server, None),
    key("record_max_days", Owner::Server, None),
    key("max_message_size", Owner::Server, None),
    key("max_message_depth", Owner::Server, None),
    key("max_client_buffer", Owner::Server, None),
    key("max_input_buffers", Owner::Server, None),
    key("max_connections", Owner::Server, None),
    key("handshake_timeout_ms", Owner::Server, None),
    key("hai_len", Owner::Client, Some("COORDINATOOL_HAI_LEN")),
    key("begin_timeout_ms", Owner::Client, Some("COORDINATOOL_BEGIN_TIMEOUT")),
    key("destination", Owner::Client, None),
    key("old_destination", Owner::Client, None),
    key("archive_format", Owner::Client, None),
    key("archive_trash_sec", Owner::Client, None),
    // Security.
    key("tls", Owner::Both, Some("COORDINATOOL_TLS")),
    key("tls_port", Owner::Both, Some("COORDINATOOL_TLS_PORT")),
    key("tls_ca", Owner::Both, Some("COORDINATOOL_TLS_CA")),
    key("tls_cert", Owner::Both, Some("COORDINATOOL_TLS_CERT")),
    key("tls_key", Owner::Both, Some("COORDINATOOL_TLS_KEY")),
    key("tls_server_name", Owner::Client, Some("COORDINATOOL_TLS_SERVER_NAME")),
    key("psk_file", Owner::Both, Some("COORDINATOOL_PSK_FILE")),
    key("psk_admin_file", Owner::Both, Some("COORDINATOOL_PSK_ADMIN_FILE")),
    key("psk_read_only_file", Owner::Both, Some("COORDINATOOL_PSK_READ_ONLY_FILE")),
    key("role", Owner::Server, None),
    key("bind_ids", Owner::Server, None),
    key("plain", Owner::Server, None),
    key("plain_role", Owner::Server, None),
    key("local_socket", Owner::Both, Some("COORDINATOOL_LOCAL_SOCKET")),
    key("local_group", Owner::Server, None),
];

/// Looks up a key by name, ignoring case.
pub fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name.eq_ignore_ascii_case(name))
}

/// Returns the key that `owner` reads and that is most similar to the misspelled `name`, if one is similar
/// enough.
pub fn nearest(name: &str, owner: Owner) -> Option<&'static str> {
    let mine = KEYS.iter().filter(|key| key.owner == owner || key.owner == Owner::Both);
    nearest_of(name, mine.map(|key| key.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_found_in_any_case_and_unique() {
        assert_eq!(find("Redis_HOST").map(|key| key.name), Some("redis_host"));
        assert_eq!(find("redis"), None);
        for (i, key) in KEYS.iter().enumerate() {
            assert!(KEYS[..i].iter().all(|other| other.name != key.name), "{}", key.name);
            assert_eq!(key.name, key.name.to_ascii_lowercase());
        }
    }

    #[test]
    fn every_key_is_in_the_sample_and_in_the_manual() {
        let sample = include_str!("../../../../conf/coordinatool.conf");
        let manual = include_str!("../../../../docs/reference/man/coordinatool.conf.5");
        let is_word = |c: char| c.is_ascii_alphanumeric() || c == '_';
        for key in KEYS {
            let in_sample = sample.lines().any(|line| {
                let line = line.trim_start_matches('#');
                line.strip_prefix(key.name).is_some_and(|rest| !rest.starts_with(is_word))
            });
            assert!(in_sample, "conf/coordinatool.conf lacks {}", key.name);
            let mut words = manual.split(|c| !is_word(c));
            assert!(words.any(|word| word == key.name), "coordinatool.conf(5) lacks {}", key.name);
        }
    }

    #[test]
    fn suggestions_are_limited_to_the_programs_own_keys() {
        let cases = [
            ("client_grace", Owner::Server, Some("client_grace_ms")),
            ("prot", Owner::Server, Some("port")),
            ("archive_on_host", Owner::Server, Some("archive_on_hosts")),
            ("max_archives", Owner::Client, Some("max_archive")),
            ("hal_sise", Owner::Server, None),
            ("something_else", Owner::Server, None),
        ];
        for (name, owner, want) in cases {
            assert_eq!(nearest(name, owner), want, "{name}");
        }
        assert_eq!(nearest_of("embeded", ["embedded", "none"]), Some("embedded"));
    }
}
