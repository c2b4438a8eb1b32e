//! Archives that take nothing: full, read-only, not mounted, or without an account.
//!
//! A copytool that cannot write there ends every request with an error, and a long queue would have failed in seconds. So a
//! mover that fails for the archive's sake gets no more ARCHIVEs for it, but one at a time, after pauses that grow. Others that
//! can write go on: then it is a matter of that mover, whose mount may be missing. When nobody can, the archive is paused as a
//! whole. What has failed is asked for again; restores and removes are given out as ever.
//!
//! What errors mean: `lhsmtool_posix` ends an ARCHIVE with the errno of the first `open`, `write` or `fsync` that fails
//! (lhsmtool_posix.c `ct_archive`); phobos says ENOSPC when it finds no medium with room (lrs_sched.c `dev_select_media`), ENODEV
//! and ENXIO when no drive works, and ENOTCONN when its daemon or its database is away (comm.c, dss.c).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::time::{Mono, Wall};
use coordinatool_hsm_protocol::action::{Kind, Target};
use coordinatool_hsm_protocol::errno::{EBUSY, ECANCELED, ENOENT, ENOSYS};
use serde::{Deserialize, Serialize};

use super::MoverTimer;
use super::{Movers, MoversView};
use crate::context::Context;
use crate::dispatch::Dispatch;
use crate::dispatch::capacity::AvailableMovers;
use crate::effect::Effects;
use crate::ids::{Handle, MoverId};
use crate::operator::OrderError;
use crate::outcome::Blame;

/// EROFS, ENOSPC, EDQUOT: whatever the file is.
const FULL: [i32; 3] = [30, 28, 122];
/// EPERM, ENOENT, ENXIO, EACCES, ENODEV, ENOTCONN, ESTALE: of one file it may be the file's matter.
const PERHAPS: [i32; 7] = [1, ENOENT, 6, 13, 19, 107, 116];
/// So many of these in a row are the archive's matter.
const ENOUGH: usize = 3;
/// Pauses grow up to this, unless `archive_pause_ms` is longer.
const LONGEST: Duration = Duration::from_secs(3600);
/// When several movers have failed, the one that has not tried for longest may go first for this time.
const TURN: Duration = Duration::from_secs(10);
/// After a restart movers have so much time to come before somebody is let try.
const COMING_BACK: Duration = Duration::from_secs(60);
const RECORD: &str = "paused/";

/// An archive to which movers cannot write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PausedArchive {
    /// Which.
    pub archive_id: u32,
    /// The last error: a positive errno.
    pub errno: i32,
    /// Since when.
    pub since: Wall,
    /// When a request is tried again; `None` when the next one that comes is.
    pub until: Option<Wall>,
    /// Movers that cannot write to it.
    pub movers: Vec<String>,
    /// Nobody can: nothing is archived there.
    pub whole: bool,
}

/// A mover that cannot write.
#[derive(Debug, Default)]
struct Failed {
    /// When it was let try last (sequence number).
    tried: u64,
    /// It may try one request.
    may: bool,
}

#[derive(Debug, Default)]
struct Pause {
    errno: i32,
    since: Wall,
    /// Requests that were given out later than this were given to try the archive.
    began: u64,
    /// Tries that failed.
    times: u32,
    /// When somebody is let try; `None` while everybody may.
    due: Option<Mono>,
    /// The request that is being tried.
    trial: Handle,
    movers: BTreeMap<Box<str>, Failed>,
    /// Whether anybody else can write.
    others: bool,
}

impl Pause {
    fn keeps(&self, mover: &str) -> bool {
        self.movers.get(mover).is_some_and(|failed| !failed.may)
    }

    fn is_closed(&self) -> bool {
        self.movers.values().all(|failed| !failed.may)
    }

    /// Nobody who has failed gets anything for a while.
    fn close(&mut self, now: Mono, first: Duration) {
        let time = first.saturating_mul(1 << self.times.min(20)).min(LONGEST.max(first));
        self.due = Some(now + time);
        self.movers.values_mut().for_each(|failed| failed.may = false);
    }

    /// Whoever asks first may try one request.
    fn open(&mut self) {
        self.due = None;
        self.movers.values_mut().for_each(|failed| failed.may = true);
    }

    /// The time has come: the mover that has not tried for longest may try, the others a little later.
    fn open_in_turn(&mut self, now: Mono) {
        let only = self.movers.len() == 1;
        match self.movers.values_mut().min_by_key(|failed| failed.tried).filter(|_| !only) {
            Some(first) if !first.may => {
                first.may = true;
                self.due = Some(now + TURN);
            }
            _ => self.open(),
        }
    }
}

/// A pause in the store.
#[derive(Serialize, Deserialize)]
struct Record {
    version: u32,
    errno: i32,
    since: i64,
    until: i64,
    times: u32,
    movers: Vec<String>,
}

/// All archives to which somebody cannot write.
#[derive(Debug, Default)]
pub struct Pauses {
    of: BTreeMap<u32, Pause>,
    /// What failed in a row on a mover and may be an archive's matter.
    suspects: BTreeMap<(Box<str>, u32), Vec<Target>>,
    /// Those to be recorded in the store.
    changed: BTreeSet<u32>,
    /// Who may write, or who is there, has changed.
    pub review: bool,
}

/// What the end of a request has shown of its archive.
pub enum ArchiveHealth {
    /// Nothing new.
    Unchanged(Blame),
    /// The mover cannot write there: these requests failed for that as well.
    Failed(Vec<Target>),
    /// It takes requests again, also from these movers.
    Back(Vec<MoverId>),
}

impl Movers {
    /// A mover has ended a request that nobody cancelled. What does that say of the archive?
    pub fn judge_archive(&mut self, cx: &mut Context, handle: Handle, errno: i32) -> ArchiveHealth {
        let quiet = self.pauses.of.is_empty() && self.pauses.suspects.is_empty();
        let request = cx.table.at(handle);
        if request.kind != Kind::Archive || cx.config.archive_pause.is_zero() || (quiet && errno == 0) {
            return ArchiveHealth::Unchanged(Blame::No);
        }
        let archive_id = cx.table.archive_id(handle);
        let given = request.linked;
        let target = cx.table.target(handle);
        let name: Box<str> = (*self.entries.at(request.owner).id).into();
        let pause = self.pauses.of.get(&archive_id).filter(|pause| pause.movers.contains_key(&name));
        let listed = pause.is_some();
        let later = pause.is_some_and(|pause| given > pause.began);
        // Another mover may have failed since this one was let try.
        let tried = later || pause.is_some_and(|pause| pause.trial == handle);
        if errno == 0 {
            self.pauses.suspects.remove(&(name, archive_id));
            if later {
                tracing::info!(archive_id, "the archive takes requests again");
                return ArchiveHealth::Back(self.end_pause(archive_id));
            }
            return ArchiveHealth::Unchanged(Blame::No);
        }
        // EBUSY: the file changed while it was archived.
        if [ECANCELED, EBUSY, ENOSYS].contains(&errno) {
            return ArchiveHealth::Unchanged(Blame::No);
        }
        if tried && let Some(pause) = self.pauses.of.get_mut(&archive_id) {
            pause.times = pause.times.saturating_add(1);
            pause.trial = Handle::NONE;
            pause.errno = errno;
            pause.close(cx.now.mono, cx.config.archive_pause);
            self.pause_changed(archive_id);
        }
        match (FULL.contains(&errno), PERHAPS.contains(&errno)) {
            (false, false) => return ArchiveHealth::Unchanged(Blame::No),
            _ if listed => return ArchiveHealth::Unchanged(Blame::Yes),
            (true, _) => {}
            (false, true) => {
                let suspects = self.pauses.suspects.entry((name.clone(), archive_id)).or_default();
                suspects.push(target);
                if suspects.len() < ENOUGH {
                    return ArchiveHealth::Unchanged(Blame::Perhaps);
                }
            }
        }
        let failed = self.pauses.suspects.remove(&(name.clone(), archive_id)).unwrap_or_default();
        self.begin_pause(cx, archive_id, name, errno);
        ArchiveHealth::Failed(failed)
    }

    fn begin_pause(&mut self, cx: &mut Context, archive_id: u32, mover: Box<str>, errno: i32) {
        tracing::error!(
            archive_id, mover = %mover, errno,
            "the mover cannot write to this archive: it gets one request at a time, after a while"
        );
        let began = cx.table.sequence();
        let now = cx.now;
        let new = || Pause { since: now.wall, trial: Handle::NONE, ..Pause::default() };
        let pause = self.pauses.of.entry(archive_id).or_insert_with(new);
        pause.errno = errno;
        pause.began = began;
        pause.movers.insert(mover, Failed { tried: began, may: false });
        pause.close(now.mono, cx.config.archive_pause);
        cx.counts.archive_pauses += 1;
        self.pause_changed(archive_id);
    }

    /// Returns the connected movers that it was about.
    fn end_pause(&mut self, archive_id: u32) -> Vec<MoverId> {
        let Some(pause) = self.pauses.of.remove(&archive_id) else { return Vec::new() };
        self.pause_changed(archive_id);
        self.connected_movers()
            .filter(|&mover| pause.movers.contains_key(&*self.entries.at(mover).id))
            .collect()
    }

    fn pause_changed(&mut self, archive_id: u32) {
        self.pauses.changed.insert(archive_id);
        self.pauses.review = true;
        self.timers.arm(MoverTimer::Archives, self.pauses.of.values().filter_map(|pause| pause.due).min());
    }

    /// Looks at who can write, if that may have changed. Returns the connected movers that have failed.
    pub(in crate::dispatch) fn review_pauses(&mut self, available: &AvailableMovers) -> Option<Vec<MoverId>> {
        if !std::mem::take(&mut self.pauses.review) || self.pauses.of.is_empty() {
            return None;
        }
        let mut pauses = std::mem::take(&mut self.pauses.of);
        for (&archive_id, pause) in &mut pauses {
            pause.others = self.connected_movers().any(|mover| {
                let entry = self.entries.at(mover);
                entry.is_mover
                    && !pause.movers.contains_key(&*entry.id)
                    && available.is_served_by(entry, archive_id)
                    && !self.is_barred(mover)
            });
        }
        self.pauses.of = pauses;
        let failed = |name: &str| self.pauses.of.values().any(|pause| pause.movers.contains_key(name));
        Some(self.connected_movers().filter(|&mover| failed(&self.entries.at(mover).id)).collect())
    }

    /// Who may write, or who is there, has changed.
    pub(in crate::dispatch) fn review_pauses_later(&mut self) {
        self.pauses.review = true;
    }

    /// Whether a mover gets no requests of this kind for an archive, since it could not write there.
    pub fn is_kept_from(&self, mover: MoverId, kind: Kind, archive_id: u32) -> bool {
        kind == Kind::Archive
            && self.pauses.of.get(&archive_id).is_some_and(|pause| pause.keeps(&self.entries.at(mover).id))
    }

    /// Archives that a mover gets nothing for, since it could not write there.
    pub(in crate::dispatch) fn kept_from(&self, mover: MoverId) -> Vec<u32> {
        let name = &*self.entries.at(mover).id;
        self.pauses.of.iter().filter(|(_, pause)| pause.keeps(name)).map(|(&id, _)| id).collect()
    }

    /// Whether no mover may be given an ARCHIVE for this archive now.
    pub(in crate::dispatch) fn is_closed(&self, kind: Kind, archive_id: u32) -> bool {
        let closed = |pause: &Pause| !pause.others && pause.is_closed();
        kind == Kind::Archive && self.pauses.of.get(&archive_id).is_some_and(closed)
    }

    /// Whether batches for this archive should not wait for a mover: it cannot write there, and others can.
    pub(in crate::dispatch) fn leaves_batches(&self, mover: MoverId, archive_id: u32) -> bool {
        self.is_kept_from(mover, Kind::Archive, archive_id)
            && self.pauses.of.get(&archive_id).is_some_and(|pause| pause.others)
    }

    /// A mover was given a request: if it could not write there before, this one decides.
    pub fn try_archive(&mut self, cx: &Context, handle: Handle, mover: MoverId) {
        if self.pauses.of.is_empty() || cx.table.at(handle).kind != Kind::Archive {
            return;
        }
        let archive_id = cx.table.archive_id(handle);
        let given = cx.table.at(handle).linked;
        let now = cx.now.mono;
        let first = cx.config.archive_pause;
        let Some(pause) = self.pauses.of.get_mut(&archive_id) else { return };
        let Some(failed) = pause.movers.get_mut(&*self.entries.at(mover).id) else { return };
        failed.tried = given;
        pause.trial = handle;
        // A copy may take long: others are tried meanwhile.
        pause.close(now, first);
        self.pause_changed(archive_id);
    }

    /// A request has left its mover. If it was to show whether the archive takes anything, another one is.
    pub(super) fn abort_try(&mut self, handle: Handle) {
        let tried = self.pauses.of.iter_mut().find(|(_, pause)| pause.trial == handle);
        if let Some((&archive_id, pause)) = tried {
            pause.trial = Handle::NONE;
            pause.open();
            self.pause_changed(archive_id);
        }
    }

    /// A mover has come: what kept it from writing may have been mended.
    pub(super) fn may_write_again(&mut self, mover: MoverId) {
        let name = &*self.entries.at(mover).id;
        for pause in self.pauses.of.values_mut() {
            if let Some(failed) = pause.movers.get_mut(name) {
                failed.may = true;
            }
        }
        self.pauses.review = true;
    }

    /// A mover is forgotten.
    pub(super) fn forget_suspect(&mut self, name: &str) {
        self.pauses.suspects.retain(|(mover, _), _| **mover != *name);
    }

    /// Pauses whose time has come.
    pub(super) fn pauses_due(&mut self, cx: &Context) {
        let now = cx.now.mono;
        let here: BTreeSet<&str> =
            self.connected.values().map(|&mover| &*self.entries.at(mover).id).collect();
        let mut due = Vec::new();
        for (&archive_id, pause) in &mut self.pauses.of {
            if pause.due.is_some_and(|at| at <= now) {
                pause.movers.retain(|name, _| here.contains(&**name));
                pause.open_in_turn(now);
                due.push((archive_id, pause.movers.is_empty()));
            }
        }
        for (archive_id, is_over) in due {
            if is_over {
                tracing::info!(archive_id, "the movers that could not write to this archive are gone");
                self.end_pause(archive_id);
            } else {
                self.pause_changed(archive_id);
            }
        }
    }

    /// Records what has become of pauses in this step.
    pub(super) fn record_pauses(&mut self, cx: &Context, effects: &mut Effects) {
        // This runs for every event, and iterating over even an empty set costs a measurable time.
        if self.pauses.changed.is_empty() {
            return;
        }
        for archive_id in std::mem::take(&mut self.pauses.changed) {
            let record = |pause: &Pause| Record {
                version: 1,
                errno: pause.errno,
                since: pause.since.0,
                until: pause.due.map_or(cx.now.wall, |at| cx.now.wall_at(at)).0,
                times: pause.times,
                movers: pause.movers.keys().map(ToString::to_string).collect(),
            };
            // Plain members of plain types: this cannot fail.
            let value = self.pauses.of.get(&archive_id);
            let value = value.map(|pause| serde_json::to_string(&record(pause)).unwrap_or_default());
            effects.record(format!("{RECORD}{archive_id}"), value);
        }
    }

    /// A record of an earlier run. Returns whether it was about a paused archive.
    pub(super) fn recovered_pause(&mut self, cx: &Context, name: &str, value: &str) -> bool {
        let Some(archive_id) = name.strip_prefix(RECORD).and_then(|id| id.parse().ok()) else {
            return false;
        };
        let record = match serde_json::from_str::<Record>(value) {
            Ok(record) if record.version == 1 => record,
            _ => {
                tracing::error!(name, value, "cannot read a record on a paused archive");
                return true;
            }
        };
        if cx.config.archive_pause.is_zero() {
            self.pauses.changed.insert(archive_id);
            return true;
        }
        tracing::warn!(archive_id, errno = record.errno, "this archive is paused since before the restart");
        let left = u64::try_from(record.until.saturating_sub(cx.now.wall.0)).unwrap_or(0);
        let longest = LONGEST.max(cx.config.archive_pause).max(COMING_BACK);
        let left = Duration::from_nanos(left).clamp(COMING_BACK, longest);
        let pause = Pause {
            errno: record.errno,
            since: Wall(record.since),
            began: 0,
            times: record.times,
            due: Some(cx.now.mono + left),
            trial: Handle::NONE,
            movers: record.movers.into_iter().map(|mover| (mover.into(), Failed::default())).collect(),
            others: false,
        };
        self.pauses.of.insert(archive_id, pause);
        self.pause_changed(archive_id);
        true
    }
}

impl MoversView<'_> {
    pub fn paused_archives(&self, cx: &Context) -> Vec<PausedArchive> {
        let view = |(&archive_id, pause): (&u32, &Pause)| PausedArchive {
            archive_id,
            errno: pause.errno,
            since: pause.since,
            until: pause.due.filter(|_| pause.is_closed()).map(|at| cx.now.wall_at(at)),
            movers: pause.movers.keys().map(ToString::to_string).collect(),
            whole: !pause.others,
        };
        self.movers.pauses.of.iter().map(view).collect()
    }
}

impl Dispatch {
    /// An operator has an archive tried at once.
    pub fn resume(&mut self, cx: &mut Context, archive_id: u32) -> Result<(), OrderError> {
        if !self.movers.pauses.of.contains_key(&archive_id) {
            return Err(OrderError::NotPaused(archive_id));
        }
        let movers = self.movers.end_pause(archive_id);
        self.capacities_changed(cx, movers);
        Ok(())
    }
}
