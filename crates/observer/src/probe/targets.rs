//! Finds the targets to probe. It does not touch the mount, which may hang.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use coordinatool_observer_api::network::ConnectionOwner;
use coordinatool_observer_api::storage::Mount;

use crate::parameters::Parameters;
use crate::sources::connections;
use crate::sources::storage::lustre_mounts;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TargetKind {
    Mdt,
    Ost,
}

#[derive(Debug, Clone)]
pub(super) struct Target {
    /// Such as `testfs-OST000a`.
    pub name: String,
    pub kind: TargetKind,
    pub index: u32,
    /// Reading this file sends a `statfs` request to the target (`kbytesavail_show`,
    /// lustre/obdclass/lprocfs_status.c).
    pub status_file: PathBuf,
    /// This host's subdirectory of the `--probe` directory. Clients that shared files would wait for each
    /// other's locks.
    pub directory: PathBuf,
}

/// Returns the targets of the file systems that contain `directories`, sorted by name. Targets that are
/// deactivated on this client are left out, but disconnected ones are not.
///
/// Records a problem in `parameters` for a directory that is not on Lustre.
pub(super) fn find<'a>(
    parameters: &Parameters,
    root: &Path,
    directories: impl Iterator<Item = &'a Path>,
) -> Vec<Target> {
    let mounts = lustre_mounts(&fs::read(root.join("proc/self/mounts")).unwrap_or_default());
    let mut directory_of_file_system = BTreeMap::new();
    for directory in directories {
        let Some(file_system) = file_system_of(&mounts, directory) else {
            parameters.note_problem(format!(
                "{} is not on a mounted Lustre file system; mount it, or correct --probe",
                directory.display()
            ));
            continue;
        };
        directory_of_file_system.insert(file_system, directory.join(coordinatool_system::hostname()));
    }

    // A file system that is mounted twice has two connections to each target.
    let mut targets = BTreeMap::new();
    for connection in connections::of(parameters, ConnectionOwner::Client) {
        if !connection.is_deactivated()
            && let Some((file_system, kind, index)) = parse_name(&connection.target)
            && let Some(directory) = directory_of_file_system.get(file_system)
        {
            let name = connection.target.clone();
            let status_file = root.join("sys/fs/lustre").join(&connection.device).join("kbytesavail");
            let target = Target { name, kind, index, status_file, directory: directory.clone() };
            targets.entry(connection.target).or_insert(target);
        }
    }
    targets.into_values().collect()
}

/// Returns the file system of the innermost client mount that contains `directory`. The source of such a
/// mount is `MGS:/FSNAME` or `MGS:/FSNAME/SUBDIRECTORY` (mount.lustre(8)).
fn file_system_of<'a>(mounts: &'a [Mount], directory: &Path) -> Option<&'a str> {
    let containing = mounts.iter().filter(|mount| directory.starts_with(&mount.path));
    let (_, path) = containing.max_by_key(|mount| mount.path.len())?.source.split_once(":/")?;
    path.split('/').next()
}

/// Returns the file system, the kind and the index in a name such as `testfs-OST000a`.
fn parse_name(name: &str) -> Option<(&str, TargetKind, u32)> {
    let (file_system, suffix) = name.rsplit_once('-')?;
    let (kind, index) = match suffix.split_at_checked(3)? {
        ("MDT", index) => (TargetKind::Mdt, index),
        ("OST", index) => (TargetKind::Ost, index),
        _ => return None,
    };
    Some((file_system, kind, u32::from_str_radix(index, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_active_targets_of_the_directory_are_found_once() {
        let root = tempfile::tempdir().unwrap();
        let mounts = "1@tcp:2@tcp:/my-fs/home /mnt/a lustre rw 0 0\n1@tcp:/b /mnt/ab lustre rw 0 0\n";
        for (path, text) in [
            ("self/mounts", mounts),
            ("fs/lustre/mdc/my-fs-MDT0000-mdc-ff01/mds_server_uuid", "my-fs-MDT0000_UUID\tFULL\n"),
            ("fs/lustre/osc/my-fs-OST000a-osc-ff01/ost_server_uuid", "my-fs-OST000a_UUID\tIDLE\n"),
            ("fs/lustre/osc/my-fs-OST000a-osc-ff02/ost_server_uuid", "my-fs-OST000a_UUID\tFULL\n"),
            ("fs/lustre/osc/my-fs-OST000b-osc-ff01/ost_server_uuid", "my-fs-OST000b_UUID\tNEW\tDEACTIVATED"),
            ("fs/lustre/osc/b-OST0001-osc-ff03/ost_server_uuid", "b-OST0001_UUID\tDISCONN\n"),
        ] {
            let path = root.path().join("proc").join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }

        for (directory, indexes, problems) in
            [("/mnt/a/probe", vec![0, 10], 0), ("/mnt/ab/probe", vec![1], 0), ("/mnt/abc", vec![], 1)]
        {
            let parameters = Parameters::below(root.path());
            let targets = find(&parameters, root.path(), [Path::new(directory)].into_iter());
            assert_eq!(targets.iter().map(|target| target.index).collect::<Vec<_>>(), indexes, "{directory}");
            assert_eq!(parameters.problems().len(), problems, "{directory}");
        }
    }
}
