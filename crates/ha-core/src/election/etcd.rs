//! The subset of the etcd API (`etcdserverpb/rpc.proto`, 3.4) that managers use.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Creates a lease with this id and duration, unless it exists.
    Grant(u64, Duration),
    /// Renews a lease.
    KeepAlive(u64),
    /// Revokes a lease immediately.
    Revoke(u64),
    /// An atomic transaction. etcd serializes all transactions.
    Transaction(Transaction),
}

/// An etcd transaction. Keys are given without the cluster's prefix.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Transaction {
    /// The conditions that must all hold for `changes` to be applied.
    pub conditions: Vec<Condition>,
    /// The changes to apply if the conditions hold.
    pub changes: Vec<Change>,
    /// The key ranges to read at the end, whether or not the conditions held.
    pub reads: Vec<Range<String>>,
}

/// A condition on a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The key does not exist.
    Absent(String),
    /// The key exists.
    Present(String),
    /// The key has this value.
    Equals(String, Vec<u8>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets a key. If a lease id is given, etcd deletes the key when that lease expires.
    Put(String, Vec<u8>, Option<u64>),
    /// Deletes a range of keys.
    Delete(Range<String>),
}

/// A response from etcd.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Response {
    /// The transaction's conditions held, or the lease exists.
    pub succeeded: bool,
    /// The keys and values that were read.
    pub values: BTreeMap<String, Vec<u8>>,
}

/// A failed etcd request. In both cases the request may have taken effect or may still do so: even a full
/// etcd applies the change that fills it (`quotaApplierV3` in `etcdserver/apply.go`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// etcd has exceeded its storage quota. It still serves reads and renews leases.
    #[error("etcd has exceeded its storage quota")]
    Full,
    /// Any other failure.
    #[error("etcd is unavailable ({0})")]
    Unavailable(String),
}

/// Returns the request timeout for a given lease duration. It is short enough to try other etcd members
/// before the lease expires.
pub fn request_timeout(lease: Duration) -> Duration {
    (lease / 4).max(Duration::from_secs(1))
}
