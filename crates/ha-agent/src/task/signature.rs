//! Detects the content of a device. The device is opened read-only and never exclusively, because an
//! exclusive open could make a mount fail.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use coordinatool_ha_api::file_system::device::Signature;
use coordinatool_system::block::{drop_cache, text};

use super::{CaptureError, capture};
use crate::root::Root;

const BLKID_TIMEOUT: Duration = Duration::from_secs(10);
/// Exit codes of blkid(8).
const NOTHING_FOUND: i32 = 2;
const AMBIVALENT: i32 = 8;
/// This many bytes at each end of a blank device must be readable, because signatures are stored there.
const SIGNATURE_AREA_BYTES: u64 = 1 << 20;
const STALE_PARTITION: &str = "a stale partition that is not in its disk's partition table";

/// The result of reading a device.
#[derive(Debug)]
pub(super) struct Inspection {
    pub signature: Option<Signature>,
    /// The first MiB consists of one repeated byte, as on a new disk.
    pub is_empty: bool,
}

/// The error for a device that cannot be read, and whose content is therefore unknown.
#[derive(Debug, thiserror::Error)]
#[error("cannot read {path}: {}", source.to_string().trim())]
pub(super) struct Unreadable {
    path: String,
    source: ReadError,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    BlkidNotRun(#[from] CaptureError),
    #[error("blkid failed with exit code {code}: {errors}")]
    BlkidFailed { code: i32, errors: String },
}

/// The result of `blkid`.
struct Probed {
    signature: Option<Signature>,
    /// The device has an entry in its disk's partition table.
    is_in_partition_table: bool,
}

/// Returns the content that prevents a device from being offered as free, or `None` if it is blank. This
/// includes data that `blkid` does not recognize: a file system without its first superblock, an encrypted
/// volume without a header, or a database's raw device.
pub(super) async fn describe(root: &Root, path: &str) -> Option<Signature> {
    match inspect(root, path).await {
        Ok(Inspection { signature: None, is_empty: false }) => Some(unlabelled(Signature::UNKNOWN)),
        Ok(Inspection { signature, .. }) => signature,
        Err(_) => Some(unlabelled("unreadable")),
    }
}

/// Reads the signature and the first MiB of a device.
pub(super) async fn inspect(root: &Root, path: &str) -> Result<Inspection, Unreadable> {
    read_content(root, path).await.map_err(|source| Unreadable { path: path.to_owned(), source })
}

async fn read_content(root: &Root, path: &str) -> Result<Inspection, ReadError> {
    if let Some(signature) = blkid(root, path).await?.signature {
        return Ok(Inspection { signature: Some(signature), is_empty: false });
    }

    // `blkid` reports "nothing found" even if reads fail (`lowprobe_device` in util-linux), so read the
    // device directly.
    let is_empty = read_ends(&root.path(path))?;

    // Probe again, because the first result may have come from the page cache that `read_ends` has just
    // dropped. The cache is not dropped earlier, because a target that runs on this host needs it.
    let Probed { mut signature, is_in_partition_table } = blkid(root, path).await?;

    // A partition device that is not in the partition table is stale, and must not count as blank. Linux
    // keeps such devices after another server has overwritten the whole disk.
    if signature.is_none() && !is_in_partition_table && is_partition(root, path) {
        signature = Some(unlabelled(STALE_PARTITION));
    }
    Ok(Inspection { signature, is_empty })
}

/// Like [`inspect`], but drops the page cache first. Use this before changing a device that is not in use on
/// this host. Then neither this check nor the next program reads cached data that another server has since
/// overwritten.
pub(super) async fn inspect_bypassing_cache(root: &Root, path: &str) -> Result<Inspection, Unreadable> {
    File::open(root.path(path))
        .and_then(|device| drop_cache(&device))
        .map_err(|error| Unreadable { path: path.to_owned(), source: error.into() })?;
    inspect(root, path).await
}

/// Returns the signature that `blkid` finds, which may come from the page cache. Unlike [`inspect`], this
/// cannot disturb a program that is formatting the device.
pub(super) async fn probe(root: &Root, path: &str) -> Option<Signature> {
    blkid(root, path).await.ok()?.signature
}

/// Returns the type of a partition according to its disk's partition table, or `None` if it has no entry
/// there.
pub(super) async fn partition_type(root: &Root, path: &str) -> Result<Option<String>, CaptureError> {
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

/// Probes the device itself (`-p`), instead of reading the cache file of `blkid`.
async fn blkid(root: &Root, path: &str) -> Result<Probed, ReadError> {
    let printed = capture(root, "blkid", &["-p", "-o", "export", path], BLKID_TIMEOUT).await?;
    let signature = match printed.code {
        0 => parse(&printed.output),
        NOTHING_FOUND if printed.errors.is_empty() => None,
        AMBIVALENT => Some(unlabelled("several signatures")),
        code => return Err(ReadError::BlkidFailed { code, errors: printed.errors }),
    };
    Ok(Probed { signature, is_in_partition_table: printed.output.contains("PART_ENTRY_") })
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
    let mut unescaped = String::new();
    let mut letters = text.chars();
    while let Some(letter) = letters.next() {
        if letter == '\\' {
            unescaped.extend(letters.next());
        } else {
            unescaped.push(letter);
        }
    }
    unescaped
}

/// Reads both ends of the device, bypassing cached data. Returns true if the start consists of one repeated
/// byte, as on a new disk.
fn read_ends(path: &Path) -> io::Result<bool> {
    let mut device = File::open(path)?;
    drop_cache(&device)?;
    let size = device.seek(SeekFrom::End(0))?;
    let length = size.min(SIGNATURE_AREA_BYTES);
    let mut bytes = vec![0; length as usize];
    device.read_exact_at(&mut bytes, size - length)?;
    device.read_exact_at(&mut bytes, 0)?;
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
