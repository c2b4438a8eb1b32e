//! What is asked of etcd: the part of its API (`etcdserverpb/rpc.proto`, 3.4) that managers use.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// A request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Make a lease of this number, unless there is one.
    Grant(u64, Duration),
    /// Begin the time of a lease anew.
    KeepAlive(u64),
    /// End a lease now.
    Revoke(u64),
    /// All or nothing, in one order with all other transactions.
    Transaction(Transaction),
}

/// A transaction. Keys are named without the cluster's prefix.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Transaction {
    /// What must hold for the changes.
    pub conditions: Vec<Condition>,
    /// What is done then.
    pub changes: Vec<Change>,
    /// What is read at its end, whether they held or not.
    pub reads: Vec<Range<String>>,
}

/// What must hold of a key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// It is not there.
    Absent(String),
    /// It is there.
    Present(String),
    /// It has this value.
    Equals(String, Vec<u8>),
}

/// A change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Sets a key, which goes with the lease if there is one.
    Put(String, Vec<u8>, Option<u64>),
    /// Takes keys away.
    Delete(Range<String>),
}

/// An answer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Answer {
    /// The conditions held, or the lease is there.
    pub succeeded: bool,
    /// What was read.
    pub values: BTreeMap<String, Vec<u8>>,
}

/// Why there is no answer. The request may have taken effect in either case, or may do so later: even a full etcd applies the
/// change that fills it (`quotaApplierV3` in `etcdserver/apply.go`).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// Its quota is used up. It still reads and keeps leases alive.
    #[error("etcd is full")]
    Full,
    /// Anything else.
    #[error("etcd does not answer ({0})")]
    Unavailable(String),
}

/// How long an answer is waited for, with a lease of this length: there is time to try other members.
pub fn patience(lease: Duration) -> Duration {
    (lease / 4).max(Duration::from_secs(1))
}
