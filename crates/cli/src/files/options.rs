//! What `archive`, `restore`, `release`, `remove` and `wait` take.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coordinatool_cli_common::text::duration;
use lustreapi_sys::Fid;

use super::operation::Aim;
use crate::hsm::options::{MoverOptions, Plain};

/// What help calls the options by which files are chosen.
const FILES: &str = "Which files";

/// Which files.
#[derive(Debug, Clone, Default, Args)]
pub struct Files {
    /// Paths or FIDs; `-` reads a list of them from standard input
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Files of this list: one path or FID per line, or the output of `lfs hsm_state` or `rbh-report`; `-` for standard input
    #[arg(long, value_name = "LIST", help_heading = FILES)]
    pub from_file: Vec<PathBuf>,
    /// Names in lists end with a NUL (find -print0), also where a list has only one
    #[arg(short = '0', long, help_heading = FILES)]
    pub null: bool,
    /// Include all files below directories, whether named here or in a list
    #[arg(short, long, help_heading = FILES)]
    pub recursive: bool,
}

/// How long to wait.
#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Patience {
    /// End after so long, with 124, and leave the rest to go on: 90s, 30m, 2h
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub timeout: Option<Duration>,
    /// How often to say how far it is, where that is no terminal
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "1m")]
    pub interval: Duration,
}

/// `restore`, `remove`.
#[derive(Debug, Clone, Args)]
pub struct AskOptions {
    /// Which.
    #[command(flatten)]
    pub which: Files,
    /// Wait until it is done; --timeout does as well
    #[arg(short, long)]
    pub wait: bool,
    /// How long.
    #[command(flatten)]
    pub patience: Patience,
    /// For the copytool, as `lfs --data` has it: `tag=a`
    #[arg(short = 'D', long, value_name = "DATA", default_value = "", hide_default_value = true)]
    pub data: String,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `archive`.
#[derive(Debug, Clone, Args)]
pub struct ArchiveOptions {
    /// As others.
    #[command(flatten)]
    pub ask: AskOptions,
    /// To this archive [default: that of the file's copy, or the MDT's default]
    #[arg(short = 'A', long, value_name = "ID", default_value_t = 0, hide_default_value = true)]
    pub archive: u32,
    /// Make a new copy even if Lustre considers the existing one up to date
    #[arg(long)]
    pub force: bool,
}

/// `wait`.
#[derive(Debug, Clone, Args)]
pub struct WaitOptions {
    /// Which.
    #[command(flatten)]
    pub which: Files,
    /// For the end of what
    #[arg(long = "for", value_name = "ACTION", default_value = "restore")]
    pub aim: Aim,
    /// How long.
    #[command(flatten)]
    pub patience: Patience,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

/// `release`: of files, or of a mover from its quarantine.
#[derive(Debug, Clone, Args)]
pub struct ReleaseOptions {
    /// Which.
    #[command(flatten)]
    pub which: Files,
    /// How to show it.
    #[command(flatten)]
    pub plain: Plain,
}

impl ReleaseOptions {
    /// The mover that is meant: a single word without a slash that names no file of a Lustre here.
    pub fn mover(&self) -> Option<MoverOptions> {
        let Files { files, from_file, recursive, .. } = &self.which;
        let [name] = files.as_slice() else { return None };
        let mover = name.to_str().filter(|name| !name.contains('/') && *name != "-")?;
        if mover.parse::<Fid>().is_ok() {
            return None;
        }
        let is_file = || coordinatool_lustre::file::look(Path::new(mover)).is_ok();
        let is_mover = from_file.is_empty() && !recursive && !is_file();
        is_mover.then(|| MoverOptions { mover: mover.to_owned(), plain: self.plain })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_word_is_a_mover_as_ever() {
        let release = |files: &[&str]| {
            let which = Files { files: files.iter().map(PathBuf::from).collect(), ..Files::default() };
            ReleaseOptions { which, plain: Plain::default() }.mover().map(|options| options.mover)
        };
        assert_eq!(release(&["mover1"]), Some("mover1".to_owned()));
        // A file here, though not of a Lustre.
        assert_eq!(release(&["Cargo.toml"]), Some("Cargo.toml".to_owned()));
        for files in [&["./mover1"][..], &["/a"], &["a", "b"], &["-"], &["[0x200000401:0x1:0x0]"], &[]] {
            assert_eq!(release(files), None, "{files:?}");
        }
    }
}
