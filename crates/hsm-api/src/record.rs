//! Names of the record files, to which the daemon writes each completed request as one line of JSON
//! ([`Ended`](super::Ended)).
//!
//! A file is named after its file system and its creation time in UTC, as in `testfs-20261223T002100.jsonl`.
//! A compressed file must keep that name as its prefix, as in `testfs-20261223T002100.jsonl.gz`.

use std::path::PathBuf;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

/// The format of the time in a file name.
const TIME_FORMAT: &str = "%Y%m%dT%H%M%S";
/// The extension of an uncompressed file.
const SUFFIX: &str = ".jsonl";
/// The start of a line that reports how many completed requests could not be written.
pub const LOST: &str = "{\"lost\":";

/// A record file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordFile {
    /// The file's path.
    pub path: PathBuf,
    /// The file system's name.
    pub fsname: String,
    /// The creation time from the file's name, in nanoseconds since the epoch.
    pub begun: i64,
    /// The compression extension, such as `gz` or `zst`.
    pub packed: Option<String>,
}

/// Returns the name of a file that is created at `begun`, in nanoseconds since the epoch.
pub fn name(fsname: &str, begun: i64) -> String {
    let begun = Timestamp::from_nanosecond(begun.into()).unwrap_or_default();
    format!("{fsname}-{}{SUFFIX}", begun.strftime(TIME_FORMAT))
}

/// Parses the name of a record file. Returns `None` for other files.
fn parse(path: PathBuf) -> Option<RecordFile> {
    let (front, behind) = path.file_name()?.to_str()?.split_once(SUFFIX)?;
    let packed = match behind {
        "" => None,
        behind => Some(behind.strip_prefix('.')?.to_owned()),
    };
    let (fsname, begun) = front.rsplit_once('-')?;
    let begun = TimeZone::UTC.to_timestamp(DateTime::strptime(TIME_FORMAT, begun).ok()?).ok()?;
    let fsname = fsname.to_owned();
    let begun = i64::try_from(begun.as_nanosecond()).ok()?;
    Some(RecordFile { path, fsname, begun, packed })
}

/// Returns the record files among `paths`, oldest first. With `fsname`, returns only the files of that file
/// system.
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
