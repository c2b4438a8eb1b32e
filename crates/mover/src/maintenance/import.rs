//! `--import`, with the operands of `ct_import_recurse` in lhsmtool_posix.c.

use std::io;
use std::path::{Component, Path, PathBuf};

use coordinatool_archive::posix::Posix;
use coordinatool_archive::{Adopt, Destination, Fid};
use coordinatool_lustre::mount::{Mount, by_fid};
use coordinatool_system::files::entries;
use coordinatool_system::service::Failure;

use super::target::create_directories;
use super::{Tally, failure, only_archive};
use crate::destinations::Locations;
use crate::options::Options;

struct Importer<'a> {
    directory: Posix,
    archive_id: u32,
    tally: Tally<'a>,
}

pub fn import(
    options: &Options,
    locations: &Locations,
    source: &Path,
    target: &Path,
    mount: &Path,
) -> Result<(), Failure> {
    let mount = crate::open_mount(mount)?;
    let archive = only_archive(locations)?;
    let Some(directory) = locations.open_directory(&archive.first) else {
        return Err("--import needs an archive whose first destination is a directory".to_owned().into());
    };
    let directory = directory.for_file_system(mount.fsname());
    check_target(target, &mount)?;
    let path = match source.to_string_lossy().parse() {
        Ok(fid) => copy_of_deleted_file(&directory, fid, &mount)?,
        Err(_) if is_below_root(source) => Path::new(&archive.first).join(source),
        Err(_) => {
            return Err("--import: SOURCE must be a FID, or a relative path below the archive's root"
                .to_owned()
                .into());
        }
    };
    let metadata = path.metadata().map_err(|error| format!("cannot import {}: {error}", path.display()))?;
    if !options.dry_run {
        // The source proves that the archive is mounted.
        locations.open(archive, &mount)?.adopt_destination(0, Adopt::EvenIfEmpty).map_err(failure)?;
    }
    // With id 0, the MDT restores from its default archive.
    let archive_id = options.destinations.archive.first().or(archive.ids.first()).copied().unwrap_or(0);
    let mut importer = Importer { directory, archive_id, tally: Tally::new(options) };
    importer.import_tree(&path, &if metadata.is_dir() { target.join(source) } else { target.to_owned() })?;
    importer.tally.finish("imported")
}

/// The root itself is excluded, because the import would find its own links there.
fn is_below_root(source: &Path) -> bool {
    source.file_name().is_some()
        && source.components().all(|part| matches!(part, Component::Normal(_) | Component::CurDir))
}

/// Rejects a target in another file system, whose FIDs would collide with those in this archive.
fn check_target(target: &Path, mount: &Mount) -> Result<(), String> {
    let directory = target.ancestors().find(|ancestor| ancestor.is_dir()).filter(|_| target.is_absolute());
    let directory = directory.ok_or("--import: TARGET must be an absolute path")?;
    Mount::open(directory, Some(mount.fsname()))
        .map(drop)
        .map_err(|_| format!("--import: {} is not in the file system {}", target.display(), mount.fsname()))
}

fn copy_of_deleted_file(directory: &Posix, fid: Fid, mount: &Mount) -> Result<PathBuf, String> {
    let failed = |cause: &dyn std::fmt::Display| format!("cannot import {fid}: {cause}");
    if mount.path().join(by_fid(fid)).try_exists().map_err(|error| failed(&error))? {
        return Err(failed(&"the file still exists"));
    }
    let copy = directory.stat(fid).map_err(|error| failed(&error))?;
    Ok(copy.ok_or_else(|| failed(&"the archive has no copy of it"))?.location.into())
}

impl Importer<'_> {
    fn import_tree(&mut self, source: &Path, target: &Path) -> Result<(), Failure> {
        let failed = |error| format!("cannot import {} as {}: {error}", source.display(), target.display());
        if source.is_symlink() || !source.is_dir() {
            return self.tally.add(self.import_file(source, target).map_err(failed));
        }
        match entries(source) {
            Ok(children) => children.iter().try_for_each(|child| {
                self.import_tree(child, &target.join(child.file_name().unwrap_or_default()))
            }),
            Err(error) => self.tally.add(Err(failed(error))),
        }
    }

    fn import_file(&self, source: &Path, target: &Path) -> io::Result<()> {
        let metadata = source.symlink_metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        if self.tally.options.dry_run {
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
