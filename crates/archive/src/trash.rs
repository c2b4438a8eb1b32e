//! Empties the trash of a destination. This is the only place that destroys a copy.
//!
//! A decision to delete must stay right however long the deletion is delayed. It does, because each archive request
//! writes a copy of its own: a file that does not need a copy in the trash, and has no request, can never need it.

use std::time::{Duration, SystemTime};

use crate::selection::{self, select};
use crate::{
    CopyInfo, CopyState, Destination, Error, Fid, FileSystem, LivingFile, Purpose, Result, Trashed, Version,
};

/// What happened to the copies whose grace period has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Emptied {
    pub deleted: u64,
    /// Copies that a late or repeated request had moved to the trash, although their files need them.
    pub reinstated: u64,
}

pub struct Trash<'a> {
    pub destination: &'a dyn Destination,
    pub files: &'a dyn FileSystem,
    pub grace_period: Duration,
    pub emptied: Emptied,
}

impl Trash<'_> {
    /// Continues after an error that affects one file, such as a locked object, and returns the first one.
    pub fn empty(&mut self) -> Result<()> {
        let mut first_error = None;
        self.destination.visit_trash(&mut |fid| match self.empty_file(fid) {
            Err(error @ Error::Unavailable(_)) => Err(error),
            Err(error) => {
                first_error.get_or_insert(error);
                Ok(())
            }
            Ok(()) => Ok(()),
        })?;
        first_error.map_or(Ok(()), Err)
    }

    pub fn empty_file(&mut self, fid: Fid) -> Result<()> {
        // The listing comes first. Lustre's answers say nothing about a copy that reaches the trash after them.
        let trashed = self.destination.trashed(fid)?;
        let mut expired: Vec<&Trashed> = trashed.iter().filter(|one| self.is_expired(one)).collect();
        if expired.is_empty() {
            return Ok(());
        }

        let Some(file) = self.files.inspect(fid)? else { return self.delete_all(&expired) };

        // This is the common case, and it spares the MDT a search of its log.
        if let Some(reference) = file.expected.reference {
            let (superseded, others) =
                expired.into_iter().partition(|one| is_superseded(&one.copy, reference));
            expired = others;
            self.delete_all(&superseded)?;
        }

        // A running archive can have written one of these copies, and Lustre accepts it when the request ends.
        if expired.is_empty() || self.files.has_request(fid)? {
            return Ok(());
        }

        // Only flags that were read after the end of all requests are final.
        match self.files.inspect(fid)? {
            Some(file) if file.copy_state != CopyState::None => {
                self.keep_needed_copy(fid, &file, &trashed, expired)
            }
            _ => self.delete_all(&expired),
        }
    }

    /// Deletes the expired copies of an archived file, except for the one that a restore would use.
    fn keep_needed_copy(
        &mut self,
        fid: Fid,
        file: &LivingFile,
        trashed: &[Trashed],
        mut expired: Vec<&Trashed>,
    ) -> Result<()> {
        let expected = &file.expected;
        let current = self.destination.find(fid, expected.standing_reference(), Purpose::Inspect)?;
        let needed = selection::better_in_trash(current.as_ref(), trashed, expected).or(current.as_ref());
        let Some(needed) = needed else { return Ok(()) };

        // Without a good copy, an administrator may want the others.
        if select(vec![Ok(needed.clone())], expected).iter().all(Result::is_err) {
            return Ok(());
        }

        // A copy without a record may turn out to be damaged or outdated when it is read.
        if needed.version.is_none()
            && let Some(reference) = expected.standing_reference()
        {
            expired.retain(|one| one.copy.version.is_some_and(|own| own.checksum != reference.checksum));
        }

        if let Some(needed) = trashed.iter().find(|one| one.copy.location == needed.location) {
            self.destination.reinstate(needed)?;
            self.emptied.reinstated += 1;
        }
        expired.retain(|one| one.copy.location != needed.location);
        self.delete_all(&expired)
    }

    fn is_expired(&self, trashed: &Trashed) -> bool {
        SystemTime::now().duration_since(trashed.since).unwrap_or_default() >= self.grace_period
    }

    fn delete_all(&mut self, copies: &[&Trashed]) -> Result<()> {
        for copy in copies {
            self.destination.delete(copy)?;
            self.emptied.deleted += 1;
        }
        Ok(())
    }
}

/// Returns whether no later reference can name `copy`. An archive that starts after `reference` was written gets a
/// higher generation, and one that started earlier can no longer write the current reference.
fn is_superseded(copy: &CopyInfo, reference: Version) -> bool {
    copy.version
        .is_some_and(|own| own.generation < reference.generation && own.checksum != reference.checksum)
}
