//! The multi-mount protection of ZFS: the pool property `multihost`.
//!
//! `zpool import` watches a pool that another hostid has imported, and fails if that host is still writing,
//! also with `-f` (`spa_activity_check` in OpenZFS's `module/zfs/spa.c`).

use std::time::Duration;

use super::{DiskUsage, DiskUser, Protection};

/// The longest time for which imports can postpone the timeout of an operation on a pool or dataset. With the
/// defaults of ZFS, it is enough for a failover of 24 pools that are imported one after another, in 50 s
/// each.
pub const MAX_IMPORT_DELAY: Duration = Duration::from_secs(20 * 60);

/// The timeout of an operation on a pool or dataset. All times count from the start of the operation.
///
/// During a failover, the operation can wait for the imports of all other pools. Killing it would only make
/// the imports start over, or stop a healthy target. The timeout therefore begins again whenever an import
/// makes progress. An import that hangs makes none.
#[derive(Debug)]
pub struct ImportAwareTimeout {
    timeout: Duration,
    last_change: Duration,
    last_progress: Option<Vec<u8>>,
}

impl ImportAwareTimeout {
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, last_change: Duration::ZERO, last_progress: None }
    }

    /// Records the content of `/proc/spl/kstat/zfs/import_progress` at the time `now`.
    pub fn observe(&mut self, now: Duration, progress: Vec<u8>) {
        if self.last_progress.as_ref().is_some_and(|last| *last != progress) {
            self.last_change = now;
        }
        self.last_progress = Some(progress);
    }

    /// Returns the time at which the operation times out, unless an import makes further progress.
    pub fn expiry(&self) -> Duration {
        self.last_change.min(MAX_IMPORT_DELAY).saturating_add(self.timeout)
    }
}

/// Parses the output of `zpool get -H -o value multihost POOL`.
pub fn protection(output: &str) -> Option<Protection> {
    match output.trim() {
        "on" => Some(Protection::On),
        "off" => Some(Protection::Off),
        _ => None,
    }
}

/// Parses `/proc/sys/kernel/spl/hostid` (`proc_dohostid` in `spl-proc.c`).
pub fn hostid(content: &str) -> Option<u32> {
    u32::from_str_radix(content.trim(), 16).ok()
}

/// Returns the host that `zpool import` has found writing to the pool, given the standard error of a failed
/// start.
///
/// `zpool` exits with 1 for every error, so its message is the only evidence. The agent runs it with
/// `LC_ALL=C`.
pub fn other_user(errors: &str) -> Option<DiskUser> {
    let (_, rest) = errors.lines().find_map(|line| line.split_once("': pool is imported on "))?;

    // The message has two forms. With `-f`, it comes from `zpool_import_props`. Without `-f`, it comes from
    // `do_import`.
    let with_force = rest.strip_prefix("host '").and_then(|rest| rest.split_once('\''));
    let host = match with_force.or_else(|| rest.split_once(" (hostid")) {
        Some(("<unknown>", _)) | None => "",
        Some((host, _)) => host,
    };
    Some(DiskUser::new(host, DiskUsage::Active))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The messages follow the format strings of OpenZFS 2.1.11 and 2.4.4.
    #[test]
    fn only_an_active_pool_has_another_user() {
        for (message, host) in [
            ("pool is imported on host 'oss1.site' (hostid=7f0101).\nExport the pool", Some("oss1.site")),
            ("pool is imported on oss1 (hostid: 0x7f0101)\nExport the pool", Some("oss1")),
            ("pool is imported on host '<unknown>' (hostid=0).", None),
            ("pool is imported on a different host", None),
        ] {
            let user = other_user(&format!("starting import\ncannot import 'tank': {message}\n")).unwrap();
            assert_eq!(user.host.as_deref(), host, "{message}");
        }

        for message in [
            "pool was previously in use from another system.\nLast accessed by oss1 (hostid=7f0101) at Mon",
            "pool has the multihost property on and the\nsystem's hostid is not set.",
            "no such pool available",
        ] {
            assert_eq!(other_user(&format!("cannot import 'tank': {message}\n")), None, "{message}");
        }
    }

    #[test]
    fn a_timeout_counts_from_the_last_progress_of_an_import() {
        let limit = MAX_IMPORT_DELAY.as_secs();
        for (progress_until, expected) in [(0, 60), (100, 160), (10 * limit, limit + 60)] {
            let mut timeout = ImportAwareTimeout::new(Duration::from_secs(60));
            let mut now = 0;
            while Duration::from_secs(now) < timeout.expiry() {
                timeout.observe(Duration::from_secs(now), now.min(progress_until).to_string().into_bytes());
                now += 1;
            }
            assert_eq!(now, expected, "progress until {progress_until} s");
        }
    }

    #[test]
    fn the_property_and_the_hostid_are_parsed() {
        assert_eq!(protection("on\n"), Some(Protection::On));
        assert_eq!(protection("off\n"), Some(Protection::Off));
        assert_eq!(protection(""), None);
        assert_eq!([hostid("7f0101\n"), hostid("0\n"), hostid("")], [Some(0x007f_0101), Some(0), None]);
    }
}
