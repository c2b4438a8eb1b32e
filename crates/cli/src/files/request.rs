//! Handing requests to Lustre.

use std::io;

use coordinatool_lustre::file::{Mounts, mark_dirty, text};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::EXTENT_EOF;
use lustreapi_sys::request::UserRequest;

use super::operation::Aim;
use super::{Job, Pending, Report, at_once};

/// Why a file has no request.
#[derive(Debug)]
enum RequestError {
    /// Lustre rejected the request.
    Rejected(io::Error),
    /// The file could not be marked dirty, so Lustre would ignore the request.
    MarkDirty(io::Error),
}

impl Job<'_> {
    /// Asks for all that was not asked for, up to `most` files at a time. What is refused goes from `pending` into the report,
    /// except for what a stopped coordinator may take later, if that is waited for.
    pub(super) fn request(
        &self,
        mounts: &Mounts,
        most: usize,
        pending: &mut Vec<Pending>,
        report: &mut Report,
    ) {
        // Releases are done at once, and file by file also by the kernel (`ll_dir_ioctl`, llite/dir.c).
        let most = if self.aim == Aim::Release { 1 } else { most };
        let mut unasked: Vec<usize> = (0..pending.len()).filter(|at| !pending[*at].asked).collect();
        unasked.sort_by_key(|at| pending[*at].mount);
        let same_mount = |one: &usize, other: &usize| pending[*one].mount == pending[*other].mount;
        let batches: Vec<&[usize]> =
            unasked.chunk_by(same_mount).flat_map(|batch| batch.chunks(most)).collect();
        let answers = at_once(&batches, |batch| self.request_batch(mounts, pending, batch));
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
                file.asked = true;
                true
            }
            Some(Err(RequestError::MarkDirty(error))) => {
                let why = text(&error);
                report.fail(
                    &file.path,
                    format!("cannot mark it dirty for a new copy, as only its owner and root may: {why}"),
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

    /// Asks for some files of one mount. If one is refused, each is asked for alone: those that were taken are known then, which
    /// is no error.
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
