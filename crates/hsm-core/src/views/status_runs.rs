//! Tracks the progress of `status` replies that are being written.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::StatusCursor;

use super::Views;
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::event::ConnId;
use crate::ids::{ClassId, Handle, MoverId, TagId};
use crate::table::{Bookmark, FileWait, HostFilter};

/// The verbosity from which a reply lists every request (`LLAPI_MSG_DEBUG` in the C coordinatool 0.4).
const LIST_REQUESTS_VERBOSITY: i64 = 6;

/// The position of an oversized request, as (time of admission, sequence number, handle).
pub(super) type OversizedKey = (u64, u64, Handle);

/// A part of a reply that remains to be written.
#[derive(Debug)]
pub(super) enum StatusStep {
    Text(&'static str),
    Header,
    /// A client, identified by its mover id and serial number.
    Client(MoverId, u64),
    /// The end of a client's object, after its batch slots.
    ClientEnd(MoverId, u64),
    Slot(MoverId, u64, usize),
    Active(MoverId, u64),
    Cancels(MoverId, u64),
    Array(&'static str),
    EndArray,
    /// The requests of a list, starting at this one. This step can only be the first of the remaining steps.
    /// While the reply is suspended, a bookmark keeps its position valid.
    List(Handle),
    Class(ClassId),
    /// The classes of a host filter, starting at this `ClassId`.
    Classes(HostFilter, Kind, ClassId),
    OversizedAt(HostFilter, Kind, Bound<OversizedKey>),
    OversizedOf(TagId, Bound<OversizedKey>),
    /// The queued requests of a tag.
    Tag(TagId),
    /// The tags of a host filter that hold no slot, starting at this bound.
    Tags(HostFilter, Bound<(u64, TagId)>),
    /// The requests that wait for their files, starting at this bound.
    WaitsForFile(Kind, Bound<FileWait>),
    AwaitingClaim(Kind),
    Checks(Kind, Bound<Handle>),
    /// The requests that wait for the limit of a hint or a user, starting at this bound.
    Limited(Kind, Bound<Handle>),
    /// The requests that their MDT may have forgotten, starting at this bound.
    Investigated(Kind, Bound<Handle>),
    BoundToLostMover(Kind),
}

/// A `status` reply in progress.
#[derive(Debug)]
pub(crate) struct StatusRun {
    pub(super) verbose: bool,
    /// Requests that entered their list after this sequence number are omitted.
    pub(super) started_at: u64,
    pub(super) steps: VecDeque<StatusStep>,
    /// Whether the next entry is the first of the current JSON array.
    pub(super) is_first_in_array: bool,
    /// The position at which to resume, if the reply is suspended inside a list.
    bookmark: Option<Bookmark>,
}

/// All `status` replies in progress.
#[derive(Debug, Default)]
pub(crate) struct StatusRuns {
    runs: BTreeMap<u64, StatusRun>,
    next: u64,
}

impl Views {
    pub(crate) fn start_status(&mut self, cx: &Context, conn: ConnId, verbose: i64, effects: &mut Effects) {
        self.status.next += 1;
        let number = self.status.next;
        let run = StatusRun {
            verbose: verbose >= LIST_REQUESTS_VERBOSITY,
            started_at: cx.table.sequence(),
            steps: VecDeque::from([StatusStep::Header]),
            is_first_in_array: true,
            bookmark: None,
        };
        self.status.runs.insert(number, run);
        effects.visible.push(Effect::Status { conn, cursor: StatusCursor(number) });
    }

    /// Removes a suspended reply from the table and returns it, so that it can be continued.
    pub(crate) fn resume_status(&mut self, cx: &mut Context, cursor: StatusCursor) -> Option<StatusRun> {
        let mut run = self.status.runs.remove(&cursor.0)?;
        if let Some(bookmark) = run.bookmark.take() {
            // The request may have left the list while the reply was suspended. The bookmark has moved on in
            // that case.
            run.steps[0] = StatusStep::List(cx.table.resume(bookmark));
        }
        Some(run)
    }

    /// Returns `true` if the reply is complete. Otherwise, keeps the reply for its next chunk and returns
    /// `false`.
    pub(crate) fn suspend_status(
        &mut self,
        cx: &mut Context,
        cursor: StatusCursor,
        mut run: StatusRun,
    ) -> bool {
        match run.steps.front() {
            None => return true,
            Some(&StatusStep::List(at)) => run.bookmark = Some(cx.table.bookmark(at)),
            Some(_) => {}
        }
        self.status.runs.insert(cursor.0, run);
        false
    }
}
