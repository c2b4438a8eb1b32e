//! The arguments of the commands that use the HSM daemon's API.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use coordinatool_cli_common::text::duration;

use super::common::JsonOption;
use super::time::parse_time;

/// The help heading of the options that select requests.
const REQUESTS: &str = "Request filters";

/// The help heading of the options that search the record files.
const RECORD: &str = "Searching the record files";

const ACTIONS: [&str; 3] = ["archive", "restore", "remove"];

/// Options of `ctool hsm status`.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct StatusOptions {
    #[command(flatten)]
    pub plain: JsonOption,
    /// Refresh every two seconds
    #[arg(short, long)]
    pub watch: bool,
}

/// Options of `ctool file explain`.
#[derive(Debug, Clone, Args)]
pub struct ExplainOptions {
    /// FIDs, such as `[0x200000401:0x1:0x0]`, or paths in a mounted file system
    #[arg(required = true, value_name = "FID|PATH")]
    pub files: Vec<String>,
    /// Show only the request with this cookie
    #[arg(long, value_name = "COOKIE")]
    pub cookie: Option<String>,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool request history`.
#[derive(Debug, Clone, Args)]
pub struct HistoryOptions {
    /// Show only requests for this file
    #[arg(value_name = "FID|PATH")]
    pub file: Option<String>,
    /// Show only requests that last ran on this mover
    #[arg(long, value_name = "MOVER")]
    pub mover: Option<String>,
    /// Show only requests that did not succeed
    #[arg(long)]
    pub failed: bool,
    /// Show only requests that completed with this errno number
    #[arg(long, value_name = "ERRNO")]
    pub status: Option<i32>,
    /// Show only the newest N requests [default: 50; unlimited for the record files with --json]
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<usize>,
    /// Requests completed since this time: 2026-10-01, "2026-10-01 12:30", or 3d for three days ago
    #[arg(long, value_name = "TIME", value_parser = parse_time, help_heading = RECORD)]
    pub since: Option<i64>,
    /// Requests completed before this time
    #[arg(long, value_name = "TIME", value_parser = parse_time, help_heading = RECORD)]
    pub until: Option<i64>,
    /// Requests for files of this user (name or uid)
    #[arg(long, value_name = "USER", help_heading = RECORD)]
    pub user: Option<String>,
    /// Requests with this archive id
    #[arg(short = 'A', long, value_name = "ID", help_heading = RECORD)]
    pub archive: Option<u32>,
    /// Requests with this action
    #[arg(long, value_name = "ACTION", value_parser = ACTIONS, ignore_case = true, help_heading = RECORD)]
    pub action: Option<String>,
    /// Directory of the record files [default: record_dir in the configuration]
    #[arg(long, value_name = "PATH", help_heading = RECORD)]
    pub record_dir: Option<PathBuf>,
    #[command(flatten)]
    pub plain: JsonOption,
}

impl HistoryOptions {
    /// Returns whether an option requires the record files instead of the daemon's in-memory history.
    pub fn wants_record(&self) -> bool {
        self.since.or(self.until).is_some()
            || self.user.is_some()
            || self.archive.is_some()
            || self.action.is_some()
            || self.record_dir.is_some()
    }
}

/// Options of `ctool hsm capacity`.
#[derive(Debug, Clone, Args)]
pub struct CapacityOptions {
    /// Archive id to check
    #[arg(short = 'A', long, value_name = "ID")]
    pub archive: u32,
    /// Maximum number of queued and running archive requests together
    #[arg(long, value_name = "N", default_value_t = 10_000)]
    pub most: u64,
    /// Also limit the queued and running requests to the number that completes within this time at the
    /// current rate, such as 30m or 2h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub within: Option<Duration>,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool hsm top`.
#[derive(Debug, Clone, Args)]
pub struct TopOptions {
    /// Print once, even on a terminal
    #[arg(long)]
    pub once: bool,
    /// Refresh interval on a terminal, such as 2s or 1m
    #[arg(short, long, value_name = "TIME", value_parser = duration, default_value = "2s")]
    pub interval: Duration,
    /// Maximum number of tags, and of owners (the users, groups, projects or jobs of `fair_share`)
    #[arg(long, value_name = "N", default_value_t = 10)]
    pub tags: usize,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool hsm events`.
#[derive(Debug, Clone, Args)]
pub struct EventsOptions {
    /// Show only events of requests for this file
    #[arg(value_name = "FID|PATH")]
    pub file: Option<String>,
    /// Show only these kinds of event (comma-separated)
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = ["request", "mover", "alert"])]
    pub kind: Vec<String>,
    /// Show only events of this mover and its requests
    #[arg(long, value_name = "MOVER")]
    pub mover: Option<String>,
    /// Show only requests that did not succeed
    #[arg(long)]
    pub failed: bool,
    /// Exit after N events
    #[arg(short = 'n', long, value_name = "N")]
    pub count: Option<std::num::NonZeroU64>,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Filters that select requests. A request must match all of them.
#[derive(Debug, Clone, Default, Args)]
pub struct RequestFilters {
    /// Requests for these files: FIDs, or paths in a mounted file system
    #[arg(value_name = "FID|PATH", help_heading = REQUESTS)]
    pub files: Vec<String>,
    /// Requests with this hint in their data: `tag=a`, or `tag=` for any value
    #[arg(long, value_name = "HINT", help_heading = REQUESTS)]
    pub hint: Option<String>,
    /// Requests for files of this user (name or uid); the daemon must look up file owners
    #[arg(long, value_name = "USER", help_heading = REQUESTS)]
    pub user: Option<String>,
    /// Requests that are running on this mover, are reserved for it, or last failed on it
    #[arg(long, value_name = "MOVER", help_heading = REQUESTS)]
    pub mover: Option<String>,
    /// Requests with this archive id
    #[arg(short = 'A', long, value_name = "ID", help_heading = REQUESTS)]
    pub archive: Option<u32>,
    /// Requests with this action
    #[arg(long, value_name = "ACTION", value_parser = ACTIONS, ignore_case = true, help_heading = REQUESTS)]
    pub action: Option<String>,
    /// The request with this MDT cookie
    #[arg(long, value_name = "COOKIE", help_heading = REQUESTS)]
    pub cookie: Option<String>,
}

/// Options of `ctool request list`.
#[derive(Debug, Clone, Args)]
pub struct RequestsOptions {
    #[command(flatten)]
    pub which: RequestFilters,
    /// Show only requests in this state
    #[arg(long, value_name = "STATE", value_parser = coordinatool_hsm_api::STATES)]
    pub state: Option<String>,
    /// Show at most N requests
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<u64>,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

/// Options of `ctool request cancel`.
#[derive(Debug, Clone, Args)]
pub struct CancelOptions {
    #[command(flatten)]
    pub which: RequestFilters,
    /// Cancel only queued requests
    #[arg(long, conflicts_with = "running")]
    pub waiting: bool,
    /// Cancel only running requests
    #[arg(long)]
    pub running: bool,
    /// Select all requests
    #[arg(long)]
    pub all: bool,
    /// Show the selected requests without cancelling them
    #[arg(long, conflicts_with_all = ["yes", "wait"])]
    pub dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub yes: bool,
    /// Wait until no matching request is left; running requests must first be stopped by their movers
    #[arg(long)]
    pub wait: bool,
    /// Number of selected requests to show
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    pub examples: usize,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool mover drain`.
#[derive(Debug, Clone, Args)]
pub struct DrainOptions {
    #[command(flatten)]
    pub mover: MoverOptions,
    /// Wait until the mover has completed its running requests
    #[arg(long)]
    pub wait: bool,
    /// With --wait, succeed even if no mover with this id is connected, instead of exiting with 3
    #[arg(long)]
    pub allow_absent: bool,
}

/// The arguments of a command that acts on one mover.
#[derive(Debug, Clone, Args)]
pub struct MoverOptions {
    /// Id of the mover
    #[arg(value_name = "MOVER")]
    pub mover: String,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool hsm resume`.
#[derive(Debug, Clone, Copy, Args)]
pub struct ResumeOptions {
    /// Id of the paused archive
    #[arg(value_name = "ARCHIVE")]
    pub archive_id: u32,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool mover limit`.
#[derive(Debug, Clone, Args)]
pub struct LimitOptions {
    #[command(flatten)]
    pub mover: MoverOptions,
    /// Maximum number of concurrent requests, or `off` to remove the limit
    #[arg(value_name = "N|off", value_parser = parse_limit)]
    pub most: Limit,
}

/// The maximum number of concurrent requests on a mover. `None` means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit(pub Option<u32>);

#[derive(Debug, thiserror::Error)]
#[error("{0:?} is neither a number nor `off`")]
struct InvalidLimit(String);

fn parse_limit(text: &str) -> Result<Limit, InvalidLimit> {
    if text == "off" {
        return Ok(Limit(None));
    }
    text.parse().map(|limit| Limit(Some(limit))).map_err(|_| InvalidLimit(text.to_owned()))
}

/// The arguments of a command that acts on failed requests.
#[derive(Debug, Clone, Args)]
pub struct FailedRequestsOptions {
    #[command(flatten)]
    pub which: RequestFilters,
    /// Select all failed requests
    #[arg(long)]
    pub all: bool,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool request retry`.
#[derive(Debug, Clone, Args)]
pub struct RetryOptions {
    #[command(flatten)]
    pub letters: FailedRequestsOptions,
    /// Wait until each request has succeeded, has failed again (after any automatic retries) or was rejected
    /// by the MDT
    #[arg(long)]
    pub wait: bool,
}

/// Options of `ctool hsm reconcile`.
#[derive(Debug, Clone, Args)]
pub struct ReconcileOptions {
    /// Output of `lctl get_param mdt.*.hsm.actions` or `active_requests`; `-` is standard input. If that is a
    /// terminal or empty, the daemon reads the listing from its `observers` or `reconcile_command`
    #[arg(value_name = "FILE", default_value = "-")]
    pub file: PathBuf,
    /// The listing is complete and covers all MDTs, so a request that it lacks counts as missing
    #[arg(long)]
    pub all_mdts: bool,
    /// Which listed requests the daemon adds to its queue if it does not have them: `own` for those
    /// dispatched to this daemon's Lustre client or to a copytool that is gone, `all` (use it if there is no
    /// other copytool), or `none` [default: the daemon's reconcile_adopt]
    #[arg(long, value_name = "SCOPE", value_parser = ["own", "all", "none"])]
    pub adopt: Option<String>,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool hsm switchover`.
#[derive(Debug, Clone, Args)]
pub struct SwitchoverOptions {
    /// The standby that becomes active, as `ctool hsm status` names it [default: any healthy standby]
    #[arg(long, value_name = "NAME")]
    pub to: Option<String>,
    #[command(flatten)]
    pub plain: JsonOption,
}
