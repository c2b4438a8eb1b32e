//! The stored formats of the policy engine, and the URL of its database.

use std::fmt::Debug;

use coordinatool_policy_core::Fid;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::Row;
use coordinatool_policy_core::purge::batch::{self, QuarantineBatch};
use coordinatool_policy_index::encoding::{Stored, decode_changes, decode_former_name, encode_changes};
use coordinatool_policy_index::journal::format::{Reader, decode_record};
use coordinatool_policy_index::postgresql::Url;

pub fn values(data: &[u8]) {
    round_trip::<Fid>(data);
    round_trip::<Row>(data);
    if let Ok(changes) = decode_changes(data) {
        assert_eq!(encode_changes(&changes), data);
    }
    round_trip::<Deleted>(data);
    let _ = decode_former_name([&Fid::default().encode(), &[0; 16], data]);
    // Within a journal, the checksums would reject almost every mutated record.
    let _ = decode_record(data);
}

fn round_trip<T: Stored + Default + PartialEq + Debug>(data: &[u8]) {
    let mut value = T::default();
    if value.decode(data).is_ok() {
        let mut again = T::default();
        again.decode(&value.encode()).unwrap();
        assert_eq!(again, value);
    }
}

pub fn journal(data: &[u8]) {
    if let Ok((_, mut reader)) = Reader::open(data) {
        while let Ok(Some(_)) = reader.next_record() {}
    }
}

/// The first line is the name of a batch in a quarantine, and the rest is its record.
pub fn purge_batch(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let (name, record) = text.split_once('\n').unwrap_or((&text, ""));
    if let Some(parsed) = QuarantineBatch::parse(name) {
        assert_eq!(parsed.to_string(), name);
    }
    if let Some(files) = batch::decode_record(record) {
        assert_eq!(batch::decode_record(&batch::encode_record(&files)), Some(files));
    }
}

pub fn url(data: &[u8]) {
    if let Ok(url) = Url::parse(&String::from_utf8_lossy(data)) {
        assert!(!url.config.get_hosts().is_empty());
    }
}
