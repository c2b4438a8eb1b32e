//! Which files belong together.

use std::io;
use std::time::Duration;

use coordinatool_hsm_core::restore_ahead::MAX_FILES;
use coordinatool_lustre::mount::Mount;
use lustreapi_sys::Fid;

use super::hint_index::HintIndex;
use super::settings::Grouping;
use crate::locator::command;

/// How long a site's program may take.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Who knows the sets.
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

    /// A file is archived with this value of the hint.
    pub(super) fn archived(&self, file: Fid, value: &[u8]) -> io::Result<()> {
        if let Self::Hints(index) = self { index.add(file, value) } else { Ok(()) }
    }

    /// The name of a file's set, if it is in one.
    pub(super) fn set_of(&self, mount: &Mount, file: Fid) -> io::Result<Option<String>> {
        match self {
            Self::Directories => Ok(Some(mount.place_of(file).map_err(about(file))?.0)),
            Self::Hints(index) => index.set_of(file),
            Self::Program(argv) => Ok(ask(argv, "set", &file.to_string())?.into_iter().next()),
        }
    }

    /// The files of a set that has this one.
    pub(super) fn files(&self, mount: &Mount, set: &str, file: Fid) -> io::Result<Vec<Fid>> {
        match self {
            Self::Directories => mount.files_beside(file, MAX_FILES).map_err(about(file)),
            Self::Hints(index) => index.files(set),
            Self::Program(argv) => {
                let wrong =
                    |line| io::Error::other(format!("{} files {set:?}: {line:?} is no FID", argv.join(" ")));
                ask(argv, "files", set)?
                    .into_iter()
                    .map(|line| line.parse().map_err(|_| wrong(line)))
                    .collect()
            }
        }
    }
}

fn about(file: Fid) -> impl Fn(io::Error) -> io::Error {
    move |error| io::Error::other(format!("the directory of {file}: {error}"))
}

/// The lines that a program prints.
fn ask(argv: &[String], question: &str, of: &str) -> io::Result<Vec<String>> {
    let argv = [argv, &[question.to_owned(), of.to_owned()]].concat();
    let failed = |why: String| io::Error::other(format!("{argv:?}: {why}"));
    match command::run(&argv, String::new(), TIMEOUT) {
        Ok((text, Some(0))) => {
            Ok(text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned).collect())
        }
        Ok(_) => Err(failed("it failed".to_owned())),
        Err(error) => Err(failed(error.to_string())),
    }
}
