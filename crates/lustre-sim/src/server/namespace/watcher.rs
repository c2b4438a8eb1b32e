//! Watches the backing directories with inotify.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use lustreapi_sys::Fid;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::changelog::Link;

const EVENT_BUFFER_BYTES: usize = 16 * 1024;

pub enum Notice {
    /// The name was created, removed or renamed.
    Name(Link),
    Modified(Link),
    Closed(Link),
    Attributes(Link),
    /// The kernel has dropped events.
    Overflow,
}

struct Directory {
    /// The open directory. The descriptor also keeps its inode number from being reused before the
    /// directory's removal is processed.
    fd: OwnedFd,
    watch: i32,
}

pub struct Watcher {
    inotify: OwnedFd,
    directories: BTreeMap<Fid, Directory>,
    by_watch: BTreeMap<i32, Fid>,
}

impl Watcher {
    pub fn new() -> io::Result<Self> {
        // Raise the limit on open files, because each watched directory needs a descriptor.
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?;
        let inotify = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        Ok(Self { inotify, directories: BTreeMap::new(), by_watch: BTreeMap::new() })
    }

    /// Starts watching a directory, and returns its [`Self::stable_path`].
    pub fn add(&mut self, fid: Fid, fd: OwnedFd) -> io::Result<PathBuf> {
        let names = WatchFlags::CREATE | WatchFlags::DELETE | WatchFlags::MOVE;
        let contents = WatchFlags::MODIFY | WatchFlags::CLOSE_WRITE | WatchFlags::ATTRIB;
        let path = proc_path(&fd);
        let watch = inotify::add_watch(&self.inotify, &path, names | contents | WatchFlags::EXCL_UNLINK)?;
        self.by_watch.insert(watch, fid);
        self.directories.insert(fid, Directory { fd, watch });
        Ok(path)
    }

    pub fn remove(&mut self, fid: Fid) {
        if let Some(directory) = self.directories.remove(&fid) {
            self.by_watch.remove(&directory.watch);
            // The kernel may already have removed the watch of a deleted directory.
            let _ = inotify::remove_watch(&self.inotify, directory.watch);
        }
    }

    /// Returns a path that follows the directory through renames, and that other processes can use too.
    pub fn stable_path(&self, fid: Fid) -> Option<PathBuf> {
        self.directories.get(&fid).map(|directory| proc_path(&directory.fd))
    }

    /// Returns the queued events, without waiting.
    pub fn drain(&self) -> Vec<Notice> {
        let mut buffer = [MaybeUninit::uninit(); EVENT_BUFFER_BYTES];
        let mut reader = inotify::Reader::new(&self.inotify, &mut buffer);
        let mut notices = Vec::new();
        while let Ok(event) = reader.next() {
            let flags = event.events().difference(ReadFlags::ISDIR);
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                notices.push(Notice::Overflow);
            }
            let (Some(&parent), Some(name)) = (self.by_watch.get(&event.wd()), event.file_name()) else {
                continue;
            };
            let link = Link { parent, name: OsStr::from_bytes(name.to_bytes()).to_owned() };
            notices.push(match flags {
                ReadFlags::MODIFY => Notice::Modified(link),
                ReadFlags::CLOSE_WRITE => Notice::Closed(link),
                _ if flags.contains(ReadFlags::ATTRIB) => Notice::Attributes(link),
                _ => Notice::Name(link),
            });
        }
        notices
    }
}

fn proc_path(fd: &OwnedFd) -> PathBuf {
    format!("/proc/{}/fd/{}", std::process::id(), fd.as_raw_fd()).into()
}
