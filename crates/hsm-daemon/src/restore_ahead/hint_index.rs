//! Which files were archived with which value of a hint. Lustre forgets that with the request.
//!
//! Format 1: the directory `FSNAME.1` has up to 4,096 files of lines `KEY VALUE;`, each key in the file that its CRC names. A FID
//! leads to its set, a set to its FIDs. Lines are only appended, and not synced: one that is lost costs a wait, never data.

use std::fs::{DirBuilder, File, OpenOptions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD_NO_PAD, Engine};
use lustreapi_sys::Fid;

const SHARDS: u32 = 4096;

pub(super) struct HintIndex(PathBuf);

impl HintIndex {
    pub(super) fn open(directory: &Path, fsname: &str) -> io::Result<Self> {
        let index = Self(directory.join(format!("{fsname}.1")));
        DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&index.0)
            .map_err(|error| index.failed(&error))?;
        Ok(index)
    }

    pub(super) fn add(&self, file: Fid, value: &[u8]) -> io::Result<()> {
        // Users choose the value: any bytes.
        let file = file.to_string();
        let set = BASE64_STANDARD_NO_PAD.encode(value);
        self.append(&file, &set).and_then(|()| self.append(&set, &file)).map_err(|error| self.failed(&error))
    }

    /// The set with which a file was archived last.
    pub(super) fn set_of(&self, file: Fid) -> io::Result<Option<String>> {
        Ok(self.values(&file.to_string())?.pop())
    }

    /// In the order in which they were archived.
    pub(super) fn files(&self, set: &str) -> io::Result<Vec<Fid>> {
        self.values(set)
    }

    fn append(&self, key: &str, value: &str) -> io::Result<()> {
        // The line break comes first, so that a torn line spoils no other.
        let line = format!("\n{key} {value};");
        OpenOptions::new().append(true).create(true).open(self.shard(key))?.write_all(line.as_bytes())
    }

    fn values<T: std::str::FromStr>(&self, key: &str) -> io::Result<Vec<T>> {
        let file = match File::open(self.shard(key)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            opened => opened.map_err(|error| self.failed(&error))?,
        };
        let value = |line: Vec<u8>| {
            std::str::from_utf8(&line)
                .ok()?
                .strip_prefix(key)?
                .strip_prefix(' ')?
                .strip_suffix(';')?
                .parse()
                .ok()
        };
        BufReader::new(file).split(b'\n').filter_map(|line| line.map(value).transpose()).collect()
    }

    fn shard(&self, key: &str) -> PathBuf {
        self.0.join(format!("{:03x}", crc32fast::hash(key.as_bytes()) % SHARDS))
    }

    fn failed(&self, error: &io::Error) -> io::Error {
        io::Error::new(error.kind(), format!("the index of hints in {}: {error}", self.0.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_line_costs_only_itself() {
        let directory = tempfile::tempdir().unwrap();
        let index = HintIndex::open(directory.path(), "fs").unwrap();
        let [one, two, three] = [1, 2, 3].map(|number| Fid::new(0x400, number, 0));
        let value = b"../run 7;\n\xff";
        index.add(one, b"earlier").unwrap();
        index.add(one, value).unwrap();
        let set = index.set_of(one).unwrap().unwrap();
        let length = || index.shard(&set).metadata().unwrap().len();
        let whole = length();
        index.add(two, value).unwrap();
        let bytes = std::fs::read(index.shard(&set)).unwrap();
        for cut in whole..length() {
            std::fs::write(index.shard(&set), &bytes[..cut as usize]).unwrap();
            index.add(three, value).unwrap();
            assert_eq!(index.files(&set).unwrap(), [one, three], "cut at {cut}");
        }
        assert_eq!(index.set_of(Fid::new(0x400, 4, 0)).unwrap(), None);
    }
}
