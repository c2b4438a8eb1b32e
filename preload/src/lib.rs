//! `libcoordinatool_client.so`: when preloaded into an unmodified copytool, it replaces the copytool
//! functions of liblustreapi, so that requests come from the coordinator instead of the kernel.
//!
//! This module is the C interface. The real liblustreapi still performs each action. The wrappers for begin,
//! progress and end (`llapi_hsm_action_*`) observe the action, and stop it if another mover has taken over
//! its request. The wrapper for `fsetxattr` corrects the layout of a restored file. Calls from programs that never register, and
//! calls with handles of other libraries, pass through unchanged.
//!
//! The library has no thread of its own, apart from the lookups in `probe.rs`. The thread that calls recv
//! (`llapi_hsm_copytool_recv`) drives the connection. Begin, progress and end also drive it, so that lease renewals
//! and completions do not have to wait for a single-threaded copytool to call recv again.

#![warn(unreachable_pub)]

mod archive_error;
mod archive_size;
mod archive_source;
mod attempts;
mod children;
mod clock;
mod command_line;
mod completion;
mod copy_sync;
mod descriptor;
mod descriptors;
mod engine;
mod guards;
mod handle;
mod lock;
mod log;
mod memory;
mod probe;
mod real;
mod record;
mod restore_commit;
mod restore_layout;
mod restore_outage;
mod restore_size;
mod shared;

use std::ffi::{CStr, c_char, c_int, c_void};
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};

use attempts::Attempt;
use coordinatool_hsm_protocol::action::RequestKey;
use coordinatool_hsm_protocol::shim::Level;
use coordinatool_mover_link::completion::LEASE_WAIT_TIMEOUT;
use coordinatool_mover_link::guards::Release;
use engine::{BlockingTask, Engine, NameLookup};
use handle::Handle;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{self, hsm_action_item, hsm_action_list, hsm_extent, hsm_progress, lu_fid};
use lustreapi_sys::ioctl;
use real::{Ct, Hcp};
use record::{Kind, Record};

/// Runs `body` and returns `on_panic` if it panics, so that a bug in this library does not crash the
/// copytool.
fn catch_panic(on_panic: c_int, body: impl FnOnce() -> c_int) -> c_int {
    catch_unwind(AssertUnwindSafe(body)).unwrap_or_else(|_| {
        log::line(
            Level::Error,
            "internal error in the mover library; please report it together with the preceding log lines",
        );
        on_panic
    })
}

/// Registers with the coordinator instead of the MDTs.
///
/// Waits a few seconds for the coordinator, and succeeds even if it is unreachable. Fails with the error from
/// opening the file system, with EINVAL for an invalid configuration or archive id, or with EIO if the
/// coordinator's host name does not exist.
///
/// # Safety
///
/// As for liblustreapi: `priv_` must be writable, `mnt` must be a C string, and `archives` must have
/// `archive_count` elements.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_register(
    priv_: *mut *mut Ct,
    mnt: *const c_char,
    archive_count: c_int,
    archives: *mut c_int,
    rfd_flags: c_int,
) -> c_int {
    catch_panic(-libc::EIO, || {
        if priv_.is_null() || mnt.is_null() || (archive_count > 0 && archives.is_null()) {
            return -libc::EINVAL;
        }
        if real::begin().is_none() || real::end().is_none() || real::progress().is_none() {
            log::line(
                Level::Error,
                "cannot register the copytool: liblustreapi is not loaded in this process",
            );
            return -libc::EIO;
        }

        let archives = match usize::try_from(archive_count) {
            // SAFETY: the caller guarantees `count` elements, and the pointer was checked for null above.
            Ok(count) if count > 0 => unsafe { std::slice::from_raw_parts(archives, count) },
            _ => &[],
        };
        // SAFETY: the caller passes a NUL-terminated string.
        let mnt = unsafe { CStr::from_ptr(mnt) };

        match Handle::register(mnt, archives, rfd_flags) {
            Ok(handle) => {
                children::watch_forks();
                // SAFETY: the caller passes a writable pointer.
                unsafe { *priv_ = handle.as_ct() };
                0
            }
            Err(rc) => rc,
        }
    })
}

/// Unregisters the copytool. It may be called from a signal handler.
///
/// # Safety
///
/// As for liblustreapi: `priv_` must be null or point to a copytool handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_unregister(priv_: *mut *mut Ct) -> c_int {
    if priv_.is_null() {
        return -libc::EINVAL;
    }
    // SAFETY: the caller passes a copytool handle or null.
    let Some(handle) = (unsafe { Handle::of(*priv_) }) else {
        return match real::unregister() {
            // SAFETY: the caller's arguments are forwarded unchanged.
            Some(real) if !unsafe { *priv_ }.is_null() => unsafe { real(priv_) },
            _ => -libc::EINVAL,
        };
    };
    if handle.is_unregistered() {
        return -libc::EINVAL;
    }
    handle.unregister();
    // SAFETY: the caller passes a writable pointer, which liblustreapi also clears.
    unsafe { *priv_ = std::ptr::null_mut() };
    0
}

/// Returns a descriptor that becomes readable when recv has work to do. Recv may still return EAGAIN
/// afterwards.
///
/// # Safety
///
/// As for liblustreapi: `ct` must be null or a copytool handle.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_get_fd(ct: *mut Ct) -> c_int {
    catch_panic(-libc::EINVAL, || {
        // SAFETY: the caller passes a copytool handle or null.
        let Some(handle) = (unsafe { Handle::of(ct) }) else {
            return match real::get_fd() {
                // SAFETY: the caller's argument is forwarded unchanged.
                Some(real) if !ct.is_null() => unsafe { real(ct) },
                _ => -libc::EINVAL,
            };
        };
        if handle.is_unregistered() {
            return -libc::EINVAL;
        }
        let _call = handle.enter();
        // A copytool that polls the descriptor is not in recv, so work must be fetched in advance. A forked
        // child must not touch its parent's connection.
        if handle.shared.owner() == clock::pid() {
            handle.with_engine(|engine| {
                engine.set_eager();
                engine.run(handle, NameLookup::Deferred);
            });
        }
        handle.fds().epoll.get()
    })
}

/// Returns the next action list, which stays valid until the next call.
///
/// Blocks until a list is available, even across connection failures. A non-blocking copytool gets EAGAIN
/// instead. Returns ESHUTDOWN after unregistering.
///
/// # Safety
///
/// As for liblustreapi: `ct` must be null or a copytool handle, and the other two pointers must be null or
/// writable.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_copytool_recv(
    ct: *mut Ct,
    halh: *mut *mut hsm_action_list,
    msgsize: *mut c_int,
) -> c_int {
    // Return ESHUTDOWN after a panic, because copytools retry any other error immediately and would spin.
    catch_panic(-libc::ESHUTDOWN, || {
        // SAFETY: the caller passes a copytool handle or null.
        let Some(handle) = (unsafe { Handle::of(ct) }) else {
            return match real::recv() {
                // SAFETY: the caller's arguments are forwarded unchanged.
                Some(real) if !ct.is_null() => unsafe { real(ct, halh, msgsize) },
                _ => -libc::EINVAL,
            };
        };
        if halh.is_null() || msgsize.is_null() {
            return -libc::EINVAL;
        }

        match recv(handle) {
            Ok((list, len)) => {
                // SAFETY: both pointers are non-null, and the caller guarantees that they are writable.
                unsafe {
                    *halh = list;
                    *msgsize = c_int::try_from(len).unwrap_or(c_int::MAX);
                }
                0
            }
            Err(rc) => rc,
        }
    })
}

/// An action list and its length in bytes.
type ActionList = (*mut hsm_action_list, usize);

/// Drives the connection until an action list is available, and makes the calling process the owner of the
/// connection. Fails with `-ESHUTDOWN` after unregistering, and with `-EAGAIN` instead of waiting if the
/// copytool is non-blocking. Name lookups and calls to an MDT can block even then.
fn recv(handle: &'static Handle) -> Result<ActionList, c_int> {
    let _call = handle.enter();
    // The copytool may have daemonized since it registered, so the calling process takes over the connection.
    handle.shared.set_owner(clock::pid());

    loop {
        if handle.is_unregistered() {
            return Err(-libc::ESHUTDOWN);
        }

        // The blocking tasks run without the lock, because they can wait for an MDT.
        let (list, blocking_tasks) = handle.with_engine(|engine| poll_for_list(handle, engine));
        for task in blocking_tasks {
            run_blocking_task(handle, task);
        }

        match list {
            Some(list) => return Ok(list),
            None if handle.is_unregistered() => return Err(-libc::ESHUTDOWN),
            None if handle.nonblocking() => return Err(-libc::EAGAIN),
            // A signal only causes another iteration, like `read` with SA_RESTART.
            None => handle.wait_forever(),
        }
    }
}

/// Drives the connection. Returns the next list if there is one, and the tasks that the caller must run.
fn poll_for_list(handle: &'static Handle, engine: &mut Engine) -> (Option<ActionList>, Vec<BlockingTask>) {
    engine.clear_wake(handle);
    if handle.is_unregistered() {
        // Pass the wakeup on, because every thread that is blocked in recv must see the shutdown.
        handle.wake();
        return (None, Vec::new());
    }

    engine.run(handle, NameLookup::Allowed);
    let list = engine.next_list(handle);
    if list.is_some() {
        // Prefetch the next list for a polling copytool, and update the descriptor's readiness.
        engine.run(handle, NameLookup::Deferred);
    } else {
        engine.want_work(handle, NameLookup::Allowed);
    }
    (list, engine.blocking_tasks())
}

fn run_blocking_task(handle: &'static Handle, task: BlockingTask) {
    match task {
        BlockingTask::Probe(key) => {
            // Without an answer, the request is probed again after its next timeout.
            if let Some(gone) = probe::is_gone_unless_blocked(handle, key.fid) {
                handle.with_engine(|engine| engine.probed(handle, key, gone));
            }
        }
        BlockingTask::ReportFailure(item, errno) => engine::report_failure_to_mdt(handle, &item, errno),
    }
}

/// Begins an action through the real library if its request is still assigned to this mover.
///
/// Otherwise it returns ECANCELED, even if `is_error` is set, so that nothing is reported to the MDT. The REMOVE
/// of a released file fails with EBUSY, and the RESTORE of any other file with ECANCELED.
///
/// # Safety
///
/// As for liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_action_begin(
    phcp: *mut *mut Hcp,
    ct: *const Ct,
    hai: *const hsm_action_item,
    restore_mdt_index: c_int,
    restore_open_flags: c_int,
    is_error: bool,
) -> c_int {
    let Some(real) = real::begin() else { return -libc::EIO };
    catch_panic(-libc::EIO, || {
        if phcp.is_null() || ct.is_null() || hai.is_null() {
            return -libc::EINVAL;
        }

        // SAFETY: the caller's arguments are forwarded unchanged.
        let call_real = || unsafe { real(phcp, ct, hai, restore_mdt_index, restore_open_flags, is_error) };
        // SAFETY: the caller passes a copytool handle.
        let Some(handle) = (unsafe { Handle::of(ct) }) else { return call_real() };
        let _call = handle.enter();

        // SAFETY: the caller passes an item, which always includes the fixed-size header.
        let hai = unsafe { hai.read_unaligned() };
        let mut attempt = Attempt {
            key: RequestKey { cookie: hai.hai_cookie, fid: hai.hai_fid.into() },
            dfid: hai.hai_dfid.into(),
            action: hai.hai_action,
            generation: handle.shared.generation(),
            pid: clock::pid(),
            began_at: clock::now(),
            release: Release::default(),
            archive_id_errno: 0,
            stat: None,
            only_reports_failure: is_error,
            handle,
        };
        if handle.is_unregistered() {
            // The daemon gives the request to another mover, whose attempt even the report of a failure would end.
            return -libc::ESHUTDOWN;
        }
        if let Err(rc) = admit(&attempt) {
            return rc;
        }
        if attempt.writes_to_archive() && !is_error && handle.has_lost_archive() {
            return -libc::ENODEV;
        }
        // The mount point can have an old copy. This error passes the restore to the archive's other movers.
        if attempt.action == abi::HSMA_RESTORE && !is_error && handle.has_lost_archive() {
            return -libc::ENOENT;
        }
        if attempt.action == abi::HSMA_RESTORE && !is_error {
            match guards::begin_restore(&attempt) {
                Ok(release) => attempt.release = release,
                Err(errno) => return completion::fail_begin_of_restore(&attempt, errno),
            }
        }

        // From here on, a cancel of this REMOVE is ignored: see `Withhold::RemoveIsRunning`.
        let is_remove = attempt.action == abi::HSMA_REMOVE;
        if is_remove && !handle.shared.try_begin_remove(&attempt.key) {
            return -libc::ECANCELED;
        }

        // With `is_error`, the copytool only wants to report a failure.
        let rc = if is_remove && !is_error {
            // SAFETY: `phcp` is not null, and `call_real` is the real begin with that pointer.
            unsafe { guards::begin_remove(&attempt, phcp, call_real) }
        } else {
            call_real()
        };
        if is_remove && rc != 0 {
            handle.shared.end_remove(&attempt.key);
        }
        if attempt.action == abi::HSMA_RESTORE && !is_error && rc < 0 {
            return completion::fail_begin_of_restore(&attempt, -rc);
        }
        if rc == 0
            && attempt.action == abi::HSMA_ARCHIVE
            && !is_error
            // SAFETY: the real begin succeeded, so it has stored an action handle in `*phcp`.
            && let Some(file) = unsafe { completion::data_file(*phcp) }
        {
            attempt.archive_id_errno = guards::check_archive_id(&attempt, &file);
            attempt.stat = archive_source::StatHash::of(&file).ok();
        }
        if rc == 0 {
            // SAFETY: the real begin succeeded, so it has stored an action handle in `*phcp`.
            attempts::insert(unsafe { *phcp } as usize, &attempt);
            if attempt.action != abi::HSMA_CANCEL {
                handle.send_record(&record(&attempt, Kind::Begun, 0));
            }
            handle.drive_connection(NameLookup::Deferred);
        }
        rc
    })
}

/// Lets an attempt (one run of a request by the copytool) begin, or returns the negative errno for the
/// copytool. A request that this mover cannot run any more goes back to the daemon.
///
/// A cancel is always admitted. For other actions, this can block for up to `LEASE_WAIT_TIMEOUT` while the
/// lease is expired.
fn admit(attempt: &Attempt) -> Result<(), c_int> {
    let Attempt { key, handle, .. } = attempt;
    if attempt.action == abi::HSMA_CANCEL {
        return Ok(());
    }
    // The request was cancelled, or is no longer assigned to this mover.
    if !handle.shared.may_begin(key) {
        return Err(-libc::ECANCELED);
    }

    if let Some(other) = attempts::find_running(handle, key) {
        log::line(Level::Warn, &format!("not starting {key} again: it is already running in this process"));
        if handle.shared.is_stopped(key, other.generation) {
            // The earlier attempt is stopping and will not complete the request, so return the request to the
            // daemon.
            abandon(attempt);
        }
        return Err(-libc::EALREADY);
    }

    // Without a lease, the daemon may already have given the request to another mover.
    if !handle.await_lease(LEASE_WAIT_TIMEOUT) {
        log::line(
            Level::Warn,
            &format!("not starting {key}: the coordinator is unreachable and this mover's lease has expired"),
        );
        abandon(attempt);
        return Err(-libc::ECANCELED);
    }
    Ok(())
}

/// Blocks a request on this mover, and returns it to the daemon.
fn abandon(attempt: &Attempt) {
    attempt.handle.shared.refuse(&attempt.key);
    attempt.handle.send_record(&record(attempt, Kind::Abandoned, 0));
}

fn record(attempt: &Attempt, kind: Kind, status: c_int) -> Record {
    Record {
        kind,
        key: attempt.key,
        dfid: attempt.dfid,
        status,
        unheard: false,
        action: attempt.action,
        pid: clock::pid(),
    }
}

/// Reports progress. Returns ECANCELED if the action must stop, because the MDT cancelled it, the daemon
/// assigned it to another mover, or the lease has expired.
///
/// # Safety
///
/// As for liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_action_progress(
    hcp: *mut Hcp,
    he: *const hsm_extent,
    total: u64,
    hp_flags: c_int,
) -> c_int {
    let Some(real) = real::progress() else { return -libc::EIO };
    catch_panic(-libc::EIO, || {
        // SAFETY: the caller's arguments are forwarded unchanged.
        let call_real = || unsafe { real(hcp, he, total, hp_flags) };
        let Some(attempt) = attempts::get(hcp as usize) else { return call_real() };
        if he.is_null() {
            return -libc::EINVAL;
        }

        let _call = attempt.handle.enter();
        attempt.handle.drive_connection(NameLookup::Deferred);
        if attempt.action != abi::HSMA_CANCEL && !confirm_assignment(&attempt) {
            return -libc::ECANCELED;
        }

        if attempt.action != abi::HSMA_RESTORE {
            return call_real();
        }
        // SAFETY: `he` is not null, and the caller guarantees that it points to an extent.
        restore_progress(&attempt, unsafe { he.read_unaligned() }, hp_flags)
    })
}

/// Waits for a valid lease, and returns whether the attempt may continue. Without a lease it stops the
/// attempt.
fn confirm_assignment(attempt: &Attempt) -> bool {
    let Attempt { key, handle, .. } = *attempt;
    if attempt.is_stopped() {
        return false;
    }

    if !handle.await_lease(LEASE_WAIT_TIMEOUT) {
        let text =
            format!("stopping {key}: the coordinator is unreachable and this mover's lease has expired");
        log::line(Level::Warn, &text);
        handle.shared.refuse(&key);
        return false;
    }

    // The mover may have reconnected to renew the lease, and the daemon may have rejected its claim to the
    // request at that time.
    !attempt.is_stopped()
}

/// Reports the progress of a restore to its MDT. Returns 0 or a negative errno.
fn restore_progress(attempt: &Attempt, extent: hsm_extent, hp_flags: c_int) -> c_int {
    // Use the file's own FID. The first progress report with the volatile file's FID would permanently bind
    // the restore to this mover (Lustre mdt_coordinator.c), and no other mover could finish it.
    report_progress_of(attempt.key.fid, attempt, extent, hp_flags as u16)
}

/// Returns 0 or a negative errno.
fn report_progress_of(fid: Fid, attempt: &Attempt, extent: hsm_extent, hp_flags: u16) -> c_int {
    let progress = hsm_progress {
        hp_fid: lu_fid::from(fid),
        hp_cookie: attempt.key.cookie,
        hp_extent: extent,
        hp_flags,
        ..hsm_progress::default()
    };
    // SAFETY: the argument of this request is a struct hsm_progress.
    let rc = unsafe { libc::ioctl(attempt.handle.mnt_fd(), ioctl::HSM_PROGRESS, &progress) };
    if rc < 0 { -io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO) } else { rc }
}

/// Completes an action. The result is reported to the MDT through the real library, and to the daemon.
///
/// For a stopped attempt, resources are freed but the MDT's request is not affected, because another mover
/// may be running it. A restore that wrote less than the file's size at release fails with EBADMSG.
///
/// # Safety
///
/// As for liblustreapi.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn llapi_hsm_action_end(
    phcp: *mut *mut Hcp,
    he: *const hsm_extent,
    hp_flags: c_int,
    errval: c_int,
) -> c_int {
    let Some(real) = real::end() else { return -libc::EIO };
    catch_panic(-libc::EIO, || {
        // SAFETY: the caller's first two arguments are forwarded unchanged.
        let call_real = |flags, errval| unsafe { real(phcp, he, flags, errval) };
        if phcp.is_null() || he.is_null() {
            return call_real(hp_flags, errval);
        }

        // SAFETY: the caller passes a pointer to an action handle.
        let hcp = unsafe { *phcp };
        // Remove the entry before the real end frees the handle, because another begin may immediately reuse
        // its address.
        let Some(attempt) = attempts::take(hcp as usize) else { return call_real(hp_flags, errval) };
        // SAFETY: `*phcp` is the live handle of `attempt`, and `call_real` is the real end with that pointer.
        unsafe { completion::end(&attempt, phcp, hp_flags, errval, call_real) }
    })
}

/// Sets an extended attribute. During a restore, a layout goes through `restore_layout::set`.
///
/// # Safety
///
/// As for fsetxattr(2).
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fsetxattr(
    fd: c_int,
    name: *const c_char,
    value: *const c_void,
    size: usize,
    flags: c_int,
) -> c_int {
    let Some(real) = real::set_xattr() else { return fail_with(libc::ENOSYS) };
    // SAFETY: a name that is not null is a C string.
    let is_layout = !name.is_null() && restore_layout::is_layout_attribute(unsafe { CStr::from_ptr(name) });
    if !is_layout || value.is_null() || !attempts::any_restore() {
        // SAFETY: the caller's arguments are forwarded unchanged.
        return unsafe { real(fd, name, value, size, flags) };
    }

    // SAFETY: `value` is not null, and has `size` bytes.
    let stored = unsafe { std::slice::from_raw_parts(value.cast::<u8>(), size) };
    let set_layout = |layout: &[u8]| {
        // SAFETY: the layout has this length, and the other arguments are the caller's.
        match unsafe { real(fd, name, layout.as_ptr().cast(), layout.len(), flags) } {
            0 => Ok(()),
            _ => Err(io::Error::last_os_error().raw_os_error().unwrap_or(libc::EIO)),
        }
    };
    match catch_panic(libc::EIO, || restore_layout::set(stored, set_layout).err().unwrap_or(0)) {
        0 => 0,
        errno => fail_with(errno),
    }
}

/// Fails like a function of the C library.
fn fail_with(errno: c_int) -> c_int {
    // SAFETY: the C library returns a valid pointer to this thread's errno.
    unsafe { *libc::__errno_location() = errno };
    -1
}
