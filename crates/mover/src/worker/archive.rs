//! ARCHIVE. It always copies the whole file, because a checksum cannot be updated for an extent.

use coordinatool_archive::reference::store_and_refer;
use coordinatool_archive::transfer::checksum;
use coordinatool_archive::{Archive, DataVersion, Error, Metadata, Result, Version};
use coordinatool_destinations::file_properties::LustreResult;
use coordinatool_hsm_protocol::read_back;
use coordinatool_lustre::attributes;
use coordinatool_mover_link::guards::{self, HsmFile};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_RELEASED};

use super::{FileOf, LustreClient, MdtReply, MoverProcess, OpenFile, Worker, request_error};

impl<P: MoverProcess> Worker<'_, P> {
    pub(super) fn archive(&self) -> Result<MdtReply> {
        let archive = self.own_archive()?;
        let file = self.open_file()?;
        let state = file.state().or_cannot("read the HSM state")?;
        if state.flags & HS_RELEASED != 0 {
            let message = "the file was released while the request was queued".to_owned();
            return Err(Error::Lustre { errno: libc::EALREADY, message });
        }
        guards::check_archive_id(state, self.item.archive_id).map_err(|error| request_error(&error))?;

        let data_version = self.lustre.start_archive(self.item).or_cannot("begin the request on the MDT")?;
        let was_archived = state.flags & HS_ARCHIVED != 0;
        let data_version = self.store(archive, &file, data_version, was_archived)?;
        self.check_may_report_success()?;

        // The cookie comes first, because its search can take long, and a failure must not end another file's request either.
        let confirmed = self.confirm_cookie(&file);

        // A quick request skips this check, which saves an RPC. No other request overtakes it, and a change of the
        // archive id during it is the same as one just after its end.
        if confirmed.is_ok() && self.may_have_lost_cookie() {
            guards::confirm_archive(&file, self.item.archive_id).map_err(|error| request_error(&error))?;
        }

        // Close the file before reporting the success. Users can request a release as soon as the MDT shows
        // the file as archived, and Lustre before 2.15 cannot release an open file.
        drop(file);
        let reply = confirmed.and_then(|()| self.lustre.end_archive(self.item, data_version));
        if was_archived {
            self.empty_trash_if_immediate(archive);
        }
        Ok(reply)
    }

    /// Writes the copies, and makes the file refer to them. Returns the data version that the copies hold.
    fn store(
        &self,
        archive: &Archive,
        file: &FileOf<P>,
        data_version: u64,
        was_archived: bool,
    ) -> Result<u64> {
        let fid = self.item.fid;

        let reads_back = read_back::is_requested(&self.item.data);
        let passes = archive.destinations().len() * if reads_back { 2 } else { 1 };

        let mut has_data_on_mdt = false;
        let version = store_and_refer(file, fid, |reference| {
            let metadata = Metadata {
                data_version: Some(DataVersion(data_version)),
                was_archived,
                reference,
                ..self.metadata(file)?
            };
            has_data_on_mdt = metadata.layout.as_deref().is_some_and(attributes::has_data_on_mdt);
            self.begin_transfer(&metadata, passes);
            archive.store(
                fid,
                file.data(),
                &metadata,
                &|| self.check_unchanged(file, data_version),
                &self.attempt.control,
            )
        })?;

        if reads_back {
            self.read_back(archive, file, version)?;
        }

        if has_data_on_mdt {
            self.confirm_data_version(file, data_version, version)
        } else {
            Ok(data_version)
        }
    }

    /// Reads the new copies, and stores the evidence of that. Without the evidence, the policy engine reads them too.
    fn read_back(&self, archive: &Archive, file: &FileOf<P>, version: Version) -> Result<()> {
        let fid = self.item.fid;
        if let Some(evidence) = archive.read_back(fid, version, &self.attempt.control)?
            && let Err(error) = evidence.store(file)
        {
            tracing::warn!("cannot record that the copies of {fid} were read back: {error}");
        }
        Ok(())
    }

    /// Returns the current data version of a Data-on-MDT file. Fails if its content differs from `stored`.
    ///
    /// Up to Lustre 2.15, the data version of such a file is the version of its inode
    /// (`mdt_data_version_get`, lustre/mdt/mdt_io.c). Writing the reference xattr has therefore changed the
    /// data version. Only the content can show that no user has written to the file at the same time. Lustre
    /// rejects the archive request if the version changes once more.
    fn confirm_data_version(&self, file: &FileOf<P>, before: u64, stored: Version) -> Result<u64> {
        let current = file.data_version().or_cannot("read the data version")?;
        if current == before {
            return Ok(current);
        }

        let now = file.current_attributes()?;
        if (now.size, now.mtime) != (stored.size, stored.mtime)
            || checksum(file.data(), stored.size, &self.attempt.control)? != stored.checksum
        {
            return Err(Error::Changed);
        }
        Ok(current)
    }

    /// Runs before a copy is published. The copy of a file that has changed meanwhile may mix two versions.
    fn check_unchanged(&self, file: &FileOf<P>, data_version: u64) -> Result<()> {
        if file.data_version().or_cannot("read the data version")? != data_version {
            return Err(Error::Changed);
        }
        self.check_assigned()
    }

    fn metadata(&self, file: &FileOf<P>) -> Result<Metadata> {
        Ok(Metadata {
            attributes: file.current_attributes()?,
            path: self.lustre.path_of(self.item.fid),
            layout: file.layout().or_cannot("read the layout")?,
            xattrs: if self.process.settings().copies_xattrs { file.xattrs_to_copy()? } else { Vec::new() },
            stamp: file.stamp(self.item.fid)?,
            ..Metadata::default()
        })
    }
}
