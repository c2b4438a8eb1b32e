//! The JSON of the `usage` source: the quota limits, and the usage summed over this server's targets.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use coordinatool_observer_api::quotas;
use coordinatool_observer_api::quotas::{PoolTable, QuotaId, QuotaTable};
use serde_json::{Value, json};

use crate::formats::quota::records;

/// Limit for the usage records of one file system and quota type. The ids with the most space are kept.
const MAX_IDS: usize = 50_000;
pub(super) const PROJECT: &str = "project";

/// The tables by file system and quota type.
#[derive(Debug, Default)]
pub(crate) struct Quotas(BTreeMap<(String, &'static str), Table>);

#[derive(Debug, Default)]
struct Table {
    /// The targets that `usage` includes.
    targets: Vec<String>,
    /// KiB and files, by id.
    usage: BTreeMap<u64, [u64; 2]>,
    /// Whether this server has a target whose usage this version of Lustre cannot report.
    is_usage_unavailable: bool,
    /// The KiB and files that the quota master has granted, by id. They replace the usage where Lustre cannot
    /// report it, which happens only for projects.
    granted: BTreeMap<u64, [u64; 2]>,
    /// Whether the OSTs enforce the space limits. `are_files_enforced` is the same for the MDTs and the file
    /// limits. Each is `None` if no target reports the setting.
    is_space_enforced: Option<bool>,
    are_files_enforced: Option<bool>,
    space_limits: Option<Limits>,
    file_limits: Option<Limits>,
    /// The OST pools that have a limit.
    pools: Vec<PoolTable>,
}

/// Each id with its soft limit, its hard limit and Lustre's `time` field.
type Limits = Vec<(u64, [u64; 3])>;
const LIMIT_FIELDS: [&str; 3] = ["soft", "hard", "time"];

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

    pub(crate) fn note_unavailable_usage(&mut self, target: &str, kind: &'static str) {
        if let Some(table) = self.table(target, kind) {
            table.is_usage_unavailable = true;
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

    /// Adds a `glb-*` file from a `directory` of the quota master: `dt-0x0` for space on all targets,
    /// `md-0x0` for files, or `dt-POOL` (`qmt_pool_alloc`, lustre/quota/qmt_pool.c).
    pub(crate) fn add_limits(&mut self, master: &str, directory: &str, kind: &'static str, text: &str) {
        let Some(table) = self.table(master, kind) else { return };
        // The file was unreadable, so the limits stay unknown.
        if text.is_empty() {
            return;
        }

        let granted = if kind == PROJECT { records(text, ["granted"]) } else { Vec::new() };
        match directory.split_once('-') {
            Some(("dt", "0x0")) => {
                table.space_limits = Some(records(text, LIMIT_FIELDS));
                for (id, [kilobytes]) in granted {
                    let [space, _] = table.granted.entry(id).or_default();
                    *space = kilobytes;
                }
            }
            Some(("md", "0x0")) => {
                table.file_limits = Some(records(text, LIMIT_FIELDS));
                for (id, [inodes]) in granted {
                    let [_, files] = table.granted.entry(id).or_default();
                    *files = inodes;
                }
            }
            Some(("dt", pool)) => table.pools.extend(parse_pool(pool, text)),
            _ => {}
        }
    }

    pub(crate) fn into_json(self) -> Value {
        let tables = self.0.into_iter().map(|((file_system, kind), table)| {
            let mut usage: Vec<_> = table.usage.into_iter().filter(|(_, used)| *used != [0, 0]).collect();
            let truncated = usage.len() > MAX_IDS;
            usage.sort_by_key(|(_, used)| Reverse(*used));
            usage.truncate(MAX_IDS);
            let granted: Vec<_> =
                table.granted.into_iter().filter(|(_, granted)| *granted != [0, 0]).collect();
            QuotaTable {
                file_system,
                kind: kind.to_owned(),
                targets: table.targets,
                usage: with_quota_ids(usage),
                truncated,
                is_usage_unavailable: table.is_usage_unavailable,
                granted: with_quota_ids(granted),
                is_space_enforced: table.is_space_enforced,
                are_files_enforced: table.are_files_enforced,
                space_limits: table.space_limits.map(with_quota_ids),
                file_limits: table.file_limits.map(with_quota_ids),
                pools: table.pools,
            }
        });
        json!(quotas::Quotas { quotas: tables.collect() })
    }
}

/// Parses a pool's `glb-*` file. Returns `None` if the file sets no limit. A file without limits can
/// still have records, because every pool has a record for each id that writes to its OSTs
/// (`qmt_lqe_read`, lustre/quota/qmt_entry.c).
fn parse_pool(name: &str, text: &str) -> Option<PoolTable> {
    let limits = records(text, LIMIT_FIELDS);
    if limits.iter().all(|(_, [soft, hard, _])| *soft == 0 && *hard == 0) {
        return None;
    }

    let granted = records(text, ["granted"]).into_iter().map(|(id, [kilobytes])| (id, kilobytes));
    Some(PoolTable {
        name: name.to_owned(),
        limits: with_quota_ids(limits),
        granted: with_quota_ids(granted.collect()),
    })
}

fn with_quota_ids<T>(records: Vec<(u64, T)>) -> Vec<(QuotaId, T)> {
    records.into_iter().map(|(id, values)| (QuotaId(id), values)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_grants_of_projects_are_reported() {
        let mut quotas = Quotas::default();
        for (directory, granted) in [("dt-0x0", 8192), ("md-0x0", 1024), ("dt-flash", 5)] {
            let text =
                format!("- id: 77\n  limits: {{ hard: 8192, soft: 0, granted: {granted}, time: 0 }}\n");
            quotas.add_limits("a-QMT0000", directory, PROJECT, &text);
        }

        assert_eq!(quotas.into_json()["quotas"][0]["granted"], json!([[77, [8192, 1024]]]));
    }

    #[test]
    fn only_pools_with_a_limit_are_reported() {
        let mut quotas = Quotas::default();
        for (directory, hard) in [("dt-0x0", 9000), ("dt-fast-ssd", 2048), ("dt-unlimited", 0)] {
            let text = format!(
                "global_index_copy:\n- id:      7\n  limits:  {{ hard: {hard}, soft: 0, granted: 1024, \
                 time: 0 }}\n"
            );
            quotas.add_limits("a-QMT0000", directory, "user", &text);
        }

        let table = &quotas.into_json()["quotas"][0];
        let pool = json!({"name": "fast-ssd", "limits": [[7, [0, 2048, 0]]], "granted": [[7, 1024]]});
        assert_eq!(table["pools"], json!([pool]));
        assert_eq!(table["space_limits"], json!([[7, [0, 9000, 0]]]));
    }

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
