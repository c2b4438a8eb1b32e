//! Moves imported passwords into separate files, because other users may be able to read the configuration.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::report::Report;

/// Returns whether a value is a placeholder for a secret: crmsh masks passwords with asterisks, and
/// `cibsecret` leaves `lrm://` in the CIB.
pub(super) fn is_hidden(value: &str) -> bool {
    ["******", "lrm://"].contains(&value)
}

/// The directory that the configuration refers to if `--secrets` is not given.
const DEFAULT_DIRECTORY: &str = "/etc/coordinatool/secrets";

#[derive(Debug, thiserror::Error)]
#[error("cannot store secrets in {}: {source}", path.display())]
pub(crate) struct WriteError {
    path: PathBuf,
    source: io::Error,
}

/// The secrets of the input, by the name of the file that will hold each one.
pub(crate) struct Secrets {
    directory: PathBuf,
    writes_files: bool,
    files: BTreeMap<String, String>,
}

impl Secrets {
    /// Creates an empty collection. Secret files are written only if `directory` is given.
    pub(crate) fn new(directory: Option<&Path>) -> Self {
        Self {
            directory: directory.unwrap_or(Path::new(DEFAULT_DIRECTORY)).to_owned(),
            writes_files: directory.is_some(),
            files: BTreeMap::new(),
        }
    }

    /// Adds a secret and returns the path of the file that will hold it.
    pub(crate) fn add(&mut self, name: &str, value: &str) -> String {
        // The name comes from the input, and must not lead out of the directory.
        let mut name = name
            .trim_start_matches('.')
            .replace(|c: char| !c.is_ascii_alphanumeric() && !"-_.".contains(c), "-");

        // Two secrets can have the same file name after the characters were replaced. Make the name unique.
        while self.files.get(&name).is_some_and(|known| known != value) {
            name.push('-');
        }

        let path = self.directory.join(&name).display().to_string();
        self.files.insert(name, value.to_owned());
        path
    }

    /// Writes the secret files, and reports those that the user must write by hand.
    ///
    /// # Errors
    /// Fails if a file already exists or cannot be written.
    pub(crate) fn write(&self, report: &mut Report) -> Result<(), WriteError> {
        self.report_manual_steps(report);
        if !self.writes_files {
            return Ok(());
        }

        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        created.map_err(|source| WriteError { path: self.directory.clone(), source })?;

        // An existing file is never overwritten: it may hold a secret that is in use.
        for (name, value) in self.files.iter().filter(|(_, value)| !is_hidden(value)) {
            let path = self.directory.join(name);
            let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
            file.and_then(|mut file| writeln!(file, "{value}"))
                .map_err(|source| WriteError { path, source })?;
        }
        Ok(())
    }

    fn report_manual_steps(&self, report: &mut Report) {
        for (name, value) in &self.files {
            let task = format!("write the secret into {} (mode 0600)", self.directory.join(name).display());
            match (is_hidden(value), self.writes_files) {
                (true, true) => {
                    report.error(format!("left out: the input hides the value of {name}; {task}"))
                }
                (true, false) => report.warn(format!("{task}; the input hides its value")),
                (false, false) => report.warn(format!("{task}, or use --secrets DIR")),
                (false, true) => {}
            }
        }
    }
}
