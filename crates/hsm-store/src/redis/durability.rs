//! Checks whether the redis server's settings can cause the loss of acknowledged writes, and whether a replica or
//! a Sentinel is missing.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use super::endpoint::Endpoint;
use super::error::{RedisError, if_allowed};
use super::link::Link;

/// Interval between checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The same with Sentinels. The members of a group come and go more often than settings change.
const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Interval at which unchanged warnings are logged again.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);

const APPEND_ONLY_OFF: &str =
    "`appendonly` is off, so a redis crash loses everything stored since the last dump; set `appendonly yes`";
const FSYNC_OFF: &str = "`appendfsync` is `no`, so a crash of the redis host loses up to 30 seconds of \
    changes; set `appendfsync always`, or `everysec` to lose at most one second";
const APPEND_FAILED: &str =
    "the last write to the redis append-only file failed; check whether its disk is full";
const IS_REPLICA: &str = "the server is a replica, so data stored on it is lost at the next \
    resynchronization; connect to the master instead";

/// The result of the periodic check of the server's persistence settings.
#[derive(Debug, Default)]
pub struct Durability {
    warnings: Vec<String>,
    checked_at: Option<Instant>,
    warned_at: Option<Instant>,
}

impl Durability {
    /// Returns the warnings from the last check.
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Queries the server if the next check is due. Logs the warnings when they change, and repeats
    /// them every `WARNING_INTERVAL`.
    ///
    /// # Errors
    /// Fails on a connection error.
    pub fn check(&mut self, now: Instant, server: &Endpoint, link: &mut Link) -> Result<(), RedisError> {
        let interval = if server.uses_sentinels() { GROUP_CHECK_INTERVAL } else { CHECK_INTERVAL };
        if self.checked_at.is_some_and(|at| now < at + interval) {
            return Ok(());
        }
        self.checked_at = Some(now);

        let mut warnings = query_warnings(link)?;
        warnings.extend(server.group_faults(now).iter().map(ToString::to_string));
        let is_reminder_due = self.warned_at.is_none_or(|at| now >= at + WARNING_INTERVAL);
        if !warnings.is_empty() && (is_reminder_due || warnings != self.warnings) {
            for warning in &warnings {
                tracing::warn!("{server}: {warning}");
            }
            self.warned_at = Some(now);
        }
        if warnings.is_empty() && !self.warnings.is_empty() {
            tracing::info!("{server}: the earlier warnings no longer apply");
        }
        self.warnings = warnings;
        Ok(())
    }
}

fn query_warnings(link: &mut Link) -> Result<Vec<String>, RedisError> {
    // On a shared server, the user may not be permitted to run `INFO`.
    let info: String = match link.query(&redis::cmd("INFO")) {
        Ok(info) => info,
        Err(error) if error.is_io_error() => return Err(error),
        Err(error) => {
            return Ok(vec![format!(
                "cannot read the redis settings ({error}), so it is unknown whether stored \
                     requests survive a crash"
            )]);
        }
    };
    let config = if_allowed(link.query(redis::cmd("CONFIG").arg("GET").arg("append*")))?;
    Ok(settings_warnings(&info_fields(&info), config.as_ref()))
}

fn info_fields(info: &str) -> HashMap<&str, &str> {
    info.lines().filter_map(|line| line.trim_end().split_once(':')).collect()
}

/// Returns the server's eviction policy if it allows evicting keys without an expiry time.
fn evicting_policy<'a>(info: &HashMap<&str, &'a str>) -> Option<&'a str> {
    let policy = info.get("maxmemory_policy").copied().unwrap_or("noeviction");
    let limited = info.get("maxmemory").is_some_and(|bytes| *bytes != "0");
    (limited && !policy.starts_with("noeviction") && !policy.starts_with("volatile-")).then_some(policy)
}

/// Returns whether the server's settings allow evicting the store's keys. Returns `false` if the redis user
/// may not run `INFO`.
pub(super) fn may_evict(link: &mut Link) -> Result<bool, RedisError> {
    let info: Option<String> = if_allowed(link.query(redis::cmd("INFO").arg("memory")))?;
    Ok(info.is_some_and(|info| evicting_policy(&info_fields(&info)).is_some()))
}

/// Returns a warning for each setting that can cause data loss.
fn settings_warnings(info: &HashMap<&str, &str>, config: Option<&HashMap<String, String>>) -> Vec<String> {
    let mut warnings = Vec::new();

    if info.get("aof_enabled") == Some(&"0") {
        warnings.push(APPEND_ONLY_OFF.to_owned());
    } else {
        let fsync = config.and_then(|config| config.get("appendfsync"));
        if fsync.is_some_and(|fsync| fsync == "no") {
            warnings.push(FSYNC_OFF.to_owned());
        }
        if info.get("aof_last_write_status") == Some(&"err") {
            warnings.push(APPEND_FAILED.to_owned());
        }
    }

    if let Some(policy) = evicting_policy(info) {
        warnings.push(format!(
            "`maxmemory-policy` is `{policy}`, so redis may evict requests when its memory is \
             full; set `noeviction`"
        ));
    }
    if info.get("role") == Some(&"slave") {
        warnings.push(IS_REPLICA.to_owned());
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_lose_requests_are_named() {
        type Pairs = &'static [(&'static str, &'static str)];
        let cases: [(Pairs, Pairs, &[&str]); 8] = [
            (&[("aof_enabled", "1"), ("role", "master")], &[("appendfsync", "always")], &[]),
            (&[("aof_enabled", "1")], &[("appendfsync", "everysec")], &[]),
            (&[("aof_enabled", "1")], &[], &[]),
            (&[("aof_enabled", "0")], &[("appendfsync", "no")], &["`appendonly` is off"]),
            (&[("aof_enabled", "1")], &[("appendfsync", "no")], &["`appendfsync` is `no`"]),
            (&[("maxmemory", "1000"), ("maxmemory_policy", "allkeys-lru")], &[], &["`maxmemory-policy`"]),
            (&[("maxmemory", "0"), ("maxmemory_policy", "allkeys-lru")], &[], &[]),
            (&[("aof_last_write_status", "err"), ("role", "slave")], &[], &["disk is full", "a replica"]),
        ];
        for (info, config, want) in cases {
            let info = info.iter().copied().collect();
            let config = config.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
            let got = settings_warnings(&info, Some(&config));
            assert_eq!(got.len(), want.len(), "{got:?}");
            assert!(want.iter().zip(&got).all(|(want, got)| got.contains(want)), "{got:?}");
        }
    }
}
