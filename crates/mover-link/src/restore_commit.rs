//! Makes a restore survive a crash of its MDT.
//!
//! The MDT lets users access a file as soon as it has swapped the layouts of the file and the volatile file, but commits
//! the swap later. Clients cannot replay it (`mdt_hsm_update_request_state` no longer finds the request). After a crash,
//! the file is therefore released again, and the MDT delivers the restore once more, with the same cookie.
//!
//! A restore into a new volatile file would then do harm in two ways:
//!
//! - It would lose what users have written since. Their `fsync` does not commit the swap (`mdt_object_sync`).
//! - It would give the new layout the generation of the undone one, so clients would keep the undone one
//!   (`lov_conf_set`), and fail with ENOENT.
//!
//! A mover therefore keeps the request and the volatile file until the swap is committed. If a crash has undone the swap,
//! that volatile file has the users' data and layout again, and the mover completes the request with it a second time.

use std::fs::File;
use std::io;
use std::time::Duration;

use coordinatool_base::time::Mono;
use lustreapi_sys::abi::{HS_DIRTY, HS_RELEASED};

use crate::guards::{
    GuardError, HsmFile, LoggedRequest, MIN_COOKIE_REUSE_TIME, Release, read_release,
    set_flag_unless_released,
};

/// The MDT delivers the restore again only when a daemon has registered, which can take a failover of the daemon.
const REDELIVERY_TIMEOUT: Duration = Duration::from_mins(10);
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The pause doubles up to this, because each round makes the MDT search its request log.
const MAX_PAUSE: Duration = Duration::from_secs(4);

/// A restore whose success its mover has sent to the MDT.
pub trait ReportedRestore {
    type File: HsmFile;

    /// Returns the release that the restore has begun in.
    fn release(&self) -> Release;

    /// Opens the restored file.
    fn open(&self) -> io::Result<Self::File>;

    /// Returns whether the MDT has a released layout for the restored file.
    fn has_released_layout(&self) -> io::Result<bool>;

    /// Returns the `HS_*` flags of the volatile file.
    fn volatile_flags(&self) -> io::Result<u32>;

    /// See [`commit`].
    fn commit(&self) -> io::Result<()>;

    /// Sends an empty progress report with the FID of the restored file.
    fn query_mdt(&self) -> io::Result<()>;

    /// Reports the success with the volatile file, but without a data version (`LL_IOC_HSM_PROGRESS`). The MDT would
    /// take a data version for that of the archived copy, and let users release what they have written since.
    fn complete_again(&self) -> io::Result<()>;

    /// Returns whether the mover may still report a success. This can wait for the lease.
    fn is_assigned(&self) -> bool;

    fn now(&self) -> Mono;

    /// Returns `false` if the mover ends. The loss of the lease must not end the sleep, because the daemon is often away
    /// together with the MDT.
    fn sleep(&self, duration: Duration) -> bool;

    fn warn(&self, warning: &CommitWarning);
}

#[derive(Debug, thiserror::Error)]
pub enum CommitWarning {
    #[error("cannot make the MDT commit the restore at once: {0}")]
    NotCommitted(io::Error),
    #[error(
        "a restart of the MDT may have undone the restore; stopping this mover before the MDT has delivered the request \
         again would lose what users have written since"
    )]
    MayBeUndone,
    #[error(
        "the file is restored or deleted, so this mover does not complete the restore again; if another mover has \
         restored it, and it was in use before that, check its data"
    )]
    NoLongerReleased,
    #[error(
        "a restart of the MDT has interrupted or undone the restore, which has been completed again; the file counts as \
         dirty, because users may have written to it"
    )]
    Repeated,
    #[error(
        "the restore was completed again after a restart of the MDT, but that may have had no effect; the file counts as \
         dirty, and if it was in use after the restore, check its data"
    )]
    RepeatUnconfirmed,
    #[error(
        "the restore cannot be completed again after the MDT has forgotten it: {0}; if the file was in use after the \
         restore, check its data"
    )]
    NotRepeated(#[source] RepeatError),
    #[error("{0}; run `ctool file archive --force` before you release the file")]
    NotDirty(#[source] GuardError),
}

/// Why a mover gives up a restore that the MDT has undone.
#[derive(Debug, thiserror::Error)]
pub enum RepeatError {
    #[error("Lustre has lost the temporary file: {0}")]
    VolatileFileLost(io::Error),
    #[error("the file has been released again")]
    OtherRelease,
    #[error("a client has replayed a change of the file's layout")]
    LayoutReplayed,
    #[error("the request has ended")]
    RequestEnded,
    #[error("this mover no longer has the request")]
    Stopped,
    #[error("the MDT has not delivered the request again")]
    TimedOut,
    #[error(transparent)]
    Guard(GuardError),
    #[error(transparent)]
    Lustre(#[from] io::Error),
}

/// Makes the MDT commit a restore that it has just accepted. This waits for the whole failover if the MDT crashes now.
pub fn commit(volatile: &File) -> io::Result<()> {
    // The MDT commits in order, and syncs a file only if its last change is not committed yet.
    volatile.set_permissions(volatile.metadata()?.permissions())?;
    volatile.sync_all()
}

/// Commits a restore, and completes it again whenever the MDT has undone it. `reply` is the MDT's reply to the success that
/// was sent at `reported_at`. Returns the reply that the daemon must learn instead.
///
/// Tell the daemon only afterwards. Until then, it gives the MDT's next delivery to no other mover.
pub fn make_durable(
    restore: &impl ReportedRestore,
    mut reported_at: Mono,
    mut reply: io::Result<()>,
) -> io::Result<()> {
    let mut is_repeated = false;
    while commit_completion(restore, reported_at, &reply) == MdtCrash::Possible {
        match await_redelivery(restore) {
            Ok(Swap::NotNeeded) => break,
            Ok(Swap::Needed) => {}
            Err(error) => {
                restore.warn(&CommitWarning::NotRepeated(error));
                // As after any rejected completion, the daemon runs the restore again if the MDT still needs it.
                return Err(io::Error::from_raw_os_error(libc::ENOENT));
            }
        }

        reported_at = restore.now();
        reply = restore.complete_again();
        is_repeated = true;
    }

    // This comes after the commit, because another crash would lose the flag.
    if is_repeated {
        mark_dirty(restore);
    }
    reply
}

/// Whether a crash of the MDT can have undone a completion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MdtCrash {
    Possible,
    RuledOut,
}

/// Commits the completion that was sent at `reported_at`, if the MDT has accepted it.
fn commit_completion(restore: &impl ReportedRestore, reported_at: Mono, reply: &io::Result<()>) -> MdtCrash {
    match reply {
        Ok(()) => {
            if let Err(error) = restore.commit() {
                restore.warn(&CommitWarning::NotCommitted(error));
                return MdtCrash::Possible;
            }
        }
        // The MDT may have crashed between the swap and its reply. The client has then sent the completion again.
        Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::EAGAIN)) => {}
        Err(_) => return MdtCrash::RuledOut,
    }

    let is_slow = restore.now().since(reported_at) >= MIN_COOKIE_REUSE_TIME;
    if is_slow { MdtCrash::Possible } else { MdtCrash::RuledOut }
}

/// Returns whether the restored file has the data of the volatile file. The swap gives the volatile file the HSM flags of
/// the released one (`hsm_swap_layouts`).
fn is_swapped(restore: &impl ReportedRestore) -> io::Result<bool> {
    Ok(restore.volatile_flags()? & HS_RELEASED != 0)
}

/// Whether the restored file lacks the data of the volatile file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Swap {
    Needed,
    /// The file is restored or deleted.
    NotNeeded,
}

/// Waits until the MDT takes a completion of the restore again, unless none is needed.
fn await_redelivery(restore: &impl ReportedRestore) -> Result<Swap, RepeatError> {
    // This usual case needs no open, which before Lustre 2.15 would fail a user's next release.
    if is_swapped(restore).unwrap_or(false) {
        return Ok(Swap::NotNeeded);
    }
    // A mover that is killed during the wait cannot name the file any more.
    restore.warn(&CommitWarning::MayBeUndone);

    let start = restore.now();
    let mut pause = FIRST_PAUSE;
    loop {
        // The same checks as before the first completion, in the same order.
        let is_assigned = restore.is_assigned();
        let Some(request) = first_request_if_released(restore)? else {
            restore.warn(&CommitWarning::NoLongerReleased);
            return Ok(Swap::NotNeeded);
        };
        if !is_assigned {
            return Err(RepeatError::Stopped);
        }

        // A completion with a lost file would fail the readers, which a restore from the archive can still serve.
        restore.volatile_flags().map_err(RepeatError::VolatileFileLost)?;

        // A write that has instantiated a PFL component is replayed with the whole layout (`lod_declare_update_plain`).
        // Both files then have the same objects, and closing the volatile file after a second swap would destroy them.
        if !restore.has_released_layout()? {
            return Err(RepeatError::LayoutReplayed);
        }

        let Err(error) = restore.query_mdt() else { return Ok(Swap::Needed) };
        match (error.raw_os_error(), request) {
            // The MDT waits for the result of a cancelled request too.
            (Some(libc::ECANCELED), _) => return Ok(Swap::Needed),
            // A running restore that the MDT does not know by this cookie is another one, which may wait for this one.
            (Some(libc::ENOENT), LoggedRequest::None | LoggedRequest::RunningRestore) => {
                return Err(RepeatError::RequestEnded);
            }
            // EAGAIN means that the MDT's coordinator has not started yet.
            (Some(libc::ENOENT | libc::EAGAIN), _) => {}
            _ => return Err(error.into()),
        }

        if restore.now().since(start) >= REDELIVERY_TIMEOUT {
            return Err(RepeatError::TimedOut);
        }
        if !restore.sleep(pause) {
            return Err(RepeatError::Stopped);
        }
        pause = MAX_PAUSE.min(pause * 2);
    }
}

/// Returns `None` if the file is restored or deleted. Fails if it is not in the release in which the restore has begun.
fn first_request_if_released(restore: &impl ReportedRestore) -> Result<Option<LoggedRequest>, RepeatError> {
    let (request, file) = match restore.open().and_then(|file| Ok((file.first_request()?, file))) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        result => result?,
    };

    match read_release(&file) {
        Ok(Some((release, _))) if release == restore.release() => Ok(Some(request)),
        Ok(Some(_)) => Err(RepeatError::OtherRelease),
        Ok(None) | Err(GuardError::AlreadyRestored) => Ok(None),
        Err(error) => Err(RepeatError::Guard(error)),
    }
}

/// Makes rules archive the file again. The missing data version already prevents its release (`mdt_hsm_release`).
fn mark_dirty(restore: &impl ReportedRestore) {
    let file = restore.open().map_err(|source| GuardError::Lustre { operation: "open the file", source });
    match file.and_then(|file| set_flag_unless_released(&file, HS_DIRTY)) {
        // The MDT's reply proves nothing: another crash can have undone the completion, or lost its first reply.
        Ok(()) if is_swapped(restore).unwrap_or(false) => restore.warn(&CommitWarning::Repeated),
        Ok(()) => restore.warn(&CommitWarning::RepeatUnconfirmed),
        Err(GuardError::Released) => {}
        Err(error) if error.errno() == libc::ENOENT => {}
        Err(error) => restore.warn(&CommitWarning::NotDirty(error)),
    }
}

#[cfg(test)]
mod tests;
