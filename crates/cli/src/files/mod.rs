//! `ctool file`: archives, restores, releases and removes files, on any node that has the file system
//! mounted.
//!
//! The requests go to Lustre directly, so they need no privileges beyond access to the files. Only `explain`
//! and `cancel` need the daemon.
//!
//! [`list`] reads file lists, `select` finds the files that need a request, `operation` has Lustre's rules
//! for each action, `request` submits the requests, `wait` polls for their completion, and `progress` reports
//! it.

mod cancel;
mod daemon;
mod dry_run;
mod job;
pub mod list;
mod operation;
mod progress;
mod request;
mod select;
mod states;
mod wait;

use std::time::{Duration, Instant};

use coordinatool_cli_common::console::print;
use coordinatool_cli_common::text::{count, size, span};
use coordinatool_hsm_api::EXPLICIT_HINT;
use coordinatool_lustre::file::{Mounts, max_files_per_request};

use self::job::{FileJob, Report};
use crate::hsm::queries;
use crate::hsm::which_daemon::api_for_paths;
use crate::options::common::DaemonOptions;
use crate::options::files::{
    ArchiveOptions, ExplainFileOptions, FileAction, FileCommand, FileSelection, ReleaseOptions,
    RestoreOptions, SubmitOptions, WaitOptions,
};
use crate::outcome::{CommandError, CommandResult, Outcome, block_on, print_json};
use crate::users;

/// Runs a verb of `ctool file`.
pub(crate) fn run(command: FileCommand, daemon: &DaemonOptions) -> CommandResult {
    let local_daemon = &daemon.place;
    match command {
        FileCommand::Archive(ArchiveOptions { ask: options, archive: archive_id, force }) => {
            submit(FileJob { archive_id, force, ..FileJob::new(FileAction::Archive, local_daemon) }, &options)
        }
        FileCommand::Restore(RestoreOptions { submit: options, dry_run: true }) => {
            dry_run::restore(&options, local_daemon)
        }
        FileCommand::Restore(RestoreOptions { submit: mut options, dry_run: false }) => {
            // The daemon assumes that a restore without `--data` comes from a process that reads the file,
            // and would also restore the neighboring files. This hint marks the restore as an explicit
            // request.
            if options.data.is_empty() {
                EXPLICIT_HINT.clone_into(&mut options.data);
            }
            submit(FileJob::new(FileAction::Restore, local_daemon), &options)
        }
        FileCommand::Remove(options) => submit(FileJob::new(FileAction::Remove, local_daemon), &options),
        // A release is complete when Lustre returns, so it has no options for waiting.
        FileCommand::Release(ReleaseOptions { which: files, plain: output, .. }) => {
            FileJob::new(FileAction::Release, local_daemon).run(&files, output.json)
        }

        // `wait` only waits for the requests that someone else has submitted.
        FileCommand::Wait(WaitOptions { aim: action, patience: times, which: files, plain: output }) => {
            let job =
                FileJob { submits_requests: false, wait: Some(times), ..FileJob::new(action, local_daemon) };
            job.run(&files, output.json)
        }

        FileCommand::List(options) => states::run(&options, local_daemon),
        FileCommand::Cancel(options) => cancel::run(&options, daemon),
        FileCommand::Explain(options) => explain(&options, daemon),
    }
}

fn explain(options: &ExplainFileOptions, daemon: &DaemonOptions) -> CommandResult {
    match users::hsm::services(daemon, &options.files)? {
        Some(services) => users::hsm::explain(&services, options),
        None => block_on(queries::explain_files(&api_for_paths(daemon, &options.files)?, options)),
    }
}

/// Runs `job` with the options that `archive`, `restore` and `remove` share.
fn submit(mut job: FileJob<'_>, options: &SubmitOptions) -> CommandResult {
    if options.wait || options.patience.timeout.is_some() {
        job.wait = Some(options.patience);
    }
    FileJob { data: options.data.as_bytes(), ..job }.run(&options.which, options.plain.json)
}

impl FileJob<'_> {
    /// Selects the files, submits their requests, waits for them and prints a summary. The job's settings can
    /// turn off the submitting or the waiting. A file that fails does not stop the others. If a file fails
    /// and the wait also times out, the outcome is a failure.
    fn run(&self, selection: &FileSelection, json: bool) -> CommandResult {
        // The files and `--data` share one request of limited size, so longer data leaves room for fewer
        // files.
        let Some(batch_size) = max_files_per_request(self.data.len()) else {
            return Err(CommandError::Usage(
                "--data is too long: Lustre accepts at most 1649 bytes".to_owned(),
            ));
        };

        // Each step moves the files that are done or have failed from `pending` to `report`.
        let started = Instant::now();
        let mut report = Report::default();
        let mut mounts = Mounts::default();
        let mut pending = self.select(selection, &mut mounts, &mut report)?;
        if self.submits_requests {
            self.submit_requests(&mounts, batch_size, &mut pending, &mut report);
        }
        let submitted = pending.len() as u64;

        // Only a timeout leaves files pending after a wait.
        let mut unfinished = 0;
        if let Some(times) = self.wait {
            self.wait_for_files(&times, started, &mounts, batch_size, &mut pending, &mut report);
            unfinished = pending.len() as u64;
        }

        if json {
            print_json(&self.json_summary(&report, submitted, unfinished, started.elapsed()))?;
        } else {
            print(&self.summary(&report, submitted, unfinished, started.elapsed()));
        }

        Ok(if !report.failures.is_empty() {
            Outcome::Failed
        } else if unfinished > 0 {
            Outcome::TimedOut
        } else {
            Outcome::Done
        })
    }

    fn json_summary(
        &self,
        report: &Report,
        submitted: u64,
        unfinished: u64,
        took: Duration,
    ) -> serde_json::Value {
        serde_json::json!({
            "action": self.action.verb(),
            "already": report.already_done,
            "requested": submitted,
            "done": report.done.files,
            "bytes": report.done.bytes,
            "left": unfinished,
            "left_out": report.skipped,
            "failed": report.failures,
            "seconds": took.as_secs_f64(),
        })
    }

    /// Returns the summary line. `submitted` is shown only if the command did not wait and is not a release.
    /// `unfinished` counts the files that were still pending at the timeout.
    fn summary(&self, report: &Report, submitted: u64, unfinished: u64, took: Duration) -> String {
        let verb = self.action.verb();
        let done = self.action.past_participle();

        // The result is known only if the command has waited, or if the action is a release. A release is
        // complete when the call to Lustre returns.
        let mut parts = Vec::new();
        if self.wait.is_some() {
            let files = count(report.done.files, "file");
            parts.push(format!("{files} {done} ({}) in {}", size(report.done.bytes), span(took)));
        } else if self.action == FileAction::Release {
            parts.push(format!("{} {done}", count(report.done.files, "file")));
        } else {
            parts.push(format!("{verb} requested for {}", count(submitted, "file")));
        }

        parts.extend(report.other_counts(self.action, unfinished));
        parts.join(", ") + "\n"
    }
}
