//! The steps of a round trip and its cleanup. This code runs in the doctor's child process and may block.
//!
//! The scratch file is created exclusively, requests name it by its FID, and its path is only unlinked while
//! it still refers to the same inode. No other file is therefore changed.

use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, Write as _};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _};
use std::path::Path;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use coordinatool_lustre::file::{self, HsmFile, Mounts};
use coordinatool_lustre::mount::Mount;
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{
    EXTENT_EOF, HS_ARCHIVED, HS_EXISTS, HS_RELEASED, HUA_ARCHIVE, HUA_CANCEL, HUA_RELEASE, HUA_REMOVE,
    HUA_RESTORE,
};
use lustreapi_sys::request::UserRequest;

use super::messages::{COMPLETION_GRACE, Event, Leftover, Plan, Step, StepError, send};

const SCRATCH_BYTES: usize = 1 << 20;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

impl StepError {
    fn other(error: impl ToString) -> Self {
        Self::Other(error.to_string())
    }
}

/// Runs the steps and the cleanup, and reports them to the doctor.
pub(super) fn perform(plan: &Plan) {
    let stop = StopRequest::on_end_of_input();
    let (file, scratch) = match ScratchFile::create(&plan.path) {
        Ok(created) => created,
        Err(error) => {
            send(&Event::Finished(Err(error)));
            return send(&Event::CleanedUp(Vec::new()));
        }
    };

    let data = random_data();
    let leftovers = match write_and_close(file, &data).and_then(|()| RoundTrip::new(&scratch)) {
        Ok(mut trip) => {
            send(&Event::Finished(trip.run(&data, plan.archive_id, &stop)));
            trip.clean_up()
        }
        Err(error) => {
            send(&Event::Finished(Err(error)));
            scratch.delete().err().into_iter().collect()
        }
    };
    send(&Event::CleanedUp(leftovers));
}

/// Returns data that differs in every run, so that a stale copy or a file of zeros cannot pass the
/// comparison.
fn random_data() -> Vec<u8> {
    let random = RandomState::new();
    (0..SCRATCH_BYTES / size_of::<u64>()).flat_map(|index| random.hash_one(index).to_ne_bytes()).collect()
}

/// Closing matters: the MDT does not release a file that is open (`mdt_hsm_release`, mdt/mdt_open.c).
fn write_and_close(mut file: File, data: &[u8]) -> Result<(), StepError> {
    file.write_all(data).and_then(|()| file.sync_all()).map_err(StepError::other)
}

/// Detects that the doctor has closed this process's standard input, or has exited.
struct StopRequest(Receiver<()>);

impl StopRequest {
    fn on_end_of_input() -> Self {
        let (sender, receiver) = channel();
        std::thread::spawn(move || {
            let _ = io::copy(&mut io::stdin(), &mut io::sink());
            drop(sender);
        });
        Self(receiver)
    }

    /// Sleeps for `time`, or fails as soon as a stop is requested.
    fn sleep(&self, time: Duration) -> Result<(), StepError> {
        match self.0.recv_timeout(time) {
            Err(RecvTimeoutError::Timeout) => Ok(()),
            _ => Err(StepError::Stopped),
        }
    }
}

/// Reports a step to the doctor. Fails if the doctor has requested a stop.
fn start_step(step: Step, stop: &StopRequest) -> Result<(), StepError> {
    send(&Event::Started(step));
    stop.sleep(Duration::ZERO)
}

/// A file that this process has created.
struct ScratchFile<'a> {
    path: &'a Path,
    /// The device and inode numbers.
    identity: (u64, u64),
}

impl<'a> ScratchFile<'a> {
    fn create(path: &'a Path) -> Result<(File, Self), StepError> {
        // This fails unless the directory is in Lustre, so that no file is created in another file system.
        Mount::open(path.parent().unwrap_or(path), None).map_err(StepError::other)?;
        let file = File::options().write(true).create_new(true).mode(0o600).open(path);
        let file = file.map_err(StepError::other)?;
        let metadata = file.metadata().map_err(StepError::other)?;
        Ok((file, Self { path, identity: (metadata.dev(), metadata.ino()) }))
    }

    /// Fails if the path no longer refers to the file that was created.
    fn check_identity(&self) -> io::Result<()> {
        let metadata = self.path.symlink_metadata()?;
        if (metadata.dev(), metadata.ino()) != self.identity {
            return Err(io::Error::other("another file has replaced the scratch file"));
        }
        Ok(())
    }

    fn state(&self) -> Result<HsmFile, StepError> {
        self.check_identity().map_err(StepError::other)?;
        let state = file::read_hsm_file(self.path);
        // Check the identity again. If the file was replaced during the call, `state` describes another file,
        // or is an error that does not mention the replacement.
        self.check_identity().map_err(StepError::other)?;
        state.map_err(|error| StepError::Other(format!("cannot read its HSM state: {error}")))
    }

    fn has_request(&self) -> Result<bool, StepError> {
        let progress = file::request_progress(self.path);
        if progress.is_err() {
            self.check_identity().map_err(StepError::other)?;
        }
        Ok(progress
            .map_err(|error| StepError::Other(format!("cannot query its request: {error}")))?
            .is_some())
    }

    fn delete(&self) -> Result<(), Leftover> {
        match self.check_identity().and_then(|()| fs::remove_file(self.path)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Leftover::File(error.to_string())),
            _ => Ok(()),
        }
    }
}

/// The request that still runs while the cleanup continues.
#[derive(PartialEq, Eq)]
enum PendingRequest {
    None,
    Remove,
}

struct RoundTrip<'a> {
    scratch: &'a ScratchFile<'a>,
    fid: Fid,
    mounts: Mounts,
    mount: usize,
    /// The most recent state that could be read.
    state: HsmFile,
    /// The action (`HUA_*`) of a request that the MDT has accepted. It stays set until the round trip sees
    /// that the request has succeeded.
    unfinished_action: Option<u32>,
}

impl<'a> RoundTrip<'a> {
    fn new(scratch: &'a ScratchFile<'a>) -> Result<Self, StepError> {
        let state = scratch.state()?;
        let mut mounts = Mounts::default();
        let mount = mounts.of(scratch.path, &state).map_err(StepError::other)?;
        Ok(Self { scratch, fid: state.fid, mounts, mount, state, unfinished_action: None })
    }

    /// Archives, releases and restores the scratch file, compares it with `data`, and removes its archive
    /// copy. Ends at the first error, without cleaning up. Returns the id of the archive that stored the
    /// copy.
    fn run(&mut self, data: &[u8], archive_id: u32, stop: &StopRequest) -> Result<u32, StepError> {
        start_step(Step::Archive, stop)?;
        self.submit(HUA_ARCHIVE, archive_id)?;
        self.wait_for_flags(stop, |flags| flags & HS_ARCHIVED != 0)?;
        // The requested id may be 0, which selects the MDT's default. The later steps need the real one.
        let archive_id = self.state.archive_id;

        start_step(Step::Release, stop)?;
        self.submit(HUA_RELEASE, archive_id)?;
        self.wait_for_flags(stop, |flags| flags & HS_RELEASED != 0)?;

        start_step(Step::Restore, stop)?;
        self.submit(HUA_RESTORE, archive_id)?;
        self.wait_for_flags(stop, |flags| flags & HS_RELEASED == 0)?;

        start_step(Step::Compare, stop)?;
        if fs::read(self.scratch.path).map_err(StepError::other)? != data {
            return Err(StepError::DataDiffers);
        }

        start_step(Step::Remove, stop)?;
        self.submit(HUA_REMOVE, archive_id)?;
        self.wait_for_flags(stop, |flags| flags & (HS_ARCHIVED | HS_EXISTS) == 0)?;
        Ok(archive_id)
    }

    fn submit(&mut self, action: u32, archive_id: u32) -> Result<(), StepError> {
        self.request(action, archive_id).map_err(|error| {
            error.raw_os_error().map_or_else(|| StepError::other(&error), StepError::Rejected)
        })?;
        self.unfinished_action = Some(action);
        Ok(())
    }

    fn request(&self, action: u32, archive_id: u32) -> io::Result<()> {
        let files = [(self.fid, 0, EXTENT_EOF)];
        self.mounts
            .request(self.mount, &UserRequest { action, archive_id, flags: 0, files: &files, data: &[] })
    }

    /// Waits until the MDT has completed the request, and fails unless the file's flags then satisfy
    /// `succeeded`.
    fn wait_for_flags(&mut self, stop: &StopRequest, succeeded: fn(u32) -> bool) -> Result<(), StepError> {
        loop {
            // The MDT sets the flags before it completes the request (`mdt_hsm_update_request_state`,
            // mdt/mdt_coordinator.c), so the flags must be read after the check for a pending request.
            let is_pending = self.scratch.has_request()?;
            self.state = self.scratch.state()?;
            if is_pending {
                stop.sleep(POLL_INTERVAL)?;
            } else if succeeded(self.state.flags) {
                self.unfinished_action = None;
                return Ok(());
            } else {
                return Err(StepError::RequestFailed);
            }
        }
    }

    /// Cancels the request of the scratch file, requests the removal of its archive copy, and deletes the
    /// file. Steps that are not needed are skipped. Returns what may be left behind.
    fn clean_up(mut self) -> Vec<Leftover> {
        // This waits briefly for the request of an unfinished step, and then cancels it, unless it is a
        // removal.
        let was_already_removing = self.end_unfinished_request() == PendingRequest::Remove;

        // If the state cannot be read any more, use the last known state.
        self.state = self.scratch.state().unwrap_or(self.state);
        let HsmFile { flags, archive_id, .. } = self.state;

        // The MDT rejects the removal of a released file's copy (`mdt_hsm_is_action_compat`,
        // mdt/mdt_coordinator.c), and only root may request a removal for a deleted file
        // (`mdt_hsm_register_hal`, mdt/mdt_hsm_cdt_client.c). The request is therefore tried both before and
        // after the deletion. A removal that has just failed is not repeated.
        let needs_removal = flags & HS_ARCHIVED != 0 && self.unfinished_action != Some(HUA_REMOVE);
        let was_accepted_before_deletion = needs_removal && self.request(HUA_REMOVE, archive_id).is_ok();
        let is_copy_gone = was_accepted_before_deletion
            && self.completes_within(COMPLETION_GRACE)
            && self.scratch.state().is_ok_and(|state| state.flags & HS_EXISTS == 0);

        let mut leftovers: Vec<Leftover> = self.scratch.delete().err().into_iter().collect();
        if is_copy_gone {
            return leftovers;
        }

        let mut is_removal_pending = was_already_removing || was_accepted_before_deletion;
        if needs_removal && !is_removal_pending {
            is_removal_pending = self.request(HUA_REMOVE, archive_id).is_ok();
        }

        let fid = self.fid.to_string();
        if is_removal_pending {
            leftovers.push(Leftover::RemovalPending { fid, archive_id });
        } else if flags & HS_EXISTS != 0 {
            // A copy is possible, but not certain. The MDT sets `HS_EXISTS` when it sends the archive request
            // to the daemon (`mdt_hsm_add_hsr`, mdt/mdt_coordinator.c), which is before any mover starts.
            leftovers.push(Leftover::PossibleCopy { fid, archive_id });
        }
        leftovers
    }

    /// Waits a short time for the request of a step that did not finish, and then cancels it. A remove
    /// request is not cancelled, because the cleanup needs its result.
    fn end_unfinished_request(&self) -> PendingRequest {
        if self.unfinished_action.is_none() || self.completes_within(COMPLETION_GRACE) {
            return PendingRequest::None;
        }
        if self.unfinished_action == Some(HUA_REMOVE) {
            return PendingRequest::Remove;
        }

        // Without the cancel, the request fails later because its file is gone.
        let _ = self.request(HUA_CANCEL, 0);
        PendingRequest::None
    }

    /// Returns whether the file has no pending request, waiting up to `limit` for that.
    fn completes_within(&self, limit: Duration) -> bool {
        let deadline = Instant::now() + limit;
        loop {
            match self.scratch.has_request() {
                Ok(false) => return true,
                Ok(true) if Instant::now() < deadline => std::thread::sleep(POLL_INTERVAL),
                _ => return false,
            }
        }
    }
}
