//! A cluster's keys in etcd. Values are JSON, except for snapshots and batches, which hold lines of the state
//! file.

use std::ops::Range;

use coordinatool_ha_api::ids::{Epoch, ManagerRun};
use coordinatool_ha_model::state::{Lineage, Position};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::etcd::{Condition, Response};

pub(super) const LEADERSHIP: &str = "reign";
pub(super) const HEAD: &str = "head";
pub(super) const BASE: &str = "base";
pub(super) const LOG: &str = "log";
pub(super) const MANAGERS: &str = "managers";

/// A manager process and the address of its API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub run: ManagerRun,
    /// The name of the manager's host.
    pub host: String,
    /// `HOST:PORT` of the manager's TLS API. In tests without certificates, the path of its socket.
    pub address: Option<String>,
}

/// The value of [`LEADERSHIP`]: the current leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Leadership {
    #[serde(flatten)]
    pub leader: Member,
    /// The leader's minimum epoch. The leader uses a higher epoch if its local copy of the state or an agent
    /// already has this epoch.
    pub epoch: Epoch,
    /// The leader's local copy contained records that etcd had lost.
    pub restores: bool,
}

/// The value of [`HEAD`]: the latest stored batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Head {
    pub position: Position,
    pub epoch: Epoch,
}

/// The value of [`BASE`]: the snapshot from which the log continues. Every new leader writes a snapshot
/// first.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Base {
    pub position: Position,
    pub parts: usize,
    pub lineage: Lineage,
}

pub(super) fn log(batch: u64) -> String {
    format!("{LOG}/{batch:020}")
}

/// Returns the key prefix of a snapshot. It includes the run id, because two leaders may each have begun a
/// snapshot with the same batch number.
pub(super) fn snapshot(at: Position) -> String {
    format!("{BASE}/{:020}-{:016x}", at.batch, at.run.0)
}

pub(super) fn part(at: Position, part: usize) -> String {
    format!("{}/{part:03}", snapshot(at))
}

pub(super) fn manager(run: ManagerRun) -> String {
    format!("{MANAGERS}/{:016x}", run.0)
}

pub(super) fn single(key: &str) -> Range<String> {
    key.to_owned()..format!("{key}\0")
}

/// Returns the range of all keys under `key/`. In ASCII, `0` follows `/`.
pub(super) fn under_prefix(key: &str) -> Range<String> {
    format!("{key}/")..format!("{key}0")
}

/// Returns the condition that a key still has the value that was read, or is still absent.
pub(super) fn unchanged(key: &str, value: Option<&Vec<u8>>) -> Condition {
    value.map_or_else(
        || Condition::Absent(key.to_owned()),
        |value| Condition::Equals(key.to_owned(), value.clone()),
    )
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    // The values consist of numbers and strings, so serialization cannot fail.
    serde_json::to_vec(value).unwrap_or_default()
}

#[derive(Debug, thiserror::Error)]
#[error("cannot parse the etcd key `{key}`: {source}")]
pub(super) struct InvalidValue {
    key: String,
    source: serde_json::Error,
}

pub(super) fn decode<T: DeserializeOwned>(answer: &Response, key: &str) -> Result<Option<T>, InvalidValue> {
    let value = answer.values.get(key).map(|bytes| serde_json::from_slice(bytes));
    value.transpose().map_err(|source| InvalidValue { key: key.to_owned(), source })
}
