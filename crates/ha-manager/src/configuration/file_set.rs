//! Reads and replaces the main configuration file and the files in `ha.d`.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};

use coordinatool_ha_io::config_files;
use coordinatool_ha_model::config;
use coordinatool_ha_model::config::Loaded;
use coordinatool_ha_model::config::replication::{FileId, LocalFile, ModificationTime};
use coordinatool_system::files::{read_whole, remove_if_there};

use crate::journal::with_path;

const MAX_CONFIG_BYTES: u64 = 16 << 20;

pub(super) type ModificationTimes = BTreeMap<FileId, ModificationTime>;
/// The new text of each file, or `None` to remove it.
type Writes = BTreeMap<FileId, Option<String>>;

/// The texts of all configuration files at one time.
#[derive(Debug, Clone)]
pub(crate) struct FileSet {
    path: PathBuf,
    metadata: Metadata,
    texts: BTreeMap<FileId, String>,
    modification_times: ModificationTimes,
}

impl FileSet {
    /// Reads the main file `path` and the `ha.d` directory next to it.
    pub(crate) fn read(path: &Path) -> Result<Self, Vec<String>> {
        // Take the modification times first, so that an edit during the read makes them outdated.
        let modification_times = modification_times(path);

        let (main, metadata) =
            read_main(path).map_err(|error| vec![format!("cannot read {}: {error}", path.display())])?;
        let mut texts = BTreeMap::from([(FileId::Main, main)]);
        for file in config_files::further(path).map_err(|problem| vec![problem.to_string()])? {
            texts.insert(id_in_directory(Path::new(&file.name)), file.text);
        }
        Ok(Self { path: path.to_owned(), metadata, texts, modification_times })
    }

    pub(super) fn is_from_pipe(&self) -> bool {
        self.metadata.file_type().is_fifo()
    }

    /// Returns the set with one more file, which is not written. Fails if the file exists.
    pub(super) fn with_file(&self, id: FileId, text: String) -> Result<Self, Vec<String>> {
        if self.texts.contains_key(&id) {
            return Err(vec![format!("{} already exists", self.path_of(&id).display())]);
        }
        let mut set = self.clone();
        set.texts.insert(id, text);
        Ok(set)
    }

    /// Validates the files and returns the configuration.
    pub(crate) fn load(&self) -> Result<Loaded, Vec<String>> {
        self.load_after(&Writes::new())
    }

    /// Like [`Self::load`], for the files as they would be after `writes`.
    pub(super) fn load_after(&self, writes: &Writes) -> Result<Loaded, Vec<String>> {
        let kept = self.texts.iter().filter(|(id, _)| !writes.contains_key(id));
        let written = writes.iter().filter_map(|(id, text)| Some((id, text.as_ref()?)));
        let mut texts: BTreeMap<_, _> = kept.chain(written).collect();
        let main = texts.remove(&FileId::Main).map_or("", String::as_str);

        let mut further = Vec::new();
        for (id, text) in texts {
            further.push(config::File { name: self.path_of(id).display().to_string(), text: text.clone() });
        }
        further.sort_by(|one, other| one.name.cmp(&other.name));

        let mut loaded = config_files::load_with(main, &self.path, &further)
            .map_err(|problems| problems.iter().map(ToString::to_string).collect::<Vec<_>>())?;
        loaded.warnings.extend(config::check_mode(&loaded, self.metadata.permissions().mode()));
        Ok(loaded)
    }

    /// Parses each file, without validating the configuration.
    pub(super) fn parse(&self) -> Result<BTreeMap<FileId, LocalFile>, Vec<String>> {
        let mut files = BTreeMap::new();
        for (id, text) in &self.texts {
            let modification_time = self.modification_times.get(id).copied().unwrap_or(ModificationTime(0));
            let file = LocalFile::parse(id, text.clone(), modification_time)
                .map_err(|error| vec![format!("{}: {error}", self.path_of(id).display())])?;
            files.insert(id.clone(), file);
        }
        Ok(files)
    }

    pub(super) fn path_of(&self, id: &FileId) -> PathBuf {
        match id {
            FileId::Main => self.path.clone(),
            FileId::FileSystem(name) => config_files::file_of(&self.path, name),
        }
    }

    /// Replaces, creates and removes files. The old text of a file is kept under its name plus
    /// `backup_suffix`.
    ///
    /// All new texts are on disk before the first file is replaced, so that a full disk changes nothing.
    /// Fails without replacing a file if any was edited since this set was read. Each file is replaced
    /// atomically, but the set as a whole is not.
    pub(super) fn write(&self, writes: &Writes, backup_suffix: &str) -> io::Result<()> {
        let mut prepared_writes = Vec::new();
        for (id, text) in writes {
            let path = self.path_of(id);
            let prepared = self
                .write_backup_and_temporary(id, text.as_deref(), backup_suffix)
                .map_err(|error| with_path(&path, error))?;
            prepared_writes.push(prepared);
        }

        // Check as late as possible that no edit would be overwritten.
        if modification_times(&self.path) != self.modification_times {
            return Err(io::Error::other("a configuration file was edited during the update"));
        }

        for prepared in &prepared_writes {
            let result = match &prepared.temporary_file {
                Some(temporary_file) => fs::rename(temporary_file, &prepared.path),
                // A change without a temporary file is a removal.
                None => fs::remove_file(&prepared.path),
            };
            result.map_err(|error| with_path(&prepared.path, error))?;
        }

        // A rename or removal is durable only when its directory has been synced.
        for directory in prepared_writes.iter().filter_map(|prepared| prepared.path.parent()) {
            File::open(directory)?.sync_all()?;
        }
        Ok(())
    }

    /// Saves the old text of a file, if it exists, and writes its new `text` to a temporary file next to it.
    /// Without `text`, the file is to be removed. A new file gets the owner and mode of the main file.
    fn write_backup_and_temporary(
        &self,
        id: &FileId,
        text: Option<&str>,
        backup_suffix: &str,
    ) -> io::Result<PreparedWrite> {
        let mut path = std::path::absolute(self.path_of(id))?;
        let mut metadata = self.metadata.clone();
        match self.texts.get(id) {
            Some(old) => {
                metadata = path.metadata()?;
                create(&with_suffix(&path, backup_suffix), old, &metadata)?;
                if text.is_some() {
                    // Keep a symbolic link, and replace its target.
                    path = path.canonicalize()?;
                }
            }
            None => fs::create_dir_all(config_files::directory(&self.path))?,
        }

        let Some(text) = text else { return Ok(PreparedWrite { path, temporary_file: None }) };

        // Create the `PreparedWrite` before the temporary file. If the write fails, dropping the
        // `PreparedWrite` removes the partly written file.
        let temporary_file = with_suffix(&path, ".updating");
        let prepared = PreparedWrite { path, temporary_file: Some(temporary_file.clone()) };
        create(&temporary_file, text, &metadata)?;
        Ok(prepared)
    }
}

/// A prepared change of one file.
struct PreparedWrite {
    path: PathBuf,
    /// The file with the new text. `None` if `path` is to be removed.
    temporary_file: Option<PathBuf>,
}

impl Drop for PreparedWrite {
    fn drop(&mut self) {
        if let Some(temporary_file) = &self.temporary_file {
            let _ = remove_if_there(temporary_file);
        }
    }
}

fn read_main(path: &Path) -> io::Result<(String, Metadata)> {
    let bytes = read_whole(path, MAX_CONFIG_BYTES)?;
    let text = String::from_utf8(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok((text, path.metadata()?))
}

/// Creates a file with the owner and mode of `like`.
fn create(path: &Path, text: &str, like: &Metadata) -> io::Result<()> {
    remove_if_there(path)?;
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    fchown(&file, Some(like.uid()), Some(like.gid()))?;
    file.set_permissions(like.permissions())?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

fn id_in_directory(path: &Path) -> FileId {
    FileId::FileSystem(path.file_stem().unwrap_or_default().to_string_lossy().into_owned())
}

pub(super) fn modification_time(path: &Path) -> Option<ModificationTime> {
    let metadata = path.metadata().ok()?;
    Some(ModificationTime(
        metadata.mtime().saturating_mul(1_000_000_000).saturating_add(metadata.mtime_nsec()),
    ))
}

/// Returns the modification times of the main file `path` and of the files in its `ha.d`.
pub(super) fn modification_times(path: &Path) -> ModificationTimes {
    let further = config_files::paths(path).unwrap_or_default();
    let all =
        further.iter().map(|path| (id_in_directory(path), path.as_path())).chain([(FileId::Main, path)]);
    all.filter_map(|(id, path)| Some((id, modification_time(path)?))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_oversized_configuration_is_rejected_instead_of_truncated() {
        let file = tempfile::NamedTempFile::new().unwrap();
        file.as_file().set_len(MAX_CONFIG_BYTES + 1).unwrap();
        let problems = FileSet::read(file.path()).unwrap_err();
        assert!(problems[0].contains("longer than 16777216 bytes"), "{problems:?}");
    }

    #[test]
    fn a_write_keeps_links_modes_and_concurrent_edits() {
        let directory = tempfile::tempdir().unwrap();
        let [link, target] = ["ha.yaml", "site.yaml"].map(|name| directory.path().join(name));
        fs::write(&target, "old").unwrap();
        fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let writes = |text: &str| Writes::from([(FileId::Main, Some(text.to_owned()))]);

        FileSet::read(&link).unwrap().write(&writes("new"), ".previous").unwrap();
        assert_eq!(fs::read_to_string(&target).unwrap(), "new");
        assert_eq!(fs::read_to_string(with_suffix(&link, ".previous")).unwrap(), "old");
        assert!(link.is_symlink() && target.metadata().unwrap().mode() & 0o777 == 0o640);

        let files = FileSet::read(&link).unwrap();
        File::open(&target).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        assert!(files.write(&writes("newer"), ".previous").is_err());
        assert_eq!(fs::read_to_string(&target).unwrap(), "new");
        assert!(!with_suffix(&target, ".updating").exists());
    }
}
