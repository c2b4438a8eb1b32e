//! The directory `ha.d` beside the configuration of high availability: a file `NAME.yaml` for each file system.

use std::io;
use std::path::{Path, PathBuf};

use coordinatool_ha_model::config;
use coordinatool_ha_model::config::{File, Loaded, Problem};
use coordinatool_system::files::read_whole;

/// The most files that are read.
const MAX_FILES: usize = 256;
/// The longest of them, in bytes: some 20,000 targets.
const MAX_TEXT: u64 = 4 << 20;

/// The directory that belongs to a configuration file.
pub fn directory(config: &Path) -> PathBuf {
    config.with_file_name("ha.d")
}

/// The file of a file system.
pub fn file_of(config: &Path, name: &str) -> PathBuf {
    directory(config).join(format!("{name}.yaml"))
}

/// Reads the configuration whose file `config` holds `text`, with its directory.
///
/// # Errors
/// Everything that is wrong.
pub fn load(text: &str, config: &Path) -> Result<Loaded, Vec<Problem>> {
    let files = further(config).map_err(|problem| vec![problem])?;
    let mut loaded = config::load_with(text, &config.display().to_string(), &files)?;
    for path in list(config, "yml").unwrap_or_default() {
        let message = "this file is passed over: only NAME.yaml is read";
        loaded.warnings.push(Problem::of_file(&path.display().to_string(), message));
    }
    Ok(loaded)
}

/// The files of the directory, by their names. It need not be there.
///
/// # Errors
/// The first that cannot be read: without it, its targets would look as if they had been taken out.
pub fn further(config: &Path) -> Result<Vec<File>, Problem> {
    let problem =
        |path: &Path, error: io::Error| Problem::of_file(&path.display().to_string(), error.to_string());
    let paths = list(config, "yaml").map_err(|error| problem(&directory(config), error))?;
    let file = |path: &PathBuf| {
        Ok(File { name: path.display().to_string(), text: text(path).map_err(|error| problem(path, error))? })
    };
    paths.iter().map(file).collect()
}

/// Editors and package managers change the ending of what they leave (`~`, `.swp`, `.rpmsave`), or hide it (`.#NAME.yaml`).
fn list(config: &Path, ending: &str) -> io::Result<Vec<PathBuf>> {
    let entries = match std::fs::read_dir(directory(config)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut paths = Vec::new();
    for entry in entries {
        let entry = entry?;
        let is_hidden = entry.file_name().as_encoded_bytes().starts_with(b".");
        paths.extend(
            Some(entry.path()).filter(|path| !is_hidden && path.extension() == Some(ending.as_ref())),
        );
    }
    if paths.len() > MAX_FILES {
        return Err(io::Error::other(format!("more than {MAX_FILES} files")));
    }
    paths.sort();
    Ok(paths)
}

fn text(path: &Path) -> io::Result<String> {
    // Opening a pipe would wait for ever.
    if !std::fs::metadata(path)?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    String::from_utf8(read_whole(path, MAX_TEXT)?)
        .map_err(|error| io::Error::other(format!("not UTF-8 at byte {}", error.utf8_error().valid_up_to())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leftovers_are_passed_over_and_what_cannot_be_read_is_not() {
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
