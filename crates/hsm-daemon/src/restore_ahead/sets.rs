//! Determines the sets of related files that are restored together.

use std::io;
use std::time::Duration;

use coordinatool_hsm_core::restore_ahead::MAX_FILES;
use coordinatool_lustre::mount::Mount;
use lustreapi_sys::Fid;

use super::hint_index::HintIndex;
use super::settings::Grouping;
use crate::locator::command;

/// Timeout of the site's grouping program.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The source of set membership.
pub(super) enum Sets {
    Directories,
    Hints(HintIndex),
    Program(Vec<String>),
}

impl Sets {
    pub(super) fn open(grouping: &Grouping, fsname: &str) -> io::Result<Self> {
        Ok(match grouping {
            Grouping::Directory => Self::Directories,
            Grouping::Hint { index, .. } => Self::Hints(HintIndex::open(index, fsname)?),
            Grouping::Command(argv) => Self::Program(argv.clone()),
        })
    }

    /// Records that a file is archived with this hint value.
    pub(super) fn archived(&self, file: Fid, value: &[u8]) -> io::Result<()> {
        if let Self::Hints(index) = self { index.add(file, value) } else { Ok(()) }
    }

    /// Returns the name of the file's set, if it has one.
    pub(super) fn set_of(&self, mount: &Mount, file: Fid) -> io::Result<Option<String>> {
        match self {
            Self::Directories => Ok(Some(mount.place_of(file).map_err(directory_error(file))?.0)),
            Self::Hints(index) => index.set_of(file),
            Self::Program(argv) => Ok(run_program(argv, "set", &file.to_string())?.into_iter().next()),
        }
    }

    /// Returns the files of `set`, which contains `file`.
    pub(super) fn files(&self, mount: &Mount, set: &str, file: Fid) -> io::Result<Vec<Fid>> {
        match self {
            Self::Directories => mount.files_beside(file, MAX_FILES).map_err(directory_error(file)),
            Self::Hints(index) => index.files(set),
            Self::Program(argv) => {
                let wrong = |line| {
                    io::Error::other(format!(
                        "invalid output from {} files {set:?}: {line:?} is not a FID",
                        argv.join(" ")
                    ))
                };
                run_program(argv, "files", set)?
                    .into_iter()
                    .map(|line| line.parse().map_err(|_| wrong(line)))
                    .collect()
            }
        }
    }
}

fn directory_error(file: Fid) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot read the directory of {file}: {error}"))
}

/// Runs the grouping program with two extra arguments and returns its non-empty output lines.
fn run_program(argv: &[String], question: &str, of: &str) -> io::Result<Vec<String>> {
    let argv = [argv, &[question.to_owned(), of.to_owned()]].concat();
    let failed = |why: String| io::Error::other(format!("{argv:?}: {why}"));
    match command::run(&argv, String::new(), TIMEOUT) {
        Ok((text, Some(0))) => {
            Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
        }
        Ok(_) => Err(failed("the program did not exit with status 0".to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}
