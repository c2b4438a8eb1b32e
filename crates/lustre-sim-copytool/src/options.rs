//! Command-line options.

use std::path::PathBuf;

/// A small POSIX copytool for the embedded Lustre or a real Lustre.
///
/// Stores each archived file in a directory, named by its FID, and restores and removes files from there. The
/// options imitate the behavior of other copytools, including their bugs.
#[derive(clap::Parser, Debug, Clone)]
#[command(name = "lustre-sim-copytool", version)]
pub struct Options {
    /// Existing directory that holds the archived files.
    #[arg(short = 'p', long)]
    pub hsm_root: PathBuf,
    /// Archive id to serve; may be repeated. Omit it or use 0 to serve all archives.
    #[arg(short = 'A', long = "archive", value_name = "N")]
    pub archives: Vec<i32>,
    /// Number of worker threads; 0 starts one thread per action.
    #[arg(long, default_value_t = 0)]
    pub threads: usize,
    /// Milliseconds between progress reports while copying.
    #[arg(long, default_value_t = 1000, value_name = "MS")]
    pub progress_interval: u64,
    /// Bytes to copy per read and write.
    #[arg(long, default_value_t = 1 << 20, value_parser = clap::value_parser!(u64).range(1..1 << 30))]
    pub chunk: u64,
    /// Bandwidth limit per action in bytes per second; 0 means no limit.
    #[arg(short, long, default_value_t = 0)]
    pub bandwidth: u64,
    /// Delay each copy by this many milliseconds, while still reporting progress.
    #[arg(long, default_value_t = 0)]
    pub delay_ms: u64,
    /// Register in non-blocking mode, poll the descriptor and receive until EAGAIN, as lemur does.
    #[arg(long)]
    pub nonblock: bool,
    /// Detach into the background before registering, and discard all further output.
    #[arg(long)]
    pub daemon: bool,
    /// Run each action in a child process, which also reports its completion.
    #[arg(long)]
    pub fork_per_action: bool,
    /// Keep running after unregistering, like a copytool that waits for a hung thread.
    #[arg(long)]
    pub linger: bool,
    /// Acknowledge each CANCEL by reporting it as completed, as lhsmtool_cmd does.
    #[arg(long)]
    pub ack_cancel: bool,
    /// Never report progress, as lhsmtool_phobos does.
    #[arg(long)]
    pub no_progress: bool,
    /// Drop a restore without reporting completion if its file is missing, as lhsmtool_posix does.
    #[arg(long)]
    pub early_return_on_missing: bool,
    /// Drop every REMOVE without beginning or completing it, like a copytool whose worker thread dies.
    #[arg(long)]
    pub drop_removes: bool,
    /// Fail every action with this errno instead of running it.
    #[arg(long, value_name = "ERRNO")]
    pub fail: Option<i32>,
    /// Set HP_FLAG_RETRY when an action fails.
    #[arg(long)]
    pub retry: bool,
    /// Append a line `ACTION FID COOKIE DATA` to this file when processing of an action starts.
    #[arg(long)]
    pub journal: Option<PathBuf>,
    /// Append a JSON line to this file for each step of an action: received, begun, dropped, ending, ended.
    #[arg(long, value_name = "FILE")]
    pub steps: Option<PathBuf>,
    /// Block actions after they begin, for as long as DIR contains a file named `all` or named after the
    /// action's data.
    #[arg(long, value_name = "DIR")]
    pub hold: Option<PathBuf>,
    /// Like --hold, but block archive actions after they have copied the data, before they rename the copy.
    #[arg(long, value_name = "DIR")]
    pub hold_rename: Option<PathBuf>,
    /// The Lustre mount point.
    pub mount: PathBuf,
}
