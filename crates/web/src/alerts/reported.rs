//! The alerts for the states that Lustre itself reports for its targets.

use std::collections::BTreeMap;

use super::health::target_alert;
use super::{Alert, AlertSubject, Fault, capacity};
use crate::events::Subsystem;
use crate::metrics::ObjectKind;
use crate::site::Site;
use crate::site::health::reported::ReportedState;
use crate::site::target::{MountState, Target};

pub(super) fn find(site: &Site) -> Vec<Alert> {
    let mut found = Vec::new();
    for (name, reporters) in &site.health.reported_states {
        let Some(target) = site.targets.get(name) else { continue };
        // An OST that was removed stays deactivated on the MDTs forever.
        if target.state == MountState::Unmounted || target.server.is_empty() {
            continue;
        }
        for state in site.reported_states_of(target) {
            found.extend(reporters.get(&state).and_then(|servers| reported_state(target, state, servers)));
        }
    }

    if !site.health.reported_states.is_empty() {
        found.extend(without_new_objects(site));
    }
    found
}

/// Returns an alert for each file system in which no OST takes new objects. While one does, new files go there.
fn without_new_objects(site: &Site) -> impl Iterator<Item = Alert> {
    let mut osts = BTreeMap::<&str, Vec<&Target>>::new();
    for target in site.targets.values().filter(|target| target.kind == ObjectKind::Ost) {
        osts.entry(&target.file_system).or_default().push(target);
    }

    // The OSTs of a file system that is being stopped are deactivated too.
    let is_avoided = |ost: &&Target| site.reported_states_of(ost).any(ReportedState::prevents_new_objects);
    let is_mounted = |ost: &&Target| ost.state == MountState::Mounted;
    osts.retain(|_, osts| osts.iter().all(is_avoided) && osts.iter().any(is_mounted));

    osts.into_iter().map(|(file_system, osts)| {
        let text = "no OST takes new objects, so users cannot create files with data on OSTs";
        AlertSubject::new(Subsystem::Lustre, file_system, "/fs")
            .alert(Fault::NoNewFiles, "no new objects", text)
            .with_command("lfs df -v")
            .with_file_systems([file_system])
            .with_targets(osts.iter().map(|ost| ost.name()))
    })
}

/// Returns the alert for a state that `servers` report for a target, or `None` if another rule covers that
/// state.
fn reported_state(target: &Target, state: ReportedState, servers: &[String]) -> Option<Alert> {
    let (rule, text) = match state {
        ReportedState::DiskReadOnly => {
            ("disk-read-only", "target is read-only: its backing file system rejects writes")
        }
        ReportedState::Unhealthy => ("unhealthy", "Lustre reports this target as unhealthy"),
        ReportedState::Deactivated => {
            ("deactivated", "target is deactivated: an MDT neither creates nor deletes objects on it")
        }
        ReportedState::ReadOnly => ("read-only", "target is set to read-only"),
        ReportedState::Degraded => ("degraded", "target is marked as degraded, so new files avoid it"),
        ReportedState::NoCreate => ("no-create", "target gets no new objects: no_create is set"),
        ReportedState::NoPrecreate => {
            ("no-precreate", "target gets no new objects: max_create_count is 0 on an MDT")
        }
        ReportedState::NoSpace if capacity::is_nearly_full(target) => return None,
        ReportedState::NoSpace => (
            "no-space",
            "target gets no new objects: it reports a lack of space, although it has space and inodes",
        ),
        ReportedState::CreateFails => ("create-fails", "target gets no new objects: it fails to create them"),
        ReportedState::DestroyBacklog => (
            "destroy-backlog",
            "an MDT has over 10 million changes for this target, so deleted files keep their space",
        ),
        ReportedState::CoordinatorOff => (
            "hsm-off",
            "the HSM coordinator is not enabled, so the released files of this MDT cannot be read",
        ),
    };
    let kind = match state {
        ReportedState::DiskReadOnly | ReportedState::Unhealthy => Fault::TargetFailed,
        ReportedState::DestroyBacklog => Fault::DestroyBacklog,
        ReportedState::CoordinatorOff => Fault::CoordinatorOff,
        _ => Fault::TargetAvoided,
    };

    // The text ", run on SERVER:" is appended to the advice below.
    let advice = match state {
        // After disk errors, ZFS suspends a pool. So if Lustre reports a ZFS target as read-only, the cause
        // is a setting (`osd_objset_statfs`, lustre/osd-zfs/osd_handler.c).
        ReportedState::DiskReadOnly | ReportedState::Unhealthy if target.is_on_zfs() => {
            "Check the property readonly of the dataset and of its pool. To look for other errors"
        }
        ReportedState::DiskReadOnly => {
            "The usual cause is a disk error, which requires a file system check. To find the error"
        }
        ReportedState::Unhealthy => {
            "The usual cause is a disk error that made the target read-only. To find the error"
        }
        ReportedState::Degraded => {
            "RAID monitors set this flag during a rebuild. If the array is healthy again"
        }
        ReportedState::NoSpace => {
            "With ldiskfs, a directory of objects may have reached its limit. Read the kernel log of the target's \
             server. To see the MDT's view"
        }
        ReportedState::CreateFails => {
            "With the status -11, the MDT has missed its connection to the OST: run `lctl --device NAME recover` for \
             that osp device. Otherwise the two may disagree about the last object id; read their kernel logs. To see \
             the status"
        }
        ReportedState::DestroyBacklog => {
            "Check that the number falls. If not, look for errors of this target in the kernel log. To see the number"
        }
        _ => "If this is intended, mute the alert. Otherwise",
    };
    let alert = target_alert(target, kind, rule, text)
        .with_advice(format!("{advice}, run on {}:", servers.join(", ")))
        .with_command(command_for_state(target, state));
    Some(alert)
}

/// If a setting causes `state`, returns the command that undoes that setting. Otherwise returns a command
/// that shows the cause.
fn command_for_state(target: &Target, state: ReportedState) -> String {
    let name = target.name();
    let service = if target.kind == ObjectKind::Ost { "obdfilter" } else { "mdt" };
    match state {
        ReportedState::Deactivated => format!("lctl set_param 'osp.{name}-*.active=1'"),
        ReportedState::ReadOnly => format!("lctl set_param {service}.{name}.readonly=0"),
        ReportedState::Degraded => format!("lctl set_param {service}.{name}.degraded=0"),
        // The pattern also matches `no_precreate`, the name up to Lustre 2.15.
        ReportedState::NoCreate => format!("lctl set_param '{service}.{name}.no_*create=0'"),
        // 20000 is the default, `OST_MAX_PRECREATE`.
        ReportedState::NoPrecreate => format!("lctl set_param 'osp.{name}-*.max_create_count=20000'"),
        ReportedState::NoSpace | ReportedState::CreateFails => {
            format!("lctl get_param 'osp.{name}-*.prealloc_*'")
        }
        ReportedState::DestroyBacklog => format!("lctl get_param 'osp.{name}-*.sync_*'"),
        ReportedState::CoordinatorOff => format!("lctl set_param mdt.{name}.hsm_control=enabled"),
        ReportedState::DiskReadOnly | ReportedState::Unhealthy => "journalctl -k".to_owned(),
    }
}
