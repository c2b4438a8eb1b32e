//! Submits HSM requests to Lustre.

use std::io;

use coordinatool_cli_common::parallel::parallel_map;
use coordinatool_lustre::file::{Mounts, mark_dirty, text};
use lustreapi_sys::abi::EXTENT_EOF;
use lustreapi_sys::request::UserRequest;

use super::job::{Job, Pending, Report};
use crate::options::files::FileAction;

/// The reason why a file's request was not submitted.
#[derive(Debug)]
enum RequestError {
    /// Lustre rejected the request.
    Rejected(io::Error),
    /// The file could not be marked dirty, so Lustre would ignore the request.
    MarkDirty(io::Error),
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
        }
    }
}

impl Job<'_> {
    /// Submits a request for every file in `pending` that has none, in batches of `batch_size`.
    ///
    /// Rejected files move from `pending` to `report`. When waiting, files that were rejected because the
    /// MDT's coordinator is stopped stay pending for a retry.
    pub(super) fn request(
        &self,
        mounts: &Mounts,
        batch_size: usize,
        pending: &mut Vec<Pending>,
        report: &mut Report,
    ) {
        let mut results = self.submit_all(mounts, batch_size, pending).into_iter();
        pending.retain_mut(|file| match results.next().flatten() {
            // The file already had a request.
            None => true,

            // A release is complete when Lustre returns.
            Some(Ok(())) if self.action == FileAction::Release => {
                report.done.add(file.size);
                false
            }
            Some(Ok(())) => {
                file.submitted = true;
                true
            }

            Some(Err(error)) if error.is_coordinator_stopped() && self.wait.is_some() => true,
            Some(Err(error)) => {
                report.fail(&file.path, error.explain(self.action));
                false
            }
        });
    }

    /// Submits the requests of the files in `pending` that have none, several batches in parallel. Returns
    /// one element per file, in the order of `pending`: its result, or `None` if it already had a request.
    fn submit_all(
        &self,
        mounts: &Mounts,
        batch_size: usize,
        pending: &[Pending],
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
            let files: Vec<&Pending> = batch.iter().map(|index| &pending[*index]).collect();
            self.submit_batch(mounts, &files)
        });

        let mut results: Vec<Option<RequestResult>> = pending.iter().map(|_| None).collect();
        for (index, result) in unsubmitted.iter().zip(by_batch.into_iter().flatten()) {
            results[*index] = Some(result);
        }
        results
    }

    /// Submits requests for several files on the same mount, and returns the result for each file.
    fn submit_batch(&self, mounts: &Mounts, files: &[&Pending]) -> Vec<RequestResult> {
        // If Lustre rejects the batch, submit each file separately to find the cause. Resubmitting a file
        // that Lustre already accepted is not an error.
        let mut results: Vec<RequestResult> = match self.send(mounts, files) {
            Ok(()) => files.iter().map(|_| Ok(())).collect(),
            Err(error) if files.len() == 1 => vec![Err(error)],
            Err(_) => files.iter().map(|file| self.send(mounts, &[file])).collect(),
        };

        // For a file that is not dirty, the MDT has only checked the user's permission
        // (`mdt_hsm_register_hal`). Marking the file after that check leaves it unchanged if the user may not
        // archive it.
        for (file, result) in files.iter().zip(&mut results) {
            if result.is_ok() && file.needs_dirty_flag {
                *result = mark_dirty(&file.path)
                    .map_err(RequestError::MarkDirty)
                    .and_then(|()| self.send(mounts, &[file]));
            }
        }
        results
    }

    /// Sends one request for the whole content of `files`, which are on the same mount.
    fn send(&self, mounts: &Mounts, files: &[&Pending]) -> RequestResult {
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
