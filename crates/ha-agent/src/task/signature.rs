//! What is written on a device. It is opened for reading and never exclusively, which could make a mount fail.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use coordinatool_ha_model::file_system::device::Signature;
use coordinatool_system::block::text;
use rustix::fs::{Advice, fadvise};

use super::ask;
use crate::root::Root;

/// Time for `blkid`.
const PATIENCE: Duration = Duration::from_secs(10);
/// Exit codes of blkid(8).
const NOTHING_FOUND: i32 = 2;
const AMBIVALENT: i32 = 8;
/// So many bytes at each end of a blank device must be readable: signatures are there.
const ENDS: u64 = 1 << 20;
const STALE: &str = "a part of a disk whose table has no such partition";

/// What keeps a device from being offered as free. That is also data that `blkid` does not know: a file system that has lost
/// its first superblock, a volume that is encrypted without a header, the raw device of a database.
pub(super) async fn describe(root: &Root, path: &str) -> Option<Signature> {
    match look(root, path).await {
        Ok((found, is_empty)) => found.or_else(|| (!is_empty).then(|| unlabelled(Signature::UNKNOWN))),
        Err(_) => Some(unlabelled("unreadable")),
    }
}

/// Its signature, and whether its beginning is empty. An error: nobody knows.
pub(super) async fn look(root: &Root, path: &str) -> Result<(Option<Signature>, bool), String> {
    let unreadable = |why: String| format!("{path} cannot be read: {}", why.trim());
    if let (Some(found), _) = blkid(root, path).await.map_err(unreadable)? {
        return Ok((Some(found), false));
    }
    // Of a device whose reads fail, `blkid` says only that it has found nothing (`lowprobe_device` in util-linux).
    let is_empty = read_ends(&root.path(path)).map_err(|error| unreadable(error.to_string()))?;
    // The first answer may have come from the cache. That is dropped no sooner: a target that runs here needs its own.
    let (found, is_in_table) = blkid(root, path).await.map_err(unreadable)?;
    // Linux keeps its partitions when another server gives all of the disk to something else.
    let is_stale = !is_in_table && is_partition(root, path);
    Ok((found.or_else(|| is_stale.then(|| unlabelled(STALE))), is_empty))
}

/// One of the kernel's, or of `kpartx`.
fn is_partition(root: &Root, path: &str) -> bool {
    root.device_number(Path::new(path)).is_some_and(|number| {
        let directory = root.path("/sys/dev/block").join(number);
        directory.join("partition").exists()
            || text(&directory, "dm/uuid").is_some_and(|uuid| uuid.starts_with("part"))
    })
}

/// What it finds, and whether the device is in a partition table that is on its disk.
async fn blkid(root: &Root, path: &str) -> Result<(Option<Signature>, bool), String> {
    let printed = ask(root, "blkid", &["-p", "-o", "export", path], PATIENCE).await?;
    let found = match printed.code {
        0 => parse(&printed.output),
        NOTHING_FOUND if printed.errors.is_empty() => None,
        AMBIVALENT => Some(unlabelled("several signatures")),
        code => return Err(format!("blkid ends with {code}: {}", printed.errors)),
    };
    Ok((found, printed.output.contains("PART_ENTRY_")))
}

fn unlabelled(kind: &str) -> Signature {
    Signature { kind: kind.to_owned(), label: String::new() }
}

/// What `blkid -p -o export` has printed. Of a blank partition it tells the entry in its disk's table, which is no signature.
pub fn parse(export: &str) -> Option<Signature> {
    let value = |name| export.lines().find_map(|line| line.strip_prefix(name)).map(unescape);
    let kind = value("TYPE=").or_else(|| value("PTTYPE="))?;
    Some(Signature { kind, label: value("LABEL=").unwrap_or_default() })
}

/// What means something to a shell has a backslash before it.
fn unescape(text: &str) -> String {
    let mut letters = text.chars();
    std::iter::from_fn(|| letters.next().and_then(|one| if one == '\\' { letters.next() } else { Some(one) }))
        .collect()
}

/// Reads them from the device itself. True if the first has one byte all over, as that of a new disk.
fn read_ends(path: &Path) -> io::Result<bool> {
    let mut device = File::open(path)?;
    // While any process has a device open, Linux keeps what was read of it, whatever other servers write.
    fadvise(&device, 0, None, Advice::DontNeed)?;
    let size = device.seek(SeekFrom::End(0))?;
    let length = size.min(ENDS);
    let mut bytes = vec![0; length as usize];
    [size - length, 0].into_iter().try_for_each(|offset| device.read_exact_at(&mut bytes, offset))?;
    Ok(bytes.first().is_none_or(|first| bytes == vec![*first; bytes.len()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_systems_and_partition_tables_count() {
        for (export, expected) in [
            ("DEVNAME=/dev/sdb\nLABEL=fs:OST0001\nSEC_TYPE=ext2\nTYPE=ext4\n", Some("fs:OST0001 (ext4)")),
            ("LABEL=my\\ \\\\data\nTYPE=xfs\nPTTYPE=dos\n", Some("my \\data (xfs)")),
            ("DEVNAME=/dev/sdb\nPTUUID=1\nPTTYPE=gpt\n", Some("gpt")),
            ("DEVNAME=/dev/sdb1\nPART_ENTRY_SCHEME=gpt\nPART_ENTRY_TYPE=0fc63daf\n", None),
        ] {
            assert_eq!(parse(export).map(|found| found.to_string()).as_deref(), expected, "{export}");
        }
    }
}
