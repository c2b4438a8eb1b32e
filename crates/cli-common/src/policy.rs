//! The commands that `coordinatool-policy` runs. `ctool` needs their definitions for help and completion.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, value_parser};
use serde::{Deserialize, Serialize};

use crate::console::examples;
use crate::du::DuReportOptions;
use crate::remote::RemoteOptions;
use crate::text::duration;
use crate::user_command::optional_path;

#[derive(Debug, Subcommand)]
pub enum DataCommand {
    /// Check, preview and control the policy engine's rules
    ///
    /// These commands need a node with coordinatool-policy. `check`, `import`, `preview` and `explain` also
    /// work while the engine is stopped.
    #[command(subcommand, after_help = examples(&[
        ("Show how much data has no copy, and the state of each rule", "ctool policy status"),
        ("Review a release rule, then enable it", "ctool policy preview && ctool policy enable make-space"),
        ("Find out when a file will be archived", "ctool policy explain run7/mesh.h5"),
    ]))]
    Policy(PolicyCommand),

    /// Search the policy engine's index for files
    ///
    /// The command prints the matching files and directories in no particular order. The exit code is 1 if
    /// the result is incomplete. Ordinary users find only the files that they could list themselves.
    ///
    /// Instead of a condition, you can give these tests of `find` and `lfs find`: -name, -iname, -type, -size,
    /// -user, -group, -uid, -gid, -projid, -links, -pool, -ost, -atime, -mtime, -ctime, -amin, -mmin and -cmin.
    /// Combine them with `!`, -a, -o and parentheses, and end with -print, -print0 or -ls. For -atime and
    /// -amin, a write or a restore also counts as an access. Patterns match bytes, as with LC_ALL=C. With these
    /// tests, PATH defaults to the working directory.
    #[command(after_help = examples(&[
        (
            "List large files that have not been used for a month",
            "ctool find -l /mnt/lustre/proj 'size > 1GiB and last_access > 30d'",
        ),
        ("Search as with find", "ctool find run7 -name '*.h5' -mtime +30"),
        ("List the deleted files of a directory", "ctool find --deleted -l run7"),
        ("List the files that will be purged, and when", "ctool find --purge -l"),
    ]))]
    Find(FindOptions),

    /// Sum up file sizes from the policy engine's index
    ///
    /// The command counts the length and the blocks of regular files, and each hard-linked file once. With a
    /// large index, it uses the totals from the engine's last survey of the index where it can, and prints
    /// their age. The exit code is 1 if the result is incomplete.
    ///
    /// The options -s, -h, -c, -x, -d 0 and -d 1 of `du` are also accepted. With them, PATH defaults to the working
    /// directory.
    #[command(after_help = examples(&[
        ("Show the largest subdirectories", "ctool du /mnt/lustre/proj"),
        ("Show who owns old data", "ctool du --by user 'last_access > 365d'"),
        ("List the 20 largest files", "ctool du --largest 20"),
        ("Export a year of daily usage", "ctool du --history --by project --csv"),
    ]))]
    Du(DuOptions),

    /// Bring deleted files and directories back
    ///
    /// The command recreates the newest deleted version of PATH and of each path below it. Files come back as
    /// released files, with the data of their archive copies. No existing file is replaced. After an
    /// interruption, run the same command again. The exit code is 1 if a file could not be recreated, or
    /// differs from the deleted file, and 3 if no deleted file matched. Ordinary users can undelete only
    /// their own files.
    #[command(after_help = examples(&[
        ("Undo a recent `rm -r run7`", "ctool undelete --since 1h run7"),
        ("List the deleted versions of a file", "ctool undelete --list run7/mesh.h5"),
        (
            "Undelete a version under a new name",
            "ctool undelete --fid 0x200000401:0x1:0x0 --to run7/mesh.old",
        ),
    ]))]
    Undelete(UndeleteOptions),

    /// Rebuild a lost file system or OST from the archive
    ///
    /// The command recreates the tree of the archive's latest catalog in DIRECTORY. Files come back as
    /// released files, and no data is copied. The movers need an `old_destination` line for the archive in
    /// coordinatool.conf, and another `destination` for new copies. The old archive is not changed, and no
    /// existing file is replaced. After an interruption, run the same command again.
    ///
    /// The command lists each file that could not be recreated, or that differs from the lost file. The exit
    /// code is 1 if there is such a file, and 3 if nothing matched.
    #[command(after_help = examples(&[
        (
            "Rebuild a lost file system from its archive, in a new file system",
            "ctool recover --from /mnt/old-archive /mnt/lustre",
        ),
        (
            "Rehearse that for one project",
            "ctool recover --from /mnt/archive --path proj/a /mnt/lustre/rehearsal",
        ),
        ("Bring back the files that had data on OST 3", "ctool recover --ost 3 /mnt/lustre"),
    ]))]
    Recover(RecoverOptions),
}

#[derive(Debug, Subcommand)]
pub enum PolicyCommand {
    /// Show the data that has no current copy, alerts, and the state of each rule
    Status(RulesOptions),

    /// Check a policy file, and report each problem with its line
    ///
    /// The command also checks the mount, the paths and pools that the policy protects, and on an MDS the
    /// parameters of its MDTs. It tests the changelog of each other MDT with temporary files in
    /// .coordinatool-policy. With FILE, it works without Lustre. The exit code is 64 if it finds an error.
    Check(PolicyFileOptions),

    /// Show the files and bytes that each rule would act on
    ///
    /// The command applies a policy file to the index, and changes nothing.
    Preview(PreviewOptions),

    /// Show when each rule will act on a file, or why it will not
    Explain(ExplainOptions),

    /// Start a run of one rule or of all rules now
    ///
    /// The run also retries files that have failed before. The limits per run, watermarks and dry-run mode
    /// still apply.
    Run(RunOptions),

    /// Scan the whole file system to refresh the index
    Scan(ScanOptions),

    /// Stop one rule or all rules until `resume`
    ///
    /// Submitted requests continue, and the index stays current.
    Pause(RulesOptions),

    /// Continue after `pause`
    Resume(RulesOptions),

    /// End the dry-run mode of a rule that releases files or removes copies
    ///
    /// The rule returns to dry-run mode whenever its conditions change.
    Enable(RuleOptions),

    /// Return a rule to dry-run mode
    Disable(RuleOptions),

    /// Delete the files in a purge rule's quarantine now, to free their space
    ///
    /// The files cannot be undeleted afterwards. As at the end of a quarantine, used and protected files return.
    /// This includes the files of rules that no longer exist.
    EmptyQuarantine(EmptyQuarantineOptions),

    /// Convert the HSM policies of robinhood 3, and print a policy file
    ///
    /// A policy that cannot be converted completely is left out and reported. The exit code is then 1.
    Import(ImportOptions),
}

/// The verb of `ctool copy` that needs the index.
#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Compare the archives with the file system, and list missing copies and orphans
    ///
    /// An orphan is a copy that neither a file nor the record of a deleted file refers to. The command needs
    /// the index of coordinatool-policy, and changes nothing. The exit code is 1 if it finds a problem or
    /// cannot check everything.
    Audit(AuditOptions),
}

#[derive(Debug, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CommonOptions {
    /// The policy file [default: $COORDINATOOL_POLICY, /etc/coordinatool/policy.yaml]
    #[arg(long, value_name = "FILE")]
    #[serde(skip)]
    pub policy: Option<PathBuf>,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct EngineOptions {
    /// The engine's API socket [default: that of the policy file]
    #[arg(long, value_name = "PATH", conflicts_with = "policy")]
    pub socket: Option<PathBuf>,
    #[command(flatten)]
    pub common: CommonOptions,
    #[command(flatten)]
    pub remote: RemoteOptions,
}

#[derive(Debug, Args)]
pub struct PolicyFileOptions {
    /// The policy file, as with --policy
    #[arg(conflicts_with = "policy")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub common: CommonOptions,
}

#[derive(Debug, Args)]
pub struct PreviewOptions {
    /// Preview only this rule
    #[arg(long, value_name = "RULE")]
    pub rule: Option<String>,
    /// List the files of each rule's next run in order, after testing their xattrs and hard links in Lustre
    #[arg(short, long)]
    pub list: bool,
    /// The name of a rule, or a policy file as with --policy [default: all rules]
    #[arg(value_name = "RULE|FILE")]
    pub rule_or_file: Option<PathBuf>,
    #[command(flatten)]
    pub common: CommonOptions,
}

#[derive(Debug, Args)]
pub struct ExplainOptions {
    /// The path or FID of an existing or deleted file
    pub file: PathBuf,
    #[command(flatten)]
    pub common: CommonOptions,
}

#[derive(Debug, Args)]
pub struct RulesOptions {
    /// The name of a rule [default: all rules]
    pub rule: Option<String>,
    #[command(flatten)]
    pub engine: EngineOptions,
}

#[derive(Debug, Args)]
pub struct RuleOptions {
    /// The name of a rule
    pub rule: String,
    #[command(flatten)]
    pub engine: EngineOptions,
}

#[derive(Debug, Args)]
pub struct EmptyQuarantineOptions {
    #[command(flatten)]
    pub rule: RuleOptions,
    /// Do not ask for confirmation
    #[arg(short, long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct WaitOptions {
    /// Wait until the work has ended, and print the result. Ctrl-C ends only the wait
    #[arg(short, long)]
    pub wait: bool,
    /// Stop waiting after this time, and exit with 124
    #[arg(long, value_name = "DURATION", value_parser = duration, requires = "wait")]
    pub timeout: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct RunOptions {
    #[command(flatten)]
    pub waiting: WaitOptions,
    #[command(flatten)]
    pub rules: RulesOptions,
}

#[derive(Debug, Args)]
pub struct ScanOptions {
    #[command(flatten)]
    pub waiting: WaitOptions,
    #[command(flatten)]
    pub engine: EngineOptions,
}

#[derive(Debug, Args)]
pub struct ImportOptions {
    /// The configuration file of robinhood
    #[arg(value_name = "ROBINHOOD.conf")]
    pub file: PathBuf,
}

#[derive(Debug, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SearchOptions {
    /// A directory or file in Lustre [default: the whole file system]
    #[serde(with = "optional_path")]
    pub path: Option<PathBuf>,
    /// A condition as in a policy file, such as 'size > 1GiB and last_access > 30d'
    pub condition: Option<String>,
    /// Search the deleted files instead of the existing ones
    #[arg(long)]
    pub deleted: bool,
    /// Search only the files that a purge rule has announced for deletion
    #[arg(long, conflicts_with = "deleted")]
    pub purge: bool,
    #[command(flatten)]
    pub common: CommonOptions,
}

#[derive(Debug, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FindOptions {
    /// Also print the mode, owner, group, size, HSM state, and the time of the modification. With --deleted
    /// or --purge, the time is that of the deletion
    #[arg(short, long, conflicts_with = "json")]
    pub long: bool,
    /// Print the exact bytes of each path and a NUL, for `xargs -0`
    #[arg(short = '0', long, conflicts_with_all = ["json", "long"])]
    pub null: bool,
    #[command(flatten)]
    pub search: SearchOptions,
}

#[derive(Debug, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DuOptions {
    #[command(flatten)]
    pub report: DuReportOptions,
    #[command(flatten)]
    pub search: SearchOptions,
}

#[derive(Debug, Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct UndeleteOptions {
    /// The former path of a file or directory, or the present path of a directory from which files were deleted
    #[arg(required_unless_present = "fid")]
    #[serde(with = "optional_path")]
    pub path: Option<PathBuf>,
    /// Select this one deleted file instead of PATH
    #[arg(long, value_name = "FID", conflicts_with_all = ["path", "since"])]
    pub fid: Option<String>,
    /// Select only files that were deleted within this time, such as 30m or 2d
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    pub since: Option<Duration>,
    /// Select only files that are in the quarantine of a purge rule
    #[arg(long, conflicts_with = "fid")]
    // An older engine rejects the field.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub purged: bool,
    /// Recreate the file or directory under this path. Its parent directory must exist
    #[arg(long, value_name = "PATH")]
    #[serde(with = "optional_path")]
    pub to: Option<PathBuf>,
    /// List all deleted versions with their FIDs, and change nothing
    #[arg(short, long, conflicts_with_all = ["to", "dry_run"])]
    pub list: bool,
    /// Print the files that would come back, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Accept a copy whose length differs from the file's
    #[arg(long)]
    pub ignore_length: bool,
    /// Do not wait until the engine has recorded the latest deletions
    #[arg(long)]
    pub no_wait: bool,
    #[command(flatten)]
    pub common: CommonOptions,
}

#[derive(Debug, Args)]
pub struct RecoverOptions {
    /// The directory in Lustre that stands for the root of the lost file system. With --ost, the directory to
    /// search
    pub directory: PathBuf,
    /// A destination of the lost file system: a directory or an s3:// URL
    #[arg(long, value_name = "LOCATION", required_unless_present = "ost")]
    pub from: Option<String>,
    /// Recover only this file or directory. The path is relative to the root of the lost file system
    #[arg(long, value_name = "PATH")]
    pub path: Option<PathBuf>,
    /// Use this catalog instead of the latest one, and prefer the copies that it lists, even if newer copies
    /// exist
    #[arg(long, value_name = "CATALOG")]
    pub catalog: Option<String>,
    /// List the catalogs, and change nothing
    #[arg(short, long, conflicts_with_all = ["path", "catalog", "without_catalog", "own_copies", "dry_run"])]
    pub list: bool,
    /// Ignore the catalogs, and use only the paths and attributes that are stored with the copies
    #[arg(long, conflicts_with = "catalog")]
    pub without_catalog: bool,
    /// When recovering from this file system's own archive, give each recovered file a separate archive copy,
    /// so that the file can be kept permanently
    #[arg(long)]
    pub own_copies: bool,
    /// Replace the files that had data on this lost OST, if they have a current copy (repeatable)
    #[arg(long, value_name = "INDEX")]
    #[arg(conflicts_with_all = ["from", "path", "catalog", "list", "without_catalog", "own_copies"])]
    pub ost: Vec<u32>,
    /// Report what would be recovered, and change nothing
    #[arg(long)]
    pub dry_run: bool,
    /// The number of files that are created at the same time
    #[arg(long, value_name = "NUMBER", default_value_t = 32)]
    #[arg(value_parser = value_parser!(u16).range(1..=1024))]
    pub threads: u16,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
pub struct AuditOptions {
    /// Audit only this archive id (repeatable)
    #[arg(long, value_name = "ID", value_parser = value_parser!(u32).range(1..))]
    pub archive: Vec<u32>,
    #[command(flatten)]
    pub common: CommonOptions,
}
