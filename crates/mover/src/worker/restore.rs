//! RESTORE. The data reaches the released file only after its length and checksum have been verified.

use coordinatool_archive::reference::References;
use coordinatool_archive::{
    ColdCopy, Error, Expected, Fid, Metadata, Origin, RestoreSources, Restored, Result,
};
use coordinatool_destinations::file_properties::LustreResult;
use coordinatool_hsm_protocol::recall;
use coordinatool_mover_link::guards::{self, GuardError};
use coordinatool_mover_link::{mirrors, mtime};

use super::retry::NO_ACTIVE_OST;
use super::{
    FileOf, LustreClient, MdtReply, MoverProcess, Observation, OpenFile, VolatileFile, VolatileOf, Worker,
    request_error,
};

impl<P: MoverProcess> Worker<'_, P> {
    pub(super) fn restore(&self) -> Result<MdtReply> {
        self.confirm_request_with_mdt()?;
        let released = self.open_file()?;
        if let Err(error) = mtime::refresh(released.data()) {
            tracing::debug!("cannot read the mtime of {}: {error}", self.item.fid);
        }
        let release =
            guards::current_release(&released, self.item.archive_id).map_err(|error| self.refuse(&error))?;

        let volatile = match self.fill_volatile(&released) {
            Err(Error::Cold(mut copy)) => {
                self.recall_if_permitted(&mut copy)?;
                return Err(Error::Cold(copy));
            }
            result => result.inspect_err(|error| self.count_damage(error))?,
        };
        volatile.finish().or_cannot("sync the restored data").map_err(volatile_error)?;
        self.check_not_replayed(&volatile)?;
        if let Err(error) = mirrors::keep_writable(volatile.data()) {
            tracing::warn!("{}: {error}", self.item.fid);
        }
        self.check_may_report_success()?;

        // Close the file before reporting the success, because Lustre before 2.15 cannot release an open file.
        guards::confirm_release(&released, release).map_err(|error| self.refuse(&error))?;
        drop(released);

        // A restarted MDT may have given our cookie to the restore of another file, and that file would get
        // our data. A progress report binds the restore with this cookie to our file's FID. The MDT then
        // rejects the completion if the restore was for another file (`mdt_hsm_update_request_state`). The
        // result of the progress report does not matter. It comes last, because an MDT can restart during any
        // call that follows it.
        if self.may_have_lost_cookie() {
            let _ = self.query_mdt();
        }
        Ok(self.complete_restore(&volatile, release))
    }

    /// Fails with a temporary error if the volatile file's creation was replayed after a crash of the MDT. The readers
    /// would not see the restored data. Call this after the sync, which makes a later replay impossible.
    fn check_not_replayed(&self, volatile: &VolatileOf<P>) -> Result<()> {
        // A failed query must not prevent a restore.
        if self.may_have_lost_cookie() && self.lustre.layout_generation_would_wrap(volatile).unwrap_or(false)
        {
            let message =
                "a crash of the MDT has exhausted the layout generation of the temporary file".to_owned();
            return Err(Error::Lustre { errno: libc::ESTALE, message });
        }
        Ok(())
    }

    /// Logs why the restore must not go on, and returns that as its error.
    fn refuse(&self, error: &GuardError) -> Error {
        tracing::warn!("not restoring {}: {error}", self.item.fid);
        request_error(error)
    }

    /// Starts the recall of a cold copy if the request carries the coordinator's permit. The permit shows
    /// that the coordinator has counted the recall against the daily limit.
    ///
    /// The restore is deferred even if the recall cannot be started. The request then keeps its permit, and
    /// occupies no slot that restores of warm copies need.
    fn recall_if_permitted(&self, copy: &mut ColdCopy) -> Result<()> {
        if copy.is_recalling || !recall::has_permit(self.item, &copy.location) {
            return Ok(());
        }

        self.check_assigned()?;
        let fid = self.item.fid;
        match copy.recall() {
            Ok(()) => {
                tracing::info!("started the recall of {} for {fid}", copy.location);
                self.observe(Observation::Served);
            }
            Err(error) => {
                self.observe(Observation::RecallFailed { destination: &copy.storage.name(), error: &error });
            }
        }
        Ok(())
    }

    /// Copies and verifies the data into a volatile file, a nameless Lustre file whose data the MDT later
    /// moves to the released one. The caller syncs it and reports the success.
    ///
    /// This also updates the released file's reference, and repairs a missing or damaged copy in the other
    /// destination. A failure of either is only logged.
    fn fill_volatile(&self, released: &FileOf<P>) -> Result<VolatileOf<P>> {
        let fid = self.item.fid;

        // The file's reference is an xattr that names the archived version. Only that version may be
        // restored.
        let references = References::read(released, fid)?;
        let mut metadata = self.read_metadata(released, &references)?;
        let expected = expected_copy(released, fid, &metadata)?;
        let sources = self.own_archive()?.find_restore_sources(fid, &expected)?;
        metadata.layout = self.stored_layout(&sources)?;

        let volatile = self.create_volatile(released, &metadata)?;
        let copy_passes = 1;
        self.begin_transfer(&metadata, copy_passes);
        let restored = sources.restore(volatile.data(), &self.attempt.control).map_err(volatile_error)?;

        // A failure to store the new reference is only logged, because the restored data is correct. The next
        // restore can then make fewer checks.
        if let Some(version) = restored.new_reference(&metadata)
            && let Err(error) = references.replace(released, fid, version)
        {
            tracing::warn!("restored {fid}, but {error}");
        }

        if let Some(fault) = restored.fault_of_other_copy() {
            self.count_damage(fault);
            tracing::warn!("restored {fid} from {}, but {fault}", restored.copy.location);
        }
        if restored.needs_repair()
            && let Err(error) = self.repair(&restored, released, &volatile, metadata)
        {
            tracing::error!("cannot repair the missing or damaged copy of {fid}: {error}");
        }
        Ok(volatile)
    }

    fn read_metadata(&self, released: &FileOf<P>, references: &References) -> Result<Metadata> {
        let fid = self.item.fid;
        Ok(Metadata {
            attributes: released.cached_attributes()?,
            path: self.lustre.path_of(fid),
            was_archived: true,
            stamp: released.stamp(fid)?,
            reference: references.current(),
            ..Metadata::default()
        })
    }

    /// Returns the layout that the file had when it was archived. The data is more important than the layout,
    /// so an unreadable layout fails the restore only if a retry can help.
    fn stored_layout(&self, sources: &RestoreSources<'_>) -> Result<Option<Vec<u8>>> {
        match sources.layout() {
            Err(error) if !matches!(error, Error::Unavailable(_) | Error::OldDestinationUnavailable(_)) => {
                tracing::warn!("restoring {} with the default layout: {error}", self.item.fid);
                Ok(None)
            }
            result => result,
        }
    }

    fn create_volatile(&self, released: &FileOf<P>, metadata: &Metadata) -> Result<VolatileOf<P>> {
        let fid = self.item.fid;
        let create = |layout| self.lustre.create_volatile(fid, released, metadata.path.as_deref(), layout);
        let created = match create(metadata.layout.as_deref()) {
            // The request is retried with its layout.
            Err(error) if error.raw_os_error() == Some(NO_ACTIVE_OST) => Err(error),
            // The layout may name a pool or an OST that no longer exists. Use the default layout then,
            // because the data is more important than the layout.
            Err(error) if metadata.layout.is_some() => create(None).inspect(|_| {
                tracing::warn!(
                    "restoring {fid} with the default layout: Lustre rejects the stored one: {error}"
                );
            }),
            result => result,
        };
        created.or_cannot("create the temporary file in Lustre")
    }

    fn repair(
        &self,
        restored: &Restored<'_>,
        released: &FileOf<P>,
        volatile: &VolatileOf<P>,
        mut metadata: Metadata,
    ) -> Result<()> {
        // Use the size of the copy, because a `truncate` changes the size of the released file before the
        // restore.
        metadata.attributes.size = restored.copy.attributes.size;
        if self.process.settings().copies_xattrs {
            metadata.xattrs = released.xattrs_to_copy()?;
        }
        restored.repair(
            volatile.data(),
            &metadata,
            &|| self.confirm_request_with_mdt(),
            &self.attempt.control,
        )?;
        self.observe(Observation::RepairedCopy);
        tracing::warn!("repaired the missing or damaged copy of {}", self.item.fid);
        Ok(())
    }

    fn count_damage(&self, error: &Error) {
        if matches!(error, Error::Damaged(_)) {
            self.observe(Observation::DamagedCopy);
        }
    }
}

/// Makes the loss of the volatile file a temporary error, because its ENOENT would be taken for a missing copy. An MDT
/// deletes that file when it evicts this client (`mdt_export_cleanup`).
fn volatile_error(error: Error) -> Error {
    match error {
        Error::Lustre { errno: libc::ENOENT, message } => Error::Lustre {
            errno: libc::ESTALE,
            message: format!("{message}; the MDT has probably evicted this client"),
        },
        error => error,
    }
}

/// Returns the properties that the copy of a released file must have.
fn expected_copy(released: &impl OpenFile, fid: Fid, metadata: &Metadata) -> Result<Expected> {
    let has_reference = metadata.reference.is_some() || metadata.stamp.is_some();
    Ok(Expected {
        // Do not check the size for an empty file. It can be a placeholder to which `--rebind` has attached a
        // copy of any size (test 14 of Lustre's sanity-hsm.sh).
        size: released.size_of_copy(has_reference)?.filter(|size| *size > 0),
        mtime: Some(metadata.attributes.mtime),
        stamp: metadata.stamp,
        reference: metadata.reference,
        origin: Origin::read(released, fid)?,
        inode: Some(released.inode_state()?),
    })
}
