//! What `/sys/block` tells of block devices.

use std::fs;
use std::path::Path;

/// The kernel counts sizes in sectors of so many bytes, whatever the disk's are (`queue-sysfs`, `/sys/block/*/size`).
pub const SECTOR: u64 = 512;

/// What a file of the kernel's says, if anything.
pub fn text(directory: &Path, file: &str) -> Option<String> {
    let text = fs::read_to_string(directory.join(file)).ok()?;
    Some(text.trim().to_owned()).filter(|text| !text.is_empty())
}

/// Names in a directory, in order.
pub fn entries(directory: &Path) -> Vec<String> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut names: Vec<String> = entries.filter_map(|entry| entry.file_name().into_string().ok()).collect();
    names.sort();
    names
}
