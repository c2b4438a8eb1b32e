//! The library's descriptors for one copytool. They are opened at registration and reopened if the copytool
//! closes them.

use std::ffi::CStr;
use std::fmt;
use std::io;

use crate::descriptor::Descriptor;

#[derive(Debug)]
pub(crate) struct Descriptors {
    /// The file system's root directory.
    pub mnt: Descriptor,
    /// `.lustre/fid`.
    pub by_fid: Descriptor,
    /// Watches everything that recv waits for. `llapi_hsm_copytool_get_fd` returns this descriptor.
    pub epoll: Descriptor,
    /// Fires at the state machine's next deadline.
    pub timer: Descriptor,
    /// Wakes recv when a list is ready or a task is pending that only recv may run.
    pub wake: Descriptor,
    /// Read end of the pipe that carries [`crate::record::Record`]s.
    pub records_reader: Descriptor,
    /// Write end of that pipe.
    pub records_writer: Descriptor,
    /// The connection to the daemon.
    pub socket: Descriptor,
}

/// Capacity of the record pipe. It must hold all records that children write while their parent waits for
/// them without reading.
const PIPE_BYTES: i32 = 1 << 20;

/// A system call that has failed.
#[derive(Debug)]
pub(crate) struct Failure {
    operation: String,
    pub source: io::Error,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.operation, self.source)
    }
}

fn with_context(operation: &str) -> impl FnOnce(io::Error) -> Failure {
    move |source| Failure { operation: operation.to_owned(), source }
}

fn check(result: i32) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

impl Descriptors {
    /// Opens all descriptors except the socket.
    pub(crate) fn open(mnt: &CStr, nonblocking: bool) -> Result<Self, Failure> {
        let none = Descriptor::none;
        let all = Self {
            mnt: none(),
            by_fid: none(),
            epoll: none(),
            timer: none(),
            wake: none(),
            records_reader: none(),
            records_writer: none(),
            socket: none(),
        };

        all.open_all(mnt, nonblocking).inspect_err(|_| all.close())?;
        Ok(all)
    }

    fn open_all(&self, mnt: &CStr, nonblocking: bool) -> Result<(), Failure> {
        self.open_root(mnt)?;
        self.open_epoll(nonblocking)?;
        self.open_timer()?;
        self.open_wake()?;
        self.open_pipe()?;

        for descriptor in [&self.timer, &self.wake, &self.records_reader] {
            self.watch_for_input(descriptor)?;
        }
        Ok(())
    }

    /// Closes all descriptors. It may be called repeatedly, and from a signal handler.
    pub(crate) fn close(&self) {
        let Self { mnt, by_fid, epoll, timer, wake, records_reader, records_writer, socket } = self;
        for descriptor in [socket, timer, epoll, wake, records_writer, records_reader, mnt, by_fid] {
            descriptor.close();
        }
    }

    fn open_root(&self, mnt: &CStr) -> Result<(), Failure> {
        let root = format!("cannot open the Lustre mount point {}", mnt.to_string_lossy());
        let readable = libc::O_RDONLY | libc::O_CLOEXEC;
        // SAFETY: mnt is a NUL-terminated string.
        let mnt =
            self.mnt.keep(unsafe { libc::open(mnt.as_ptr(), readable) }).map_err(with_context(&root))?;
        // SAFETY: the name is NUL-terminated.
        let by_fid = unsafe { libc::openat(mnt, c".lustre/fid".as_ptr(), readable) };
        self.by_fid.keep(by_fid).map_err(with_context("cannot open .lustre/fid"))?;
        Ok(())
    }

    fn open_pipe(&self) -> Result<(), Failure> {
        let mut pipe = [-1; 2];
        // SAFETY: the array holds two descriptors.
        let made = check(unsafe { libc::pipe2(pipe.as_mut_ptr(), libc::O_CLOEXEC) });
        made.map_err(with_context("cannot create the library's internal pipe"))?;
        self.records_reader.set(pipe[0]);
        self.records_writer.set(pipe[1]);
        // Only the read end is non-blocking. Writers block while the pipe is full.
        //
        // SAFETY: F_SETFL takes an int.
        let flagged = check(unsafe { libc::fcntl(pipe[0], libc::F_SETFL, libc::O_NONBLOCK) });
        flagged.map_err(with_context("cannot make the library's internal pipe non-blocking"))?;
        // SAFETY: F_SETPIPE_SZ takes an int. A failure is ignored, because a smaller pipe also works.
        unsafe { libc::fcntl(pipe[0], libc::F_SETPIPE_SZ, PIPE_BYTES) };
        Ok(())
    }

    fn open_epoll(&self, nonblocking: bool) -> Result<(), Failure> {
        // SAFETY: the call takes no pointers.
        let epoll = unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) };
        let epoll = self.epoll.keep(epoll).map_err(with_context("cannot create an epoll descriptor"))?;
        if nonblocking {
            // SAFETY: F_SETFL takes an int.
            let flagged = check(unsafe { libc::fcntl(epoll, libc::F_SETFL, libc::O_NONBLOCK) });
            flagged.map_err(with_context("cannot make the epoll descriptor non-blocking"))?;
        }
        Ok(())
    }

    fn open_timer(&self) -> Result<(), Failure> {
        // SAFETY: the call takes no pointers.
        let timer =
            unsafe { libc::timerfd_create(libc::CLOCK_BOOTTIME, libc::TFD_CLOEXEC | libc::TFD_NONBLOCK) };
        self.timer.keep(timer).map_err(with_context("cannot create a timerfd"))?;
        Ok(())
    }

    fn open_wake(&self) -> Result<(), Failure> {
        // SAFETY: the call takes no pointers.
        let wake = unsafe { libc::eventfd(0, libc::EFD_CLOEXEC | libc::EFD_NONBLOCK) };
        self.wake.keep(wake).map_err(with_context("cannot create an eventfd"))?;
        Ok(())
    }

    fn watch_for_input(&self, descriptor: &Descriptor) -> Result<(), Failure> {
        watch(self.epoll.get(), libc::EPOLL_CTL_ADD, descriptor.get(), libc::EPOLLIN)
            .map_err(with_context("cannot add a descriptor to epoll"))
    }

    /// Returns whether the epoll descriptor is intact and watches `descriptor`. This detects a reused number,
    /// because epoll identifies an entry by both number and open file.
    fn watches(&self, descriptor: &Descriptor) -> bool {
        watch(self.epoll.get(), libc::EPOLL_CTL_MOD, descriptor.get(), libc::EPOLLIN).is_ok()
    }

    /// Returns whether the epoll and wakeup descriptors are intact. A copytool that closes descriptors in
    /// bulk closes these too.
    pub(crate) fn can_wait(&self) -> bool {
        self.watches(&self.wake)
    }

    /// Reopens the descriptors that the copytool has closed, except the socket. Returns whether the epoll
    /// descriptor is new, in which case the caller must add the socket to it again.
    ///
    /// If either end of the record pipe was closed, the whole pipe is replaced, and its unread records are
    /// lost.
    pub(crate) fn repair_descriptors(&self, mnt: &CStr, nonblocking: bool) -> Result<bool, Failure> {
        if !self.mnt.is_ours() || !self.by_fid.is_ours() {
            self.mnt.close();
            self.by_fid.close();
            self.open_root(mnt)?;
        }

        let needs_new_pipe = !self.records_reader.is_ours() || !self.records_writer.is_ours();
        if needs_new_pipe {
            self.records_reader.close();
            self.records_writer.close();
            self.open_pipe()?;
        }

        // An epoll descriptor has no inode of its own to compare. It is still ours if it watches one of our
        // descriptors.
        let is_same_epoll = [&self.timer, &self.wake, &self.records_reader]
            .into_iter()
            .any(|descriptor| self.watches(descriptor));
        if !is_same_epoll {
            // These numbers may now refer to files of the copytool, so they must not be closed.
            self.epoll.release_without_closing();
            for (descriptor, kind) in [(&self.timer, "timerfd"), (&self.wake, "eventfd")] {
                if !descriptor.is_anon_inode(kind) {
                    descriptor.release_without_closing();
                }
            }
        }

        self.repair_epoll_set(nonblocking, is_same_epoll).inspect_err(|_| {
            if !is_same_epoll {
                // Close the partly configured epoll, so that the next attempt starts from scratch.
                self.epoll.close();
            }
        })?;
        Ok(!is_same_epoll)
    }

    fn repair_epoll_set(&self, nonblocking: bool, is_same_epoll: bool) -> Result<(), Failure> {
        if !is_same_epoll {
            self.open_epoll(nonblocking)?;
        }
        if self.timer.get() < 0 || (is_same_epoll && !self.watches(&self.timer)) {
            self.timer.release_without_closing();
            self.open_timer()?;
        }
        if self.wake.get() < 0 || (is_same_epoll && !self.watches(&self.wake)) {
            self.wake.release_without_closing();
            self.open_wake()?;
        }
        for descriptor in [&self.timer, &self.wake] {
            if !self.watches(descriptor) {
                self.watch_for_input(descriptor)?;
            }
        }
        if !self.watches(&self.records_reader) {
            self.watch_for_input(&self.records_reader)?;
        }
        Ok(())
    }
}

/// Calls `epoll_ctl` to add, modify or remove a watched descriptor.
pub(crate) fn watch(epoll: i32, operation: i32, fd: i32, events: i32) -> io::Result<()> {
    let mut event = libc::epoll_event { events: events as u32, u64: 0 };
    // SAFETY: the event is valid for the call.
    check(unsafe { libc::epoll_ctl(epoll, operation, fd, &mut event) })
}
