//! Whether the MDTs still know our copytool.
//!
//! An MDT whose coordinator is stopped (`hsm_control=shutdown`) forgets its copytools and says nothing (Lustre
//! mdt_coordinator.c `mdt_hsm_cdt_cleanup`), and neither does one that another copytool of the same mount has left. Nothing
//! comes from it any more, and nobody can ask it whether it knows us. So we register anew:
//! - when a coordinator runs again that did not,
//! - when an MDT has forgotten requests, since it may have forgotten us as well,
//! - when nothing has come for a while.
//!
//! Only while all coordinators run: an MDT that refuses a registration undoes those at the others (lmv_obd.c
//! `lmv_hsm_ct_register`).

use std::collections::{BTreeMap, VecDeque};
use std::ffi::OsStr;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::{Duration, Instant};

use lustreapi_sys::Fid;
use rustix::fs::{Dir, FileType, Mode, OFlags};

use super::kuc::Control;
use super::link::CurrentMount;
use super::mount::Mount;
use super::sys;

/// How often the MDTs are asked.
const EVERY: Duration = Duration::from_secs(10);
/// How long nothing has to come.
const QUIET: Duration = Duration::from_secs(300);
/// From one registration to the next because of requests that were forgotten.
const PAUSE: Duration = Duration::from_secs(60);
/// Directories that are looked at to find one on each MDT, and how long after that the next look comes.
const MOST_DIRECTORIES: usize = 1000;
const LOOK_AGAIN: Duration = Duration::from_secs(3600);

/// Asks until it is dropped.
#[derive(Debug)]
pub(super) struct Watch(#[expect(dead_code, reason = "its end is the message")] Sender<()>);

impl Watch {
    pub(super) fn start(mount: CurrentMount, control: Arc<Control>) -> io::Result<Self> {
        let (watch, dropped) = channel();
        let run = move || {
            let mut rule = Rule::default();
            let mut places = Places::default();
            let start = Instant::now();
            while dropped.recv_timeout(EVERY) == Err(RecvTimeoutError::Timeout) {
                if !control.is_registered() {
                    continue;
                }
                let (stopped, all) = places.ask(&mount.get());
                let forgot = mount.take_doubt();
                let seen = Seen { stopped, all, forgot, quiet: control.quiet() };
                if rule.is_to_register(start.elapsed(), seen) {
                    control.renew();
                }
            }
        };
        std::thread::Builder::new().name("mdt-watch".into()).spawn(run)?;
        Ok(Self(watch))
    }
}

/// What is known at a moment.
#[derive(Debug, Default)]
struct Seen {
    /// MDTs whose coordinator is stopped.
    stopped: Vec<u32>,
    /// Whether all MDTs were asked.
    all: bool,
    /// Whether one has forgotten requests.
    forgot: bool,
    /// For how long nothing has come.
    quiet: Duration,
}

/// When to register anew.
#[derive(Debug, Default)]
struct Rule {
    stopped: Vec<u32>,
    forgot: bool,
    /// When that was last done.
    last: Duration,
}

impl Rule {
    fn is_to_register(&mut self, now: Duration, seen: Seen) -> bool {
        self.forgot |= seen.forgot;
        for mdt in seen.stopped.iter().filter(|mdt| !self.stopped.contains(mdt)) {
            tracing::warn!(
                "the HSM coordinator of MDT {mdt} is stopped: nothing comes from it until hsm_control is set to enabled"
            );
        }
        if !seen.stopped.is_empty() {
            self.stopped = seen.stopped;
            return false;
        }
        let since = now.saturating_sub(self.last);
        if !self.stopped.is_empty() {
            tracing::warn!(
                "the HSM coordinators of all MDTs run again: registering anew, since they forget who was"
            );
        } else if !seen.all {
            return false;
        } else if self.forgot && since >= PAUSE {
            tracing::info!(
                "an MDT has forgotten requests: registering anew, in case that it has forgotten us"
            );
        } else if seen.quiet >= QUIET && since >= QUIET {
            tracing::debug!("nothing has come for a while: registering anew");
        } else {
            return false;
        }
        *self = Self { last: now, ..Self::default() };
        true
    }
}

/// A directory on each MDT, by the MDT's index.
#[derive(Debug, Default)]
struct Places {
    of: BTreeMap<u32, Fid>,
    mdts: usize,
    looked: Option<Instant>,
}

impl Places {
    /// Asks all MDTs. Returns those whose coordinator is stopped, and whether that is all that there is to know. Waits for
    /// an MDT that is away.
    fn ask(&mut self, mount: &Mount) -> (Vec<u32>, bool) {
        if self.of.len() < self.mdts.max(1) && self.looked.is_none_or(|at| at.elapsed() >= LOOK_AGAIN) {
            self.looked = Some(Instant::now());
            if let Err(error) = self.look(mount) {
                tracing::debug!("cannot find a directory on each MDT: {error}");
            }
        }
        let stopped = self.of.iter().filter(|(_, fid)| is_stopped(mount, **fid)).map(|(mdt, _)| *mdt);
        (stopped.collect(), self.mdts > 0 && self.of.len() >= self.mdts)
    }

    /// Looks at directories, those near the root first.
    fn look(&mut self, mount: &Mount) -> io::Result<()> {
        self.mdts = sys::mdt_count(mount.root())? as usize;
        let mut left = MOST_DIRECTORIES;
        let mut next: VecDeque<PathBuf> = [PathBuf::from(".")].into();
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        while let Some(path) = next.pop_front() {
            // It may be gone by now.
            let Ok(directory) = rustix::fs::openat(mount.root(), &path, flags, Mode::empty()) else {
                continue;
            };
            if let Ok(fid) = sys::fid_of(directory.as_fd())
                && let Ok(mdt) = sys::mdt_index(mount.root(), fid)
            {
                self.of.entry(mdt).or_insert(fid);
            }
            if self.of.len() >= self.mdts {
                break;
            }
            for entry in Dir::read_from(&directory)? {
                let entry = entry?;
                let name = entry.file_name();
                if entry.file_type() != FileType::Directory || name.to_bytes().starts_with(b".") || left == 0
                {
                    continue;
                }
                left -= 1;
                next.push_back(path.join(OsStr::from_bytes(name.to_bytes())));
            }
        }
        Ok(())
    }
}

/// Asks for the restore of a directory, for which there is never anything to be done: success, without a trace in any log,
/// or EAGAIN if the coordinator does not run (Lustre mdt_hsm_cdt_client.c `mdt_hsm_add_actions`, `hsm_action_is_needed`).
fn is_stopped(mount: &Mount, directory: Fid) -> bool {
    mount.restore(directory, b"").is_err_and(|error| error.raw_os_error() == Some(libc::EAGAIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_to_register_anew() {
        let all = || Seen { all: true, ..Seen::default() };
        let stopped = |mdts: &[u32]| Seen { stopped: mdts.to_vec(), ..all() };
        let forgot = || Seen { forgot: true, ..all() };
        let quiet = |seconds| Seen { quiet: Duration::from_secs(seconds), ..all() };
        let mut rule = Rule::default();
        for (now, seen, expected) in [
            (10, all(), false),
            // Not before the last one runs again, whatever else there is.
            (20, stopped(&[0, 1]), false),
            (400, Seen { forgot: true, quiet: QUIET, ..stopped(&[1]) }, false),
            (410, all(), true),
            (420, all(), false),
            // Once a minute at most, and later if it was too early.
            (430, forgot(), false),
            (470, all(), true),
            (480, all(), false),
            (700, quiet(299), false),
            (760, quiet(359), false),
            (770, quiet(300), true),
            (780, quiet(310), false),
            (1070, quiet(600), true),
            // An MDT that nobody asked may be stopped.
            (2000, Seen { all: false, forgot: true, ..quiet(900) }, false),
            (2010, quiet(910), true),
        ] {
            assert_eq!(rule.is_to_register(Duration::from_secs(now), seen), expected, "at {now}");
        }
    }
}
