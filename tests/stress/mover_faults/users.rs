//! The files, their true content, and the requests that users submit for them.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::time::SystemTime;

use harness::{Ask, Random, Request, Testbed};
use lustreapi_sys::abi::{HS_ARCHIVED, HS_DIRTY, HS_LOST, HS_RELEASED};

use super::storage::{ARCHIVES, Place};

pub struct UserFile {
    pub path: PathBuf,
    pub fid: String,
    /// An index into [`ARCHIVES`].
    pub archive: usize,
    pub content: Vec<u8>,
    /// The request of the current round.
    pub request: Ask,
    /// The copies that the test has damaged and that were not replaced since.
    pub damaged: Vec<Place>,
    /// A restore has failed because all copies are damaged.
    pub is_lost: bool,
}

impl UserFile {
    pub fn create(bed: &Testbed, archive: usize, random: &mut Random) -> Self {
        bed.lustre().make_directory("files", 0);
        let path = bed.mount(0).join(format!("files/{:016x}", random.below(u64::MAX)));
        let content = random_content(random);
        fs::write(&path, &content).unwrap();
        let fid = bed.lustre().fids(std::slice::from_ref(&path)).remove(0);
        Self { path, fid, archive, content, request: Ask::Archive, damaged: Vec::new(), is_lost: false }
    }

    pub fn places(&self) -> &'static [Place] {
        ARCHIVES[self.archive]
    }

    pub fn is_released(&self, bed: &Testbed) -> bool {
        self.flags(bed) & HS_RELEASED != 0
    }

    /// Returns whether Lustre relies on the copies: the file is released, or could be.
    pub fn is_archived(&self, bed: &Testbed) -> bool {
        self.is_released(bed) || self.flags(bed) & (HS_ARCHIVED | HS_DIRTY | HS_LOST) == HS_ARCHIVED
    }

    fn flags(&self, bed: &Testbed) -> u32 {
        bed.lustre().client().state(&self.path).unwrap().flags
    }

    /// Chooses the next request, and releases or rewrites the file for it.
    pub fn prepare(&mut self, bed: &Testbed, random: &mut Random) {
        if self.is_lost {
            fs::remove_file(&self.path).unwrap();
            *self = Self::create(bed, self.archive, random);
        }
        self.request = match random.below(10) {
            _ if self.is_released(bed) => Ask::Restore,
            0..5 if self.is_archived(bed) => {
                bed.lustre().request(Ask::Release, std::slice::from_ref(&self.path), &Request::default());
                Ask::Restore
            }
            5 if self.is_archived(bed) => Ask::Remove,
            6 => {
                self.content = random_content(random);
                fs::write(&self.path, &self.content).unwrap();
                self.modify(random);
                Ask::Archive
            }
            _ => {
                self.modify(random);
                Ask::Archive
            }
        };
    }

    pub fn submit(&self, bed: &Testbed) {
        let request = Request::archive(self.archive as u32 + 1);
        bed.lustre().request(self.request, std::slice::from_ref(&self.path), &request);
    }

    /// Changes one byte, so that the length does not reveal an outdated copy.
    pub fn modify(&mut self, random: &mut Random) {
        let offset = random.below(self.content.len() as u64) as usize;
        self.content[offset] = self.content[offset].wrapping_add(1);
        let file = File::options().write(true).open(&self.path).unwrap();
        file.write_all_at(&self.content[offset..=offset], offset as u64).unwrap();
        // The embedded Lustre detects writes by the mtime, for which the kernel uses a coarse clock.
        file.set_modified(SystemTime::now()).unwrap();
    }
}

fn random_content(random: &mut Random) -> Vec<u8> {
    let max_bytes = match random.below(12) {
        0 => 20 << 20,
        1..7 => 2 << 20,
        _ => 40 << 10,
    };
    let size = 1 + random.below(max_bytes) as usize;
    let mut content = random.bytes(size);
    if random.chance(25) {
        content.truncate(size / 2);
        content.append(&mut vec![0; size - size / 2]);
    }
    content
}
