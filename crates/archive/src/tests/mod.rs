//! Tests of archives in temporary directories.

/// Implements methods of `Destination` by calling those of the field `inner`.
macro_rules! forward {
    ($($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)+) => {$(
        fn $name(&self, $($argument: $type),*) -> $result {
            self.inner.$name($($argument),*)
        }
    )+};
}

/// Forwards the required methods of `Destination`, except `store`, `remove` and `delete`.
macro_rules! forward_common_methods {
    () => {
        forward! {
            name() -> &str;
            probe(adopt: Adopt) -> Result<()>;
            owner() -> Result<Option<FileSystemId>>;
            set_owner(owner: FileSystemId) -> Result<()>;
            owner_location() -> String;
            has_directory_id(id: DirectoryId) -> Result<bool>;
            add_directory_id() -> Result<DirectoryId>;
            is_handed_over() -> Result<bool>;
            mark_handed_over() -> Result<()>;
            stat(fid: Fid) -> Result<Option<CopyInfo>>;
            other_copies(fid: Fid) -> Result<Vec<CopyInfo>>;
            layout(copy: &CopyInfo) -> Result<Option<Vec<u8>>>;
            read(copy: &CopyInfo, target: Option<&File>, control: &Control) -> Result<Checksum>;
            list(after: Option<Fid>, limit: usize) -> Result<Vec<Fid>>;
            duplicate(copy: &CopyInfo, new: Fid, control: &Control) -> Result<()>;
            visit_trash(until: Option<std::time::SystemTime>, visit: &mut dyn FnMut(Fid) -> Result<()>) -> Result<()>;
            trashed(fid: Fid) -> Result<Vec<Trashed>>;
            reinstate(trashed: &Trashed) -> Result<()>;
            clean(min_age: Duration) -> Result<u64>;
        }
    };
}

mod buckets;
mod catalog_files;
mod interruptions;
mod limits;
pub(crate) mod offline;
mod one_copy;
mod origins;
mod owners;
pub(crate) mod power_loss;
mod read_back;
mod rebinds;
mod references;
mod reset_xattrs;
mod room;
mod sightings;
mod stray_records;
mod trash;
mod two_copies;

use std::fs::{self, File};
use std::io::{Read, Seek};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::model::ModelFileSystem;
use crate::posix::{Format, MARKER, Options, Posix};
use crate::*;

const FID: Fid = Fid::new(0x2_0000_0401, 0x1_0002, 0);
const MTIME: i64 = 1_700_000_000;

struct Site {
    directory: tempfile::TempDir,
    roots: Vec<Posix>,
    files: Arc<ModelFileSystem>,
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
            roots.push(Posix::new(&root, Options { format: Some(format), ..Options::default() }));
            roots[index].record_in_xattr = xattrs;
        }
        let files = ModelFileSystem::new(FileSystemId(1));
        let archive = open(&roots, &files);
        archive.probe(Adopt::EvenIfEmpty).unwrap();
        Self { directory, roots, files, archive }
    }

    fn root(&self, index: usize) -> &Path {
        Path::new(self.roots[index].name())
    }

    fn copy(&self, index: usize) -> PathBuf {
        self.roots[index].path(FID)
    }

    fn store_if(&self, data: &[u8], unchanged: &(dyn Fn() -> Result<()> + Sync)) -> Result<Version> {
        let file = file_with(data);
        self.archive.store(FID, &file, &metadata(&file), unchanged, &Control::default())
    }

    fn store(&self, data: &[u8]) -> Version {
        self.store_if(data, &|| Ok(())).unwrap()
    }

    /// Restores and repairs, as the mover does.
    fn restore(&self, expected: Expected) -> Result<Vec<u8>> {
        let mut file = file_with(b"");
        let control = Control::default();
        let restored = self.archive.find_restore_sources(FID, &expected)?.restore(&file, &control)?;
        let metadata = Metadata { reference: expected.reference, ..metadata(&file) };
        restored.repair(&file, &metadata, &|| Ok(()), &control)?;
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

    /// Archives a file that Lustre can then release, and returns what its restore expects.
    fn archive_file(&self, data: &[u8]) -> Expected {
        let expected = Expected { reference: Some(self.store(data)), ..sized(data.len()) };
        self.files.put(FID, CopyState::Current, expected);
        expected
    }

    /// Empties the first destination's trash with a trash period of zero.
    fn empty_trash(&self) -> Emptied {
        let (emptied, result) = self.archive.empty_trash(0, Duration::ZERO);
        result.unwrap();
        emptied
    }

    /// Returns the sorted contents of the copies in the first destination's trash.
    fn trash(&self) -> Vec<String> {
        let trashed = self.roots[0].trashed(FID).unwrap();
        let mut contents: Vec<_> =
            trashed.iter().map(|one| fs::read_to_string(&one.copy.location).unwrap()).collect();
        contents.sort();
        contents
    }
}

fn open(roots: &[Posix], files: &Arc<ModelFileSystem>) -> Archive {
    let boxed = |root: &Posix| Box::new(root.clone()) as Box<dyn Destination>;
    Archive::new(boxed(&roots[0]), roots.get(1).map(boxed), files.clone())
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
        was_archived: true,
        ..Metadata::default()
    }
}

fn sized(size: usize) -> Expected {
    Expected { size: Some(size as u64), mtime: Some(MTIME), ..Expected::default() }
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
