//! What happens, for those who follow it: collected only while somebody does.
//!
//! Nothing here decides anything, and nothing is kept: the shell takes what there is after each event.

use std::sync::Arc;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};

use super::Views;
use super::request_log::{log_admitted, log_sent};
use crate::context::Context;
pub use crate::dispatch::movers::MoverChange;
use crate::ids::Handle;
use crate::outcome::Outcome;

/// What happened to a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestChange {
    /// It came, and is queued or set aside.
    Admitted,
    /// It was given to a mover.
    Sent,
    /// A mover says that it has been running it.
    Claimed,
    /// It went back to its queue from a mover.
    Requeued,
    /// It ended.
    Ended {
        /// How.
        outcome: Outcome,
        /// 0 or a positive errno.
        status: i32,
    },
}

/// To whom it happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A request.
    Request {
        /// Its identity.
        key: RequestKey,
        /// What is to be done.
        action: Action,
        /// Archive id.
        archive_id: u32,
        /// The mover that has it, or had it last in this step.
        mover: Option<Arc<str>>,
        /// What happened.
        change: RequestChange,
    },
    /// A mover.
    Mover {
        /// Its id.
        id: Arc<str>,
        /// What happened.
        change: MoverChange,
    },
}

/// Something that happened.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Happening {
    /// When.
    pub at: Wall,
    /// What, to whom.
    pub subject: Subject,
}

/// What happened in this step.
#[derive(Debug, Default)]
pub(super) struct Feed {
    on: bool,
    happened: Vec<Happening>,
}

impl Views {
    pub fn watch(&mut self, on: bool) {
        self.feed.on = on;
        if !on {
            self.feed.happened = Vec::new();
        }
    }

    pub fn take_happened(&mut self) -> std::vec::Drain<'_, Happening> {
        self.feed.happened.drain(..)
    }

    /// Something happened to a request. `mover` runs it, or ran it last in this step.
    pub fn request_changed(
        &mut self,
        cx: &Context,
        handle: Handle,
        mover: Option<&Arc<str>>,
        change: RequestChange,
    ) {
        match (change, mover) {
            (RequestChange::Admitted, _) => log_admitted(cx, handle),
            (RequestChange::Sent, Some(mover)) => log_sent(cx, handle, mover),
            _ => {}
        }

        if !self.feed.on {
            return;
        }
        let request = cx.table.at(handle);
        let subject = Subject::Request {
            key: request.key(),
            action: request.kind.action(),
            archive_id: cx.table.archive_id(handle),
            mover: mover.cloned(),
            change,
        };
        self.feed.happened.push(Happening { at: cx.now.wall, subject });
    }

    /// Something happened to a mover.
    pub fn mover_changed(&mut self, cx: &Context, id: &str, change: MoverChange) {
        if self.feed.on {
            let subject = Subject::Mover { id: id.into(), change };
            self.feed.happened.push(Happening { at: cx.now.wall, subject });
        }
    }
}
