//! Reads passwords and tokens from files.

use std::fs::{File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

pub const MAX_SECRET_BYTES: usize = 4096;

/// Reads the first line of a secret file. The file must belong to root or to the current user, and be
/// accessible only to its owner.
pub fn read_secret(path: &Path) -> Result<String, String> {
    // Opening a FIFO must not block.
    let nonblocking = i32::try_from(rustix::fs::OFlags::NONBLOCK.bits()).unwrap_or_default();
    let file = OpenOptions::new().read(true).custom_flags(nonblocking).open(path);
    let file = file.map_err(|error| error.to_string())?;
    let found = file.metadata().map_err(|error| error.to_string())?;
    if !found.is_file() {
        return Err("not a regular file".to_owned());
    }
    if found.uid() != 0 && found.uid() != rustix::process::geteuid().as_raw() {
        return Err(format!("the file belongs to user {}; root must own it", found.uid()));
    }
    if found.mode() & 0o077 != 0 {
        return Err(format!(
            "other users can access the file (mode {:04o}); run chmod 600 {}",
            found.mode() & 0o7777,
            path.display()
        ));
    }
    first_line(file)
}

fn first_line(file: File) -> Result<String, String> {
    let limit = u64::try_from(MAX_SECRET_BYTES + 2).unwrap_or(u64::MAX);
    let mut bytes = Vec::new();
    file.take(limit).read_to_end(&mut bytes).map_err(|error| error.to_string())?;
    let line = bytes.split(|&byte| byte == b'\n').next().unwrap_or_default();
    let line = line.strip_suffix(b"\r").unwrap_or(line);
    if line.is_empty() {
        return Err("the first line of the file is empty".to_owned());
    }
    if line.len() > MAX_SECRET_BYTES {
        return Err(format!("the first line of the file is longer than {MAX_SECRET_BYTES} bytes"));
    }
    String::from_utf8(line.to_vec()).map_err(|_| "the first line of the file is not UTF-8".to_owned())
}
