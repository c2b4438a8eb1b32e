//! Decides which copies hold a file's current version. Pure: no I/O.
//!
//! A file's reference names that version, unless there is evidence that another tool has archived the file since.
//! Without a reference, the copies' own records, the stamp and the mtimes decide.

use rustix::io::Errno;

use crate::{Attributes, Checksum, CopyInfo, Error, Expected, Result, Trashed, Version};

/// A copy that may be restored if its data has the right checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    pub copy: CopyInfo,
    /// From the file's reference, or else from the copy's record.
    pub version: Option<Version>,
    /// The checksum of the other destination's copy, if it is unknown which of the two is current.
    pub must_equal: Option<Checksum>,
}

impl Candidate {
    /// Returns the copy with the version that it must hold, even if it has lost its record.
    pub fn described_copy(&self) -> CopyInfo {
        CopyInfo { version: self.copy.version.or(self.version), ..self.copy.clone() }
    }

    pub fn check(&self, actual: Checksum) -> Result<()> {
        if self.must_equal.is_some_and(|other| other != actual) {
            return Err(conflict(&self.copy));
        }
        match self.version {
            Some(Version { checksum, .. }) if checksum != actual => Err(Error::Damaged(format!(
                "the copy {} is damaged: its checksum is {actual}, expected {checksum}",
                self.copy.location
            ))),
            _ => Ok(()),
        }
    }
}

/// Judges the copy of each destination.
pub fn select(mut copies: Vec<Result<CopyInfo>>, expected: &Expected) -> Vec<Result<Candidate>> {
    for copy in copies.iter_mut().flatten() {
        forget_record_if_rewritten(copy, expected);
    }

    let is_outdated = copies.iter().flatten().any(|copy| is_newer_than_reference(copy, expected));
    let reference = if is_outdated { None } else { expected.standing_reference() };
    let rules = Rules { expected, reference };
    (0..copies.len()).map(|index| rules.judge(&copies, index)).collect()
}

/// Returns whether the trash could hold a better copy than the current one.
pub fn may_be_in_trash(current: Option<&CopyInfo>, expected: &Expected) -> bool {
    // Only a living file has an mtime. The trash does not count for a deleted one.
    if expected.mtime.is_none() {
        return false;
    }
    let Some(current) = current else { return true };

    match &select(vec![Ok(current.clone())], expected)[..] {
        // A copy that only the reference can verify may be an older one.
        [Ok(candidate)] => candidate.copy.version.is_none() && candidate.version.is_some(),
        _ => !is_newer_than_reference(current, expected),
    }
}

/// Returns the copy in the trash that a restore must use in place of the current one.
pub fn better_in_trash<'a>(
    current: Option<&CopyInfo>,
    trashed: &'a [Trashed],
    expected: &Expected,
) -> Option<&'a CopyInfo> {
    if !may_be_in_trash(current, expected) {
        return None;
    }
    let mut copies: Vec<&Trashed> = trashed.iter().collect();
    copies.sort_by_key(|one| (one.since, one.copy.version.map(|version| version.generation)));
    let newest_first = copies.into_iter().rev().map(|one| &one.copy);

    // The same evidence that outdates the reference in a current copy does so in the trash.
    let is_outdated = newest_first.clone().any(|copy| is_newer_than_reference(copy, expected));
    let reference = if is_outdated { None } else { expected.standing_reference() };
    let rules = Rules { expected, reference };

    let suitable = newest_first.filter(|copy| {
        // Nothing but the mtime tells the file's version from one that was removed long ago.
        let is_identified = if is_outdated {
            is_newer_than_reference(copy, expected)
        } else {
            reference.is_some() || expected.mtime == Some(mtime(copy))
        };
        let outranks_current = current.is_none_or(|current| rules.outranks(copy, current));
        is_identified && outranks_current && rules.check_alone(copy).is_ok()
    });

    // A record shows the content without a read.
    let best = suitable.min_by_key(|copy| copy.version.is_none())?;
    // Another tool's copy can be newer without showing it. Only reading it decides that.
    let rival = trashed.iter().find(|other| {
        best.version.is_some() && other.copy.version.is_none() && !rules.outranks(best, &other.copy)
    });
    Some(rival.map_or(best, |rival| &rival.copy))
}

/// Damage never gives a copy the new mtime or size of the Lustre file. A rewrite in place does.
fn forget_record_if_rewritten(copy: &mut CopyInfo, expected: &Expected) {
    let Attributes { size, mtime, .. } = copy.attributes;
    let resized = copy.version.is_some_and(|version| version.size != size);
    if (copy.retimed && expected.mtime == Some(mtime)) || (resized && expected.size == Some(size)) {
        copy.version = None;
    }
}

/// Returns whether there is evidence that `copy` was archived after the file's reference was written.
fn is_newer_than_reference(copy: &CopyInfo, expected: &Expected) -> bool {
    let Some(reference) = expected.reference else { return false };

    // Other copytools copy all extended attributes of the file (`ct_copy_xattr` in lhsmtool_posix.c).
    if copy.version.is_none() && copy.copied_reference == Some(reference) {
        return true;
    }

    let has_later_mtime = expected.mtime == Some(mtime(copy)) && mtime(copy) != reference.mtime;
    has_later_mtime && copy.version.is_none_or(|version| version.generation > reference.generation)
}

struct Rules<'a> {
    expected: &'a Expected,
    /// `None` if the file has no reference, or an outdated one.
    reference: Option<Version>,
}

impl Rules<'_> {
    fn judge(&self, copies: &[Result<CopyInfo>], index: usize) -> Result<Candidate> {
        let copy = copies[index].clone()?;
        self.check_alone(&copy)?;

        let file_has_other_mtime = self.expected.mtime.is_some_and(|file| file != mtime(&copy));
        let must_equal = match copies.get(index ^ 1) {
            Some(Ok(other)) => self.compare(&copy, other)?,
            // Another copytool may have written a newer copy to the first destination only.
            Some(Err(error)) if index == 1 && !error.is_loss() && file_has_other_mtime => {
                return Err(unconfirmed(&copy));
            }
            _ => None,
        };
        Ok(Candidate { version: self.reference.or(copy.version), copy, must_equal })
    }

    fn check_alone(&self, copy: &CopyInfo) -> Result<()> {
        if let Some(version) = copy.version {
            if self.reference.is_some_and(|reference| reference.checksum != version.checksum) {
                return Err(other_version(copy));
            }
            if self.reference.is_none() && self.is_known_to_be_old(version) {
                return Err(outdated(copy));
            }
        }

        let actual = copy.attributes.size;
        let sizes = [self.reference.or(copy.version).map(|version| version.size), self.expected.size];
        match sizes.into_iter().flatten().find(|size| *size != actual) {
            Some(size) => Err(Error::Damaged(format!(
                "the copy {} is damaged: its length is {actual} bytes, expected {size}",
                copy.location
            ))),
            None => Ok(()),
        }
    }

    /// Compares a version with the stamp or the outdated reference, whichever is later.
    fn is_known_to_be_old(&self, version: Version) -> bool {
        let Expected { stamp, reference, .. } = *self.expected;
        match (stamp, reference) {
            (Some(stamp), _) if reference.is_none_or(|old| stamp.generation > old.generation) => {
                version.generation <= stamp.generation && version.checksum != stamp.checksum
            }
            (_, Some(old)) => version.generation <= old.generation,
            _ => false,
        }
    }

    /// Returns whether `copy` can be restored without reading `other`.
    fn outranks(&self, copy: &CopyInfo, other: &CopyInfo) -> bool {
        let is_ruled_out = self.check_alone(other).is_err() || self.compare(other, copy).is_err();
        is_ruled_out && self.compare(copy, other) == Ok(None)
    }

    /// Fails if `other` shows that `copy` is outdated. Returns the value of [`Candidate::must_equal`].
    fn compare(&self, copy: &CopyInfo, other: &CopyInfo) -> Result<Option<Checksum>> {
        let other_is_usable = self.check_alone(other).is_ok();
        match (copy.version, other.version) {
            // The reference has already decided on a copy with a record.
            (_, Some(_)) if self.reference.is_some() && !other_is_usable => return Ok(None),
            (None, Some(theirs)) if self.reference.is_none() && self.is_known_to_be_old(theirs) => {
                return Ok(None);
            }
            (Some(ours), Some(theirs)) => {
                let superseded = ours.generation < theirs.generation && ours.checksum != theirs.checksum;
                return if superseded { Err(outdated(copy)) } else { Ok(None) };
            }
            _ => {}
        }

        // Another tool's copy has no generation, so the mtime is the only evidence of its age.
        let file_mtime = self.expected.mtime;
        match (file_mtime == Some(mtime(copy)), file_mtime == Some(mtime(other))) {
            (true, false) => Ok(None),
            (false, true) => Err(outdated(copy)),
            _ if other_is_usable && (copy.version.is_some() || other.version.is_some()) => {
                Ok(other.version.map(|version| version.checksum))
            }
            _ if mtime(copy) == mtime(other) || (!other_is_usable && mtime(copy) > mtime(other)) => Ok(None),
            _ => Err(conflict(copy)),
        }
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

fn other_version(copy: &CopyInfo) -> Error {
    Error::Missing(format!("the copy {} holds another version of the file, or another file", copy.location))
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
