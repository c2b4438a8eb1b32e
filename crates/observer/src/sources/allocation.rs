//! The settings and states that decide on which targets Lustre creates new objects. They are part of the
//! `targets` source.

use std::collections::BTreeMap;

use rustix::io::Errno;
use serde::Serialize;

use crate::parameters::Parameters;

/// The flags that a target reports about itself, as in `lfs df -v`. A flag is `None` if it is unreadable or
/// this Lustre version lacks it.
#[derive(Debug, Serialize)]
pub(crate) struct Flags {
    degraded: Option<bool>,
    no_create: Option<bool>,
    /// Set by an operator.
    read_only: Option<bool>,
    /// The backing file system is read-only, usually after an I/O error.
    disk_read_only: Option<bool>,
    flash: Option<bool>,
}

/// Reads the flags from the parameter directories of a target's service and backing device.
pub(crate) fn flags(parameters: &Parameters, service: &str, disk: &str) -> Flags {
    let flag = |directory, name| parameters.number(&format!("{directory}/{name}")).map(|value| value != 0);
    Flags {
        degraded: flag(service, "degraded"),
        // `no_precreate` is the name up to Lustre 2.15 (lustre/ofd/lproc_ofd.c).
        no_create: flag(service, "no_create").or_else(|| flag(service, "no_precreate")),
        read_only: flag(service, "readonly"),
        // One letter per flag (`obd_statfs_state_name_find`, lustre_user.h).
        disk_read_only: parameters.text(&format!("{disk}/statfs_state")).map(|state| state.contains('R')),
        flash: flag(disk, "nonrotational"),
    }
}

/// A target on which an MDT of this server creates no objects.
#[derive(Debug, Serialize)]
pub(crate) struct Restriction {
    target: String,
    /// The MDT's device for the target, such as `testfs0-OST0001-osc-MDT0000`.
    osp: String,
    reason: Reason,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "snake_case")]
enum Reason {
    Deactivated,
    NoCreate,
    NoSpace,
}

/// Returns the restriction of the device `osp`, if it has one.
pub(crate) fn restriction(
    parameters: &Parameters,
    osp: &str,
    active: Option<u64>,
    max_create_count: Option<u64>,
) -> Option<Restriction> {
    // Only the devices for OSTs have `max_create_count` and `prealloc_status` (lustre/osp/lproc_osp.c).
    let status = || parameters.text(&format!("osp/{osp}/prealloc_status"))?.trim().parse::<i32>().ok();
    let reason = match (active, max_create_count) {
        (Some(0), _) => Reason::Deactivated,
        (_, Some(0)) => Reason::NoCreate,
        (_, Some(_)) if status() == Some(-Errno::NOSPC.raw_os_error()) => Reason::NoSpace,
        _ => return None,
    };
    Some(Restriction { target: osp.rsplitn(3, '-').nth(2)?.to_owned(), osp: osp.to_owned(), reason })
}

/// Returns the OSTs of each pool that an MDT of this server knows, by `FSNAME.POOL`.
pub(crate) fn pools(parameters: &Parameters) -> BTreeMap<String, Vec<String>> {
    let mut pools = BTreeMap::new();
    for device in parameters.names("lod") {
        let Some((file_system, _)) = device.rsplit_once("-MDT") else { continue };
        for pool in parameters.names(&format!("lod/{device}/pools")) {
            let Some(text) = parameters.text(&format!("lod/{device}/pools/{pool}")) else { continue };
            let members = text.lines().filter_map(|line| line.strip_suffix("_UUID")).map(str::to_owned);
            pools.insert(format!("{file_system}.{pool}"), members.collect());
        }
    }
    pools
}
