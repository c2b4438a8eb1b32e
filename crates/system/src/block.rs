//! Reads information about block devices from `/sys/block`.

use std::fs;
use std::path::Path;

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
