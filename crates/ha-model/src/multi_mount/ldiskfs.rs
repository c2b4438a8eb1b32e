//! The multi-mount protection (MMP) of ldiskfs and ext4.
//!
//! The host that has mounted a device rewrites the MMP block every few seconds, with its name and the time
//! (`kmmpd` in Linux's `fs/ext4/mmp.c`). Unless the block is marked as clean, a mount watches it for at least
//! 11 seconds, and fails if it changes (`ext4_multi_mount_protect`).
//!
//! `e2mmpstatus` would wait as long again after each power loss. The agent therefore does not wait itself: it
//! compares the block from before a start with the block after that start has failed.

use super::{DiskUsage, DiskUser, Protection};

/// The sequence number after an unmount (`EXT4_MMP_SEQ_CLEAN`).
pub const SEQUENCE_CLEAN: u32 = 0xff4d_4d50;
/// The sequence number while a program of e2fsprogs writes to the device (`EXT4_MMP_SEQ_FSCK`).
const SEQUENCE_FSCK: u32 = 0xe24d_4d50;

/// The content of a device's MMP block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MmpBlock {
    pub sequence: u32,
    /// When the block was last updated, by the clock of `node`.
    pub update_time: u64,
    /// The host that last updated the block.
    pub node: String,
}

impl MmpBlock {
    /// Parses the output of `dumpe2fs -h` (`print_mmp_block` in `misc/dumpe2fs.c`).
    pub fn parse(output: &str) -> Option<Self> {
        let sequence = field(output, "mmp_sequence")?.trim_start_matches("0x");
        Some(Self {
            sequence: u32::from_str_radix(sequence, 16).ok()?,
            update_time: field(output, "mmp_update_time")?.parse().ok()?,
            node: field(output, "mmp_node_name")?.to_owned(),
        })
    }
}

/// Parses the output of `dumpe2fs -h`. Returns `None` if it does not describe a file system.
pub fn protection(output: &str) -> Option<Protection> {
    let mut features = field(output, "Filesystem features")?.split_whitespace();
    Some(if features.any(|feature| feature == "mmp") { Protection::On } else { Protection::Off })
}

/// Returns the label from the output of `dumpe2fs -h`.
pub fn label(output: &str) -> Option<&str> {
    field(output, "Filesystem volume name")
}

/// Returns the UUID from the output of `dumpe2fs -h`. A snapshot or a copy of a disk has the UUID of its original.
pub fn uuid(output: &str) -> Option<&str> {
    field(output, "Filesystem UUID")
}

/// Returns the other user of a device, after a start has failed on the host named `own_node`. `before` and
/// `after` are the device's MMP block from before and after that start.
pub fn other_user(before: Option<&MmpBlock>, after: &MmpBlock, own_node: &str) -> Option<DiskUser> {
    user(before, after).filter(|user| user.usage == DiskUsage::Maintenance || after.node != own_node)
}

/// Returns who has used a device between two readings of its MMP block. That may be this host.
pub fn user(before: Option<&MmpBlock>, after: &MmpBlock) -> Option<DiskUser> {
    if after.sequence == SEQUENCE_FSCK {
        return Some(DiskUser::new(&after.node, DiskUsage::Maintenance));
    }
    if after.sequence == SEQUENCE_CLEAN {
        return None;
    }

    // A host that has lost power leaves its name in the block, so only a new update time shows that the host
    // is alive. A new sequence number proves nothing: a mount attempt on this host also writes a new sequence
    // number, but leaves the name and the time unchanged until the mount succeeds.
    let was_updated = before?.update_time != after.update_time;
    if !was_updated {
        return None;
    }

    Some(DiskUser::new(&after.node, DiskUsage::Active))
}

fn field<'a>(output: &'a str, name: &str) -> Option<&'a str> {
    let mut fields = output.lines().filter_map(|line| line.split_once(':'));
    fields.find(|(key, _)| key.trim() == name).map(|(_, value)| value.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Output of e2fsprogs 1.47.0, for ext4 images.
    const WITHOUT_MMP: &str = include_str!("../../../../tests/data/dumpe2fs/without-mmp.txt");
    const CLEAN: &str = include_str!("../../../../tests/data/dumpe2fs/clean.txt");
    const MOUNTED: &str = include_str!("../../../../tests/data/dumpe2fs/mounted.txt");
    const MOUNTED_LATER: &str = include_str!("../../../../tests/data/dumpe2fs/mounted-later.txt");
    const STALE: &str = include_str!("../../../../tests/data/dumpe2fs/stale.txt");
    const STALE_CLAIMED: &str =
        include_str!("../../../../tests/data/dumpe2fs/stale-after-interrupted-mount.txt");
    const LOCKED: &str = include_str!("../../../../tests/data/dumpe2fs/locked.txt");
    /// The host on which the output was recorded.
    const NODE: &str = "vm";

    fn user(before: &str, after: &str, own_node: &str) -> Option<DiskUser> {
        other_user(MmpBlock::parse(before).as_ref(), &MmpBlock::parse(after).unwrap(), own_node)
    }

    #[test]
    fn the_feature_list_shows_the_protection() {
        assert_eq!(protection(CLEAN), Some(Protection::On));
        assert_eq!(protection(WITHOUT_MMP), Some(Protection::Off));
        assert_eq!(protection("Couldn't find valid filesystem superblock.\n"), None);
        assert_eq!(MmpBlock::parse(WITHOUT_MMP), None);
    }

    #[test]
    fn a_host_that_updates_the_block_is_named() {
        let expected = Some(DiskUser { host: Some(NODE.to_owned()), usage: DiskUsage::Active });
        assert_eq!(user(MOUNTED, MOUNTED_LATER, "oss2"), expected);
        assert_eq!(user(CLEAN, MOUNTED_LATER, "oss2"), expected);
    }

    #[test]
    fn the_block_of_a_dead_host_shows_no_user() {
        assert_eq!(user(STALE, STALE, "oss2"), None);
        assert_eq!(user("", STALE, "oss2"), None);

        assert_ne!(MmpBlock::parse(STALE), MmpBlock::parse(STALE_CLAIMED));
        assert_eq!(user(STALE, STALE_CLAIMED, "oss2"), None);
    }

    #[test]
    fn our_own_mount_and_an_unmount_show_no_user() {
        assert_eq!(user(MOUNTED, MOUNTED_LATER, NODE), None);
        assert_eq!(user(MOUNTED, CLEAN, "oss2"), None);
    }

    #[test]
    fn a_lock_of_e2fsprogs_is_reported_on_any_host() {
        assert_eq!(user(LOCKED, LOCKED, NODE).unwrap().usage, DiskUsage::Maintenance);
    }
}
