//! Reads the kernel's mount table.

use std::io;

pub use coordinatool_base::mount_table::{MountEntry, parse_mountinfo, parse_mounts, unescape};

/// Returns the mounts of this process. Unlike a call on a mount, this never waits for a file server.
pub fn read() -> io::Result<Vec<MountEntry>> {
    Ok(parse_mountinfo(&std::fs::read("/proc/self/mountinfo")?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_table_of_this_process_has_proc() {
        assert!(super::read().unwrap().iter().any(|mount| mount.kind == "proc"));
    }
}
