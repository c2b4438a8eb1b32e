//! What is written on a device. It is opened for reading and never exclusively, which could make a mount fail.

use std::fs::File;
use std::io::{self, Seek, SeekFrom};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use super::ask;
use crate::agent::root::Root;
use crate::ha::file_system::device::Signature;

/// Time for `blkid`.
const PATIENCE: Duration = Duration::from_secs(10);
/// Exit codes of blkid(8).
const NOTHING_FOUND: i32 = 2;
const AMBIVALENT: i32 = 8;
/// So many bytes at each end of a blank device must be readable: signatures are there.
const ENDS: u64 = 1 << 20;

/// `None`: it is blank. An error: nobody knows.
pub(super) async fn read(root: &Root, path: &str) -> Result<Option<Signature>, String> {
    let unreadable = |why: &str| format!("{path} cannot be read: {}", why.trim());
    let printed = ask(root, "blkid", &["-p", "-o", "export", path], PATIENCE).await;
    let printed = printed.map_err(|why| unreadable(&why))?;
    let signature = match printed.code {
        0 => parse(&printed.output),
        NOTHING_FOUND if printed.errors.is_empty() => None,
        AMBIVALENT => Some(Signature { kind: "several signatures".to_owned(), label: String::new() }),
        code => return Err(unreadable(&format!("blkid ends with {code}: {}", printed.errors))),
    };
    if signature.is_none() {
        // Of a device whose reads fail, `blkid` says only that it has found nothing (`lowprobe_device` in util-linux).
        read_ends(&root.path(path)).map_err(|error| unreadable(&error.to_string()))?;
    }
    Ok(signature)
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

fn read_ends(path: &Path) -> io::Result<()> {
    let mut device = File::open(path)?;
    let size = device.seek(SeekFrom::End(0))?;
    let length = size.min(ENDS);
    let mut bytes = vec![0; length as usize];
    [0, size - length].into_iter().try_for_each(|offset| device.read_exact_at(&mut bytes, offset))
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
