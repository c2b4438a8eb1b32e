//! Submits HSM requests to Lustre.

use std::io;

use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_lustre::file::{Mounts, layout_generation_would_wrap, mark_dirty, text};
use lustreapi_sys::abi::EXTENT_EOF;
use lustreapi_sys::request::UserRequest;

use super::job::{FileJob, PendingFile, Report};
use crate::options::files::FileAction;

/// The reason why a file's request was not submitted.
#[derive(Debug)]
enum RequestError {
    /// Lustre rejected the request.
    Rejected(io::Error),
    /// The file could not be marked dirty, so Lustre would ignore the request.
    MarkDirty(io::Error),
    /// Lustre would release the file, but clients that have cached it could no longer use it.
    LayoutGenerationExhausted,
}

#[derive(PartialEq, Eq)]
enum FileState {
    Pending,
    /// The action has succeeded or failed.
    Finished,
}

type RequestResult = Result<(), RequestError>;

impl RequestError {
    fn is_coordinator_stopped(&self) -> bool {
        matches!(self, Self::Rejected(error) if error.raw_os_error() == Some(libc::EAGAIN))
    }

    fn explain(&self, action: FileAction) -> String {
        match self {
            Self::Rejected(error) => {
                error.raw_os_error().map_or_else(|| text(error), |errno| action.refusal(errno))
            }
            Self::MarkDirty(error) => format!(
                "cannot mark the file dirty to force a new copy (only its owner and root can): {}",
                text(error)
            ),
            Self::LayoutGenerationExhausted => {
                "cannot be released safely: its layout generation is exhausted; replace the file with a copy"
                    .to_owned()
            }
        }
    }
}

impl FileJob<'_> {
    /// Submits a request for every file in `pending` that has none, in batches of `batch_size`.
    ///
    /// Rejected files move from `pending` to `report`. When waiting, files that were rejected because the
    /// MDT's coordinator is stopped stay pending for a retry.
    pub(super) fn submit_requests(
        &self,
        mounts: &Mounts,
        batch_size: usize,
        pending: &mut Vec<PendingFile>,
        report: &mut Report,
    ) {
        let mut results = self.submit_in_batches(mounts, batch_size, pending).into_iter();
        pending.retain_mut(|file| {
            // The result is `None` for a file whose request was submitted earlier.
            if let Some(result) = results.next().flatten() {
                return self.record_submission(file, result, report) == FileState::Pending;
            }
            true
        });
    }

    /// Records the result of submitting a file's request. The result goes into `file` if the file stays
    /// pending, and into `report` otherwise.
    fn record_submission(
        &self,
        file: &mut PendingFile,
        result: RequestResult,
        report: &mut Report,
    ) -> FileState {
        match result {
            // A release is complete when Lustre returns.
            Ok(()) if self.action == FileAction::Release => {
                report.done.add(file.size);
                FileState::Finished
            }
            Ok(()) => {
                file.submitted = true;
                FileState::Pending
            }

            // `wait_for_files` submits the request again.
            Err(error) if error.is_coordinator_stopped() && self.wait.is_some() => FileState::Pending,
            Err(error) => {
                report.fail(&file.path, error.explain(self.action));
                FileState::Finished
            }
        }
    }

    /// Submits the requests of the files in `pending` that have none, several batches in parallel. Returns
    /// one element per file, in the order of `pending`: its result, or `None` if it already had a request.
    fn submit_in_batches(
        &self,
        mounts: &Mounts,
        batch_size: usize,
        pending: &[PendingFile],
    ) -> Vec<Option<RequestResult>> {
        // A release is synchronous, and the kernel handles one file at a time anyway (`ll_dir_ioctl`,
        // llite/dir.c).
        let batch_size = if self.action == FileAction::Release { 1 } else { batch_size };

        // A request goes to one mount, so a batch must not mix mounts.
        let mut unsubmitted: Vec<usize> =
            (0..pending.len()).filter(|index| !pending[*index].submitted).collect();
        unsubmitted.sort_by_key(|index| pending[*index].mount);
        let batches: Vec<&[usize]> = unsubmitted
            .chunk_by(|one, other| pending[*one].mount == pending[*other].mount)
            .flat_map(|same_mount| same_mount.chunks(batch_size))
            .collect();

        let by_batch = parallel_map(&batches, |batch| {
            let files: Vec<&PendingFile> = batch.iter().map(|index| &pending[*index]).collect();
            self.submit_batch(mounts, &files)
        });

        // The results of the batches are in the order of `unsubmitted`. Move each result to the index of its
        // file in `pending`.
        let mut results: Vec<Option<RequestResult>> = pending.iter().map(|_| None).collect();
        for (index, result) in unsubmitted.iter().zip(by_batch.into_iter().flatten()) {
            results[*index] = Some(result);
        }
        results
    }

    /// Submits requests for several files on the same mount, and returns the result for each file.
    fn submit_batch(&self, mounts: &Mounts, files: &[&PendingFile]) -> Vec<RequestResult> {
        // If Lustre rejects the batch, submit each file separately to find the cause. Resubmitting a file
        // that Lustre already accepted is not an error.
        let mut results: Vec<RequestResult> = match self.send(mounts, files) {
            Ok(()) => files.iter().map(|_| Ok(())).collect(),
            Err(error) if files.len() == 1 => vec![Err(error)],
            Err(_) => files.iter().map(|file| self.send(mounts, &[file])).collect(),
        };

        // Set the dirty flag only after the MDT has accepted a first request, and then submit the request
        // again. If the file is not dirty, the first request only makes the MDT check the user's permission
        // (`mdt_hsm_register_hal`). A file therefore stays unchanged if the user may not archive it.
        for (file, result) in files.iter().zip(&mut results) {
            if result.is_ok() && file.needs_dirty_flag {
                *result = mark_dirty(&file.path)
                    .map_err(RequestError::MarkDirty)
                    .and_then(|()| self.send(mounts, &[file]));
            }
        }
        results
    }

    /// Sends one request for all `files`, which must be on the same mount. The extent of each file is the
    /// whole file.
    fn send(&self, mounts: &Mounts, files: &[&PendingFile]) -> RequestResult {
        let mut guards = Vec::new();
        if self.action == FileAction::Release {
            for file in files {
                if layout_generation_would_wrap(&file.path).map_err(RequestError::Rejected)? {
                    return Err(RequestError::LayoutGenerationExhausted);
                }
                let guard = mounts.guard_release(file.mount, &file.path, file.fid);
                guards.push(guard.map_err(RequestError::Rejected)?);
            }
        }

        let extents: Vec<_> = files.iter().map(|file| (file.fid, 0, EXTENT_EOF)).collect();
        let request = UserRequest {
            action: self.action.hua(),
            archive_id: self.archive_id,
            flags: 0,
            files: &extents,
            data: self.data,
        };
        let mount = files.first().map_or(0, |file| file.mount);
        mounts.request(mount, &request).map_err(RequestError::Rejected)
    }
}
