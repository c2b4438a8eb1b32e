//! The records that the mover stores with copies and Lustre files.

use coordinatool_archive::posix::record::Record;
use coordinatool_archive::{Fid, Stamp, reference};

/// A record, reference or stamp that parses must survive being written and parsed again.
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
}
