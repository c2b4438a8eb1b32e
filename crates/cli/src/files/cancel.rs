//! `ctool file cancel`.

use std::collections::HashSet;
use std::path::PathBuf;

use coordinatool_cli_common::console::say;
use coordinatool_cli_common::text::count;
use coordinatool_hsm_api::{CancelReport, FidText, Select, Status};
use coordinatool_lustre::file::Mounts;
use coordinatool_lustre::mount::mounted_name;
use coordinatool_user_access::hsm::{Cancellation, FileVerb, MAX_FILES};
use serde_json::json;

use super::job::{FileJob, PendingFile, Report};
use crate::hsm::which_daemon::api_for_paths;
use crate::options::common::DaemonOptions;
use crate::options::files::{CancelRestoreOptions, FileAction};
use crate::outcome::{CommandError, CommandResult, Outcome, print_json, runtime};
use crate::users;

/// The most requests that the daemon lists in its response to a cancel.
const MAX_LISTED_REQUESTS: usize = 1000;

/// The exit code is 1 if a file has failed, and otherwise 3 if nothing was cancelled.
pub(super) fn run(options: &CancelRestoreOptions, daemon: &DaemonOptions) -> CommandResult {
    // Select only the released files, because no other file can have a restore request.
    let mut report = Report::default();
    let job = FileJob::new(FileAction::Restore, &daemon.place);
    let released = job.select(&options.selection, &mut Mounts::default(), &mut report)?;

    let mut cancelled = 0;
    let mut without_restore = 0;
    for (file, result) in released.iter().zip(cancel(&released, daemon)?) {
        match result {
            Ok(Cancellation::Cancelled) => cancelled += 1,
            Ok(Cancellation::NoRestore) => without_restore += 1,
            Err(cause) => report.fail(&file.path, cause),
        }
    }

    if options.output.json {
        print_json(&json!({
            "cancelled": cancelled,
            "without_restore": without_restore,
            "already": report.already_done,
            "left_out": report.skipped,
            "failed": report.failures,
        }))?;
    } else {
        let mut parts = vec![format!("{} cancelled", count(cancelled, "restore"))];
        if without_restore > 0 {
            parts.push(format!(
                "{} without a restore request in the HSM daemon",
                count(without_restore, "released file")
            ));
        }
        parts.extend(report.other_counts(FileAction::Restore, 0));
        say(&parts.join(", "));
    }

    Ok(if !report.failures.is_empty() {
        Outcome::Failed
    } else if cancelled == 0 {
        Outcome::Nothing
    } else {
        Outcome::Done
    })
}

/// Returns one result per file.
fn cancel(
    files: &[PendingFile],
    daemon: &DaemonOptions,
) -> Result<Vec<Result<Cancellation, String>>, CommandError> {
    let Some(first) = files.first() else { return Ok(Vec::new()) };
    let first_path = std::slice::from_ref(&first.path);
    if let Some(services) = users::hsm::services(daemon, first_path)? {
        let paths: Vec<PathBuf> = files.iter().map(|file| file.path.clone()).collect();
        return users::hsm::run(&services, FileVerb::Cancel, &paths);
    }

    // The API takes FIDs, and the same FID is another file in each file system.
    if files.iter().any(|file| file.mount != first.mount) {
        return Err(CommandError::Usage("the files must be in the same file system".to_owned()));
    }
    let api = api_for_paths(daemon, first_path)?;
    let runtime = runtime()?;
    let Status { fsname, .. } = runtime.block_on(api.get("/api/v1/hsm/status"))?;
    if let Some(mounted) = mounted_name(&first.path)
        && mounted != fsname
    {
        return Err(CommandError::Usage(format!(
            "the files are in {mounted}, but this HSM daemon serves {fsname}; select another with --fs NAME"
        )));
    }

    let mut cancelled = HashSet::new();
    for batch in files.chunks(MAX_FILES) {
        let fids = batch.iter().map(|file| FidText(file.fid)).collect();
        let select = Select { fids, action: Some("restore".to_owned()), ..Select::default() };
        let body = json!({ "select": select, "examples": MAX_LISTED_REQUESTS });
        let response: CancelReport = runtime.block_on(api.post("/api/v1/hsm/cancel", &body))?;
        cancelled.extend(response.examples.iter().map(|request| request.fid.0));
    }

    let result =
        |fid| if cancelled.contains(&fid) { Cancellation::Cancelled } else { Cancellation::NoRestore };
    Ok(files.iter().map(|file| Ok(result(file.fid))).collect())
}
