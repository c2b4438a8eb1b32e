//! Converts the settings that all policies share.

use super::classes::Classes;
use super::criteria::{self, Formula};
use super::tree::{Block, Item};
use super::{Result, values, yaml};
use crate::config::Accounts;
use crate::units::format_duration;

/// The accepted keys of `FS_Scan` (`fs_scan_main.c`). `scan_only` is rejected: if the import ignored it,
/// every policy would apply to more files.
const SCAN_KEYS: &[&str] = &[
    "Ignore",
    "completion_command",
    "exit_on_timeout",
    "max_scan_interval",
    "min_scan_interval",
    "nb_prealloc_tasks",
    "nb_threads_scan",
    "scan_interval",
    "scan_op_timeout",
    "scan_retry_delay",
    "spooler_check_interval",
];

pub(super) struct Site<'a> {
    pub file: &'a Block,
    pub classes: Classes<'a>,
    /// `fs_path`, without a trailing slash.
    pub mount: &'a str,
    pub last_access_only_atime: bool,
    pub accounts: &'a dyn Accounts,
}

impl<'a> Site<'a> {
    pub(super) fn read(file: &'a Block, accounts: &'a dyn Accounts) -> Result<Self> {
        let general = file.required("General")?.block()?;
        Ok(Self {
            file,
            classes: Classes::read(file)?,
            mount: general.required("fs_path")?.text()?.trim_end_matches('/'),
            last_access_only_atime: general
                .parse("last_access_only_atime", values::boolean)?
                .unwrap_or(false),
            accounts,
        })
    }

    /// Returns the policy file without its rules.
    pub(super) fn settings(&self, notes: &mut Vec<String>) -> Result<String> {
        let mut lines = vec![
            "# Converted from robinhood. coordinatool-policy.yaml(5) describes the keys.".to_owned(),
            "# If this `fs_path` is a subdirectory, set `mount` to the mount point, and add".to_owned(),
            "# `not path under \"SUBDIRECTORY\"` to `exclude`. Otherwise the rules apply to all files."
                .to_owned(),
            format!("mount: {}", yaml::scalar(self.mount)),
        ];
        lines.extend(self.changelog_users()?);
        if let Some(scan) = self.file.block("FS_Scan")? {
            scan.reject_keys_except(SCAN_KEYS)?;
            if scan.all("Ignore").next().is_some() {
                let note = "`Ignore` in `FS_Scan` became `exclude`, so those files are never archived; \
                            robinhood archived them if it found them in a changelog";
                notes.push(note.to_owned());
            }
            let interval = scan.parse("scan_interval", values::duration)?;
            let interval = interval.or(scan.parse("max_scan_interval", values::duration)?);
            lines.extend(interval.map(|interval| format!("scan_interval: {}", format_duration(interval))));
            let ignored = scan.all("Ignore").map(|ignore| criteria::unscanned(ignore, self));
            lines.extend(yaml::exclusion("exclude", &Formula::any(ignored.collect::<Result<Vec<_>>>()?)));
        }
        Ok(lines.join("\n") + "\n")
    }

    fn changelog_users(&self) -> Result<Vec<String>> {
        let mut users = Vec::new();
        for mdt in self.file.block("ChangeLog")?.into_iter().flat_map(|changelog| changelog.all("MDT")) {
            let value =
                |key, default| mdt.block()?.optional(key)?.map_or(Ok(default), Item::text).map(yaml::scalar);
            users.push(format!("  {}: {}", value("mdt_name", "MDT0000")?, value("reader_id", "cl1")?));
        }
        if users.is_empty() {
            let advice = "# Scan-only mode. Use cl1 if robinhood read the changelog with its default id.";
            return Ok(vec![advice.to_owned(), "changelog_user: none".to_owned()]);
        }
        let advice = "# These are robinhood's ids. Register new ones if robinhood keeps running.";
        Ok([vec![advice.to_owned(), "changelog_user:".to_owned()], users].concat())
    }
}
