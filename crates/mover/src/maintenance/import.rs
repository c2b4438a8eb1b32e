//! `--import`, with the operands of `ct_import_recurse` in lhsmtool_posix.c.

use std::io;
use std::path::{Component, Path, PathBuf};

use coordinatool_archive::posix::Posix;
use coordinatool_archive::{Adopt, Destination, Fid};
use coordinatool_base::error::{Context, Result};
use coordinatool_destinations::{ArchiveLocation, Locations};
use coordinatool_lustre::mount::{Mount, by_fid};
use coordinatool_system::files::entries;
use coordinatool_system::service::Failure;

use super::target::create_directories;
use super::{ResultCounter, only_archive};
use crate::options::Options;
use crate::{system_failure, user_failure};

const FIRST_DESTINATION: usize = 0;
/// With this archive id, the MDT restores from its `hsm.default_archive_id`.
const DEFAULT_ARCHIVE_OF_MDT: u32 = 0;

struct Importer<'a> {
    directory: Posix,
    archive_id: u32,
    counter: ResultCounter<'a>,
}

/// Creates released files in `target` for the data at `source` in the archive. No data is copied.
///
/// Each source file becomes the archive copy of its new file through a hard link. Only the first destination
/// gets these copies. If that destination has no owner, this file system is recorded as its owner, except in
/// a dry run.
pub(crate) fn import(
    options: &Options,
    locations: &Locations,
    source: &Path,
    target: &Path,
    mount: &Path,
) -> Result<(), Failure> {
    let mount = crate::open_mount(mount)?;
    let archive = only_archive(locations)?;
    let Some(directory) = locations.open_directory(&archive.first) else {
        return Err(user_failure("--import needs an archive whose first destination is a directory"));
    };
    let directory = directory.for_file_system(mount.fsname());

    check_target(target, &mount).map_err(user_failure)?;
    let path = source_path(source, archive, &directory, &mount).map_err(user_failure)?;
    let metadata =
        path.metadata().with_context(|| format!("cannot import {}", path.display())).map_err(user_failure)?;

    // Record this file system as the archive's owner. That is normally refused for an archive without copies,
    // because such an archive may be an empty mount point. Here the archive contains the source of the
    // import, so it is mounted.
    if !options.dry_run {
        let opened = locations.open(archive, &mount).map_err(user_failure)?;
        opened.adopt_destination(FIRST_DESTINATION, Adopt::EvenIfEmpty).map_err(system_failure)?;
    }

    // The id of `--archive` takes precedence over that in coordinatool.conf.
    let configured_id = options.destinations.archive.first().or(archive.ids.first());
    let archive_id = configured_id.copied().unwrap_or(DEFAULT_ARCHIVE_OF_MDT);
    // As with `lhsmtool_posix`, a directory keeps its path below the target.
    let target = if metadata.is_dir() { target.join(source) } else { target.to_owned() };

    let mut importer = Importer { directory, archive_id, counter: ResultCounter::new(options) };
    importer.import_tree(&path, &target)?;
    importer.counter.finish("imported")
}

/// Resolves the operand SOURCE, which is a FID or a path relative to the archive's root.
fn source_path(
    source: &Path,
    archive: &ArchiveLocation,
    directory: &Posix,
    mount: &Mount,
) -> Result<PathBuf> {
    if let Ok(fid) = source.to_string_lossy().parse::<Fid>() {
        return copy_of_deleted_file(directory, fid, mount).with_context(|| format!("cannot import {fid}"));
    }
    if !is_below_root(source) {
        return Err("--import: SOURCE must be a FID, or a relative path below the archive's root".into());
    }
    Ok(Path::new(&archive.first).join(source))
}

/// Returns false for the archive's root itself, because an import of the root would also find the hard links
/// that the import creates.
fn is_below_root(source: &Path) -> bool {
    source.file_name().is_some()
        && source.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// Rejects a target in another file system, whose FIDs would collide with those in this archive.
fn check_target(target: &Path, mount: &Mount) -> Result {
    let directory = match target.ancestors().find(|ancestor| ancestor.is_dir()) {
        Some(directory) if target.is_absolute() => directory,
        _ => return Err("--import: TARGET must be an absolute path".into()),
    };

    let fsname = mount.fsname();
    if Mount::open(directory, Some(fsname)).is_err() {
        return Err(format!("--import: {} is not in the file system {fsname}", target.display()).into());
    }
    Ok(())
}

fn copy_of_deleted_file(directory: &Posix, fid: Fid, mount: &Mount) -> Result<PathBuf> {
    if mount.path().join(by_fid(fid)).try_exists()? {
        return Err("the file still exists".into());
    }

    let copy = directory.stat(fid)?.ok_or("the archive has no copy of it")?;
    Ok(copy.location.into())
}

impl Importer<'_> {
    fn import_tree(&mut self, source: &Path, target: &Path) -> Result<(), Failure> {
        let result = if source.is_symlink() || !source.is_dir() {
            self.import_file(source, target)
        } else {
            match entries(source) {
                Ok(children) => return self.import_children(&children, target),
                Err(error) => Err(error),
            }
        };
        self.counter.add(
            result.with_context(|| format!("cannot import {} as {}", source.display(), target.display())),
        )
    }

    fn import_children(&mut self, children: &[PathBuf], target: &Path) -> Result<(), Failure> {
        for child in children {
            self.import_tree(child, &target.join(child.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }

    fn import_file(&self, source: &Path, target: &Path) -> io::Result<()> {
        let metadata = source.symlink_metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        if self.counter.options.dry_run {
            println!("would import {} as {}", source.display(), target.display());
            return Ok(());
        }

        let (Some(parent), Some(name)) = (target.parent(), target.file_name()) else {
            return Err(io::Error::other("the target has no file name"));
        };
        let directory = create_directories(parent)?;
        let bind = |fid| self.directory.import(source, fid).map_err(io::Error::other);
        coordinatool_lustre::import::import(&directory, Path::new(name), &metadata, self.archive_id, bind)
    }
}
