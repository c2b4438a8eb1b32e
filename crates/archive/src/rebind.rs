//! Decides whether a file may get the copy of another FID. Pure: no I/O.

use rustix::io::Errno;

use crate::{CopyInfo, CopyState, Error, LivingFile, RangeHasher, Result, Version};

/// Fails if binding `copy` to a FID would discard data. `target` is the file with that FID, and `replaced` holds the
/// copies that the FID has now, each with its `version`.
pub fn check_target(copy: &CopyInfo, target: Option<&LivingFile>, replaced: &[CopyInfo]) -> Result<()> {
    let size = copy.attributes.size;
    let archived = target.filter(|file| file.copy_state != CopyState::None);

    if let Some(LivingFile { copy_state: CopyState::Current, expected }) = archived {
        if let Some(file_size) = expected.size.filter(|file_size| *file_size != size) {
            return Err(refusal(format!("the new file has {file_size} bytes, but the copy has {size}")));
        }
        if expected.reference.is_some_and(|own| !is_placeholder(own) && !has_content(copy, own)) {
            return Err(refusal("the new file has other content, which would be lost".to_owned()));
        }
    }

    for other in replaced {
        // An interrupted call has already written this one.
        let is_duplicate = other.version.is_some_and(|theirs| has_content(copy, theirs));
        let holds_no_data = other.version.is_some_and(is_placeholder);
        let is_outdated_version = archived.is_some_and(|file| {
            let reference = file.expected.reference;
            file.copy_state == CopyState::Outdated && reference.is_some_and(|own| has_content(other, own))
        });

        if !(is_duplicate || holds_no_data || is_outdated_version) {
            return Err(refusal(format!(
                "the copy {} would be lost; rebind it to another FID first, or delete it",
                other.location
            )));
        }
    }
    Ok(())
}

/// Returns the reference for the file that gets `copies`.
pub fn new_reference(copies: &[(usize, CopyInfo)], target: Option<&LivingFile>) -> Option<Version> {
    // If one copy has no record, it is unknown whether the other one's record is current.
    let versions: Vec<Version> = copies.iter().map(|(_, copy)| copy.version).collect::<Option<_>>()?;
    let version = *versions.first()?;

    // With any other mtime, the placeholder's copy would look like a later archive by another tool.
    let mtime = target.and_then(|file| file.expected.mtime).unwrap_or(version.mtime);
    Some(Version { mtime, ..version })
}

/// Returns whether a file held only zeros, as after `touch` or `truncate`.
fn is_placeholder(version: Version) -> bool {
    version.checksum == RangeHasher::new(version.size).finish()
}

fn has_content(copy: &CopyInfo, version: Version) -> bool {
    copy.version.is_some_and(|own| (own.size, own.checksum) == (version.size, version.checksum))
}

fn refusal(message: String) -> Error {
    Error::other(Errno::EXIST, message)
}
