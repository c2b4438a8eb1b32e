//! The verbs of `ctool file`, and their arguments.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use coordinatool_cli_common::console::examples;
use coordinatool_cli_common::prompt::yes_option;
use coordinatool_cli_common::text::duration;
use lustreapi_sys::Fid;

use super::common::JsonOption;
use super::hsm::{ExplainOptions, MoverOptions};

/// The help heading of the options that select files.
const FILES: &str = "File selection";

/// The verbs of `ctool file`.
#[derive(Debug, Subcommand)]
pub enum FileCommand {
    /// Show which files are offline (released), and their total size
    ///
    /// The command prints the HSM state and the size of each file, and a summary. A directory stands for its
    /// files, and the default is the working directory. No file is restored.
    #[command(after_help = examples(&[
        ("List the offline files of a tree", "ctool file list --recursive --offline run7"),
    ]))]
    List(ListOptions),

    /// Copy files to the archive
    ///
    /// A file whose copy is flagged as lost is marked dirty and archived again. --force archives every
    /// archived file again. Use it, for example, for a file that cannot be released after
    /// `lfs mirror extend`.
    #[command(after_help = examples(&[
        ("Archive a directory and wait for the result", "ctool file archive --recursive --wait run7"),
        (
            "Archive old files with a tag",
            "find . -type f -mtime +90 -print0 | ctool file archive --data tag=old -",
        ),
    ]))]
    Archive(ArchiveOptions),

    /// Copy released files back from the archive
    ///
    /// Without --data, the request has the data `ahead=0`, so that it does not trigger `restore_ahead`. If
    /// the command waits, it reports a file as failed if its size after the restore differs from its size
    /// before.
    #[command(after_help = examples(&[
        (
            "Stage a job's input, and give up after two hours",
            "ctool file restore --from-file input.txt --timeout 2h",
        ),
        ("Show how much data would be restored", "ctool file restore --from-file input.txt --dry-run"),
    ]))]
    Restore(RestoreOptions),

    /// Cancel the restores of files
    ///
    /// A program that is waiting to read such a file gets an error. Ordinary users can cancel only the
    /// restores of their own files. The exit code is 3 if the HSM daemon has no restore for any of the files.
    Cancel(CancelRestoreOptions),

    /// Free the space of archived files in Lustre
    ///
    /// The files stay visible, and Lustre restores one when it is read. Releasing takes effect immediately.
    Release(ReleaseOptions),

    /// Delete the archive's copy of files whose data is in Lustre
    #[command(arg = yes_option())]
    Remove(SubmitOptions),

    /// Wait for requests that were submitted earlier
    Wait(WaitOptions),

    /// Show why a file's requests are waiting, and how its earlier requests ended
    ///
    /// For each request, the command shows its state, what blocks it, its position in the queue, and the
    /// errors of earlier attempts. If the daemon has no request for the file, it queries the file's MDT.
    /// Ordinary users need permission to read or write the file, and must give its path.
    Explain(ExplainFileOptions),
}

/// Options of `ctool file explain`.
#[derive(Debug, Clone, Args)]
pub struct ExplainFileOptions {
    /// FIDs, such as `[0x200000401:0x1:0x0]`, or paths in a mounted file system
    #[arg(required = true, value_name = "FID|PATH")]
    pub files: Vec<PathBuf>,
    /// Show only the request with this cookie
    #[arg(long, value_name = "COOKIE")]
    pub cookie: Option<String>,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// The options of the older `ctool explain` can only hold names that are UTF-8.
impl From<ExplainOptions> for ExplainFileOptions {
    fn from(ExplainOptions { files, cookie, plain }: ExplainOptions) -> Self {
        Self { files: files.into_iter().map(PathBuf::from).collect(), cookie, plain }
    }
}

/// An HSM action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FileAction {
    /// The archive has an up-to-date copy
    Archive,
    /// The data is in Lustre
    Restore,
    /// The data is only in the archive
    #[value(skip)]
    Release,
    /// The archive has no copy
    Remove,
}

/// The files to act on.
#[derive(Debug, Clone, Default, Args)]
pub struct FileSelection {
    /// Paths or FIDs; `-` reads a list from standard input
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Read the files from a list: one path or FID per line, or the output of `lfs hsm_state` or
    /// `rbh-report`; `-` is standard input
    #[arg(long, value_name = "LIST", help_heading = FILES)]
    pub from_file: Vec<PathBuf>,
    /// Names in lists end with NUL, as from `find -print0`; detected automatically if a list contains a NUL
    #[arg(short = '0', long, help_heading = FILES)]
    pub null: bool,
    /// Include all files below directories, whether named here or in a list
    #[arg(short, long, help_heading = FILES)]
    pub recursive: bool,
}

/// The options that control a wait.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct WaitTimes {
    /// Stop waiting after this time, such as 90s, 30m or 2h, and exit with 124; the requests continue
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// Interval between progress lines if standard error is not a terminal
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1m")]
    pub interval: Duration,
}

/// Options of `ctool file restore` and `ctool file remove`.
#[derive(Debug, Clone, Args)]
pub struct SubmitOptions {
    #[command(flatten)]
    pub which: FileSelection,
    /// Wait until all requests have completed; implied by --timeout
    #[arg(short, long)]
    pub wait: bool,
    #[command(flatten)]
    pub patience: WaitTimes,
    /// Data to pass to the copytool, such as `tag=a` (like `lfs hsm_archive --data`)
    #[arg(short = 'D', long, value_name = "DATA", default_value = "", hide_default_value = true)]
    pub data: String,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool file list`.
#[derive(Debug, Clone, Args)]
pub struct ListOptions {
    #[command(flatten)]
    pub selection: FileSelection,
    /// List only the files whose data is not in Lustre
    #[arg(long)]
    pub offline: bool,
    /// Print only the summary
    #[arg(short, long, conflicts_with = "offline")]
    pub summary: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
}

/// Options of `ctool file restore`.
#[derive(Debug, Clone, Args)]
pub struct RestoreOptions {
    #[command(flatten)]
    pub submit: SubmitOptions,
    /// Print how many files and bytes would be restored from each archive, and request nothing
    #[arg(long)]
    pub dry_run: bool,
}

/// Options of `ctool file cancel`.
#[derive(Debug, Clone, Args)]
pub struct CancelRestoreOptions {
    #[command(flatten)]
    pub selection: FileSelection,
    #[command(flatten)]
    pub output: JsonOption,
}

/// Options of `ctool file archive`.
#[derive(Debug, Clone, Args)]
pub struct ArchiveOptions {
    #[command(flatten)]
    pub ask: SubmitOptions,
    /// Archive id [default: the id of the file's existing copy, or the MDT's default]
    #[arg(short = 'A', long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
    pub archive: u32,
    /// Make a new copy even if Lustre considers the existing one up to date
    #[arg(long)]
    pub force: bool,
}

/// Options of `ctool file wait`.
#[derive(Debug, Clone, Args)]
pub struct WaitOptions {
    #[command(flatten)]
    pub which: FileSelection,
    /// Action to wait for
    #[arg(long = "for", value_name = "ACTION", default_value = "restore")]
    pub aim: FileAction,
    #[command(flatten)]
    pub patience: WaitTimes,
    #[command(flatten)]
    pub plain: JsonOption,
}

/// Options of `ctool file release`, and of the older `release`, which also accepts a mover.
#[derive(Debug, Clone, Args)]
pub struct ReleaseOptions {
    #[command(flatten)]
    pub which: FileSelection,
    #[command(flatten)]
    pub plain: JsonOption,
}

impl ReleaseOptions {
    /// Returns the mover that the older `release` command refers to, if any. That is the case for a single
    /// argument that has no slash and is neither a FID nor a Lustre file in the working directory.
    pub fn mover(&self) -> Option<MoverOptions> {
        let FileSelection { files, from_file, recursive, .. } = &self.which;
        let [name] = files.as_slice() else { return None };
        let mover = name.to_str().filter(|name| !name.contains('/') && *name != "-")?;
        if mover.parse::<Fid>().is_ok() {
            return None;
        }
        if !from_file.is_empty()
            || *recursive
            || coordinatool_lustre::file::read_hsm_file(Path::new(mover)).is_ok()
        {
            return None;
        }
        Some(MoverOptions { mover: mover.to_owned(), plain: self.plain })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_release_takes_a_plain_word_for_a_mover() {
        let release = |files: &[&str]| {
            let which = FileSelection {
                files: files.iter().map(PathBuf::from).collect(),
                ..FileSelection::default()
            };
            ReleaseOptions { which, plain: JsonOption::default() }.mover().map(|options| options.mover)
        };
        assert_eq!(release(&["mover1"]), Some("mover1".to_owned()));
        // The file exists, but is not on Lustre.
        assert_eq!(release(&["Cargo.toml"]), Some("Cargo.toml".to_owned()));
        for files in [&["./mover1"][..], &["/a"], &["a", "b"], &["-"], &["[0x200000401:0x1:0x0]"], &[]] {
            assert_eq!(release(files), None, "{files:?}");
        }
    }
}
