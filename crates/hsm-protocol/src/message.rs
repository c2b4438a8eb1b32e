//! The messages of the mover protocol, independent of their encoding. [`crate::wire`] encodes and decodes
//! them.

use lustreapi_sys::Fid;

use super::action::{ActionItem, RequestKey};
use super::failover::{Epoch, Leadership};
use super::report::{MoverReport, UsedArchives};

/// The serial number of the `lease` with which a mover announces that it closes its connection and keeps running.
/// Without this notice, the daemon takes a closed connection for the mover's exit. An older daemon just renews the
/// lease.
pub const RECONNECT_NOTICE: u64 = i64::MAX as u64;

/// A well-formed message from a peer (a mover or the command line) to the daemon.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// `ehlo`: the handshake that starts a session.
    Ehlo(Ehlo),
    /// `ehlo` with a zero or negative archive id. The daemon rejects it.
    EhloBadArchiveId,
    /// `recv`: the mover requests work.
    Recv(Recv),
    /// `done`: the mover completed a request.
    Done(Done),
    /// `done` from our mover library: the copytool succeeded, but reporting the completion to the MDT failed.
    /// The status is the MDT's error.
    ///
    /// The library also sends this message if a restore seemed to have no copy and the MDT no longer had the
    /// request. A copytool reports ENOENT both for a request that the MDT no longer has and for a missing
    /// copy.
    Unheard(Done),
    /// `done` for a restore whose copytool found no usable copy. The mover library has not reported the error
    /// to the MDT, so the request is still active there and blocked readers keep waiting.
    Withheld(Done),
    /// `done` from our mover library: the copytool cannot cancel the request and keeps running it.
    GoesOn,
    /// `done` without a cookie or FID.
    DoneIncomplete,
    /// `queue`: submits requests.
    Queue(Queue),
    /// `lock`: stops or resumes dispatching. `None` if the value is not 0, 1 or 2.
    Lock(Option<Lock>),
    /// `status`: queries the daemon's state.
    Status {
        /// Verbosity. Level 6 and above lists every request.
        verbose: i64,
    },
    /// `lease`: our mover library renews its lease, which also serves as its heartbeat. The C coordinatool
    /// does not support this message.
    Lease {
        /// Echoed in the reply, so that the mover can count the lease from the time it sent this message.
        serial: u64,
    },
    /// The statistics of `coordinatool-mover`.
    Report(Box<MoverReport>),
}

/// The handshake message, which identifies a peer.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ehlo {
    /// Mover id. `None` for an anonymous peer, which loses its assigned requests when it disconnects.
    pub id: Option<String>,
    /// File system name. Like the C coordinatool, the daemon does not validate this name.
    pub fsname: Option<String>,
    /// Archive ids that the mover serves; empty means all.
    pub archive_ids: Vec<u32>,
    /// Requests from an earlier connection that the mover is still running. `None` if the member was absent.
    pub hai_list: Option<Vec<ActionItem>>,
    /// Protocol extensions that the peer supports.
    pub features: Features,
}

/// Extensions of the protocol that a peer announced in its `ehlo`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Features {
    /// The peer accepts `hai_data_b64` for user data that is not UTF-8.
    pub binary_data: bool,
    /// The peer holds a lease and stops its work when the lease expires. Such a peer also supports `refused`
    /// in the `ehlo` reply.
    pub lease: bool,
    /// The peer knows other hosts, so a standby rejects its `ehlo` with EREMOTE instead of forwarding the
    /// connection.
    pub other_hosts: bool,
    /// The highest epoch that the peer has seen. A daemon with a lower one has been replaced.
    pub highest_epoch: Option<Epoch>,
}

/// A mover's request for work. The `max_*` counts limit the requests that it runs concurrently, not the size
/// of one reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recv {
    /// The maximum number of concurrent archive requests. `None` means unlimited, here and in the next two
    /// fields.
    pub max_archive: Option<u32>,
    pub max_restore: Option<u32>,
    pub max_remove: Option<u32>,
    /// Size of the mover's buffer. Each item counts as 144 bytes plus its user data, as in the C coordinatool
    /// 0.4.
    pub max_bytes: u64,
}

/// A mover's report that a request has completed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Done {
    /// The cookie as sent. C movers truncate it to 32 bits and sign-extend it.
    pub cookie: u64,
    /// The data FID as sent, which equals `hai_fid` when the MDT first delivers the request.
    pub dfid: Fid,
    /// 0 or a positive errno.
    pub status: i32,
}

/// Requests submitted over the mover protocol instead of through the kernel (KUC) pipe.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Queue {
    /// The daemon rejects the message if this names another file system.
    pub fsname: Option<String>,
    /// The valid items; `None` if the member is missing.
    pub items: Option<Vec<ActionItem>>,
    /// Number of items that could not be parsed. The valid items are still queued, but the reply is an error.
    pub bad_items: usize,
}

/// The dispatch state that a `lock` message sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Lock {
    /// Wire value 0: dispatch requests normally.
    #[default]
    Unlocked,
    /// Wire value 1: stop dispatching.
    Locked,
    /// Wire value 2: stop dispatching, and exit once no request is running.
    LockedQuit,
}

/// A batch of requests for one mover. All share one archive id and one set of flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkList {
    pub archive_id: u32,
    pub flags: u64,
    /// The requests in the order in which the mover should start them. Their user data is what the mover must
    /// receive, which can differ from the original user data.
    pub items: Vec<ActionItem>,
    /// Whether the peer accepts `hai_data_b64`.
    pub binary_data: bool,
}

/// The daemon's replies on the mover protocol. The encoder writes them as the C coordinatool does.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// `ehlo` succeeded.
    Ehlo(EhloReply),
    /// `done` succeeded. Also sent if the request is unknown or is not assigned to the sender.
    Done,
    /// Reply to `queue`.
    Queue {
        /// Number of requests that were queued.
        enqueued: u64,
        /// Number of requests that were skipped as duplicates.
        skipped: u64,
        /// 0 or a negative errno, as in the C coordinatool.
        status: i32,
        /// Error message; empty on success.
        error: &'static str,
    },
    /// `lock` succeeded.
    Lock,
    /// Reply to `lease`.
    Lease {
        /// Serial number of the renewal that this reply confirms.
        serial: u64,
        /// Lease duration in milliseconds, counted from when the mover sent the renewal.
        lease_ms: u64,
    },
    /// Reply to [`Message::Report`].
    Report(UsedArchives),
    /// A command failed.
    Error {
        /// The failed command: `ehlo`, `recv`, `done` or `lock`.
        command: &'static str,
        /// The C coordinatool's value: EINVAL (22) or EEXIST (17), negated for an invalid lock value.
        status: i32,
        /// The C coordinatool's error message.
        error: &'static str,
    },
}

/// Protocol extensions in the `ehlo` reply. Empty for C peers.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EhloReply {
    /// Lease duration in milliseconds, counted from when the `ehlo` was sent; 0 if the peer does not support
    /// leases.
    pub lease_ms: u64,
    /// Requests in the mover's `hai_list` that have completed or now belong to another mover. The mover must
    /// stop them without reporting to the MDT.
    pub refused: Vec<RequestKey>,
    /// The daemon's term, if it runs with `failover on` and the peer supports leases.
    pub leadership: Option<Leadership>,
}

/// Identifies a `status` reply that is being streamed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusCursor(pub u64);
