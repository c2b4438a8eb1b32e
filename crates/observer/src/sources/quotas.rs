//! The JSON of the `usage` source: the quota limits, and the usage summed over this server's targets.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::formats::quota::records;

/// Limit for the usage records of one file system and quota type. The ids with the most space are kept.
const MAX_IDS: usize = 50_000;

/// The tables by file system and quota type.
#[derive(Debug, Default)]
pub(crate) struct Quotas(BTreeMap<(String, &'static str), Table>);

#[derive(Debug, Default)]
struct Table {
    /// The targets that `usage` includes.
    targets: Vec<String>,
    /// KiB and files, by id.
    usage: BTreeMap<u64, [u64; 2]>,
    /// Whether the OSTs enforce the space limits, and the MDTs the file limits. `None` if none reports it.
    is_space_enforced: Option<bool>,
    are_files_enforced: Option<bool>,
    space_limits: Option<Limits>,
    file_limits: Option<Limits>,
}

/// Each id with its soft limit, its hard limit and Lustre's `time` field.
type Limits = Vec<(u64, [u64; 3])>;

impl Quotas {
    fn table(&mut self, device: &str, kind: &'static str) -> Option<&mut Table> {
        let (file_system, _) = device.rsplit_once('-')?;
        Some(self.0.entry((file_system.to_owned(), kind)).or_default())
    }

    /// Adds a target's `acct_*` file. As in `lfs quota`, space counts on all targets and files on MDTs only.
    pub(crate) fn add_usage(&mut self, target: &str, kind: &'static str, text: &str) {
        // Without this header, the file was unreadable or accounting is off.
        if !text.contains("_accounting:") {
            return;
        }
        let Some(table) = self.table(target, kind) else { return };
        table.targets.push(target.to_owned());
        let is_mdt = super::component(target) == Some("mdt");
        for (id, [kilobytes, inodes]) in records(text, ["kbytes", "inodes"]) {
            let [space, files] = table.usage.entry(id).or_default();
            *space = space.saturating_add(kilobytes);
            if is_mdt {
                *files = files.saturating_add(inodes);
            }
        }
    }

    /// Adds a target's `quota_slave/info`, which lists the enforced types by their first letters, as in
    /// `quota enabled:  ugp` (`qsd_state_seq_show`, lustre/quota/qsd_lib.c).
    pub(crate) fn add_enforcement(&mut self, target: &str, kind: &'static str, info: &str) {
        let Some(letters) = info.lines().find_map(|line| line.strip_prefix("quota enabled:")) else { return };
        let Some(table) = self.table(target, kind) else { return };
        let is_enforced = match super::component(target) {
            Some("ost") => &mut table.is_space_enforced,
            Some("mdt") => &mut table.are_files_enforced,
            _ => return,
        };
        *is_enforced.get_or_insert(false) |= letters.chars().any(|letter| kind.starts_with(letter));
    }

    /// Adds a `glb-*` file from a `directory` of the quota master. The limits of OST pools are ignored.
    pub(crate) fn add_limits(&mut self, master: &str, directory: &str, kind: &'static str, text: &str) {
        let Some(table) = self.table(master, kind) else { return };
        // The file was unreadable, so the limits stay unknown.
        if text.is_empty() {
            return;
        }
        let limits = match directory {
            "dt-0x0" => &mut table.space_limits,
            "md-0x0" => &mut table.file_limits,
            _ => return,
        };
        *limits = Some(records(text, ["soft", "hard", "time"]));
    }

    pub(crate) fn into_json(self) -> Value {
        let tables = self.0.into_iter().map(|((file_system, kind), table)| {
            let mut usage: Vec<_> = table.usage.into_iter().filter(|(_, used)| *used != [0, 0]).collect();
            let truncated = usage.len() > MAX_IDS;
            usage.sort_by_key(|(_, used)| Reverse(*used));
            usage.truncate(MAX_IDS);
            json!({
                "file_system": file_system,
                "kind": kind,
                "targets": table.targets,
                "usage": usage,
                "truncated": truncated,
                "is_space_enforced": table.is_space_enforced,
                "are_files_enforced": table.are_files_enforced,
                "space_limits": table.space_limits,
                "file_limits": table.file_limits,
            })
        });
        Value::from_iter([("quotas", tables.collect::<Value>())])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn enforcement_is_read_for_each_type() {
        for (letters, kind, expected) in
            [("ug", "group", true), ("ug", "project", false), ("none", "user", false)]
        {
            let mut quotas = Quotas::default();
            quotas.add_enforcement("a-OST0000", kind, &format!("type:  dt\nquota enabled:  {letters}\n"));
            let table = &quotas.into_json()["quotas"][0];
            assert_eq!(table["is_space_enforced"], expected, "{letters} {kind}");
            assert_eq!(table["are_files_enforced"], Value::Null);
        }
    }
}
