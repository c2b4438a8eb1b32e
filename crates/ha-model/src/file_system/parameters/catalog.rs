//! The parameters that people use. Ranges are those of Lustre 2.17, read in the function `NAME_store` of the file that is named above
//! each group, below `lustre/`. Where a comment names no other place, defaults are set beside it or where the device is set up.

use Unset::{Alike, Fixed, Varies};

use super::conf_param;
use super::name::{overlap, widen};
use super::status::Description;
use super::status::Side::{self, Both, Client, Server};
use super::value::Kind::{
    self, Bytes, Even, HsmControl, Ids, Mebibytes, Number, Pages, Percent, Quota, Switch, Text, ZeroOr,
};
use super::value::LONGEST;

/// What a parameter is while nobody sets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Unset {
    /// This, from 2.12 to 2.17.
    Fixed(&'static str),
    /// It depends on the version or the kind of the storage, but is the same on like targets.
    Alike,
    /// It depends on the machine, or Lustre changes it by itself.
    Varies,
}

/// A parameter that is known.
#[derive(Debug)]
pub(super) struct Entry {
    /// Without devices: see [`widen`].
    pub name: &'static str,
    pub side: Side,
    pub kind: Kind,
    pub unit: &'static str,
    pub unset: Unset,
    pub help: &'static str,
}

const fn entry(
    name: &'static str,
    side: Side,
    kind: Kind,
    unit: &'static str,
    unset: Unset,
    help: &'static str,
) -> Entry {
    Entry { name, side, kind, unit, unset, help }
}

/// Stands for "no limit": most are kept in 32 bits.
const ANY: i64 = i32::MAX as i64;

#[rustfmt::skip]
pub(super) const CATALOG: &[Entry] = &[
    // obdclass/obd_sysfs.c; defaults in obdclass/class_obd.c and jobid.c. An MDS lowers `ldlm_timeout` (`mdt_init0`).
    entry("timeout", Both, Number(1, ANY), "seconds", Fixed("100"), "Base of the times for pings, evictions and recovery"),
    entry("ldlm_timeout", Server, Number(1, ANY), "seconds", Varies, "How long a client has to answer a lock callback without adaptive timeouts"),
    entry("at_min", Both, Number(0, ANY), "seconds", Alike, "Shortest adaptive timeout of a request"),
    entry("at_max", Both, Number(0, ANY), "seconds", Fixed("600"), "Longest adaptive timeout of a request; 0 turns them off"),
    entry("at_history", Both, Number(0, ANY), "seconds", Fixed("600"), "How long a slow request counts for adaptive timeouts"),
    entry("at_extra", Server, Number(0, ANY), "seconds", Fixed("30"), "How much more time a server asks for with an early reply"),
    entry("at_early_margin", Server, Number(0, ANY), "seconds", Fixed("5"), "How long before a timeout a server sends an early reply"),
    entry("jobid_var", Both, Text(20), "", Fixed("disable"), "Where job statistics get their names: a variable, procname_uid, nodelocal, session or disable"),
    entry("jobid_name", Both, Text(31), "", Fixed("%e.%u"), "Form of a job's name: %e program, %u user, %h host, %j job"),
    // osc/lproc_osc.c, limits in include/obd.h; `max_rpc_store` in obdclass/lprocfs_status.c.
    entry("osc.max_dirty_mb", Client, Mebibytes(0, 2047), "MiB", Varies, "Unwritten data that a client may hold for each OST; at most a quarter of its memory"),
    entry("osc.max_rpcs_in_flight", Client, Number(1, 256), "", Varies, "Requests that a client has under way to each OST"),
    entry("osc.max_pages_per_rpc", Client, Pages, "pages", Varies, "Size of a read or write request; at most the OST's brw_size"),
    entry("osc.checksums", Client, Switch, "", Alike, "Checksums of data on the network"),
    entry("osc.idle_timeout", Client, Number(0, 50), "seconds", Alike, "After how long a client closes an unused connection to an OST; 0 never"),
    // `obd_set_max_rpcs_in_flight` and `obd_set_max_mod_rpcs_in_flight` in obdclass/genops.c.
    entry("mdc.max_rpcs_in_flight", Client, Number(2, 512), "", Alike, "Requests that a client has under way to each MDT"),
    entry("mdc.max_mod_rpcs_in_flight", Client, Number(1, 511), "", Alike, "How many of those may change something; fewer than all"),
    // llite/lproc_llite.c, limits in llite/llite_internal.h.
    entry("llite.max_read_ahead_mb", Client, Mebibytes(0, ANY), "MiB", Varies, "Data that a client reads ahead in all; at most half of its memory"),
    entry("llite.max_read_ahead_per_file_mb", Client, Mebibytes(0, ANY), "MiB", Varies, "Data that a client reads ahead in one file; at most max_read_ahead_mb"),
    entry("llite.max_read_ahead_whole_mb", Client, Mebibytes(0, ANY), "MiB", Varies, "Files up to this size are read whole"),
    entry("llite.statahead_max", Client, Number(0, 2048), "", Alike, "Files whose attributes are fetched ahead while a directory is listed; 0 none"),
    entry("llite.xattr_cache", Client, Switch, "", Alike, "Clients keep extended attributes"),
    // ldlm/ldlm_resource.c.
    entry("ldlm.lru_size", Client, Number(0, ANY), "", Varies, "Unused locks that a client keeps for each target; 0 lets the servers decide"),
    // mdt/mdt_lproc.c; `lprocfs_wr_root_squash` in obdclass/lprocfs_status.c; obdclass/lprocfs_jobstats.c.
    entry("mdt.identity_upcall", Server, Text(LONGEST - 1), "", Alike, "Program that finds the groups of a user, or NONE"),
    entry("mdt.identity_expire", Server, Number(0, ANY), "seconds", Fixed("1200"), "How long the groups of a user are remembered"),
    entry("mdt.root_squash", Both, Ids, "", Fixed("0:0"), "Who root is on clients; 0:0 leaves root as it is"),
    entry("mdt.nosquash_nids", Both, Text(LONGEST), "", Fixed("NONE"), "NIDs of the clients where root stays root, or NONE"),
    entry("mdt.enable_remote_dir", Server, Switch, "", Fixed("1"), "Directories may be on another MDT than their parents"),
    entry("mdt.enable_remote_dir_gid", Server, Number(-1, ANY), "", Fixed("0"), "Group that may make remote and striped directories; -1 everybody"),
    entry("mdt.enable_chprojid_gid", Server, Number(-1, ANY), "", Fixed("0"), "Group that may change the project of a file; -1 everybody"),
    entry("mdt.job_cleanup_interval", Server, Even, "seconds", Fixed("600"), "After how long an MDT forgets the statistics of an idle job; 0 never"),
    // mdt/mdt_coordinator.c.
    entry("mdt.hsm_control", Server, HsmControl, "", Fixed("stopped"), "Whether the MDT hands out HSM requests"),
    entry("mdt.hsm.max_requests", Server, Number(1, ANY), "", Fixed("3"), "HSM requests that an MDT has handed out at one time"),
    entry("mdt.hsm.active_request_timeout", Server, Number(1, ANY), "seconds", Fixed("3600"), "After how long without progress an HSM request is given up"),
    entry("mdt.hsm.loop_period", Server, Number(1, ANY), "seconds", Fixed("10"), "How often an MDT looks through its HSM requests"),
    entry("mdt.hsm.grace_delay", Server, Number(1, ANY), "seconds", Fixed("60"), "How long an HSM request is listed after its end"),
    entry("mdt.hsm.default_archive_id", Server, Number(1, ANY), "", Fixed("1"), "Archive of the HSM requests that name none"),
    // mdd/mdd_lproc.c.
    entry("mdd.atime_diff", Server, Number(0, ANY), "seconds", Fixed("60"), "By how much an access time must grow to be written"),
    entry("mdd.changelog_gc", Server, Switch, "", Alike, "Changelog users that stay idle are removed"),
    // lod/lproc_lod.c, defaults in include/lu_object.h and `LOV_DESC_QOS_MAXAGE_DEFAULT`.
    entry("lod.qos_threshold_rr", Server, Percent, "percent", Alike, "Difference in free space up to which OSTs get new objects in turn"),
    entry("lod.qos_prio_free", Server, Percent, "percent", Alike, "Weight of free space against spreading over servers, beyond that difference"),
    entry("lod.qos_maxage", Server, Number(1, ANY), "seconds", Fixed("5"), "How often an MDT asks the OSTs for their free space"),
    // osp/lproc_osp.c; `OST_MIN_PRECREATE` and `OST_MAX_PRECREATE`.
    entry("osp.max_create_count", Server, ZeroOr(32, 20_000), "", Fixed("20000"), "Objects that an MDT has an OST make in advance; with 0 the OST gets no new ones"),
    // ofd/lproc_ofd.c; `recovery_time_hard_store` in obdclass/lprocfs_status_server.c.
    entry("obdfilter.brw_size", Server, Mebibytes(1, 64), "MiB", Alike, "Largest read or write request that an OST offers to clients that connect"),
    entry("obdfilter.sync_journal", Server, Switch, "", Alike, "An OST commits each write before it answers"),
    entry("obdfilter.job_cleanup_interval", Server, Even, "seconds", Fixed("600"), "After how long an OST forgets the statistics of an idle job; 0 never"),
    // osd-ldiskfs/osd_lproc.c.
    entry("osd.read_cache_enable", Server, Switch, "", Varies, "A server keeps in memory what was read"),
    entry("osd.writethrough_cache_enable", Server, Switch, "", Varies, "A server keeps in memory what was written"),
    entry("osd.readcache_max_filesize", Server, Bytes, "bytes", Varies, "Largest object that a server keeps in memory"),
    // `qsd_enabled_seq_write` in quota/qsd_lib.c.
    entry("quota.mdt", Server, Quota, "", Fixed("none"), "Whose limits of inodes are enforced: users, groups, projects"),
    entry("quota.ost", Server, Quota, "", Fixed("none"), "Whose limits of space are enforced: users, groups, projects"),
    // ptlrpc/lproc_ptlrpc.c.
    entry("ost.ost_io.threads_max", Server, Number(2, ANY), "", Varies, "Most threads of an OSS that read and write; a multiple of its CPU partitions"),
    entry("mds.mdt.threads_max", Server, Number(2, ANY), "", Varies, "Most threads of an MDS that answer requests; a multiple of its CPU partitions"),
];

/// The entry for a full name.
pub(super) fn find(name: &str, system: &str) -> Option<&'static Entry> {
    let leaf = name.rsplit('.').next();
    CATALOG.iter().find(|entry| {
        let own = widen(entry.name, system);
        own.rsplit('.').next() == leaf && overlap(&own, name)
    })
}

impl Entry {
    pub(super) fn default(&self) -> Option<&'static str> {
        if let Fixed(value) = self.unset { Some(value) } else { None }
    }

    pub(super) fn describe(&self, system: &str) -> Description {
        let targets = [format!("{system}-OSTxxxx"), format!("{system}-MDTxxxx")];
        Description {
            short_name: self.name.to_owned(),
            help: self.help.to_owned(),
            range: self.kind.range(),
            unit: self.unit.to_owned(),
            default: self.default().map(str::to_owned),
            side: self.side,
            conf_param: conf_param::names(&widen(self.name, system), system, &targets).into_iter().next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::name::{check_length, resolve};
    use super::*;

    #[test]
    fn each_entry_is_found_by_its_name_and_takes_its_default() {
        for entry in CATALOG {
            let name = resolve(entry.name, "longname").unwrap();
            check_length(&name).unwrap();
            assert_eq!(find(&name, "longname").map(|found| found.name), Some(entry.name));
            assert!(entry.default().is_none_or(|value| entry.kind.normal(value).is_some()), "{name}");
        }
    }
}
