//! A mover can read its new copies back, and store the *evidence* of that in an xattr of the Lustre file. The policy
//! engine then need not read the copies before it releases the file.
//!
//! The evidence is a digest of the FID, the archived version, and the [revision](Destination::revision) of each
//! copy. It lapses when any of them changes, so a tool that copies or resets the xattr cannot make it wrong.

use std::io;

use crate::reference::Xattrs;
use crate::{
    Archive, Checksum, Control, CopyInfo, Destination, Error, Fid, Finding, Purpose, Result, Version,
};

const XATTR: &str = "trusted.coordinatool.verified";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Evidence(Vec<u8>);

impl Evidence {
    fn new(fid: Fid, version: Version, revisions: &[String]) -> Self {
        let facts = format!("{fid} {} {} {}", version.generation, version.checksum, revisions.join(" "));
        Self(format!("1 {}", Checksum::of(facts.as_bytes())).into_bytes())
    }

    pub fn of_file(file: &(impl Xattrs + ?Sized)) -> io::Result<Option<Self>> {
        Ok(file.get(XATTR)?.map(Self))
    }

    pub fn store(&self, file: &(impl Xattrs + ?Sized)) -> io::Result<()> {
        match file.create(XATTR, &self.0) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                file.remove(XATTR)?;
                file.create(XATTR, &self.0)
            }
            result => result,
        }
    }
}

impl Archive {
    /// Reads the copies that [`Self::store`] has just written, and fails with [`Error::Damaged`] if one is gone or has
    /// other data. Returns no evidence if reading a copy would recall it, or if its revision is of no use.
    pub fn read_back(&self, fid: Fid, version: Version, control: &Control) -> Result<Option<Evidence>> {
        let mut revisions = Vec::new();
        for destination in self.destinations() {
            revisions.push(self.read_back_from(&**destination, fid, version, control)?);
        }
        let revisions: Option<Vec<_>> = revisions.into_iter().collect();
        Ok(revisions.map(|revisions| Evidence::new(fid, version, &revisions)))
    }

    /// Returns the revision that the copy had during the whole read.
    fn read_back_from(
        &self,
        destination: &dyn Destination,
        fid: Fid,
        version: Version,
        control: &Control,
    ) -> Result<Option<String>> {
        let damaged = || {
            let name = destination.name();
            Error::Damaged(format!(
                "the new copy of {fid} in {name} is missing or damaged; check that storage"
            ))
        };

        // A change during the read may be damage to a part that was already read.
        for _ in 0..2 {
            let copy = copy_of(destination, fid, version)?.ok_or_else(damaged)?;
            let revision = destination.revision(&copy)?;
            if self.needs_recall(destination, &copy)? {
                break;
            }
            match destination.read(&copy, None, control) {
                Ok(checksum) if checksum == version.checksum => {}
                Ok(_) => return Err(damaged()),
                Err(Error::Cold(_)) => break,
                Err(error) => return Err(error),
            }
            if destination.revision(&copy)? == revision {
                return Ok(revision);
            }
        }
        Ok(None)
    }

    /// Returns whether the copies that [`Self::verify`] has found were read back as `version`, and have not changed since.
    pub fn confirms(
        &self,
        evidence: &Evidence,
        fid: Fid,
        version: Version,
        found: &[Finding],
    ) -> Result<bool> {
        let mut revisions = Vec::new();
        for (destination, finding) in self.destinations().iter().zip(found) {
            let Some(copy) = finding.result.as_ref().ok().filter(|copy| holds(copy, version)) else {
                return Ok(false);
            };
            let Some(revision) = destination.revision(copy)? else { return Ok(false) };
            revisions.push(revision);
        }
        Ok(Evidence::new(fid, version, &revisions) == *evidence)
    }
}

fn copy_of(destination: &dyn Destination, fid: Fid, version: Version) -> Result<Option<CopyInfo>> {
    let found = destination.find(fid, Some(version), Purpose::Inspect)?;
    Ok(found.filter(|copy| holds(copy, version)))
}

fn holds(copy: &CopyInfo, version: Version) -> bool {
    copy.version == Some(version) && copy.attributes.size == version.size
}
