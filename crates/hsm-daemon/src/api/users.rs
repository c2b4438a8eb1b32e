//! `ctool file explain` and `ctool file cancel` for ordinary users, on the port `user_listen`.

use std::io;
use std::time::Duration;

use coordinatool_hsm_api::views::Select;
use coordinatool_hsm_api::{Data, FileReport, Reason};
use coordinatool_hsm_core::views::Find;
use coordinatool_hsm_core::{Coordinator, OperatorCommand, OperatorReply};
use coordinatool_hsm_protocol::action::Action;
use coordinatool_lustre::attributes;
use coordinatool_lustre::mount::Mount;
use coordinatool_lustre::permissions::{User, UserView};
use coordinatool_system::logging::NOTICE;
use coordinatool_user_access::hsm::{Cancellation, FileCommand, FileError, FileResult, FileVerb, MAX_FILES};
use coordinatool_user_access::protocol::{FrameType, Refusal, RefusalKind, Service};
use coordinatool_user_access::server::{Client, Handler, Slot};
use lustreapi_sys::Fid;
use tokio::sync::Mutex;

use super::{Context, queries};

/// The shortest time between two queries, for all users together. It prevents users from keeping the main
/// loop busy.
const QUERY_INTERVAL: Duration = Duration::from_millis(1);
/// The maximum number of restores that the coordinator's reply to a cancel lists. A file normally has only
/// one restore.
const MAX_CANCELLED_REQUESTS: usize = 1000;

pub(super) struct Users {
    context: Context,
    query_turn: Mutex<()>,
}

impl Handler for Users {
    const SERVICE: Service = Service::Hsm;
    type Command = FileCommand;

    async fn run(&self, command: FileCommand, slot: Slot, client: &mut Client) -> Result<u8, Refusal> {
        if command.paths.len() > MAX_FILES {
            return Err(RefusalKind::InvalidRequest.because(format!("at most {MAX_FILES} files are allowed")));
        }
        if self.context.failover.as_ref().is_some_and(|failover| !failover.view.borrow().serves_here()) {
            return Err(RefusalKind::Unavailable.because("this daemon is a standby"));
        }
        let mount = self.context.intake.mount();
        let mount =
            mount.ok_or_else(|| RefusalKind::Unavailable.because("this daemon runs without Lustre"))?;

        // The thread keeps its concurrency slot for as long as Lustre or the name service hangs.
        let verb = command.verb;
        let thread_slot = slot.clone();
        let lookup = tokio::task::spawn_blocking(move || look_up(&mount, thread_slot.uid(), &command));
        let files = lookup.await.map_err(failed)??;

        let output = match verb {
            FileVerb::Explain => serde_json::to_vec(&self.explain(&files).await?),
            FileVerb::Cancel => serde_json::to_vec(&self.cancel(&files, slot.uid()).await?),
        };
        client.send(FrameType::Output, &output.map_err(failed)?).await?;
        Ok(0)
    }
}

impl Users {
    pub(super) fn new(context: Context) -> Self {
        Self { context, query_turn: Mutex::default() }
    }

    async fn wait_for_turn(&self) {
        let _turn = self.query_turn.lock().await;
        tokio::time::sleep(QUERY_INTERVAL).await;
    }

    async fn explain(&self, files: &[FileResult<Fid>]) -> Result<Vec<FileResult<FileReport>>, Refusal> {
        let mut reports = Vec::new();
        for file in files {
            reports.push(match *file {
                Ok(fid) => {
                    self.wait_for_turn().await;
                    let report = queries::file_report(&self.context, fid, Find::File(fid)).await;
                    Ok(without_data_of_users(report.map_err(failed)?))
                }
                Err(error) => Err(error),
            });
        }
        Ok(reports)
    }

    /// Cancels only restores. Users may not cancel archive and remove requests, because those carry out the
    /// site's policy.
    async fn cancel(
        &self,
        files: &[FileResult<Fid>],
        uid: u32,
    ) -> Result<Vec<FileResult<Cancellation>>, Refusal> {
        // Each command is logged, so none is sent for files that have nothing to cancel.
        let mut fids = Vec::new();
        for &fid in files.iter().flatten() {
            self.wait_for_turn().await;
            let query = move |core: &Coordinator, now| core.explain_for_api(&Find::File(fid), now);
            let requests = self.context.core.query(query).await.map_err(failed)?;
            if requests.iter().any(|explanation| explanation.request.action == Action::Restore.name()) {
                fids.push(fid);
            }
        }

        // A selection without FIDs would match the restores of all files.
        let cancelled = if fids.is_empty() { Vec::new() } else { self.cancel_restores(fids, uid).await? };
        let result =
            |fid| if cancelled.contains(&fid) { Cancellation::Cancelled } else { Cancellation::NoRestore };
        Ok(files.iter().map(|file| file.map(result)).collect())
    }

    /// Returns the files that had a restore.
    async fn cancel_restores(&self, fids: Vec<Fid>, uid: u32) -> Result<Vec<Fid>, Refusal> {
        let select = Select { fids, action: Some(Action::Restore), ..Select::default() };
        let command = OperatorCommand::Cancel { select, preview: false, examples: MAX_CANCELLED_REQUESTS };
        let reply =
            self.context.core.execute(format!("user {uid} (MUNGE)"), command).await.map_err(failed)?;
        let OperatorReply::Cancel(report) = reply else {
            return Err(RefusalKind::Busy.because("too many cancel commands are running; try again later"));
        };

        let cancelled: Vec<Fid> = report.examples.iter().map(|request| request.key.fid).collect();
        for fid in &cancelled {
            tracing::info!(target: NOTICE, event = "user_cancel", uid, %fid, "cancelled a restore");
        }
        Ok(cancelled)
    }
}

fn failed(error: impl std::fmt::Display) -> Refusal {
    RefusalKind::Failed.because(error)
}

/// Returns the FID of each file on which the user may run the command.
fn look_up(mount: &Mount, uid: u32, command: &FileCommand) -> Result<Vec<FileResult<Fid>>, Refusal> {
    let user = User::look_up(uid).map_err(|error| RefusalKind::Unauthenticated.because(error))?;
    let mut view = UserView::new(user, mount.root()).map_err(failed)?;

    let look_up_one = |path: &Vec<u8>| {
        let file = view.regular_file(path).map_err(file_error)?;
        // Lustre does not record who has requested a restore, and merges the requests of all users. So only
        // the file's owner may cancel a restore. The owner can deny other users access to the file anyway.
        if command.verb == FileVerb::Cancel && file.permissions.uid != uid {
            return Err(FileError::NotOwner);
        }
        attributes::fid(&file.descriptor).map_err(file_error)
    };
    Ok(command.paths.iter().map(look_up_one).collect())
}

fn file_error(error: io::Error) -> FileError {
    match error.raw_os_error() {
        Some(libc::EACCES) => FileError::PermissionDenied,
        Some(libc::ENOENT | libc::ENOTDIR | libc::ELOOP) => FileError::NotFound,
        Some(libc::EINVAL) => FileError::NotRegular,
        _ => FileError::Unreadable,
    }
}

/// Removes the data and the tags of requests. Any user can have submitted them, and they often name a project
/// or a directory.
fn without_data_of_users(mut report: FileReport) -> FileReport {
    for explanation in &mut report.requests {
        explanation.request.data = Data::default();
        explanation.tag = None;
        explanation.reasons.iter_mut().for_each(remove_private_text);
    }
    for ended in &mut report.history {
        ended.data = Data::default();
    }
    report
}

/// Replaces the text of a reason that could reveal other users' data. The text is kept only for the kinds of
/// reason that name nothing but movers, archives and tapes.
fn remove_private_text(reason: &mut Reason) {
    let text = match reason.kind.as_str() {
        "running" | "mover_away" | "locked" | "settling" | "removes_held" | "doubtful" | "asking"
        | "bound" | "file_busy" | "file_turn" | "no_mover" | "host_absent" | "hosts_absent"
        | "not_served" | "too_large" | "draining" | "quarantined" | "on_trial" | "archive_paused"
        | "mover_full" | "mover_limit" | "mover_not_asking" | "no_slot" | "batch_full" | "locating"
        | "tape_gathers" | "tape_mounted" | "tapes_busy" | "behind" | "next_step" => return,
        "limit" => "a limit on the requests of one user or project is reached",
        "slot_held" => "a mover is busy with a batch of other requests",
        _ => "only an administrator can see this reason",
    };
    text.clone_into(&mut reason.text);
}

#[cfg(test)]
mod tests {
    use coordinatool_base::time::Wall;
    use coordinatool_hsm_api::{Ended, Explanation, Request, views};

    use super::*;

    #[test]
    fn a_report_for_a_user_has_no_data_of_any_request() {
        let secret = || Data::from(&b"tag=secret"[..]);
        let reasons = [
            views::Reason::SlotHeld { mover: "m".into(), tag: b"secret"[..].into(), until: None },
            views::Reason::Limit { name: "limit_hint project=secret".into(), running: 1, until: None },
            views::Reason::Refused { mover: "m".into(), peer: "secret:1".into() },
        ];
        let reasons = reasons.iter().map(|reason| Reason {
            kind: reason.name().to_owned(),
            text: reason.text(Wall(0)),
            ..Reason::default()
        });
        let explanation = Explanation {
            request: Request { data: secret(), ..Request::default() },
            tag: Some(secret()),
            reasons: reasons.collect(),
            ..Explanation::default()
        };
        let history = vec![Ended { data: secret(), ..Ended::default() }];
        let report = FileReport { requests: vec![explanation], history, ..FileReport::default() };

        assert_eq!(serde_json::to_string(&report).unwrap().matches("secret").count(), 6);
        assert!(!serde_json::to_string(&without_data_of_users(report)).unwrap().contains("secret"));
    }
}
