//! Block devices: their properties in `/sys/block`, and their page cache.

use std::ffi::c_int;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

use rustix::fs::{Advice, fadvise, ioctl_blksszget};
use rustix::io::Errno;
use rustix::ioctl::{Getter, Opcode, Setter, ioctl, opcode};

/// From linux/fs.h. Both ioctls take an `int`, although their opcodes encode the size of a `size_t`.
const BLKBSZGET: Opcode = opcode::read::<usize>(0x12, 112);
const BLKBSZSET: Opcode = opcode::write::<usize>(0x12, 113);

/// The unit, in bytes, of the sizes in `/sys/block/*/size`. It does not depend on the disk's sector size
/// (`queue-sysfs`).
pub const SECTOR: u64 = 512;

/// Returns the trimmed content of a sysfs file, or `None` if it is unreadable or empty.
pub fn text(directory: &Path, file: &str) -> Option<String> {
    let text = fs::read_to_string(directory.join(file)).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Returns the sorted names in a directory. An unreadable directory counts as empty.
pub fn entries(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}

/// Makes the next read of a device come from the disk. While any process has a device open, Linux keeps its
/// cached pages, even if another server has written to it.
pub fn drop_cache(device: &File) -> io::Result<()> {
    // This drops only idle pages. It skips every page that is in use at the moment, even if only the
    // kernel's memory management uses it.
    fadvise(device, 0, None, Advice::DontNeed)?;
    if !device.metadata()?.file_type().is_block_device() {
        return Ok(());
    }

    // A change of the block size discards all pages (`set_blocksize` in block/bdev.c).
    // SAFETY: the ioctl writes one `int`.
    let block_size = unsafe { ioctl(device, Getter::<BLKBSZGET, c_int>::new()) }?;
    let sector_size = ioctl_blksszget(device)? as c_int;
    let other_size = if block_size == sector_size { 2 * sector_size } else { sector_size };
    match set_block_size(device, other_size) {
        Ok(()) => Ok(set_block_size(device, block_size)?),
        // The block size cannot be changed: the device is mounted on this host, or its sectors are as large
        // as a page.
        Err(Errno::BUSY | Errno::INVAL) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

fn set_block_size(device: &File, bytes: c_int) -> rustix::io::Result<()> {
    // SAFETY: the ioctl reads one `int`.
    unsafe { ioctl(device, Setter::<BLKBSZSET, c_int>::new(bytes)) }
}
