//! `ctool recover`.

mod forged;
mod lost_file_system;
mod old_archive;
mod same_file_system;
mod without_catalog;

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coordinatool_archive::posix::MARKER;
use harness::{Ask, Request, Settings, Testbed, Value};

use super::Site;

const CATALOGS: &str = "catalog_interval: 1s\n";
const USER: u32 = 4242;

/// Returns `None` unless the tests run as root.
fn start_testbed(name: &str) -> Option<Testbed> {
    if !rustix::process::geteuid().is_root() {
        harness::skip("needs root, to set the origin of a recovered file");
        return None;
    }
    Some(Testbed::start(name))
}

fn archive_of(bed: &Testbed) -> String {
    bed.directory().join("destination1").display().to_string()
}

impl<'a> Site<'a> {
    /// Starts the successor of the file systems whose destinations are `old`.
    fn successor(bed: &'a Testbed, old: &[&str]) -> Self {
        fs::create_dir_all(Path::new(&archive_of(bed)).join(MARKER)).unwrap();
        let mut settings = Settings::new().line(format!("destination 1 {}", archive_of(bed)));
        for location in old {
            settings = settings.line(format!("old_destination 1 {location}"));
        }
        Self::with_destinations(bed, &settings, CATALOGS)
    }

    /// Archives all files, and returns the name of a catalog that shows them as archived.
    fn archive_with_catalog(&self) -> String {
        self.archive();
        self.engine.wait_for_catalogs()
    }

    /// Returns the summary of a recovery, and what it has listed for each path.
    #[track_caller]
    fn recover(&self, arguments: &str, code: i32) -> (Value, BTreeMap<String, Value>) {
        let mut lines = self.json_lines(&format!("recover {arguments}"), code);
        let summary = lines.pop().unwrap()["summary"].take();
        (summary, lines.into_iter().map(|line| (line["path"].as_str().unwrap().to_owned(), line)).collect())
    }

    fn rewrite_and_archive(&self, name: &str, content: &str) {
        self.read(name);
        self.write(&[(name, content)]);
        self.wait_until_dirty(name);
        self.run(&format!("file archive --wait {name}"), 0);
    }

    fn wait_until_dirty(&self, name: &str) {
        let flags = || self.bed.lustre().hsm_states(&[self.path(name)])[0].flags;
        self.bed.wait("the file is dirty", || flags() & lustreapi_sys::abi::HS_DIRTY != 0);
    }

    fn release(&self, name: &str) {
        self.bed.lustre().request(Ask::Release, &[self.path(name)], &Request::default());
    }

    /// Deletes a file, and waits until the request to remove its copy has ended.
    fn delete_and_remove(&self, name: &str) {
        let fid = self.fid(name);
        fs::remove_file(self.path(name)).unwrap();
        self.bed.lustre().remove_by_fid(&fid);
        self.bed.wait("the remove request has ended", || {
            let ledger = self.bed.lustre().ledger();
            ledger.iter().any(|entry| entry.fid == fid && entry.action == "REMOVE" && entry.has_ended())
        });
    }
}

/// Describes each entry below `top`, except for the directories of Lustre and coordinatool.
fn describe_tree(top: &Path, describe: impl Fn(&Path, &fs::Metadata) -> String) -> BTreeMap<PathBuf, String> {
    let mut entries = BTreeMap::new();
    let mut directories = vec![top.to_owned()];
    while let Some(directory) = directories.pop() {
        for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
            let stat = path.symlink_metadata().unwrap();
            let relative = path.strip_prefix(top).unwrap().to_owned();
            if [".lustre", ".coordinatool", ".coordinatool-policy"].map(Path::new).contains(&&*relative) {
                continue;
            }

            entries.insert(relative, describe(&path, &stat));
            if stat.is_dir() {
                directories.push(path);
            }
        }
    }
    entries
}

/// Returns what users can see of a tree without reading its files.
fn attributes_below(top: &Path) -> BTreeMap<PathBuf, String> {
    describe_tree(top, |path, stat| {
        let size = if stat.is_file() { stat.len() } else { 0 };
        let (mode, uid, gid, mtime) = (stat.mode(), stat.uid(), stat.gid(), stat.mtime());
        format!("{mode:o} {uid}:{gid} {size} {mtime} {:?}", path.read_link().ok())
    })
}

/// Returns a description of the copies in a directory that changes with any write to them.
fn copies_in(archive: &str) -> BTreeMap<PathBuf, String> {
    describe_tree(Path::new(archive), |_, stat| {
        format!("{} {}.{}", stat.ino(), stat.ctime(), stat.ctime_nsec())
    })
}
