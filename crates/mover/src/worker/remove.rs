//! REMOVE. The copy of a released file is its only data, and Lustre lets users release a file during its
//! REMOVE.

use coordinatool_archive::{Archive, Error, Origin, Result};
use coordinatool_destinations::file_properties::LustreResult;
use coordinatool_mover_link::guards;

use super::{FileOf, LustreClient, MdtReply, MoverProcess, Observation, RequestStep, Worker, request_error};

/// The errno with which a request succeeds.
const SUCCESS: i32 = 0;

impl<P: MoverProcess> Worker<'_, P> {
    /// Moves the file's copies to the trash, in all archives if the request names none (id 0), and reports
    /// the success to the MDT. Fails if the file is released, or if no copy exists. Before the copies are
    /// moved, an existing archived file gets the flag `lost`, so that it cannot be released any more.
    pub(super) fn remove(&self) -> Result<MdtReply> {
        // For most remove requests, the file is already deleted.
        let file = match self.lustre.open_for_state(self.item.fid).or_cannot("open the file") {
            Err(Error::Lustre { errno: libc::ENOENT, .. }) => None,
            file => Some(file?),
        };

        self.confirm_request_with_mdt()?;
        if let Some(file) = &file {
            guards::prevent_release(file).map_err(|error| request_error(&error))?;
        }

        // From here on a cancel is too late, and the MDT gets the real result.
        self.observe(Observation::Step(RequestStep::Start));
        let mut had_copy = false;
        for archive in self.process.archives(self.item.archive_id) {
            had_copy |= archive.remove(self.item.fid)?;
        }
        if !had_copy && !self.is_recovered(file.as_ref())? {
            // This error makes the coordinator try the movers that have other destinations.
            return Err(Error::Missing("the archive has no copy of the file".to_owned()));
        }

        // This waits a short time for an expired lease to be renewed, and fails if the HSM daemon has revoked
        // the request.
        self.check_may_report_success()?;
        let confirmed = file.as_ref().map_or(Ok(()), |file| self.confirm_cookie(file));
        let reply = confirmed.and_then(|()| self.lustre.end(self.item, SUCCESS));

        for archive in self.process.archives(self.item.archive_id) {
            // With `archive_trash_sec 0`, the request itself deletes the copies.
            self.empty_trash_if_immediate(archive);
        }
        Ok(reply)
    }

    /// Returns whether the file was recovered from another archive. Such a file may have no copy of its own,
    /// and the copy that its origin xattr names is never removed. For a deleted file, only the policy engine
    /// still has the origin, and it sends no remove request if the file has no copy of its own.
    fn is_recovered(&self, file: Option<&FileOf<P>>) -> Result<bool> {
        let Some(file) = file else { return Ok(false) };
        Ok(Origin::read(file, self.item.fid)?.is_some())
    }

    /// Deletes the file's removed and replaced copies now if the site allows them no time in the trash.
    pub(super) fn empty_trash_if_immediate(&self, archive: &Archive) {
        if self.process.settings().trash_period.is_zero()
            && let Err(error) = archive.empty_trash_of(self.item.fid)
        {
            tracing::warn!("cannot delete the obsolete copies of {} yet: {error}", self.item.fid);
        }
    }
}
