//! The faults. Each outage is over when [`Run::inject`] returns; damage stays.

use std::time::Duration;

use harness::{Ask, s3};

use super::Run;

#[derive(Debug, Clone, Copy)]
pub enum Fault {
    KillMover,
    KillServer,
    FillDirectory,
    FillBucket,
    /// The S3 server executes some writes without a response, and rejects deletions, so old copies stay.
    BreakRequests,
    WriteDuringArchive,
    CutCopies,
    FlipCopies,
    DeleteCopies,
}

pub const FAULTS: [Fault; 10] = [
    Fault::KillMover,
    Fault::KillMover,
    Fault::KillServer,
    Fault::FillDirectory,
    Fault::FillBucket,
    Fault::BreakRequests,
    Fault::WriteDuringArchive,
    Fault::CutCopies,
    Fault::FlipCopies,
    Fault::DeleteCopies,
];
const OUTAGE: Duration = Duration::from_millis(500);
const DAMAGED_PERCENT: u64 = 25;

impl Run<'_> {
    pub fn inject(&mut self, fault: Fault) {
        let wait = || std::thread::sleep(OUTAGE);
        match fault {
            Fault::KillMover => {
                let mover = &mut self.movers[self.random.below(2) as usize];
                mover.kill();
                mover.start_again();
            }
            Fault::KillServer => {
                self.storage.server.kill();
                self.storage.server.start_again();
            }
            Fault::FillDirectory => self.storage.while_directory_is_full(wait),
            Fault::FillBucket => {
                self.storage.proxy.inject("PUT", usize::MAX, s3::Fault::error(507, "XMinioStorageFull"));
                wait();
            }
            Fault::BreakRequests => {
                self.storage.proxy.inject("PUT", 2, s3::Fault::LoseResponse);
                self.storage.proxy.inject("PUT", 2, s3::Fault::FlipRequest);
                self.storage.proxy.inject("GET", 3, s3::Fault::CutResponse);
                self.storage.proxy.inject("DELETE", usize::MAX, s3::Fault::error(403, "AccessDenied"));
                wait();
            }
            Fault::WriteDuringArchive => {
                for file in self.files.iter_mut().filter(|file| file.request == Ask::Archive) {
                    file.modify(self.random);
                }
            }
            Fault::CutCopies | Fault::FlipCopies | Fault::DeleteCopies => self.damage_copies(fault),
        }
        self.storage.proxy.heal();
    }

    fn damage_copies(&mut self, fault: Fault) {
        for index in 0..self.files.len() {
            for &place in self.files[index].places() {
                if !self.random.chance(DAMAGED_PERCENT) {
                    continue;
                }
                let fid = &self.files[index].fid;
                let position = self.random.below(u64::MAX) as usize;
                let damaged = match fault {
                    Fault::CutCopies => {
                        self.storage.edit(place, fid, |data| data.truncate(position % data.len()))
                    }
                    Fault::FlipCopies => self.storage.edit(place, fid, |data| {
                        let offset = position / 8 % data.len();
                        data[offset] ^= 1 << (position % 8);
                    }),
                    _ => self.storage.delete(place, fid),
                };
                if damaged.is_some() {
                    println!("damaged the copy of {fid} in the {place:?}");
                    self.files[index].damaged.push(place);
                    self.count("copies damaged");
                }
            }
        }
    }
}
