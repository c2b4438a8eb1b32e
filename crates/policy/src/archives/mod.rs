//! The [`Archives`] port, on the destinations of `coordinatool-mover`.

mod catalog_store;
mod old_copies;
mod settings;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use coordinatool_archive::read_back::Evidence;
use coordinatool_archive::{
    self as archive, Archive, Control, CopyInfo, Depth, Expected, Generation, Origin, RangeHasher,
};
use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_destinations::file_properties::{self, LustreResult};
use coordinatool_hsm_protocol::read_back;
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::transfer;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Attributes, Details};
use coordinatool_policy_core::ports::{Archives, CopyCheck, CopyRecord, Error, Result, StoredCopy};
use coordinatool_policy_lustre::version_of;
use lustreapi_sys::abi::HS_DIRTY;

pub use self::catalog_store::{DestinationCatalogs, OwnedCatalogs};
pub use self::old_copies::{Attachment, KnownDestinations, OldArchives};
use self::settings::Settings;

/// The engine reads smaller copies itself. They take little bandwidth, and the evidence would cost each of these
/// many files a request to its MDT and space in its inode.
const MIN_READ_BACK_BYTES: u64 = 1 << 20;

pub struct Destinations {
    mount: Mount,
    archives: BTreeMap<ArchiveId, Archive>,
    /// See [`Settings::first_invalid_line`].
    first_invalid_line: Option<String>,
    control: Control,
    /// Whether [`Archives::check`] verifies the checksum of each copy that no mover has read yet.
    pub verifies_checksums: bool,
}

impl Destinations {
    /// Reads coordinatool.conf. The destinations need not be available.
    pub fn open(mount: &Path) -> coordinatool_base::error::Result<Self> {
        let Settings { locations, first_invalid_line } = Settings::load()?;
        let mount = Mount::open(mount, None)?;
        let mut archives = BTreeMap::new();
        for location in &locations.archives {
            for id in &location.ids {
                archives.insert(ArchiveId(*id), locations.open(location, &mount)?);
            }
        }
        Ok(Self {
            mount,
            archives,
            first_invalid_line,
            control: Control::default(),
            verifies_checksums: false,
        })
    }

    /// Returns the location of an invalid line in coordinatool.conf that could be a mistyped `destination`.
    pub fn first_invalid_line(&self) -> Option<&str> {
        self.first_invalid_line.as_deref()
    }

    /// Returns one archive if it is configured, or all archives if `id` is unspecified.
    pub fn archives_with_id(&self, id: ArchiveId) -> impl Iterator<Item = (ArchiveId, &Archive)> {
        let all = self.archives.iter().map(|(id, archive)| (*id, archive));
        all.filter(move |(own, _)| id == *own || id == ArchiveId::UNSPECIFIED)
    }

    pub fn archive(&self, id: ArchiveId) -> Result<&Archive> {
        self.archives.get(&id).ok_or_else(|| {
            Error::Archive(format!("archive {} has no `destination` line in coordinatool.conf", id.0))
        })
    }

    /// Like [`Archives::find`], with all properties of the copy. Fails if the only copies are damaged.
    pub fn newest_copy(
        &self,
        fid: Fid,
        id: ArchiveId,
        file: &Attributes,
    ) -> Result<Option<(ArchiveId, CopyInfo)>> {
        let result = self.newest_copy_matching(fid, id, &Expected::default());

        // A recovered file uses the copy that its origin xattr names, until it is archived again.
        if let Ok(own) = &result
            && !own.as_ref().is_some_and(|(_, copy)| is_later_than_state(copy, file))
            && let Some(expected) = referenced_copy(file)
            && expected.origin.is_some()
            && (own.is_none() || expected.origin_unless_superseded().is_some())
        {
            return self.newest_copy_matching(fid, id, &expected);
        }

        if result.is_err()
            && let Some(expected) = referenced_copy(file)
            && let Ok(Some(copy)) = self.newest_copy_matching(fid, id, &expected)
        {
            return Ok(Some(copy));
        }
        result
    }

    /// Returns the newest copy that fits `expected` in the archive `id`, or in all archives if `id` is
    /// unspecified. The checksums of the data are not verified. A damaged copy is an error only if there is
    /// no good copy. An unreadable destination is always an error.
    fn newest_copy_matching(
        &self,
        fid: Fid,
        id: ArchiveId,
        expected: &Expected,
    ) -> Result<Option<(ArchiveId, CopyInfo)>> {
        // An archive without a destination is an error here. It must not look like an archive without a copy.
        if id != ArchiveId::UNSPECIFIED {
            let _configured = self.archive(id)?;
        }

        let mut copies = Vec::new();
        let mut damage = None;
        for (id, archive) in self.archives_with_id(id) {
            for finding in archive.verify(fid, expected, Depth::Length, &self.control) {
                match finding.result {
                    Ok(copy) => copies.push((id, copy)),
                    Err(archive::Error::Missing(_)) => {}
                    Err(error @ archive::Error::Damaged(_)) => damage = Some(error),
                    // A destination that cannot be read may have the newest copy.
                    Err(error) => return Err(archive_error(error)),
                }
            }
        }

        let newest = copies.into_iter().max_by_key(|(_, copy)| recency(copy));
        match (newest, damage) {
            (None, Some(error)) => Err(archive_error(error)),
            (newest, _) => Ok(newest),
        }
    }

    /// Checks that every destination of the file's archive has a good copy, before the file is released.
    ///
    /// If the file's archive id is unspecified, one archive with good copies is enough. The checksums are
    /// verified only with `verifies_checksums`, and only if no mover has done that, in a restore or after it
    /// wrote the copies. No copy is recalled for that.
    fn check_file(&self, file: &Details) -> Result<CopyCheck> {
        // An archive without a `destination` line belongs to another copytool, and cannot be checked. But if
        // coordinatool.conf has an invalid line, that may be the mistyped `destination`.
        let id = file.attributes.hsm.archive;
        if self.archives_with_id(id).next().is_none() {
            let Some(place) = &self.first_invalid_line else { return Ok(CopyCheck::NotSupported) };
            return Err(Error::Archive(format!(
                "cannot determine whether archive {} has a destination; correct the invalid line at {place}",
                id.0
            )));
        }

        let (expected, evidence) =
            self.read_xattrs(file).map_err(|error| Error::Lustre(error.to_string()))?;
        // A restore since the last change has already verified the checksum.
        let was_restored = file.attributes.restored.is_some_and(|restored| restored >= file.attributes.mtime);

        let mut problems = Vec::new();
        for (_, archive) in self.archives_with_id(id) {
            let findings = if self.verifies_checksums && !was_restored {
                self.verify_unless_read_back(archive, file.fid, &expected, evidence.as_ref())
            } else {
                archive.verify(file.fid, &expected, Depth::Length, &self.control)
            };
            if findings.iter().all(|finding| finding.result.is_ok()) {
                return Ok(CopyCheck::Good);
            }
            problems.extend(findings.into_iter().filter_map(|finding| finding.result.err()));
        }

        // A bad copy makes the engine archive the file again. An unavailable destination must not have that
        // effect, so return an error for it.
        let text = problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ");
        if problems.iter().all(archive::Error::is_missing_or_damaged) {
            Ok(CopyCheck::Bad(text))
        } else {
            Err(Error::Archive(text))
        }
    }

    fn verify_unless_read_back(
        &self,
        archive: &Archive,
        fid: Fid,
        expected: &Expected,
        evidence: Option<&Evidence>,
    ) -> Vec<archive::Finding> {
        if let Some((evidence, version)) = evidence.zip(expected.reference_unless_outdated()) {
            let findings = archive.verify(fid, expected, Depth::Length, &self.control);
            if archive.confirms(evidence, fid, version, &findings) == Ok(true) {
                return findings;
            }
        }
        archive.verify(fid, expected, Depth::ChecksumWithoutRecall, &self.control)
    }

    fn read_xattrs(&self, file: &Details) -> archive::Result<(Expected, Option<Evidence>)> {
        let opened = transfer::open(&self.mount, file.fid).or_cannot("open the file")?;
        let expected = file_properties::expected_copy(&opened, file.fid, file.attributes.size)?;
        Ok((expected, Evidence::of_file(&opened).or_cannot("read the file's xattrs")?))
    }
}

impl Archives for Destinations {
    fn check(&self, files: &[&Details]) -> Vec<Result<CopyCheck>> {
        let mut checks = parallel_map(files, |file| self.check_file(file));
        // After an outage, an S3 destination allows only one lookup at a time, and rejects the others until a
        // lookup has succeeded.
        let reachable: BTreeSet<_> = files
            .iter()
            .zip(&checks)
            .filter(|(_, check)| check.is_ok())
            .map(|(file, _)| file.attributes.hsm.archive)
            .collect();
        for (file, check) in files.iter().zip(&mut checks) {
            if matches!(check, Err(Error::Archive(_))) && reachable.contains(&file.attributes.hsm.archive) {
                *check = self.check_file(file);
                // Stop retrying after an error, because each further attempt could wait for a timeout.
                if check.is_err() {
                    break;
                }
            }
        }
        checks
    }

    fn verification_hint(&self, archive: ArchiveId, size: u64) -> Option<&'static str> {
        let would_read = self.verifies_checksums && self.archives_with_id(archive).next().is_some();
        if would_read && size >= MIN_READ_BACK_BYTES { Some(read_back::HINT) } else { None }
    }

    fn has_destination(&self, archive: ArchiveId) -> bool {
        self.archives.contains_key(&archive)
    }

    fn find(&self, fid: Fid, archive: ArchiveId, file: &Attributes) -> Result<Option<StoredCopy>> {
        Ok(self.newest_copy(fid, archive, file)?.map(|(archive, copy)| stored_copy(archive, &copy)))
    }

    fn rebind(&self, archive: ArchiveId, old: Fid, new: Fid, file: &Attributes) -> Result<()> {
        let mut last_state = referenced_copy(file).unwrap_or_default();
        if last_state.origin.is_some()
            && let Ok(Some((_, own))) = self.newest_copy_matching(old, archive, &Expected::default())
            && is_later_than_state(&own, file)
        {
            last_state.origin = None;
        }

        match self.archive(archive)?.rebind_deleted_file(old, new, &last_state, &self.control) {
            // An earlier call has moved the copy.
            Err(error) if error.is_missing_or_damaged() && self.find(new, archive, file)?.is_some() => Ok(()),
            result => result.map_err(archive_error),
        }
    }
}

/// Returns whether a copy under a deleted file's FID was made after the indexer had last read the file, so that
/// `file` cannot name it. Any other such copy can be left over from an earlier file with that FID.
fn is_later_than_state(copy: &CopyInfo, file: &Attributes) -> bool {
    let Some(version) = copy.version else { return false };
    stored_copy(ArchiveId::UNSPECIFIED, copy).was_written_since(file.ctime)
        || (file.hsm.has(HS_DIRTY) && version.mtime == file.mtime.0)
}

/// Orders copies by their generation. The copies of other tools have none, and are ordered by their mtime.
fn recency(copy: &CopyInfo) -> (Option<Generation>, i64) {
    (copy.version.map(|version| version.generation), copy.attributes.mtime)
}

/// Returns what a restore would have expected before the file was deleted, if the file had a reference or an
/// origin.
fn referenced_copy(file: &Attributes) -> Option<Expected> {
    let reference = file.reference.map(version_of);
    let origin = file.origin().and_then(Origin::parse);
    if reference.is_none() && origin.is_none() {
        return None;
    }

    // The origin xattr names the copy from which a file was recovered. If the file has changed since, that
    // copy is an older version, so its size need not match.
    let size = if origin.is_some() && file.hsm.has(HS_DIRTY) { None } else { Some(file.size) };
    Some(Expected { size, mtime: Some(file.mtime.0), stamp: None, reference, origin, inode: None })
}

pub fn stored_copy(archive: ArchiveId, copy: &CopyInfo) -> StoredCopy {
    let record = match copy.version {
        Some(version) => {
            CopyRecord::Present { generation: version.generation.0, checksum: version.checksum.0 }
        }
        None => CopyRecord::Missing { checksum_of_zeros: RangeHasher::new(copy.attributes.size).finish().0 },
    };

    StoredCopy {
        archive,
        size: copy.attributes.size,
        record,
        mtime: Timestamp(copy.version.map_or(copy.attributes.mtime, |version| version.mtime)),
        uid: copy.attributes.uid,
        gid: copy.attributes.gid,
    }
}

fn archive_error(error: archive::Error) -> Error {
    Error::Archive(error.to_string())
}
