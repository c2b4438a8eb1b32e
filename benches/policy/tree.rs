//! A local tree of empty files, which the engine's parallel walker reads with one `stat` per entry.

use std::collections::HashMap;
use std::ffi::{CStr, OsStr};
use std::fs::{self, File};
use std::io;
use std::os::fd::{BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use coordinatool_policy_api::index::MdtIndex;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::file::{Attributes, Details, Entry, FileType};
use coordinatool_policy_core::layout::Ost;
use coordinatool_policy_core::ports::{Directory, FileSystem, Listed, Lookup, Result};
use coordinatool_policy_lustre::walk;
use rustix::fs::{AtFlags, statat};

use crate::synthetic::{FAN_OUT, FIRST_SEQUENCE, Node};

/// The default of `scan_threads`.
const SCAN_THREADS: usize = 8;

/// Returns the root of a tree in `directory`, and creates the tree if it is missing.
pub fn create(directory: &Path, files: u32) -> PathBuf {
    let root = directory.join(format!("tree-{files}"));
    if !root.exists() {
        let unfinished = root.with_extension("new");
        for run in 0..files / FAN_OUT {
            let path = unfinished.join(Node::Project(run / FAN_OUT).name()).join(Node::Run(run).name());
            fs::create_dir_all(&path).unwrap();
            for file in run * FAN_OUT..(run + 1) * FAN_OUT {
                File::create(path.join(Node::File(file).name())).unwrap();
            }
        }
        fs::rename(unfinished, &root).unwrap();
    }
    root.canonicalize().unwrap()
}

pub struct PosixTree {
    /// The path of each directory. It replaces Lustre's open by FID.
    directories: Mutex<HashMap<Fid, PathBuf>>,
}

impl PosixTree {
    pub fn new(root: &Path) -> Self {
        Self { directories: Mutex::new(HashMap::from([(Node::Root.fid(), root.to_owned())])) }
    }

    fn path(&self, directory: Fid) -> PathBuf {
        self.directories.lock().unwrap()[&directory].clone()
    }
}

impl walk::Tree for PosixTree {
    type Entry = Listed;

    fn open_directory(&self, fid: Fid) -> io::Result<Option<OwnedFd>> {
        Ok(Some(File::open(self.path(fid))?.into()))
    }

    fn read_entry(&self, directory: BorrowedFd<'_>, parent: Fid, name: &CStr) -> io::Result<Option<Listed>> {
        let stat = statat(directory, name, AtFlags::SYMLINK_NOFOLLOW)?;
        // A sequence of an MDT has 2^17 objects.
        let fid = Fid::new(FIRST_SEQUENCE + (stat.st_ino >> 17), (stat.st_ino % (1 << 17)) as u32, 0);
        let is_directory = rustix::fs::FileType::from_raw_mode(stat.st_mode).is_dir();
        if is_directory {
            let path = self.path(parent).join(OsStr::from_bytes(name.to_bytes()));
            self.directories.lock().unwrap().insert(fid, path);
        }
        let attributes = Attributes {
            file_type: if is_directory { FileType::Directory } else { FileType::File },
            permissions: (stat.st_mode & 0o7777) as u16,
            uid: stat.st_uid,
            gid: stat.st_gid,
            links: stat.st_nlink as u32,
            size: stat.st_size as u64,
            atime: Timestamp(stat.st_atime),
            mtime: Timestamp(stat.st_mtime),
            ctime: Timestamp(stat.st_ctime),
            ..Attributes::default()
        };
        Ok(Some(Listed::Complete(Entry { fid, parent, name: name.to_bytes().to_vec(), attributes })))
    }
}

impl FileSystem for PosixTree {
    fn root(&self) -> Fid {
        Node::Root.fid()
    }

    fn list(
        &self,
        directories: &[Fid],
        sink: &mut dyn FnMut(Vec<Listed>) -> Result<()>,
    ) -> Result<Vec<Result<()>>> {
        walk::list(self, SCAN_THREADS, directories, sink)
    }

    fn complete(&self, files: &[&Entry]) -> Vec<Result<Attributes>> {
        assert!(files.is_empty(), "the listing is complete");
        Vec::new()
    }

    fn lack_paths(&self, fids: &[Fid]) -> Vec<bool> {
        vec![false; fids.len()]
    }

    fn mdt_of(&self, _: Fid) -> Result<MdtIndex> {
        unreachable!("no rule acts")
    }

    fn look_up(&self, fids: &[Fid]) -> Vec<Result<Lookup<Entry>>> {
        assert!(fids.iter().all(|fid| *fid == self.root()), "a first scan looks up only the root");
        vec![Ok(Lookup::Found(Node::Root.entry(0))); fids.len()]
    }

    fn inspect(&self, _: &[Fid], _: &[String]) -> Vec<Result<Lookup<Details>>> {
        unreachable!("no rule acts")
    }

    fn look_up_directories(&self, _: &[Fid]) -> Vec<Result<Directory>> {
        unreachable!("no file is deleted")
    }

    fn entry_at(&self, _: &[u8]) -> Result<Option<Entry>> {
        unreachable!("no file is deleted")
    }

    fn osts(&self) -> Result<Vec<Ost>> {
        unreachable!("no rule has a watermark")
    }
}
