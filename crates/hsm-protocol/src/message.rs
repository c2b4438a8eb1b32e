//! The messages of the mover protocol, independent of their encoding. [`crate::wire`] encodes and decodes them.

use lustreapi_sys::Fid;

use super::action::{ActionItem, RequestKey};

/// A request of the mover protocol, already checked for form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// `ehlo`.
    Ehlo(Ehlo),
    /// `ehlo` with an archive id of zero or less, which is refused.
    EhloBadArchiveId,
    /// `recv`: the mover waits for work.
    Recv(Recv),
    /// `done`.
    Done(Done),
    /// `done` of a mover of ours whose copytool succeeded while the MDT did not take its end: the status is the MDT's.
    Unheard(Done),
    /// `done` of a restore whose copytool found no usable copy. The mover library has not reported the error to the MDT, so
    /// the request is still active there and blocked readers keep waiting.
    Withheld(Done),
    /// `done` of a mover of ours that cannot cancel: it goes on with the request.
    GoesOn,
    /// `done` without cookie or FID.
    DoneIncomplete,
    /// `queue`.
    Queue(Queue),
    /// `lock`; `None` for a value that is not 0, 1 or 2.
    Lock(Option<Lock>),
    /// `status`.
    Status {
        /// 6 and more shows every request.
        verbose: i64,
    },
    /// `lease`: a mover of ours shows that it lives and asks to prolong its lease. Not known to C.
    Lease {
        /// Echoed in the answer, so that the mover counts from when it sent this.
        serial: u64,
    },
}

/// Who a peer is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Ehlo {
    /// Mover id; `None` for anonymous peers, which lose their work when they disconnect.
    pub id: Option<String>,
    /// Name of the file system, unchecked as in C.
    pub fsname: Option<String>,
    /// Archive ids it serves; empty for all.
    pub archive_ids: Vec<u32>,
    /// `hai_list`: what it is still working on from an earlier connection. `None` when it did not send the member.
    pub hai_list: Option<Vec<ActionItem>>,
    /// What it understands beyond C's protocol.
    pub features: Features,
}

/// Extensions of the protocol that a peer announced in its `ehlo`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Features {
    /// It takes `hai_data_b64` for data that is not UTF-8.
    pub binary_data: bool,
    /// It holds a lease and stops its work when that ends; it understands `refused` in the answer to `ehlo`.
    pub lease: bool,
}

/// `recv`: limits are on what the mover runs at the same time, not on one answer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Recv {
    /// `max_archive`; `None` for no limit.
    pub max_archive: Option<u32>,
    /// `max_restore`.
    pub max_restore: Option<u32>,
    /// `max_remove`.
    pub max_remove: Option<u32>,
    /// The mover's buffer: each item costs 144 bytes and its data (C 0.4).
    pub max_bytes: u64,
}

/// `done`: a mover finished.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Done {
    /// Cookie as sent: C movers truncate it to 32 bits, with sign extension.
    pub cookie: u64,
    /// Data FID as sent: `hai_fid` at first delivery.
    pub dfid: Fid,
    /// 0 or a positive errno.
    pub status: i32,
}

/// `queue`: requests that do not come from the KUC pipe.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Queue {
    /// Refused when it is another file system's.
    pub fsname: Option<String>,
    /// Good items; `None` when the member is missing.
    pub items: Option<Vec<ActionItem>>,
    /// Items that could not be read; the good ones are queued all the same, the answer is an error.
    pub bad_items: usize,
}

/// `lock`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Lock {
    /// 0: hand out work.
    #[default]
    Unlocked,
    /// 1: hand out nothing.
    Locked,
    /// 2: hand out nothing, and stop when nothing runs.
    LockedQuit,
}

/// Work for one mover: one archive id, one set of flags.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkList {
    /// Archive id of all items.
    pub archive_id: u32,
    /// Flags of all items.
    pub flags: u64,
    /// In the order in which the mover shall begin them; the data is what the mover is to see.
    pub items: Vec<ActionItem>,
    /// Whether the peer takes `hai_data_b64`.
    pub binary_data: bool,
}

/// Answers of the mover protocol. The codec gives them C's words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Success of `ehlo`.
    Ehlo(EhloReply),
    /// Success of `done`, also for requests that are unknown or not the sender's.
    Done,
    /// Answer to `queue`; `status` is 0, or a negative errno as in C.
    Queue {
        /// How many were queued.
        enqueued: u64,
        /// How many were known already.
        skipped: u64,
        /// 0 or an error.
        status: i32,
        /// Text of the error, empty for none.
        error: &'static str,
    },
    /// Success of `lock`.
    Lock,
    /// Answer to `lease`.
    Lease {
        /// Of the request.
        serial: u64,
        /// How long the lease holds from when the request was sent, in milliseconds.
        lease_ms: u64,
    },
    /// Any failure.
    Error {
        /// `ehlo`, `recv`, `done`, `lock`.
        command: &'static str,
        /// As C gives it: 22 or 17, negative for a bad lock value.
        status: i32,
        /// C's text.
        error: &'static str,
    },
}

/// What a mover of ours learns in the answer to its `ehlo`. Empty towards C.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct EhloReply {
    /// The lease granted, in milliseconds from when the `ehlo` was sent; 0 for a peer that knows no leases.
    pub lease_ms: u64,
    /// Requests of its `hai_list` that are another mover's by now, or have ended: it must stop them without telling the
    /// MDT.
    pub refused: Vec<RequestKey>,
}

/// A running answer to `status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StatusCursor(pub u64);
