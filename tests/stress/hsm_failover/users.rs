//! Simulated users that archive, release, restore and remove files. They keep archiving and restoring while
//! removes are held.

use std::path::PathBuf;
use std::slice;

use harness::{ARCHIVED, Ask, FileSet, RELEASED, Request, Testbed};
use lustreapi_sys::abi::HUA_NONE;

/// The data of the requests that the gate can pause. The MDTs' listings do not truncate it.
pub const SLOW: &str = "slow";
/// The number of files that are being archived or restored at a time.
const FILES_IN_USE: usize = 24;
/// Each file whose number is a multiple of this has slow requests.
const SLOW_EVERY: u32 = 4;
/// The number of restored files that are kept for [`Users::remove_slowly`].
const SPARE_FILES: usize = 2;

#[derive(Debug)]
struct UserFile {
    number: u32,
    path: PathBuf,
    is_released: bool,
}

impl UserFile {
    fn request(&self) -> Request {
        if self.number.is_multiple_of(SLOW_EVERY) { Request::data(SLOW) } else { Request::default() }
    }
}

pub struct Users<'bed> {
    bed: &'bed Testbed,
    files: Vec<UserFile>,
    /// Restored files whose copies have not been removed yet.
    spare: Vec<PathBuf>,
    next: u32,
    is_busy: bool,
}

impl<'bed> Users<'bed> {
    pub fn new(bed: &'bed Testbed) -> Self {
        Self { bed, files: Vec::new(), spare: Vec::new(), next: 0, is_busy: true }
    }

    /// Submits the next request for each file whose previous one has completed.
    pub fn step(&mut self) {
        for mut file in std::mem::take(&mut self.files) {
            if self.advance(&mut file) {
                self.files.push(file);
            }
        }
        while self.is_busy && self.files.len() < FILES_IN_USE {
            let path = FileSet::create(self.bed, self.next..self.next + 1).path(self.next);
            let file = UserFile { number: self.next, path, is_released: false };
            self.submit(Ask::Archive, &file);
            self.files.push(file);
            self.next += 1;
        }
    }

    /// Returns `false` when the user is done with the file. A failed archive or restore is requested again, and
    /// the checker decides whether it was allowed to fail.
    fn advance(&mut self, file: &mut UserFile) -> bool {
        let client = self.bed.lustre().client();
        let (_, action, ..) = client.action(&file.path).unwrap();
        if action != HUA_NONE {
            return true;
        }
        let flags = client.state(&file.path).unwrap().flags;
        if flags & ARCHIVED == 0 {
            self.submit(Ask::Archive, file);
        } else if !file.is_released {
            match client.request(Ask::Release as u32, 0, 0, &[&file.path], &[]) {
                // A copytool still has the file open.
                Err(error) if error.errno() == Some(libc::EBUSY) => return true,
                result => result.unwrap(),
            }
            file.is_released = true;
            self.submit(Ask::Restore, file);
        } else if flags & RELEASED != 0 {
            self.submit(Ask::Restore, file);
        } else {
            assert_eq!(
                std::fs::read_to_string(&file.path).unwrap(),
                format!("foo.{}\n", file.number),
                "safety violation: {} has the wrong content after its restore",
                file.path.display()
            );
            if self.is_busy && self.spare.len() < SPARE_FILES {
                self.spare.push(file.path.clone());
            } else {
                self.bed.lustre().request(Ask::Remove, slice::from_ref(&file.path), &Request::default());
            }
            return false;
        }
        true
    }

    fn submit(&self, action: Ask, file: &UserFile) {
        self.bed.lustre().request(action, slice::from_ref(&file.path), &file.request());
    }

    /// Submits removes that the gate can pause, so that they are running during a takeover.
    pub fn remove_slowly(&mut self) {
        self.bed.lustre().request(Ask::Remove, &std::mem::take(&mut self.spare), &Request::data(SLOW));
    }

    /// Stops creating new files.
    pub fn wind_down(&mut self) {
        self.is_busy = false;
    }

    /// Returns whether all files have been archived and restored.
    pub fn are_finished(&self) -> bool {
        self.files.is_empty()
    }

    pub fn unfinished(&self) -> String {
        format!("{:?}", self.files)
    }
}
