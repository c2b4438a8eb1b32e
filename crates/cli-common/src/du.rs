//! The options of `ctool du` that choose the report, as opposed to the files.

use clap::{Args, ValueEnum, value_parser};
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DuReportOptions {
    /// Group the files by KEY, and print one row for each group
    #[arg(long, value_name = "KEY", default_value = "directory")]
    pub by: Grouping,
    /// Print only the total
    #[arg(short, long, conflicts_with_all = ["by", "largest", "history", "csv"])]
    // An older engine rejects the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub summarize: bool,
    /// List this many of the largest files, up to 10000
    #[arg(long, value_name = "NUMBER", value_parser = value_parser!(u16).range(1..=10_000))]
    #[arg(conflicts_with = "by")]
    pub largest: Option<u16>,
    /// Print the daily usage of the last year: in total, or by user, group or project
    #[arg(long, conflicts_with_all = ["path", "condition", "deleted", "purge", "largest", "fresh"])]
    pub history: bool,
    /// Print the history of only this user, group or project
    #[arg(long, value_name = "NAME", requires = "history")]
    pub only: Option<String>,
    /// Read the whole index, even if the totals from the engine's last survey of the index would be enough. This is
    /// the default with --json and --csv
    #[arg(long)]
    pub fresh: bool,
    /// With --json or --csv, use the engine's last survey where a table would
    #[arg(long, conflicts_with_all = ["fresh", "history"])]
    // The survey never answers an ordinary user, so the engine need not get this option.
    #[serde(skip)]
    pub survey: bool,
    /// Print comma-separated values, with sizes in bytes
    #[arg(long, conflicts_with = "json")]
    pub csv: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Grouping {
    Directory,
    User,
    Group,
    Project,
    State,
    Age,
    Size,
}
