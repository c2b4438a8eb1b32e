//! The MDTs, OSTs and pools of a file system, as its client sees them.

use std::collections::{BTreeMap, BTreeSet};
use std::{fs, io};

use super::mount::Mount;
use super::sys;

/// Returns the indexes of the file system's MDTs. Blocks while one of them is down.
pub fn active_mdts(mount: &Mount) -> io::Result<BTreeSet<u32>> {
    let mut mdts = BTreeSet::new();
    for index in 0..sys::mdt_table_size(mount.root())? {
        if sys::has_mdt(mount.root(), index)? {
            mdts.insert(index);
        }
    }
    Ok(mdts)
}

/// The bytes of a `struct obd_statfs`.
pub type Statfs = [u8; sys::STATFS_BYTES];

/// Queries all OSTs, like `lfs df --lazy`. The value is `None` for an OST that is deactivated or
/// disconnected.
pub fn osts(mount: &Mount) -> io::Result<BTreeMap<u32, Option<Statfs>>> {
    const LL_STATFS_LOV: u32 = 2;
    const LL_STATFS_NODELAY: u32 = 4;
    let mut osts = BTreeMap::new();
    for index in 0..u32::from(u16::MAX) {
        match sys::target_statfs(mount.root(), LL_STATFS_LOV | LL_STATFS_NODELAY, index) {
            Ok(statfs) => osts.insert(index, Some(statfs)),
            // `lov_iocontrol` returns ENODEV after the last index, and EAGAIN for an unused index. It also
            // returns EAGAIN for an OST whose query would have to wait.
            Err(error) => match error.raw_os_error() {
                Some(libc::ENODEV) => break,
                Some(libc::EAGAIN) => continue,
                Some(libc::ENOTTY) => return Err(error),
                _ => osts.insert(index, None),
            },
        };
    }
    Ok(osts)
}

/// Returns the OST indexes of each pool.
pub fn pools(mount: &Mount) -> io::Result<BTreeMap<String, BTreeSet<u32>>> {
    let device = sys::metadata_device(mount.root())?.replacen("-clilmv-", "-clilov-", 1);
    let directory = format!("/proc/fs/lustre/lov/{device}/pools");
    let with_path = |error: io::Error| io::Error::new(error.kind(), format!("{directory}: {error}"));
    let mut pools = BTreeMap::new();
    for entry in fs::read_dir(&directory).map_err(with_path)? {
        let entry = entry.map_err(with_path)?;
        let members = fs::read_to_string(entry.path()).map_err(with_path)?;
        pools.insert(
            entry.file_name().to_string_lossy().into_owned(),
            members.lines().filter_map(ost_index).collect(),
        );
    }
    Ok(pools)
}

/// Extracts 26 from `testfs-OST001a_UUID`.
fn ost_index(uuid: &str) -> Option<u32> {
    u32::from_str_radix(uuid.strip_suffix("_UUID")?.rsplit_once("-OST")?.1, 16).ok()
}
