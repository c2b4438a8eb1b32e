//! The settings and states that decide on which targets Lustre creates new objects. They are part of the
//! `targets` source.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_observer_api::targets::{Backlog, Flags, Pools, Restriction, RestrictionReason};
use rustix::io::Errno;

use super::connections;
use crate::parameters::{Device, DeviceState, Parameters};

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

/// Returns the restriction of the device `osp`, if it has one.
pub(crate) fn restriction(
    parameters: &Parameters,
    osp: &str,
    active: Option<u64>,
    max_create_count: Option<u64>,
) -> Option<Restriction> {
    // Only the devices for OSTs have `max_create_count` and `prealloc_status` (lustre/osp/lproc_osp.c).
    let reason = match (active, max_create_count) {
        (Some(0), _) => RestrictionReason::Deactivated,
        (_, Some(0)) => RestrictionReason::NoCreate,
        (_, Some(_)) => reason_of_status(parameters, osp)?,
        _ => return None,
    };
    Some(Restriction { target: target_of(osp)?, osp: osp.to_owned(), reason })
}

/// Reads the result of the latest request for new objects (`osp_precreate_send`, lustre/osp/osp_precreate.c).
fn reason_of_status(parameters: &Parameters, osp: &str) -> Option<RestrictionReason> {
    let status: i32 = parameters.text(&format!("osp/{osp}/prealloc_status"))?.trim().parse().ok()?;
    if status == 0 {
        return None;
    }

    // A device starts with EAGAIN, and has the others while it has no connection (`osp_import_event`). Lustre 2.15
    // can miss a very quick connection, and then keeps waiting for one (LU-15046).
    let is = |errno: Errno| status == -errno.raw_os_error();
    let awaits_connection = [Errno::AGAIN, Errno::NODEV, Errno::NOTCONN].into_iter().any(is);
    if awaits_connection && !connections::is_connected_to_ost(parameters, osp) {
        return None;
    }
    Some(if is(Errno::NOSPC) { RestrictionReason::NoSpace } else { RestrictionReason::CreateFails })
}

pub(crate) fn backlog(parameters: &Parameters, osp: &str) -> Option<Backlog> {
    let changes = parameters.number(&format!("osp/{osp}/sync_changes"))?;
    if changes < Backlog::MIN_CHANGES {
        return None;
    }
    Some(Backlog { target: target_of(osp)?, changes })
}

fn target_of(osp: &str) -> Option<String> {
    osp.rsplitn(3, '-').nth(2).map(str::to_owned)
}

/// Removes the restrictions of the MDTs that are not running. An MDT deactivates all its OSTs while it is
/// being unmounted (`osp_disconnect`, lustre/osp/osp_dev.c), which can take minutes.
///
/// Read the restrictions before calling this function. That order is safe, because an MDT is marked as
/// stopping before it deactivates its OSTs.
pub(crate) fn retain_of_running_mdts(parameters: &Parameters, restrictions: &mut Vec<Restriction>) {
    if restrictions.is_empty() {
        return;
    }

    // Keep all restrictions if the list is unreadable or has an unknown format.
    let devices = parameters.text("devices").and_then(|text| text.lines().map(Device::parse).collect());
    let Some::<Vec<_>>(devices) = devices else { return };
    let running: BTreeSet<_> = devices
        .into_iter()
        .filter(|device| device.state == DeviceState::Up)
        .map(|device| device.name)
        .collect();

    restrictions.retain(|restriction| mdt_of(restriction).is_none_or(|mdt| running.contains(mdt.as_str())));
}

/// Returns the OSTs of each pool that an MDT of this server knows, by `FSNAME.POOL`.
pub(crate) fn pools(parameters: &Parameters) -> Pools {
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

/// Returns the name of the MDT that has this restriction.
fn mdt_of(restriction: &Restriction) -> Option<String> {
    let (file_system, _) = restriction.target.rsplit_once('-')?;
    let (_, mdt) = restriction.osp.rsplit_once('-')?;
    Some(format!("{file_system}-{mdt}"))
}

#[cfg(test)]
mod tests {
    use std::mem::discriminant;

    use super::*;

    #[test]
    fn only_a_disconnected_mdt_may_wait_for_its_connection() {
        for (status, state, expected) in [
            ("0", "FULL", None),
            ("-11", "CONNECTING", None),
            ("-19", "REPLAY_WAIT", None),
            ("-11", "FULL", Some(RestrictionReason::CreateFails)),
            ("-19", "FULL", Some(RestrictionReason::CreateFails)),
            ("-5", "DISCONN", Some(RestrictionReason::CreateFails)),
            ("-28", "FULL", Some(RestrictionReason::NoSpace)),
        ] {
            let osp = "fs-OST0002-osc-MDT0000";
            let root = tempfile::tempdir().unwrap();
            let directory = root.path().join("sys/fs/lustre/osp").join(osp);
            std::fs::create_dir_all(&directory).unwrap();
            std::fs::write(directory.join("prealloc_status"), status).unwrap();
            std::fs::write(directory.join("ost_server_uuid"), format!("fs-OST0002_UUID\t{state}\n")).unwrap();

            let found = restriction(&Parameters::below(root.path()), osp, Some(1), Some(20_000));
            assert_eq!(
                found.map(|found| discriminant(&found.reason)),
                expected.as_ref().map(discriminant),
                "{status} {state}"
            );
        }
    }

    #[test]
    fn an_mdt_that_stops_has_no_restrictions() {
        for (devices, is_kept) in [
            (Some("  4 UP mdt my-fs-MDT0001 my-fs-MDT0001_UUID 8\n"), true),
            (Some("  4 ST mdt my-fs-MDT0001 my-fs-MDT0001_UUID 8\n"), false),
            (Some("  4 UP mdt my-fs-MDT0000 my-fs-MDT0000_UUID 8\n"), false),
            (Some("devices:\n"), true),
            (None, true),
        ] {
            let root = tempfile::tempdir().unwrap();
            let directory = root.path().join("sys/kernel/debug/lustre");
            std::fs::create_dir_all(&directory).unwrap();
            if let Some(devices) = devices {
                std::fs::write(directory.join("devices"), devices).unwrap();
            }

            let parameters = Parameters::below(root.path());
            let deactivated = restriction(&parameters, "my-fs-OST0002-osc-MDT0001", Some(0), None);
            let mut restrictions = vec![deactivated.unwrap()];
            retain_of_running_mdts(&parameters, &mut restrictions);
            assert_eq!(restrictions.len(), usize::from(is_kept), "{devices:?}");
        }
    }
}
