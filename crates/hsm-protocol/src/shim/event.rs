//! Inputs (events) and outputs (effects) of the mover state machine.

use lustreapi_sys::Fid;

use crate::action::{ActionItem, RequestKey};

/// An input to the state machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event<'a> {
    /// Result of [`Effect::Resolve`].
    Resolved {
        /// Number of addresses found, which are indexed from 0. If it is zero, the shim retries the lookup
        /// later.
        servers: usize,
    },
    /// The connection requested by [`Effect::Connect`] is established.
    Connected { conn: u64 },
    /// A connection attempt failed or a connection was lost. Ignored for a connection closed by
    /// [`Effect::Close`].
    Disconnected {
        conn: u64,
        /// The cause, for the log.
        reason: &'a str,
    },
    /// Bytes arrived from the daemon. They may start or end in the middle of a message.
    Received { conn: u64, bytes: &'a [u8] },
    /// The copytool called `llapi_hsm_copytool_recv` and no action list was available.
    WorkWanted,
    /// The copytool began a request.
    Begun { key: RequestKey },
    /// The copytool completed a request, and the result was reported to the MDT.
    Ended(MoverCompletion),
    /// A restore found no usable copy, and this was not reported to the MDT. The daemon tries another mover
    /// or reports the error itself.
    Withheld(MoverCompletion),
    /// The mover has abandoned an attempt without reporting to the MDT. For example, the call that begins the
    /// request was rejected, or the lease had expired when the copytool finished. The mover gives the request
    /// back to the daemon.
    Abandoned { key: RequestKey },
    /// Result of [`Effect::Probe`].
    Probed {
        key: RequestKey,
        /// Whether the file no longer exists.
        gone: bool,
    },
    /// The deadline from [`super::Shim::next_deadline`] has passed. Extra ticks are harmless.
    Tick,
}

/// The completion of a request by the copytool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MoverCompletion {
    pub key: RequestKey,
    /// The data FID that the copytool received. The daemon identifies the request by it.
    pub dfid: Fid,
    /// 0 or a positive errno. This is the copytool's error if it has one, otherwise the result of the real
    /// `llapi_hsm_action_end`.
    pub status: i32,
    /// The copytool succeeded but the real `llapi_hsm_action_end` failed with `status`, so the MDT has not
    /// recorded the completion.
    pub unheard: bool,
    /// Whether this acknowledges a cancel request. The cancelled request may still be running, and then
    /// completes separately.
    pub cancel: bool,
}

/// An output of the state machine. The caller must perform effects in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Resolve the configured server names, then send [`Event::Resolved`].
    Resolve,
    /// Open a connection, then send [`Event::Connected`] or [`Event::Disconnected`].
    Connect {
        /// Id of the new connection. Ids are never reused.
        conn: u64,
        /// Index of the resolved address.
        server: usize,
    },
    /// Send all of these bytes, in order, on the connection.
    Send { conn: u64, bytes: Vec<u8> },
    /// Close a connection or abort a connection attempt. No event follows.
    Close { conn: u64 },
    /// The request has completed or the daemon has assigned it to another mover. Any running attempt must
    /// stop, and its result must not reach the MDT.
    Refused { key: RequestKey },
    /// The request may run again after [`Effect::Refused`], for example because the daemon has dispatched it
    /// again. New attempts may begin, but the results of earlier attempts must still not reach the MDT.
    Revived { key: RequestKey },
    /// Check whether the file of a request that the copytool never began still exists, then send
    /// [`Event::Probed`].
    Probe { key: RequestKey },
    /// Report to the MDT that a request failed with `errno`, because the copytool silently dropped it. This
    /// effect comes with [`Effect::Refused`], which prevents the copytool from beginning the request later.
    EndAtLustre {
        item: Box<ActionItem>,
        /// A positive errno.
        errno: i32,
    },
    /// Write a log message.
    Log { level: Level, text: String },
}

/// Severity of a log message, using Lustre's levels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    /// Something was lost or cannot work.
    Error,
    /// A problem that the library handles itself.
    Warn,
    /// A notable event in normal operation.
    Normal,
    /// Each processing step.
    Info,
    /// Each protocol message.
    Debug,
}
