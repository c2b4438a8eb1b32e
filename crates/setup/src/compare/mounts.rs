//! Decides whether Lustre and the archives are mounted, and whether they come back after a power cut.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Facts, State};
use crate::bundle::Bundle;
use crate::report::{Action, Report, Warning};
use crate::service::{Service, mount_retry_unit};

/// How systemd provides a file system after a boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum BootMount {
    Local,
    /// systemd tries the mount only once, and its server may boot later than this host.
    Network,
    /// Each access tries the mount again.
    OnDemand,
}

/// Returns the boot mounts that contain `path`.
fn boot_mounts_of<'a>(path: &str, facts: &'a Facts) -> impl Iterator<Item = (&'a String, &'a BootMount)> {
    facts.boot_mounts.iter().filter(move |(point, _)| Path::new(path).starts_with(point))
}

/// Returns the point on which the file system of `directory` should be mounted, if it is not mounted. The
/// directory may exist nevertheless, on the disk below.
pub(super) fn missing_mount<'a>(directory: &str, facts: &'a Facts) -> Option<&'a String> {
    boot_mounts_of(directory, facts).map(|(point, _)| point).find(|point| !facts.mounts.contains(*point))
}

/// Needs the actions of `report`.
pub(super) fn add_findings(bundle: &Bundle, state: &State, facts: &Facts, report: &mut Report) {
    let lustre: BTreeSet<&String> = bundle.units.iter().filter_map(|unit| unit.mount.as_ref()).collect();
    let archives: BTreeSet<&String> = bundle.units.iter().flat_map(|unit| &unit.directories).collect();

    // Repeat only the mounts that the host makes at boot anyway. Other software may control the others.
    let boot_mounts = lustre.union(&archives).flat_map(|path| boot_mounts_of(path, facts));
    let network_mounts = boot_mounts.filter(|(_, kind)| **kind == BootMount::Network);
    let retries: BTreeSet<String> = network_mounts.map(|(point, _)| mount_retry_unit(point)).collect();
    let is_disabled =
        |unit: &&String| facts.units.get(*unit).is_some_and(|found| found.is_installed && !found.is_enabled);
    report.new_mount_retries = retries.iter().filter(is_disabled).cloned().collect();
    report.has_lost_mount_retry =
        report.new_mount_retries.iter().any(|unit| state.mount_retries.contains(unit));
    report.obsolete_mount_retries = state.mount_retries.difference(&retries).cloned().collect();

    for point in lustre {
        if facts.mounts.contains(point) && !facts.boot_mounts.contains_key(point) {
            report.warnings.push(Warning::NotMountedAtBoot(point.clone()));
        }
    }

    // A small site may keep its archive on the root disk, so warn of that only before the mover starts.
    let starts_mover =
        report.actions.iter().any(|unit| unit.service == Service::Mover && unit.action == Action::Start);
    for directory in archives {
        let is_on_root_disk =
            !facts.mounts.iter().any(|point| point != "/" && Path::new(directory).starts_with(point));
        let missing = missing_mount(directory, facts);
        if is_on_root_disk || missing.is_some() {
            report.doubtful_archives.push(directory.clone());
        }

        if let Some(point) = missing {
            report.warnings.push(Warning::ArchiveNotMounted(point.clone()));
        } else if starts_mover && is_on_root_disk {
            report.warnings.push(Warning::ArchiveOnRootDisk(directory.clone()));
        }
    }
}
