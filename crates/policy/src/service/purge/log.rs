//! The log of purged files: one JSON object per line, and one file per day in the state directory.

use std::ffi::OsStr;
use std::fs::{DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::ports::{Clock, Error, PurgeEvent, PurgeLog, Result};
use coordinatool_policy_core::purge::batch::PurgedFile;
use serde::Serialize;

use super::local_time;
use crate::commands::output::{FilePath, json};
use crate::service::engine::Engine;

pub(in crate::service) struct DeletionLog<'a>(pub &'a Engine);

#[derive(Serialize)]
struct Line<'a> {
    time: Timestamp,
    event: PurgeEvent,
    rule: &'a str,
    #[serde(flatten)]
    path: FilePath,
    fid: String,
    r#type: &'static str,
    uid: u32,
    gid: u32,
    size: u64,
    atime: Timestamp,
    mtime: Timestamp,
    ctime: Timestamp,
}

impl PurgeLog for DeletionLog<'_> {
    /// A file with several names gets one line for each.
    fn write(&self, rule: &str, event: PurgeEvent, files: &[&PurgedFile]) -> Result<()> {
        if files.is_empty() {
            return Ok(());
        }

        let engine = self.0;
        let time = engine.clock.now().into();
        let mut text = String::new();
        for PurgedFile { fid, attributes, names, .. } in files {
            for name in names {
                text += &json(&Line {
                    time,
                    event,
                    rule,
                    path: FilePath(engine.lustre.mount_point().join(OsStr::from_bytes(&name.path))),
                    fid: fid.to_string(),
                    r#type: attributes.file_type.name(),
                    uid: attributes.uid,
                    gid: attributes.gid,
                    size: attributes.size,
                    atime: attributes.atime,
                    mtime: attributes.mtime,
                    ctime: attributes.ctime,
                });
                text.push('\n');
            }
        }

        let directory = engine.config().state_dir(engine.lustre.fsname());
        let path = file_of_day(&directory, time);
        append(&directory, &path, &text)
            .map_err(|error| Error::Lustre(format!("cannot write {}: {error}", path.display())))
    }
}

impl DeletionLog<'_> {
    /// Deletes the files of the days that ended more than `keep_purge_logs` ago.
    pub(in crate::service) fn delete_old_days(&self) -> Result<()> {
        let config = self.0.config();
        let Some(keep) = config.keep_purge_logs else { return Ok(()) };
        let directory = config.state_dir(self.0.lustre.fsname());
        let now: Timestamp = self.0.clock.now().into();

        let oldest = file_of_day(&directory, Timestamp(now.0.saturating_sub_unsigned(keep.as_secs()).max(0)));
        delete_days_before(&directory, &oldest).map_err(|error| {
            Error::Lustre(format!("cannot delete the old purge logs in {}: {error}", directory.display()))
        })
    }
}

/// The names of the days sort by date. An administrator's compressed copies have longer names, and stay.
fn delete_days_before(directory: &Path, oldest: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let date = name.strip_prefix("purge-").and_then(|rest| rest.strip_suffix(".log"));
        let is_day = date
            .is_some_and(|date| date.len() == 10 && date.bytes().all(|byte| b"0123456789-".contains(&byte)));
        if is_day && path.as_path() < oldest {
            std::fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn file_of_day(directory: &Path, time: Timestamp) -> PathBuf {
    let time = local_time(time);
    directory.join(format!("purge-{}.log", time.split(' ').next().unwrap_or_default()))
}

fn append(directory: &Path, path: &Path, text: &str) -> io::Result<()> {
    // With an index in PostgreSQL, nothing else creates the directory.
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let mut file = File::options().append(true).create(true).mode(0o600).open(path)?;
    let is_new = file.metadata()?.len() == 0;

    file.write_all(text.as_bytes())?;
    file.sync_data()?;
    if is_new { File::open(directory)?.sync_all() } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_logs_of_earlier_days_are_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let kept = ["index.sqlite", "purge-2026-01-01.log.gz", "purge-2026-02-01.log", "purge-0.log"];
        for name in kept.iter().chain(&["purge-2025-12-31.log", "purge-2026-01-31.log"]) {
            File::create(directory.path().join(name)).unwrap();
        }

        delete_days_before(directory.path(), &directory.path().join("purge-2026-02-01.log")).unwrap();
        assert_eq!(directory.path().read_dir().unwrap().count(), kept.len());
        assert!(kept.iter().all(|name| directory.path().join(name).exists()));
    }
}
