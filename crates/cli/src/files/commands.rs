//! The verbs of `ctool file`.

use clap::Subcommand;
use coordinatool_cli_common::console::examples;
use coordinatool_hsm_core::restore_ahead::EXPLICIT_HINT;

use super::Job;
use super::operation::Aim;
use super::options::{ArchiveOptions, AskOptions, ReleaseOptions, WaitOptions};
use crate::hsm::options::ExplainOptions;
use crate::hsm::{Daemon, Run, block_on, queries};

/// The verbs of `ctool file`.
#[derive(Debug, Subcommand)]
pub enum FileCommand {
    /// Copy files to the archive
    ///
    /// A file whose copy is flagged as lost is marked dirty and archived again. --force does that for every
    /// archived file, for example one that cannot be released after `lfs mirror extend`.
    #[command(after_help = examples(&[
        ("Archive a directory and wait for the result", "ctool file archive --recursive --wait run7"),
        ("Archive old files with a tag", "find . -type f -mtime +90 -print0 | ctool file archive --data tag=old -"),
    ]))]
    Archive(ArchiveOptions),

    /// Copy released files back from the archive
    ///
    /// Without --data, the request has the data `ahead=0`, so that it does not trigger `restore_ahead`. When
    /// waiting, a file that comes back with a different size counts as failed.
    #[command(after_help = examples(&[
        ("Stage a job's input, and give up after two hours", "ctool file restore --from-file input.txt --timeout 2h"),
    ]))]
    Restore(AskOptions),

    /// Free the space of archived files in Lustre
    ///
    /// The files stay visible, and Lustre restores one when it is read. Releasing takes effect immediately.
    Release(ReleaseOptions),

    /// Delete the archive's copy of files whose data is in Lustre
    Remove(AskOptions),

    /// Wait for requests that were submitted earlier
    Wait(WaitOptions),

    /// Show why a file's requests are waiting, and how its earlier requests ended
    ///
    /// For each request, the command shows its state, what blocks it, its position in the queue, and the errors
    /// of earlier attempts. If the daemon has no request for the file, it queries the file's MDT. Unlike the
    /// other `file` commands, this one needs access to the daemon.
    Explain(ExplainOptions),
}

impl FileCommand {
    pub(crate) fn run(self, daemon: &Daemon) -> Run {
        let job = |aim| Job {
            aim,
            archive_id: 0,
            data: &[],
            force: false,
            submits: true,
            wait: None,
            place: &daemon.place,
        };
        match self {
            Self::Archive(ArchiveOptions { ask, archive, force }) => {
                submit(Job { archive_id: archive, force, ..job(Aim::Archive) }, &ask)
            }
            Self::Restore(mut options) => {
                // The daemon treats a restore without data as a read, and would prefetch other files.
                if options.data.is_empty() {
                    EXPLICIT_HINT.clone_into(&mut options.data);
                }
                submit(job(Aim::Restore), &options)
            }
            Self::Release(options) => job(Aim::Release).run(&options.which, options.plain.json),
            Self::Remove(options) => submit(job(Aim::Remove), &options),
            Self::Wait(options) => {
                let job = Job { submits: false, wait: Some(options.patience), ..job(options.aim) };
                job.run(&options.which, options.plain.json)
            }
            Self::Explain(options) => block_on(queries::explain(&daemon.api(&options.files)?, &options)),
        }
    }
}

/// Runs `job` with the options that `archive`, `restore` and `remove` share.
fn submit(job: Job<'_>, options: &AskOptions) -> Run {
    let waits = options.wait || options.patience.timeout.is_some();
    let job = Job { data: options.data.as_bytes(), wait: waits.then_some(options.patience), ..job };
    job.run(&options.which, options.plain.json)
}
