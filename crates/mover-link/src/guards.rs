//! The checks at the beginning and the end of a request that keep races between requests from losing data.
//! `coordinatool-mover` and the preload library both make them.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use coordinatool_base::time::Mono;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST, HS_NORELEASE, HS_RELEASED};

/// An MDT cannot forget a request and give its cookie to another one in less time than this. It has to restart
/// its coordinator, which dispatches at most once a second (`mdt_coordinator`).
pub const MIN_COOKIE_REUSE_TIME: Duration = Duration::from_millis(500);

/// An open Lustre file. Since Lustre 2.15, a file can be released although it is open for reading (LU-13668).
pub trait HsmFile {
    fn state(&self) -> io::Result<FileHsmState>;

    /// Returns the `HS_*` flags.
    fn flags(&self) -> io::Result<u32> {
        Ok(self.state()?.flags)
    }

    fn set_flags(&self, flags: u32) -> io::Result<()>;

    fn clear_flags(&self, flags: u32) -> io::Result<()>;

    /// Returns the data version that the file had at its last archive or restore, or 0 if it is unknown. A client
    /// caches this value, and only a release invalidates it (`mdt_hsm_release`).
    fn archived_version(&self) -> io::Result<u64>;

    /// Returns the file's oldest waiting or running request. The MDT searches its whole request log for it
    /// (`mdt_hsm_get_action`).
    fn first_request(&self) -> io::Result<LoggedRequest>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileHsmState {
    /// The `HS_*` flags.
    pub flags: u32,
    /// The archive in which a restore looks for the file, or 0 if it never had one.
    pub archive_id: u32,
}

impl FileHsmState {
    /// Returns whether Lustre believes that the archive has been given the file's present data.
    pub fn counts_as_archived(self) -> bool {
        self.flags & (HS_ARCHIVED | HS_DIRTY) == HS_ARCHIVED
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoggedRequest {
    None,
    Archive,
    /// A restore that the MDT has delivered.
    RunningRestore,
    Other,
}

/// Why a request must not go on.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    #[error("the file is released, so its copy is its only data")]
    Released,
    #[error("another request has restored the file, and users may have changed it since")]
    AlreadyRestored,
    #[error("the file is archived already, and was released during the request")]
    AlreadyArchived,
    #[error(
        "the file may have changed during the request, so its copy may be outdated; the file cannot be released until \
         `ctool file archive` has archived it again. If it was restored meanwhile, check its data first"
    )]
    OutdatedCopy,
    #[error(
        "the file was changed, archived and released during the request, which may have damaged the new copy; the file \
         cannot be read until you have checked that copy, and run `lfs hsm_clear --lost`"
    )]
    OutdatedReleasedCopy,
    #[error(
        "the file was changed, archived and released during the request, which may have damaged the new copy; check \
         that copy"
    )]
    DoubtfulReleasedCopy,
    #[error("the file has got the flag `lost`, so its copy may be damaged")]
    DistrustedCopy,
    #[error(
        "the request is for archive {requested}, but the file's archive id is {current}; make a new request"
    )]
    OtherArchive { requested: u32, current: u32 },
    #[error("cannot {operation}: {source}")]
    Lustre { operation: &'static str, source: io::Error },
}

impl GuardError {
    pub fn errno(&self) -> i32 {
        match self {
            Self::Released => libc::EBUSY,
            // The daemon does not list a cancelled request as failed.
            Self::AlreadyRestored => libc::ECANCELED,
            Self::AlreadyArchived => libc::EALREADY,
            Self::OutdatedCopy
            | Self::OutdatedReleasedCopy
            | Self::DoubtfulReleasedCopy
            | Self::DistrustedCopy => libc::EUCLEAN,
            Self::OtherArchive { .. } => libc::EXDEV,
            Self::Lustre { source, .. } => source.raw_os_error().unwrap_or(libc::EIO),
        }
    }
}

fn failed(operation: &'static str) -> impl Fn(io::Error) -> GuardError {
    move |source| GuardError::Lustre { operation, source }
}

/// Keeps a file from being released until it is archived again, even if this process dies. Call it before the
/// file's copy is removed, because Lustre lets users release a file during its REMOVE.
pub fn prevent_release(file: &impl HsmFile) -> Result<(), GuardError> {
    set_flag_unless_released(file, HS_LOST)
}

/// Sets the flag `lost` or `dirty` on an archived file. Fails if the file is released, because Lustre refuses to restore a
/// file with such a flag.
pub(crate) fn set_flag_unless_released(file: &impl HsmFile, flag: u32) -> Result<(), GuardError> {
    let read_flags = || file.flags().map_err(failed("read the HSM state"));
    let flags = read_flags()?;
    if flags & HS_RELEASED != 0 {
        return Err(GuardError::Released);
    }
    if flags & HS_ARCHIVED == 0 {
        return Ok(());
    }
    file.set_flags(flag).map_err(failed("protect the file from a release"))?;

    // A user may have released the file meanwhile.
    if read_flags()? & HS_RELEASED != 0 {
        file.clear_flags(flag).map_err(failed("clear the flag `lost` or `dirty` of the released file"))?;
        return Err(GuardError::Released);
    }
    Ok(())
}

/// Fails if a request is for another archive than its file's, as after an administrator has moved the file.
///
/// The success of an ARCHIVE would mark the file as archived without changing its id (`hsm_cdt_request_completed`). A
/// RESTORE can name any archive (`mdt_hsm_register_hal`). In both cases, the file could get an older copy.
pub fn check_archive_id(state: FileHsmState, requested: u32) -> Result<(), GuardError> {
    let current = state.archive_id;
    if current == requested || current == 0 || requested == 0 {
        Ok(())
    } else {
        Err(GuardError::OtherArchive { requested, current })
    }
}

/// Like [`check_archive_id`], but reads the state.
pub fn confirm_archive_id(file: &impl HsmFile, requested: u32) -> Result<(), GuardError> {
    // A deleted file is never restored.
    read_state(file)?.map_or(Ok(()), |state| check_archive_id(state, requested))
}

/// Like [`confirm_archive_id`], and also fails if the file is released. This is for `coordinatool-mover`, whose request
/// another mover can overtake, and which never destroys that mover's later copy.
///
/// The release has changed the data version, so the client would report the success as EBUSY (`ll_ioc_copy_end`). Since
/// LU-19829, the MDT then marks the file dirty (`hsm_cdt_request_completed`), and refuses to restore it.
pub fn confirm_archive(file: &impl HsmFile, requested: u32) -> Result<(), GuardError> {
    let Some(state) = read_state(file)? else { return Ok(()) };
    if state.flags & HS_RELEASED != 0 {
        return Err(GuardError::AlreadyArchived);
    }
    check_archive_id(state, requested)
}

/// What the file of an ARCHIVE was like when the request began.
pub trait ArchiveSource {
    fn data_version(&self) -> u64;

    /// Returns whether the file is known to have that data version still. This waits for the restore of a released file
    /// (`ll_ioc_data_version` takes the layout lock).
    fn has_same_data_version(&self) -> bool;

    /// Returns whether the file has another size or mtime now.
    fn was_written(&self) -> io::Result<bool>;
}

/// When a copytool has last written to a file's copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LastWrite {
    /// It has just succeeded.
    Now,
    /// It has failed, or has waited since its success.
    Unknown,
}

/// Like [`confirm_archive`], for a copytool that has no trash. Call it when the copytool ends an ARCHIVE, also with a failure.
///
/// Another request may have archived newer data meanwhile, for example because the daemon has lost its store. This request
/// may then have replaced that copy, or written into it: two `lhsmtool_posix` use the same temporary file (`ct_archive`).
/// The file would stay archived, so it gets the flag `lost`, which prevents both a release and a restore.
pub fn protect_replaced_copy(
    file: &impl HsmFile,
    requested: u32,
    source: &impl ArchiveSource,
    last_write: LastWrite,
) -> Result<(), GuardError> {
    let Some(state) = read_state(file)? else { return Ok(()) };
    check_archive_id(state, requested)?;
    if !state.counts_as_archived() {
        return Ok(());
    }

    // A restore and a migration change the data version too. Here, a false alarm costs only another archive request.
    if state.flags & HS_RELEASED == 0 {
        if source.has_same_data_version() {
            return Ok(());
        }
        match prevent_release(file) {
            Ok(()) => return Err(GuardError::OutdatedCopy),
            Err(GuardError::Released) => {}
            Err(error) => return Err(error),
        }
    }

    // Here, a false alarm would make the file unreadable, so it takes a second sign of new data, and a late write.
    let released_version = file.archived_version().map_err(failed("read the HSM state"))?;
    if released_version == source.data_version() || !source.was_written().map_err(failed("read the mtime"))? {
        return Err(GuardError::AlreadyArchived);
    }
    if last_write == LastWrite::Unknown {
        return Err(GuardError::DoubtfulReleasedCopy);
    }
    file.set_flags(HS_LOST).map_err(failed("mark the file's copy as lost, although it may be outdated"))?;
    Err(GuardError::OutdatedReleasedCopy)
}

/// Returns `None` if the file is deleted.
fn read_state(file: &impl HsmFile) -> Result<Option<FileHsmState>, GuardError> {
    match file.state() {
        Ok(state) => Ok(Some(state)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read the HSM state")(error)),
    }
}

/// Tells one release of a file from the next: the file's archived data version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Release(pub u64);

/// Returns the release that a restore is about to end, or the default if the file is deleted. Fails if the file is not
/// released, or is not in the archive `requested`. Call it when a restore begins, and pass the result to
/// [`confirm_release`].
///
/// A cancel or a purge unlocks a file while its restore is running, so a second restore can overtake that one or
/// follow it. The MDT accepts both, and the later one would replace what users have written in between
/// (`mdt_agent_record_update_cb`, `hsm_swap_layouts`).
pub fn current_release(file: &impl HsmFile, requested: u32) -> Result<Release, GuardError> {
    let Some((release, state)) = read_release(file)? else { return Ok(Release::default()) };
    check_archive_id(state, requested)?;
    Ok(release)
}

/// Fails if the file has been restored since this restore began, even if it has been released again. Call it just before
/// reporting the success. Returns the file's `HS_*` flags, or 0 if it is deleted and so has no data to replace.
pub fn confirm_release(file: &impl HsmFile, at_begin: Release) -> Result<u32, GuardError> {
    match read_release(file)? {
        Some((release, _)) if release != at_begin => Err(GuardError::AlreadyRestored),
        Some((_, state)) => Ok(state.flags),
        None => Ok(0),
    }
}

/// Like [`confirm_release`], and also fails if the file has got the flag `lost` from [`protect_replaced_copy`]. This is for a
/// copytool that cannot verify its copies. The MDT tests the flag only until it has sent the request
/// (`mdt_hsm_is_action_compat`).
pub fn confirm_trusted_release(file: &impl HsmFile, at_begin: Release) -> Result<(), GuardError> {
    if confirm_release(file, at_begin)? & HS_LOST == 0 { Ok(()) } else { Err(GuardError::DistrustedCopy) }
}

/// Returns `None` if the file is deleted. Fails if it is not released.
pub(crate) fn read_release(file: &impl HsmFile) -> Result<Option<(Release, FileHsmState)>, GuardError> {
    match file.archived_version().and_then(|version| Ok((version, file.state()?))) {
        Ok((_, state)) if state.flags & HS_RELEASED == 0 => Err(GuardError::AlreadyRestored),
        Ok((version, state)) => Ok(Some((Release(version), state))),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(failed("read the HSM state")(error)),
    }
}

/// How [`distrust_copy`] has protected a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protection {
    UntilNextArchive,
    /// The file has the flag `norelease`, which an administrator must clear.
    UntilCleared,
}

/// Keeps a file from being released after a copytool has removed or overwritten its copy too late. Another mover
/// may have written that copy.
pub fn distrust_copy(file: &impl HsmFile) -> Result<Protection, GuardError> {
    // The destroyed copy may be that of an archive request that has not ended yet. Its success would clear the
    // flag `lost`. Look for it first, so that it is seen either here or in the flags.
    let mut protection = Protection::UntilNextArchive;
    if file.first_request().map_err(failed("read the file's requests"))? == LoggedRequest::Archive {
        file.set_flags(HS_NORELEASE).map_err(failed("protect the file from a release"))?;
        protection = Protection::UntilCleared;
    }

    prevent_release(file)?;
    Ok(protection)
}

/// Fails with ENOENT, as a completion would, if the MDT has no request for the file any more. Call it before
/// reporting the success of an ARCHIVE or a REMOVE that is older than [`MIN_COOKIE_REUSE_TIME`].
///
/// A restarted MDT may have given the request's cookie to the restore of another file. It would take the success
/// for that of the restore, and swap the data of the two files (`mdt_hsm_update_request_state`).
pub fn confirm_request(file: &impl HsmFile, budget: &SearchBudget, now: impl Fn() -> Mono) -> io::Result<()> {
    let start = now();
    if !budget.allows_search(start) {
        return Ok(());
    }

    let request = file.first_request();
    budget.spend(start, now());
    match request {
        Ok(LoggedRequest::None) => Err(io::Error::from_raw_os_error(libc::ENOENT)),
        Ok(LoggedRequest::Archive | LoggedRequest::RunningRestore | LoggedRequest::Other) => Ok(()),
        // The file is deleted, so the MDT has no data to swap.
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

/// Limits the share of its time for which one mover makes an MDT search its request log. The log can have
/// millions of records, and the MDT cannot change it during a search. All zeros is the initial state.
#[derive(Debug, Default)]
#[repr(C)]
pub struct SearchBudget {
    /// When the time of all searches so far will have been earned, in nanoseconds.
    paid_at: AtomicU64,
    /// When the last search ended, in nanoseconds.
    searched_until: AtomicU64,
}

impl SearchBudget {
    /// Searches may take one part in this many.
    const SHARE: u32 = 50;
    /// The time for searches that an idle mover saves up. On an overloaded host, one burst of completions waits for
    /// seconds even if the log is short.
    const SAVINGS: Duration = Duration::from_secs(10);
    /// The most that one search is charged, because a call to a restarting MDT blocks without searching.
    const MAX_CHARGE: Duration = Duration::from_secs(1);

    fn allows_search(&self, now: Mono) -> bool {
        Mono(self.paid_at.load(Ordering::Relaxed)).since(now) <= Self::SAVINGS * Self::SHARE
    }

    /// Searches that overlap are charged only once for their common time. Otherwise one burst of completions would
    /// switch the check off for an hour.
    fn spend(&self, start: Mono, end: Mono) {
        let charged_until = Mono(self.searched_until.fetch_max(end.0, Ordering::Relaxed));
        let cost = end.since(start.max(charged_until)).min(Self::MAX_CHARGE) * Self::SHARE;
        self.paid_at.fetch_max(start.0, Ordering::Relaxed);
        self.paid_at.fetch_add(cost.as_nanos() as u64, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const RELEASED: u32 = HS_ARCHIVED | HS_RELEASED;
    const ARCHIVED_VERSION: u64 = 7;

    struct Model {
        flags: Cell<u32>,
        request: LoggedRequest,
        /// A user releases the file just before its flags are set.
        is_released_meanwhile: bool,
        searches: Cell<u32>,
    }

    fn file(flags: u32, request: LoggedRequest) -> Model {
        Model { flags: flags.into(), request, is_released_meanwhile: false, searches: 0.into() }
    }

    impl HsmFile for Model {
        fn state(&self) -> io::Result<FileHsmState> {
            Ok(FileHsmState { flags: self.flags.get(), archive_id: 1 })
        }

        fn set_flags(&self, flags: u32) -> io::Result<()> {
            let released = if self.is_released_meanwhile { HS_RELEASED } else { 0 };
            self.flags.set(self.flags.get() | flags | released);
            Ok(())
        }

        fn clear_flags(&self, flags: u32) -> io::Result<()> {
            self.flags.set(self.flags.get() & !flags);
            Ok(())
        }

        fn archived_version(&self) -> io::Result<u64> {
            Ok(ARCHIVED_VERSION)
        }

        fn first_request(&self) -> io::Result<LoggedRequest> {
            self.searches.set(self.searches.get() + 1);
            Ok(self.request)
        }
    }

    #[test]
    fn a_remove_begins_only_if_the_file_keeps_its_data() {
        for (before, is_released_meanwhile, may_remove, after) in [
            (0, false, true, 0),
            (HS_ARCHIVED, false, true, HS_ARCHIVED | HS_LOST),
            (RELEASED, false, false, RELEASED),
            (HS_ARCHIVED, true, false, RELEASED),
        ] {
            let file = Model { is_released_meanwhile, ..file(before, LoggedRequest::Other) };
            assert_eq!(prevent_release(&file).is_ok(), may_remove, "{before:#x}");
            assert_eq!(file.flags.get(), after, "{before:#x}");
        }
    }

    #[test]
    fn a_restore_succeeds_only_in_the_release_in_which_it_began() {
        for (flags, version_at_begin, may_begin, may_succeed) in [
            (RELEASED, ARCHIVED_VERSION, true, true),
            (RELEASED, ARCHIVED_VERSION - 1, true, false),
            (RELEASED | HS_LOST, ARCHIVED_VERSION, true, false),
            (HS_ARCHIVED, ARCHIVED_VERSION, false, false),
        ] {
            let file = file(flags, LoggedRequest::Other);
            assert_eq!(current_release(&file, 1).is_ok(), may_begin, "{flags:#x}");
            let result = confirm_trusted_release(&file, Release(version_at_begin));
            assert_eq!(result.is_ok(), may_succeed, "{flags:#x}");
        }
    }

    /// A concurrent REMOVE sets the flag for a moment, although the copy is good.
    #[test]
    fn the_flag_lost_does_not_fail_a_mover_that_verifies_its_copies() {
        let file = file(RELEASED | HS_LOST, LoggedRequest::RunningRestore);
        assert!(confirm_release(&file, Release(ARCHIVED_VERSION)).is_ok());
    }

    #[test]
    fn an_archive_succeeds_only_for_a_file_with_data_and_the_same_archive() {
        for (flags, requested, errno) in [
            (0, 1, None),
            (HS_ARCHIVED, 1, None),
            (HS_ARCHIVED, 2, Some(libc::EXDEV)),
            (RELEASED, 1, Some(libc::EALREADY)),
        ] {
            let result = confirm_archive(&file(flags, LoggedRequest::Archive), requested);
            assert_eq!(result.err().map(|error| error.errno()), errno, "{flags:#x} {requested}");
        }
    }

    struct Source {
        version: u64,
        /// `None` if the query would wait for a restore.
        is_current: Option<bool>,
        was_written: bool,
    }

    impl ArchiveSource for Source {
        fn data_version(&self) -> u64 {
            self.version
        }

        fn has_same_data_version(&self) -> bool {
            self.is_current.expect("the data version must not be queried")
        }

        fn was_written(&self) -> io::Result<bool> {
            Ok(self.was_written)
        }
    }

    #[test]
    fn a_copy_that_may_have_replaced_newer_data_is_marked_as_lost() {
        let (same, older) = (ARCHIVED_VERSION, ARCHIVED_VERSION - 1);
        for (flags, version, is_current, was_written, errno) in [
            (0, older, None, true, None),
            (HS_ARCHIVED | HS_DIRTY, older, None, true, None),
            (HS_ARCHIVED, older, Some(true), false, None),
            (HS_ARCHIVED, older, Some(false), false, Some(libc::EUCLEAN)),
            (RELEASED, same, None, true, Some(libc::EALREADY)),
            (RELEASED, older, None, false, Some(libc::EALREADY)),
            (RELEASED, older, None, true, Some(libc::EUCLEAN)),
        ] {
            let file = file(flags, LoggedRequest::Archive);
            let result =
                protect_replaced_copy(&file, 1, &Source { version, is_current, was_written }, LastWrite::Now);
            let outcome = (result.err().map(|error| error.errno()), file.flags.get() & HS_LOST != 0);
            assert_eq!(outcome, (errno, errno == Some(libc::EUCLEAN)), "{flags:#x} {version} {was_written}");
        }
    }

    #[test]
    fn a_copytool_that_may_not_have_written_prevents_a_release_but_no_restore() {
        for (before, after) in [(HS_ARCHIVED, HS_ARCHIVED | HS_LOST), (RELEASED, RELEASED)] {
            let file = file(before, LoggedRequest::Archive);
            let source = Source { version: ARCHIVED_VERSION - 1, is_current: Some(false), was_written: true };
            let error = protect_replaced_copy(&file, 1, &source, LastWrite::Unknown).unwrap_err();
            assert_eq!((error.errno(), file.flags.get()), (libc::EUCLEAN, after));
        }
    }

    #[test]
    fn a_release_during_the_check_of_a_copy_leaves_an_unchanged_file_readable() {
        let file = Model { is_released_meanwhile: true, ..file(HS_ARCHIVED, LoggedRequest::Archive) };
        let source = Source { version: ARCHIVED_VERSION, is_current: Some(false), was_written: false };
        let result = protect_replaced_copy(&file, 1, &source, LastWrite::Now);
        assert!(matches!(result, Err(GuardError::AlreadyArchived)));
        assert_eq!(file.flags.get(), RELEASED);
    }

    #[test]
    fn a_running_archive_cannot_undo_the_protection_after_a_late_remove() {
        for (before, request, protection, after) in [
            (HS_ARCHIVED, LoggedRequest::None, Protection::UntilNextArchive, HS_ARCHIVED | HS_LOST),
            (0, LoggedRequest::Other, Protection::UntilNextArchive, 0),
            (0, LoggedRequest::Archive, Protection::UntilCleared, HS_NORELEASE),
        ] {
            let file = file(before, request);
            assert_eq!(distrust_copy(&file).unwrap(), protection);
            assert_eq!(file.flags.get(), after, "{request:?}");
        }
    }

    #[test]
    fn only_a_file_without_any_request_shows_that_the_cookie_may_be_reused() {
        let confirm = |request| confirm_request(&file(0, request), &SearchBudget::default(), || Mono(0));
        assert_eq!(confirm(LoggedRequest::None).unwrap_err().raw_os_error(), Some(libc::ENOENT));
        // An older request hides the one that is running.
        assert!(confirm(LoggedRequest::Other).is_ok() && confirm(LoggedRequest::Archive).is_ok());
    }

    #[test]
    fn searches_that_overlap_are_charged_once() {
        let budget = SearchBudget::default();
        let end = Mono(0) + Duration::from_millis(500);
        (0..200).for_each(|_| budget.spend(Mono(0), end));
        assert!(budget.allows_search(end));
    }

    #[test]
    fn one_slow_burst_does_not_switch_the_searches_off() {
        let budget = SearchBudget::default();
        let at = |step: u32| Mono(0) + Duration::from_millis(25) * step;
        (0..200).for_each(|step| budget.spend(at(step), at(step + 1)));
        assert!(budget.allows_search(at(200)));
    }

    #[test]
    fn slow_searches_take_a_fiftieth_of_the_time_and_quick_ones_are_all_made() {
        let searches_in_1000_seconds = |search_time: Duration| {
            let (file, budget) = (file(0, LoggedRequest::Archive), SearchBudget::default());
            for completion in 0..10_000 {
                let start = Mono(0) + Duration::from_millis(100) * completion;
                let searches = file.searches.get();
                let now = || if file.searches.get() == searches { start } else { start + search_time };
                confirm_request(&file, &budget, now).unwrap();
            }
            file.searches.get()
        };

        assert_eq!(searches_in_1000_seconds(Duration::from_millis(1)), 10_000);
        assert_eq!(searches_in_1000_seconds(Duration::from_millis(100)), 300);
    }
}
