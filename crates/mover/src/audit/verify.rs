//! `ctool copy verify`: checks files in parallel, and reports and records the results in the order of the
//! walk.

use std::num::NonZeroU64;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::{Duration, Instant};

use coordinatool_archive::{Control, Depth, Limits};
use coordinatool_base::error::{Context, Result};
use coordinatool_base::size::parse_copytool_option;
use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::copy::VerifyOptions;
use coordinatool_cli_common::progress::Bar;
use coordinatool_cli_common::text::{count, size};
use coordinatool_lustre::mount::Mount;
use parking_lot::Mutex;

use super::checker::{Checker, mount_of};
use super::checkpoint::{Checkpoint, Scope};
use super::report::{CopyState, FileReport, json_line};
use super::walk::{self, Found, Walk};

const EXIT_USAGE: u8 = 2;
const EXIT_NOTHING_MATCHED: u8 = 3;
/// The time between two updates of the progress bar and the checkpoint.
const UPDATE_INTERVAL: Duration = Duration::from_secs(1);
/// The maximum number of files whose results wait to be reported. Results are reported in order, so they pile
/// up while a worker checks a large file.
const MAX_PENDING_FILES: usize = 4096;

/// A file that a worker has taken, and the channel for its result.
type PendingFile = (PathBuf, Receiver<FileReport>);

/// Checks the copies of the files below the given paths, and prints the results. The exit code is 1 if any
/// file has a problem, and `EXIT_NOTHING_MATCHED` if no selected file needs a copy. An unavailable
/// destination stops the command with an error. With `--checksum`, the check also stores the reference on
/// good files that lack one.
pub(super) fn run(options: &VerifyOptions) -> Result<ExitCode> {
    let bandwidth = match options.bandwidth.as_deref().map(parse_copytool_option).transpose() {
        // A bandwidth of zero means no limit.
        Ok(bytes) => bytes.and_then(NonZeroU64::new),
        Err(error) => {
            print_error(&format!("--bandwidth: {error}"));
            return Ok(EXIT_USAGE.into());
        }
    };
    let control = Control::new(&Limits::new(Limits::DEFAULT_MEMORY_BYTES, bandwidth));
    let depth = if options.checksum { Depth::Checksum } else { Depth::Length };
    let checker = Arc::new(Checker::new(&options.common, &options.archive, depth, control)?);

    // Keep the file systems open, so that they cannot be unmounted. After an unmount, the remaining files
    // would appear deleted.
    let roots = walk::roots(&options.paths)?;
    let (mounts, destinations) = open_file_systems(&roots, &checker)?;

    // `--resume` continues only a check with the same scope.
    let scope = Scope {
        paths: roots.iter().map(|root| root.display().to_string()).collect(),
        destinations,
        archive_ids: options.archive.clone(),
        checksum: options.checksum,
    };

    let mut run = Run::start(options, checker, scope)?;
    let pending = run.start_threads(&roots);
    run.report_results(pending)?;

    // A lazy unmount succeeds although this process has the file systems open, so check that they are still
    // mounted.
    for mount in &mounts {
        mount_of(mount.path())?;
    }
    run.finish()
}

/// Opens the file systems that contain `roots`, each only once. Also returns the names of the archive
/// destinations of these file systems.
fn open_file_systems(roots: &[PathBuf], checker: &Checker) -> Result<(Vec<Mount>, Vec<String>)> {
    let mut mounts: Vec<Mount> = Vec::new();
    let mut destinations = Vec::new();
    for root in roots {
        let mount = mount_of(root)?;
        if !mounts.iter().any(|known| known.fsname() == mount.fsname()) {
            destinations.extend(checker.destination_names(&mount)?);
            mounts.push(mount);
        }
    }
    Ok((mounts, destinations))
}

struct Run<'a> {
    options: &'a VerifyOptions,
    checker: Arc<Checker>,
    checkpoint: Checkpoint,
    bar: Option<Bar>,
    total_files: Arc<OnceLock<u64>>,
    updated_at: Instant,
}

impl<'a> Run<'a> {
    /// Continues from the file of `--resume`, if there is one.
    fn start(options: &'a VerifyOptions, checker: Arc<Checker>, scope: Scope) -> Result<Self> {
        let mut run = Self {
            checkpoint: Checkpoint::load(options.resume.as_deref(), scope)?,
            options,
            checker,
            bar: Bar::start(),
            total_files: Arc::default(),
            updated_at: Instant::now(),
        };

        // Save the checkpoint now. If it cannot be written, the command fails before it has done any work.
        run.save_progress()?;
        run.print_earlier_problems();
        Ok(run)
    }

    fn print_earlier_problems(&self) {
        let Checkpoint { totals, first_problems, .. } = &self.checkpoint;
        if totals.files() > 0 {
            let problems = count(totals.problems(), "problem");
            print_error(&format!("resuming after {} with {problems}", count(totals.files(), "file")));
        }
        first_problems.iter().for_each(|report| self.print_problem(report));
    }

    fn print_problem(&self, report: &FileReport) {
        print(&if self.options.common.json { json_line(report) } else { report.problem_line() });
    }

    /// The threads are never joined, so that a hung archive cannot delay the exit after an error.
    fn start_threads(&self, roots: &[PathBuf]) -> Receiver<PendingFile> {
        // A second walk counts the files for the progress bar.
        if self.bar.is_some() {
            let remaining = Walk::new(roots, self.checkpoint.position());
            let done = self.checkpoint.totals.files();
            let total = Arc::clone(&self.total_files);
            thread::spawn(move || total.set(done + remaining.count() as u64));
        }

        let (pending, receiver) = sync_channel(MAX_PENDING_FILES);
        let interval = self.options.rate.map_or(Duration::ZERO, |rate| Duration::from_secs(1) / rate);
        let walk = Walk::new(roots, self.checkpoint.position());
        let queue = Arc::new(Mutex::new(Queue { walk, interval, next_start: Instant::now(), pending }));
        for _ in 0..self.options.jobs {
            let queue = Arc::clone(&queue);
            let checker = Arc::clone(&self.checker);
            thread::spawn(move || check_files(&queue, &checker));
        }
        receiver
    }

    fn report_results(&mut self, pending: Receiver<PendingFile>) -> Result {
        for (path, result) in pending {
            let report = self.wait_for(&result)?;
            // Stop if a destination is unavailable. Otherwise every remaining file would get the same error,
            // and `--resume` would take these files for checked.
            if let Some(copy) = report.copies.iter().find(|copy| copy.state == CopyState::Unavailable) {
                self.save_progress()?;
                let files = count(self.checkpoint.totals.files(), "file");
                return Err(
                    format!("stopped after {files}: {}", copy.error.as_deref().unwrap_or_default()).into()
                );
            }
            if report.state.is_problem() {
                self.print_problem(&report);
            }
            self.checkpoint.advance(&path, report);
        }
        Ok(())
    }

    fn wait_for(&mut self, result: &Receiver<FileReport>) -> Result<FileReport> {
        loop {
            if self.updated_at.elapsed() >= UPDATE_INTERVAL {
                self.save_progress()?;
            }
            match result.recv_timeout(UPDATE_INTERVAL) {
                Ok(report) => return Ok(report),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Err("a worker thread has crashed".into()),
            }
        }
    }

    /// Updates the progress bar and the checkpoint.
    fn save_progress(&mut self) -> Result {
        let totals = &self.checkpoint.totals;
        if let Some(bar) = &self.bar {
            if let Some(&total) = self.total_files.get() {
                bar.set_progress(totals.files(), total.max(totals.files()));
            }
            let read = size(self.checker.control.transferred_bytes());
            let problems = count(totals.problems(), "problem");
            bar.set_message(&format!("{}, {read} read, {problems}", count(totals.files(), "file")));
        }
        if let Some(path) = &self.options.resume {
            self.checkpoint.save(path)?;
        }
        self.updated_at = Instant::now();
        Ok(())
    }

    fn finish(self) -> Result<ExitCode> {
        drop(self.bar);
        let totals = &self.checkpoint.totals;
        if self.options.common.json {
            print(&json_line(&serde_json::json!({ "totals": totals })));
        } else {
            print(&totals.summary(self.options.checksum));
        }
        if let Some(path) = &self.options.resume {
            std::fs::remove_file(path).with_context(|| format!("cannot delete {}", path.display()))?;
        }
        Ok(match (totals.problems(), totals.good + totals.cold) {
            (0, 0) => EXIT_NOTHING_MATCHED.into(),
            (0, _) => ExitCode::SUCCESS,
            _ => ExitCode::FAILURE,
        })
    }
}

/// Gives files to the workers, at most one per `interval`.
struct Queue {
    walk: Walk,
    interval: Duration,
    next_start: Instant,
    pending: SyncSender<PendingFile>,
}

impl Queue {
    fn take(&mut self) -> Option<(Found, SyncSender<FileReport>)> {
        let found = self.walk.next()?;
        let (sender, receiver) = sync_channel(1);
        self.pending.send((found.path.clone(), receiver)).ok()?;
        let now = Instant::now();
        thread::sleep(self.next_start.saturating_duration_since(now));
        self.next_start = self.next_start.max(now) + self.interval;
        Some((found, sender))
    }
}

fn check_files(queue: &Mutex<Queue>, checker: &Checker) {
    loop {
        let Some((Found { path, error }, result)) = queue.lock().take() else { return };
        let report = match error {
            Some(error) => FileReport::unchecked(&path, format!("cannot read the directory: {error}")),
            None => checker.verify(&path),
        };
        if result.send(report).is_err() {
            return;
        }
    }
}
