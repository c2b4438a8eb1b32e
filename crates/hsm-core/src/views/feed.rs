//! The feed of request and mover events. Events are collected only while a client is subscribed.
//!
//! The feed does not affect scheduling and keeps no history: the shell drains it after each step.

use std::collections::BTreeSet;
use std::sync::Arc;

use coordinatool_base::time::Wall;
use coordinatool_hsm_protocol::action::{Action, RequestKey};

use super::Views;
use super::request_log::{log_admitted, log_sent};
use crate::context::Context;
pub use crate::dispatch::movers::MoverChange;
use crate::ids::Handle;
use crate::outcome::Outcome;

/// Bounds the memory for the ids of movers, which peers choose.
const MAX_SEEN_MOVERS: usize = 65_536;

/// A change in the state of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RequestChange {
    /// The request arrived. It is now waiting, in a queue or outside the queues.
    Admitted,
    /// The request was dispatched to a mover.
    Sent,
    /// A mover reported that it was already running the request.
    Claimed,
    /// The request was taken from a mover and requeued.
    Requeued,
    /// The request completed.
    Ended {
        /// How the request completed.
        outcome: Outcome,
        /// 0 or a positive errno.
        status: i32,
    },
}

/// The request or mover that changed, and the change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A request.
    Request {
        /// The request's cookie and FID.
        key: RequestKey,
        /// The HSM action.
        action: Action,
        /// Archive id.
        archive_id: u32,
        /// The mover that runs the request, or that ran it until this step.
        mover: Option<Arc<str>>,
        /// The change.
        change: RequestChange,
    },
    /// A mover.
    Mover {
        /// The mover's id.
        id: Arc<str>,
        /// The change.
        change: MoverChange,
    },
}

/// An entry of the event feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FeedEvent {
    /// The time of the change.
    pub at: Wall,
    /// The request or mover that changed.
    pub subject: Subject,
}

/// The events of the current step.
#[derive(Debug, Default)]
pub(super) struct Feed {
    has_subscribers: bool,
    events: Vec<FeedEvent>,
    /// The movers that any event was about, also without subscribers.
    seen_movers: BTreeSet<Box<str>>,
}

impl Views {
    pub(crate) fn seen_movers(&self) -> impl Iterator<Item = &str> {
        self.feed.seen_movers.iter().map(|id| &**id)
    }

    pub(crate) fn watch(&mut self, on: bool) {
        self.feed.has_subscribers = on;
        if !on {
            self.feed.events = Vec::new();
        }
    }

    pub(crate) fn take_happened(&mut self) -> std::vec::Drain<'_, FeedEvent> {
        self.feed.events.drain(..)
    }

    /// Logs and publishes a change of a request that no mover is involved in.
    pub(crate) fn announce_request(&mut self, cx: &Context, handle: Handle, change: RequestChange) {
        self.request_changed(cx, handle, None, change);
    }

    /// Logs a change of a request and adds it to the feed. `mover` runs the request, or ran it until this
    /// step.
    ///
    /// The feed gets the change only while a client is subscribed.
    pub(crate) fn request_changed(
        &mut self,
        cx: &Context,
        handle: Handle,
        mover: Option<&Arc<str>>,
        change: RequestChange,
    ) {
        // The log has a line for a request's admission, dispatch and completion. The caller logs the
        // completion, because it has details that the feed lacks.
        match (change, mover) {
            (RequestChange::Admitted, _) => log_admitted(cx, handle),
            (RequestChange::Sent, Some(mover)) => log_sent(cx, handle, mover),
            _ => {}
        }

        if !self.feed.has_subscribers {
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
        self.feed.events.push(FeedEvent { at: cx.now.wall, subject });
    }

    /// Adds a change of a mover to the feed.
    pub(crate) fn mover_changed(&mut self, cx: &Context, id: &str, change: MoverChange) {
        if self.feed.seen_movers.len() < MAX_SEEN_MOVERS && !self.feed.seen_movers.contains(id) {
            self.feed.seen_movers.insert(id.into());
        }

        if self.feed.has_subscribers {
            let subject = Subject::Mover { id: id.into(), change };
            self.feed.events.push(FeedEvent { at: cx.now.wall, subject });
        }
    }
}
