//! Submits HSM requests to Lustre.

use std::io;

use coordinatool_lustre::file::{Mounts, mark_dirty, text};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::EXTENT_EOF;
use lustreapi_sys::request::UserRequest;

use super::operation::Aim;
use super::{Job, Pending, Report, parallel_map};

/// The reason why a file's request was not submitted.
#[derive(Debug)]
enum RequestError {
    /// Lustre rejected the request.
    Rejected(io::Error),
    /// The file could not be marked dirty, so Lustre would ignore the request.
    MarkDirty(io::Error),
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
        // A release is synchronous, and the kernel handles one file at a time anyway (`ll_dir_ioctl`,
        // llite/dir.c).
        let batch_size = if self.aim == Aim::Release { 1 } else { batch_size };
        let mut unsubmitted: Vec<usize> = (0..pending.len()).filter(|at| !pending[*at].submitted).collect();
        unsubmitted.sort_by_key(|at| pending[*at].mount);
        let same_mount = |one: &usize, other: &usize| pending[*one].mount == pending[*other].mount;
        let batches: Vec<&[usize]> =
            unsubmitted.chunk_by(same_mount).flat_map(|batch| batch.chunks(batch_size)).collect();
        let answers = parallel_map(&batches, |batch| self.request_batch(mounts, pending, batch));
        let mut results: Vec<Option<Result<(), RequestError>>> = pending.iter().map(|_| None).collect();
        for (at, result) in answers.into_iter().flatten() {
            results[at] = Some(result);
        }
        let mut results = results.into_iter();
        pending.retain_mut(|file| match results.next().flatten() {
            None => true,
            Some(Ok(())) if self.aim == Aim::Release => {
                report.done.add(file.size);
                false
            }
            Some(Ok(())) => {
                file.submitted = true;
                true
            }
            Some(Err(RequestError::MarkDirty(error))) => {
                let why = text(&error);
                report.fail(
                    &file.path,
                    format!(
                        "cannot mark the file dirty to force a new copy (only its owner and root can): \
                         {why}"
                    ),
                );
                false
            }
            Some(Err(RequestError::Rejected(error)))
                if error.raw_os_error() == Some(libc::EAGAIN) && self.wait.is_some() =>
            {
                true
            }
            Some(Err(RequestError::Rejected(error))) => {
                let why = error.raw_os_error().map_or_else(|| text(&error), |errno| self.aim.refusal(errno));
                report.fail(&file.path, why);
                false
            }
        });
    }

    /// Submits one request for several files on the same mount. If Lustre rejects it, submits each file
    /// separately to find the cause. Resubmitting a file that Lustre already accepted is not an error.
    fn request_batch(
        &self,
        mounts: &Mounts,
        pending: &[Pending],
        batch: &[usize],
    ) -> Vec<(usize, Result<(), RequestError>)> {
        let ask = |batch: &[usize]| {
            let whole = |at: &usize| -> (Fid, u64, u64) { (pending[*at].fid, 0, EXTENT_EOF) };
            let files: Vec<_> = batch.iter().map(whole).collect();
            let request = UserRequest {
                action: self.aim.hua(),
                archive_id: self.archive_id,
                flags: 0,
                files: &files,
                data: self.data,
            };
            mounts
                .request(batch.first().map_or(0, |at| pending[*at].mount), &request)
                .map_err(RequestError::Rejected)
        };
        let answers: Vec<_> = match ask(batch) {
            Ok(()) => batch.iter().map(|at| (*at, Ok(()))).collect(),
            Err(error) if batch.len() == 1 => vec![(batch[0], Err(error))],
            Err(_) => batch.iter().map(|at| (*at, ask(&[*at]))).collect(),
        };
        // For a file that is not dirty, the MDT has only checked the user's permission (`mdt_hsm_register_hal`). Marking the
        // file after that check leaves it unchanged if the user may not archive it.
        let ask_again_if_ignored = |(at, answer): (usize, Result<(), RequestError>)| {
            let file = &pending[at];
            if answer.is_err() || !file.needs_dirty_flag {
                return (at, answer);
            }
            (at, mark_dirty(&file.path).map_err(RequestError::MarkDirty).and_then(|()| ask(&[at])))
        };
        answers.into_iter().map(ask_again_if_ignored).collect()
    }
}
