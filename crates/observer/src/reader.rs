//! Processes that read, one for each source at a time, and what they read last.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::ValueEnum;
use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use rustix::process::{Signal, set_parent_process_death_signal};
use rustix::time::{ClockId, clock_gettime};
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::io::AsyncReadExt;
use tokio::process::{Child, Command};

use crate::options::Options;
use crate::plugins;
use crate::sources::Source;

/// No reading is longer, in bytes.
const MAX_READING: u64 = 256 << 20;
/// Figures are not given any longer once they are older than so many periods: a gap is better than a lie.
const PERIODS: u32 = 3;

/// What was read of a source.
#[derive(Debug, Clone)]
pub struct Found {
    /// JSON, as the process wrote it.
    pub facts: Arc<RawValue>,
    /// Metrics.
    pub metrics: Arc<str>,
    /// When the process began to read.
    pub since: Instant,
    /// The same, counted from the boot of this machine.
    pub uptime: Duration,
    /// How long it took.
    pub took: Duration,
}

/// How a source is.
#[derive(Debug, Clone, Default)]
pub struct State {
    /// What was read last.
    pub found: Option<Found>,
    /// Since when a process reads.
    pub reading: Option<Instant>,
    /// Why the last process found nothing.
    pub problem: Option<String>,
    /// The parts of the source that the last successful process could not read.
    partial_failures: Vec<String>,
}

/// The field that the facts of any source can have.
#[derive(Default, Deserialize)]
struct Problems {
    problems: Vec<String>,
}

impl State {
    /// Whether the last reading failed, wholly or in part.
    pub(crate) fn is_failing(&self) -> bool {
        self.problem.is_some() || !self.partial_failures.is_empty()
    }

    /// Stores the partial failures in `facts`, and logs those that the previous reading did not have.
    fn note_partial_failures(&mut self, origin: &Origin, facts: &RawValue) {
        let Problems { problems } = serde_json::from_str(facts.get()).unwrap_or_default();
        for problem in problems.iter().filter(|problem| !self.partial_failures.contains(problem)) {
            tracing::warn!(source = origin.name(), "metrics are missing: {problem}");
        }
        self.partial_failures = problems;
    }

    /// What was read, unless it is too old to be told as what is.
    pub fn fresh(&self, source: Source, now: Instant) -> Option<&Found> {
        self.fresh_for(source.period(), now)
    }

    /// The same of a source with this period.
    pub fn fresh_for(&self, period: Duration, now: Instant) -> Option<&Found> {
        self.found.as_ref().filter(|found| now.duration_since(found.since) <= period * PERIODS)
    }
}

/// Who tells something.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    /// A source of our own.
    Source(Source),
    /// The plugin of this name.
    Plugin(String),
}

impl Origin {
    /// Its name among the sources.
    pub fn name(&self) -> String {
        match self {
            Self::Source(source) => source.name().to_owned(),
            Self::Plugin(name) => plugins::source(name),
        }
    }

    /// How long after one reading the next one begins.
    pub fn period(&self) -> Duration {
        match self {
            Self::Source(source) => source.period(),
            Self::Plugin(_) => plugins::PERIOD,
        }
    }
}

/// All sources, shared by who reads and who answers.
#[derive(Debug, Clone, Default)]
pub struct Readings(Arc<Mutex<BTreeMap<Origin, State>>>);

impl Readings {
    /// How our own sources are now.
    pub fn all(&self) -> BTreeMap<Source, State> {
        let own =
            |(origin, state)| if let Origin::Source(source) = origin { Some((source, state)) } else { None };
        self.with_plugins().into_iter().filter_map(own).collect()
    }

    /// How they and the plugins are now.
    pub fn with_plugins(&self) -> BTreeMap<Origin, State> {
        self.0.lock().clone()
    }

    fn change(&self, origin: &Origin, change: impl FnOnce(&mut State)) {
        change(self.0.lock().entry(origin.clone()).or_default());
    }

    /// Reads all sources and asks all plugins for as long as this process runs.
    pub fn keep(&self, options: &Options) {
        for source in Source::value_variants() {
            self.begin(Origin::Source(*source), options);
        }
        tokio::spawn(find_plugins(self.clone(), options.clone()));
    }

    /// Unless it is being read.
    fn begin(&self, origin: Origin, options: &Options) {
        if let Entry::Vacant(entry) = self.0.lock().entry(origin.clone()) {
            entry.insert(State::default());
            tokio::spawn(keep(self.clone(), origin, options.clone()));
        }
    }
}

async fn find_plugins(readings: Readings, options: Options) {
    loop {
        let names = plugins::names(&options.plugins).unwrap_or_else(|error| {
            tracing::warn!("{}: {error} (--plugins)", options.plugins.display());
            Default::default()
        });
        names.into_iter().for_each(|name| readings.begin(Origin::Plugin(name), &options));
        tokio::time::sleep(options.period.map_or(plugins::PERIOD, Duration::from_secs)).await;
    }
}

/// Ends when it is a plugin that was taken away.
async fn keep(readings: Readings, origin: Origin, options: Options) {
    loop {
        let since = Instant::now();
        let uptime = clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default();
        readings.change(&origin, |state| state.reading = Some(since));
        // A process that hangs in the kernel does not die before it is answered. Until then there is no other one.
        let result = match &origin {
            Origin::Source(source) => read(*source, &options, since).await,
            Origin::Plugin(name) if options.plugins.join(name).symlink_metadata().is_err() => break,
            Origin::Plugin(name) => ask(name, &options).await,
        };
        readings.change(&origin, |state| {
            state.reading = None;
            state.problem = result.as_ref().err().cloned();
            if let Ok((facts, metrics)) = result {
                state.note_partial_failures(&origin, &facts);
                state.found =
                    Some(Found { facts: facts.into(), metrics, since, uptime, took: since.elapsed() });
            }
        });
        tokio::time::sleep(options.period.map_or(origin.period(), Duration::from_secs)).await;
    }
    readings.0.lock().remove(&origin);
}

/// Facts and metrics.
type Told = (Box<RawValue>, Arc<str>);

async fn ask(plugin: &str, options: &Options) -> Result<Told, String> {
    let reading = plugins::ask(&options.plugins.join(plugin), Duration::from_secs(options.deadline)).await;
    let reading = reading.inspect_err(|why| tracing::warn!(plugin, "{}", why.escape_debug()))?;
    let facts = serde_json::value::to_raw_value(&reading.facts).map_err(|error| error.to_string())?;
    Ok((facts, reading.metrics.text().into()))
}

async fn read(source: Source, options: &Options, since: Instant) -> Result<Told, String> {
    let mut child = start(source, options).map_err(|error| format!("cannot start a process: {error}"))?;
    let deadline = Duration::from_secs(options.deadline);
    let mut output = Vec::new();
    let mut said = String::new();
    if let (Some(stdout), Some(stderr)) = (child.stdout.take(), child.stderr.take()) {
        let mut stdout = stdout.take(MAX_READING);
        let mut stderr = stderr.take(4096);
        let both = async { tokio::join!(stdout.read_to_end(&mut output), stderr.read_to_string(&mut said)) };
        if tokio::time::timeout(deadline, both).await.is_err() {
            tracing::warn!(source = source.name(), "no answer for {} s", options.deadline);
            // Its end is waited for below.
            let _ = child.start_kill();
        }
    }
    let status = child.wait().await.map_err(|error| error.to_string())?;
    if !status.success() {
        let took = since.elapsed();
        return Err(match said.trim() {
            "" if took >= deadline => format!("no answer within {} s", options.deadline),
            "" => status.to_string(),
            said => said.to_owned(),
        });
    }
    let output = String::from_utf8(output).map_err(|error| error.to_string())?;
    let (facts, metrics) = output.split_once('\n').ok_or("the process that read said nothing")?;
    let facts = RawValue::from_string(facts.to_owned()).map_err(|error| error.to_string())?;
    Ok((facts, metrics.into()))
}

fn start(source: Source, options: &Options) -> io::Result<Child> {
    let mut command = Command::new("/proc/self/exe");
    command.arg("--root").arg(&options.root);
    if let Some(directory) = &options.run_dir {
        command.arg("--run-dir").arg(directory);
    }
    command.args(["read", source.name()]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
}

/// What the process does that reads: prints JSON in one line, then metrics.
///
/// # Errors
/// Another one still reads the same, or nobody listens.
pub fn print(source: Source, root: &Path, run_dir: Option<&Path>) -> Result<(), String> {
    // Not for long after whoever asked.
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    let _lock = run_dir.map(|directory| lock(source, directory)).transpose()?;
    source.read(root).print()
}

/// Held until this process ends, however long that takes: so an observer that was started anew starts no second one.
fn lock(source: Source, directory: &Path) -> Result<File, String> {
    let path = directory.join(format!("{}.lock", source.name()));
    let failed = |error: io::Error| format!("{}: {error}", path.display());
    fs::create_dir_all(directory).map_err(failed)?;
    let file = File::create(&path).map_err(failed)?;
    flock(&file, FlockOperation::NonBlockingLockExclusive)
        .map_err(|_| "a process of an earlier observer still waits for an answer".to_owned())?;
    Ok(file)
}
