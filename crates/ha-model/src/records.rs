//! The on-disk format of records. Each line is a CRC-32 in eight hexadecimal digits, a space, JSON and a
//! newline.
//!
//! A crash during an append leaves a torn last line. That is harmless, because its record was never
//! acknowledged as durable. A damaged line anywhere else is reported.

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The result of reading a record file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read<T> {
    /// The records that could be read, in order.
    pub records: Vec<T>,
    /// The offset in bytes of the end of the last valid line. The file can be truncated there.
    pub good: u64,
    /// The last line is torn.
    pub torn: bool,
    /// The line number and error of each damaged line, excluding a torn last line.
    pub damaged: Vec<String>,
}

/// Encodes a record as a line.
///
/// # Errors
/// Fails if the record cannot be serialized as JSON, which does not happen with this crate's record types.
pub fn line<T: Serialize>(record: &T) -> Result<Vec<u8>, serde_json::Error> {
    let mut line = Vec::new();
    append(&mut line, record)?;
    Ok(line)
}

/// Like [`line()`], but appends to `lines`. This avoids copying a record that can be megabytes long.
pub(super) fn append<T: Serialize>(lines: &mut Vec<u8>, record: &T) -> Result<(), serde_json::Error> {
    let start = lines.len();
    lines.extend(b"00000000 ");
    serde_json::to_writer(&mut *lines, record)?;
    let sum = format!("{:08x}", crc32fast::hash(&lines[start + 9..]));
    lines[start..start + 8].copy_from_slice(sum.as_bytes());
    lines.push(b'\n');
    Ok(())
}

/// Decodes the lines written by [`line()`]. Invalid lines are skipped and reported in the result, and the
/// lines after them are still read.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Read<T> {
    let mut found = Read { records: Vec::new(), good: 0, torn: false, damaged: Vec::new() };

    // A crash during an append leaves an incomplete ("torn") last line, which is not damage. So an invalid
    // line counts as damage only once a valid line follows it.
    let mut invalid_since_last_record = Vec::new();
    let mut line_end = 0;
    for (number, text) in bytes.split_inclusive(|byte| *byte == b'\n').enumerate() {
        line_end += text.len();
        match parse(text) {
            Ok(record) => {
                found.damaged.append(&mut invalid_since_last_record);
                found.records.push(record);
                // The file can be truncated to this length without losing a record.
                found.good = line_end as u64;
            }
            Err(why) => invalid_since_last_record.push(format!("line {}: {why}", number + 1)),
        }
    }

    found.torn = !invalid_since_last_record.is_empty();
    // A crash tears at most one line, and that line has no newline. Anything else is damage.
    if invalid_since_last_record.len() > 1 || bytes.ends_with(b"\n") {
        found.damaged.append(&mut invalid_since_last_record);
    }
    found
}

/// Why a line holds no record.
#[derive(Debug, thiserror::Error)]
enum InvalidLine {
    #[error("missing newline")]
    NoNewline,
    #[error("line is too short")]
    TooShort,
    #[error("missing space after the checksum")]
    NoSpace,
    #[error("missing checksum")]
    NoChecksum,
    #[error("checksum mismatch")]
    WrongChecksum,
    #[error(transparent)]
    Json(#[from] serde_json::Error),
}

fn parse<T: DeserializeOwned>(line: &[u8]) -> Result<T, InvalidLine> {
    let line = line.strip_suffix(b"\n").ok_or(InvalidLine::NoNewline)?;
    let (digits, rest) = line.split_at_checked(8).ok_or(InvalidLine::TooShort)?;
    let json = rest.strip_prefix(b" ").ok_or(InvalidLine::NoSpace)?;

    let checksum = std::str::from_utf8(digits).ok().and_then(|digits| u32::from_str_radix(digits, 16).ok());
    if checksum.ok_or(InvalidLine::NoChecksum)? != crc32fast::hash(json) {
        return Err(InvalidLine::WrongChecksum);
    }
    Ok(serde_json::from_slice(json)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Vec<u8> {
        ["one", "two", "three"].iter().flat_map(|record| line(record).unwrap()).collect()
    }

    #[test]
    fn records_round_trip() {
        let read = read::<String>(&file());
        assert_eq!(read.records, ["one", "two", "three"]);
        assert_eq!((read.good, read.torn, read.damaged.len()), (file().len() as u64, false, 0));
        assert_eq!(super::read::<String>(b"").records.len(), 0);
    }

    #[test]
    fn truncation_loses_only_the_torn_line() {
        let whole = file();
        for cut in 0..whole.len() {
            let lines = whole[..cut].iter().filter(|byte| **byte == b'\n').count();
            let read = read::<String>(&whole[..cut]);
            assert_eq!(read.records.len(), lines, "cut at {cut}");
            assert!(read.damaged.is_empty());
            assert_eq!(read.torn, !whole[..cut].is_empty() && !whole[..cut].ends_with(b"\n"));
        }
    }

    #[test]
    fn every_flipped_byte_is_noticed() {
        let whole = file();
        for at in 0..whole.len() {
            for bit in 0..8 {
                let mut bytes = whole.clone();
                bytes[at] ^= 1 << bit;
                let read = read::<String>(&bytes);
                let right = ["one", "two", "three"];
                // Only a change in the case of a checksum digit can go undetected.
                let same = bytes[at].eq_ignore_ascii_case(&whole[at]);
                assert!(read.records.iter().all(|record| right.contains(&record.as_str())));
                assert!(same || read.torn || !read.damaged.is_empty(), "byte {at} bit {bit}");
            }
        }
    }
}
