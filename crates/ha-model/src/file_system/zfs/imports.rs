//! The pools that a host has imported, and whether they are safe to fail over.

use std::collections::BTreeMap;

use coordinatool_ha_api::file_system::zfs::ProtectionError;
use coordinatool_ha_api::ids::HostId;
use serde::{Deserialize, Serialize};

use crate::multi_mount::{DiskUsage, DiskUser};

/// The arguments of the `zpool` command whose output [`parse_pools`] reads.
pub const LIST_POOLS: [&str; 4] = ["list", "-H", "-o", "name,multihost,cachefile,comment"];
/// The arguments of the `zpool` command whose output [`parse_disks`] reads.
pub const LIST_DISKS: [&str; 2] = ["list", "-vHP"];

/// The state of ZFS on one host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Imports {
    /// `None` if ZFS is not loaded. 0 means that the host has no hostid.
    pub hostid: Option<u32>,
    /// The imported pools, by name.
    pub pools: BTreeMap<String, ImportedPool>,
    /// Maps a pool's name to the machine that last imported the pool and has not exported it. The map covers
    /// only pools that [`super::creation::PoolQuery::PoolImportsAndOwners`] names and that this host has not
    /// imported.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub owners: BTreeMap<String, String>,
}

/// The properties of an imported pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportedPool {
    pub has_multihost: bool,
    /// The pool is listed in a cache file, from which the host may import it when it boots.
    pub is_cached: bool,
    pub comment: String,
}

/// Parses the output of [`LIST_POOLS`]. Returns `None` if a line is not understood.
pub fn parse_pools(output: &str) -> Option<BTreeMap<String, ImportedPool>> {
    let mut pools = BTreeMap::new();
    for line in output.lines() {
        let [name, multihost, cachefile, comment] = line.splitn(4, '\t').collect::<Vec<_>>()[..] else {
            return None;
        };
        let pool = ImportedPool {
            has_multihost: multihost == "on",
            is_cached: cachefile != "none",
            comment: comment.to_owned(),
        };
        pools.insert(name.to_owned(), pool);
    }
    Some(pools)
}

/// Parses the output of [`LIST_DISKS`] into pairs of a pool and the path of a disk.
///
/// Headings such as `logs` look like the line of a pool (`print_list_stats` in OpenZFS's
/// `cmd/zpool/zpool_main.c`), so the caller passes the names of the `pools`.
pub fn parse_disks<'a>(output: &'a str, pools: &[String]) -> Vec<(&'a str, &'a str)> {
    let mut disks = Vec::new();
    let mut pool = "";
    for line in output.lines() {
        let name = line.split('\t').find(|column| !column.is_empty()).unwrap_or_default();
        if name.starts_with('/') {
            disks.push((pool, name));
        } else if !line.starts_with('\t') && pools.iter().any(|known| known == name) {
            pool = name;
        }
    }
    disks
}

/// Returns the machine that has imported a pool and not exported it, given the output of `zdb -l` for one of
/// the pool's disks.
pub fn parse_owner(label: &str) -> Option<String> {
    // The fields of the pool are indented by four spaces (`dump_config_from_label` in OpenZFS's
    // `cmd/zdb/zdb.c`).
    let field = |name: &str| label.lines().find_map(|line| line.strip_prefix("    ")?.strip_prefix(name));

    // State 0 is `POOL_STATE_ACTIVE`. Check the state, because an exported pool still has the name of its
    // last machine.
    if field("state: ")? != "0" {
        return None;
    }
    DiskUser::new(field("hostname: ")?.trim_matches('\''), DiskUsage::Active).host
}

/// Checks that each host has a hostid of its own. Otherwise `multihost` cannot tell the hosts apart, and
/// `mkfs.lustre` refuses to run (`zfs_check_hostid` in `lustre/utils/libmount_utils_zfs.c`).
///
/// # Errors
/// Returns the problem of the first host that has one.
pub fn check_unique_hostids<'a>(
    hosts: impl IntoIterator<Item = (&'a HostId, &'a Imports)>,
) -> Result<(), ProtectionError> {
    let mut owners = BTreeMap::new();
    for (host, imports) in hosts {
        let hostid = match imports.hostid {
            None => return Err(ProtectionError::ZfsNotLoaded(host.clone())),
            Some(0) => return Err(ProtectionError::NoHostid(host.clone())),
            Some(hostid) => hostid,
        };
        if let Some(first) = owners.insert(hostid, host) {
            return Err(ProtectionError::SameHostid { first: first.clone(), second: host.clone(), hostid });
        }
    }
    Ok(())
}

impl ImportedPool {
    /// Checks that the pool `name`, which is imported on `host`, is safe to share with other hosts.
    ///
    /// # Errors
    /// Returns the problem and its fix.
    pub fn check_protection(&self, name: &str, host: &HostId) -> Result<(), ProtectionError> {
        if !self.has_multihost {
            return Err(ProtectionError::MultihostOff { pool: name.to_owned(), host: host.clone() });
        }
        if self.is_cached {
            return Err(ProtectionError::ImportedAtBoot { pool: name.to_owned(), host: host.clone() });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disks_of_every_class_are_found() {
        let output = "\
tank\t960M\t130K\t960M\t-\t-\t0%\t0%\t1.00x\tONLINE\t-
\tmirror-0\t960M\t130K\t960M\t-\t-\t0%\t0.01%\t-\tONLINE
\t/dev/sdb1\t-\t-\t-\t-\t-\t-\t-\t-\tONLINE
logs             -      -      -        -         -      -      -      -  -
\t/dev/mapper/log\t-\t-\t-\t-\t-\t-\t-\t-\tONLINE
spare\t-\t-
\t/dev/sdd1\t-\t-\t-\t-\t-\t-\t-\t-\tAVAIL
other\t960M
\t/dev/sde1\t-
";
        let pools = ["tank", "other"].map(String::from);
        assert_eq!(
            parse_disks(output, &pools),
            [
                ("tank", "/dev/sdb1"),
                ("tank", "/dev/mapper/log"),
                ("tank", "/dev/sdd1"),
                ("other", "/dev/sde1")
            ]
        );
    }

    #[test]
    fn only_an_active_pool_has_an_owner() {
        let label = |state| format!("LABEL 0\n    name: 'tank'\n    state: {state}\n    hostname: 'old1'\n");
        assert_eq!(parse_owner(&label(0)).as_deref(), Some("old1"));
        assert_eq!(parse_owner(&label(1)), None);
        assert_eq!(parse_owner("failed to unpack label 0\n"), None);
    }

    #[test]
    fn only_known_values_count_as_protection() {
        let pools = parse_pools("a\ton\tnone\t-\nb\ton\t-\tmy\tpool\nc\t-\tnone\t-\n").unwrap();
        let check = |name: &str| pools[name].check_protection(name, &"h0".into());
        assert_eq!(check("a"), Ok(()));
        assert!(matches!(check("b"), Err(ProtectionError::ImportedAtBoot { .. })));
        assert!(matches!(check("c"), Err(ProtectionError::MultihostOff { .. })));
        assert_eq!(parse_pools("no pools available\n"), None);
    }
}
