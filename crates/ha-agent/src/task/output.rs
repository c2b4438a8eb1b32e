//! A file in `output/` for each change, with the end of what it has printed.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use coordinatool_ha_model::ids::OrderId;
use coordinatool_system::files::read_up_to;

const DIRECTORY: &str = "output";
/// So many of the last bytes are told: as JSON they fit into an answer, whatever they are. A file holds up to twice as many.
const KEPT: usize = 64 << 10;
/// So many files are kept, those that were written last.
const FILES: usize = 500;
const CUT: &str = "[the beginning is left out]\n";

/// The file of a change that runs.
#[derive(Debug)]
pub(super) struct OutputFile {
    path: PathBuf,
    file: File,
    /// What it holds.
    bytes: Vec<u8>,
}

impl OutputFile {
    /// Makes it, and room for it.
    pub fn create(state: &Path, order: OrderId) -> Result<Self, String> {
        let directory = state.join(DIRECTORY);
        let path = directory.join(order.to_string());
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&directory).and_then(|()| {
            remove_oldest(&directory)?;
            create(&path)
        });
        let file = made.map_err(|error| format!("{}: {error}", path.display()))?;
        Ok(Self { path, file, bytes: Vec::new() })
    }

    /// Appends. A full disk is no reason to leave a format half done, so errors cost the output only.
    pub fn add(&mut self, part: &[u8]) {
        self.bytes.extend(part);
        let _ = if self.bytes.len() > 2 * KEPT { self.shorten() } else { self.file.write_all(part) };
    }

    fn shorten(&mut self) -> io::Result<()> {
        // One more than is told, so that readers know that something is missing.
        self.bytes.drain(..self.bytes.len() - KEPT - 1);
        let new = self.path.with_extension("new");
        let mut file = create(&new)?;
        file.write_all(&self.bytes)?;
        fs::rename(new, &self.path)?;
        self.file = file;
        Ok(())
    }
}

fn create(path: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(true).mode(0o600).open(path)
}

fn remove_oldest(directory: &Path) -> io::Result<()> {
    let dated = |entry: fs::DirEntry| Some((entry.metadata().ok()?.modified().ok()?, entry.path()));
    let mut files: Vec<_> = fs::read_dir(directory)?.flatten().filter_map(dated).collect();
    files.sort();
    for (_, path) in files.iter().rev().skip(FILES - 1) {
        // Another change may have been faster.
        let _ = fs::remove_file(path);
    }
    Ok(())
}

/// What a change has printed so far.
pub(super) fn read(state: &Path, order: OrderId) -> Result<String, String> {
    let path = state.join(DIRECTORY).join(order.to_string());
    let bytes = File::open(&path).and_then(|file| read_up_to(file, 2 * KEPT as u64));
    let bytes = bytes.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => {
            format!("there is no output of this step: it has not begun, or is not among the last {FILES}")
        }
        _ => format!("{}: {error}", path.display()),
    })?;
    let (lost, kept) = bytes.split_at(bytes.len().saturating_sub(KEPT));
    Ok(format!("{}{}", if lost.is_empty() { "" } else { CUT }, String::from_utf8_lossy(kept)))
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use coordinatool_ha_model::ids::{Epoch, ManagerRun};
    use coordinatool_ha_model::jobs::task::MAX_ANSWER;

    use super::*;

    fn order(number: u64) -> OrderId {
        OrderId { epoch: Epoch(1), run: ManagerRun(1), number }
    }

    #[test]
    fn the_end_is_kept_and_fits_into_an_answer() {
        let state = tempfile::tempdir().unwrap();
        let mut output = OutputFile::create(state.path(), order(1)).unwrap();
        output.add(b"first\n");
        assert_eq!(read(state.path(), order(1)).unwrap(), "first\n");
        for round in 0..40 {
            output.add(&[1; 10_000]);
            output.add(format!("round {round}").as_bytes());
            let told = read(state.path(), order(1)).unwrap();
            assert!(told.ends_with(&format!("round {round}")));
            assert_ne!(told.starts_with("first"), told.starts_with(CUT));
            assert!(serde_json::to_string(&told).unwrap().len() <= MAX_ANSWER);
            assert!(fs::metadata(&output.path).unwrap().len() <= 2 * KEPT as u64);
        }
    }

    #[test]
    fn the_oldest_go() {
        let state = tempfile::tempdir().unwrap();
        for number in (0..=FILES as u64).rev() {
            let output = OutputFile::create(state.path(), order(number)).unwrap();
            output.file.set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(9999 - number)).unwrap();
        }
        assert_eq!(fs::read_dir(state.path().join(DIRECTORY)).unwrap().count(), FILES);
        assert!(read(state.path(), order(FILES as u64)).unwrap_err().contains("not among the last 500"));
    }
}
