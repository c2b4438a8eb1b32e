//! Passwords that an imported file holds: never in the configuration, which others may read, but in files of their own.

use std::collections::BTreeMap;
use std::fs::{DirBuilder, OpenOptions};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::report::Report;

/// Whether a value only stands for a secret: crmsh masks passwords with asterisks, and `cibsecret` leaves `lrm://` in the CIB.
pub(super) fn is_hidden(value: &str) -> bool {
    ["******", "lrm://"].contains(&value)
}

/// Where they are expected unless something else is said.
const DIRECTORY: &str = "/etc/coordinatool/secrets";

/// Secrets by the names of their files.
pub struct Secrets {
    directory: PathBuf,
    write: bool,
    files: BTreeMap<String, String>,
}

impl Secrets {
    /// They are written into `directory`, if there is one.
    pub fn new(directory: Option<&Path>) -> Self {
        let write = directory.is_some();
        Self {
            directory: directory.unwrap_or(Path::new(DIRECTORY)).to_owned(),
            write,
            files: BTreeMap::new(),
        }
    }

    /// Keeps a secret, and says in which file it will be.
    pub fn keep(&mut self, name: &str, value: &str) -> String {
        let plain = |c: char| if c.is_ascii_alphanumeric() || "-_.".contains(c) { c } else { '-' };
        let mut name: String = name.trim_start_matches('.').chars().map(plain).collect();
        while self.files.get(&name).is_some_and(|known| known != value) {
            name.push('-');
        }
        let path = self.directory.join(&name).display().to_string();
        self.files.insert(name, value.to_owned());
        path
    }

    /// Writes them, or says which files are to be written.
    ///
    /// # Errors
    /// Fails if a file is there already, or cannot be written.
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
        let wrong = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        made.map_err(|error| wrong(&self.directory, error))?;
        for (name, value) in self.files.iter().filter(|(_, value)| !is_hidden(value)) {
            let path = path(name);
            let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
            let written = file.and_then(|mut file| writeln!(file, "{value}"));
            written.map_err(|error| wrong(&path, error))?;
        }
        Ok(())
    }
}
