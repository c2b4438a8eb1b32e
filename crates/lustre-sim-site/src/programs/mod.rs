//! The programs of a host.

mod conf_param;
mod lctl;
mod lfs;
mod mkfs;
mod mount;
mod system;

use crate::exit::Result;
use crate::host::Host;

/// The file below its root by which a host says that it wants to shut down.
pub const SHUTDOWN: &str = "run/shutdown";

type Program = fn(&Host, &[String]) -> Result;

/// By their names.
pub const ALL: [(&str, Program); 13] = [
    ("blkid", system::blkid),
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
    ("umount", mount::umount),
];
