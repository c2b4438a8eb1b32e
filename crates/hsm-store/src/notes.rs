//! Encodes notes as request records. A note is a small piece of coordinator state, such as a drained mover,
//! that must survive a restart.
//!
//! A note is stored as a request with the FID sequence `u64::MAX`, which no MDT uses. The journal and the
//! backlog can therefore handle notes like requests, without a change of format.

use std::hash::Hasher;

use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::store_op::StoreOp;
use lustreapi_sys::Fid;
use rustc_hash::FxHasher;

/// A FID sequence that Lustre never allocates.
const SEQUENCE: u64 = u64::MAX;

/// Returns the key under which the note with this name is stored.
pub fn key(name: &str) -> RequestKey {
    let hash = |salt: u64| {
        let mut hasher = FxHasher::default();
        hasher.write_u64(salt);
        hasher.write(name.as_bytes());
        hasher.finish()
    };
    let second = hash(0x9e37_79b9_7f4a_7c15);
    let fid = Fid::new(SEQUENCE, (second >> 32) as u32, second as u32);
    RequestKey { cookie: hash(1), fid }
}

/// Returns the operation that stores a note, or removes it if `value` is `None`.
pub fn to_op(name: &str, value: Option<&str>) -> StoreOp {
    let key = key(name);
    match value {
        None => StoreOp::Remove { key },
        Some(value) => StoreOp::Put(ActionItem {
            data: value.as_bytes().into(),
            timestamp: 1,
            extra: name.into(),
            ..ActionItem::new(Action::Archive, key.fid, key.cookie, 0)
        }),
    }
}

/// Returns the name and value if the item is a note. Returns the item as `Err` if it is a real request.
pub fn from_item(item: ActionItem) -> Result<(String, String), ActionItem> {
    if item.fid.seq != SEQUENCE {
        return Err(item);
    }
    let value = String::from_utf8_lossy(&item.data).into_owned();
    Ok((item.extra.into(), value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_round_trip_and_requests_are_unchanged() {
        let StoreOp::Put(item) = to_op("drain/mover0", Some("since=1")) else {
            panic!("a note with a value must become a Put")
        };
        assert_eq!(item.key(), key("drain/mover0"));
        let mut request = item.clone();
        request.fid = Fid::new(0x2_0000_0401, 1, 0);
        assert_eq!(from_item(item), Ok(("drain/mover0".into(), "since=1".into())));
        assert_eq!(from_item(request.clone()), Err(request));
        assert_eq!(to_op("a", None), StoreOp::Remove { key: key("a") });
        assert_ne!(key("a"), key("b"));
    }
}
