//! Answers to `status` that are being read: where each one stands.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use coordinatool_hsm_protocol::action::Kind;
use coordinatool_hsm_protocol::message::StatusCursor;

use super::Views;
use crate::context::Context;
use crate::effect::{Effect, Effects};
use crate::event::ConnId;
use crate::ids::{ClassId, Handle, MoverId, TagId};
use crate::table::{Bookmark, FileWait, Place};

/// From this level on every request is shown (C 0.4: `LLAPI_MSG_DEBUG`).
const EVERY_REQUEST: i64 = 6;

/// What is still to be written.
#[derive(Debug)]
pub(super) enum Step {
    Text(&'static str),
    Header,
    /// A client: mover and serial.
    Client(MoverId, u64),
    /// The batch slots and what follows them.
    ClientEnd(MoverId, u64),
    Slot(MoverId, u64, usize),
    Active(MoverId, u64),
    Cancels(MoverId, u64),
    Array(&'static str),
    EndArray,
    /// The requests of a list, from this one on. Only ever the next step, where a bookmark can follow it.
    List(Handle),
    Class(ClassId),
    /// The classes of a place, from this one on.
    Classes(Place, Kind, ClassId),
    OversizedAt(Place, Kind, Bound<(u64, u64, Handle)>),
    OversizedOf(TagId, Bound<(u64, u64, Handle)>),
    /// What is queued for a tag.
    Tag(TagId),
    /// Tags of a place without a slot, after this one.
    Tags(Place, Bound<(u64, TagId)>),
    /// What waits for its file, after this one.
    WaitsForFile(Kind, Bound<FileWait>),
    Settling(Kind),
    Checks(Kind, Bound<Handle>),
    Bound(Kind),
}

/// An answer in the making.
#[derive(Debug)]
pub(crate) struct StatusRun {
    pub(super) verbose: bool,
    /// What came into its list later is not shown.
    pub(super) up_to: u64,
    pub(super) steps: VecDeque<Step>,
    /// Whether the next entry of the present array is its first.
    pub(super) first: bool,
    /// The request at which the list on top goes on, if the answer rests inside a list.
    bookmark: Option<Bookmark>,
}

/// All answers in the making.
#[derive(Debug, Default)]
pub struct StatusRuns {
    runs: BTreeMap<u64, StatusRun>,
    next: u64,
}

impl Views {
    pub fn start_status(&mut self, cx: &Context, conn: ConnId, verbose: i64, effects: &mut Effects) {
        self.status.next += 1;
        let number = self.status.next;
        let run = StatusRun {
            verbose: verbose >= EVERY_REQUEST,
            up_to: cx.table.sequence(),
            steps: VecDeque::from([Step::Header]),
            first: true,
            bookmark: None,
        };
        self.status.runs.insert(number, run);
        effects.visible.push(Effect::Status { conn, cursor: StatusCursor(number) });
    }

    /// Takes an answer out to go on with it.
    pub fn resume_status(&mut self, cx: &mut Context, cursor: StatusCursor) -> Option<StatusRun> {
        let mut run = self.status.runs.remove(&cursor.0)?;
        if let Some(bookmark) = run.bookmark.take() {
            // While the answer rested the request may have left; the bookmark knows.
            run.steps[0] = Step::List(cx.table.resume(bookmark));
        }
        Some(run)
    }

    /// Keeps an answer for its next part. Returns whether it is complete instead.
    pub fn suspend_status(&mut self, cx: &mut Context, cursor: StatusCursor, mut run: StatusRun) -> bool {
        match run.steps.front() {
            None => return true,
            Some(&Step::List(at)) => run.bookmark = Some(cx.table.bookmark(at)),
            Some(_) => {}
        }
        self.status.runs.insert(cursor.0, run);
        false
    }
}
