//! Moves imported passwords into separate files, because other users may be able to read the configuration.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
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

/// The secrets of the input, by the name of the file that will hold each one.
pub struct Secrets {
    directory: PathBuf,
    write: bool,
    files: BTreeMap<String, String>,
}

impl Secrets {
    /// Creates an empty collection. Secret files are written only if `directory` is given.
    pub fn new(directory: Option<&Path>) -> Self {
        let write = directory.is_some();
        Self {
            directory: directory.unwrap_or(Path::new(DEFAULT_DIRECTORY)).to_owned(),
            write,
            files: BTreeMap::new(),
        }
    }

    /// Adds a secret and returns the path of the file that will hold it.
    pub fn add(&mut self, name: &str, value: &str) -> String {
        let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
        let mut name: String = name.trim_start_matches('.').chars().map(plain).collect();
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
    pub fn write(&self, report: &mut Report) -> Result<(), String> {
        let path = |name: &String| self.directory.join(name);
        for (name, value) in &self.files {
            let task = format!("write the secret into {} (mode 0600)", path(name).display());
            match (is_hidden(value), self.write) {
                (true, true) => {
                    report.error(format!("left out: the input hides the value of {name}; {task}"))
                }
                (true, false) => report.warn(format!("{task}; the input hides its value")),
                (false, false) => report.warn(format!("{task}, or use --secrets DIR")),
                (false, true) => {}
            }
        }
        if !self.write {
            return Ok(());
        }
        let write_error = |path: &Path, error: std::io::Error| {
            format!("cannot store secrets in {}: {error}", path.display())
        };
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        made.map_err(|error| write_error(&self.directory, error))?;
        for (name, value) in self.files.iter().filter(|(_, value)| !is_hidden(value)) {
            let path = path(name);
            let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
            let written = file.and_then(|mut file| writeln!(file, "{value}"));
            written.map_err(|error| write_error(&path, error))?;
        }
        Ok(())
    }
}
