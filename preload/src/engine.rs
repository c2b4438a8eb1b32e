//! Drives the mover state machine: performs its effects, and feeds it events from the socket, the timer and
//! the record pipe.

use std::io;
use std::ops::ControlFlow;
use std::time::Duration;

use coordinatool_base::time::Mono;
use coordinatool_hsm_protocol::action::{Action, ActionItem, RequestKey};
use coordinatool_hsm_protocol::shim::{Effect, Event, Level, MoverCompletion, Shim};
use coordinatool_mover_link::{Connection, Servers, net};
use lustreapi_sys::abi::{hsm_action_list, lu_fid};
use lustreapi_sys::hal::ActionList;
use lustreapi_sys::{abi, ioctl};

use crate::children::{self, Children, Orphan};
use crate::descriptors::watch;
use crate::handle::Handle;
use crate::record::{self, Kind, Record};
use crate::{attempts, clock, log};

/// Whether the current call may look up the daemon's host name, which can block for a long time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameLookup {
    Allowed,
    /// No lookup runs now. If one is due, it runs in the next call that passes `Allowed`.
    Deferred,
}

/// A task that may block. Recv runs it after releasing the lock.
#[derive(Debug)]
pub(crate) enum BlockingTask {
    /// Check whether the request's file still exists.
    Probe(RequestKey),
    /// Report to the MDT that a request failed with this errno.
    ReportFailure(Box<ActionItem>, i32),
}

/// The connection state, protected by the handle's lock.
#[derive(Debug)]
pub(crate) struct Engine {
    shim: Shim,
    servers: Servers,
    /// Whether a lookup of the daemon's host name is waiting for a caller that is allowed to block.
    has_deferred_lookup: bool,
    socket: Option<Connection>,
    /// Whether epoll also watches the socket for writability.
    watching_writable: bool,
    effects: Vec<Effect>,
    /// The list that the copytool is reading, stored as `u64` for alignment.
    list: Vec<u64>,
    armed: Option<Mono>,
    blocking_tasks: Vec<BlockingTask>,
    children: Children,
    buffer: Vec<u8>,
}

impl Engine {
    pub(crate) fn new(shim: Shim, servers: Servers) -> Self {
        Self {
            shim,
            servers,
            has_deferred_lookup: false,
            socket: None,
            watching_writable: false,
            effects: Vec::new(),
            list: Vec::new(),
            armed: None,
            blocking_tasks: Vec::new(),
            children: Children::default(),
            buffer: vec![0; 64 << 10],
        }
    }

    /// Returns whether the lookup of every server name has failed permanently, so that the configuration must
    /// be changed.
    pub(crate) fn unresolvable(&self) -> bool {
        self.servers.unresolvable()
    }

    /// Returns whether the handshake with a daemon has succeeded.
    pub(crate) fn is_ready(&self) -> bool {
        self.shim.is_ready()
    }

    /// Makes the library fetch work in advance from now on, also while the copytool is not waiting in recv.
    pub(crate) fn set_eager(&mut self) {
        self.shim.set_eager();
    }

    /// Does all pending work that does not block, and a name lookup if that is allowed.
    pub(crate) fn run(&mut self, handle: &'static Handle, name_lookup: NameLookup) {
        if self.socket.as_ref().is_some_and(Connection::is_inherited) {
            self.disconnect(handle, "this process was forked and cannot reuse its parent's TLS session");
        }
        if !handle.fds().can_wait() {
            self.repair_descriptors(handle);
        }
        // Limit the iterations, so that a busy peer cannot hold the caller forever. Remaining input keeps
        // epoll ready.
        for _ in 0..16 {
            let mut busy = self.read_records(handle);
            for orphan in self.children.take_orphans(clock::now(), children::is_running) {
                self.end_orphan(handle, orphan);
            }
            busy |= self.read_socket(handle);
            self.handle_event(Event::Tick);
            busy |= self.apply_effects(handle, name_lookup);
            self.flush(handle);
            if !busy {
                break;
            }
        }
        self.prepare_to_wait(handle);
    }

    /// Reopens the descriptors that the copytool has closed.
    pub(crate) fn repair_descriptors(&mut self, handle: &'static Handle) {
        if handle.is_unregistered() {
            return;
        }
        let new_epoll = handle.repair_descriptors();
        // The timer may have been replaced, so force it to be armed again.
        self.armed = None;
        let Some(socket) = &mut self.socket else { return };
        if !handle.fds().socket.is_ours() {
            handle.fds().socket.release_without_closing();
            self.disconnect(handle, "the copytool closed the library's socket");
        } else if new_epoll {
            self.watching_writable = true;
            let events = libc::EPOLLIN | libc::EPOLLOUT;
            if let Err(error) = watch(handle.fds().epoll.get(), libc::EPOLL_CTL_ADD, socket.fd, events) {
                self.disconnect(handle, &error.to_string());
            }
        }
    }

    /// Requests work from the daemon, because the copytool is waiting in recv.
    pub(crate) fn want_work(&mut self, handle: &'static Handle, name_lookup: NameLookup) {
        self.handle_event(Event::WorkWanted);
        self.apply_effects(handle, name_lookup);
        self.flush(handle);
        self.prepare_to_wait(handle);
    }

    /// Removes and returns the pending blocking tasks. Pass the result of each probe to [`Self::probed`].
    pub(crate) fn blocking_tasks(&mut self) -> Vec<BlockingTask> {
        std::mem::take(&mut self.blocking_tasks)
    }

    /// Feeds the result of a [`BlockingTask::Probe`] to the state machine.
    pub(crate) fn probed(&mut self, handle: &'static Handle, key: RequestKey, gone: bool) {
        self.handle_event(Event::Probed { key, gone });
        self.apply_effects(handle, NameLookup::Deferred);
        self.flush(handle);
        self.prepare_to_wait(handle);
    }

    /// Returns the next action list and its length. The pointer is valid until the next call.
    pub(crate) fn next_list(&mut self, handle: &Handle) -> Option<(*mut hsm_action_list, usize)> {
        let bytes = self.shim.take_list(clock::now())?;
        if let Ok(list) = ActionList::parse(&bytes) {
            for item in &list.items {
                match item.action {
                    abi::HSMA_CANCEL => handle.shared.note_cancel(item.cookie),
                    _ => handle.shared.note_archive_id(item.cookie, list.archive_id),
                }
            }
        }

        self.list.clear();
        self.list.resize(bytes.len().div_ceil(8), 0);
        for (word, chunk) in self.list.iter_mut().zip(bytes.chunks(8)) {
            let mut padded = [0; 8];
            padded[..chunk.len()].copy_from_slice(chunk);
            *word = u64::from_ne_bytes(padded);
        }
        Some((self.list.as_mut_ptr().cast(), bytes.len()))
    }

    /// Resets the wakeup eventfd. Call it before checking for work, so that no wakeup is lost.
    pub(crate) fn clear_wake(&mut self, handle: &Handle) {
        drain_counter(handle.fds().wake.get());
    }

    fn handle_event(&mut self, event: Event<'_>) {
        self.shim.handle(clock::now(), event, &mut self.effects);
    }

    /// Processes the records that other threads and forked children have written. Returns whether there were
    /// any.
    fn read_records(&mut self, handle: &'static Handle) -> bool {
        let mut any = false;
        loop {
            let mut bytes = [0; record::LEN];
            let pipe = handle.fds().records_reader.get();
            // SAFETY: the pointer and length are those of `bytes`. Records are written and read atomically.
            let n = unsafe { libc::read(pipe, bytes.as_mut_ptr().cast(), bytes.len()) };
            if n <= 0 {
                return any;
            }
            any = true;
            match Record::decode(&bytes) {
                Some(record) if n as usize == record::LEN => self.handle_record(handle, &record),
                _ => log::line(Level::Error, "skipping invalid data in the library's internal pipe"),
            }
        }
    }

    fn handle_record(&mut self, handle: &'static Handle, record: &Record) {
        let Record { key, dfid, status, unheard, .. } = *record;
        let cancel = record.is_cancel();
        if record.pid != clock::pid() {
            self.children.observe(record);
            if !matches!(record.kind, Kind::Begun | Kind::Forked) {
                attempts::remove_ended_in_child(handle, &key, cancel);
            }
        } else if !cancel {
            // This process has taken over the request from its child.
            self.children.forget(&key);
        }

        let event = match record.kind {
            Kind::Forked => return,
            Kind::Begun => Event::Begun { key },
            Kind::Ended => Event::Ended(MoverCompletion { key, dfid, status, unheard, cancel }),
            Kind::NoCopy => Event::Withheld(MoverCompletion { key, dfid, status, unheard, cancel }),
            Kind::Abandoned => Event::Abandoned { key },
        };
        self.handle_event(event);
    }

    /// Gives the request of a dead child back to the daemon, or fails it if that has not helped before.
    fn end_orphan(&mut self, handle: &'static Handle, orphan: Orphan) {
        let (Orphan::FirstTime(begun) | Orphan::Again(begun)) = orphan;
        let Record { key, dfid, action, pid, .. } = begun;
        if action == abi::HSMA_REMOVE {
            handle.shared.end_remove(&key);
        }
        if !self.shim.holds(&key) {
            return;
        }

        let cause = format!("the copytool's process {pid} has exited without ending {key}");
        let (Orphan::Again(_), Some(action)) = (orphan, Action::from_hsma(action)) else {
            log::line(Level::Warn, &format!("{cause}; returning the request to the coordinator"));
            return self.handle_event(Event::Abandoned { key });
        };
        log::line(Level::Error, &format!("{cause}, as an earlier process did; failing the request"));

        // With any other errno, the MDT can mark a file as dirty that another request has archived.
        let errno = if action == Action::Archive { libc::EALREADY } else { libc::EIO };
        let item = ActionItem::new(action, key.fid, key.cookie, 0);
        self.blocking_tasks.push(BlockingTask::ReportFailure(Box::new(item), errno));
        let completion = MoverCompletion { key, dfid, status: libc::EIO, unheard: false, cancel: false };
        self.handle_event(Event::Ended(completion));
    }

    /// Completes a pending connection attempt, or reads up to 1 MiB from the daemon. Returns whether it made
    /// progress.
    fn read_socket(&mut self, handle: &'static Handle) -> bool {
        let Some(socket) = &mut self.socket else { return false };
        let result = socket.receive(&mut self.buffer, |event| {
            let now = clock::now();
            handle.shared.record_daemon_heard(now);
            self.shim.handle(now, event, &mut self.effects);
            let is_closed = self.effects.iter().any(|effect| matches!(effect, Effect::Close { .. }));
            if is_closed { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        result.unwrap_or_else(|error| {
            self.disconnect(handle, &error.to_string());
            true
        })
    }

    /// Closes the connection and reports the failure to the state machine.
    fn disconnect(&mut self, handle: &'static Handle, reason: &str) {
        if let Some(conn) = self.close(handle) {
            self.handle_event(Event::Disconnected { conn, reason });
        }
    }

    fn close(&mut self, handle: &Handle) -> Option<u64> {
        let mut socket = self.socket.take()?;
        // A send fails once the copytool has unregistered. The socket must stay open until its last write has ended.
        if handle.is_unregistered() {
            return Some(socket.conn);
        }

        socket.notify_close();
        // Remove the socket explicitly: closing it is not enough while a forked child has it open. An error
        // cannot be handled.
        let _ = watch(handle.fds().epoll.get(), libc::EPOLL_CTL_DEL, socket.fd, 0);
        if handle.fds().socket.is_ours() {
            net::shutdown(socket.fd);
        }
        handle.fds().socket.close();
        Some(socket.conn)
    }

    /// Performs the pending effects. Returns whether there were any.
    fn apply_effects(&mut self, handle: &'static Handle, name_lookup: NameLookup) -> bool {
        let mut any = false;
        if self.has_deferred_lookup && name_lookup == NameLookup::Allowed {
            any = true;
            self.has_deferred_lookup = false;
            self.resolve_names();
        }
        while !self.effects.is_empty() {
            any = true;
            let effects = std::mem::take(&mut self.effects);
            for effect in effects {
                self.apply_effect(handle, effect, name_lookup);
            }
        }
        any
    }

    /// Carries out one effect of the state machine.
    ///
    /// Calls that can block on an MDT are only added to `blocking_tasks`, so that they run without the
    /// engine's lock. A lookup of the daemon's host names is postponed unless `name_lookup` allows it.
    fn apply_effect(&mut self, handle: &'static Handle, effect: Effect, name_lookup: NameLookup) {
        match effect {
            Effect::Resolve if name_lookup == NameLookup::Allowed => self.resolve_names(),
            Effect::Resolve => self.has_deferred_lookup = true,
            Effect::Connect { .. } if handle.is_unregistered() => {}
            Effect::Connect { conn, server } => self.connect(handle, conn, server),

            // An effect for a connection that has already been replaced is ignored.
            Effect::Send { conn, bytes } => {
                if let Some(socket) = self.socket.as_mut().filter(|socket| socket.conn == conn) {
                    socket.send(&bytes);
                    log_bytes("sending", &bytes);
                }
            }
            Effect::Close { conn } => {
                if let Some(socket) = self.socket.as_mut().filter(|socket| socket.conn == conn) {
                    // The last message can tell the daemon that this mover keeps running. The connection may
                    // have failed already.
                    if handle.fds().socket.is_ours() {
                        let _ = socket.send_queued();
                    }
                    self.close(handle);
                }
            }

            // `refuse` stops all attempts at a request and blocks new ones. `revive` allows new ones again.
            Effect::Refused { key } => {
                self.children.forget(&key);
                handle.shared.refuse(&key);
            }
            Effect::Revived { key } => handle.shared.revive(&key),

            // Both effects concern a request that the copytool has read but never begun. The probe checks
            // whether its file still exists.
            Effect::Probe { key } => self.blocking_tasks.push(BlockingTask::Probe(key)),
            Effect::EndAtLustre { item, errno } => {
                self.blocking_tasks.push(BlockingTask::ReportFailure(item, errno))
            }
            Effect::Log { level, text } => log::line(level, &text),
        }
    }

    fn resolve_names(&mut self) {
        let servers = self.servers.resolve();
        self.handle_event(Event::Resolved { servers });
    }

    fn connect(&mut self, handle: &'static Handle, conn: u64, server: usize) {
        let attempt = self.servers.start_connection(conn, server).and_then(|socket| {
            // The socket becomes writable when the connection attempt succeeds or fails.
            let epoll = handle.fds().epoll.get();
            watch(epoll, libc::EPOLL_CTL_ADD, socket.fd, libc::EPOLLIN | libc::EPOLLOUT)
                .inspect_err(|_| net::close(socket.fd))?;
            Ok(socket)
        });
        match attempt {
            Ok(socket) => {
                handle.fds().socket.set(socket.fd);
                self.watching_writable = true;
                self.socket = Some(socket);
            }
            Err(error) => self.handle_event(Event::Disconnected { conn, reason: &error.to_string() }),
        }
    }

    /// Writes as much pending output as the socket accepts, and watches for writability if some remains.
    fn flush(&mut self, handle: &'static Handle) {
        let Some(socket) = &mut self.socket else { return };
        let mut failure = socket.send_queued().err();
        let wants_write = socket.wants_write();
        if wants_write != self.watching_writable {
            let events = if wants_write { libc::EPOLLIN | libc::EPOLLOUT } else { libc::EPOLLIN };
            let epoll = handle.fds().epoll.get();
            match watch(epoll, libc::EPOLL_CTL_MOD, socket.fd, events) {
                Ok(()) => self.watching_writable = wants_write,
                Err(error) => failure = Some(error.into()),
            }
        }
        if let Some(failure) = failure {
            self.disconnect(handle, &failure.to_string());
            self.apply_effects(handle, NameLookup::Deferred);
        }
    }

    /// Publishes the lease, arms the timer, and wakes recv if it has work to do.
    fn prepare_to_wait(&mut self, handle: &'static Handle) {
        let now = clock::now();
        handle.shared.record_driven(now, self.shim.lease_until());
        self.arm(handle, now);
        if self.shim.has_list() || self.has_deferred_lookup || !self.blocking_tasks.is_empty() {
            handle.wake();
        }
    }

    fn arm(&mut self, handle: &Handle, now: Mono) {
        let timer = handle.fds().timer.get();
        let fired = drain_counter(timer);
        let deadline = self.shim.next_deadline().into_iter().chain(self.children.next_check()).min();
        if deadline == self.armed && !fired {
            return;
        }
        self.armed = deadline;
        // A zero delay would disarm the timer, so use a minimal delay for a deadline that has passed.
        let delay = deadline.map_or(Duration::ZERO, |at| at.since(now).max(Duration::from_micros(100)));
        let value = libc::timespec {
            tv_sec: libc::time_t::try_from(delay.as_secs()).unwrap_or(libc::time_t::MAX),
            tv_nsec: libc::c_long::from(delay.subsec_nanos()),
        };
        let zero = libc::timespec { tv_sec: 0, tv_nsec: 0 };
        let setting = libc::itimerspec { it_interval: zero, it_value: value };
        // SAFETY: `setting` is valid for the call, and the output pointer may be null.
        unsafe { libc::timerfd_settime(timer, 0, &setting, std::ptr::null_mut()) };
    }
}

/// Resets the counter of a timerfd or eventfd. Returns whether it was nonzero.
fn drain_counter(fd: i32) -> bool {
    let mut count = 0u64;
    // SAFETY: `count` is eight bytes long. These descriptors are non-blocking.
    unsafe { libc::read(fd, std::ptr::from_mut(&mut count).cast(), 8) == 8 }
}

fn log_bytes(operation: &str, bytes: &[u8]) {
    if log::enabled(Level::Debug) {
        log::line(Level::Debug, &format!("{operation} {}", String::from_utf8_lossy(bytes)));
    }
}

/// Reports a request as failed to the MDT although the copytool never began it.
///
/// This can block on the MDT, so call it without the engine's lock. A failure is only logged.
pub(crate) fn report_failure_to_mdt(handle: &Handle, item: &ActionItem, errno: i32) {
    let fid = lu_fid::from(item.fid);
    let copy = abi::hsm_copy {
        hc_errval: u16::try_from(errno).unwrap_or(libc::EIO as u16),
        hc_hai: abi::hsm_action_item {
            hai_len: size_of::<abi::hsm_action_item>() as u32,
            hai_action: item.action.hsma(),
            hai_fid: fid,
            hai_dfid: fid,
            hai_extent: abi::hsm_extent { offset: item.extent_offset, length: item.extent_length },
            hai_cookie: item.cookie,
            hai_gid: item.gid,
        },
        ..abi::hsm_copy::default()
    };

    // SAFETY: the argument of this request is a struct hsm_copy.
    let rc = unsafe { libc::ioctl(handle.mnt_fd(), ioctl::HSM_COPY_END, &copy) };
    if rc < 0 {
        let error = io::Error::last_os_error();
        log::line(
            Level::Warn,
            &format!("cannot report the failed request for {} to the MDT: {error}", item.fid),
        );
    }
}
