//! The state of one request that its worker shares with the other threads.

use std::path::PathBuf;
use std::sync::OnceLock;
use std::thread::ThreadId;

use coordinatool_archive::Control;
use coordinatool_hsm_protocol::action::ActionItem;
use parking_lot::Mutex;

/// Why an attempt must stop. A later variant overrides an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum StopReason {
    /// The MDT no longer has the request.
    Forgotten,
    /// A user or an operator has cancelled the request.
    Cancelled,
    /// The request goes back to the coordinator: the mover is stopping, or has lost its lease or its archive.
    Returned,
    /// The coordinator has taken the request away, or got it back while the worker was stuck. Nothing more
    /// may reach the MDT.
    Revoked,
}

/// The file whose data an attempt copies.
#[derive(Debug)]
pub(crate) struct Transfer {
    pub path: Option<PathBuf>,
    pub size: u64,
    /// How many times the data is copied.
    pub passes: u64,
}

#[derive(Debug)]
pub struct Attempt {
    pub item: ActionItem,
    pub control: Control,
    /// The thread of the worker.
    pub(crate) thread: OnceLock<ThreadId>,
    pub(crate) transfer: OnceLock<Transfer>,
    /// The number of bytes that were last reported to the MDT, or `None` once the attempt is completing. The
    /// lock is held during a progress report, so that no report can follow the completion.
    pub(crate) reported_bytes: Mutex<Option<u64>>,
    stop: Mutex<Option<StopReason>>,
}

impl Attempt {
    pub fn new(item: ActionItem, control: Control) -> Self {
        Self {
            item,
            control,
            thread: OnceLock::new(),
            transfer: OnceLock::new(),
            reported_bytes: Mutex::new(Some(0)),
            stop: Mutex::new(None),
        }
    }

    pub(crate) fn stop(&self, reason: StopReason) {
        let mut stop = self.stop.lock();
        *stop = stop.max(Some(reason));
        if reason == StopReason::Returned { self.control.interrupt() } else { self.control.cancel() }
    }

    pub(crate) fn stop_reason(&self) -> Option<StopReason> {
        *self.stop.lock()
    }

    /// Returns the progress, from 0 to the size of the file.
    pub(crate) fn done_bytes(&self) -> u64 {
        self.transfer.get().map_or(0, |file| file.size.min(self.control.transferred_bytes() / file.passes))
    }
}
