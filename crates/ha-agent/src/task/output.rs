//! Stores the end of each job step's output in a file in `output/`.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use coordinatool_base::error::{Context, Result};
use coordinatool_ha_api::ids::OperationId;
use coordinatool_system::atomic_file::PendingFile;
use coordinatool_system::files::read_up_to;

const DIRECTORY: &str = "output";
/// Maximum output returned to the manager. This much fits into a query result even if JSON escapes every
/// byte. A file holds up to twice as much.
const MAX_RETURNED_BYTES: usize = 64 << 10;
/// Only this many of the most recently written files are kept.
const MAX_FILES: usize = 500;
const TRUNCATION_NOTICE: &str = "[earlier output omitted]\n";

/// The output file of a running step.
#[derive(Debug)]
pub(super) struct OutputFile {
    path: PathBuf,
    file: File,
    /// A copy of the file's content.
    bytes: Vec<u8>,
}

impl OutputFile {
    /// Creates the file, after removing the oldest files if there are too many.
    pub(crate) fn create(state: &Path, operation_id: OperationId) -> Result<Self> {
        let directory = state.join(DIRECTORY);
        let path = directory.join(operation_id.to_string());
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&directory).and_then(|()| {
            remove_oldest(&directory)?;
            create(&path)
        });
        let file =
            created.with_context(|| format!("cannot create the step's output file {}", path.display()))?;
        Ok(Self { path, file, bytes: Vec::new() })
    }

    /// Appends output. Write errors are ignored, because a full disk must not leave a format half done.
    pub(crate) fn add(&mut self, part: &[u8]) {
        self.bytes.extend(part);
        let _ = if self.bytes.len() > 2 * MAX_RETURNED_BYTES {
            self.shorten()
        } else {
            self.file.write_all(part)
        };
    }

    fn shorten(&mut self) -> io::Result<()> {
        // Keep one byte more than is returned, so that `read` detects the truncation.
        self.bytes.drain(..self.bytes.len() - MAX_RETURNED_BYTES - 1);

        let temporary = self.path.with_extension("new");
        let pending = PendingFile::open(&self.path, temporary, File::options().write(true).mode(0o600))?;
        pending.file().write_all(&self.bytes)?;
        self.file = pending.rename()?;
        Ok(())
    }
}

fn create(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn remove_oldest(directory: &Path) -> io::Result<()> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory)?.flatten() {
        if let Ok(modified) = entry.metadata().and_then(|metadata| metadata.modified()) {
            files.push((modified, entry.path()));
        }
    }

    // Leave room for the file that is about to be created.
    files.sort();
    for (_, path) in files.iter().rev().skip(MAX_FILES - 1) {
        // Ignore the error: a concurrent step may have removed the file.
        let _ = fs::remove_file(path);
    }
    Ok(())
}

/// Returns the output that a step has written so far.
pub(super) fn read(state: &Path, operation_id: OperationId) -> Result<String> {
    let path = state.join(DIRECTORY).join(operation_id.to_string());
    let bytes = match File::open(&path).and_then(|file| read_up_to(file, 2 * MAX_RETURNED_BYTES as u64)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            return Err(format!(
                "no output found for this step: it has not started, or it is not among the last \
                 {MAX_FILES} steps on its host"
            )
            .into());
        }
        bytes => bytes.with_context(|| format!("cannot read the step's output file {}", path.display()))?,
    };

    let (omitted, kept) = bytes.split_at(bytes.len().saturating_sub(MAX_RETURNED_BYTES));
    let notice = if omitted.is_empty() { "" } else { TRUNCATION_NOTICE };
    Ok(format!("{notice}{}", String::from_utf8_lossy(kept)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use coordinatool_ha_api::ids::{Epoch, ManagerRun};
    use coordinatool_ha_model::jobs::task::MAX_ANSWER;

    use super::*;

    fn operation_id(number: u64) -> OperationId {
        OperationId { epoch: Epoch(1), run: ManagerRun(1), number }
    }

    #[test]
    fn end_of_output_is_kept_and_fits_into_a_query_result() {
        let state = tempfile::tempdir().unwrap();
        let mut output = OutputFile::create(state.path(), operation_id(1)).unwrap();
        output.add(b"first\n");
        assert_eq!(read(state.path(), operation_id(1)).unwrap(), "first\n");
        for round in 0..40 {
            output.add(&[1; 10_000]);
            output.add(format!("round {round}").as_bytes());
            let returned = read(state.path(), operation_id(1)).unwrap();
            assert!(returned.ends_with(&format!("round {round}")));
            assert_ne!(returned.starts_with("first"), returned.starts_with(TRUNCATION_NOTICE));
            assert!(serde_json::to_string(&returned).unwrap().len() <= MAX_ANSWER);
            assert!(fs::metadata(&output.path).unwrap().len() <= 2 * MAX_RETURNED_BYTES as u64);
        }
    }

    #[test]
    fn oldest_files_are_removed() {
        let state = tempfile::tempdir().unwrap();
        for number in (0..=MAX_FILES as u64).rev() {
            let output = OutputFile::create(state.path(), operation_id(number)).unwrap();
            output.file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(9999 - number)).unwrap();
        }
        assert_eq!(fs::read_dir(state.path().join(DIRECTORY)).unwrap().count(), MAX_FILES);
        assert!(read(state.path(), operation_id(MAX_FILES as u64)).is_err());
    }
}
