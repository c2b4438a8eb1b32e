//! ARCHIVE. It always copies the whole file, because a checksum cannot be updated for an extent.

use std::fs::File;

use coordinatool_archive::reference::store_and_refer;
use coordinatool_archive::transfer::checksum;
use coordinatool_archive::{Archive, DataVersion, Error, Metadata, Result, Version};
use coordinatool_destinations::file_properties::{self, LustreResult};
use coordinatool_lustre::{attributes, transfer};
use lustreapi_sys::abi::HS_ARCHIVED;

use super::{MdtReply, Worker};

impl Worker<'_> {
    pub(super) fn archive(&self) -> Result<MdtReply> {
        let archive = self.own_archive()?;
        let file = self.open_file()?;
        let state = attributes::state(&file).or_cannot("read the HSM state")?;
        if state.is_released() {
            let message = "the file was released while the request was queued".to_owned();
            return Err(Error::Lustre { errno: libc::EALREADY, message });
        }

        let data_version =
            transfer::start_archive(self.mount, self.item).or_cannot("begin the request on the MDT")?;
        let was_archived = state.states & HS_ARCHIVED != 0;
        let data_version = self.store(archive, &file, data_version, was_archived)?;
        self.check_may_report_success()?;
        let confirmed = self.confirm_cookie(&file);

        // Close the file before reporting the success. Users can request a release as soon as the MDT shows
        // the file as archived, and Lustre before 2.15 cannot release an open file.
        drop(file);
        let reply = confirmed.and_then(|()| transfer::end_archive(self.mount, self.item, data_version));
        if was_archived {
            self.empty_trash_if_immediate(archive);
        }
        Ok(reply)
    }

    /// Writes the copies, and makes the file refer to them. Returns the data version that the copies hold.
    fn store(&self, archive: &Archive, file: &File, data_version: u64, was_archived: bool) -> Result<u64> {
        let fid = self.item.fid;

        let mut has_data_on_mdt = false;
        let version = store_and_refer(file, fid, |reference| {
            let metadata = Metadata {
                data_version: Some(DataVersion(data_version)),
                was_archived,
                reference,
                ..self.metadata(file)?
            };
            has_data_on_mdt = metadata.layout.as_deref().is_some_and(attributes::has_data_on_mdt);
            self.begin_transfer(&metadata, archive.destinations().len());
            archive.store(
                fid,
                file,
                &metadata,
                &|| self.check_unchanged(file, data_version),
                &self.attempt.control,
            )
        })?;

        if has_data_on_mdt {
            self.confirm_data_version(file, data_version, version)
        } else {
            Ok(data_version)
        }
    }

    /// Returns the current data version of a Data-on-MDT file. Fails if its content differs from `stored`.
    ///
    /// Up to Lustre 2.15, the data version of such a file is the version of its inode
    /// (`mdt_data_version_get`, lustre/mdt/mdt_io.c). Writing the reference xattr has therefore changed the
    /// data version. Only the content can show that no user has written to the file at the same time. Lustre
    /// rejects the archive request if the version changes once more.
    fn confirm_data_version(&self, file: &File, before: u64, stored: Version) -> Result<u64> {
        let current = attributes::data_version(file).or_cannot("read the data version")?;
        if current == before {
            return Ok(current);
        }

        let now = file_properties::current_attributes(file)?;
        if (now.size, now.mtime) != (stored.size, stored.mtime)
            || checksum(file, stored.size, &self.attempt.control)? != stored.checksum
        {
            return Err(Error::Changed);
        }
        Ok(current)
    }

    /// Runs before a copy is published. The copy of a file that has changed meanwhile may mix two versions.
    fn check_unchanged(&self, file: &File, data_version: u64) -> Result<()> {
        if attributes::data_version(file).or_cannot("read the data version")? != data_version {
            return Err(Error::Changed);
        }
        self.check_assigned()
    }

    fn metadata(&self, file: &File) -> Result<Metadata> {
        Ok(Metadata {
            attributes: file_properties::current_attributes(file)?,
            // The path is optional in a copy, so ignore errors: a deleted file has no path, and a path can
            // exceed PATH_MAX.
            path: self.mount.path_of(self.item.fid).ok(),
            layout: attributes::layout(file).or_cannot("read the layout")?,
            xattrs: if self.shared.copies_xattrs { file_properties::xattrs(file)? } else { Vec::new() },
            stamp: file_properties::stamp(file, self.item.fid)?,
            ..Metadata::default()
        })
    }
}
