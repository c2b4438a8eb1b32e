//! Reads the paths and attributes that are stored with the copies.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStringExt;

use coordinatool_archive::{self as archive, CopyInfo, Destination};
use coordinatool_cli_common::policy::RecoverOptions;
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::count;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::catalog::{CatalogEntry, Tree};
use coordinatool_policy_core::file::{ArchiveId, Attributes, CopyReference, Hsm, SavedXattrs};
use coordinatool_policy_core::recover::from_copies::{ArchivedFile, tree_of};
use coordinatool_policy_lustre::is_restored_by_undelete;
use coordinatool_system::clock::Clock;
use coordinatool_system::parallel;
use lustreapi_sys::abi::{HS_ARCHIVED, HS_EXISTS};

use crate::commands::Result;

const FIDS_PER_LISTING: usize = 10_000;
/// The permission bits of a mode. Anybody who can write to the archive could have set the other bits, such as
/// setuid.
const PERMISSIONS: u32 = 0o777;
/// The size that is assumed for a copy that cannot be inspected. It is not zero, so that the recovery reports
/// a problem and does not take the file for an empty one.
const UNKNOWN_SIZE: u64 = 1;

/// Returns the tree of all files that have a copy outside the trash of any destination. It is held in memory.
pub(super) fn read_tree(
    destinations: &[(ArchiveId, &dyn Destination)],
    options: &RecoverOptions,
) -> Result<(Tree, Vec<CatalogEntry>)> {
    let mut files = BTreeMap::new();
    for &(id, destination) in destinations {
        add_files(&mut files, destination, id, options).map_err(|error| error.to_string())?;
    }
    Ok(tree_of(files.into_values().collect(), Clock::new().now().into()))
}

/// Adds the files of one destination to `files`.
fn add_files(
    files: &mut BTreeMap<Fid, ArchivedFile>,
    destination: &dyn Destination,
    id: ArchiveId,
    options: &RecoverOptions,
) -> archive::Result<()> {
    let bar = Bar::start();
    let mut paths = destination.archived_paths()?;

    let mut after = None;
    loop {
        let fids = destination.list(after, FIDS_PER_LISTING)?;
        let Some(last) = fids.last() else { return Ok(()) };
        after = Some(*last);

        let described = parallel::map(options.threads.into(), &fids, |fid| describe(destination, *fid, id));
        for (fid, attributes) in fids.into_iter().zip(described) {
            let Some(attributes) = attributes? else { continue };
            let path = paths.remove(&fid).map(|path| path.into_os_string().into_vec());
            let file = ArchivedFile { fid, path, attributes };
            let earlier = files.remove(&fid);
            files.insert(fid, better_description(earlier, file));
        }
        if let Some(bar) = &bar {
            bar.set_message(&format!("Found the copies of {}", count(files.len() as u64, "file")));
        }
    }
}

/// Combines two descriptions of a file. The description with the later generation wins, or in a tie the one
/// with a path. If the winner has no path, as after its object was overwritten, the path comes from the other
/// description.
fn better_description(earlier: Option<ArchivedFile>, file: ArchivedFile) -> ArchivedFile {
    let Some(earlier) = earlier else { return file };
    let (better, other) = if rank(&file) > rank(&earlier) { (file, earlier) } else { (earlier, file) };
    ArchivedFile { path: better.path.or(other.path), ..better }
}

fn rank(file: &ArchivedFile) -> (Option<u64>, bool) {
    (file.attributes.reference.map(|reference| reference.generation), file.path.is_some())
}

/// Returns `None` if the copy has been removed since it was listed.
fn describe(destination: &dyn Destination, fid: Fid, id: ArchiveId) -> archive::Result<Option<Attributes>> {
    let hsm = Hsm { flags: HS_EXISTS | HS_ARCHIVED, archive: id };
    match read_attributes(destination, fid) {
        Ok(attributes) => Ok(attributes.map(|attributes| Attributes { hsm, ..attributes })),
        Err(error @ archive::Error::Unavailable(_)) => Err(error),
        // One bad copy must not stop the recovery of the other files.
        Err(_) => Ok(Some(Attributes { size: UNKNOWN_SIZE, hsm, ..Attributes::default() })),
    }
}

fn read_attributes(destination: &dyn Destination, fid: Fid) -> archive::Result<Option<Attributes>> {
    let Some(copy) = destination.stat(fid)? else { return Ok(None) };

    let mut saved_xattrs = SavedXattrs::default();
    for (name, value) in destination.xattrs(&copy)? {
        match name.into_string() {
            Ok(name) if is_restored_by_undelete(&name) => saved_xattrs.values.push((name, value)),
            Ok(_) => {}
            Err(_) => saved_xattrs.is_incomplete = true,
        }
    }
    Ok(Some(Attributes { saved_xattrs, ..attributes_of(&copy) }))
}

fn attributes_of(copy: &CopyInfo) -> Attributes {
    // If another copytool has rewritten the copy, its checksum record still describes the earlier data.
    let version = if copy.mtime_was_reset { None } else { copy.version };
    let stored = copy.attributes;
    Attributes {
        permissions: (stored.mode & PERMISSIONS) as u16,
        uid: stored.uid,
        gid: stored.gid,
        size: version.map_or(stored.size, |version| version.size),
        atime: Timestamp(stored.atime),
        mtime: Timestamp(version.map_or(stored.mtime, |version| version.mtime)),
        reference: version.map(|version| CopyReference {
            generation: version.generation.0,
            size: version.size,
            checksum: version.checksum.0,
            mtime: Timestamp(version.mtime),
        }),
        ..Attributes::default()
    }
}
