//! The journal is a sequence of frames. A frame has three little-endian 32-bit numbers and a payload: the
//! payload's length, the CRC-32 of that length, and the CRC-32 of the payload.
//!
//! The first payload is the [`Header`] in JSON. Each other one is a list of byte strings: the columns of a
//! deleted file's record, or only the FID if the record no longer exists. The last frame of a FID counts.

use std::io::Read;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_system::files::read_up_to;
use serde::{Deserialize, Serialize};

use super::Error;
use crate::encoding::{self, Damaged, Stored};

pub const VERSION: u64 = 2;
const FRAME_PREFIX_BYTES: u64 = 12;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub version: u64,
    /// The identity of the file system.
    pub file_system: String,
    /// A random number that differs in each rewrite of the journal.
    pub generation: u64,
}

pub fn write_header(header: &Header, output: &mut Vec<u8>) -> std::io::Result<()> {
    write_frame(&serde_json::to_vec(header)?, output);
    Ok(())
}

pub fn write_record(fid: Fid, file: Option<&Deleted>, output: &mut Vec<u8>) {
    let columns = file.map_or_else(|| vec![fid.encode()], |file| encoding::encode_deleted(file).into());
    write_frame(&columns.encode(), output);
}

fn write_frame(payload: &[u8], output: &mut Vec<u8>) {
    let length = (payload.len() as u32).to_le_bytes();
    output.extend(length);
    output.extend(checksum(&length));
    output.extend(checksum(payload));
    output.extend(payload);
}

fn checksum(bytes: &[u8]) -> [u8; 4] {
    crc32fast::hash(bytes).to_le_bytes()
}

pub fn decode_record(payload: &[u8]) -> Result<(Fid, Option<Deleted>), Damaged> {
    let mut columns = Vec::<Vec<u8>>::new();
    columns.decode(payload)?;
    if let [key] = columns.as_slice() {
        let mut fid = Fid::default();
        fid.decode(key)?;
        return Ok((fid, None));
    }
    encoding::decode_deleted(&columns).map(|file| (file.fid, Some(file)))
}

#[derive(Debug)]
pub struct Reader<R> {
    input: R,
    offset: u64,
}

impl<R: Read> Reader<R> {
    pub fn open(input: R) -> Result<(Header, Self), Error> {
        let mut reader = Self { input, offset: 0 };
        let payload = match reader.next_frame() {
            Ok(None) | Err(Error::Damaged { .. }) => return Err(Error::NoHeader),
            result => result?.unwrap_or_default(),
        };
        let json: serde_json::Value = serde_json::from_slice(&payload).map_err(|_| Error::NoHeader)?;
        match json["version"].as_u64() {
            Some(version) if !(1..=VERSION).contains(&version) => Err(Error::Version(version)),
            _ => Ok((serde_json::from_value(json).map_err(|_| Error::NoHeader)?, reader)),
        }
    }

    /// Ignores an incomplete last frame, which an interrupted append leaves.
    pub fn next_record(&mut self) -> Result<Option<(Fid, Option<Deleted>)>, Error> {
        let offset = self.offset;
        let record = self.next_frame()?.map(|payload| decode_record(&payload));
        record.transpose().map_err(|Damaged| Error::Damaged { offset })
    }

    fn next_frame(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let prefix = read_up_to(&mut self.input, FRAME_PREFIX_BYTES)?;
        let (&[length, length_checksum, payload_checksum], _) = prefix.as_chunks() else { return Ok(None) };
        if checksum(&length) != length_checksum {
            return Err(Error::Damaged { offset: self.offset });
        }
        let length = u64::from(u32::from_le_bytes(length));
        let payload = read_up_to(&mut self.input, length)?;
        if (payload.len() as u64) < length {
            return Ok(None);
        }
        if checksum(&payload) != payload_checksum {
            return Err(Error::Damaged { offset: self.offset });
        }
        self.offset += FRAME_PREFIX_BYTES + length;
        Ok(Some(payload))
    }
}
