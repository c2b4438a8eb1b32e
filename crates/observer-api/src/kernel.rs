//! The facts of the source `kernel`: the faults in the kernel log. Times are relative to the reading, so
//! that they do not depend on the clock of the server.

use serde::{Deserialize, Serialize};

/// The `kernel` source.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Kernel {
    pub faults: Vec<KernelFault>,
    pub recurring: Vec<RecurringMessage>,
    /// The reason why the observer cannot read the kernel log.
    pub unavailable: Option<String>,
}

/// A warning or an error that Lustre keeps logging, and that is no known fault.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecurringMessage {
    pub target: Option<String>,
    /// The times since the first and since the last message.
    pub age_seconds: u64,
    pub quiet_seconds: u64,
    /// The message is an error that no peer explains. The others are routine where clients come and go.
    #[serde(default)]
    pub is_local_error: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct KernelFault {
    pub kind: KernelFaultKind,
    pub target: Option<String>,
    /// The kernel's name of a block device, such as `dm-1`.
    pub device: Option<String>,
    /// The times since the first and since the last message.
    pub age_seconds: u64,
    pub quiet_seconds: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum KernelFaultKind {
    Lbug,
    ZfsPanic,
    KernelBug,
    HardwareError,
    Lockup,
    OutOfMemory,
    HungThreads,
    NetworkAdapter,
    /// The data of a read or write has changed between the client and the server.
    BadChecksum,
    DiskError,
    LdiskfsError,
    CatalogFull,
    ChangelogFailed,
    /// A target of this host has evicted a client that did not release a lock.
    LockEviction,
    /// A target has evicted this host.
    Evicted,
    /// Any other message with the priority `emerg` or `alert`, or a kind that a newer observer reports.
    #[serde(other)]
    Emergency,
}
