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

use serde::{Deserialize, Serialize};

use crate::hsm::Coordinator;
use crate::hsm::cancel::{ECANCELED, ENOENT, ENOSYS};
use crate::hsm::effect::{Effects, StoreOp};
use crate::hsm::mdt::retries::Target;
use crate::hsm::table::index::NIL;
use crate::hsm::table::requests::{Handle, Kind};
use crate::hsm::time::{Mono, Wall};
use crate::hsm::timers::Timer;

/// EROFS, ENOSPC, EDQUOT: whatever the file is.
const FULL: [i32; 3] = [30, 28, 122];
/// EPERM, ENOENT, ENXIO, EACCES, ENODEV, ENOTCONN, ESTALE: of one file it may be the file's matter.
const PERHAPS: [i32; 7] = [1, ENOENT, 6, 13, 19, 107, 116];
/// So many of these in a row are the archive's matter.
const ENOUGH: usize = 3;
/// The file changed while it was archived.
const EBUSY: i32 = 16;
/// Pauses grow up to this, unless `archive_pause_ms` is longer.
const LONGEST: Duration = Duration::from_secs(3600);
/// When several movers have failed, the one that has not tried for longest may go first for this time.
const TURN: Duration = Duration::from_secs(10);
/// After a restart movers have so much time to come before somebody is let try.
const COMING_BACK: Duration = Duration::from_secs(60);
const NOTE: &str = "paused/";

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

/// What the error of a mover says of the archive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::hsm) enum Blame {
    /// Nothing.
    No,
    /// It may be what failed.
    Perhaps,
    /// It has failed, not the request.
    Yes,
}

/// A mover that cannot write.
#[derive(Debug, Default)]
struct Failed {
    /// When it was let try last (sequence number).
    tried: u64,
    /// It may try one request.
    may: bool,
}

#[derive(Debug)]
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
struct Note {
    version: u32,
    errno: i32,
    since: i64,
    until: i64,
    times: u32,
    movers: Vec<String>,
}

/// All archives to which somebody cannot write.
#[derive(Debug, Default)]
pub(in crate::hsm) struct Pauses {
    of: BTreeMap<u32, Pause>,
    /// What failed in a row on a mover and may be an archive's matter.
    suspects: BTreeMap<(Box<str>, u32), Vec<Target>>,
    /// Those to be noted in the store.
    changed: BTreeSet<u32>,
    /// Who may write, or who is there, has changed.
    pub(in crate::hsm) review: bool,
}

impl Coordinator {
    /// A mover has ended a request that nobody cancelled. What does that say of the archive?
    pub(in crate::hsm) fn judge_archive(
        &mut self,
        mover: u32,
        handle: Handle,
        errno: i32,
        effects: &mut Effects,
    ) -> Blame {
        let quiet = self.pauses.of.is_empty() && self.pauses.suspects.is_empty();
        let request = self.requests.at(handle);
        if request.kind != Kind::Archive || self.config.archive_pause.is_zero() || (quiet && errno == 0) {
            return Blame::No;
        }
        let (archive_id, given, target) =
            (self.classes.at(request.class).key.archive_id, request.linked, self.target(handle));
        let name: Box<str> = (*self.movers.at(mover).id).into();
        let pause = self.pauses.of.get(&archive_id).filter(|pause| pause.movers.contains_key(&name));
        let (listed, later) = (pause.is_some(), pause.is_some_and(|pause| given > pause.began));
        // Another mover may have failed since this one was let try.
        let tried = later || pause.is_some_and(|pause| pause.trial == handle);
        if errno == 0 {
            self.pauses.suspects.remove(&(name, archive_id));
            if later {
                tracing::info!(archive_id, "the archive takes requests again");
                self.end_pause(archive_id);
            }
            return Blame::No;
        }
        // Whether the file is there has been looked at before, where that can be known.
        let is_gone = errno == ENOENT && (self.keepalive_interval().is_none() || self.doubts.is_full());
        if is_gone || [ECANCELED, EBUSY, ENOSYS].contains(&errno) {
            return Blame::No;
        }
        if tried && let Some(pause) = self.pauses.of.get_mut(&archive_id) {
            pause.times = pause.times.saturating_add(1);
            pause.trial = NIL;
            pause.errno = errno;
            pause.close(self.now.mono, self.config.archive_pause);
            self.pause_changed(archive_id);
        }
        match (FULL.contains(&errno), PERHAPS.contains(&errno)) {
            (false, false) => return Blame::No,
            _ if listed => return Blame::Yes,
            (true, _) => {}
            (false, true) => {
                let suspects = self.pauses.suspects.entry((name.clone(), archive_id)).or_default();
                suspects.push(target);
                if suspects.len() < ENOUGH {
                    return Blame::Perhaps;
                }
            }
        }
        let failed = self.pauses.suspects.remove(&(name.clone(), archive_id)).unwrap_or_default();
        self.revive_letters(&failed, effects);
        self.begin_pause(archive_id, name, errno);
        Blame::Yes
    }

    fn begin_pause(&mut self, archive_id: u32, mover: Box<str>, errno: i32) {
        tracing::error!(
            archive_id, mover = %mover, errno,
            "the mover cannot write to this archive: it gets one request at a time, after a while"
        );
        let (began, now) = (self.sequence(), self.now);
        let new = || Pause {
            errno,
            since: now.wall,
            began,
            times: 0,
            due: None,
            trial: NIL,
            movers: BTreeMap::new(),
            others: false,
        };
        let pause = self.pauses.of.entry(archive_id).or_insert_with(new);
        pause.errno = errno;
        pause.began = began;
        pause.movers.insert(mover, Failed { tried: began, may: false });
        pause.close(now.mono, self.config.archive_pause);
        self.counts.archive_pauses += 1;
        self.pause_changed(archive_id);
    }

    fn end_pause(&mut self, archive_id: u32) {
        if let Some(pause) = self.pauses.of.remove(&archive_id) {
            self.pause_changed(archive_id);
            self.wake_paused(&pause);
        }
    }

    /// An operator has an archive tried at once. Returns why not.
    pub(in crate::hsm) fn resume(&mut self, archive_id: u32) -> Result<(), String> {
        if !self.pauses.of.contains_key(&archive_id) {
            return Err(format!("archive {archive_id} is not paused"));
        }
        self.end_pause(archive_id);
        Ok(())
    }

    fn pause_changed(&mut self, archive_id: u32) {
        self.pauses.changed.insert(archive_id);
        self.pauses.review = true;
        match self.pauses.of.values().filter_map(|pause| pause.due).min() {
            Some(at) => self.timers.set(Timer::Archives, at),
            None => self.timers.clear(Timer::Archives),
        }
    }

    /// Movers that have failed are put where they belong, and get what they may.
    fn wake_paused(&mut self, pause: &Pause) {
        for mover in self.movers.connected.values().copied().collect::<Vec<_>>() {
            if pause.movers.contains_key(&*self.movers.at(mover).id) {
                self.replace_mover(mover);
            }
        }
    }

    /// Looks at who can write, after that may have changed. Returns whether it may have.
    pub(in crate::hsm) fn review_pauses(&mut self) -> bool {
        if !std::mem::take(&mut self.pauses.review) || self.pauses.of.is_empty() {
            return false;
        }
        let pauses = std::mem::take(&mut self.pauses.of);
        let writes = |mover: u32, archive_id: u32, pause: &Pause| {
            let entry = self.movers.at(mover);
            entry.is_mover
                && !pause.movers.contains_key(&*entry.id)
                && self.serves_archive(mover, archive_id)
                && !self.is_barred(mover)
        };
        let others = |(&id, pause): (&u32, &Pause)| {
            self.movers.connected.values().any(|&mover| writes(mover, id, pause))
        };
        let others: Vec<bool> = pauses.iter().map(others).collect();
        self.pauses.of = pauses;
        for (pause, others) in self.pauses.of.values_mut().zip(others) {
            pause.others = others;
        }
        let failed = |mover: &u32| {
            let name = &*self.movers.at(*mover).id;
            self.pauses.of.values().any(|pause| pause.movers.contains_key(name))
        };
        for mover in self.movers.connected.values().copied().filter(failed).collect::<Vec<_>>() {
            self.replace_mover(mover);
        }
        true
    }

    /// Whether a mover gets no requests of this kind for an archive, since it could not write there.
    pub(in crate::hsm) fn is_kept_from(&self, mover: u32, kind: Kind, archive_id: u32) -> bool {
        kind == Kind::Archive
            && self.pauses.of.get(&archive_id).is_some_and(|pause| pause.keeps(&self.movers.at(mover).id))
    }

    /// Archives that a mover gets nothing for, since it could not write there.
    pub(super) fn kept_from(&self, mover: u32) -> Vec<u32> {
        let name = &*self.movers.at(mover).id;
        self.pauses.of.iter().filter(|(_, pause)| pause.keeps(name)).map(|(&id, _)| id).collect()
    }

    /// Whether no mover may be given an ARCHIVE for this archive now.
    pub(super) fn is_closed(&self, kind: Kind, archive_id: u32) -> bool {
        let closed = |pause: &Pause| !pause.others && pause.is_closed();
        kind == Kind::Archive && self.pauses.of.get(&archive_id).is_some_and(closed)
    }

    /// Whether batches for this archive should not wait for a mover: it cannot write there, and others can.
    pub(super) fn leaves_batches(&self, mover: u32, archive_id: u32) -> bool {
        self.is_kept_from(mover, Kind::Archive, archive_id)
            && self.pauses.of.get(&archive_id).is_some_and(|pause| pause.others)
    }

    /// A mover was given a request: if it could not write there before, this one decides.
    pub(super) fn try_archive(&mut self, handle: Handle, mover: u32) {
        if self.pauses.of.is_empty() || self.requests.at(handle).kind != Kind::Archive {
            return;
        }
        let archive_id = self.classes.at(self.requests.at(handle).class).key.archive_id;
        let given = self.requests.at(handle).linked;
        let (now, first) = (self.now.mono, self.config.archive_pause);
        let Some(pause) = self.pauses.of.get_mut(&archive_id) else { return };
        let Some(failed) = pause.movers.get_mut(&*self.movers.at(mover).id) else { return };
        failed.tried = given;
        pause.trial = handle;
        // A copy may take long: others are tried meanwhile.
        pause.close(now, first);
        self.pause_changed(archive_id);
    }

    /// A request has left its mover. If it was to show whether the archive takes anything, another one is.
    pub(in crate::hsm) fn abort_try(&mut self, handle: Handle) {
        let tried = self.pauses.of.iter_mut().find(|(_, pause)| pause.trial == handle);
        if let Some((&archive_id, pause)) = tried {
            pause.trial = NIL;
            pause.open();
            self.pause_changed(archive_id);
        }
    }

    /// A mover has come: what kept it from writing may have been mended.
    pub(in crate::hsm) fn may_write_again(&mut self, mover: u32) {
        let name = &*self.movers.at(mover).id;
        for pause in self.pauses.of.values_mut() {
            if let Some(failed) = pause.movers.get_mut(name) {
                failed.may = true;
            }
        }
        self.pauses.review = true;
    }

    /// A mover is forgotten.
    pub(in crate::hsm) fn forget_suspect(&mut self, name: &str) {
        self.pauses.suspects.retain(|(mover, _), _| **mover != *name);
    }

    /// Pauses whose time has come.
    pub(in crate::hsm) fn pauses_due(&mut self) {
        let now = self.now.mono;
        let here: BTreeSet<&str> =
            self.movers.connected.values().map(|&mover| &*self.movers.at(mover).id).collect();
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

    /// Archives to which movers cannot write.
    pub fn paused_archives(&self) -> Vec<PausedArchive> {
        let view = |(&archive_id, pause): (&u32, &Pause)| PausedArchive {
            archive_id,
            errno: pause.errno,
            since: pause.since,
            until: pause.due.filter(|_| pause.is_closed()).map(|at| self.wall(at)),
            movers: pause.movers.keys().map(ToString::to_string).collect(),
            whole: !pause.others,
        };
        self.pauses.of.iter().map(view).collect()
    }

    /// Notes what has become of pauses in this step.
    pub(in crate::hsm) fn note_pauses(&mut self, effects: &mut Effects) {
        for archive_id in std::mem::take(&mut self.pauses.changed) {
            let note = |pause: &Pause| Note {
                version: 1,
                errno: pause.errno,
                since: pause.since.0,
                until: pause.due.map_or(self.now.wall, |at| self.wall(at)).0,
                times: pause.times,
                movers: pause.movers.keys().map(ToString::to_string).collect(),
            };
            // Plain members of plain types: this cannot fail.
            let value = self.pauses.of.get(&archive_id);
            let value = value.map(|pause| serde_json::to_string(&note(pause)).unwrap_or_default());
            effects.store.push(StoreOp::Note { name: format!("{NOTE}{archive_id}"), value });
        }
    }

    /// A note of an earlier run. Returns whether it was about a paused archive.
    pub(in crate::hsm) fn recovered_pause(&mut self, name: &str, value: &str) -> bool {
        let Some(archive_id) = name.strip_prefix(NOTE).and_then(|id| id.parse().ok()) else {
            return false;
        };
        let note = match serde_json::from_str::<Note>(value) {
            Ok(note) if note.version == 1 => note,
            _ => {
                tracing::error!(name, value, "cannot read a note on a paused archive");
                return true;
            }
        };
        if self.config.archive_pause.is_zero() {
            self.pauses.changed.insert(archive_id);
            return true;
        }
        tracing::warn!(archive_id, errno = note.errno, "this archive is paused since before the restart");
        let left = u64::try_from(note.until.saturating_sub(self.now.wall.0)).unwrap_or(0);
        let longest = LONGEST.max(self.config.archive_pause).max(COMING_BACK);
        let left = Duration::from_nanos(left).clamp(COMING_BACK, longest);
        let pause = Pause {
            errno: note.errno,
            since: Wall(note.since),
            began: 0,
            times: note.times,
            due: Some(self.now.mono + left),
            trial: NIL,
            movers: note.movers.into_iter().map(|mover| (mover.into(), Failed::default())).collect(),
            others: false,
        };
        self.pauses.of.insert(archive_id, pause);
        self.pause_changed(archive_id);
        true
    }
}
