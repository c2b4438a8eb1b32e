//! Stores one file in `formats/` for each device that this agent has begun to format. The files survive
//! reboots.

use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use coordinatool_ha_model::file_system::format::FormatIntent;
use coordinatool_ha_model::records;
use coordinatool_system::files::read_whole;
use coordinatool_system::records_file::RecordsFile;
use serde::{Deserialize, Serialize};

const DIRECTORY: &str = "formats";
const VERSION: u32 = 1;
/// The agent never writes a file this large.
const MAX_FILE_BYTES: u64 = 1 << 21;

#[derive(Debug, thiserror::Error)]
pub(super) enum FormatIntentError {
    #[error("cannot read {}, which records the progress of formatting the device: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error(
        "cannot read {}, which records the progress of formatting the device: the file is damaged or was \
         written by a newer version",
        path.display()
    )]
    Damaged { path: PathBuf },
    #[error("cannot delete {}, which records the progress of formatting a device: {source}", path.display())]
    Delete { path: PathBuf, source: io::Error },
    #[error("cannot record the progress of formatting the device in {}: {source}", path.display())]
    Store { path: PathBuf, source: io::Error },
}

/// The single record in each file.
#[derive(Serialize, Deserialize)]
struct Stored {
    version: u32,
    intent: FormatIntent,
}

/// Derives a file name from a device's serial, which may be long and contain any character.
pub(super) fn file_name(serial: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, serial.as_bytes());
    digest.as_ref().iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}

fn path(state: &Path, serial: &str) -> PathBuf {
    state.join(DIRECTORY).join(file_name(serial))
}

/// Loads the format intent of a device. An unreadable file is an error, because it may have recorded that the
/// device contains data.
pub(super) fn load(state: &Path, serial: &str) -> Result<Option<FormatIntent>, FormatIntentError> {
    let path = path(state, serial);
    let bytes = match read_whole(&path, MAX_FILE_BYTES) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(source) => return Err(FormatIntentError::Read { path, source }),
    };

    match records::read(&bytes).records.pop() {
        Some(Stored { version: VERSION, intent }) => Ok(Some(intent)),
        _ => Err(FormatIntentError::Damaged { path }),
    }
}

/// Deletes a stored format intent, and returns once that is durable.
pub(super) fn delete(state: &Path, serial: &str) -> Result<(), FormatIntentError> {
    let path = path(state, serial);
    let deleted = std::fs::remove_file(&path).and_then(|()| File::open(state.join(DIRECTORY))?.sync_all());
    deleted.map_err(|source| FormatIntentError::Delete { path, source })
}

/// Stores a format intent, and returns once it is durable.
pub(super) fn store(state: &Path, intent: FormatIntent) -> Result<(), FormatIntentError> {
    let path = path(state, &intent.format.device.serial);
    write(state, &path, intent).map_err(|source| FormatIntentError::Store { path, source })
}

fn write(state: &Path, path: &Path, intent: FormatIntent) -> io::Result<()> {
    // Sync the state directory after creating the subdirectory. Otherwise a crash could lose the
    // subdirectory, and the file with it.
    DirBuilder::new().recursive(true).mode(0o700).create(state.join(DIRECTORY))?;
    File::open(state)?.sync_all()?;

    RecordsFile::create(path, &records::line(&Stored { version: VERSION, intent })?)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use coordinatool_ha_model::file_system::format::Stage;

    use super::*;

    #[test]
    fn intents_of_earlier_versions_are_read_and_damaged_ones_are_errors() {
        let state = tempfile::tempdir().unwrap();
        let state = state.path();
        let serial = "5000c500a1b2c3d1";
        assert_eq!(load(state, serial).unwrap(), None);
        let sample = include_bytes!("../../../../tests/data/formats/agent-format-intent-1");
        let file = state.join("formats/45e8cd2ce9aec4493bb43f5d4e92f746");
        fs::create_dir(state.join("formats")).unwrap();
        fs::write(&file, sample).unwrap();
        let intent = load(state, serial).unwrap().unwrap();
        assert_eq!((intent.format.label.as_str(), intent.stage), ("scratch-OST0003", Stage::Mounting));
        let later = FormatIntent { stage: Stage::Mounted, ..intent };
        store(state, later.clone()).unwrap();
        assert_eq!(load(state, serial).unwrap(), Some(later));
        fs::write(&file, &sample[..40]).unwrap();
        assert!(matches!(load(state, serial), Err(FormatIntentError::Damaged { .. })));
    }
}
