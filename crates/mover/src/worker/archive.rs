//! ARCHIVE. It always copies the whole file, because a checksum cannot be updated for an extent.

use std::fs::File;

use coordinatool_archive::{Error, Metadata, Result};
use coordinatool_lustre::{attributes, transfer};

use super::{MdtReply, Worker};
use crate::file_properties::{self, LustreResult};

impl Worker<'_> {
    pub(super) fn archive(&self) -> Result<MdtReply> {
        let fid = self.item.fid;
        let archive = self.own_archive()?;
        let file = self.open_file()?;
        if attributes::state(&file).or_cannot("read the HSM state")?.is_released() {
            let message = "the file was released while the request was queued".to_owned();
            return Err(Error::Lustre { errno: libc::EALREADY, message });
        }
        let data_version =
            transfer::start_archive(self.mount, self.item).or_cannot("begin the request on the MDT")?;
        let metadata = self.metadata(&file)?;
        self.begin_transfer(&metadata, archive.destinations().len());
        let unchanged = || {
            if attributes::data_version(&file).or_cannot("read the data version")? != data_version {
                return Err(Error::Changed);
            }
            self.check_assigned()
        };
        let pending = archive.store(fid, &file, &metadata, &unchanged, &self.attempt.control)?;
        self.prepare_success()?;
        if pending.stamp().is_some() {
            file_properties::set_stamp(&file, fid, pending.stamp())?;
        }
        // An open file cannot be released, and users release as soon as the MDT shows the file as archived.
        drop(file);
        let reply = transfer::end_archive(self.mount, self.item, data_version);
        let cleanup = match &reply {
            Ok(()) => pending.confirm(),
            // The file has changed, so Lustre has certainly rejected the archive.
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => pending.roll_back(),
            // The MDT may have accepted the archive although the call failed.
            Err(_) => Ok(()),
        };
        if let Err(error) = cleanup {
            tracing::warn!("cannot delete an obsolete copy of {fid}: {error}");
        }
        Ok(reply)
    }

    fn metadata(&self, file: &File) -> Result<Metadata> {
        Ok(Metadata {
            attributes: file_properties::current_attributes(file)?,
            // A deleted file has no path, and a path can exceed PATH_MAX. A copy does not need one.
            path: self.mount.path_of(self.item.fid).ok(),
            layout: attributes::layout(file).or_cannot("read the layout")?,
            xattrs: if self.shared.copies_xattrs { file_properties::xattrs(file)? } else { Vec::new() },
            stamp: file_properties::stamp(file, self.item.fid)?,
        })
    }
}
