//! The [`OldCopies`] port: the copies of the file system that is recovered.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use coordinatool_archive::{
    Adopt, Control, CopyInfo, Depth, Destination, Expected, FileSystemId, OldDestinations, Origin,
};
use coordinatool_base::error::Result as TextResult;
use coordinatool_destinations::{Locations, is_same_location};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Attributes};
use coordinatool_policy_core::ports::{Error, OldCopies, OldCopy, Result};
use coordinatool_policy_lustre::version_of;
use lustreapi_sys::abi::HS_DIRTY;

use super::settings::Settings;
use super::{Destinations, archive_error, referenced_copy, stored_copy};

/// Lustre's default, for a destination that coordinatool.conf does not name.
const DEFAULT_ARCHIVE: ArchiveId = ArchiveId(1);

/// The `destination` and `old_destination` lines of coordinatool.conf, for reading only.
pub struct KnownDestinations {
    locations: Locations,
    fsname: String,
    lines: Vec<Line>,
}

struct Line {
    id: ArchiveId,
    location: String,
    is_old: bool,
    destination: Box<dyn Destination>,
}

impl Line {
    /// Returns whether this line names `location`, either by its full URL or by the destination's name. The
    /// name of a bucket lacks the options of its URL.
    fn is_for(&self, location: &str) -> bool {
        is_same_location(&self.location, location) || self.destination.name() == location
    }
}

impl KnownDestinations {
    pub fn load(fsname: &str) -> TextResult<Self> {
        let locations = Settings::load()?.locations;
        let mut named: Vec<_> =
            locations.old.iter().map(|old| (old.id, old.location.as_str(), true)).collect();
        for archive in &locations.archives {
            named.extend(
                archive.ids.iter().flat_map(|id| archive.all().map(move |location| (*id, location, false))),
            );
        }

        let mut lines = Vec::new();
        for (id, location, is_old) in named {
            let destination = locations.open_of_any_file_system(location, fsname)?;
            lines.push(Line { id: ArchiveId(id), location: location.to_owned(), is_old, destination });
        }
        Ok(Self { locations, fsname: fsname.to_owned(), lines })
    }

    /// Opens `location` with the options of its line in coordinatool.conf, if there is such a line.
    pub fn open(&self, location: &str) -> TextResult<Box<dyn Destination>> {
        let line = self.lines.iter().find(|line| line.is_for(location));
        let location = line.map_or(location, |line| &line.location);
        Ok(self.locations.open_of_any_file_system(location, &self.fsname)?)
    }

    pub fn is_old_destination(&self, location: &str) -> bool {
        self.lines.iter().any(|line| line.is_old && line.is_for(location))
    }

    pub fn is_current_destination(&self, location: &str) -> bool {
        self.lines.iter().any(|line| !line.is_old && line.is_for(location))
    }

    /// Returns the archive id that coordinatool.conf gives to `location`, or else Lustre's default. It is
    /// used for files whose archive id is otherwise unknown.
    pub fn archive_id_of(&self, location: &str) -> ArchiveId {
        self.lines.iter().find(|line| line.is_for(location)).map_or(DEFAULT_ARCHIVE, |line| line.id)
    }

    /// Drops the current destinations that are unavailable, and returns their errors. Fails instead if such a
    /// destination can have copies of the file system that is recovered: a file would get an older version
    /// from the others, or be listed as lost.
    pub fn drop_unavailable(&mut self, is_own_archive: bool) -> TextResult<Vec<coordinatool_archive::Error>> {
        let mut errors = Vec::new();
        for line in std::mem::take(&mut self.lines) {
            match line.destination.probe(Adopt::Never) {
                Ok(()) => self.lines.push(line),
                Err(error) if line.is_old || is_own_archive => {
                    let fix = "repair this destination, or remove its line from coordinatool.conf";
                    return Err(format!("cannot search for copies: {error}; {fix}").into());
                }
                Err(error) => errors.push(error),
            }
        }
        Ok(errors)
    }

    /// Returns the other destinations of the file system that has written `location`, whose owner is `owner`.
    pub fn siblings_of(
        &self,
        location: &str,
        owner: Option<FileSystemId>,
    ) -> TextResult<Vec<(ArchiveId, &dyn Destination)>> {
        let Some(chosen) = self.lines.iter().find(|line| line.is_for(location)) else {
            return Ok(Vec::new());
        };
        let mut siblings = Vec::new();
        for line in self.lines.iter().filter(|line| line.is_old == chosen.is_old && !line.is_for(location)) {
            // Without an owner, only the archive id shows that two destinations belong together.
            if line.destination.owner()? == owner && (owner.is_some() || line.id == chosen.id) {
                siblings.push((line.id, &*line.destination));
            }
        }
        Ok(siblings)
    }

    /// Returns the old destinations except `location` and its `siblings`.
    pub fn other_old_destinations(
        &self,
        location: &str,
        siblings: &[(ArchiveId, &dyn Destination)],
    ) -> Vec<&dyn Destination> {
        let is_sibling =
            |line: &Line| siblings.iter().any(|(_, sibling)| sibling.name() == line.destination.name());
        let others =
            self.lines.iter().filter(|line| line.is_old && !line.is_for(location) && !is_sibling(line));
        others.map(|line| &*line.destination).collect()
    }

    /// Returns the copies of the file system `owner`. `chosen` is the destination that the administrator has
    /// named. If coordinatool.conf has no line for that destination, it is searched for all archive ids.
    pub fn copies_of(
        &self,
        owner: Option<FileSystemId>,
        chosen: Option<&str>,
        attachment: Attachment,
    ) -> TextResult<OldArchives> {
        let without_line = chosen.filter(|chosen| !self.lines.iter().any(|line| line.is_for(chosen)));
        let mut ids: BTreeSet<_> = self.lines.iter().map(|line| line.id).collect();
        if without_line.is_some() {
            ids.insert(ArchiveId::UNSPECIFIED);
        }

        let mut archives = BTreeMap::new();
        for id in ids {
            let mut lines: Vec<_> = self.lines.iter().filter(|line| line.id == id).collect();
            lines.sort_by_key(|line| !chosen.is_some_and(|chosen| line.is_for(chosen)));

            let locations = without_line.into_iter().chain(lines.iter().map(|line| line.location.as_str()));
            let destinations =
                OldDestinations::new(locations.map(|one| self.open(one)).collect::<TextResult<_>>()?);
            if destinations.has_archive_of(owner)? {
                archives.insert(id, OldArchive { owner, destinations });
            } else if let Attachment::Nothing = attachment {
                // Another copytool has served this archive id, and has recorded no file system.
                let old = lines.iter().filter(|line| line.is_old).map(|line| self.open(&line.location));
                let destinations = OldDestinations::new(old.collect::<TextResult<_>>()?);
                if destinations.has_archive_of(None)? {
                    archives.insert(id, OldArchive { owner: None, destinations });
                }
            }
        }
        Ok(OldArchives { owner, archives, attachment })
    }
}

/// How a recovered file is attached to its old copy in the archive of the target file system.
pub enum Attachment {
    /// The copies are those of another file system, so no request can remove them.
    Nothing,
    /// The new file shares the copy of the original file, and loses its data when that copy is removed.
    Rehearsal(Destinations),
    OwnCopy(Destinations),
}

pub struct OldArchives {
    owner: Option<FileSystemId>,
    /// The old destinations by archive id. The entry for the unspecified id serves all ids that have no entry
    /// of their own.
    archives: BTreeMap<ArchiveId, OldArchive>,
    attachment: Attachment,
}

struct OldArchive {
    /// The file system that these destinations name.
    owner: Option<FileSystemId>,
    destinations: OldDestinations,
}

impl OldArchives {
    pub fn is_empty(&self) -> bool {
        self.archives.is_empty()
    }

    /// Fails if a destination has become unavailable.
    pub fn probe(&self) -> Result<()> {
        let mut destinations = self.archives.values().flat_map(|archive| archive.destinations.all());
        destinations.try_for_each(|destination| destination.probe(Adopt::Never)).map_err(archive_error)
    }

    /// Returns whether `archive` can have a copy of `file`. A file with a reference or an origin was served by
    /// our mover, which writes only to destinations that name their file system.
    fn may_hold(&self, archive: &OldArchive, file: &Attributes) -> bool {
        archive.owner == self.owner || (file.reference.is_none() && file.origin().is_none())
    }

    /// Returns the file's archive, or those that may hold it if the file has never had one.
    fn archives_of(&self, fid: Fid, file: &Attributes) -> Result<Vec<(ArchiveId, &OldArchive)>> {
        let id = file.hsm.archive;
        if id == ArchiveId::UNSPECIFIED {
            return Ok(self.all().filter(|(_, archive)| self.may_hold(archive, file)).collect());
        }

        let archive = self.archives.get(&id).or(self.archives.get(&ArchiveId::UNSPECIFIED));
        let archive = archive.ok_or_else(|| no_destination(id))?;
        if self.may_hold(archive, file) {
            return Ok(vec![(id, archive)]);
        }

        // The reference stays if the file moves from our mover to another copytool.
        let copy = archive.destinations.latest_copy(archive.owner, fid).map_err(archive_error)?;
        match copy.map(|copy| stored_copy(id, &copy)) {
            Some(copy) if copy.size == file.size => Ok(vec![(id, archive)]),
            _ => Err(no_destination(id)),
        }
    }

    fn all(&self) -> impl Iterator<Item = (ArchiveId, &OldArchive)> {
        self.archives.iter().map(|(id, archive)| (DEFAULT_ARCHIVE.max(*id), archive))
    }

    /// `owner` is the file system that has written the copy.
    fn describe(
        &self,
        id: ArchiveId,
        archive: &OldArchive,
        owner: Option<FileSystemId>,
        copy: &CopyInfo,
    ) -> OldCopy {
        // Storage that refuses every chown leaves the copies to root, or to the user that root is mapped to.
        let uid = copy.attributes.uid;
        let mut destinations = archive.destinations.all();
        let has_squashed_owner =
            uid == 0 || destinations.any(|destination| destination.squashed_uid() == Ok(Some(uid)));

        OldCopy {
            has_squashed_owner,
            is_of_unknown_file_system: archive.owner != self.owner,
            holds_only_zeros: copy.version.is_some_and(|version| version.is_only_zeros()),
            has_unexplained_change: copy.mtime_was_reset && copy.copied_reference.is_none(),
            stored: stored_copy(id, copy),
            origin: Origin::of_copy(owner, copy).to_string().into_bytes(),
        }
    }
}

impl OldCopies for OldArchives {
    fn latest(&self, fid: Fid, file: &Attributes) -> Result<Vec<OldCopy>> {
        let own = self.archives_of(fid, file)?;
        let others = self.all().filter(|(_, archive)| !own.iter().any(|(_, own)| ptr::eq(*own, *archive)));

        let mut copies = Vec::new();
        for (id, archive) in own.iter().copied().chain(others) {
            let copy = archive.destinations.latest_copy(archive.owner, fid).map_err(archive_error)?;
            copies.extend(copy.map(|copy| self.describe(id, archive, archive.owner, &copy)));
        }
        Ok(copies)
    }

    fn restorable(&self, fid: Fid, file: &Attributes) -> Result<Option<OldCopy>> {
        // A changed file's size need not match its copy, and zero can stand for an unknown size.
        let is_size_of_copy = file.size > 0 && !file.hsm.has(HS_DIRTY);
        let expected = Expected {
            size: if is_size_of_copy { Some(file.size) } else { None },
            mtime: Some(file.mtime.0),
            stamp: None,
            reference: file.reference.map(version_of),
            origin: file.origin().and_then(Origin::parse),
            inode: None,
        };

        for (id, archive) in self.archives_of(fid, file)? {
            let found = archive.destinations.restorable_copy(archive.owner, fid, &expected);
            if let Some((owner, copy)) = found.map_err(archive_error)? {
                return Ok(Some(self.describe(id, archive, owner, &copy)));
            }
        }
        Ok(None)
    }

    fn is_intact(&self, fid: Fid, file: &Attributes, copy: &OldCopy) -> Result<bool> {
        let (Attachment::Rehearsal(own) | Attachment::OwnCopy(own)) = &self.attachment else {
            return Err(no_destination(copy.stored.archive));
        };
        let expected = referenced_copy(file).unwrap_or_default();
        let archive = own.archive(copy.stored.archive)?;

        // The test for a cold copy would read the Lustre file, whose OST is lost.
        let mut outcome = Ok(false);
        for finding in archive.verify(fid, &expected, Depth::Checksum, &Control::default()) {
            match finding.result {
                Ok(_) => return Ok(true),
                Err(error) if error.is_missing_or_damaged() => {}
                Err(error) => outcome = Err(archive_error(error)),
            }
        }
        outcome
    }

    fn attach(&self, copy: &OldCopy, placeholder: Fid) -> Result<()> {
        let (Attachment::Rehearsal(own) | Attachment::OwnCopy(own)) = &self.attachment else { return Ok(()) };
        let archive = own.archive(copy.stored.archive)?;

        // The archive must not have a copy under the new file's FID yet. A restore of the new file would read
        // that unrelated copy, and deleting the new file would remove it.
        if archive.has_any_copy(placeholder).map_err(archive_error)? {
            return Err(Error::Archive(format!(
                "the archive already has a copy for the new FID {placeholder}; if an MDT was restored from \
                 a backup, reserve the FID sequences that the MDT has lost"
            )));
        }

        if let Attachment::OwnCopy(_) = self.attachment {
            let origin = Origin::parse(&copy.origin).ok_or_else(|| {
                Error::Archive("the xattr that names the file's copy in an old archive is invalid".to_owned())
            })?;
            archive.duplicate_origin(&origin, placeholder, &Control::default()).map_err(archive_error)?;
        }
        Ok(())
    }

    fn is_attached(&self, copy: &OldCopy, file: Fid) -> Result<bool> {
        let Attachment::OwnCopy(own) = &self.attachment else { return Ok(true) };
        if Origin::parse(&copy.origin).is_some_and(|origin| origin.file_system != self.owner) {
            return Ok(true);
        }
        own.archive(copy.stored.archive)?.has_any_copy(file).map_err(archive_error)
    }
}

fn no_destination(ArchiveId(id): ArchiveId) -> Error {
    Error::Archive(format!(
        "coordinatool.conf names no available destination of this file's file system for archive {id}; add or \
         correct the line `old_destination {id} LOCATION`"
    ))
}
