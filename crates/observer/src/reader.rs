//! Runs the reader processes, at most one per source at a time, and stores their latest results.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::string::FromUtf8Error;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use coordinatool_base::error::{Context, Result};
use coordinatool_observer_api::source_name;
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Pid, Signal, kill_process_group, set_parent_process_death_signal};
use rustix::time::{ClockId, clock_gettime};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use crate::baseline_file;
use crate::hsm_lists::{self, HsmList};
use crate::options::Options;
use crate::plugins::{self, PluginError};
use crate::sources::Source;
use crate::{logs, probe};

/// The start of the error message with which the program, and so each reader process, exits.
pub const ERROR_PREFIX: &str = "coordinatool-observer: ";
/// Limit for the output of one reader process.
const MAX_READING_BYTES: u64 = 256 << 20;
const MAX_STDERR_BYTES: u64 = 4096;
/// Metrics are no longer exported once they are older than this many periods. A gap in a graph is better than
/// a stale value.
const STALE_AFTER_PERIODS: u32 = 3;

/// The reason why a reading has failed completely.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error("cannot start a reader process: {0}")]
    Start(#[source] io::Error),
    #[error(transparent)]
    Wait(io::Error),
    #[error("timed out after {} s", .0.as_secs())]
    TimedOut(Duration),
    /// The reader process has failed without a message.
    #[error("{0}")]
    Exited(ExitStatus),
    /// The reader process has failed with this message.
    #[error("{stderr}")]
    Reported { stderr: String },
    #[error("the reader process exited without output")]
    NoOutput,
    #[error(transparent)]
    NotText(#[from] FromUtf8Error),
    #[error(transparent)]
    NotJson(#[from] serde_json::Error),
    #[error(transparent)]
    Plugin(#[from] PluginError),
}

/// The result of one successful reading of a source.
#[derive(Debug, Clone)]
pub struct CompletedReading {
    /// The JSON line that the reader process printed, unparsed.
    pub facts: Arc<RawValue>,
    /// Metrics in Prometheus text format.
    pub metrics: Arc<str>,
    /// When the reading started.
    pub since: Instant,
    /// When the reading started, measured from the boot of this machine.
    pub uptime: Duration,
    /// Duration of the reading.
    pub took: Duration,
}

/// The state of one source.
#[derive(Debug, Clone, Default)]
pub struct SourceState {
    /// The latest successful reading.
    pub found: Option<CompletedReading>,
    /// When the running reader process started. `None` between readings.
    pub reading: Option<Instant>,
    /// The error of the last reading, if it failed completely.
    pub problem: Option<String>,
    /// The parts of the source that the last successful process could not read.
    partial_failures: Vec<String>,
}

/// The `problems` field, which the JSON of any source can contain.
#[derive(Default, Deserialize)]
struct Problems {
    problems: Vec<String>,
}

impl SourceState {
    /// Returns whether the last reading failed completely or in part.
    pub(crate) fn is_failing(&self) -> bool {
        self.problem.is_some() || !self.partial_failures.is_empty()
    }

    /// Stores the result of a reading. After a failure, the previous reading is kept.
    fn complete_reading(&mut self, origin: &Origin, result: Result<CompletedReading, ReadError>) {
        self.reading = None;
        match result {
            Ok(completed) => {
                self.problem = None;
                self.note_partial_failures(origin, &completed.facts);
                self.found = Some(completed);
            }
            Err(error) => self.problem = Some(error.to_string()),
        }
    }

    /// Remembers the partial failures that `facts` lists, and logs those that are new in this reading.
    fn note_partial_failures(&mut self, origin: &Origin, facts: &RawValue) {
        let Problems { problems } = serde_json::from_str(facts.get()).unwrap_or_default();
        for problem in problems.iter().filter(|problem| !self.partial_failures.contains(problem)) {
            tracing::warn!(source = origin.name(), "metrics are missing: {problem}");
        }
        self.partial_failures = problems;
    }

    /// Returns the latest reading unless it is stale.
    pub fn fresh(&self, source: Source, now: Instant) -> Option<&CompletedReading> {
        self.fresh_for(source.period(), now)
    }

    /// Like [`Self::fresh`], for a source that is read once per `period`.
    pub fn fresh_for(&self, period: Duration, now: Instant) -> Option<&CompletedReading> {
        self.found.as_ref().filter(|found| now.duration_since(found.since) <= period * STALE_AFTER_PERIODS)
    }
}

/// The producer of a reading.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A built-in source.
    Source(Source),
    /// A storage plugin, by file name.
    Plugin(String),
    /// The faults in the kernel log.
    Kernel,
    /// The probe process of a client.
    Probe,
}

impl Origin {
    /// Returns the source name that is used in the JSON and in metric labels.
    pub fn name(&self) -> String {
        match self {
            Self::Source(source) => source.name().to_owned(),
            Self::Plugin(name) => plugins::source(name),
            Self::Kernel => source_name::KERNEL.to_owned(),
            Self::Probe => source_name::PROBE.to_owned(),
        }
    }

    /// Returns the delay between the end of one reading and the start of the next.
    pub fn period(&self) -> Duration {
        match self {
            Self::Source(source) => source.period(),
            Self::Plugin(_) => plugins::PERIOD,
            Self::Kernel => logs::FAULT_REPORT_PERIOD,
            Self::Probe => probe::PERIOD,
        }
    }
}

/// The state of all sources, shared between the polling tasks and the HTTP server.
#[derive(Debug, Clone, Default)]
pub struct Readings(Arc<Mutex<BTreeMap<Origin, SourceState>>>);

impl Readings {
    /// Returns the current state of the built-in sources.
    pub fn all(&self) -> BTreeMap<Source, SourceState> {
        let built_in = self.with_plugins().into_iter().filter_map(|(origin, state)| match origin {
            Origin::Source(source) => Some((source, state)),
            Origin::Plugin(_) | Origin::Kernel | Origin::Probe => None,
        });
        built_in.collect()
    }

    /// Returns the current state of every origin.
    pub fn with_plugins(&self) -> BTreeMap<Origin, SourceState> {
        self.0.lock().clone()
    }

    fn change(&self, origin: &Origin, change: impl FnOnce(&mut SourceState)) {
        change(self.0.lock().entry(origin.clone()).or_default());
    }

    /// Records that a reading has started.
    pub(crate) fn begin(&self, origin: &Origin) {
        self.change(origin, |state| state.reading = Some(Instant::now()));
    }

    /// Stores a reading that took no time, because its producer keeps running between readings.
    pub(crate) fn store(&self, origin: &Origin, result: Result<ReaderOutput, ReadError>) {
        let result = result.map(|(facts, metrics)| CompletedReading {
            facts: facts.into(),
            metrics: metrics.into(),
            since: Instant::now(),
            uptime: uptime(),
            took: Duration::ZERO,
        });
        self.change(origin, |state| state.complete_reading(origin, result));
    }

    /// Starts the tasks that poll all sources and plugins until the process exits.
    pub fn start_polling(&self, options: &Options) {
        for source in Source::value_variants() {
            self.start_polling_source(Origin::Source(*source), options);
        }
        tokio::spawn(find_plugins(self.clone(), options.clone()));
        if !options.probe.is_empty() {
            tokio::spawn(probe::follow_forever(self.clone(), options.clone()));
        }
    }

    /// Starts a polling task for `origin` unless one is already running.
    fn start_polling_source(&self, origin: Origin, options: &Options) {
        if let Entry::Vacant(entry) = self.0.lock().entry(origin.clone()) {
            entry.insert(SourceState::default());
            tokio::spawn(poll_source(self.clone(), origin, options.clone()));
        }
    }
}

async fn find_plugins(readings: Readings, options: Options) {
    loop {
        let names = plugins::names(&options.plugins).unwrap_or_else(|error| {
            tracing::warn!(
                "cannot list the plugin directory {}: {error}; check --plugins",
                options.plugins.display()
            );
            Default::default()
        });
        names.into_iter().for_each(|name| readings.start_polling_source(Origin::Plugin(name), &options));
        tokio::time::sleep(options.period.map_or(plugins::PERIOD, Duration::from_secs)).await;
    }
}

/// Reads a built-in source or a plugin again and again, and stores each result in `readings`. The period is
/// the pause between the end of one reading and the start of the next.
///
/// When a plugin's file has been removed, this removes its state from `readings` and returns. It must not be
/// called for the kernel log or the probe, for which it would do so immediately.
async fn poll_source(readings: Readings, origin: Origin, options: Options) {
    // The file in which one reader process leaves its counters for the next. Only some sources use it.
    let mut baseline = None;
    loop {
        let since = Instant::now();
        let uptime = uptime();
        readings.change(&origin, |state| state.reading = Some(since));

        // A process that is blocked in the kernel cannot be killed until its system call returns. Wait for it
        // to exit, so that readers never pile up.
        let result = match &origin {
            Origin::Source(source) => read(*source, &mut baseline, &options, since).await,
            Origin::Plugin(name) if options.plugins.join(name).symlink_metadata().is_err() => break,
            Origin::Plugin(name) => query_plugin(name, &options).await,
            // These are not polled. They store their own readings.
            Origin::Kernel | Origin::Probe => break,
        };

        let result = result.map(|(facts, metrics)| CompletedReading {
            facts: facts.into(),
            metrics: metrics.into(),
            since,
            uptime,
            took: since.elapsed(),
        });
        readings.change(&origin, |state| state.complete_reading(&origin, result));

        tokio::time::sleep(options.period.map_or(origin.period(), Duration::from_secs)).await;
    }
    readings.0.lock().remove(&origin);
}

/// Returns the time on the monotonic clock, which all processes of this machine share.
pub(crate) fn uptime() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

/// The JSON line and the Prometheus text of one reading.
pub(crate) type ReaderOutput = (Box<RawValue>, String);

async fn query_plugin(plugin: &str, options: &Options) -> Result<ReaderOutput, ReadError> {
    let result = plugins::query(&options.plugins.join(plugin), Duration::from_secs(options.deadline)).await;
    let reading =
        result.inspect_err(|error| tracing::warn!(plugin, "{}", error.to_string().escape_debug()))?;
    Ok((serde_json::value::to_raw_value(&reading.facts)?, reading.metrics.text()))
}

/// Reads a source in a child process. `since` is when the reading began.
async fn read(
    source: Source,
    baseline: &mut Option<File>,
    options: &Options,
    since: Instant,
) -> Result<ReaderOutput, ReadError> {
    let deadline = Duration::from_secs(options.deadline);
    let mut child = start(source, baseline, options).map_err(ReadError::Start)?;
    let (stdout, stderr) = collect_output(&mut child, source, deadline).await;

    let status = child.wait().await.map_err(ReadError::Wait)?;
    if !status.success() {
        return Err(match stderr.trim() {
            "" if since.elapsed() >= deadline => ReadError::TimedOut(deadline),
            "" => ReadError::Exited(status),
            stderr => ReadError::Reported { stderr: stderr.to_owned() },
        });
    }

    let stdout = String::from_utf8(stdout)?;
    let (facts, metrics) = stdout.split_once('\n').ok_or(ReadError::NoOutput)?;
    Ok((RawValue::from_string(facts.to_owned())?, metrics.into()))
}

/// Returns the standard output and the standard error of a reader process. Kills its process group at the
/// `deadline`. The caller must still reap the process.
async fn collect_output(child: &mut Child, source: Source, deadline: Duration) -> (Vec<u8>, String) {
    let mut output = Vec::new();
    let mut errors = String::new();
    let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) else {
        return (output, errors);
    };

    // Read both pipes at once, because the process blocks while either is full.
    let mut stdout = stdout.take(MAX_READING_BYTES);
    let mut stderr = stderr.take(MAX_STDERR_BYTES);
    let both = async { tokio::join!(stdout.read_to_end(&mut output), stderr.read_to_string(&mut errors)) };
    if tokio::time::timeout(deadline, both).await.is_err() {
        tracing::warn!(
            source = source.name(),
            "reader process timed out after {} s; killing it",
            deadline.as_secs()
        );
        // The reader may be waiting for a hung program, such as `zpool`. If that program survived, each
        // reading would leave another one behind.
        if let Some(group) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?)) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
    (output, errors)
}

/// Starts a reader process. Creates the source's `baseline` file when it is first needed.
fn start(source: Source, baseline: &mut Option<File>, options: &Options) -> io::Result<Child> {
    let mut command = command(options);
    command.args(["read", source.name()]).process_group(0);
    if source.uses_baseline() {
        let file = match baseline {
            Some(file) => file,
            None => baseline.insert(baseline_file::create()?),
        };
        command.arg("--baseline").stdin(file.try_clone()?);
    }
    command.spawn()
}

/// Returns the command for a reader process, without its subcommand.
pub(crate) fn command(options: &Options) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg("--root").arg(&options.root);
    if let Some(directory) = &options.run_dir {
        command.arg("--run-dir").arg(directory);
    }
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs in the reader process: reads `source` and prints one line of JSON followed by the metrics.
///
/// # Errors
/// Fails if another process is still reading the same source, or if standard output is closed.
pub fn print(source: Source, has_baseline: bool, root: &Path, run_dir: Option<&Path>) -> Result {
    let _lock = become_reader(source.name(), run_dir)?;
    let reading = if has_baseline {
        baseline_file::update(|baseline| source.read_since(root, baseline))
            .context("cannot save the counters for the next reading of this source")?
    } else {
        source.read(root)
    };
    Ok(reading.print()?)
}

/// Runs in the reader process: prints the HSM settings and lists of the MDTs of `fsname`.
///
/// # Errors
/// Fails if another process is still reading the same list, or if the listing is incomplete.
pub fn print_hsm(fsname: &str, list: HsmList, root: &Path, run_dir: Option<&Path>) -> Result {
    let _lock = become_reader(&format!("hsm_{}", list.name()), run_dir)?;
    Ok(hsm_lists::print(root, fsname, list)?)
}

/// Ties this process to its parent, and takes the lock of `source` if there is a directory for locks.
pub(crate) fn become_reader(source: &str, run_dir: Option<&Path>) -> Result<Option<File>> {
    // Do not outlive the parent process.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    run_dir.map(|directory| lock(source, directory)).transpose()
}

/// Takes the lock of a source. The lock is held until this process exits, so a restarted observer cannot
/// start a second reader while the first one hangs.
fn lock(source: &str, directory: &Path) -> Result<File> {
    let path = directory.join(format!("{source}.lock"));
    let file = fs::create_dir_all(directory)
        .and_then(|()| File::create(&path))
        .with_context(|| format!("cannot create the lock file {}", path.display()))?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| "a reader process of a previous observer is still blocked on this source")?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use coordinatool_system::program;

    use super::*;

    #[tokio::test]
    async fn the_deadline_also_ends_the_program_that_a_reader_waits_for() {
        // `sleep` inherits the pipe, which therefore ends only when `sleep` has exited.
        let (mut pipe, pipe_end) = io::pipe().unwrap();
        let script = "exec 3>&0; sleep 1000 & echo >&3; wait";
        let mut child =
            program::command("sh").args(["-c", script]).stdin(pipe_end).process_group(0).spawn().unwrap();
        io::Read::read_exact(&mut pipe, &mut [0]).unwrap();

        collect_output(&mut child, Source::Storage, Duration::from_millis(10)).await;

        assert!(!child.wait().await.unwrap().success());
        assert_eq!(io::read_to_string(pipe).unwrap(), "");
    }
}
