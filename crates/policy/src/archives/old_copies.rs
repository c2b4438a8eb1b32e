//! The [`OldCopies`] port: the copies of the file system that is recovered.

use std::collections::{BTreeMap, BTreeSet};

use coordinatool_archive::{
    Adopt, Control, CopyInfo, Destination, Expected, FileSystemId, OldDestinations, Origin,
};
use coordinatool_base::error::Result as TextResult;
use coordinatool_destinations::{Locations, is_same_location};
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{ArchiveId, Attributes};
use coordinatool_policy_core::ports::{Error, OldCopies, OldCopy, Result};
use coordinatool_policy_lustre::version_of;
use lustreapi_sys::abi::HS_DIRTY;

use super::settings::Settings;
use super::{Destinations, archive_error, stored_copy};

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

    /// Returns the other destinations that hold the same files as `location`, whose owner is `owner`.
    pub fn siblings_of(
        &self,
        location: &str,
        owner: Option<FileSystemId>,
    ) -> TextResult<Vec<&dyn Destination>> {
        let Some(chosen) = self.lines.iter().find(|line| line.is_for(location)) else {
            return Ok(Vec::new());
        };
        let mut siblings = Vec::new();
        for line in &self.lines {
            let is_of_same_archive = (line.id, line.is_old) == (chosen.id, chosen.is_old);
            if is_of_same_archive && !line.is_for(location) && line.destination.owner()? == owner {
                siblings.push(&*line.destination);
            }
        }
        Ok(siblings)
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
                archives.insert(id, destinations);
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
    archives: BTreeMap<ArchiveId, OldDestinations>,
    attachment: Attachment,
}

type FoundCopy = Option<(Option<FileSystemId>, CopyInfo)>;

impl OldArchives {
    pub fn is_empty(&self) -> bool {
        self.archives.is_empty()
    }

    /// Fails if a destination has become unavailable.
    pub fn probe(&self) -> Result<()> {
        let mut destinations = self.archives.values().flat_map(OldDestinations::all);
        destinations.try_for_each(|destination| destination.probe(Adopt::Never)).map_err(archive_error)
    }

    /// Searches the file's archive, or all archives if the file has never had one.
    fn find(
        &self,
        id: ArchiveId,
        search: impl Fn(&OldDestinations) -> coordinatool_archive::Result<FoundCopy>,
    ) -> Result<Option<OldCopy>> {
        let mut archives = Vec::new();
        if id == ArchiveId::UNSPECIFIED {
            archives.extend(self.archives.iter().map(|(id, archive)| (DEFAULT_ARCHIVE.max(*id), archive)));
        } else {
            let archive = self.archives.get(&id).or(self.archives.get(&ArchiveId::UNSPECIFIED));
            archives.push((id, archive.ok_or_else(|| no_destination(id))?));
        }

        for (id, archive) in archives {
            if let Some((owner, copy)) = search(archive).map_err(archive_error)? {
                let origin = Origin::of_copy(owner, &copy).to_string().into_bytes();

                // Storage that refuses every chown leaves the copies to root, or to the user that root is mapped to.
                let uid = copy.attributes.uid;
                let has_squashed_owner =
                    uid == 0 || archive.all().any(|destination| destination.squashed_uid() == Ok(Some(uid)));
                return Ok(Some(OldCopy { stored: stored_copy(id, &copy), origin, has_squashed_owner }));
            }
        }
        Ok(None)
    }
}

impl OldCopies for OldArchives {
    fn latest(&self, fid: Fid, file: &Attributes) -> Result<Option<OldCopy>> {
        self.find(file.hsm.archive, |archive| {
            Ok(archive.latest_copy(self.owner, fid)?.map(|copy| (self.owner, copy)))
        })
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
        self.find(file.hsm.archive, |archive| archive.restorable_copy(self.owner, fid, &expected))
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
        "no available destination has the copies of archive {id}; add `old_destination {id} LOCATION` to \
         coordinatool.conf"
    ))
}
