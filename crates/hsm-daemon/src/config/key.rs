//! Parses each configuration key and applies it to the settings.

use std::path::PathBuf;
use std::time::Duration;

use coordinatool_base::config::address::parse_listen_address;
use coordinatool_base::config::{
    parse_days, parse_number, parse_port, parse_seconds, parse_size, parse_switch,
};
use coordinatool_base::size;
use coordinatool_hsm_core::config::HostMapping;

use super::values::{
    INT_MAX, absolute, adopt, api_socket, at_least, command, fsname, hashed_host_mapping, hint_prefix,
    host_mapping, hosts, millis, seconds, store, text,
};
use super::{Loader, Lustre, ValueError};
use crate::config::{movers, work_limits};
use crate::failover::evict::CLIENT_PLACEHOLDER;

/// `LONG_MAX / NS_IN_SEC`: the largest number of seconds that the C coordinatool accepts.
const MAX_SECONDS: u64 = i64::MAX as u64 / 1_000_000_000;
/// Upper limit of `history_size` and `dead_letters`.
const MAX_KEPT: u64 = 1_000_000;
const MAX_ARCHIVE_IDS: usize = lustreapi_sys::abi::LL_HSM_MAX_ARCHIVES_PER_AGENT;

impl Loader {
    /// Sets `key` to `value`, which comes from `place`.
    pub(super) fn set(&mut self, key: &'static str, value: &str, place: &str) -> Result<(), ValueError> {
        self.key_origins.insert(key, place.to_owned());
        if key.starts_with("redis_") {
            return self.redis.set(key, value, &mut self.settings);
        }

        // Try each group of keys in turn. A group rejects the keys of the other groups as unknown.
        self.set_service_key(key, value)
            .or_if_unknown(|| self.set_routing_key(key, value, place))
            .or_if_unknown(|| self.set_request_key(key, value))
            .or_if_unknown(|| self.set_recovery_key(key, value))
            .or_if_unknown(|| self.set_output_key(key, value))
            .or_if_unknown(|| self.set_connection_limit(key, value))
            .or_if_unknown(|| self.scheduling.set(key, value))
            .or_if_unknown(|| self.locator.set(key, value))
            .or_if_unknown(|| self.settings.restore_ahead.set(key, value))
            .or_if_unknown(|| self.settings.security.set_key(key, value, place))
    }

    /// Parses the keys that set what the daemon serves, where it listens, and where it keeps its state.
    fn set_service_key(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let settings = &mut self.settings;
        match key {
            "host" => settings.host = hosts(value)?,
            "port" => settings.port = parse_port(value)?,
            "verbose" => settings.verbose = value.parse()?,
            "lustre" => self.set_lustre(value)?,
            "fsname" => settings.fsname = Some(fsname(value)?),
            "store" => settings.store = store(value)?,
            "state_dir" => settings.state_dir = Some(absolute(value)?),

            "api_socket" => settings.api = api_socket(value)?,
            "api_group" => settings.api_group = Some(text(value)?),
            "api_read_group" => settings.api_read_group = Some(text(value)?),
            "metrics_listen" => settings.metrics_listen = parse_listen_address(value)?,
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }

    fn set_lustre(&mut self, value: &str) -> Result<(), ValueError> {
        let is_none = value.eq_ignore_ascii_case("none");
        if !is_none && !value.starts_with('/') {
            return Err(ValueError::neither(value, "`none`", "the path of a mount point"));
        }
        self.lustre_none = is_none;
        self.settings.lustre = if is_none { Lustre::None } else { Lustre::Mount(PathBuf::from(value)) };
        Ok(())
    }

    /// Parses the keys that decide which mover gets a request, and when.
    fn set_routing_key(&mut self, key: &str, value: &str, place: &str) -> Result<(), ValueError> {
        let hsm = &mut self.settings.hsm;
        match key {
            "archive_id" => self.add_archive_ids(value)?,
            "archive_on_hosts" => self.add_host_mapping(host_mapping(value)?, key, value, place),
            "archive_on_hosts_ch" => self.add_host_mapping(hashed_host_mapping(value)?, key, value, place),
            "batch_archives_slices_sec" => self.slice = Some(batch_slice(value)?),
            "batch_archives_slots_per_client" => self.slots = Some(parse_number(value, 0, INT_MAX)?),

            "ageing_remove_ms" => hsm.ageing.remove = millis(value, 0, MAX_SECONDS)?,
            "ageing_archive_ms" => hsm.ageing.archive = millis(value, 0, MAX_SECONDS)?,
            "limit_mover" => work_limits::add_mover_limit(value, &mut hsm.limits)?,
            "limit_hint" => work_limits::add_hint_limit(value, &mut hsm.limits)?,
            "limit_user" => work_limits::add_user_limit(value, &mut hsm.limits)?,
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }

    fn add_archive_ids(&mut self, value: &str) -> Result<(), ValueError> {
        for id in value.split(',') {
            let id = parse_number(id, 1, INT_MAX)? as u32;
            if self.archive_ids.len() >= MAX_ARCHIVE_IDS {
                return Err(ValueError::TooMany { maximum: MAX_ARCHIVE_IDS, things: "archive ids" });
            }
            self.archive_ids.push(id);
        }
        Ok(())
    }

    fn add_host_mapping(&mut self, mapping: HostMapping, key: &str, value: &str, place: &str) {
        // The C coordinatool also skips such a line.
        if mapping.hosts.is_empty() {
            return self.warn_at(place, format!("skipping {key} `{value}`, which lists no hosts"));
        }

        // `name_warning` treats `=` as a typo, but a tag normally contains one. Check the tag only if it
        // starts with `=`.
        let odd_tag = mapping.tag.starts_with('=').then_some(&mapping.tag);
        for warning in mapping.hosts.iter().chain(odd_tag).filter_map(|name| movers::name_warning(name)) {
            self.warn_at(place, format!("{key}: {warning}"));
        }
        self.settings.hsm.host_mappings.push(mapping);
    }

    /// Parses the keys for the timeouts and the failures of requests.
    fn set_request_key(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let hsm = &mut self.settings.hsm;
        match key {
            "client_grace_ms" => hsm.client_grace = millis(value, 0, INT_MAX)?,
            "lease_ms" => hsm.lease = millis(value, 100, INT_MAX)?,
            "request_timeout_sec" => hsm.request_timeout = seconds(value)?,
            "keepalive_running_max_sec" => hsm.keepalive_running_max = seconds(value)?,
            "keepalive_rate" => hsm.keepalive_rate = parse_number(value, 0, 1_000_000)? as u32,
            "stranded_max" => hsm.stranded_max = parse_number(value, 0, INT_MAX)? as u32,
            "stranded_timeout_sec" => hsm.stranded_timeout = seconds(value)?,

            "retry_limit" => hsm.retry_limit = parse_number(value, 0, 1000)? as u32,
            "retry_backoff_ms" => hsm.retry_backoff = millis(value, 1, INT_MAX)?,
            "dead_letters" => hsm.dead_letters = parse_number(value, 0, MAX_KEPT)? as usize,
            "archive_pause_ms" => hsm.archive_pause = millis(value, 0, INT_MAX)?,
            "quarantine_errors" => hsm.quarantine.errors = parse_number(value, 0, INT_MAX)? as u32,
            "quarantine_window_ms" => hsm.quarantine.window = millis(value, 1000, INT_MAX)?,
            "quarantine_ms" => hsm.quarantine.time = millis(value, 1, INT_MAX)?,
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }

    /// Parses the keys for recovery after a daemon has failed: `settle_ms`, failover and reconciliation.
    fn set_recovery_key(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let settings = &mut self.settings;
        match key {
            "settle_ms" => settings.hsm.settle = millis(value, 0, INT_MAX)?,
            "failover" => settings.failover.enabled = parse_switch(value)?,
            "failover_timeout_ms" => settings.failover.timeout = millis(value, 1000, 600_000)?,
            "failover_evict_command" => settings.failover.evict_command = evict_command(value)?,

            "reconcile_command" => settings.reconcile.command = command(value)?,
            "reconcile_interval_sec" => settings.reconcile.interval = seconds(value)?,
            "reconcile_timeout_sec" => {
                settings.reconcile.timeout = Duration::from_secs(parse_seconds(value, 1, INT_MAX)?);
            }
            "reconcile_adopt" => settings.reconcile.adopt = adopt(value)?,
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }

    /// Parses the keys for the reporting files, the history and the request record.
    fn set_output_key(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let hsm = &mut self.settings.hsm;
        match key {
            "reporting_dir" => self.settings.reporting_dir = Some(text(value)?),
            "reporting_hint" => hsm.reporting_hint = Some(reporting_hint(value)?),
            "reporting_schedule_interval_ms" => {
                hsm.reporting_interval = millis(value, 0, MAX_SECONDS * 1000)?
            }
            "history_size" => hsm.history_size = parse_number(value, 0, MAX_KEPT)? as usize,
            "count_bytes" => hsm.count_bytes = parse_switch(value)?,

            "record_dir" => self.record.directory = absolute(value)?,
            "record_max_size" => self.record.size = record_size(value)?,
            "record_max_days" => {
                self.record.age = Duration::from_secs(parse_days(value, 1, 36_500)? * 86_400)
            }
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }

    fn set_connection_limit(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let limits = &mut self.settings.limits;
        match key {
            "max_message_size" => limits.message_bytes = at_least(parse_size(value)?, 4096)?,
            "max_message_depth" => limits.depth = parse_number(value, 8, 1024)? as usize,
            "max_client_buffer" => limits.client_buffer = at_least(parse_size(value)?, 65536)?,
            "max_input_buffers" => limits.inputs = at_least(parse_size(value)?, 1 << 20)?,
            "max_connections" => limits.connections = parse_number(value, 0, INT_MAX)? as usize,
            "handshake_timeout_ms" => limits.handshake = millis(value, 0, INT_MAX)?,
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }
}

/// Passes a key on to the next group of keys.
trait OrIfUnknown {
    fn or_if_unknown(self, next_group: impl FnOnce() -> Self) -> Self;
}

impl OrIfUnknown for Result<(), ValueError> {
    fn or_if_unknown(self, next_group: impl FnOnce() -> Self) -> Self {
        if matches!(self, Err(ValueError::UnknownKey(_))) { next_group() } else { self }
    }
}

/// Parses `IDLE [MAX]`, in seconds.
fn batch_slice(value: &str) -> Result<(u64, u64), ValueError> {
    let words: Vec<_> = value.split_whitespace().collect();
    let (idle, max) = match words[..] {
        [idle] => (idle, "0"),
        [idle, max] => (idle, max),
        _ => return Err(ValueError::malformed(value, "one or two numbers of seconds: IDLE [MAX]")),
    };

    let idle =
        parse_seconds(idle, 0, MAX_SECONDS).map_err(|error| ValueError::in_part("idle time", error))?;
    let max =
        parse_seconds(max, 0, MAX_SECONDS).map_err(|error| ValueError::in_part("maximum time", error))?;
    Ok((idle, max))
}

fn evict_command(value: &str) -> Result<Vec<String>, ValueError> {
    if !value.contains(CLIENT_PLACEHOLDER) {
        return Err(ValueError::NoClientPlaceholder);
    }
    command(value)
}

fn reporting_hint(value: &str) -> Result<String, ValueError> {
    hint_prefix(value).ok_or_else(|| ValueError::InvalidHintName {
        name: value.to_owned(),
        example: "`cr` matches `cr=VALUE`",
    })
}

fn record_size(value: &str) -> Result<u64, ValueError> {
    let bytes = size::parse(value)?;
    if bytes < 1 << 20 {
        return Err(ValueError::TooSmall { value: value.to_owned(), minimum: "1M".to_owned() });
    }
    Ok(bytes)
}
