//! Detects the content of a device. The device is opened read-only and never exclusively, because an
//! exclusive open could make a mount fail.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use coordinatool_ha_model::file_system::device::Signature;
use coordinatool_system::block::{drop_cache, text};

use super::capture;
use crate::root::Root;

const BLKID_TIMEOUT: Duration = Duration::from_secs(10);
/// Exit codes of blkid(8).
const NOTHING_FOUND: i32 = 2;
const AMBIVALENT: i32 = 8;
/// This many bytes at each end of a blank device must be readable, because signatures are stored there.
const SIGNATURE_AREA_BYTES: u64 = 1 << 20;
const STALE_PARTITION: &str = "a stale partition that is not in its disk's partition table";

/// Returns the content that prevents a device from being offered as free, or `None` if it is blank. This
/// includes data that `blkid` does not recognize: a file system without its first superblock, an encrypted
/// volume without a header, or a database's raw device.
pub(super) async fn describe(root: &Root, path: &str) -> Option<Signature> {
    match inspect(root, path).await {
        Ok((found, is_empty)) => found.or_else(|| (!is_empty).then(|| unlabelled(Signature::UNKNOWN))),
        Err(_) => Some(unlabelled("unreadable")),
    }
}

/// Returns the device's signature, and whether its first MiB is blank. On error, the content is unknown.
pub(super) async fn inspect(root: &Root, path: &str) -> Result<(Option<Signature>, bool), String> {
    let unreadable = |why: String| format!("cannot read {path}: {}", why.trim());
    if let (Some(found), _) = blkid(root, path).await.map_err(unreadable)? {
        return Ok((Some(found), false));
    }
    // `blkid` reports "nothing found" even if reads fail (`lowprobe_device` in util-linux), so read the
    // device directly.
    let is_empty = read_ends(&root.path(path)).map_err(|error| unreadable(error.to_string()))?;
    // Probe again, because the first result may have come from the page cache that `read_ends` has just
    // dropped. The cache is not dropped earlier, because a target that runs on this host needs it.
    let (found, is_in_table) = blkid(root, path).await.map_err(unreadable)?;
    // Linux keeps stale partition devices after another server has overwritten the whole disk.
    let is_stale = !is_in_table && is_partition(root, path);
    Ok((found.or_else(|| is_stale.then(|| unlabelled(STALE_PARTITION))), is_empty))
}

/// Like [`inspect`], before a change to a device that is not in use on this host. Neither the result nor the program
/// that runs next can see what the device held before another server wrote to it.
pub(super) async fn inspect_afresh(root: &Root, path: &str) -> Result<(Option<Signature>, bool), String> {
    File::open(root.path(path))
        .and_then(|device| drop_cache(&device))
        .map_err(|error| format!("cannot read {path}: {error}"))?;
    inspect(root, path).await
}

/// Returns the signature that `blkid` finds, which may come from the page cache. Unlike [`inspect`], this cannot
/// disturb a program that is formatting the device.
pub(super) async fn probe(root: &Root, path: &str) -> Option<Signature> {
    blkid(root, path).await.ok()?.0
}

/// Returns the type of a partition according to its disk's partition table, or `None` if it has no entry there.
pub(super) async fn partition_type(root: &Root, path: &str) -> Result<Option<String>, String> {
    let printed = capture(root, "blkid", &["-p", "-o", "export", path], BLKID_TIMEOUT).await?;
    Ok(printed.output.lines().find_map(|line| line.strip_prefix("PART_ENTRY_TYPE=")).map(str::to_owned))
}

/// Returns whether the device is a partition created by the kernel or by `kpartx`.
fn is_partition(root: &Root, path: &str) -> bool {
    root.device_number(Path::new(path)).is_some_and(|number| {
        let directory = root.path("/sys/dev/block").join(number);
        directory.join("partition").exists()
            || text(&directory, "dm/uuid").is_some_and(|uuid| uuid.starts_with("part"))
    })
}

/// Runs `blkid`. Returns the signature, and whether the device has an entry in its disk's partition table.
async fn blkid(root: &Root, path: &str) -> Result<(Option<Signature>, bool), String> {
    let printed = capture(root, "blkid", &["-p", "-o", "export", path], BLKID_TIMEOUT).await?;
    let found = match printed.code {
        0 => parse(&printed.output),
        NOTHING_FOUND if printed.errors.is_empty() => None,
        AMBIVALENT => Some(unlabelled("several signatures")),
        code => return Err(format!("blkid failed with exit code {code}: {}", printed.errors)),
    };
    Ok((found, printed.output.contains("PART_ENTRY_")))
}

fn unlabelled(kind: &str) -> Signature {
    Signature { kind: kind.to_owned(), label: String::new() }
}

/// Parses the output of `blkid -p -o export`. For a blank partition, `blkid` prints only the partition table
/// entry, which is not a signature.
pub fn parse(export: &str) -> Option<Signature> {
    let value = |name| export.lines().find_map(|line| line.strip_prefix(name)).map(unescape);
    let kind = value("TYPE=").or_else(|| value("PTTYPE="))?;
    Some(Signature { kind, label: value("LABEL=").unwrap_or_default() })
}

/// Removes the backslashes that `blkid` puts before shell metacharacters.
fn unescape(text: &str) -> String {
    let mut letters = text.chars();
    std::iter::from_fn(|| letters.next().and_then(|one| if one == '\\' { letters.next() } else { Some(one) }))
        .collect()
}

/// Reads both ends of the device, bypassing cached data. Returns true if the start consists of one repeated
/// byte, as on a new disk.
fn read_ends(path: &Path) -> io::Result<bool> {
    let mut device = File::open(path)?;
    drop_cache(&device)?;
    let size = device.seek(SeekFrom::End(0))?;
    let length = size.min(SIGNATURE_AREA_BYTES);
    let mut bytes = vec![0; length as usize];
    [size - length, 0].into_iter().try_for_each(|offset| device.read_exact_at(&mut bytes, offset))?;
    Ok(bytes.first().is_none_or(|first| bytes == vec![*first; bytes.len()]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_systems_and_partition_tables_are_signatures() {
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
