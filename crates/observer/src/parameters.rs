//! Lustre's parameters, read from their files as `lctl get_param` does.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Where parameters are; which one is where differs between versions (`cfs_get_param_paths`, libcfs/libcfs/util/param.c).
const ROOTS: [&str; 4] =
    ["proc/fs/lustre", "sys/fs/lustre", "sys/kernel/debug/lustre", "sys/kernel/debug/lnet"];
/// No file that is read whole is longer, in bytes: what is more would be no figure.
const MAX_FILE: u64 = 16 << 20;
/// Problems that are kept.
const MAX_PROBLEMS: usize = 8;

/// The parameters of this machine.
#[derive(Debug)]
pub struct Parameters {
    roots: [PathBuf; ROOTS.len()],
    problems: RefCell<BTreeSet<String>>,
}

impl Parameters {
    /// Those below a directory, `/` for this machine's.
    pub fn below(root: &Path) -> Self {
        Self { roots: ROOTS.map(|path| root.join(path)), problems: RefCell::default() }
    }

    /// The names in a directory, `obdfilter` or `mdt/testfs0-MDT0000/exports`, in order. None if it is not there.
    pub fn names(&self, directory: &str) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for root in &self.roots {
            let path = root.join(directory);
            match fs::read_dir(&path) {
                // A name that is no text is no target's.
                Ok(entries) => {
                    names.extend(entries.flatten().filter_map(|entry| entry.file_name().into_string().ok()));
                }
                Err(error) => self.complain(&path, &error),
            }
        }
        names
    }

    /// Opens a parameter, to be read bit by bit. `None` if it is not there.
    pub fn open(&self, parameter: &str) -> Option<File> {
        for root in &self.roots {
            let path = root.join(parameter);
            match File::open(&path) {
                Ok(file) => return Some(file),
                Err(error) => self.complain(&path, &error),
            }
        }
        None
    }

    /// A parameter whole. `None` if it is not there.
    pub fn text(&self, parameter: &str) -> Option<String> {
        let mut bytes = Vec::new();
        match self.open(parameter)?.take(MAX_FILE).read_to_end(&mut bytes) {
            Ok(_) => Some(String::from_utf8_lossy(&bytes).into_owned()),
            Err(error) => {
                self.complain(Path::new(parameter), &error);
                None
            }
        }
    }

    /// A parameter that is one number. A negative one, which `lnet_memused` can be for a moment, is none.
    pub fn number(&self, parameter: &str) -> Option<u64> {
        let text = self.text(parameter)?;
        Some(text.trim().parse().unwrap_or(0))
    }

    /// What could not be read though it is there, the first few.
    pub fn problems(&self) -> Vec<String> {
        self.problems.borrow().iter().cloned().collect()
    }

    /// Something else that could not be read.
    pub fn note_problem(&self, problem: String) {
        let mut problems = self.problems.borrow_mut();
        if problems.len() < MAX_PROBLEMS {
            problems.insert(problem);
        }
    }

    fn complain(&self, path: &Path, error: &io::Error) {
        // A target may go at any time: what it had is then not there, or has no device behind it.
        let gone = [errno::NOENT, errno::NOTDIR, errno::NODEV, errno::NXIO];
        if error.raw_os_error().is_some_and(|errno| gone.contains(&errno)) {
            return;
        }
        self.note_problem(format!("{}: {error}", path.display()));
    }
}

/// Error numbers of a file that is gone.
mod errno {
    use rustix::io::Errno;

    pub const NOENT: i32 = Errno::NOENT.raw_os_error();
    pub const NOTDIR: i32 = Errno::NOTDIR.raw_os_error();
    pub const NODEV: i32 = Errno::NODEV.raw_os_error();
    pub const NXIO: i32 = Errno::NXIO.raw_os_error();
}
