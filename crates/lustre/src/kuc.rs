//! The daemon's copytool registration, and the thread dedicated to reading the kernel (KUC) pipe.
//!
//! While the pipe is full, the kernel blocks with a global semaphore held, which stalls every MDT. The reader
//! must therefore never block on anything but the pipe. Slow calls, which contact every MDT, run on a
//! separate thread while the reader continues.
//!
//! Lustre ties a registration to the client mount (`obd_uuid`), not to the process that made it. This has
//! four consequences:
//! - Up to Lustre 2.17.0, neither closing the descriptors nor exiting ends a registration, and the lists that
//!   the MDTs then send can be lost (obdclass/kernelcomm.c `libcfs_kkuc_group_put`). So unregister before
//!   exiting.
//! - If an MDT already has a copytool for this mount, it keeps the old archive ids but reports success for
//!   the new registration (mdt_hsm_cdt_agent.c `mdt_hsm_agent_register`, mdc_request.c `mdc_iocontrol`). So
//!   always unregister first.
//! - Versions after 2.17.0 remove all registrations of the mount when a root descriptor that was used to
//!   register is closed (llite/file.c `ll_hsm_agent_deregister`). So unregister through a descriptor before
//!   closing it.
//! - An MDT can drop the registration without notice. `registration_check.rs` decides when to renew it.

use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use rustix::event::{EventfdFlags, PollFd, PollFlags, Timespec, eventfd, poll};

use super::link::{CurrentMount, FromLustre, LustreCallback};
use super::mount::{Mount, MountError};
use super::pipe::{Pipe, ReadOutcome};
use super::registration_check::RegistrationWatch;
use crate::{mount, sys};

/// Initial and maximum delay between registration attempts.
const MIN_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(10);
/// How long startup waits for the registration. After that, the daemon serves movers while registration
/// continues.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);
/// How long dropping a running [`Copytool`] waits for it to unregister.
const UNREGISTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the pipe stays open after the MDTs have removed the registration. An MDT may still be sending a
/// last action list during this time.
const LAST_LIST_WAIT: Duration = Duration::from_millis(200);

const RUNNING: u8 = 0;
/// Unregistration is in progress, so end-of-file on the pipe is expected.
const UNREGISTERING: u8 = 1;
/// Unregistration is complete: read the remaining data, then exit.
const DRAINING: u8 = 2;
/// Another process takes over the pipe: exit at the next frame boundary.
const HANDING_OVER: u8 = 3;

/// A registered copytool.
#[derive(Debug)]
pub struct Copytool {
    mount: CurrentMount,
    control: Arc<Control>,
    /// The reader thread. It returns the pipe after a handover.
    thread: Option<JoinHandle<Option<OwnedFd>>>,
    _watch: RegistrationWatch,
}

/// State shared with the reader thread, used to control it.
#[derive(Debug)]
pub(super) struct Control {
    state: AtomicU8,
    /// Whether a registration currently exists.
    registered: AtomicBool,
    /// Set to make the reader renew the registration.
    is_renewal_due: AtomicBool,
    /// When the last action list arrived, in milliseconds since `start`.
    last_list: std::sync::atomic::AtomicU64,
    start: Instant,
    wake: OwnedFd,
}

impl Control {
    fn new() -> io::Result<Self> {
        Ok(Self {
            state: AtomicU8::new(RUNNING),
            registered: AtomicBool::new(false),
            is_renewal_due: AtomicBool::new(false),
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
        // The write fails only if the eventfd counter is full, and then the reader wakes anyway.
        let _ = rustix::io::write(&self.wake, &1u64.to_ne_bytes());
    }

    fn state(&self) -> u8 {
        self.state.load(Ordering::Acquire)
    }

    /// Blocks until one of `pipes` is readable, [`Control::wake`] is called, or `time` has passed.
    fn wait<'a>(&'a self, pipes: impl IntoIterator<Item = BorrowedFd<'a>>, time: Option<Duration>) {
        let limit = time.and_then(|time| Timespec::try_from(time).ok());
        let mut fds = vec![PollFd::from_borrowed_fd(self.wake.as_fd(), PollFlags::IN)];
        fds.extend(pipes.into_iter().map(|pipe| PollFd::from_borrowed_fd(pipe, PollFlags::IN)));
        let _ = poll(&mut fds, limit.as_ref());
        // Reset the eventfd, or every later poll would return immediately. The caller rechecks all flags
        // anyway.
        let _ = rustix::io::read(&self.wake, &mut [0; 8]);
    }

    /// Makes the reader renew the registration.
    pub(super) fn request_renewal(&self) {
        self.is_renewal_due.store(true, Ordering::Release);
        self.wake();
    }

    /// Returns whether the daemon is registered and not shutting down. An MDT may still have dropped the
    /// registration unnoticed.
    pub(super) fn is_registered(&self) -> bool {
        self.registered.load(Ordering::Acquire) && self.state() == RUNNING
    }

    /// Returns the time since the last action list or registration.
    pub(super) fn idle_time(&self) -> Duration {
        let last = Duration::from_millis(self.last_list.load(Ordering::Relaxed));
        self.start.elapsed().saturating_sub(last)
    }

    fn note_list(&self) {
        let now = u64::try_from(self.start.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.last_list.store(now, Ordering::Relaxed);
    }
}

impl Copytool {
    /// Registers and starts the reader thread. If an MDT is unavailable or its coordinator is stopped, the
    /// reader keeps retrying in the background.
    ///
    /// # Errors
    /// Fails if the file system rejects the registration for any other reason, within `STARTUP_TIMEOUT`.
    pub fn start(
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        notify: LustreCallback,
    ) -> Result<Self, MountError> {
        Self::replace(Vec::new(), mount, archive_ids, notify)
    }

    /// Like [`Copytool::start`], but first removes the registrations that earlier daemon processes made
    /// through the root descriptors in `old`.
    pub fn replace(
        old: Vec<OwnedFd>,
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        notify: LustreCallback,
    ) -> Result<Self, MountError> {
        // The channel has no buffer, so that the reader learns whether its result was received.
        let (first_result, first) = sync_channel(0);
        let copytool = Self::read(mount, archive_ids, notify, Startup::Register { old, first_result })?;
        match first.recv_timeout(STARTUP_TIMEOUT) {
            Ok(registered) => registered?,
            Err(RecvTimeoutError::Timeout) => {
                tracing::warn!(
                    event = "registration_delayed",
                    "copytool registration is delayed because an MDT is not responding; it will \
                     complete when the MDT responds"
                );
            }
            Err(RecvTimeoutError::Disconnected) => {}
        }
        Ok(copytool)
    }

    /// Takes over the registration of a previous daemon process, which passed on its pipe and the root
    /// descriptor of `mount`.
    pub fn adopt(
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        notify: LustreCallback,
        pipe: OwnedFd,
    ) -> Result<Self, MountError> {
        tracing::info!(
            event = "registration_inherited",
            "took over the Lustre copytool registration from the previous daemon process"
        );
        // Renew the inherited registration, because an administrator who restarts the daemon expects the
        // restart to repair a lost registration.
        mount.request_registration_renewal();
        Self::read(mount, archive_ids, notify, Startup::Resume(pipe))
    }

    fn read(
        mount: CurrentMount,
        archive_ids: Vec<u32>,
        notify: LustreCallback,
        startup: Startup,
    ) -> Result<Self, MountError> {
        let current = mount.get();
        let failed = |source: io::Error| MountError::Register { path: current.path().to_owned(), source };
        let control = Arc::new(Control::new().map_err(failed)?);
        control.registered.store(matches!(startup, Startup::Resume(_)), Ordering::Release);
        mount.set_reader(&control);
        let watch = RegistrationWatch::start(mount.clone(), Arc::clone(&control)).map_err(failed)?;
        let reader = PipeReader { mount: mount.clone(), archive_ids, control: Arc::clone(&control), notify };
        let thread = coordinatool_system::threads::spawn("kuc", move || reader.run(startup));
        let thread = thread.map_err(failed)?;
        Ok(Self { mount, control, thread: Some(thread), _watch: watch })
    }

    /// Unregisters without losing action lists that the kernel has already written. The reader thread keeps
    /// reading during the unregister ioctl, and then drains the pipe. It finally sends
    /// [`FromLustre::Stopped`]. An unavailable MDT can delay that message indefinitely.
    pub fn stop(&mut self) {
        let mount = self.mount.get();
        self.control.enter(UNREGISTERING);
        if !self.control.registered.load(Ordering::Acquire) {
            return self.control.enter(DRAINING);
        }
        let control = Arc::clone(&self.control);
        let unregister = move || {
            if let Err(error) = unregister_after_last_list(&mount) {
                tracing::warn!("cannot unregister the Lustre copytool: {error}");
            }
            control.enter(DRAINING);
        };
        if let Err(error) = coordinatool_system::threads::spawn_detached("unregister", unregister) {
            tracing::warn!("cannot unregister the Lustre copytool: {error}");
            self.control.enter(DRAINING);
        }
    }

    /// Stops the reader at a frame boundary and leaves the registration in place. Call
    /// [`Copytool::take_registration`] after [`FromLustre::Stopped`] arrives.
    pub fn hand_over(&self) {
        self.control.enter(HANDING_OVER);
    }

    /// Returns the pipe and the mount's root descriptor after [`Copytool::hand_over`], so that another
    /// process can take over the registration. Returns `None` if they are not available, for example because
    /// the daemon has lost the file system in the meantime.
    pub fn take_registration(&mut self) -> Option<(OwnedFd, OwnedFd)> {
        let pipe = self.thread.take()?.join().ok()??;
        match self.mount.get().clone_root() {
            Ok(root) => Some((pipe, root)),
            Err(error) => {
                tracing::warn!("cannot pass the copytool registration to the next daemon process: {error}");
                None
            }
        }
    }

    /// Returns whether the reader thread has exited.
    pub fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

/// Unregisters the copytool if the daemon exits because of an error. Otherwise the MDTs would keep sending
/// requests that no process reads.
impl Drop for Copytool {
    fn drop(&mut self) {
        if self.control.state() != RUNNING || self.is_finished() {
            return;
        }
        self.stop();
        let end = Instant::now() + UNREGISTER_TIMEOUT;
        while !self.is_finished() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(2));
        }
    }
}

/// Ends the registration at the MDTs first, and closes the pipe a little later. Another thread must read the
/// pipe.
///
/// An MDT that has already chosen this mount for a list still sends it (mdt_hsm_cdt_agent.c
/// `mdt_hsm_agent_send`). If the pipe is gone by then and this host has any other copytool, the kernel
/// discards the list and reports success (`libcfs_kkuc_group_put`).
fn unregister_after_last_list(mount: &Mount) -> io::Result<()> {
    sys::unregister_from_mdts(mount.root())?;
    std::thread::sleep(LAST_LIST_WAIT);
    mount.unregister()
}

/// The reader thread's starting point.
enum Startup {
    /// Continue with a pipe that is already registered.
    Resume(OwnedFd),
    /// Make a new registration.
    Register {
        /// The root descriptors through which earlier daemon processes registered. Their registrations are
        /// removed first.
        old: Vec<OwnedFd>,
        /// Receives `Ok` if the first attempt succeeded or will be retried, and the error otherwise.
        first_result: SyncSender<Result<(), MountError>>,
    },
}

struct PipeReader {
    mount: CurrentMount,
    archive_ids: Vec<u32>,
    control: Arc<Control>,
    notify: LustreCallback,
}

impl PipeReader {
    fn run(self, startup: Startup) -> Option<OwnedFd> {
        let pipe = match startup {
            Startup::Resume(pipe) => Some(Pipe::new(pipe)),
            Startup::Register { old, first_result } => {
                old.into_iter().for_each(mount::end_registration);
                self.register_first(&first_result)
            }
        };
        let pipe = pipe.and_then(|pipe| self.keep_reading(pipe));
        (self.notify)(FromLustre::Stopped);
        pipe
    }

    /// Makes the first registration attempt, and sends its result. Retries unless the caller has received an error.
    fn register_first(&self, first_result: &SyncSender<Result<(), MountError>>) -> Option<Pipe> {
        // Sending fails if the caller has stopped waiting.
        let error = match self.register(&self.mount.get(), None) {
            Ok(pipe) => {
                tracing::info!("Registered lustre copytool");
                let _ = first_result.send(Ok(()));
                return Some(pipe);
            }
            Err(error) => error,
        };

        // A daemon that is already running must retry after any error. An MDT that was away for a while, for
        // example, can evict this client when it returns.
        let text = error.to_string();
        let is_transient = error.is_transient();
        if !is_transient && first_result.send(Err(error)).is_ok() {
            return None;
        }

        tracing::warn!("{text}; retrying; no requests arrive from Lustre until registration succeeds");
        if is_transient {
            let _ = first_result.send(Ok(()));
        }
        self.register_again(Some(text))
    }

    /// Reads the pipe until the reader is stopped.
    ///
    /// If a renewal is requested, this function replaces the registration and its pipe. If the pipe closes
    /// unexpectedly, it registers again.
    ///
    /// Returns the pipe if the reader was stopped for a handover to the next daemon process. Returns `None`
    /// after any other stop.
    fn keep_reading(&self, mut pipe: Pipe) -> Option<OwnedFd> {
        loop {
            // The bytes of a partly read frame cannot be passed to the next daemon process, so read the rest
            // of the frame before a handover.
            let state = self.control.state();
            if state == HANDING_OVER && pipe.is_between_frames() {
                return Some(pipe.into_fd());
            }
            if state == RUNNING && self.control.is_renewal_due.swap(false, Ordering::AcqRel) {
                pipe = self.renew(pipe)?;
                continue;
            }

            match pipe.read(&mut |list| self.forward_list(list)) {
                ReadOutcome::Data => {}
                // The registration had ended before this read, so the pipe stays empty.
                ReadOutcome::Empty if state == DRAINING => return None,
                ReadOutcome::Empty => self.control.wait(Some(pipe.as_fd()), None),
                // End-of-file on the pipe is expected while the daemon is stopping.
                ReadOutcome::Closed(_) if state != RUNNING => return None,
                ReadOutcome::Closed(cause) => {
                    self.report_lost_registration(&cause);
                    drop(pipe);
                    pipe = self.register_again(None)?;
                }
            }
        }
    }

    fn report_lost_registration(&self, cause: &str) {
        self.control.registered.store(false, Ordering::Release);
        self.mount.health().note_unregistered(Some(cause.to_owned()));

        let mount = self.mount.get();
        tracing::error!(
            "lost the copytool registration on {}: {cause}; no new requests arrive from Lustre; the daemon \
             keeps serving movers and registers again when the file system is back",
            mount.path().display()
        );
    }

    fn forward_list(&self, list: Vec<u8>) {
        self.control.note_list();
        (self.notify)(FromLustre::List(list));
    }

    /// Replaces the registration with a new one.
    fn renew(&self, mut pipe: Pipe) -> Option<Pipe> {
        let mount = self.mount.get();
        self.control.registered.store(false, Ordering::Release);
        let renewed = self.register(&mount, Some(&mut pipe));
        while pipe.read(&mut |list| self.forward_list(list)) == ReadOutcome::Data {}
        drop(pipe);
        match renewed {
            Ok(pipe) => Some(pipe),
            Err(error) => {
                let last_error = error.to_string();
                tracing::error!(
                    "{last_error}; retrying; no requests arrive from Lustre until registration succeeds"
                );
                self.register_again(Some(last_error))
            }
        }
    }

    /// Retries until registration succeeds or the reader is stopped. An error equal to `last_error` is not
    /// logged again.
    fn register_again(&self, mut last_error: Option<String>) -> Option<Pipe> {
        let mut backoff = MIN_BACKOFF;
        loop {
            self.control.wait(None, Some(backoff));
            if self.control.state() != RUNNING {
                return None;
            }
            match self.reopen_and_register() {
                Ok(pipe) => {
                    tracing::warn!(event = "registered_again", "Registered lustre copytool again");
                    return Some(pipe);
                }
                Err(error) => {
                    let text = error.to_string();
                    if last_error.as_ref() != Some(&text) {
                        tracing::warn!("{text}; retrying");
                        last_error = Some(text);
                    }
                }
            }
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
    }

    /// Reopens the mount point and registers through it. Any error is also recorded in the mount's health.
    fn reopen_and_register(&self) -> Result<Pipe, MountError> {
        let old = self.mount.get();
        // Unregister before the old root descriptor is closed; see the module documentation.
        if let Err(error) = old.unregister() {
            tracing::debug!("cannot remove the old copytool registration: {error}");
        }
        let mount = Mount::open(old.path(), Some(old.fsname()))
            .inspect_err(|error| self.mount.health().note_unregistered(Some(error.to_string())))?;
        let pipe = self.register(&mount, None)?;
        self.mount.replace(mount);
        Ok(pipe)
    }

    /// Replaces the mount's registration, with one ioctl that unregisters and one that registers.
    ///
    /// An action list that arrives between the two ioctls has no pipe to go to, so the second ioctl must
    /// follow the first directly. To allow this, the old pipe and the new pipe are both read during the two
    /// calls.
    fn register(&self, mount: &Mount, old: Option<&mut Pipe>) -> Result<Pipe, MountError> {
        self.try_register(mount, old).map_err(|source| {
            let error = MountError::Register { path: mount.path().to_owned(), source };
            self.mount.health().note_unregistered(Some(error.to_string()));
            error
        })
    }

    fn try_register(&self, mount: &Mount, old: Option<&mut Pipe>) -> io::Result<Pipe> {
        let started_at = Instant::now();
        self.mount.health().note_unregistered(None);

        // Read the ids after taking the time, which then shows whether the registration has an override.
        let archive_ids = self.mount.overriding_archive_ids().unwrap_or_else(|| self.archive_ids.clone());
        let (read_end, write_end) = Mount::pipe()?;
        let mut pipe = Pipe::new(read_end);
        let pipes = old.into_iter().chain([&mut pipe]).collect();
        self.call_while_reading(pipes, || mount.register_pipe(write_end, &archive_ids))?;
        self.record_registration(started_at);

        // If the shutdown began during the registration, `stop` found no registration to remove. Remove the
        // new registration here.
        if [UNREGISTERING, DRAINING].contains(&self.control.state()) {
            self.call_while_reading(vec![&mut pipe], || unregister_after_last_list(mount))?;
        }
        Ok(pipe)
    }

    fn record_registration(&self, started_at: Instant) {
        // Reset the idle time, as if an action list had just arrived.
        self.control.note_list();
        self.control.registered.store(true, Ordering::Release);

        let mut health = self.mount.health();
        health.unregistered = None;
        health.registered_at = Some(started_at);
        // The registration has succeeded, so all HSM coordinators are running. A stopped one would have
        // rejected it.
        health.stopped_mdts.clear();
    }

    /// Runs a blocking MDT call on another thread, and keeps reading `pipes` until the call returns.
    fn call_while_reading<T: Send>(
        &self,
        mut pipes: Vec<&mut Pipe>,
        call: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        let has_returned = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let thread = std::thread::Builder::new().spawn_scoped(scope, || {
                let result = call();
                has_returned.store(true, Ordering::Release);
                self.control.wake();
                result
            })?;

            // Also check whether the thread has ended, because after a panic it neither sets the flag nor
            // wakes this thread.
            while !has_returned.load(Ordering::Acquire) && !thread.is_finished() {
                self.read_or_wait(&mut pipes);
            }
            thread.join().map_err(|_| io::Error::other("the registration thread panicked"))?
        })
    }

    /// Reads each pipe once, and drops the closed ones. Waits if all were empty.
    fn read_or_wait(&self, pipes: &mut Vec<&mut Pipe>) {
        let mut are_all_empty = true;
        pipes.retain_mut(|pipe| {
            let outcome = pipe.read(&mut |list| self.forward_list(list));
            are_all_empty &= outcome == ReadOutcome::Empty;
            !matches!(outcome, ReadOutcome::Closed(_))
        });

        if are_all_empty {
            self.control.wait(pipes.iter().map(|pipe| pipe.as_fd()), Some(MAX_BACKOFF));
        }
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
        let reader = PipeReader { mount, archive_ids: Vec::new(), control, notify: Arc::new(drop) };
        let recorded = || reader.mount.health().unregistered.clone().unwrap().error;

        let error = reader.reopen_and_register().err().unwrap();
        assert!(matches!(error, MountError::NotLustre { .. }), "{error}");
        assert_eq!(recorded(), Some(error.to_string()));

        let error = reader.register(&reader.mount.get(), None).err().unwrap();
        assert!(matches!(error, MountError::Register { .. }), "{error}");
        assert_eq!(recorded(), Some(error.to_string()));
    }

    /// The kernel may write to the pipe while a call is blocked on an MDT.
    #[test]
    fn the_pipe_is_read_during_a_blocking_call() {
        let dir = tempfile::tempdir().unwrap();
        let mount = CurrentMount::new(Mount::for_tests(dir.path()));
        let (sender, lists) = sync_channel(1);
        let notify: LustreCallback = Arc::new(move |message| drop(sender.send(message)));
        let reader =
            PipeReader { mount, archive_ids: Vec::new(), control: Arc::new(Control::new().unwrap()), notify };
        let (read_end, write_end) = pipe_with(PipeFlags::NONBLOCK).unwrap();
        let frame = lustreapi_sys::kuc::frame(2, lustreapi_sys::abi::HMT_ACTION_LIST, b"list").unwrap();
        let call = move || {
            rustix::io::write(&write_end, &frame).unwrap();
            lists.recv_timeout(Duration::from_secs(60)).map_err(io::Error::other)
        };
        let received = reader.call_while_reading(vec![&mut Pipe::new(read_end)], call).unwrap();
        assert_eq!(received, FromLustre::List(b"list".to_vec()));
    }
}
