//! Recognizes a directory that is a mount point without its mount. Copies in it would land on this host's own
//! disk, and a single mover has no other mover to compare its directory with.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coordinatool_archive::Adopt;
use coordinatool_system::mount_table::{self, MountEntry};

const FSTAB: &str = "/etc/fstab";
/// The directory of the systemd units that an administrator has written.
const UNIT_DIRECTORY: &str = "/etc/systemd/system";

/// Returns how far a mover may adopt `location` by itself. This can hang like any call to the destination.
pub(super) fn limit_adoption(location: &str, adopt: Adopt) -> Adopt {
    if adopt != Adopt::EvenIfEmpty {
        return adopt;
    }
    // This also fails for a URL.
    let Ok(directory) = fs::canonicalize(location) else { return adopt };
    let Ok(mounts) = mount_table::read() else { return adopt };

    let configured = configured_points(Path::new(FSTAB), Path::new(UNIT_DIRECTORY));
    if is_below_missing_mount(&directory, &configured, &mounts) {
        return Adopt::IfItHoldsCopies;
    }

    // A trial or a small site keeps its archive there on purpose, so this is no reason to refuse it.
    if device(&directory) == device(Path::new("/")) {
        tracing::warn!(
            "the archive {location} is on this host's root file system; check that no mount is missing"
        );
    }
    adopt
}

fn device(path: &Path) -> Option<u64> {
    fs::metadata(path).ok().map(|stat| stat.dev())
}

/// Returns the mount points of fstab and of the mount units. A host need not have either.
fn configured_points(fstab: &Path, unit_directory: &Path) -> Vec<PathBuf> {
    let mut points = mount_table::points_in_fstab(&fs::read(fstab).unwrap_or_default());

    let Ok(entries) = fs::read_dir(unit_directory) else { return points };
    for unit in entries.map_while(Result::ok).map(|entry| entry.path()) {
        if unit.extension().is_some_and(|extension| extension == "mount")
            && let Ok(text) = fs::read_to_string(&unit)
        {
            let settings = text.lines().filter_map(|line| line.split_once('='));
            points.extend(
                settings.filter(|(key, _)| key.trim() == "Where").map(|(_, point)| point.trim().into()),
            );
        }
    }
    points
}

fn is_below_missing_mount(directory: &Path, configured: &[PathBuf], mounts: &[MountEntry]) -> bool {
    let is_missing = |point: &PathBuf| mounts.iter().all(|mount| mount.point != *point);
    // The mount table of a chroot lacks the root directory.
    configured
        .iter()
        .any(|point| point.parent().is_some() && directory.starts_with(point) && is_missing(point))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_not_adopted_until_all_its_configured_mounts_are_there() {
        let etc = tempfile::tempdir().unwrap();
        let fstab = "/dev/sda / xfs defaults\n/dev/sdb /data xfs defaults\n\
                     nas:/hsm\t /data/tape\\040pool/  nfs\n #nas:/old /data/old nfs\n";
        fs::write(etc.path().join("fstab"), fstab).unwrap();
        fs::write(etc.path().join("archive.mount"), "[Mount]\nWhat=nas:/hsm\nWhere = /archive\n").unwrap();

        let configured = configured_points(&etc.path().join("fstab"), etc.path());
        let mounts = mount_table::parse_mounts(b"/dev/sdb /data xfs rw\n");
        for (directory, lacks_mount) in [
            ("/data/tape pool", true),
            ("/data/tape pool/lustre", true),
            ("/archive", true),
            ("/data/tape pool2", false),
            ("/data/old", false),
        ] {
            assert_eq!(
                is_below_missing_mount(Path::new(directory), &configured, &mounts),
                lacks_mount,
                "{directory}"
            );
        }
    }
}
