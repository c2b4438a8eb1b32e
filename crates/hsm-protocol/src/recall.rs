//! The part of the mover protocol for restores whose copy cannot be read yet, usually because it is in cold
//! storage.
//!
//! A mover *defers* such a restore: it gives the request back to the daemon with a [`DeferredRestore`] in its
//! report, and tells the MDT nothing. The daemon dispatches the request again later. The mover starts a
//! recall only if the request then carries a *permit*, because only the daemon knows what all movers have
//! recalled.

use lustreapi_sys::Fid;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::action::{ActionItem, RequestKey};

/// The member of a dispatched request that holds the location of the copy that the mover may recall.
const PERMIT_MEMBER: &str = "recall_permit";
/// The daemon keeps at most this many characters of a location. A key in S3 has at most 1024 bytes.
const MAX_LOCATION_CHARS: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeferralCause {
    /// The copy needs a recall, and the request needs a permit for that recall.
    Cold,
    /// The daemon has permitted the recall, and the mover has just started it.
    RecallStarted,
    /// The destination shows the recall as running.
    Recalling,
    /// The file was recovered from a lost file system, and its copy is in an `old_destination` that the mover
    /// cannot use.
    OldDestinationUnavailable {
        /// The cause, as text for operators.
        error: String,
    },
}

/// A restore that a mover has deferred. The fields from `destination` to `bytes` describe the copy if it is
/// in cold storage. For any other copy, these fields are empty.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeferredRestore {
    pub cookie: u64,
    #[serde(with = "fid_as_text")]
    pub fid: Fid,
    /// The destination that holds the copy. A recall of the copy counts against this destination's limit.
    pub destination: String,
    pub daily_limit_bytes: u64,
    /// The URL of the copy.
    pub location: String,
    /// The stored length of the copy.
    pub bytes: u64,
    pub cause: DeferralCause,
}

impl DeferredRestore {
    pub fn without_old_destination(key: RequestKey, error: String) -> Self {
        Self {
            cookie: key.cookie,
            fid: key.fid,
            destination: String::new(),
            daily_limit_bytes: 0,
            location: String::new(),
            bytes: 0,
            cause: DeferralCause::OldDestinationUnavailable { error },
        }
    }

    pub fn key(&self) -> RequestKey {
        RequestKey { cookie: self.cookie, fid: self.fid }
    }

    /// Bounds the texts of an untrusted peer, and makes them safe to print.
    pub(crate) fn sanitize(&mut self) {
        let mut texts = vec![&mut self.destination, &mut self.location];
        if let DeferralCause::OldDestinationUnavailable { error } = &mut self.cause {
            texts.push(error);
        }
        for text in texts {
            *text = text.chars().filter(|c| !c.is_control()).take(MAX_LOCATION_CHARS).collect();
        }
    }
}

/// Allows the mover that receives `item` to recall the copy at `location`.
pub fn add_permit(item: &mut ActionItem, location: &str) {
    let comma = if item.extra.is_empty() { "" } else { "," };
    item.extra = format!("{}{comma}\"{PERMIT_MEMBER}\":{}", item.extra, Value::from(location)).into();
}

/// Returns whether the daemon has allowed the recall of the copy at `location` for this request.
pub fn has_permit(item: &ActionItem, location: &str) -> bool {
    let members = serde_json::from_str::<Value>(&format!("{{{}}}", item.extra));
    members.is_ok_and(|members| members[PERMIT_MEMBER] == location)
}

mod fid_as_text {
    use lustreapi_sys::Fid;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(fid: &Fid, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(fid)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Fid, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::action::Action;
    use crate::wire::{Accept, ItemStyle, parse_item, write_item};

    #[test]
    fn a_permit_survives_the_wire_and_names_one_copy() {
        let location = "s3://bucket/a\"b";
        let mut item = ActionItem::new(Action::Restore, Fid::new(0x400, 1, 0), 7, 1);
        assert!(!has_permit(&item, location));

        add_permit(&mut item, "an earlier permit that a mover has claimed with the request");
        add_permit(&mut item, location);
        let mut bytes = Vec::new();
        write_item(&item, ItemStyle::WIRE_EXACT, &mut bytes);
        let received = parse_item(&bytes, Accept::Anything).unwrap().unwrap();
        assert!(has_permit(&received, location) && !has_permit(&received, "s3://bucket/a"));
    }
}
