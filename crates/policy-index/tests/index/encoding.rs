use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::allocation::Allocation;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::{CopyReference, Row};
use coordinatool_policy_index::encoding::{Damaged, Stored};
use proptest::prelude::*;

use crate::support::{logged_deletion, row, row_with_xattrs};

/// Parts of every length, which are often equal.
fn any_fid() -> impl Strategy<Value = Fid> {
    let part = || prop_oneof![0..2_u64, (any::<u64>(), 0..64).prop_map(|(bits, shift)| bits >> shift)];
    (part(), part(), part()).prop_map(|(seq, oid, ver)| Fid::new(seq, oid as u32, ver as u32))
}

#[test]
fn rows_and_records_keep_the_reference() {
    let reference = CopyReference { generation: 1 << 60, size: 9, checksum: u64::MAX, mtime: Timestamp(-1) };
    let mut read_row = row(1, 7);
    let mut read_record = logged_deletion(1, "a");

    // The same value is decoded into each time, as in a pass over the index.
    for (mut row, reference) in [
        (row(1, 7), Some(reference)),
        (row(1, 7), None),
        (row_with_xattrs(1), Some(reference)),
        (row_with_xattrs(1), None),
    ] {
        row.entry.attributes.reference = reference;
        read_row.decode(&row.encode()).unwrap();
        assert_eq!(read_row, row);

        let record = Deleted { attributes: row.entry.attributes, ..logged_deletion(1, "a") };
        read_record.decode(&record.encode()).unwrap();
        assert_eq!(read_record, record);
    }
}

#[test]
fn rows_keep_their_blocks_with_and_without_a_reference() {
    let mut read_row = row(1, 7);
    for reference in [None, Some(CopyReference::default())] {
        for allocation in [Allocation::Final(u64::MAX), Allocation::Unknown, Allocation::Provisional(0)] {
            let mut row = row(1, 7);
            row.entry.attributes.reference = reference;
            row.entry.attributes.allocation = allocation;
            read_row.decode(&row.encode()).unwrap();
            assert_eq!(read_row, row);
        }
    }
}

proptest! {
    #[test]
    fn encoded_fids_keep_their_value_and_order(one in any_fid(), mut other in any_fid()) {
        prop_assert_eq!(one.encode().cmp(&other.encode()), one.cmp(&other));
        other.decode(&one.encode()).unwrap();
        prop_assert_eq!(one, other);
    }

    #[test]
    fn a_row_of_the_wrong_length_is_damaged(number in any::<u32>(), length in 0..150_usize) {
        let mut bytes = row(number, 1).encode();
        prop_assume!(length != bytes.len());
        bytes.resize(length, 0);
        prop_assert_eq!(Row::default().decode(&bytes), Err(Damaged));
    }
}
