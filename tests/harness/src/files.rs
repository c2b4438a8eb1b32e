//! Test files, and HSM requests for them as a user would make with `lfs`.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use crate::ledger::{self, Entry};
use crate::lustre::Ask;
use crate::testbed::Testbed;

/// State flag of `lfs hsm_state`: the file has a copy in the archive, perhaps an old one.
pub const EXISTS: u32 = 0x1;
/// State flag: the file's data is only in the archive.
pub const RELEASED: u32 = 0x4;
/// State flag: the copy in the archive is complete.
pub const ARCHIVED: u32 = 0x8;

/// Options of an HSM request.
#[derive(Debug, Clone, Default)]
pub struct Request {
    /// `--archive`; `None` leaves the choice to the MDT.
    pub archive_id: Option<u32>,
    /// `--data`.
    pub data: Vec<u8>,
}

impl Request {
    /// Returns options with this `--data` value.
    pub fn data(data: impl AsRef<[u8]>) -> Self {
        Self { archive_id: None, data: data.as_ref().to_vec() }
    }

    /// Returns options with this archive id.
    pub fn archive(id: u32) -> Self {
        Self { archive_id: Some(id), data: Vec::new() }
    }
}

/// Files `file.N` with the content `foo.N`, the even ones on the first MDT and the odd ones on the second.
#[derive(Debug)]
pub struct FileSet<'bed> {
    bed: &'bed Testbed,
    numbers: Vec<u32>,
}

impl<'bed> FileSet<'bed> {
    /// Writes the files.
    pub fn create(bed: &'bed Testbed, numbers: Range<u32>) -> Self {
        for mdt in 0..bed.mdts() {
            bed.lustre().make_directory(&directory(mdt), mdt);
        }
        let set = Self { bed, numbers: numbers.collect() };
        for &number in &set.numbers {
            fs::write(set.path(number), content(number)).expect("cannot write a test file");
        }
        set
    }

    /// Returns the subset of files with these numbers.
    pub fn part(&self, numbers: Range<u32>) -> Self {
        Self {
            bed: self.bed,
            numbers: self.numbers.iter().copied().filter(|n| numbers.contains(n)).collect(),
        }
    }

    pub fn len(&self) -> usize {
        self.numbers.len()
    }

    pub fn is_empty(&self) -> bool {
        self.numbers.is_empty()
    }

    /// Returns the path of the file with this number.
    pub fn path(&self, number: u32) -> PathBuf {
        let mdt = number as usize % self.bed.mdts();
        self.bed.mount(0).join(directory(mdt)).join(format!("file.{number}"))
    }

    pub fn paths(&self) -> Vec<PathBuf> {
        self.numbers.iter().map(|&number| self.path(number)).collect()
    }

    /// Returns the FIDs without brackets, in file order.
    pub fn fids(&self) -> Vec<String> {
        self.bed.lustre().fids(&self.paths())
    }

    /// Submits archive requests.
    pub fn archive(&self, request: &Request) {
        self.bed.lustre().request(Ask::Archive, &self.paths(), request);
    }

    /// Submits restore requests.
    pub fn restore(&self, request: &Request) {
        self.bed.lustre().request(Ask::Restore, &self.paths(), request);
    }

    /// Submits requests to remove the archived copies.
    pub fn remove(&self, request: &Request) {
        self.bed.lustre().request(Ask::Remove, &self.paths(), request);
    }

    /// Cancels the files' requests.
    pub fn cancel(&self) {
        self.bed.lustre().request(Ask::Cancel, &self.paths(), &Request::default());
    }

    /// Releases the files, which must be archived.
    pub fn release(&self) {
        self.bed.lustre().request(Ask::Release, &self.paths(), &Request::default());
    }

    /// Returns the archive ids that `lfs hsm_state` shows, in file order.
    pub fn archive_ids(&self) -> Vec<u32> {
        self.bed.lustre().hsm_states(&self.paths()).into_iter().map(|state| state.archive_id).collect()
    }

    /// Returns the HSM state flags, in file order.
    pub fn states(&self) -> Vec<u32> {
        self.bed.lustre().hsm_states(&self.paths()).into_iter().map(|state| state.flags).collect()
    }

    /// Returns the number of archived files.
    pub fn archived(&self) -> usize {
        self.states().iter().filter(|&&state| state & ARCHIVED != 0).count()
    }

    /// Waits until all files are archived.
    pub fn wait_archived(&self) {
        self.bed.wait(&format!("{} files are archived", self.len()), || self.archived() == self.len());
    }

    /// Waits until no file is released, and verifies the content.
    pub fn wait_restored(&self) {
        self.bed.wait(&format!("{} files are restored", self.len()), || {
            self.states().iter().all(|state| state & RELEASED == 0)
        });
        self.check_contents();
    }

    /// Waits until no file is archived.
    pub fn wait_removed(&self) {
        self.bed.wait(&format!("{} copies are removed", self.len()), || self.archived() == 0);
    }

    /// Waits until the MDTs have completed all requests for these files, and returns their ledger entries.
    pub fn wait_ended(&self) -> Vec<Entry> {
        self.bed.wait_for(&format!("all requests for {} files have completed", self.len()), || {
            let entries = self.entries();
            entries.iter().all(Entry::has_ended).then_some(entries)
        })
    }

    /// Returns the ledger entries for these files.
    pub fn entries(&self) -> Vec<Entry> {
        let fids: BTreeSet<String> = self.fids().into_iter().collect();
        self.bed.lustre().ledger().into_iter().filter(|entry| fids.contains(&entry.fid)).collect()
    }

    /// Asserts that each file has its original content.
    pub fn check_contents(&self) {
        for &number in &self.numbers {
            let found = fs::read(self.path(number)).expect("cannot read a test file");
            assert_eq!(
                String::from_utf8_lossy(&found),
                content(number),
                "content of {}",
                self.path(number).display()
            );
        }
    }

    /// Asserts that each file had exactly one request with this action, and that it completed once and
    /// successfully.
    pub fn check_each_done_once(&self, action: &str) {
        let entries = self.entries();
        for fid in self.fids() {
            let of_file: Vec<&Entry> =
                entries.iter().filter(|e| e.fid == fid && e.action == action).collect();
            assert_eq!(of_file.len(), 1, "{action} requests of {fid}: {of_file:?}");
            let entry = of_file[0];
            assert_eq!((entry.status, entry.accepted_ends), (ledger::Status::Succeeded, 1), "{entry:?}");
        }
    }
}

/// Returns the name of the directory for an MDT's files.
fn directory(mdt: usize) -> String {
    format!("tests{mdt}")
}

fn content(number: u32) -> String {
    format!("foo.{number}\n")
}

/// Writes an executable file that can be run immediately.
///
/// A child process does the writing. If this process opened the file, a child forked by another thread could
/// inherit the descriptor, and running the file would fail with "text file busy".
pub fn write_program(path: &std::path::Path, text: &str) {
    use std::io::Write;
    use std::process::{Command, Stdio};

    let mut writer = Command::new("sh")
        .args(["-c", "cat >\"$1\" && chmod 755 \"$1\"", "sh"])
        .arg(path)
        .stdin(Stdio::piped())
        .spawn()
        .expect("cannot start sh");
    writer
        .stdin
        .take()
        .expect("standard input is piped")
        .write_all(text.as_bytes())
        .expect("cannot write to sh");
    assert!(writer.wait().expect("cannot wait for sh").success(), "cannot write {}", path.display());
}
