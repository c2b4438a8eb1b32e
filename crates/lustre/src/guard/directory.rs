//! The directory of claim files in the root of the file system.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use rustix::fs::{AtFlags, Dir, FlockOperation, Mode, OFlags};
use rustix::io::Errno;
use rustix::process::Pid;

use super::{Claim, predecessors};
use crate::link::CurrentMount;
use crate::mount::Mount;
use crate::{GUARD_DIRECTORY, sys};

/// Maximum number of attempts to create the directory on MDT 0. Lustre 2.15 and later place new directories
/// on the MDTs round-robin, so the limit is higher than the usual number of MDTs.
const MAX_PLACEMENT_ATTEMPTS: usize = 64;
/// A claim file is opened read-only, so that Lustre allocates no OST object for it.
const OPEN_CLAIM: OFlags =
    OFlags::RDONLY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC).union(OFlags::NONBLOCK);

/// Whether the daemon behind a claim is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Liveness {
    /// The daemon holds its lock. Its host may still be dead: Lustre keeps a client's locks until it evicts
    /// the client.
    Locked,
    /// The daemon may be running or dead. This daemon cannot test a lock on the claim file to find out.
    Unknown,
    Dead,
}

/// Another daemon whose claim conflicts with this daemon's claim, and which may still be running.
#[derive(Debug)]
pub(super) struct Rival {
    pub claim: Claim,
    pub holds_lock: bool,
    file_name: String,
}

/// The content of the directory at one moment.
#[derive(Debug)]
pub(super) struct ClaimScan {
    pub has_own_claim: bool,
    pub rivals: Vec<Rival>,
}

/// This daemon's access to the claims.
#[derive(Debug)]
pub(super) struct Claims {
    mount: CurrentMount,
    own: Claim,
    /// The open claim file, which carries the lock.
    file: Option<OwnedFd>,
    /// Whether this daemon has started to serve. From then on, a claim that it deletes belongs to a refused
    /// daemon, and not to a predecessor (a daemon that served earlier and did not stop cleanly).
    is_serving: bool,
}

impl Claims {
    pub(super) fn new(mount: CurrentMount, own: Claim) -> Self {
        Self { mount, own, file: None, is_serving: false }
    }

    /// Records that this daemon has started to serve. When it deletes a claim from now on, it no longer
    /// reports the claim's daemon as a predecessor.
    pub(super) fn start_serving(&mut self) {
        self.is_serving = true;
    }

    /// Adds a deleted claim to `Health::predecessors`, so that this daemon can adopt the requests of the
    /// claim's daemon.
    fn report_predecessor(&self, claim: &Claim) {
        if self.is_serving {
            return;
        }

        // Skip two kinds of claims from this daemon's own client mount. The first is the claim of a failover
        // peer, because the election reports that peer. The second is a claim without a UUID, because it
        // would be mistaken for the claim of another mount.
        let is_ignored_on_own_mount = claim.is_peer_of(&self.own) || claim.client().is_none();
        if claim.shares_mount_with(&self.own) && is_ignored_on_own_mount {
            return;
        }
        self.mount.health().predecessors.push(claim.clone());
    }

    /// Creates and locks this daemon's claim file.
    pub(super) fn publish(&mut self) -> io::Result<()> {
        self.file = None;
        let mount = self.mount.get();
        let directory = open_directory(&mount)?;
        // Create the predecessors' directory now, because a takeover must not change the claims' directory.
        predecessors::open_directory(&mount)?;

        let old_name = self.own.file_name();
        self.own.locked = mount.has_coherent_flock();
        self.own.set_client(mount.uuid().ok());
        if self.is_serving && old_name != self.own.file_name() {
            // A remount has changed the name of this daemon's claim file. Delete the old file, which would
            // look like the claim of a rival.
            unlink(&directory, &old_name)?;
        }

        let file =
            rustix::fs::openat(&directory, self.own.file_name(), OPEN_CLAIM | OFlags::CREATE, Mode::RUSR)?;
        if self.own.locked {
            // Wait for the lock, because another daemon may hold it for a moment to test whether it is free.
            rustix::fs::flock(&file, FlockOperation::LockExclusive)?;
        }
        self.file = Some(file);
        Ok(())
    }

    /// Deletes this daemon's claim file.
    pub(super) fn withdraw(&mut self) -> io::Result<()> {
        let Some(_file) = self.file.take() else { return Ok(()) };
        unlink(&open_directory(&self.mount.get())?, &self.own.file_name())
    }

    /// Deletes a rival's claim file, which signals to that daemon that it must not serve.
    pub(super) fn remove(&self, rival: &Rival) -> io::Result<()> {
        self.report_predecessor(&rival.claim);
        unlink(&open_directory(&self.mount.get())?, &rival.file_name)
    }

    /// Lists the claims that conflict with this daemon's claim, except the claims of its failover peers. The
    /// result also shows whether this daemon's own claim file still exists.
    ///
    /// The scan also renews this daemon's lock, and deletes the claim files of dead daemons for the same
    /// archive ids. It passes these claims to `report_predecessor`, so that the requests of the dead daemons
    /// can be adopted.
    pub(super) fn scan_and_clean_up(&mut self) -> io::Result<ClaimScan> {
        let directory = open_directory(&self.mount.get())?;
        let own_name = self.own.file_name();
        let mut scan = ClaimScan { has_own_claim: false, rivals: Vec::new() };
        self.renew_lock();

        for entry in Dir::read_from(&directory)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().to_str() else { continue };
            if name == own_name {
                scan.has_own_claim = self.is_own_file(&directory, name)?;
                continue;
            }

            // A daemon for other archive ids does not conflict with this one.
            let Some(claim) = Claim::parse(name).filter(|claim| claim.overlaps(&self.own)) else { continue };
            match self.liveness(&directory, name, &claim)? {
                Liveness::Dead => {
                    unlink(&directory, name)?;
                    self.report_predecessor(&claim);
                }
                // Among failover peers, the election decides which one serves.
                _ if claim.is_peer_of(&self.own) => {}
                liveness => {
                    let holds_lock = liveness == Liveness::Locked;
                    scan.rivals.push(Rival { claim, holds_lock, file_name: name.to_owned() });
                }
            }
        }
        Ok(scan)
    }

    /// Requests the lock again at every check, because an eviction silently drops a client's locks. On any
    /// error other than contention, the file is closed, so the claim counts as missing and is published
    /// again.
    fn renew_lock(&mut self) {
        if self.own.locked
            && let Some(file) = &self.file
            && let Err(errno) = rustix::fs::flock(file, FlockOperation::NonBlockingLockExclusive)
            && errno != Errno::WOULDBLOCK
        {
            tracing::debug!(
                "cannot renew the lock on this daemon's claim file, which keeps a second daemon from \
                 starting: {errno}"
            );
            self.file = None;
        }
    }

    /// Returns whether `name` is the file that this daemon has open. After a remount the result is false,
    /// because the open file belongs to the old mount.
    fn is_own_file(&self, directory: &OwnedFd, name: &str) -> io::Result<bool> {
        let Some(Ok(open)) = self.file.as_ref().map(rustix::fs::fstat) else { return Ok(false) };
        match rustix::fs::statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(listed) => Ok((listed.st_dev, listed.st_ino) == (open.st_dev, open.st_ino)),
            Err(Errno::NOENT) => Ok(false),
            Err(errno) => Err(errno.into()),
        }
    }

    fn liveness(&self, directory: &OwnedFd, name: &str, claim: &Claim) -> io::Result<Liveness> {
        if claim.locked && self.own.locked {
            let probe = rustix::fs::openat(directory, name, OPEN_CLAIM, Mode::empty())
                .and_then(|file| rustix::fs::flock(&file, FlockOperation::NonBlockingLockShared));
            return match probe {
                Ok(()) | Err(Errno::NOENT) => Ok(Liveness::Dead),
                Err(Errno::WOULDBLOCK) => Ok(Liveness::Locked),
                // The other daemon runs as another user, so this daemon cannot open the claim file to test
                // the lock.
                Err(Errno::ACCESS) => Ok(Liveness::Unknown),
                Err(errno) => Err(errno.into()),
            };
        }

        // The two daemons cannot see each other's locks. The other daemon then counts as dead only if it ran
        // on this machine and its process is gone.
        let is_gone = |pid| rustix::process::test_kill_process(pid) == Err(Errno::SRCH);
        let is_local = !claim.machine.is_empty() && claim.machine == self.own.machine;
        let is_dead = is_local && Pid::from_raw(claim.pid.max(0)).is_some_and(is_gone);
        Ok(if is_dead { Liveness::Dead } else { Liveness::Unknown })
    }
}

pub(super) fn unlink(directory: &OwnedFd, name: &str) -> io::Result<()> {
    match rustix::fs::unlinkat(directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}

/// Opens the directory, and creates it if it is missing. Fails if other users can write to the directory,
/// because such a user could stop the daemon with a forged claim.
pub(crate) fn open_directory(mount: &Mount) -> io::Result<OwnedFd> {
    open_trusted_directory(mount, GUARD_DIRECTORY, Mode::from_raw_mode(0o755))
}

/// Opens a directory in the file system's root, or creates it with `mode`. Fails if other users can write to
/// it.
pub fn open_trusted_directory(mount: &Mount, name: &str, mode: Mode) -> io::Result<OwnedFd> {
    let directory = match open_existing(mount, name) {
        Err(Errno::NOENT) => create_on_first_mdt(mount, name, mode)?,
        result => result?,
    };
    let stat = rustix::fs::fstat(&directory)?;
    let has_trusted_owner = stat.st_uid == 0 || stat.st_uid == rustix::process::geteuid().as_raw();
    if !has_trusted_owner || Mode::from_raw_mode(stat.st_mode).intersects(Mode::WGRP | Mode::WOTH) {
        let text = "the directory must belong to root and be writable only by its owner";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
    }
    Ok(directory)
}

fn open_existing(mount: &Mount, name: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    rustix::fs::openat(mount.root(), name, flags, Mode::empty())
}

/// Creates the directory on MDT 0. The file system cannot work without that MDT anyway, whereas the daemon
/// must be able to start while any other MDT is down.
fn create_on_first_mdt(mount: &Mount, name: &str, mode: Mode) -> Result<OwnedFd, Errno> {
    let mut attempts = 0;
    loop {
        match rustix::fs::mkdirat(mount.root(), name, mode) {
            Err(Errno::EXIST) => return open_existing(mount, name),
            result => result?,
        }
        let directory = open_existing(mount, name)?;
        let mdt = sys::fid_of(directory.as_fd()).and_then(|fid| mount.mdt_of(fid)).unwrap_or(0);
        attempts += 1;
        if mdt == 0
            || attempts == MAX_PLACEMENT_ATTEMPTS
            || rustix::fs::unlinkat(mount.root(), name, AtFlags::REMOVEDIR).is_err()
        {
            return Ok(directory);
        }
    }
}
