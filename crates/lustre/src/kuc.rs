//! The registration as copytool, and the thread that reads the kernel's pipe and does nothing else.
//!
//! While the pipe is full the kernel waits with a global semaphore held, which stops every MDT; so nothing here may wait
//! for anything but the pipe itself. Calls that may take long, since they ask every MDT, are made by a thread of their own
//! while this one reads.
//!
//! To Lustre a registration belongs to the client mount (`obd_uuid`), not to whoever made it. Hence:
//! - An MDT that knows a copytool of this mount keeps its archive ids, and says that the new one is registered
//!   (mdt_hsm_cdt_agent.c `mdt_hsm_agent_register`, mdc_request.c `mdc_iocontrol`): what is there ends first.
//! - Versions after 2.17.0 end all registrations of the mount when a root is closed through which one was made
//!   (llite/file.c `ll_hsm_agent_deregister`): what was registered through a root ends before the root is closed.
//! - An MDT may have forgotten us without a word: `registration_check.rs` decides when to renew the registration.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use super::link::{CurrentMount, FromLustre, Tell};
use super::mount::{Mount, MountError};
use super::pipe::{Got, Pipe};
use super::registration_check::Watch;
use crate::mount;

/// Pauses between attempts to register.
const FIRST_BACKOFF: Duration = Duration::from_millis(50);
const LAST_BACKOFF: Duration = Duration::from_secs(10);
/// How long a start waits for the MDTs. Movers are served without them.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a registration that nobody told to end has for that.
const LAST_WORDS: Duration = Duration::from_secs(2);

const RUN: u8 = 0;
/// The registration is being ended: the end of the pipe is expected.
const LEAVE: u8 = 1;
/// No longer registered: read what is left, then end.
const DRAIN: u8 = 2;
/// Another process goes on reading: end where a frame ends.
const HAND_OVER: u8 = 3;

/// A registered copytool.
#[derive(Debug)]
pub struct Copytool {
    mount: CurrentMount,
    control: Arc<Control>,
    /// Ends with the pipe, if it was to be handed over.
    thread: Option<JoinHandle<Option<OwnedFd>>>,
    _watch: Watch,
}

/// What the thread that reads is told.
#[derive(Debug)]
pub(super) struct Control {
    state: AtomicU8,
    /// Whether there is a registration to end.
    registered: AtomicBool,
    /// Whether to register anew.
    renew: AtomicBool,
    /// When a list came last, in milliseconds since `start`.
    last_list: std::sync::atomic::AtomicU64,
    start: Instant,
    wake: OwnedFd,
}

impl Control {
    fn new() -> io::Result<Self> {
        Ok(Self {
            state: AtomicU8::new(RUN),
            registered: AtomicBool::new(false),
            renew: AtomicBool::new(false),
            last_list: 0.into(),
            start: Instant::now(),
            wake: eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?,
        })
    }

    fn enter(&self, state: u8) {
        self.state.store(state, Ordering::Release);
        self.wake();
    }

    fn wake(&self) {
        // A full counter wakes as well.
        let _ = rustix::io::write(&self.wake, &1u64.to_ne_bytes());
    }

    fn state(&self) -> u8 {
        self.state.load(Ordering::Acquire)
    }

    /// Waits for one of `pipes`, for [`Control::wake`], or for so long.
    fn wait<'a>(&'a self, pipes: impl IntoIterator<Item = BorrowedFd<'a>>, time: Option<Duration>) {
        let limit = time.and_then(|time| Timespec::try_from(time).ok());
        let mut fds = vec![PollFd::from_borrowed_fd(self.wake.as_fd(), PollFlags::IN)];
        fds.extend(pipes.into_iter().map(|pipe| PollFd::from_borrowed_fd(pipe, PollFlags::IN)));
        let _ = poll(&mut fds, limit.as_ref());
        // What is told is looked at in any case; a counter left alone would wake us for ever.
        let _ = rustix::io::read(&self.wake, &mut [0; 8]);
    }

    /// Has the registration made anew.
    pub(super) fn renew(&self) {
        self.renew.store(true, Ordering::Release);
        self.wake();
    }

    /// Whether the registration is as it should be, as far as we know.
    pub(super) fn is_registered(&self) -> bool {
        self.registered.load(Ordering::Acquire) && self.state() == RUN
    }

    /// For how long no list has come.
    pub(super) fn quiet(&self) -> Duration {
        let last = Duration::from_millis(self.last_list.load(Ordering::Relaxed));
        self.start.elapsed().saturating_sub(last)
    }

    fn note_list(&self) {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_list.store(now, Ordering::Relaxed);
    }
}

impl Copytool {
    /// Registers and starts the reader. Where an MDT does not take part yet, since it is away or its coordinator is stopped,
    /// the reader goes on trying.
    ///
    /// # Errors
    /// When the file system refuses the registration for another reason.
    pub fn start(mount: CurrentMount, archive_ids: Vec<u32>, tell: Tell) -> Result<Self, MountError> {
        Self::replace(Vec::new(), mount, archive_ids, tell)
    }

    /// The same in place of what earlier runs have left registered through these roots.
    pub fn replace(
        old: Vec<OwnedFd>,
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        tell: Tell,
    ) -> Result<Self, MountError> {
        let (said, first) = sync_channel(1);
        let copytool = Self::read(mount, archive_ids, tell, Begin::Register { old, said })?;
        match first.recv_timeout(PATIENCE) {
            Ok(registered) => registered?,
            Err(RecvTimeoutError::Timeout) => {
                tracing::warn!("an MDT does not answer: the copytool registers when it does");
            }
            Err(RecvTimeoutError::Disconnected) => {}
        }
        Ok(copytool)
    }

    /// Goes on reading for an earlier run, which left its registration, through the root of `mount`, and the pipe.
    pub fn adopt(
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        tell: Tell,
        pipe: OwnedFd,
    ) -> Result<Self, MountError> {
        tracing::info!("took over the registration of the lustre copytool");
        // An administrator who restarts the daemon expects that to repair a lost registration.
        mount.doubt();
        Self::read(mount, archive_ids, tell, Begin::GoOn(pipe))
    }

    fn read(
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        tell: Tell,
        begin: Begin,
    ) -> Result<Self, MountError> {
        let current = mount.get();
        let failed = |source: io::Error| MountError::Register { path: current.path().to_owned(), source };
        let control = Arc::new(Control::new().map_err(failed)?);
        control.registered.store(matches!(begin, Begin::GoOn(_)), Ordering::Release);
        let watch = Watch::start(mount.clone(), Arc::clone(&control)).map_err(failed)?;
        let keeper = Keeper { mount: mount.clone(), archive_ids, control: Arc::clone(&control), tell };
        let thread = std::thread::Builder::new().name("kuc".into()).spawn(move || keeper.run(begin));
        let thread = thread.map_err(failed)?;
        Ok(Self { mount, control, thread: Some(thread), _watch: watch })
    }

    /// Unregisters without losing what the kernel has written already: the reader goes on while the kernel is told, then
    /// empties the pipe. [`FromLustre::Stopped`] follows, later or never if an MDT is away.
    pub fn stop(&mut self) {
        let mount = self.mount.get();
        self.control.enter(LEAVE);
        if !self.control.registered.load(Ordering::Acquire) {
            return self.control.enter(DRAIN);
        }
        let control = Arc::clone(&self.control);
        let unregister = move || {
            if let Err(error) = mount.unregister() {
                tracing::warn!("cannot unregister the lustre copytool: {error}");
            }
            control.enter(DRAIN);
        };
        if let Err(error) = std::thread::Builder::new().name("unregister".into()).spawn(unregister) {
            tracing::warn!("cannot unregister the lustre copytool: {error}");
            self.control.enter(DRAIN);
        }
    }

    /// Ends the reader where a frame ends, without a word to the kernel. [`FromLustre::Stopped`] follows, then
    /// [`Copytool::take_registration`].
    pub fn hand_over(&self) {
        self.control.enter(HAND_OVER);
    }

    /// What another process needs to go on, after [`Copytool::hand_over`]: the pipe and the root of the mount. `None` when
    /// the file system was lost meanwhile.
    pub fn take_registration(&mut self) -> Option<(OwnedFd, OwnedFd)> {
        let pipe = self.thread.take()?.join().ok()??;
        match self.mount.get().clone_root() {
            Ok(root) => Some((pipe, root)),
            Err(error) => {
                tracing::warn!("the registration cannot be handed over: {error}");
                None
            }
        }
    }

    /// Whether the reader has ended.
    pub fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

/// A daemon that cannot go on leaves no registration behind: the MDTs would send to nobody.
impl Drop for Copytool {
    fn drop(&mut self) {
        if self.control.state() != RUN || self.is_finished() {
            return;
        }
        self.stop();
        let end = Instant::now() + LAST_WORDS;
        while !self.is_finished() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// How the thread that reads begins.
enum Begin {
    /// With a pipe that is registered.
    GoOn(OwnedFd),
    /// It registers.
    Register {
        /// Roots through which others have.
        old: Vec<OwnedFd>,
        /// Is told whether it works, or may work later.
        said: SyncSender<Result<(), MountError>>,
    },
}

struct Keeper {
    mount: CurrentMount,
    archive_ids: Vec<u32>,
    control: Arc<Control>,
    tell: Tell,
}

impl Keeper {
    fn run(self, begin: Begin) -> Option<OwnedFd> {
        let pipe = match begin {
            Begin::GoOn(pipe) => Some(Pipe::new(pipe)),
            Begin::Register { old, said } => {
                old.into_iter().for_each(mount::end_registration);
                self.register_first(&said)
            }
        };
        let pipe = pipe.and_then(|pipe| self.keep_reading(pipe));
        (self.tell)(FromLustre::Stopped);
        pipe
    }

    /// Says what came of the first attempt, and goes on if it may still work.
    fn register_first(&self, said: &SyncSender<Result<(), MountError>>) -> Option<Pipe> {
        // Whoever started us may have lost patience.
        let say = |result| drop(said.try_send(result));
        match self.register(&self.mount.get(), None) {
            Ok(pipe) => {
                tracing::info!("Registered lustre copytool");
                say(Ok(()));
                Some(pipe)
            }
            Err(error) if error.may_pass() => {
                let text = error.to_string();
                tracing::warn!("{text}; no requests come from lustre until then; trying again");
                say(Ok(()));
                self.register_again(text)
            }
            Err(error) => {
                say(Err(error));
                None
            }
        }
    }

    /// Reads until told to stop. Returns the pipe if it is to be handed over.
    fn keep_reading(&self, mut pipe: Pipe) -> Option<OwnedFd> {
        loop {
            let state = self.control.state();
            if state == HAND_OVER && pipe.is_between_frames() {
                return Some(pipe.into_fd());
            }
            if state == RUN && self.control.renew.swap(false, Ordering::AcqRel) {
                pipe = self.renew(pipe)?;
                continue;
            }
            match pipe.read(&mut |list| self.list(list)) {
                Got::Some => {}
                Got::Nothing if state == DRAIN => return None,
                Got::Nothing => self.control.wait(Some(pipe.as_fd()), None),
                Got::End(_) if state != RUN => return None,
                Got::End(why) => {
                    self.control.registered.store(false, Ordering::Release);
                    self.mount.health().note_unregistered(Some(why.clone()));
                    let mount = self.mount.get();
                    tracing::error!(
                        "{}: {why}: no more requests come from lustre; movers are served, and the copytool registers \
                         again when the file system is back",
                        mount.path().display()
                    );
                    drop(pipe);
                    pipe = self.register_again(String::new())?;
                }
            }
        }
    }

    fn list(&self, list: Vec<u8>) {
        self.control.note_list();
        (self.tell)(FromLustre::List(list));
    }

    /// Ends the registration and makes another one.
    fn renew(&self, mut pipe: Pipe) -> Option<Pipe> {
        let mount = self.mount.get();
        self.control.registered.store(false, Ordering::Release);
        let renewed = self.register(&mount, Some(&mut pipe));
        while pipe.read(&mut |list| self.list(list)) == Got::Some {}
        drop(pipe);
        match renewed {
            Ok(pipe) => Some(pipe),
            Err(error) => {
                let said = error.to_string();
                tracing::error!("{said}; no requests come from lustre until then; trying again");
                self.register_again(said)
            }
        }
    }

    /// Tries until it works or it is told to stop. What was said last is not said again.
    fn register_again(&self, mut said: String) -> Option<Pipe> {
        let mut backoff = FIRST_BACKOFF;
        loop {
            self.control.wait(None, Some(backoff));
            if self.control.state() != RUN {
                return None;
            }
            match self.reopen_and_register() {
                Ok(pipe) => {
                    tracing::warn!("Registered lustre copytool again");
                    return Some(pipe);
                }
                Err(error) => {
                    let text = error.to_string();
                    if text != said {
                        tracing::warn!("{text}; trying again");
                        said = text;
                    }
                }
            }
            backoff = (backoff * 2).min(LAST_BACKOFF);
        }
    }

    /// Opens the mount point again and registers through it. An error is recorded in the mount's health by the step that fails.
    fn reopen_and_register(&self) -> Result<Pipe, MountError> {
        let old = self.mount.get();
        // Before it is closed.
        if let Err(error) = old.unregister() {
            tracing::debug!("the old registration: {error}");
        }
        let mount = Mount::open(old.path(), Some(old.fsname()))
            .inspect_err(|error| self.mount.health().note_unregistered(Some(error.to_string())))?;
        let pipe = self.register(&mount, None)?;
        self.mount.replace(mount);
        Ok(pipe)
    }

    /// Replaces the mount's registration. The old pipe and the new one are both read meanwhile, so that the two ioctls can
    /// follow each other directly: a list that arrives between them has no pipe to go to.
    fn register(&self, mount: &Mount, old: Option<&mut Pipe>) -> Result<Pipe, MountError> {
        let failed = |source| {
            let error = MountError::Register { path: mount.path().to_owned(), source };
            self.mount.health().note_unregistered(Some(error.to_string()));
            error
        };
        let begun = Instant::now();
        self.mount.health().note_unregistered(None);
        let (read_end, write_end) = Mount::pipe().map_err(failed)?;
        let mut pipe = Pipe::new(read_end);
        let pipes = old.into_iter().chain([&mut pipe]).collect();
        self.reading(pipes, || mount.register_pipe(write_end, &self.archive_ids)).map_err(failed)?;
        self.control.note_list();
        self.control.registered.store(true, Ordering::Release);
        {
            let mut health = self.mount.health();
            health.unregistered = None;
            health.registered_at = Some(begun);
            // A stopped coordinator would have rejected the registration.
            health.stopped_mdts.clear();
        }
        if [LEAVE, DRAIN].contains(&self.control.state()) {
            // Too late: nobody else would end it.
            self.reading(vec![&mut pipe], || mount.unregister()).map_err(failed)?;
        }
        Ok(pipe)
    }

    /// Makes a call that may wait for an MDT, on another thread, and reads meanwhile.
    fn reading<T: Send>(
        &self,
        mut pipes: Vec<&mut Pipe>,
        call: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        let done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let call = || {
                let result = call();
                done.store(true, Ordering::Release);
                self.control.wake();
                result
            };
            let thread = std::thread::Builder::new().name("register".into()).spawn_scoped(scope, call)?;
            while !done.load(Ordering::Acquire) && !thread.is_finished() {
                let mut is_idle = true;
                pipes.retain_mut(|pipe| {
                    let got = pipe.read(&mut |list| self.list(list));
                    is_idle &= got == Got::Nothing;
                    !matches!(got, Got::End(_))
                });
                if is_idle {
                    self.control.wait(pipes.iter().map(|pipe| pipe.as_fd()), Some(LAST_BACKOFF));
                }
            }
            thread.join().map_err(|_| io::Error::other("the thread that registers has died"))?
        })
    }
}

#[cfg(test)]
mod tests {
    use rustix::pipe::{PipeFlags, pipe_with};

    use super::*;

    #[test]
    fn a_failure_to_open_and_a_failure_to_register_are_both_recorded() {
        let dir = tempfile::tempdir().unwrap();
        let mount = CurrentMount::new(Mount::for_tests(dir.path()));
        let control = Arc::new(Control::new().unwrap());
        let keeper = Keeper { mount, archive_ids: Vec::new(), control, tell: Arc::new(drop) };
        let recorded = || keeper.mount.health().unregistered.clone().unwrap().error;

        let error = keeper.reopen_and_register().err().unwrap();
        assert!(matches!(error, MountError::NotLustre { .. }), "{error}");
        assert_eq!(recorded(), Some(error.to_string()));

        let error = keeper.register(&keeper.mount.get(), None).err().unwrap();
        assert!(matches!(error, MountError::Register { .. }), "{error}");
        assert_eq!(recorded(), Some(error.to_string()));
    }

    /// The kernel may have something to say while an MDT keeps a call waiting.
    #[test]
    fn what_comes_during_a_call_is_read() {
        let dir = tempfile::tempdir().unwrap();
        let mount = CurrentMount::new(Mount::for_tests(dir.path()));
        let (told, lists) = sync_channel(1);
        let tell: Tell = Arc::new(move |message| drop(told.send(message)));
        let keeper =
            Keeper { mount, archive_ids: Vec::new(), control: Arc::new(Control::new().unwrap()), tell };
        let (read_end, write_end) = pipe_with(PipeFlags::NONBLOCK).unwrap();
        let frame = lustreapi_sys::kuc::frame(2, lustreapi_sys::abi::HMT_ACTION_LIST, b"list").unwrap();
        let call = move || {
            rustix::io::write(&write_end, &frame).unwrap();
            lists.recv_timeout(Duration::from_secs(60)).map_err(io::Error::other)
        };
        let heard = keeper.reading(vec![&mut Pipe::new(read_end)], call).unwrap();
        assert_eq!(heard, FromLustre::List(b"list".to_vec()));
    }
}
