//! Decides which copies hold a file's current version. Pure: no I/O.

use rustix::io::Errno;

use crate::{Attributes, Checksum, CopyInfo, Error, Expected, Result, Version};

/// A copy that may be restored if its data has the right checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub copy: CopyInfo,
    /// The checksum of the other destination's copy, if it is unknown which of the two is current.
    pub must_equal: Option<Checksum>,
}

impl Candidate {
    pub fn check(&self, actual: Checksum) -> Result<()> {
        let location = &self.copy.location;
        match (self.copy.version, self.must_equal) {
            (Some(Version { checksum, .. }), _) if checksum != actual => Err(Error::Damaged(format!(
                "the copy {location} is damaged: its checksum is {actual}, expected {checksum}"
            ))),
            (_, Some(other)) if other != actual => Err(conflict(&self.copy)),
            _ => Ok(()),
        }
    }
}

/// Judges the copy of each destination.
pub fn select(mut copies: Vec<Result<CopyInfo>>, expected: &Expected) -> Vec<Result<Candidate>> {
    for copy in copies.iter_mut().flatten() {
        // Damage never gives a copy the new mtime or size of the Lustre file. A rewrite in place does.
        let Attributes { size, mtime, .. } = copy.attributes;
        let resized = copy.version.is_some_and(|version| version.size != size);
        if (copy.retimed && expected.mtime == Some(mtime)) || (resized && expected.size == Some(size)) {
            copy.version = None;
        }
    }
    let judge = |(index, copy): (usize, &Result<CopyInfo>)| {
        let copy = copy.clone()?;
        check_alone(&copy, expected)?;
        let must_equal = match copies.get(index ^ 1) {
            Some(Ok(other)) => compare(&copy, other, expected)?,
            // Another copytool may have written a newer copy to the first destination only.
            Some(Err(error))
                if index == 1
                    && !error.is_loss()
                    && expected.mtime.is_some_and(|file| file != mtime(&copy)) =>
            {
                return Err(unconfirmed(&copy));
            }
            _ => None,
        };
        Ok(Candidate { copy, must_equal })
    };
    copies.iter().enumerate().map(judge).collect()
}

fn check_alone(copy: &CopyInfo, expected: &Expected) -> Result<()> {
    if let (Some(version), Some(stamp)) = (copy.version, expected.stamp)
        && version.generation <= stamp.generation
        && version.checksum != stamp.checksum
    {
        return Err(outdated(copy));
    }
    let actual = copy.attributes.size;
    let sizes = [copy.version.map(|version| version.size), expected.size];
    match sizes.into_iter().flatten().find(|size| *size != actual) {
        Some(size) => Err(Error::Damaged(format!(
            "the copy {} is damaged: its length is {actual} bytes, expected {size}",
            copy.location
        ))),
        None => Ok(()),
    }
}

/// Fails if `other` shows that `copy` is outdated. Returns the value of [`Candidate::must_equal`].
fn compare(copy: &CopyInfo, other: &CopyInfo, expected: &Expected) -> Result<Option<Checksum>> {
    if let (Some(ours), Some(theirs)) = (copy.version, other.version) {
        let superseded = ours.generation < theirs.generation && ours.checksum != theirs.checksum;
        return if superseded { Err(outdated(copy)) } else { Ok(None) };
    }
    // Another tool's copy has no generation, so the mtime is the only evidence of its age.
    let has_file_mtime = |copy| expected.mtime == Some(mtime(copy));
    let other_is_usable = check_alone(other, expected).is_ok();
    match (has_file_mtime(copy), has_file_mtime(other)) {
        (true, false) => Ok(None),
        (false, true) => Err(outdated(copy)),
        _ if other_is_usable && (copy.version.is_some() || other.version.is_some()) => {
            Ok(other.version.map(|version| version.checksum))
        }
        _ if mtime(copy) == mtime(other) || (!other_is_usable && mtime(copy) > mtime(other)) => Ok(None),
        _ => Err(conflict(copy)),
    }
}

/// Returns the mtime that the Lustre file had when it was archived.
fn mtime(copy: &CopyInfo) -> i64 {
    copy.version.map_or(copy.attributes.mtime, |version| version.mtime)
}

fn unconfirmed(copy: &CopyInfo) -> Error {
    Error::Unavailable(format!(
        "the copy {} may be outdated, because the file's mtime has changed; bring back the first \
         destination, or remove it from the configuration",
        copy.location
    ))
}

fn outdated(copy: &CopyInfo) -> Error {
    Error::Missing(format!("the copy {} holds an outdated version of the file", copy.location))
}

fn conflict(copy: &CopyInfo) -> Error {
    let message = format!(
        "the copy {} differs from the other destination's copy, and either could be current because \
         one has no checksum; compare them and delete the wrong one",
        copy.location
    );
    Error::other(Errno::NOTUNIQ, message)
}
