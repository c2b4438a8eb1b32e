//! Lustre client mounts in the kernel's mount table, `/proc/self/mountinfo` (proc(5)).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use coordinatool_system::mount_table::{self, MountEntry};

/// A Lustre client mount.
pub(super) struct ClientMount {
    pub fsname: String,
    /// Whether only a subdirectory of the file system is mounted.
    pub is_subdirectory: bool,
    /// Whether the mount has the option `flock`.
    pub coherent_flock: bool,
}

/// Returns the Lustre client mount that contains `path`, or `None` if there is none or the mount table is
/// unreadable.
pub(super) fn client_mount_of(path: &Path) -> Option<ClientMount> {
    let path = std::fs::canonicalize(path).ok()?;
    innermost(&mount_table::read().ok()?, &path)
}

/// Returns one mount point per mounted Lustre file system, by name. The map is empty if the mount table is
/// unreadable. This never waits for a Lustre server.
pub fn client_mount_points() -> BTreeMap<String, PathBuf> {
    mount_points(&mount_table::read().unwrap_or_default())
}

/// Returns the innermost mount that contains `path`, if it is a Lustre client mount.
fn innermost(table: &[MountEntry], path: &Path) -> Option<ClientMount> {
    let containing = table.iter().filter(|mount| path.starts_with(&mount.point));
    // If several mounts share a mount point, the last one is visible, and `max_by_key` returns the last
    // maximum.
    as_client(containing.max_by_key(|mount| mount.point.components().count())?)
}

/// Picks one mount point per file system, preferring a mount of its root to a subdirectory mount.
fn mount_points(table: &[MountEntry]) -> BTreeMap<String, PathBuf> {
    let mut points = BTreeMap::new();
    for mount in table {
        if let Some(client) = as_client(mount)
            && (!client.is_subdirectory || !points.contains_key(&client.fsname))
        {
            points.insert(client.fsname, mount.point.clone());
        }
    }
    points
}

/// Parses the source of a client mount, such as `10.0.0.1@tcp:10.0.0.2@tcp:/testfs0/sub`. Returns `None` for
/// other mounts. A server target has the same file system type, but a device as its source.
fn as_client(mount: &MountEntry) -> Option<ClientMount> {
    if mount.kind != "lustre" {
        return None;
    }

    let source = mount.source.to_string_lossy();
    let (_, path) = source.rsplit_once(":/")?;
    let (fsname, subdirectory) = path.split_once('/').unwrap_or((path, ""));
    if fsname.is_empty() {
        return None;
    }

    Some(ClientMount {
        fsname: fsname.to_owned(),
        is_subdirectory: !subdirectory.is_empty(),
        coherent_flock: mount.has_option("flock"),
    })
}

#[cfg(test)]
mod tests {
    use coordinatool_system::mount_table::parse_mountinfo;

    use super::*;

    const MOUNTS: &[u8] = b"22 1 8:1 / / rw,relatime - ext4 /dev/sda1 rw\n\
        40 22 0:35 / /mnt/lustre rw shared:5 - lustre 10.0.2.15@tcp:/testfs0 rw,checksum\n\
        41 22 0:36 /sub /mnt/with\\040blank rw - lustre mgs1@o2ib:mgs2@o2ib:/fs-2/sub rw\n\
        42 40 0:37 / /mnt/lustre/inner rw master:1 shared:2 - tmpfs tmpfs rw\n\
        43 22 0:38 / /mnt/over rw - lustre m@tcp:/old rw\n44 43 0:39 / /mnt/over rw - lustre m@tcp:/new rw\n";

    #[test]
    fn the_name_comes_from_the_innermost_mount() {
        let cases = [
            ("/mnt/lustre", Some("testfs0")),
            ("/mnt/lustre/dir", Some("testfs0")),
            ("/mnt/lustre/inner", None),
            ("/mnt/lustre2", None),
            ("/mnt/with blank", Some("fs-2")),
            ("/mnt/over", Some("new")),
            ("/", None),
        ];
        for (path, want) in cases {
            let found = innermost(&parse_mountinfo(MOUNTS), Path::new(path)).map(|mount| mount.fsname);
            assert_eq!(found.as_deref(), want, "{path}");
        }
    }

    /// Lustre 2.12 prints no option at all for `noflock`.
    #[test]
    fn only_the_option_flock_gives_locks_across_clients() {
        for (options, want) in [
            ("rw,checksum,flock,lruresize", true),
            ("rw,localflock", false),
            ("rw,noflock", false),
            ("rw", false),
        ] {
            let list = format!("40 22 0:35 / /mnt/lustre rw - lustre m@tcp:/fs {options}\n");
            let mount = innermost(&parse_mountinfo(list.as_bytes()), Path::new("/mnt/lustre")).unwrap();
            assert_eq!(mount.coherent_flock, want, "{options}");
        }
    }

    #[test]
    fn each_file_system_has_one_mount_point_with_all_escapes_decoded() {
        let table = b"30 22 0:30 / /mnt/mdt ro - lustre /dev/sdb ro\n\
            31 22 0:31 / /early rw - lustre 10.0.0.1@tcp:/scratch/early rw\n\
            32 22 0:32 / /mnt/a\\040b\\011c\\134d rw - lustre 10.0.0.1@tcp:10.0.0.2@tcp:/scratch rw\n\
            33 22 0:33 / /project rw - lustre 10.0.0.1@tcp:/scratch/project rw\n\
            34 22 0:34 / /home rw - nfs nfs:/home rw\n\
            35 22 0:35 / /store rw - lustre 10.0.1.1@o2ib:/store/sub rw\n";
        let expected = [("scratch".into(), "/mnt/a b\tc\\d".into()), ("store".into(), "/store".into())];
        assert_eq!(mount_points(&parse_mountinfo(table)), BTreeMap::from(expected));
        assert!(mount_points(&parse_mountinfo(b"")).is_empty());
    }
}
