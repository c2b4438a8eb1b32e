//! The records that the mover stores with copies and Lustre files.

use coordinatool_archive::posix::Checkpoint;
use coordinatool_archive::posix::record::Record;
use coordinatool_archive::{Checksum, Fid, Stamp, reference};

/// A record, reference, stamp or checkpoint that parses must survive being written and parsed again.
pub fn records(data: &[u8]) {
    if let Ok(record) = Record::parse(data) {
        assert_eq!(Record::parse(record.to_string().as_bytes()), Ok(record));
    }
    if let Ok((fid, version)) = reference::decode(data) {
        let encoded = reference::encode(fid, version);
        assert_eq!(reference::decode(encoded.as_bytes()), Ok((fid, version)));
    }
    let fid = Fid::new(0x2_0000_0401, 0x1_0002, 0);
    if let Ok(Some(stamp)) = Stamp::decode(fid, data) {
        assert_eq!(Stamp::decode(fid, stamp.encode(fid).as_bytes()), Ok(Some(stamp)));
    }

    // A fuzzer would never find the checksum that ends a checkpoint.
    let sealed = [data, format!(" {}", Checksum::of(data)).as_bytes()].concat();
    if let Some(checkpoint) = Checkpoint::parse(data).or_else(|| Checkpoint::parse(&sealed)) {
        assert_eq!(Checkpoint::parse(checkpoint.to_string().as_bytes()), Some(checkpoint));
    }
}
