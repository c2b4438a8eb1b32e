//! Estimates the space that a file takes on a file system with compression and holes.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;

use coordinatool_archive::Result;
use coordinatool_archive::transfer::data_ranges;
use flate2::Compression;
use flate2::write::DeflateEncoder;

use crate::file_properties::LustreResult;

const BLOCK_BYTES: usize = 64 << 10;

/// Returns whether the compressed data of a Lustre file takes at most `limit` bytes. Stops reading at that limit.
pub(crate) fn is_at_most(file: &File, limit: u64) -> Result<bool> {
    let size = file.metadata().or_cannot("read the file's size")?.len();
    let mut encoder = DeflateEncoder::new(io::sink(), Compression::default());
    let mut buffer = vec![0; BLOCK_BYTES];

    for range in data_ranges(file, size)? {
        for offset in range.clone().step_by(BLOCK_BYTES) {
            let block = &mut buffer[..(range.end - offset).min(BLOCK_BYTES as u64) as usize];
            file.read_exact_at(block, offset).or_cannot("read the file")?;

            // Deflate shrinks data at most 1,000 times, but a block of one repeated byte can take no space at all.
            if block.iter().any(|byte| *byte != block[0]) {
                encoder.write_all(block).or_cannot("compress the file")?;
            }
            if encoder.total_out() > limit {
                return Ok(false);
            }
        }
    }

    encoder.try_finish().or_cannot("compress the file")?;
    Ok(encoder.total_out() <= limit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_data_that_cannot_be_compressed_needs_space() {
        let random: Vec<u8> =
            (0..1 << 15).flat_map(|_| coordinatool_system::random().unwrap().to_ne_bytes()).collect();
        let fits = |content: &[u8], size: usize| {
            let file = tempfile::tempfile().unwrap();
            file.write_all_at(content, (size - content.len()) as u64).unwrap();
            is_at_most(&file, 8192).unwrap()
        };

        assert!(!fits(&random, random.len()));
        assert!(!fits(&random[..10_000], 10_000));
        assert!(fits(&random[..4096], 1 << 30), "a sparse file");
        assert!(fits(&b"text ".repeat(50_000), 250_000), "a compressible file");
        assert!(fits(&vec![0; 10 << 20], 10 << 20), "written zeros");
    }
}
