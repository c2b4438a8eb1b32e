//! Small files in the state directory, each with one record. Losing one never changes the configuration.

use std::io;
use std::path::Path;

use coordinatool_ha_model::records;
use coordinatool_system::files::read_whole;
use coordinatool_system::records_file::RecordsFile;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;
const MAX_FILE_BYTES: u64 = 128 << 20;

#[derive(Serialize, Deserialize)]
struct Saved<T> {
    format: u32,
    value: T,
}

/// Returns `None` if the file is missing or unusable.
pub(super) fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let bytes = match read_whole(path, MAX_FILE_BYTES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return None,
        read => read.map_err(|error| tracing::warn!("cannot read {}: {error}", path.display())).ok()?,
    };
    let saved = records::read::<Saved<T>>(&bytes).records.pop().filter(|saved| saved.format == FORMAT);
    if saved.is_none() {
        tracing::warn!("ignoring {}: it is damaged, or was written by a newer release", path.display());
    }
    saved.map(|saved| saved.value)
}

/// Replaces the file atomically, and logs a failure.
pub(super) fn write<T: Serialize>(path: &Path, value: &T) {
    let line = records::line(&Saved { format: FORMAT, value }).map_err(io::Error::from);
    if let Err(error) = line.and_then(|line| RecordsFile::create(path, &line)) {
        tracing::warn!("cannot write {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_ha_model::config::replication::{Base, Stored, VersionNumber, configuration_line};

    use super::*;

    #[test]
    fn the_samples_of_format_1_are_read() {
        let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/data/formats");
        let base: Base = read(&samples.join("ha-configuration-base-1")).unwrap();
        assert_eq!(base.version, VersionNumber(3));
        assert!(base.origin_of(&Default::default()).to_yaml().contains("name: demo"));

        let saved: Stored = read(&samples.join("ha-configuration-history-1")).unwrap();
        let state = std::fs::read(samples.join("ha-state-configuration-versions")).unwrap();
        let stored = Stored::from_line(configuration_line(&state).unwrap()).unwrap();
        assert_eq!(stored.history.number(), VersionNumber(3));
        assert_eq!(saved, stored);

        let earlier = std::fs::read(samples.join("ha-state-etcd")).unwrap();
        let earlier = Stored::from_line(configuration_line(&earlier).unwrap()).unwrap();
        assert!(earlier.history.versions().is_empty() && earlier.document.to_yaml().contains("/run/policy"));
    }
}
