//! Tests of archives in temporary directories.

mod limits;
pub mod offline;
mod one_copy;
pub mod power_loss;
mod two_copies;

use std::fs::{self, File};
use std::io::{Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use crate::posix::{Format, MARKER, Options, Posix};
use crate::*;

const FID: Fid = Fid::new(0x2_0000_0401, 0x1_0002, 0);
const MTIME: i64 = 1_700_000_000;

struct Site {
    directory: tempfile::TempDir,
    roots: Vec<Posix>,
    archive: Archive,
}

impl Site {
    fn new(destinations: usize) -> Self {
        Self::with(destinations, Format::V1, true)
    }

    fn with(destinations: usize, format: Format, xattrs: bool) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let mut roots = Vec::new();
        for index in 0..destinations {
            let root = directory.path().join(index.to_string());
            fs::create_dir(&root).unwrap();
            roots.push(Posix::new(&root, Options { format, ..Options::default() }));
            roots[index].record_in_xattr = xattrs;
        }
        let boxed = |root: &Posix| Box::new(root.clone()) as Box<dyn Destination>;
        let archive = Archive::new(boxed(&roots[0]), roots.get(1).map(boxed));
        archive.probe(Adopt::EvenIfEmpty).unwrap();
        Self { directory, roots, archive }
    }

    fn root(&self, index: usize) -> &Path {
        Path::new(self.roots[index].name())
    }

    fn copy(&self, index: usize) -> PathBuf {
        self.roots[index].path(FID)
    }

    fn store_if(&self, data: &[u8], unchanged: &(dyn Fn() -> Result<()> + Sync)) -> Result<Pending> {
        let file = file_with(data);
        self.archive.store(FID, &file, &metadata(&file), unchanged, &Control::default())
    }

    fn store(&self, data: &[u8]) -> Pending {
        self.store_if(data, &|| Ok(())).unwrap()
    }

    /// Restores and repairs, as the mover does.
    fn restore(&self, expected: Expected) -> Result<Vec<u8>> {
        let mut file = file_with(b"");
        let control = Control::default();
        let restored = self.archive.locate(FID, &expected)?.restore(&file, &control)?;
        restored.repair(&file, &metadata(&file), &|| Ok(()), &control)?;
        let mut data = Vec::new();
        file.rewind().and_then(|()| file.read_to_end(&mut data)).unwrap();
        Ok(data)
    }

    fn unmount(&self, index: usize) {
        fs::rename(self.root(index), self.directory.path().join("unmounted")).unwrap();
        fs::create_dir(self.root(index)).unwrap();
    }

    fn delete_leftovers(&self) -> u64 {
        self.roots[0].clean(Duration::ZERO).unwrap()
    }
}

fn file_with(data: &[u8]) -> File {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(data, 0).unwrap();
    file
}

fn metadata(file: &File) -> Metadata {
    Metadata {
        attributes: Attributes { mode: 0o4640, mtime: MTIME, ..(&file.metadata().unwrap()).into() },
        path: Some("dir/file".into()),
        layout: Some(b"layout".to_vec()),
        xattrs: vec![("user.a".into(), b"b".to_vec()), (posix::record::XATTR.into(), b"stale".to_vec())],
        stamp: None,
    }
}

fn sized(size: usize) -> Expected {
    Expected { size: Some(size as u64), mtime: Some(MTIME), stamp: None }
}

fn write_in_place(path: &Path, data: &[u8], mtime: i64) {
    fs::write(path, data).unwrap();
    File::open(path)
        .unwrap()
        .set_modified(SystemTime::UNIX_EPOCH + Duration::from_secs(mtime as u64))
        .unwrap();
}

/// Writes a copy as `lhsmtool_posix` does.
fn replace(path: &Path, data: &[u8], mtime: i64) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    write_in_place(&path.with_extension("tmp"), data, mtime);
    fs::rename(path.with_extension("tmp"), path).unwrap();
}
