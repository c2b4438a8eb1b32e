//! Writes a compressed archive in the ustar format (see pax in POSIX).

use std::io::{self, Write};

use flate2::Compression;
use flate2::write::GzEncoder;

const BLOCK_BYTES: usize = 512;
const MAX_NAME_BYTES: usize = 100;
const MAX_PREFIX_BYTES: usize = 155;

/// Packs `files`, each a relative path and its text, below `directory`. `time` is in seconds since the epoch.
pub(super) fn compressed(directory: &str, files: &[(String, String)], time: i64) -> io::Result<Vec<u8>> {
    let mut archive = GzEncoder::new(Vec::new(), Compression::default());
    for (path, text) in files {
        archive.write_all(&header(&format!("{directory}/{path}"), text.len(), time)?)?;
        archive.write_all(text.as_bytes())?;
        archive.write_all(&[0; BLOCK_BYTES][..text.len().next_multiple_of(BLOCK_BYTES) - text.len()])?;
    }

    // Two empty blocks end the archive.
    archive.write_all(&[0; 2 * BLOCK_BYTES])?;
    archive.finish()
}

fn header(path: &str, size: usize, time: i64) -> io::Result<[u8; BLOCK_BYTES]> {
    let (prefix, name) = path.rsplit_once('/').unwrap_or(("", path));
    if name.len() > MAX_NAME_BYTES || prefix.len() > MAX_PREFIX_BYTES {
        return Err(io::Error::other(format!("the name {path} is too long for a tar file")));
    }

    // Each entry is the offset and the content of a header field. The fields are name, mode, user, group,
    // size, time, checksum, type, magic number, version and prefix. The checksum is computed with spaces in
    // its own field.
    let mut header = [0; BLOCK_BYTES];
    for (offset, field) in [
        (0, name),
        (100, "0000600"),
        (108, "0000000"),
        (116, "0000000"),
        (124, &format!("{size:011o}")),
        (136, &format!("{:011o}", time.max(0))),
        (148, "        "),
        (156, "0"),
        (257, "ustar"),
        (263, "00"),
        (345, prefix),
    ] {
        header[offset..][..field.len()].copy_from_slice(field.as_bytes());
    }

    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    Ok(header)
}
