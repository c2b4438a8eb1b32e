//! The copytool handle that this library returns in place of liblustreapi's.

use std::cell::UnsafeCell;
use std::ffi::{CStr, CString, c_char, c_int};
use std::fmt::Display;
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicUsize, Ordering};
use std::time::Duration;
use std::{io, ptr};

use coordinatool_base::error;
use coordinatool_hsm_protocol::shim::{Level, Shim};
use coordinatool_mover_link::archive_mount::WatchedArchive;
use coordinatool_mover_link::{Config, Servers, net};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{LL_HSM_MAX_ARCHIVES_PER_AGENT, hsm_copytool_private};

use crate::command_line::Options;
use crate::descriptors::Descriptors;
use crate::engine::{Engine, NameLookup};
use crate::lock::{Guard, PidLock};
use crate::record::Record;
use crate::shared::Shared;
use crate::{attempts, clock, copy_sync, log, real};

/// Differs from the magic numbers of liblustreapi and the C library, so that a function we do not wrap fails
/// with EINVAL.
const MAGIC: u32 = 0xC0BE_5123;

/// How long registration waits for the daemon. After that the copytool starts anyway, and recv keeps trying
/// to connect.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay in milliseconds between attempts to reopen descriptors.
const REPAIR_RETRY_MS: u64 = 100;
/// Maximum number of waits for the record pipe, of up to 100 ms each, before a record is dropped.
const MAX_RECORD_WAITS: u32 = 600;

/// A registered copytool. It is never freed, because unregistering can happen in a signal handler while other
/// threads still use it.
///
/// The real liblustreapi reads only `head`. The other fields are private to this library.
#[derive(Debug)]
#[repr(C)]
pub(crate) struct Handle {
    head: UnsafeCell<hsm_copytool_private>,
    unregistered: AtomicBool,
    /// State shared with forked children.
    pub shared: &'static Shared,
    lock: PidLock,
    engine: UnsafeCell<Engine>,
    fds: Descriptors,
    /// Number of calls in progress. Descriptors are not closed while it is nonzero.
    active_calls: AtomicUsize,
    /// The last observed `O_NONBLOCK` setting for recv.
    nonblocking: AtomicBool,
    /// Unknown if the command line has no `--hsm-root`.
    archive: Option<WatchedArchive>,
    /// The previously registered copytool; see [`LAST_REGISTERED`].
    previous: AtomicPtr<Self>,
}

/// Head of the linked list of registered copytools, used to detect a second registration for the same file
/// system.
static LAST_REGISTERED: AtomicPtr<Handle> = AtomicPtr::new(ptr::null_mut());

/// Guard for a call in progress. The last guard dropped after unregistering closes the descriptors.
#[derive(Debug)]
pub(crate) struct ActiveCall(&'static Handle);

impl Drop for ActiveCall {
    fn drop(&mut self) {
        if self.0.active_calls.fetch_sub(1, Ordering::SeqCst) == 1 && self.0.is_unregistered() {
            self.0.close();
        }
    }
}

// SAFETY: all mutable state except `head` and `engine` is atomic. `engine` is accessed only under the lock.
// The descriptors in `head` are written only when they are closed or replaced, and liblustreapi gives no
// stronger guarantee to threads that still use them.
unsafe impl Sync for Handle {}
// SAFETY: no field is tied to a particular thread.
unsafe impl Send for Handle {}

fn negative_errno(error: &io::Error) -> c_int {
    -error.raw_os_error().unwrap_or(libc::EIO)
}

/// Refuses a copytool that would report copies which no restore can find.
fn checked_archive() -> Result<Option<WatchedArchive>, c_int> {
    let refuse = |reason: &dyn Display, errno: c_int| {
        log::line(Level::Error, &format!("cannot register the copytool: {reason}"));
        -errno
    };

    let options = Options::of_this_process().map_err(|error| refuse(&error, libc::EINVAL))?;
    if options.dry_run {
        return Err(refuse(&"with --dry-run, it would mark files as archived without a copy", libc::EINVAL));
    }
    if options.has_bad_chunk_size {
        return Err(refuse(
            &"--chunk-size must be above 0 and below 2048 (MiB), or its copies can be empty",
            libc::EINVAL,
        ));
    }

    let archive = options.hsm_root.as_deref().map(WatchedArchive::new);
    archive.iter().try_for_each(WatchedArchive::check).map_err(|error| refuse(&error, libc::ENODEV))?;
    Ok(archive)
}

impl Handle {
    /// Returns whether the archive was unmounted since the registration, and logs it if so.
    pub(crate) fn has_lost_archive(&self) -> bool {
        let Some(Err(error)) = self.archive.as_ref().map(WatchedArchive::check) else { return false };
        log::line(Level::Error, &format!("the copytool's request fails: {error}"));
        true
    }

    /// Logs an error, and returns its errno.
    pub(crate) fn sync_copy(&self, fid: Fid) -> Result<(), c_int> {
        let Some(archive) = &self.archive else { return Ok(()) };
        copy_sync::sync(archive.root(), fid).map_err(|error| {
            log::line(Level::Error, &format!("cannot sync the copy of {fid} in the archive: {error}"));
            -negative_errno(&error)
        })
    }

    /// Returns the handle behind a copytool pointer if this library created it.
    ///
    /// # Safety
    ///
    /// `ct` must be null or come from a register function, either ours or liblustreapi's.
    pub(crate) unsafe fn of(ct: *const hsm_copytool_private) -> Option<&'static Self> {
        // SAFETY: every kind of copytool handle starts with its magic number.
        let magic = unsafe { ct.cast::<u32>().as_ref() }?;
        if *magic != MAGIC {
            return None;
        }
        // SAFETY: our magic number implies a `Handle`, which is never freed.
        unsafe { ct.cast::<Self>().as_ref() }
    }

    /// Returns the pointer that represents this handle in the C API.
    pub(crate) fn as_ct(&'static self) -> *mut hsm_copytool_private {
        self.head.get()
    }

    /// Reads the configuration, opens the file system and briefly tries to connect to the daemon.
    pub(crate) fn register(mnt: &CStr, archives: &[c_int], flags: c_int) -> Result<&'static Self, c_int> {
        let archive_ids = archive_ids(archives)?;
        let (config, servers) = load_config().map_err(|error| {
            log::line(Level::Error, &error.to_string());
            -libc::EINVAL
        })?;
        let fsname = search_fsname(mnt)?;
        let archive = checked_archive()?;

        let nonblocking = flags & libc::O_NONBLOCK != 0;
        let fds = Self::open_descriptors(mnt, nonblocking)?;
        let engine = Engine::new(Shim::new(config.shim(fsname, archive_ids, nonblocking)), servers);
        let handle = Self::allocate(mnt, fds, engine, nonblocking, archive)?;

        if let Err(error) = handle.first_connection() {
            handle.unregister();
            return Err(error);
        }
        handle.add_to_registered();
        Ok(handle)
    }

    /// Opens the descriptors for a file system, unless this process already has a copytool for it.
    fn open_descriptors(mnt: &CStr, nonblocking: bool) -> Result<Descriptors, c_int> {
        let fds = Descriptors::open(mnt, nonblocking).map_err(|failure| {
            log::line(Level::Error, &failure.to_string());
            negative_errno(&failure.source)
        })?;

        if Self::is_registered(fds.mnt.opened_as()) {
            fds.close();
            let mnt = mnt.to_string_lossy();
            log::line(
                Level::Error,
                &format!("cannot register the copytool: this process already has one registered for {mnt}"),
            );
            return Err(-libc::EEXIST);
        }
        Ok(fds)
    }

    /// Creates the handle and its shared memory. Neither is ever freed.
    ///
    /// The calling process becomes the owner of the connection to the daemon. On failure, closes `fds` and
    /// returns a negative errno.
    fn allocate(
        mnt: &CStr,
        fds: Descriptors,
        engine: Engine,
        nonblocking: bool,
        archive: Option<WatchedArchive>,
    ) -> Result<&'static Self, c_int> {
        let shared = Shared::new().map_err(|error| {
            fds.close();
            negative_errno(&error)
        })?;
        shared.set_owner(clock::pid());

        let head = hsm_copytool_private {
            magic: MAGIC as c_int,
            mnt: CString::from(mnt).into_raw(),
            kuch: ptr::null_mut(),
            mnt_fd: fds.mnt.get(),
            open_by_fid_fd: fds.by_fid.get(),
            kuc: ptr::null_mut(),
        };
        Ok(Box::leak(Box::new(Self {
            head: UnsafeCell::new(head),
            unregistered: AtomicBool::new(false),
            shared,
            lock: PidLock::default(),
            engine: UnsafeCell::new(engine),
            fds,
            active_calls: AtomicUsize::new(0),
            nonblocking: AtomicBool::new(nonblocking),
            archive,
            previous: AtomicPtr::new(ptr::null_mut()),
        })))
    }

    /// Returns whether this process already has a copytool for the file system with this root (device and
    /// inode). A second copytool must be rejected: both would receive the requests, as they would from
    /// Lustre, and run them twice.
    fn is_registered(root: (u64, u64)) -> bool {
        let mut next = LAST_REGISTERED.load(Ordering::Acquire);
        // SAFETY: the list contains only handles, which are never freed.
        while let Some(handle) = unsafe { next.as_ref() } {
            if !handle.is_unregistered() && handle.fds.mnt.opened_as() == root && handle.is_owner_alive() {
                return true;
            }
            next = handle.previous.load(Ordering::Acquire);
        }
        false
    }

    fn add_to_registered(&'static self) {
        let me = ptr::from_ref(self).cast_mut();
        let mut last = LAST_REGISTERED.load(Ordering::Acquire);
        loop {
            self.previous.store(last, Ordering::Release);
            match LAST_REGISTERED.compare_exchange_weak(last, me, Ordering::AcqRel, Ordering::Acquire) {
                Ok(_) => return,
                Err(seen) => last = seen,
            }
        }
    }

    /// Returns a guard that the caller must hold for the duration of a C API call.
    pub(crate) fn enter(&'static self) -> ActiveCall {
        self.active_calls.fetch_add(1, Ordering::SeqCst);
        ActiveCall(self)
    }

    /// Tries to connect to the daemon. Fails only if the daemon's host name does not exist, which is a
    /// mistake in the configuration. An unreachable daemon is not an error.
    fn first_connection(&'static self) -> Result<(), c_int> {
        let deadline = clock::now() + REGISTER_TIMEOUT;
        loop {
            let ready = self.with_engine(|engine| {
                engine.run(self, NameLookup::Allowed);
                if engine.unresolvable() { Err(-libc::EIO) } else { Ok(engine.is_ready()) }
            })?;
            if ready {
                return Ok(());
            }
            let left = deadline.since(clock::now());
            if left.is_zero() {
                log::line(
                    Level::Warn,
                    "the coordinator is not reachable yet; starting the copytool anyway and retrying \
                     in the background",
                );
                return Ok(());
            }
            self.wait(left);
        }
    }

    /// Runs `action` on the engine, waiting for the lock if necessary.
    pub(crate) fn with_engine<T>(&'static self, action: impl FnOnce(&mut Engine) -> T) -> T {
        let guard = self.lock.lock();
        self.locked(guard, action)
    }

    fn locked<T>(&'static self, guard: Guard<'_>, action: impl FnOnce(&mut Engine) -> T) -> T {
        // SAFETY: the guard proves exclusive access to the engine within this process, and is held until
        // `action` returns.
        let engine = unsafe { &mut *self.engine.get() };
        let result = action(engine);
        drop(guard);
        result
    }

    /// Drives the connection if this process owns it and no other thread holds the lock.
    pub(crate) fn drive_connection(&'static self, name_lookup: NameLookup) {
        if self.is_unregistered() || self.shared.owner() != clock::pid() {
            return;
        }
        if let Some(guard) = self.lock.try_lock() {
            self.locked(guard, |engine| engine.run(self, name_lookup));
        }
    }

    /// Waits for an epoll event, but no longer than `timeout`.
    pub(crate) fn wait(&self, timeout: Duration) {
        let millis = c_int::try_from(timeout.as_millis()).unwrap_or(c_int::MAX).max(1);
        self.wait_millis(millis);
    }

    /// Waits for an epoll event.
    pub(crate) fn wait_forever(&self) {
        self.wait_millis(-1);
    }

    fn wait_millis(&self, millis: c_int) {
        let mut event = libc::epoll_event { events: 0, u64: 0 };
        // SAFETY: `event` holds the one event requested. Callers treat an error or signal like an event.
        let n = unsafe { libc::epoll_wait(self.fds.epoll.get(), &mut event, 1, millis) };
        if n < 0 && io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            // The copytool has closed the epoll descriptor. The next iteration reopens it; the sleep prevents
            // a busy loop if that fails.
            let delay = u64::try_from(millis).unwrap_or(REPAIR_RETRY_MS).min(REPAIR_RETRY_MS);
            std::thread::sleep(Duration::from_millis(delay));
        }
    }

    /// Returns whether recv is non-blocking. It reads the descriptor's flag, because the copytool may change
    /// it.
    pub(crate) fn nonblocking(&self) -> bool {
        if self.fds.can_wait() {
            // SAFETY: F_GETFL takes no argument and changes nothing.
            let flags = unsafe { libc::fcntl(self.fds.epoll.get(), libc::F_GETFL) };
            self.nonblocking.store(flags >= 0 && flags & libc::O_NONBLOCK != 0, Ordering::Release);
        }
        self.nonblocking.load(Ordering::Acquire)
    }

    /// Reopens the descriptors that the copytool has closed. Returns whether the epoll descriptor is new. The
    /// caller must hold the lock.
    pub(crate) fn repair_descriptors(&self) -> bool {
        log::line(Level::Warn, "the copytool closed file descriptors of the mover library; reopening them");
        // SAFETY: `head` lives as long as the process, and its string is never freed.
        let mnt = unsafe { CStr::from_ptr((*self.head.get()).mnt) };
        match self.fds.repair_descriptors(mnt, self.nonblocking.load(Ordering::Acquire)) {
            Ok(new) => {
                self.update_head();
                new
            }
            Err(failure) => {
                log::line(Level::Error, &failure.to_string());
                false
            }
        }
    }

    /// Copies the current descriptors into `head`, where the real liblustreapi reads them.
    fn update_head(&self) {
        // SAFETY: `head` lives as long as the process. A concurrent reader can at worst see a closed
        // descriptor, as it can with the real library.
        unsafe {
            (*self.head.get()).mnt_fd = self.mnt_fd();
            (*self.head.get()).open_by_fid_fd = self.by_fid_fd();
        }
    }

    pub(crate) fn is_unregistered(&self) -> bool {
        self.unregistered.load(Ordering::Acquire)
    }

    pub(crate) fn fds(&self) -> &Descriptors {
        &self.fds
    }

    /// Returns the descriptor of the file system's root, or -1 after unregistering.
    pub(crate) fn mnt_fd(&self) -> c_int {
        self.fds.mnt.get()
    }

    /// Returns the descriptor of `.lustre/fid`, or -1 after unregistering.
    pub(crate) fn by_fid_fd(&self) -> c_int {
        self.fds.by_fid.get()
    }

    /// Opens a file to read its attributes. liblustreapi opens a released file in the same way, which does
    /// not wait for a restore.
    pub(crate) fn open_file(&self, fid: lustreapi_sys::Fid) -> io::Result<std::fs::File> {
        let name = std::ffi::CString::new(fid.file_name())?;
        let flags = libc::O_RDONLY | libc::O_NOFOLLOW | libc::O_NONBLOCK | libc::O_CLOEXEC;
        // SAFETY: the name is NUL-terminated.
        let fd = unsafe { libc::openat(self.by_fid_fd(), name.as_ptr(), flags) };
        if fd < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: the descriptor was just opened and has no other owner.
        Ok(unsafe { std::os::fd::FromRawFd::from_raw_fd(fd) })
    }

    /// Writes a record to the record pipe. The process that owns the connection to the daemon reads that
    /// pipe. The owner may be the calling process.
    ///
    /// Blocks while the pipe is full, for up to `MAX_RECORD_WAITS` waits (about a minute). The record is
    /// dropped, with only a log message, in these cases:
    ///
    /// - The pipe is still full after that time.
    /// - The write fails.
    /// - The pipe is full, and the owner has exited or unregistered.
    /// - The copytool has closed the pipe, and this process cannot reopen it.
    pub(crate) fn send_record(&'static self, record: &Record) {
        let bytes = record.encode();
        let mut waits = 0;
        loop {
            let may_wait_again = waits < MAX_RECORD_WAITS;
            waits += 1;

            // Never write to the descriptor if its number now refers to one of the copytool's files.
            if !self.fds.records_writer.is_ours() {
                if self.is_unregistered() {
                    return self.log_dropped_record(record, "the copytool has unregistered");
                }
                if self.shared.owner() != clock::pid() || !may_wait_again {
                    return self
                        .log_dropped_record(record, "the copytool closed the library's internal pipe");
                }
                self.repair_or_sleep();
                continue;
            }

            match write_when_ready(self.fds.records_writer.get(), &bytes) {
                PipeWrite::Written => return,
                PipeWrite::Failed(error) => return self.log_dropped_record(record, &error.to_string()),
                PipeWrite::Interrupted => {}
                PipeWrite::Full => {
                    if let Some(reason) = self.reason_to_stop_waiting(may_wait_again) {
                        return self.log_dropped_record(record, reason);
                    }
                }
            }

            // In a single-threaded copytool, only this thread can drain a full pipe. `drive_connection` reads
            // the pipe if this process holds the connection to the daemon.
            self.drive_connection(NameLookup::Deferred);
        }
    }

    /// Returns a reason to stop waiting if no process is going to read the full record pipe.
    fn reason_to_stop_waiting(&self, may_wait_again: bool) -> Option<&'static str> {
        if self.is_unregistered() || !self.is_owner_alive() || self.shared.is_closed() {
            Some("the copytool's main process has exited or unregistered")
        } else if !may_wait_again {
            // Give up to avoid a deadlock with a parent that waits for this child without reading the pipe.
            Some("the copytool's main process is not reading the library's internal pipe")
        } else {
            None
        }
    }

    fn log_dropped_record(&self, record: &Record, why: &str) {
        log::line(
            Level::Error,
            &format!("cannot report the state of {} to the coordinator: {why}", record.key),
        );
    }

    /// Reopens closed descriptors, or sleeps briefly if another thread holds the lock.
    fn repair_or_sleep(&'static self) {
        match self.lock.try_lock() {
            Some(guard) => self.locked(guard, |engine| engine.repair_descriptors(self)),
            None => std::thread::sleep(Duration::from_millis(10)),
        }
    }

    /// Returns whether the process that owns the connection still exists.
    fn is_owner_alive(&self) -> bool {
        let owner = self.shared.owner();
        if owner == clock::pid() {
            return true;
        }
        // SAFETY: signal 0 only checks that the process exists.
        let result = unsafe { libc::kill(owner, 0) };
        result == 0 || io::Error::last_os_error().raw_os_error() != Some(libc::ESRCH)
    }

    /// Returns whether work must stop because the daemon may have assigned it to another mover.
    ///
    /// A forked child cannot renew the lease, and neither can a parent that is waiting for that child. A
    /// child therefore treats the lease as valid while its parent is alive but has not serviced the
    /// connection recently.
    ///
    /// If the parent has exited, the child's lease is void regardless of its expiry time. The next process
    /// with the same mover id does not claim the child's request, so the daemon immediately dispatches it
    /// again. If the daemon grants no leases, the child continues, as with the C library.
    pub(crate) fn lease_expired(&self) -> bool {
        let now = clock::now();
        if self.shared.has_lease() && !self.is_owner_alive() {
            return true;
        }
        if !self.shared.lease_expired(now) {
            return false;
        }
        const RECENT_ACTIVITY_WINDOW: Duration = Duration::from_secs(10);
        self.shared.owner() == clock::pid() || now.since(self.shared.driven_at()) < RECENT_ACTIVITY_WINDOW
    }

    /// Waits up to `timeout` for a valid lease, and drives the connection meanwhile. Returns whether the
    /// lease is valid.
    pub(crate) fn await_lease(&'static self, timeout: Duration) -> bool {
        let deadline = clock::now() + timeout;
        while self.lease_expired() {
            self.drive_connection(NameLookup::Allowed);
            if !self.lease_expired() {
                break;
            }
            let left = deadline.since(clock::now());
            if left.is_zero() || self.is_unregistered() || !self.is_owner_alive() {
                return false;
            }
            let delay = left.min(Duration::from_millis(100));
            if self.shared.owner() == clock::pid() { self.wait(delay) } else { std::thread::sleep(delay) }
        }
        true
    }

    /// Unregisters the copytool. It neither allocates nor blocks, so it may be called from a signal handler.
    ///
    /// The connection is only half closed, so that the daemon sends no more work, but can still tell when the
    /// threads and children that write to the archive have exited.
    pub(crate) fn unregister(&'static self) {
        if self.unregistered.swap(true, Ordering::SeqCst) {
            return;
        }
        // A child that inherited the signal handler must not shut down its parent's connection.
        if self.shared.owner() == clock::pid() {
            self.shared.close();
            if self.fds.socket.is_ours() {
                net::end_output(self.fds.socket.get());
            }
        }
        self.wake();
        // Calls in progress still use the descriptors. In that case, the last of these calls closes them.
        if self.active_calls.load(Ordering::SeqCst) == 0 {
            self.close();
        }
    }

    /// Closes all descriptors, but keeps the socket until the last ARCHIVE or REMOVE has ended. A child with running
    /// attempts keeps the record pipe, so that it can still report to its parent.
    fn close(&'static self) {
        let Descriptors { mnt, by_fid, epoll, timer, wake, records_reader, records_writer, socket } =
            &self.fds;
        for descriptor in [timer, epoll, wake, mnt, by_fid] {
            descriptor.close();
        }
        if !attempts::any_write(self) {
            socket.close();
        }
        self.update_head();
        if self.shared.owner() == clock::pid() || !attempts::any(self) {
            records_writer.close();
            records_reader.close();
        }
    }

    /// Wakes the threads that are blocked in recv.
    pub(crate) fn wake(&self) {
        if !self.fds.wake.is_ours() {
            return;
        }
        let one = 1u64;
        // SAFETY: an eventfd takes exactly eight bytes. The write cannot block before the counter reaches
        // 2^64.
        unsafe { libc::write(self.fds.wake.get(), ptr::from_ref(&one).cast(), 8) };
    }
}

/// The result of one attempt to write to the record pipe.
enum PipeWrite {
    Written,
    Full,
    Interrupted,
    Failed(io::Error),
}

/// Writes to a pipe if it has room within 100 ms.
fn write_when_ready(pipe: c_int, bytes: &[u8]) -> PipeWrite {
    let mut poll = libc::pollfd { fd: pipe, events: libc::POLLOUT, revents: 0 };
    // SAFETY: the pointer refers to one `pollfd`, and the count is 1.
    if unsafe { libc::poll(&mut poll, 1, 100) } <= 0 {
        return PipeWrite::Full;
    }

    // SAFETY: the pointer and length are those of `bytes`. The pipe write is atomic.
    if unsafe { libc::write(pipe, bytes.as_ptr().cast(), bytes.len()) } >= 0 {
        return PipeWrite::Written;
    }
    match io::Error::last_os_error() {
        error if error.kind() == io::ErrorKind::Interrupted => PipeWrite::Interrupted,
        error => PipeWrite::Failed(error),
    }
}

/// Loads the configuration and the TLS credentials, and applies the verbosity.
fn load_config() -> error::Result<(Config, Servers)> {
    let env = |name: &str| std::env::var_os(name).map(|value| value.to_string_lossy().into_owned());
    // Apply this variable first, so that it covers messages logged while loading.
    if let Some(verbosity) = env("COORDINATOOL_VERBOSE").and_then(|text| text.parse().ok()) {
        log::set_verbosity(verbosity);
    }

    let config = Config::load(env, log::line)?;
    log::set_verbosity(config.verbosity);
    let servers = Servers::from_config(&config, log::line)?;
    Ok((config, servers))
}

/// Validates the copytool's archive ids. As in liblustreapi, a 0 anywhere means all archives.
fn archive_ids(archives: &[c_int]) -> Result<Vec<u32>, c_int> {
    if archives.contains(&0) {
        return Ok(Vec::new());
    }
    if archives.len() > LL_HSM_MAX_ARCHIVES_PER_AGENT {
        log::line(
            Level::Error,
            &format!(
                "cannot register the copytool: it has more than {LL_HSM_MAX_ARCHIVES_PER_AGENT} archive ids"
            ),
        );
        return Err(-libc::EINVAL);
    }

    let mut ids = Vec::with_capacity(archives.len());
    for &id in archives {
        let Ok(id) = u32::try_from(id) else {
            log::line(Level::Error, &format!("cannot register the copytool: archive id {id} is negative"));
            return Err(-libc::EINVAL);
        };
        ids.push(id);
    }
    Ok(ids)
}

/// Returns the name of the file system mounted at `mnt`, using liblustreapi. An error is logged, and returned
/// as a negative errno.
fn search_fsname(mnt: &CStr) -> Result<String, c_int> {
    let Some(search) = real::search_fsname() else {
        log::line(
            Level::Error,
            "cannot register the copytool: liblustreapi does not provide llapi_search_fsname",
        );
        return Err(-libc::EIO);
    };

    // File system names have at most 8 characters; the rest of the buffer is a safety margin.
    let mut name = [0u8; 256];
    // SAFETY: `mnt` is NUL-terminated, and the buffer is longer than any name.
    let rc = unsafe { search(mnt.as_ptr(), name.as_mut_ptr().cast::<c_char>()) };
    if rc != 0 {
        let error = io::Error::from_raw_os_error(-rc);
        log::line(
            Level::Error,
            &format!("cannot find a Lustre file system at {}: {error}", mnt.to_string_lossy()),
        );
        return Err(rc);
    }

    let name = name.split(|byte| *byte == 0).next().unwrap_or_default();
    Ok(String::from_utf8_lossy(name).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_ids_are_validated_like_liblustreapi() {
        assert_eq!(archive_ids(&[]), Ok(Vec::new()));
        assert_eq!(archive_ids(&[1, 7]), Ok(vec![1, 7]));
        assert_eq!(archive_ids(&[1, 0, -2]), Ok(Vec::new()));
        assert_eq!(archive_ids(&[1, -2]), Err(-libc::EINVAL));
        assert_eq!(archive_ids(&[1; 1025]), Err(-libc::EINVAL));
    }

    #[test]
    fn the_handle_starts_with_the_liblustreapi_layout() {
        assert_eq!(std::mem::offset_of!(Handle, head), 0);
        assert!(std::mem::offset_of!(Handle, unregistered) >= 40);
    }
}
