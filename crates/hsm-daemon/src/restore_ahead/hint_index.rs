//! An index of the hint value with which each file was archived. Lustre discards the hint when the request
//! completes.
//!
//! Format 1: the directory `FSNAME.1` has up to 4,096 files with lines `KEY VALUE;`. The CRC of a key selects
//! its file. A FID maps to its set, and a set maps to its FIDs. Lines are appended without a sync, because a
//! lost line only delays a restore and never loses data.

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
        // Users choose the value, so it can contain any bytes and must be encoded.
        let file = file.to_string();
        let set = BASE64_STANDARD_NO_PAD.encode(value);
        self.append(&file, &set).and_then(|()| self.append(&set, &file)).map_err(|error| self.failed(&error))
    }

    /// Returns the set with which the file was last archived.
    pub(super) fn set_of(&self, file: Fid) -> io::Result<Option<String>> {
        Ok(self.values(&file.to_string())?.pop())
    }

    /// Returns the files of a set, in the order in which they were archived.
    pub(super) fn files(&self, set: &str) -> io::Result<Vec<Fid>> {
        self.values(set)
    }

    fn append(&self, key: &str, value: &str) -> io::Result<()> {
        // Write the newline first, so that a torn line cannot corrupt the next one.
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
        io::Error::new(error.kind(), format!("cannot access the hint index in {}: {error}", self.0.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn torn_line_does_not_affect_other_lines() {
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
