//! The directory `.coordinatool-policy` in the root of the file system.
//!
//! | Name | Purpose |
//! |---|---|
//! | `identity` | A random text that distinguishes this file system from others with the same name. |
//! | `engine.lock` | Locked by the active engine. |
//! | `engine` | `TOKEN DESCRIPTION` of the engine that got the lock last. An evicted client loses its locks
//! silently. |
//! | `undelete.lock` | Locked by a running undelete of an administrator. |
//! | `undelete-UID.lock` | Locked by a running undelete of this user. |
//! | `undelete-batches.lock` | Shared by users for one batch of files each. An administrator waits for it. |
//! | `undelete-gate.lock` | Locked by an administrator, so that no further batch of a user starts. |
//! | `recover.lock` | Locked by a running recovery. |
//! | `quarantine` | The [batches](crate::quarantine) of purge rules. |
//! | `reserve` | [Inodes and space](crate::reserve) with which a purge rule works on a full MDT. |
//! | `clock` | A purge rule creates it anew to [read the MDS's clock](crate::mds_clock). |
//! | `probe-*` | Exists during a [probe](crate::probe) of a changelog. |
//!
//! Texts are the targets of symbolic links, and lock files are never opened for writing. Neither needs an
//! OST.

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use coordinatool_lustre::guard::open_trusted_directory;
use coordinatool_policy_core::ports::{Error, Result};
use coordinatool_system::{hostname, random};
use rustix::fs::{AtFlags, FlockOperation, Mode, OFlags, flock, openat, renameat, symlinkat, unlinkat};
use rustix::io::Errno;

use crate::client::{DirectoryEntry, Lustre};
use crate::errors::IoResultExt;

pub(crate) const STATE_DIRECTORY: &str = ".coordinatool-policy";
const IDENTITY: &str = "identity";
const ENGINE: &str = "engine";
const NEW_ENGINE: &str = "engine.new";
const ENGINE_LOCK: &str = "engine.lock";
const UNDELETE_BATCHES_LOCK: &str = "undelete-batches.lock";
const UNDELETE_GATE_LOCK: &str = "undelete-gate.lock";

/// The exclusive right to run actions on a file system. Dropping it lets a standby take over.
#[derive(Debug)]
pub struct Claim {
    pub(crate) lustre: Lustre,
    text: String,
    _lock: OwnedFd,
}

#[derive(Debug)]
pub enum ClaimAttempt {
    Claimed(Claim),
    /// The process id and the host of the active engine.
    HeldBy(String),
}

/// Excludes other commands of the same kind on all clients until it is dropped.
#[derive(Debug)]
pub struct CommandLock {
    locks: Vec<OwnedFd>,
}

impl Lustre {
    /// Returns the identity of the file system, and creates it on first use.
    pub fn identity(&self) -> Result<String> {
        self.in_state_directory("read the file system's identity", |directory| {
            if let Some(identity) = read_text(directory, IDENTITY)? {
                return Ok(identity);
            }
            symlinkat(format!("{:016x}{:016x}", random()?, random()?), directory, IDENTITY)
                .none_on_errno(Errno::EXIST)?;
            // The index stores the identity, so it must survive a crash of the MDS.
            rustix::fs::fsync(directory)?;
            Ok(read_text(directory, IDENTITY)?.ok_or(Errno::NOENT)?)
        })
    }

    /// Claims the file system, without waiting for another engine to end.
    pub fn try_claim(&self) -> Result<ClaimAttempt> {
        self.in_state_directory("claim the file system", |directory| {
            let Some(lock) = self.try_lock(directory, ENGINE_LOCK)? else {
                let text = read_text(directory, ENGINE)?.unwrap_or_default();
                let holder = match text.split_once(' ') {
                    Some((_token, holder)) => holder,
                    None => "an engine that is starting",
                };
                return Ok(ClaimAttempt::HeldBy(holder.to_owned()));
            };
            let text = format!("{:016x} process {} on {}", random()?, std::process::id(), hostname());
            unlinkat(directory, NEW_ENGINE, AtFlags::empty()).none_on_errno(Errno::NOENT)?;
            self.with_reserve(|| symlinkat(&text, directory, NEW_ENGINE))?;
            self.with_reserve(|| renameat(directory, NEW_ENGINE, directory, ENGINE))?;
            if self.caches_xattrs && !self.has_project_xattr {
                tracing::warn!(
                    "before Lustre 2.15, indexing an archived file can interrupt its release or migration; \
                     run `lctl set_param llite.{}-*.xattr_cache=0` on this client, and restart the engine",
                    self.fsname()
                );
            }
            Ok(ClaimAttempt::Claimed(Claim { lustre: self.clone(), text, _lock: lock }))
        })
    }

    /// Fails if another administrator is undeleting, and waits for the current batches of ordinary users.
    pub fn lock_undelete(&self) -> Result<CommandLock> {
        let mut lock = self.lock_command("undelete")?;
        for name in [UNDELETE_GATE_LOCK, UNDELETE_BATCHES_LOCK] {
            lock.locks.extend(
                self.in_state_directory("wait for the undelete commands of ordinary users", |directory| {
                    self.lock(directory, name, FlockOperation::LockExclusive)
                })?,
            );
        }
        Ok(lock)
    }

    /// Users undelete only their own files, so different users need not exclude each other. Each batch also
    /// needs [`Self::lock_undelete_batch`].
    pub fn lock_undelete_of_user(&self, uid: u32) -> Result<CommandLock> {
        let lock = self.in_state_directory("take the undelete lock", |directory| {
            self.try_lock(directory, &format!("undelete-{uid}.lock"))
        })?;
        let busy =
            || Error::Lustre("another undelete of yours is running; try again when it has ended".into());
        Ok(CommandLock { locks: vec![lock.ok_or_else(busy)?] })
    }

    /// Fails if an administrator is undeleting, or is waiting to do so.
    pub fn lock_undelete_batch(&self) -> Result<CommandLock> {
        let lock = self.in_state_directory("take the undelete lock", |directory| {
            let share = |name| self.lock(directory, name, FlockOperation::NonBlockingLockShared);
            let Some(_gate) = share(UNDELETE_GATE_LOCK)? else { return Ok(None) };
            share(UNDELETE_BATCHES_LOCK)
        })?;
        let busy = || Error::Lustre("an administrator is undeleting files; try again later".into());
        Ok(CommandLock { locks: vec![lock.ok_or_else(busy)?] })
    }

    pub fn lock_recover(&self) -> Result<CommandLock> {
        self.lock_command("recover")
    }

    fn lock_command(&self, command: &str) -> Result<CommandLock> {
        let lock = self.in_state_directory(&format!("take the {command} lock"), |directory| {
            self.try_lock(directory, &format!("{command}.lock"))
        })?;
        lock.map(|lock| CommandLock { locks: vec![lock] }).ok_or_else(|| {
            Error::Lustre(format!(
                "another {command} is running on {}; try again when it has ended",
                self.fsname()
            ))
        })
    }

    fn try_lock(&self, directory: &OwnedFd, name: &str) -> io::Result<Option<OwnedFd>> {
        self.lock(directory, name, FlockOperation::NonBlockingLockExclusive)
    }

    /// Returns `None` if a non-blocking `operation` would have to wait.
    fn lock(
        &self,
        directory: &OwnedFd,
        name: &str,
        operation: FlockOperation,
    ) -> io::Result<Option<OwnedFd>> {
        if !self.mount.has_coherent_flock() {
            return Err(io::Error::other(
                "other clients would not see the lock; mount Lustre with `-o flock`",
            ));
        }
        let file = openat(
            directory,
            name,
            OFlags::RDONLY | OFlags::CREATE | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::RUSR,
        )?;
        Ok(flock(&file, operation).none_on_errno(Errno::WOULDBLOCK)?.map(|()| file))
    }

    pub(crate) fn in_state_directory<T>(
        &self,
        operation: &str,
        work: impl FnOnce(&OwnedFd) -> io::Result<T>,
    ) -> Result<T> {
        open_trusted_directory(&self.mount, STATE_DIRECTORY, Mode::RWXU)
            .and_then(|directory| work(&directory))
            .or_cannot(|| format!("{operation} in {}", self.mount_point().join(STATE_DIRECTORY).display()))
    }
}

impl Claim {
    pub(crate) fn confirm(&self) -> Result<()> {
        let text = self
            .lustre
            .in_state_directory("confirm this engine's claim", |directory| read_text(directory, ENGINE))?;
        if text.as_ref() == Some(&self.text) { Ok(()) } else { Err(Error::Superseded) }
    }
}

fn read_text(directory: &OwnedFd, name: &str) -> io::Result<Option<String>> {
    let dir_entry = DirectoryEntry::new(directory.as_fd(), name)?;
    // An evicted client trusts its cache until its next request to the MDT, which `info` forces.
    let target = dir_entry.info().and_then(|_| dir_entry.link_target()).none_on_errno(Errno::NOENT)?;
    Ok(target.map(|target| String::from_utf8_lossy(&target).into_owned()))
}
