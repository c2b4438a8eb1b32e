//! The catalog of commonly used parameters.
//!
//! Ranges are those of Lustre 2.17, taken from the function `NAME_store` in the file that is named above each
//! group (relative to `lustre/`). Unless a comment names another source, defaults come from the same file or
//! from the device's setup code.

use DefaultValue::{Fixed, Uniform, Varies};
use coordinatool_ha_api::file_system::parameter_patterns::overlap;
use coordinatool_ha_api::file_system::parameters::Side::{Both, Client, Server};
use coordinatool_ha_api::file_system::parameters::{Description, Side};

use super::conf_param;
use super::name::with_devices;
use super::value::Kind::{
    self, Bytes, Even, HsmControl, Ids, Mebibytes, Number, Pages, Percent, Quota, Switch, Text, ZeroOr,
};
use super::value::MAX_VALUE_BYTES;

/// The value of a parameter that is not set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DefaultValue {
    /// The default is this value in all Lustre versions from 2.12 to 2.17.
    Fixed(&'static str),
    /// The default depends on the version or the storage type, but is the same on similar targets.
    Uniform,
    /// The default depends on the machine, or Lustre changes the value itself.
    Varies,
}

/// A parameter in the catalog.
#[derive(Debug)]
pub(super) struct Entry {
    /// The short name, without devices; see [`with_devices`].
    pub name: &'static str,
    pub side: Side,
    pub kind: Kind,
    pub unit: &'static str,
    pub default_value: DefaultValue,
    pub help: &'static str,
}

const fn entry(
    name: &'static str,
    side: Side,
    kind: Kind,
    unit: &'static str,
    default_value: DefaultValue,
    help: &'static str,
) -> Entry {
    Entry { name, side, kind, unit, default_value, help }
}

/// The upper bound of parameters without a limit. Lustre stores most of them in 32 bits.
const NO_LIMIT: i64 = i32::MAX as i64;

#[rustfmt::skip]
pub(super) const CATALOG: &[Entry] = &[
    // Lustre source: obdclass/obd_sysfs.c; defaults in obdclass/class_obd.c and jobid.c. An MDS lowers
    // `ldlm_timeout` (`mdt_init0`).
    entry("timeout", Both, Number(1, NO_LIMIT), "seconds", Fixed("100"), "Base timeout from which the ping, eviction and recovery times are derived"),
    entry("ldlm_timeout", Server, Number(1, NO_LIMIT), "seconds", Varies, "Time for a client to respond to a lock callback when adaptive timeouts are off"),
    entry("at_min", Both, Number(0, NO_LIMIT), "seconds", Uniform, "Minimum adaptive timeout of a request"),
    entry("at_max", Both, Number(0, NO_LIMIT), "seconds", Fixed("600"), "Maximum adaptive timeout of a request; 0 disables adaptive timeouts"),
    entry("at_history", Both, Number(0, NO_LIMIT), "seconds", Fixed("600"), "How long a slow request influences adaptive timeouts"),
    entry("at_extra", Server, Number(0, NO_LIMIT), "seconds", Fixed("30"), "Extra time that a server requests with each early reply"),
    entry("at_early_margin", Server, Number(0, NO_LIMIT), "seconds", Fixed("5"), "How long before a timeout a server sends an early reply"),
    entry("jobid_var", Both, Text(20), "", Fixed("disable"), "Source of the job id for job statistics: an environment variable, procname_uid, nodelocal, \
         session or disable"),
    entry("jobid_name", Both, Text(31), "", Fixed("%e.%u"), "Format of the job id: %e program, %u user, %h host, %j job"),
    // Lustre source: osc/lproc_osc.c, limits in include/obd.h; `max_rpc_store` in obdclass/lprocfs_status.c.
    entry("osc.max_dirty_mb", Client, Mebibytes(0, 2047), "MiB", Varies, "Maximum dirty data that a client caches per OST; at most a quarter of its memory"),
    entry("osc.max_rpcs_in_flight", Client, Number(1, 256), "", Varies, "Maximum concurrent RPCs from a client to each OST"),
    entry("osc.max_pages_per_rpc", Client, Pages, "pages", Varies, "Maximum size of a read or write RPC; at most the OST's brw_size"),
    entry("osc.checksums", Client, Switch, "", Uniform, "Whether data sent over the network is checksummed"),
    entry("osc.idle_timeout", Client, Number(0, 50), "seconds", Uniform, "Idle time after which a client disconnects from an OST; 0 disables this"),
    // Lustre source: `obd_set_max_rpcs_in_flight` and `obd_set_max_mod_rpcs_in_flight` in obdclass/genops.c.
    entry("mdc.max_rpcs_in_flight", Client, Number(2, 512), "", Uniform, "Maximum concurrent RPCs from a client to each MDT"),
    entry("mdc.max_mod_rpcs_in_flight", Client, Number(1, 511), "", Uniform, "Maximum concurrent modifying RPCs from a client to each MDT; less than max_rpcs_in_flight"),
    // Lustre source: llite/lproc_llite.c, limits in llite/llite_internal.h.
    entry("llite.max_read_ahead_mb", Client, Mebibytes(0, NO_LIMIT), "MiB", Varies, "Maximum total readahead of a client; at most half of its memory"),
    entry("llite.max_read_ahead_per_file_mb", Client, Mebibytes(0, NO_LIMIT), "MiB", Varies, "Maximum readahead per file; at most max_read_ahead_mb"),
    entry("llite.max_read_ahead_whole_mb", Client, Mebibytes(0, NO_LIMIT), "MiB", Varies, "Files up to this size are read ahead completely"),
    entry("llite.statahead_max", Client, Number(0, 2048), "", Uniform, "Maximum number of files whose attributes are prefetched while a directory is listed; 0 \
         disables this"),
    entry("llite.xattr_cache", Client, Switch, "", Uniform, "Whether clients cache extended attributes"),
    // Lustre source: ldlm/ldlm_resource.c.
    entry("ldlm.lru_size", Client, Number(0, NO_LIMIT), "", Varies, "Number of unused locks that a client caches per target; 0 lets the servers size the cache"),
    // Lustre source: mdt/mdt_lproc.c; `lprocfs_wr_root_squash` in obdclass/lprocfs_status.c;
    // obdclass/lprocfs_jobstats.c.
    entry("mdt.identity_upcall", Server, Text(MAX_VALUE_BYTES - 1), "", Uniform, "Program that looks up a user's groups, or NONE"),
    entry("mdt.identity_expire", Server, Number(0, NO_LIMIT), "seconds", Fixed("1200"), "How long a user's groups are cached"),
    entry("mdt.root_squash", Both, Ids, "", Fixed("0:0"), "UID:GID to which root on clients is mapped; 0:0 disables root squash"),
    entry("mdt.nosquash_nids", Both, Text(MAX_VALUE_BYTES), "", Fixed("NONE"), "NIDs of clients that are exempt from root squash, or NONE"),
    entry("mdt.enable_remote_dir", Server, Switch, "", Fixed("1"), "Whether a directory may be on a different MDT than its parent"),
    entry("mdt.enable_remote_dir_gid", Server, Number(-1, NO_LIMIT), "", Fixed("0"), "Group that may create remote and striped directories; -1 allows all users"),
    entry("mdt.enable_chprojid_gid", Server, Number(-1, NO_LIMIT), "", Fixed("0"), "Group that may change a file's project id; -1 allows all users"),
    entry("mdt.job_cleanup_interval", Server, Even, "seconds", Fixed("600"), "Time after which an MDT drops the statistics of an idle job; 0 keeps them"),
    // Lustre source: mdt/mdt_coordinator.c.
    entry("mdt.hsm_control", Server, HsmControl, "", Fixed("stopped"), "Whether the MDT's coordinator dispatches HSM requests"),
    entry("mdt.hsm.max_requests", Server, Number(1, NO_LIMIT), "", Fixed("3"), "Maximum number of active HSM requests per MDT"),
    entry("mdt.hsm.active_request_timeout", Server, Number(1, NO_LIMIT), "seconds", Fixed("3600"), "Time without progress after which the MDT cancels an HSM request"),
    entry("mdt.hsm.loop_period", Server, Number(1, NO_LIMIT), "seconds", Fixed("10"), "How often an MDT scans its HSM requests"),
    entry("mdt.hsm.grace_delay", Server, Number(1, NO_LIMIT), "seconds", Fixed("60"), "How long a completed HSM request stays listed"),
    entry("mdt.hsm.default_archive_id", Server, Number(1, NO_LIMIT), "", Fixed("1"), "Archive id for HSM requests that specify none"),
    // Lustre source: mdd/mdd_lproc.c.
    entry("mdd.atime_diff", Server, Number(0, NO_LIMIT), "seconds", Fixed("60"), "Minimum change of an access time before it is written to disk"),
    entry("mdd.changelog_gc", Server, Switch, "", Uniform, "Whether idle changelog users are removed automatically"),
    // Lustre source: lod/lproc_lod.c, defaults in include/lu_object.h and `LOV_DESC_QOS_MAXAGE_DEFAULT`.
    entry("lod.qos_threshold_rr", Server, Percent, "percent", Uniform, "\
         Objects are allocated round-robin while the free space of the OSTs differs by at most this much"),
    entry("lod.qos_prio_free", Server, Percent, "percent", Uniform, "\
         How strongly allocation prefers OSTs with more free space over an even spread across servers, once \
         qos_threshold_rr is exceeded"),
    entry("lod.qos_maxage", Server, Number(1, NO_LIMIT), "seconds", Fixed("5"), "How often an MDT queries the free space of the OSTs"),
    // Lustre source: osp/lproc_osp.c; `OST_MIN_PRECREATE` and `OST_MAX_PRECREATE`.
    entry("osp.max_create_count", Server, ZeroOr(32, 20_000), "", Fixed("20000"), "Maximum number of objects that an MDT precreates on an OST; 0 stops new objects on that OST"),
    // Lustre source: ofd/lproc_ofd.c; `recovery_time_hard_store` in obdclass/lprocfs_status_server.c.
    entry("obdfilter.brw_size", Server, Mebibytes(1, 64), "MiB", Uniform, "Maximum read or write RPC size that an OST offers to newly connecting clients"),
    entry("obdfilter.sync_journal", Server, Switch, "", Uniform, "Whether an OST commits each write before it replies"),
    entry("obdfilter.job_cleanup_interval", Server, Even, "seconds", Fixed("600"), "Time after which an OST drops the statistics of an idle job; 0 keeps them"),
    // Lustre source: osd-ldiskfs/osd_lproc.c.
    entry("osd.read_cache_enable", Server, Switch, "", Varies, "Whether a server caches the data that it reads"),
    entry("osd.writethrough_cache_enable", Server, Switch, "", Varies, "Whether a server caches the data that it writes"),
    entry("osd.readcache_max_filesize", Server, Bytes, "bytes", Varies, "Maximum size of an object that a server caches"),
    // Lustre source: `qsd_enabled_seq_write` in quota/qsd_lib.c.
    entry("quota.mdt", Server, Quota, "", Fixed("none"), "Inode quota types to enforce: users (u), groups (g), projects (p)"),
    entry("quota.ost", Server, Quota, "", Fixed("none"), "Block quota types to enforce: users (u), groups (g), projects (p)"),
    // Lustre source: ptlrpc/lproc_ptlrpc.c.
    entry("ost.ost_io.threads_max", Server, Number(2, NO_LIMIT), "", Varies, "Maximum number of I/O threads on an OSS; a multiple of its CPU partitions"),
    entry("mds.mdt.threads_max", Server, Number(2, NO_LIMIT), "", Varies, "Maximum number of service threads on an MDS; a multiple of its CPU partitions"),
];

/// Finds the catalog entry for a full parameter name.
pub(super) fn find(name: &str, system: &str) -> Option<&'static Entry> {
    let leaf = name.rsplit('.').next();
    CATALOG.iter().find(|entry| {
        let own = with_devices(entry.name, system);
        own.rsplit('.').next() == leaf && overlap(&own, name)
    })
}

impl Entry {
    pub(super) fn default(&self) -> Option<&'static str> {
        if let Fixed(value) = self.default_value { Some(value) } else { None }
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
            conf_param: conf_param::names(&with_devices(self.name, system), system, &targets)
                .into_iter()
                .next(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::name::{MAX_NAME_BYTES, resolve};
    use super::*;

    #[test]
    fn each_entry_is_found_by_its_name_and_takes_its_default() {
        for entry in CATALOG {
            let name = resolve(entry.name, "longname").unwrap();
            assert!(name.len() <= MAX_NAME_BYTES, "{name}");
            assert_eq!(find(&name, "longname").map(|found| found.name), Some(entry.name));
            assert!(entry.default().is_none_or(|value| entry.kind.normalize(value).is_some()), "{name}");
        }
    }
}
