//! Passes file descriptors from one run of the daemon to the next through the service manager's file
//! descriptor store, so that an upgrade closes nothing. The descriptors are the listening sockets, the read
//! end of the kernel pipe, and the root of the mount that was used to register the copytool.
//!
//! Descriptor names include a version. Unknown descriptors are closed, and the daemon then starts normally.
//! The pipe and the root are stored only at a restart, after all data read from the pipe has been processed.
//! After a crash a frame may be partly read, so nothing is handed over and reconciliation finds the missed
//! requests.

use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::FileType;
use rustix::io::FdFlags;
use sd_notify::NotifyState;

const LISTENER: &str = "coordinatool.1.listener";
const PIPE: &str = "coordinatool.1.pipe";

/// Returns the descriptor name of the mount root. It includes a hash of the archive ids, because a
/// registration is only valid for one set of ids.
fn root_name(archive_ids: &[u32]) -> String {
    let bytes: Vec<u8> = archive_ids.iter().flat_map(|id| id.to_le_bytes()).collect();
    format!("coordinatool.1.root.{:08x}", crc32fast::hash(&bytes))
}

/// The named descriptors from the previous run, as passed by the service manager.
#[derive(Debug)]
pub struct Passed(Result<Vec<(String, OwnedFd)>, sd_listen_fds::Error>);

/// The usable descriptors from the previous run, grouped by purpose.
#[derive(Debug, Default)]
pub struct Inherited {
    listeners: VecDeque<OwnedFd>,
    registration: Option<Registration>,
    old_roots: Vec<OwnedFd>,
    passed_a_socket: bool,
}

/// An existing copytool registration with Lustre.
#[derive(Debug)]
pub struct Registration {
    /// Read end of the kernel pipe, positioned at the start of a frame.
    pub pipe: OwnedFd,
    /// Root of the mount that was used to register.
    pub root: OwnedFd,
}

impl Passed {
    /// Takes ownership of the descriptors that the service manager passed to this process.
    ///
    /// Call this once, before any other descriptor is opened and before anything can fail. If the kernel
    /// writes to a pipe that is never read, all copytools on this host block.
    pub fn take() -> Self {
        Self(sd_listen_fds::get().map(|found| {
            let mut named = Vec::new();
            for (name, fd) in found {
                let name = name.unwrap_or_default();
                // Remove the service manager's copy, which would keep the mount and the port busy after this
                // process exits.
                forget(&name);
                named.push((name, fd.into_std()));
            }
            named
        }))
    }
}

impl Inherited {
    /// [`Passed::take`] followed by [`Inherited::sort`], for a caller that knows the archive ids before it
    /// opens any descriptor.
    pub fn take(archive_ids: &[u32]) -> Self {
        Self::sort(Passed::take(), archive_ids)
    }

    /// Groups the passed descriptors by purpose. A registration for different archive ids is discarded.
    pub fn sort(passed: Passed, archive_ids: &[u32]) -> Self {
        match passed.0 {
            Ok(named) => Self::classify(named, &root_name(archive_ids)),
            Err(error) => {
                tracing::warn!("cannot use the file descriptors passed by the service manager: {error}");
                Self::default()
            }
        }
    }

    /// Closes the sockets and the pipe, and returns the descriptors of all mount roots. As with
    /// [`Inherited::old_roots`], the caller must end their registrations before it closes them.
    pub fn give_up(mut self) -> Vec<OwnedFd> {
        // Close the pipe first, to unblock the kernel if it is waiting to write to it.
        let root = self.registration.take().map(|Registration { pipe: _, root }| root);
        self.old_roots.into_iter().chain(root).collect()
    }

    /// Groups descriptors by their name and file type. A directory that is not part of the one usable
    /// registration goes to `old_roots`, so that the caller can end its registration. All other unusable
    /// descriptors are closed.
    fn classify(found: impl IntoIterator<Item = (String, OwnedFd)>, expected_root_name: &str) -> Self {
        let mut listeners = VecDeque::new();
        let mut pipes = Vec::new();
        let mut roots = Vec::new();
        let mut others = Vec::new();
        let mut old_roots = Vec::new();

        for (name, fd) in found {
            // Child processes (agents, scripts, fence agents) must not inherit the descriptors.
            if rustix::io::fcntl_setfd(&fd, FdFlags::CLOEXEC).is_err() {
                tracing::warn!("ignoring file descriptor `{name}` from the service manager: it is not open");
                continue;
            }

            match (name.as_str(), kind_of(&fd)) {
                (LISTENER, Some(FileType::Socket)) => listeners.push_back(fd),
                (PIPE, Some(FileType::Fifo)) => pipes.push(fd),
                (name, Some(FileType::Directory)) if name == expected_root_name => roots.push(fd),
                (name, kind) => {
                    tracing::warn!(
                        "closing unexpected file descriptor `{name}` (type {kind:?}) from the \
                             service manager"
                    );
                    // Close pipes first, to unblock the kernel if it is waiting to write to one.
                    match kind {
                        Some(FileType::Fifo) => drop(fd),
                        Some(FileType::Directory) => old_roots.push(fd),
                        _ => others.push(fd),
                    }
                }
            }
        }

        // A registration needs exactly one pipe and the root that belongs to it.
        let registration = match (pipes.len(), roots.len()) {
            (1, 1) => pipes.pop().zip(roots.pop()).map(|(pipe, root)| Registration { pipe, root }),
            _ => None,
        };
        // Close the unused pipes before the descriptors of the mount roots, to unblock the kernel.
        drop(pipes);

        // The service manager has its own copy of each socket. The port can therefore stay busy for a moment
        // after this run has closed the socket.
        let passed_a_socket = listeners.iter().chain(&others).any(|fd| kind_of(fd) == Some(FileType::Socket));
        drop(others);
        old_roots.extend(roots);
        Self { listeners, registration, old_roots, passed_a_socket }
    }

    /// Returns whether the previous run left a socket. If this run does not reuse the socket, its port stays
    /// busy until the service manager has closed its own copy too.
    pub(crate) fn has_passed_a_socket(&self) -> bool {
        self.passed_a_socket
    }

    /// Takes the next inherited listening socket.
    pub fn listener(&mut self) -> Option<OwnedFd> {
        self.listeners.pop_front()
    }

    /// Returns a listening socket to the list, because it may match another configured address.
    pub fn put_back(&mut self, listener: OwnedFd) {
        self.listeners.push_back(listener);
    }

    /// Takes the mount roots of registrations that this run does not continue. The caller must end those
    /// registrations before it closes the roots.
    pub fn old_roots(&mut self) -> Vec<OwnedFd> {
        std::mem::take(&mut self.old_roots)
    }

    /// Takes the inherited copytool registration.
    pub fn registration(&mut self) -> Option<Registration> {
        self.registration.take()
    }
}

fn kind_of(fd: &OwnedFd) -> Option<FileType> {
    rustix::fs::fstat(fd).ok().map(|stat| FileType::from_raw_mode(stat.st_mode))
}

/// Returns whether a service manager is present that may store descriptors for the next run.
pub fn possible() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some_and(|path| !path.is_empty())
}

/// Stores descriptors with the service manager for the next run.
///
/// Pass a registration only if a restart follows, because up to Lustre 2.17.0, closing its descriptors does
/// not end the registration. If the restart is cancelled, the service manager closes the descriptors in
/// reverse order. The pipe is therefore stored last, so that it is closed first. That unblocks the kernel
/// before Lustre ends the registration, as versions after 2.17.0 do.
pub fn keep(
    listeners: &[BorrowedFd<'_>],
    registration: Option<&Registration>,
    archive_ids: &[u32],
) -> io::Result<()> {
    for listener in listeners {
        store(LISTENER, *listener)?;
    }
    if let Some(Registration { pipe, root }) = registration {
        store(&root_name(archive_ids), root.as_fd())?;
        store(PIPE, pipe.as_fd())?;
    }
    Ok(())
}

fn store(name: &str, fd: BorrowedFd<'_>) -> io::Result<()> {
    // Leave FDPOLL enabled, so that the service manager drops the pipe when the file system is unmounted.
    sd_notify::notify_with_fds(&[NotifyState::FdStore, NotifyState::FdName(name)], &[fd])
}

fn forget(name: &str) {
    let state = [NotifyState::FdStoreRemove, NotifyState::FdName(name)];
    if let Err(error) = sd_notify::notify(&state) {
        tracing::warn!("cannot remove `{name}` from the service manager's file descriptor store: {error}");
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::net::TcpListener;

    use rustix::pipe::{PipeFlags, pipe_with};

    use super::*;

    fn socket() -> OwnedFd {
        TcpListener::bind("127.0.0.1:0").unwrap().into()
    }

    fn pipe() -> OwnedFd {
        pipe_with(PipeFlags::CLOEXEC).unwrap().0
    }

    fn root() -> OwnedFd {
        File::open("/").unwrap().into()
    }

    #[test]
    fn only_a_whole_registration_is_taken_over() {
        type Given<'a> = &'a [(&'a str, fn() -> OwnedFd)];
        let one = root_name(&[1]);
        let two = root_name(&[2]);
        let cases: [(Given<'_>, usize, bool); 8] = [
            (&[(LISTENER, socket), (&one, root), (PIPE, pipe)], 1, true),
            (&[(PIPE, pipe), (&one, root)], 0, true),
            (&[(PIPE, pipe)], 0, false),
            (&[(&one, root), (LISTENER, socket), (LISTENER, socket)], 2, false),
            // Descriptors for other archive ids, from another version, or of the wrong type for their name.
            (&[(PIPE, pipe), (&two, root)], 0, false),
            (&[("coordinatool.2.pipe", pipe), ("coordinatool.2.root", root), (LISTENER, socket)], 1, false),
            (&[(PIPE, socket), (&one, root)], 0, false),
            (&[(LISTENER, pipe), ("", socket)], 0, false),
        ];
        for (number, (given, listeners, registration)) in cases.into_iter().enumerate() {
            let fds = given.iter().map(|(name, make)| ((*name).to_owned(), make()));
            let found = Inherited::classify(fds, &one);
            let got = (found.listeners.len(), found.registration.is_some());
            assert_eq!(got, (listeners, registration), "case {number}");
        }
    }
}
