//! The I/O shell around [`coordinatool_ha_core::election`]: HTTP requests to etcd, and the local copy of the
//! state.

mod client;
pub(super) mod leader;
mod login;
pub(super) mod self_check;
pub(super) mod standby;
mod standbys;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

pub(super) use client::{Client, EtcdWarning};
use coordinatool_ha_core::election::Output;
use coordinatool_ha_model::state::{EventDetails, State};
use coordinatool_system::records_file::RecordsFile;

use crate::journal;

/// The local copy of the state that is stored in etcd. It has the same path and format as the state file of a
/// single manager.
#[derive(Debug)]
pub(super) struct CopyFile {
    path: PathBuf,
    /// `None` until the first snapshot is written.
    file: Option<RecordsFile>,
    _lock: File,
}

impl CopyFile {
    pub(crate) fn open(directory: &Path) -> io::Result<Self> {
        Ok(Self { path: directory.join(journal::FILE), file: None, _lock: journal::lock(directory)? })
    }

    pub(crate) fn read(&self) -> io::Result<(State, EventDetails)> {
        journal::read(&self.path).map(|(found, details)| (found.state, details))
    }

    /// Replaces or extends the copy, as `output` specifies. No request is sent to etcd meanwhile, so a
    /// manager whose disk hangs loses its lease.
    async fn write(&mut self, output: Output) -> io::Result<()> {
        let path = self.path.clone();
        let file = self.file.take();
        let written = tokio::task::spawn_blocking(move || match (output, file) {
            (Output::ReplaceCopy(lines), _) => RecordsFile::create(&path, &lines),
            (Output::ExtendCopy(lines), Some(mut file)) => file.append(&lines).map(|()| file),
            _ => Err(io::Error::other(
                "cannot append to the local copy of the state, because it has no snapshot yet",
            )),
        });
        self.file = Some(written.await?.map_err(|error| journal::with_path(&self.path, error))?);
        Ok(())
    }
}
