//! The record: files in which the daemon writes each request that has ended, one JSON object ([`Ended`](super::Ended)) a line.
//!
//! A file is called `testfs-20261223T002100.jsonl` after its file system and the moment (UTC) in which it was begun. Who packs
//! old ones leaves that in front: `testfs-20261223T002100.jsonl.gz`.

use std::path::PathBuf;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// How the moment is written.
const MOMENT: &str = "%Y%m%dT%H%M%S";
/// What stands behind it.
const SUFFIX: &str = ".jsonl";
/// What a line begins with that says how many ends could not be written.
pub const LOST: &str = "{\"lost\":";

/// A file of the record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordFile {
    /// Where it is.
    pub path: PathBuf,
    /// The file system's name.
    pub fsname: String,
    /// When it was begun, in nanoseconds since the epoch.
    pub begun: i64,
    /// What it was packed with: `gz`, `zst` ...
    pub packed: Option<String>,
}

/// The name of a file that is begun at this moment, in nanoseconds since the epoch.
pub fn name(fsname: &str, begun: i64) -> String {
    let begun = Timestamp::from_nanosecond(begun.into()).unwrap_or_default();
    format!("{fsname}-{}{SUFFIX}", begun.strftime(MOMENT))
}

/// What a file's name says, if it is one of the record.
fn parse(path: PathBuf) -> Option<RecordFile> {
    let (front, behind) = path.file_name()?.to_str()?.split_once(SUFFIX)?;
    let packed = match behind {
        "" => None,
        behind => Some(behind.strip_prefix('.')?.to_owned()),
    };
    let (fsname, begun) = front.rsplit_once('-')?;
    let begun = TimeZone::UTC.to_timestamp(DateTime::strptime(MOMENT, begun).ok()?).ok()?;
    let fsname = fsname.to_owned();
    let begun = i64::try_from(begun.as_nanosecond()).ok()?;
    Some(RecordFile { path, fsname, begun, packed })
}

/// Selects the record's files among the entries of a directory, the oldest first. With `fsname`, only that file system's.
pub fn select(paths: impl IntoIterator<Item = PathBuf>, fsname: Option<&str>) -> Vec<RecordFile> {
    let files = paths.into_iter().filter_map(parse);
    let mut found: Vec<RecordFile> =
        files.filter(|file| fsname.is_none_or(|name| name == file.fsname)).collect();
    found.sort_by(|one, other| (one.begun, &one.path).cmp(&(other.begun, &other.path)));
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_by_their_names() {
        let begun = 1_797_985_260_000_000_000;
        assert_eq!(name("my-fs", begun), "my-fs-20261223T002100.jsonl");
        let paths = [
            &*name("my-fs", begun),
            &*name("lus", begun + 1_000_000_000),
            "lus-20261223T002000.jsonl.gz",
            "lus-20261223T002000.jsonl~",
            "lus.jsonl",
            "notes.txt",
        ]
        .map(|name| PathBuf::from("/var/log").join(name));
        let of = |fsname| -> Vec<(String, i64, Option<String>)> {
            let files = select(paths.clone(), fsname);
            files
                .into_iter()
                .map(|file| (file.fsname, (file.begun - begun) / 1_000_000_000, file.packed))
                .collect()
        };
        let lus = [("lus".to_owned(), -60, Some("gz".to_owned())), ("lus".to_owned(), 1, None)];
        assert_eq!(of(Some("lus")), lus);
        assert_eq!(of(None).len(), 3);
    }
}
