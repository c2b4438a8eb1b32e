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

/// By this factor, the timeout is longer while an import is running without visible progress. Before OpenZFS
/// 2.2.4, `import_progress` does not change while an import loads the pool and claims its log.
const SILENT_IMPORT_FACTOR: u32 = 5;

/// The timeout of an operation on a pool or dataset. All times count from the start of the operation.
///
/// During a failover, the operation can wait for the imports of all other pools. Killing it would only make
/// the imports start over, or stop a healthy target. The timeout therefore begins again whenever an import
/// makes progress. An import that hangs makes none, but neither does a slow one in some phases.
#[derive(Debug)]
pub struct ImportAwareTimeout {
    timeout: Duration,
    last_change: Duration,
    /// When an import was last seen running.
    last_import: Duration,
    last_progress: Option<Vec<u8>>,
}

impl ImportAwareTimeout {
    pub fn new(timeout: Duration) -> Self {
        Self { timeout, last_change: Duration::ZERO, last_import: Duration::ZERO, last_progress: None }
    }

    /// Records the content of `/proc/spl/kstat/zfs/import_progress` at the time `now`.
    pub fn observe(&mut self, now: Duration, progress: Vec<u8>) {
        if self.last_progress.as_ref().is_some_and(|last| *last != progress) {
            self.last_change = now;
        }
        if lists_an_import(&progress) {
            self.last_import = now;
        }
        self.last_progress = Some(progress);
    }

    /// Returns the time at which the operation times out, unless an import makes further progress.
    pub fn expiry(&self) -> Duration {
        let patience = self.timeout.saturating_mul(SILENT_IMPORT_FACTOR - 1);
        let last_activity =
            self.last_import.clamp(self.last_change, self.last_change.saturating_add(patience));
        last_activity.min(MAX_IMPORT_DELAY).saturating_add(self.timeout)
    }
}

/// Returns true if the table has a row, which starts with the GUID of a pool.
fn lists_an_import(progress: &[u8]) -> bool {
    let table = String::from_utf8_lossy(progress);
    table.lines().filter_map(|line| line.split_once(' ')).any(|(guid, _)| guid.parse::<u64>().is_ok())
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

    // OpenZFS 2.3.6 to 2.3.8 and 2.4.1 to 2.4.3 also print this message if the importing host cannot write its
    // claim to enough disks (OpenZFS issue 18823). `spa_activity_check_claim` has then read no label of another
    // host, so it reports the hostid 0. No host can import a pool with `multihost` under that hostid.
    if rest.starts_with("host '<unknown>' (hostid=0)") || rest.starts_with("<unknown> (hostid: 0x0)") {
        return None;
    }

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
            ("pool is imported on host '<unknown>' (hostid=7f0101).", None),
            ("pool is imported on a different host", None),
        ] {
            let user = other_user(&format!("starting import\ncannot import 'tank': {message}\n")).unwrap();
            assert_eq!(user.host.as_deref(), host, "{message}");
        }

        for message in [
            "pool was previously in use from another system.\nLast accessed by oss1 (hostid=7f0101) at Mon",
            "pool has the multihost property on and the\nsystem's hostid is not set.",
            "no such pool available",
            "pool is imported on host '<unknown>' (hostid=0).",
            "pool is imported on <unknown> (hostid: 0x0)",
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
    fn an_import_without_visible_progress_gets_five_times_the_timeout() {
        let header = "pool_guid            load_state     multihost_secs max_txg      pool_name\n";
        let row = "9371204583716        2              0              0            tank\n";
        for (listed_until, expected) in [(0, 60), (9000, 300), (30, 90)] {
            let mut timeout = ImportAwareTimeout::new(Duration::from_secs(60));
            let mut now = 0;
            while Duration::from_secs(now) < timeout.expiry() {
                let table = if now < listed_until { format!("{header}{row}") } else { header.to_owned() };
                timeout.observe(Duration::from_secs(now), table.into_bytes());
                now += 1;
            }
            assert_eq!(now, expected, "listed until {listed_until} s");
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
