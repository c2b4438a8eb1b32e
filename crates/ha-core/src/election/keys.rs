//! The keys of a cluster, and their values (JSON, but for lines of the state's file).

use std::ops::Range;

use coordinatool_ha_model::ids::{Epoch, ManagerRun};
use coordinatool_ha_model::state::{Lineage, Position};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::etcd::{Answer, Condition};

pub(super) const REIGN: &str = "reign";
pub(super) const HEAD: &str = "head";
pub(super) const BASE: &str = "base";
pub(super) const LOG: &str = "log";
pub(super) const MANAGERS: &str = "managers";

/// A manager's process, and how its API is reached.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Which process.
    pub run: ManagerRun,
    /// The name of its machine.
    pub host: String,
    /// `HOST:PORT` of its API over TLS; the path of its socket in tests without certificates.
    pub address: Option<String>,
}

/// The value of [`REIGN`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Reign {
    #[serde(flatten)]
    pub leader: Member,
    /// It leads with this epoch, or a higher one if a copy or an agent has seen this.
    pub epoch: Epoch,
    /// Its copy had what etcd had lost.
    pub restores: bool,
}

/// The value of [`HEAD`]: the last batch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Head {
    pub position: Position,
    pub epoch: Epoch,
}

/// The value of [`BASE`]: the snapshot that the log goes on from. Each leader begins with one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Base {
    pub position: Position,
    pub parts: usize,
    pub lineage: Lineage,
}

pub(super) fn log(batch: u64) -> String {
    format!("{LOG}/{batch:020}")
}

/// With the run, since two leaders may each have begun a snapshot of the same number.
pub(super) fn snapshot(at: Position) -> String {
    format!("{BASE}/{:020}-{:016x}", at.batch, at.run.0)
}

pub(super) fn part(at: Position, part: usize) -> String {
    format!("{}/{part:03}", snapshot(at))
}

pub(super) fn manager(run: ManagerRun) -> String {
    format!("{MANAGERS}/{:016x}", run.0)
}

pub(super) fn only(key: &str) -> Range<String> {
    key.to_owned()..format!("{key}\0")
}

/// `0` is the byte after `/`.
pub(super) fn below(key: &str) -> Range<String> {
    format!("{key}/")..format!("{key}0")
}

/// That a key is as it was read.
pub(super) fn unchanged(key: &str, value: Option<&Vec<u8>>) -> Condition {
    value.map_or_else(
        || Condition::Absent(key.to_owned()),
        |value| Condition::Equals(key.to_owned(), value.clone()),
    )
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    // Numbers and texts always can be written.
    serde_json::to_vec(value).unwrap_or_default()
}

pub(super) fn decode<T: DeserializeOwned>(answer: &Answer, key: &str) -> Result<Option<T>, String> {
    let value = answer.values.get(key).map(|bytes| serde_json::from_slice(bytes));
    value.transpose().map_err(|error| format!("the key `{key}` in etcd cannot be read: {error}"))
}
