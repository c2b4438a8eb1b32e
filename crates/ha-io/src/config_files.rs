//! Reads the directory `ha.d` next to the HA configuration file. It has one `NAME.yaml` per file system.

use std::io;
use std::path::{Path, PathBuf};

use coordinatool_ha_model::config;
use coordinatool_ha_model::config::{File, Loaded, Problem};
use coordinatool_system::files::read_whole;

/// Maximum number of files in `ha.d`.
const MAX_FILES: usize = 256;
/// Maximum size of one file. This is enough for about 20,000 targets.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// Returns the `ha.d` directory of a configuration file.
pub fn directory(config: &Path) -> PathBuf {
    config.with_file_name("ha.d")
}

/// Returns the path of a file system's file in `ha.d`.
pub fn file_of(config: &Path, name: &str) -> PathBuf {
    directory(config).join(format!("{name}.yaml"))
}

/// Loads the configuration from `text`, the content of the file `config`, and from the files in `ha.d`.
///
/// # Errors
/// Returns all errors found in the configuration.
pub fn load(text: &str, config: &Path) -> Result<Loaded, Vec<Problem>> {
    load_with(text, config, &further(config).map_err(|problem| vec![problem])?)
}

/// Like [`load`], with the files of `ha.d` already read.
///
/// # Errors
/// Returns all errors found in the configuration.
pub fn load_with(text: &str, config: &Path, files: &[File]) -> Result<Loaded, Vec<Problem>> {
    let mut loaded = config::load_with(text, &config.display().to_string(), files)?;
    for path in list(config, "yml").unwrap_or_default() {
        let message = "this file is ignored because its name ends in .yml; rename it to NAME.yaml";
        loaded.warnings.push(Problem::of_file(&path.display().to_string(), message));
    }
    Ok(loaded)
}

/// Reads the files in `ha.d`, sorted by name. A missing directory counts as empty.
///
/// # Errors
/// Fails on the first unreadable file. Skipping it would make its targets appear to be removed from the
/// configuration.
pub fn further(config: &Path) -> Result<Vec<File>, Problem> {
    let paths = paths(config).map_err(|error| problem(&directory(config), &error))?;

    let mut files = Vec::new();
    for path in paths {
        let text = read_text(&path).map_err(|error| problem(&path, &error))?;
        files.push(File { name: path.display().to_string(), text });
    }
    Ok(files)
}

fn problem(path: &Path, error: &io::Error) -> Problem {
    Problem::of_file(&path.display().to_string(), error.to_string())
}

/// Lists the files in `ha.d`, sorted by name.
///
/// # Errors
/// Fails if the directory cannot be read, or has too many files.
pub fn paths(config: &Path) -> io::Result<Vec<PathBuf>> {
    list(config, "yaml")
}

/// Lists the visible files with the given extension. This skips the leftovers of editors and package
/// managers, which have another suffix (`~`, `.swp`, `.rpmsave`) or are hidden (`.#NAME.yaml`).
fn list(config: &Path, suffix: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(directory(config)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut paths = Vec::new();
    for entry in entries {
        let entry = entry?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        let path = entry.path();
        if !is_hidden && path.extension() == Some(suffix.as_ref()) {
            paths.push(path);
        }
    }

    if paths.len() > MAX_FILES {
        return Err(io::Error::other(format!("the directory has more than {MAX_FILES} configuration files")));
    }
    paths.sort();
    Ok(paths)
}

fn read_text(path: &Path) -> io::Result<String> {
    // Opening a FIFO would block forever.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    String::from_utf8(read_whole(path, MAX_FILE_BYTES)?).map_err(|error| {
        io::Error::other(format!("invalid UTF-8 at byte {}", error.utf8_error().valid_up_to()))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editor_leftovers_are_ignored_and_unreadable_files_are_errors() {
        let dir = tempfile::tempdir().unwrap();
        let config = dir.path().join("ha.yaml");
        let hosts = "hosts: [{hostname: a}]";
        assert!(load(hosts, &config).is_ok());
        std::fs::create_dir(directory(&config)).unwrap();
        for name in ["fs.yaml", "fs.yaml~", ".#fs.yaml", "#fs.yaml#", "fs.yaml.rpmsave", "fs.yml"] {
            let text = "{name: fs, targets: [{name: MDT0000, mgs: true, hosts: a, device: /dev/a}]}";
            std::fs::write(directory(&config).join(name), text).unwrap();
        }
        let Loaded { config: loaded, warnings, .. } = load(hosts, &config).unwrap();
        assert_eq!(loaded.file_systems.len(), 1);
        assert!(warnings.len() == 1 && warnings[0].file.ends_with("fs.yml"), "{warnings:?}");
        std::os::unix::fs::symlink("gone", file_of(&config, "old")).unwrap();
        assert!(load(hosts, &config).unwrap_err()[0].file.ends_with("ha.d/old.yaml"));
    }
}
