//! The directories and URLs of archives, and how to open them.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use coordinatool_archive::posix::{self, Posix};
use coordinatool_archive::{Archive, Destination, DestinationView, OldDestinations};
use coordinatool_lustre::mount::{Mount, MountError};
use coordinatool_system::threads::spawn_detached;

use crate::LustreFiles;

const IDENTITY_TIMEOUT: Duration = Duration::from_secs(5);

/// The configured archives.
pub struct Locations {
    pub archives: Vec<ArchiveLocation>,
    pub old: Vec<OldLocation>,
    pub posix: posix::Options,
}

/// A destination of an earlier file system, which holds the copies of recovered files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OldLocation {
    pub id: u32,
    pub location: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ArchiveLocation {
    /// Empty for all archive ids.
    pub ids: Vec<u32>,
    pub first: String,
    pub second: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLocations {
    #[error("a destination is empty")]
    Empty,
    #[error("the two destinations of an archive must differ")]
    Same,
    #[error("an archive can have at most two destinations")]
    TooMany,
}

#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Mount(#[from] MountError),
    #[cfg(feature = "s3")]
    #[error(transparent)]
    S3(#[from] coordinatool_archive_s3::OpenError),
    #[cfg(not(feature = "s3"))]
    #[error("a destination is a URL, but this mover was built without S3 support")]
    NoS3Support,
}

impl ArchiveLocation {
    pub fn new(ids: Vec<u32>, locations: &[String]) -> Result<Self, InvalidLocations> {
        match locations {
            _ if locations.iter().any(String::is_empty) => Err(InvalidLocations::Empty),
            [first, second] if is_same_location(first, second) => Err(InvalidLocations::Same),
            [first] | [first, _] => Ok(Self { ids, first: first.clone(), second: locations.get(1).cloned() }),
            _ => Err(InvalidLocations::TooMany),
        }
    }

    pub fn serves(&self, archive_id: u32) -> bool {
        self.ids.is_empty() || self.ids.contains(&archive_id)
    }

    pub fn all(&self) -> impl Iterator<Item = &str> {
        [&*self.first].into_iter().chain(self.second.as_deref())
    }

    /// Returns the argument of [`Archive::with_views`] for the mover with this id.
    pub fn views_of(&self, mover: &str) -> Vec<DestinationView> {
        self.all().map(|location| DestinationView::new(mover, &self.ids, location)).collect()
    }
}

impl Locations {
    pub fn of(&self, archive_id: u32) -> Option<&ArchiveLocation> {
        self.archives.iter().find(|archive| archive.serves(archive_id))
    }

    /// Opens an archive of the file system at `mount`. The archive's storage need not be available.
    pub fn open(&self, archive: &ArchiveLocation, mount: &Mount) -> Result<Archive, OpenError> {
        let files = LustreFiles::open(mount.path())?;
        let first = self.open_destination(&archive.first, mount.fsname())?;
        let second = match &archive.second {
            Some(location) => Some(self.open_destination(location, mount.fsname())?),
            None => None,
        };

        let mut old: Vec<Box<dyn Destination>> = Vec::new();
        for OldLocation { location, .. } in self.old.iter().filter(|old| archive.serves(old.id)) {
            let destination = self.open_of_any_file_system(location, mount.fsname())?;
            // Several archive ids can have the same `old_destination`. Add it only once.
            if old.iter().all(|earlier| earlier.name() != destination.name()) {
                old.push(destination);
            }
        }
        Ok(Archive::new(first, second, files).with_old_destinations(OldDestinations::new(old)))
    }

    /// Opens a destination without checking which file system it belongs to. `fsname` is used only for the
    /// key prefix in an S3 bucket.
    pub fn open_of_any_file_system(
        &self,
        location: &str,
        fsname: &str,
    ) -> Result<Box<dyn Destination>, OpenError> {
        match self.open_directory(location) {
            Some(directory) => Ok(Box::new(directory)),
            None => self.open_destination(location, fsname),
        }
    }

    /// Opens `location` if it is a directory and not a URL.
    pub fn open_directory(&self, location: &str) -> Option<Posix> {
        if is_url(location) {
            return None;
        }
        Some(Posix::new(Path::new(location), self.posix))
    }

    fn open_destination(&self, location: &str, fsname: &str) -> Result<Box<dyn Destination>, OpenError> {
        match self.open_directory(location) {
            Some(directory) => Ok(Box::new(directory.for_file_system(fsname))),
            #[cfg(feature = "s3")]
            None => Ok(Box::new(coordinatool_archive_s3::open(location, fsname)?)),
            #[cfg(not(feature = "s3"))]
            None => Err(OpenError::NoS3Support),
        }
    }
}

/// Also recognizes a symbolic link to a directory, and a bind mount of it.
pub fn is_same_location(one: &str, other: &str) -> bool {
    Path::new(one) == Path::new(other) || identity(one).is_some_and(|one| identity(other) == Some(one))
}

/// Returns the device and inode number of `path`. Returns `None` after a timeout, so that a hung mount does
/// not keep the mover from starting.
fn identity(path: &str) -> Option<(u64, u64)> {
    let (sender, receiver) = mpsc::channel();
    let path = path.to_owned();
    spawn_detached("identity", move || drop(sender.send(std::fs::metadata(path)))).ok()?;

    let stat = receiver.recv_timeout(IDENTITY_TIMEOUT).ok()?.ok()?;
    Some((stat.dev(), stat.ino()))
}

pub(crate) fn is_url(location: &str) -> bool {
    !location.starts_with('/') && location.contains("://")
}
