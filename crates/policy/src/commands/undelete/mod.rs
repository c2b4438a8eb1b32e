//! `ctool undelete`. Deleted files are processed in the order of their paths, which puts parents first.

mod directories;
mod files;
mod quarantine;
mod renamed;
mod report;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::iter::Peekable;
use std::path::Path;

use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_cli_common::policy::UndeleteOptions;
use coordinatool_cli_common::text::{shown, span};
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::ports::{self, FileSystem, Index};
use coordinatool_policy_core::purge::undelete::{is_in_quarantine, quarantined_fid};
use coordinatool_policy_core::undelete::{Refusal, is_hidden_name};
use coordinatool_policy_core::{Fid, paths};

use self::directories::Directories;
use self::files::FileRecreator;
pub(crate) use self::report::Shortcoming;
use self::report::{Outcome, Report};
use super::find::{Format, Listing};
use super::output::warn;
use super::search::Match;
use super::site::{Site, below, recency};
use super::user::{Records, may_see_record, visible_records};
use super::{Exit, Result, arguments, freshness};
use crate::archives::Destinations;

/// The number of paths whose files are recreated in parallel, after their directories.
const BATCH_PATHS: usize = 256;

/// The version of a path that is to come back.
struct PathToRecreate {
    file: Deleted,
    target: Vec<u8>,
    /// The earlier files of the same path, newest first.
    older: Vec<Deleted>,
}

impl PathToRecreate {
    fn involves_hard_link(&self) -> bool {
        self.older.iter().chain([&self.file]).any(|file| matches!(file.copy, CopyState::HardLinkOf(_)))
    }
}

pub(super) fn run(options: &UndeleteOptions) -> Result<Exit> {
    // A mistyped FID is reported even without a policy file.
    parse_fid(options)?;
    run_on(&Site::open_ignoring_rules(options.common.policy.as_deref())?, options)
}

fn parse_fid(options: &UndeleteOptions) -> Result<Option<Fid>> {
    let parsed = options.fid.as_deref().map(str::parse::<Fid>).transpose();
    parsed.map_err(|error| Exit::Usage.because(format!("--fid: {error}")))
}

/// Lists or recreates the selected deleted files. Unless `--no-wait` is given, it first waits for the engine
/// to record recent deletions. An incomplete index makes the exit code a failure, even if all known files
/// came back.
pub(super) fn run_on(site: &Site, options: &UndeleteOptions) -> Result<Exit> {
    let fid = parse_fid(options)?;
    let selected_path = options.path.as_deref().map(|path| relative_to_mount(site, path)).transpose()?;
    let new_path = options.to.as_deref().map(|path| relative_to_mount(site, path)).transpose()?;

    // Only one undelete at a time may work on a deleted file.
    let _lock = match &site.requester {
        _ if options.list || options.dry_run => None,
        Some(requester) => Some(site.lustre.lock_undelete_of_user(requester.uid())?),
        None => Some(site.lustre.lock_undelete()?),
    };

    // Files that were deleted a moment ago may not have their records yet.
    if !options.no_wait {
        freshness::wait_for_recent_deletions(site)?;
    }
    let is_index_complete = freshness::warn_and_check_complete(site)?;

    // A record is the index's entry for a deleted file. `--fid` selects one record, and a path selects all
    // records at or below it.
    let record_of_fid =
        fid.map(|fid| record_of(site, fid, new_path.as_deref().unwrap_or_default())).transpose()?;
    let old_path = selected_path.or_else(|| record_of_fid.as_ref()?.path.clone());
    // The empty path is the root of the file system.
    let top = old_path.as_deref().unwrap_or_default();
    let records: Records<'_> = match record_of_fid {
        Some(file) => Box::new(std::iter::once(Ok(file))),
        None => records_below(site, top, options)?,
    };

    let exit = if options.list {
        list(site, records, options)?
    } else {
        let Some(target) = new_path.as_deref().or(old_path.as_deref()) else {
            return Err(Exit::Usage.because("the file's path is unknown; give one with --to"));
        };
        let items = newest_versions(records, top, target).filter(|item| match item {
            Ok(item) => is_recent_enough(&item.file, site, options),
            Err(_) => true,
        });
        recreate_all(site, items, target, options)?
    };

    if exit == Exit::NoMatch {
        let period =
            options.since.map(|since| format!(" within the last {}", span(since))).unwrap_or_default();
        return Err(exit.because(format!("no deleted file matches {}{period}", site.absolute(top))));
    }
    Ok(Exit::success_if(exit == Exit::Success && is_index_complete))
}

/// Returns the records that the command selects by path, sorted by path.
fn records_below<'a>(site: &'a Site, top: &'a [u8], options: &UndeleteOptions) -> Result<Records<'a>> {
    // The search for renamed directories runs as root, so a user must first be able to reach its start.
    if let Some(requester) = &site.requester {
        requester.check_may_reach(site, top)?;
    }

    let records =
        renamed::merge(site, Box::new(site.deleted_below(top)), renamed::records_moved_to(site, top)?)?;
    let records = records.filter(|file| !file.as_ref().is_ok_and(is_temporary_file_of_undelete));
    let records = visible_records(site, top, Box::new(records))?;
    if !options.purged {
        return Ok(records);
    }

    // A file leaves the quarantine as soon as its first name is back, and its other names must still follow.
    let mut files_with_links = BTreeSet::new();
    let mut if_quarantined = move |file: Deleted| {
        let fid = quarantined_fid(&file);
        let is_purged = files_with_links.contains(&fid) || is_in_quarantine(&file, &site.lustre)?;
        if is_purged && (file.attributes.links > 1 || fid != Some(file.fid)) {
            files_with_links.insert(fid);
        }
        Ok(if is_purged { Some(file) } else { None })
    };
    Ok(Box::new(records.filter_map(move |file| file.and_then(&mut if_quarantined).transpose())))
}

fn relative_to_mount(site: &Site, path: &Path) -> Result<Vec<u8>> {
    if let Some(requester) = &site.requester {
        return requester.relative(path);
    }
    arguments::relative_to(&site.config.mount, path)
        .map_err(|cause| Exit::Usage.because(format!("cannot use {}: {cause}", shown(path))))
}

/// A record that the requester may not see counts as missing. `supplied` is a path that the requester has
/// typed.
fn record_of(site: &Site, fid: Fid, supplied: &[u8]) -> Result<Deleted> {
    let mut record = site.index.deleted_file(fid)?;
    if let Some(file) = &record
        && !may_see_record(site, supplied, file)?
    {
        record = None;
    }

    match record {
        None => Err(Exit::NoMatch.because(format!("no deleted file has the FID {fid}"))),
        Some(Deleted { copy: CopyState::Migrated(_), .. }) => {
            Err(format!("cannot undelete {fid}: {}", Refusal::Migrated).into())
        }
        Some(Deleted { copy: CopyState::Undeleted(new), .. }) => {
            Err(Exit::NoMatch.because(format!("{fid} has already been undeleted, and now has the FID {new}")))
        }
        Some(file) => Ok(file),
    }
}

fn is_temporary_file_of_undelete(file: &Deleted) -> bool {
    file.path.as_deref().is_some_and(|path| is_hidden_name(paths::split(path).1))
}

/// Applies `--since`. It does not apply to `--fid`, nor to an interrupted undelete, which must be completed.
fn is_recent_enough(file: &Deleted, site: &Site, options: &UndeleteOptions) -> bool {
    options.fid.is_some()
        || options.since.is_none_or(|since| site.now.since(file.time) <= since)
        || matches!(file.copy, CopyState::Undeleting(_))
}

fn list(
    site: &Site,
    records: impl Iterator<Item = ports::Result<Deleted>>,
    options: &UndeleteOptions,
) -> Result<Exit> {
    let mut listing = Listing::new(site, if options.common.json { Format::Json } else { Format::Long });
    let mut exit = Exit::NoMatch;
    for file in records {
        let file = file?;
        if is_recent_enough(&file, site, options) {
            listing.add(&Match::from(&file));
            exit = Exit::Success;
        }
    }
    listing.finish();
    Ok(exit)
}

/// Returns one item per path, and moves its path from `source` to `target`. `records` are sorted by path.
fn newest_versions(
    records: Records<'_>,
    source: &[u8],
    target: &[u8],
) -> impl Iterator<Item = ports::Result<PathToRecreate>> {
    let mut records = records.peekable();
    std::iter::from_fn(move || {
        let first = records.next()?;
        Some(first.map(|first| {
            let (file, older) = take_versions(first, &mut records);
            let target = moved_path(file.path.as_deref().unwrap_or_default(), source, target);
            PathToRecreate { file, target, older }
        }))
    })
}

/// Consumes the following records that have the same path as `newest`. Returns the newest of all these
/// versions, and a list of the older versions, newest first.
fn take_versions(mut newest: Deleted, records: &mut Peekable<Records<'_>>) -> (Deleted, Vec<Deleted>) {
    let mut older = Vec::new();
    while let Some(Ok(mut other)) =
        records.next_if(|next| next.as_ref().is_ok_and(|next| next.path == newest.path))
    {
        if recency(&other) > recency(&newest) {
            std::mem::swap(&mut newest, &mut other);
        }
        older.push(other);
    }

    older.sort_by_key(|older| Reverse(recency(older)));
    (newest, older)
}

/// Replaces `source` at the start of `path` with `target`.
fn moved_path(path: &[u8], source: &[u8], target: &[u8]) -> Vec<u8> {
    let mut moved = target.to_vec();
    let rest = below(path, source);
    if !rest.is_empty() {
        paths::push(&mut moved, rest);
    }
    moved
}

/// Recreates `items`, which must be sorted by path, with their missing directories, and reports each result.
/// A file that fails does not stop the others. `top` is the path at or below which they come back. With
/// `--to`, its parent must exist.
fn recreate_all(
    site: &Site,
    mut items: impl Iterator<Item = ports::Result<PathToRecreate>>,
    top: &[u8],
    options: &UndeleteOptions,
) -> Result<Exit> {
    let (parent, _name) = paths::split(top);
    let parent_type = site.lustre.entry_at(parent)?.map(|entry| entry.attributes.file_type);
    if options.to.is_some() && parent_type != Some(FileType::Directory) {
        return Err(Exit::Usage.because(format!(
            "--to: the directory {} does not exist, or its path contains a symbolic link that a user can \
             change",
            site.absolute(parent)
        )));
    }

    let archives = Destinations::open(&site.config.mount)?;
    let mut directories = Directories::new(site, top, options);
    let mut report = Report::new(site, options);
    let recreator = FileRecreator { site, archives: &archives, options };
    loop {
        let batch = items.by_ref().take(BATCH_PATHS).collect::<ports::Result<Vec<_>>>()?;
        // The undelete of an ordinary user holds this lock for one batch only, so that an administrator waits
        // for one batch at most.
        let needs_lock = site.requester.is_some() && !options.dry_run;
        let _batch_lock = if needs_lock { Some(site.lustre.lock_undelete_batch()?) } else { None };
        recreate_batch(&batch, &mut directories, &recreator, &mut report);

        // Creating an entry changes the times of its directory, so set the times only when no remaining path
        // can be in that directory. The final batch is empty, and finishes all directories.
        let last_path = batch.last().map(|item| item.target.as_slice());
        for error in directories.finish_before(last_path) {
            warn(&error.to_string());
            report.mark_incomplete();
        }

        if batch.is_empty() {
            return Ok(report.finish());
        }
    }
}

/// Recreates the directories of a batch in order, and its other files in parallel.
fn recreate_batch(
    batch: &[PathToRecreate],
    directories: &mut Directories<'_>,
    recreator: &FileRecreator<'_>,
    report: &mut Report<'_>,
) {
    let mut files: Vec<&PathToRecreate> = Vec::new();
    for item in batch {
        // A deleted file may have replaced a directory at the same path. Recreate that file first. Otherwise
        // the old directory would be recreated for its entries, and would occupy the path.
        if files.iter().any(|file| paths::is_at_or_below(&item.target, &file.target)) {
            recreate_files(recreator, std::mem::take(&mut files), report);
        }

        match directories.prepare(item, report) {
            Ok(()) if item.file.attributes.file_type == FileType::Directory => {}
            Ok(()) => files.push(item),
            Err(error) => report.add_item(item, &Outcome::Failed(error.message)),
        }
    }
    recreate_files(recreator, files, report);
}

fn recreate_files(recreator: &FileRecreator<'_>, items: Vec<&PathToRecreate>, report: &mut Report<'_>) {
    // Several hard links can lead to the same deleted file, so they are recreated one at a time.
    let (links, files): (Vec<_>, Vec<_>) = items.into_iter().partition(|item| item.involves_hard_link());
    let mut outcomes = parallel_map(&files, |item| recreator.recreate(item));
    outcomes.extend(links.iter().map(|item| recreator.recreate(item)));

    for (item, outcome) in files.into_iter().chain(links).zip(outcomes) {
        report.add_item(item, &outcome.unwrap_or_else(|error| Outcome::Failed(error.to_string())));
    }
}
