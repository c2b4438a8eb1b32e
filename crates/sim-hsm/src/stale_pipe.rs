//! The kernel pipe that a killed daemon leaves behind.

/// The pipe of a killed daemon. Up to Lustre 2.17.0, the client keeps it until a process on that mount unregisters
/// (`libcfs_kkuc_group_put` in obdclass/kernelcomm.c).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StalePipe {
    /// The next list fails with EPIPE. The MDT that has sent it drops the copytool, and keeps the requests waiting.
    Closed,
    /// The client has found the pipe closed. It discards the lists of the other MDTs, and reports success.
    Discarding,
}
