//! The subcommands of `coordinatool-client` and what they take.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use super::record::moment;
use crate::files::options::{ArchiveOptions, AskOptions, ReleaseOptions, WaitOptions};

/// What help calls the options by which a daemon is chosen.
const DAEMON: &str = "Which daemon";
/// What help calls the options by which requests are chosen.
const REQUESTS: &str = "Which requests";

/// What help calls the options that read what was recorded.
const RECORD: &str = "From the daemon's record, which goes back for months";

/// Show, explain and steer the requests of a coordinatool daemon.
#[derive(Debug, Parser)]
#[command(name = "coordinatool-client", version = coordinatool_base::VERSION, max_term_width = 110, disable_help_subcommand = true)]
pub struct Options {
    /// Where the daemon is.
    #[command(flatten)]
    pub place: Place,
    /// Or on another host.
    #[command(flatten)]
    pub remote: coordinatool_cli_common::remote::RemoteOptions,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Where the daemon is.
#[derive(Debug, Clone, Default, Args)]
pub struct Place {
    /// The daemon's socket [default: as configured, or the only one in /run/coordinatool]
    #[arg(long, global = true, value_name = "PATH", help_heading = DAEMON)]
    pub socket: Option<PathBuf>,
    /// The daemon of this file system, where several run
    #[arg(long, global = true, value_name = "FSNAME", conflicts_with = "socket", help_heading = DAEMON)]
    pub fs: Option<String>,
    /// Configuration file [default: $COORDINATOOL_CONF, /etc/coordinatool.conf]
    #[arg(short, long, global = true, value_name = "FILE", help_heading = DAEMON)]
    pub config: Option<PathBuf>,
}

/// Subcommands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show what needs attention, what waits and runs, and the movers
    Status(StatusOptions),
    /// Say why the requests of files are where they are, and how earlier ones ended
    Explain(ExplainOptions),
    /// Show requests that ended, the last first; months ago as well, where they are recorded
    History(HistoryOptions),
    /// Show what goes through, by action and archive, mover, owner and tag; live on a terminal
    Top(TopOptions),
    /// Show what happens as it happens: requests, movers, alerts
    Events(EventsOptions),
    /// List requests
    Requests(RequestsOptions),
    /// Show the movers
    Movers(Plain),
    /// Print how many more archives may be requested, for policy engines
    Room(RoomOptions),
    /// Cancel requests: shows what would be cancelled and asks first
    Cancel(CancelOptions),
    /// Give a mover nothing new; it finishes what it has
    Drain(DrainOptions),
    /// Give a drained mover work again
    Undrain(MoverOptions),
    /// Let a mover run at most so many requests at the same time
    Limit(LimitOptions),
    /// Have Lustre archive files
    Archive(ArchiveOptions),
    /// Have Lustre bring files back from the archive, for instance before a job reads them
    Restore(AskOptions),
    /// Wait for files that somebody has asked for
    Wait(WaitOptions),
    /// Free the room of archived files in Lustre; or give a mover in quarantine work again at once
    Release(ReleaseOptions),
    /// Remove the archive's copies of files that are in Lustre
    Remove(AskOptions),
    /// Archive to an archive again that took nothing
    Resume(ResumeOptions),
    /// Show requests that failed and may be asked for again
    DeadLetters(Plain),
    /// Ask the MDT again for requests that failed
    Retry(RetryOptions),
    /// Forget requests that failed
    Forget(LettersOptions),
    /// Compare what is here with a listing of the MDTs: lctl get_param mdt.*.hsm.actions
    Reconcile(ReconcileOptions),
    /// Print a script that has a shell complete all commands
    Completion {
        /// Which shell
        shell: clap_complete::Shell,
    },
}

impl Command {
    /// The files that it is about: FIDs and paths.
    pub fn files(&self) -> &[String] {
        match self {
            Self::Explain(options) => &options.files,
            Self::History(options) => options.file.as_slice(),
            Self::Events(options) => options.file.as_slice(),
            Self::Requests(options) => &options.which.files,
            Self::Cancel(options) => &options.which.files,
            Self::Retry(options) => &options.letters.which.files,
            Self::Forget(options) => &options.which.files,
            _ => &[],
        }
    }
}

/// Output for programs.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Plain {
    /// All of it as JSON
    #[arg(long)]
    pub json: bool,
}

/// `status`.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct StatusOptions {
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
    /// Show it again and again
    #[arg(short, long)]
    pub watch: bool,
}

/// `explain`.
#[derive(Debug, Clone, Args)]
pub struct ExplainOptions {
    /// Files: FIDs (`[0x200000401:0x1:0x0]`), or paths in a mounted file system
    #[arg(required = true, value_name = "FID|PATH")]
    pub files: Vec<String>,
    /// Only the request with this cookie
    #[arg(long, value_name = "COOKIE")]
    pub cookie: Option<String>,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `history`.
#[derive(Debug, Clone, Args)]
pub struct HistoryOptions {
    /// Of this file only
    #[arg(value_name = "FID|PATH")]
    pub file: Option<String>,
    /// Only what this mover had last
    #[arg(long, value_name = "MOVER")]
    pub mover: Option<String>,
    /// Only what did not succeed
    #[arg(long)]
    pub failed: bool,
    /// Only what ended with this errno, by number
    #[arg(long, value_name = "ERRNO")]
    pub status: Option<i32>,
    /// At most so many: the last ones [default: 50; with --json all of the record]
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<usize>,
    /// From the record: since then (2026-10-01, "2026-10-01 12:30", or 3d for three days ago)
    #[arg(long, value_name = "TIME", value_parser = moment, help_heading = RECORD)]
    pub since: Option<i64>,
    /// From the record: before then
    #[arg(long, value_name = "TIME", value_parser = moment, help_heading = RECORD)]
    pub until: Option<i64>,
    /// From the record: of files of this user, by name or number
    #[arg(long, value_name = "USER", help_heading = RECORD)]
    pub user: Option<String>,
    /// From the record: of this archive id
    #[arg(short = 'A', long, value_name = "ID", help_heading = RECORD)]
    pub archive: Option<u32>,
    /// From the record: of this action
    #[arg(long, value_name = "ACTION", value_parser = ["archive", "restore", "remove"], ignore_case = true, help_heading = RECORD)]
    pub action: Option<String>,
    /// The record in this directory [default: record_dir of the configuration]
    #[arg(long, value_name = "PATH", help_heading = RECORD)]
    pub record_dir: Option<PathBuf>,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

impl HistoryOptions {
    /// Whether the daemon's memory does not do.
    pub fn wants_record(&self) -> bool {
        self.since.or(self.until).is_some()
            || self.user.is_some()
            || self.archive.is_some()
            || self.action.is_some()
            || self.record_dir.is_some()
    }
}

/// `room`.
#[derive(Debug, Clone, Args)]
pub struct RoomOptions {
    /// Of this archive id
    #[arg(short = 'A', long, value_name = "ID")]
    pub archive: u32,
    /// So many archives may wait and run together
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pub most: u64,
    /// No more than are done in this time at the present pace: 30m, 2h
    #[arg(long, value_name = "TIME", value_parser = coordinatool_cli_common::text::duration)]
    pub within: Option<Duration>,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `top`.
#[derive(Debug, Clone, Args)]
pub struct TopOptions {
    /// Once, also on a terminal
    #[arg(long)]
    pub once: bool,
    /// How often, on a terminal: 2s, 1m
    #[arg(short, long, value_name = "TIME", value_parser = coordinatool_cli_common::text::duration, default_value = "2s")]
    pub interval: Duration,
    /// At most so many tags, and so many owners (users, groups, projects, jobs, as `fair_share` has it)
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub tags: usize,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `events`.
#[derive(Debug, Clone, Args)]
pub struct EventsOptions {
    /// Of requests of this file only
    #[arg(value_name = "FID|PATH")]
    pub file: Option<String>,
    /// Of these only; several with commas
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = ["request", "mover", "alert"])]
    pub kind: Vec<String>,
    /// Of this mover only, and of what it runs
    #[arg(long, value_name = "MOVER")]
    pub mover: Option<String>,
    /// Only requests that did not succeed
    #[arg(long)]
    pub failed: bool,
    /// End after so many
    #[arg(short = 'n', long, value_name = "N")]
    pub count: Option<std::num::NonZeroU64>,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// Which requests. All that is given must fit.
#[derive(Debug, Clone, Default, Args)]
pub struct Selection {
    /// Of these files: FIDs, or paths in a mounted file system
    #[arg(value_name = "FID|PATH", help_heading = REQUESTS)]
    pub files: Vec<String>,
    /// With this hint in the data: `tag=a`, or `tag=` for any value
    #[arg(long, value_name = "HINT", help_heading = REQUESTS)]
    pub hint: Option<String>,
    /// Of files of this user, by name or number
    #[arg(long, value_name = "USER", help_heading = REQUESTS)]
    pub user: Option<String>,
    /// That this mover runs, that wait for it alone, or that failed there last
    #[arg(long, value_name = "MOVER", help_heading = REQUESTS)]
    pub mover: Option<String>,
    /// Of this archive id
    #[arg(short = 'A', long, value_name = "ID", help_heading = REQUESTS)]
    pub archive: Option<u32>,
    /// Of this action
    #[arg(long, value_name = "ACTION", value_parser = ["archive", "restore", "remove"], ignore_case = true, help_heading = REQUESTS)]
    pub action: Option<String>,
    /// With this cookie
    #[arg(long, value_name = "COOKIE", help_heading = REQUESTS)]
    pub cookie: Option<String>,
}

/// `requests`.
#[derive(Debug, Clone, Args)]
pub struct RequestsOptions {
    /// Which.
    #[command(flatten)]
    pub which: Selection,
    /// Only in this state
    #[arg(long, value_name = "STATE", value_parser = coordinatool_hsm_core::ops::STATES)]
    pub state: Option<String>,
    /// At most so many
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<u64>,
    /// One JSON object a line
    #[arg(long)]
    pub json: bool,
}

/// `cancel`.
#[derive(Debug, Clone, Args)]
pub struct CancelOptions {
    /// Which.
    #[command(flatten)]
    pub which: Selection,
    /// Only those that wait
    #[arg(long, conflicts_with = "running")]
    pub waiting: bool,
    /// Only those that run
    #[arg(long)]
    pub running: bool,
    /// All requests
    #[arg(long)]
    pub all: bool,
    /// Only show what would be cancelled
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    pub dry_run: bool,
    /// Do not ask
    #[arg(short, long)]
    pub yes: bool,
    /// Wait until no such request is left: those that run end with their movers
    #[arg(long)]
    pub wait: bool,
    /// Show so many of them
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    pub examples: usize,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `drain`.
#[derive(Debug, Clone, Args)]
pub struct DrainOptions {
    /// Which mover, and how.
    #[command(flatten)]
    pub mover: MoverOptions,
    /// Wait until it runs nothing any more
    #[arg(long)]
    pub wait: bool,
}

/// `undrain`, `release` of a mover.
#[derive(Debug, Clone, Args)]
pub struct MoverOptions {
    /// The mover's id
    #[arg(value_name = "MOVER")]
    pub mover: String,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `resume`.
#[derive(Debug, Clone, Copy, Args)]
pub struct ResumeOptions {
    /// The archive's id
    #[arg(value_name = "ARCHIVE")]
    pub archive_id: u32,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `limit`.
#[derive(Debug, Clone, Args)]
pub struct LimitOptions {
    /// Which mover.
    #[command(flatten)]
    pub mover: MoverOptions,
    /// How many; `off` for as many as it asks for
    #[arg(value_name = "N|off", value_parser = limit)]
    pub most: Limit,
}

/// A limit on what a mover runs; `None` for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit(pub Option<u32>);

fn limit(text: &str) -> Result<Limit, String> {
    if text == "off" {
        return Ok(Limit(None));
    }
    text.parse().map(|most| Limit(Some(most))).map_err(|_| format!("{text:?} is neither a number nor `off`"))
}

/// `retry`, `forget`.
#[derive(Debug, Clone, Args)]
pub struct LettersOptions {
    /// Which.
    #[command(flatten)]
    pub which: Selection,
    /// All of them
    #[arg(long)]
    pub all: bool,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `retry`.
#[derive(Debug, Clone, Args)]
pub struct RetryOptions {
    /// Which.
    #[command(flatten)]
    pub letters: LettersOptions,
    /// Wait until each has ended well, failed again, or was refused by the MDT
    #[arg(long)]
    pub wait: bool,
}

/// `reconcile`.
#[derive(Debug, Clone, Args)]
pub struct ReconcileOptions {
    /// What `lctl get_param mdt.*.hsm.actions` or `active_requests` printed; `-` for standard input
    #[arg(value_name = "FILE", default_value = "-")]
    pub file: PathBuf,
    /// The listing is of all MDTs, each as a whole: what is not in it is missed
    #[arg(long)]
    pub all_mdts: bool,
    /// Whose requests that are not known here are adopted: those that were given to this client, everybody's (there is no
    /// other copytool), or none [default: reconcile_adopt of the daemon]
    #[arg(long, value_name = "WHOSE", value_parser = ["own", "all", "none"])]
    pub adopt: Option<String>,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}
