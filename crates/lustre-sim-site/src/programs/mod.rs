//! The mock programs that are available on each host.

mod conf_param;
mod lctl;
mod lfs;
mod mkfs;
mod mount;
mod system;
mod zdb;
mod zfs;
mod zpool;

use crate::exit::Result;
use crate::host::Host;

/// The file, relative to a host's root, whose presence shows that a shutdown was requested.
pub const SHUTDOWN: &str = "run/shutdown";

type Program = fn(&Host, &[String]) -> Result;

/// The name and entry point of each program.
pub const ALL: [(&str, Program); 18] = [
    ("blkid", system::blkid),
    ("blockdev", system::blockdev),
    ("e2fsck", system::e2fsck),
    ("e2label", system::e2label),
    ("findmnt", system::findmnt),
    ("lctl", lctl::run),
    ("lfs", lfs::run),
    ("mkfs.lustre", mkfs::mkfs),
    ("mount", mount::mount),
    ("mount.lustre", mount::mount),
    ("realpath", system::realpath),
    ("systemctl", system::systemctl),
    ("tunefs.lustre", mkfs::tunefs),
    ("udevadm", system::udevadm),
    ("umount", mount::umount),
    ("zdb", zdb::run),
    ("zfs", zfs::run),
    ("zpool", zpool::run),
];
