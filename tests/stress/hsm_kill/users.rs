//! Simulated users that archive, release, restore and remove one file after another, so that there is always
//! more work than the movers can do.

use std::fs;
use std::path::PathBuf;

use harness::ledger::{Entry, Status};
use harness::{ARCHIVED, Ask, EXISTS, FileSet, RELEASED, Random, Request, Testbed};

/// The state that a file's user is waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Archived,
    Restored,
    Removed,
}

#[derive(Debug)]
struct UserFile {
    number: u32,
    path: PathBuf,
    fid: String,
    goal: Goal,
}

/// All users.
#[derive(Debug)]
pub struct Users<'bed> {
    bed: &'bed Testbed,
    random: Random,
    files: Vec<UserFile>,
    next: u32,
    busy: bool,
    finished: usize,
}

impl<'bed> Users<'bed> {
    /// Starts the workload with `files` files in use at a time.
    pub fn start(bed: &'bed Testbed, files: u32, seed: u64) -> Self {
        let mut users =
            Self { bed, random: Random::new(seed), files: Vec::new(), next: 0, busy: true, finished: 0 };
        users.create(files);
        users
    }

    fn create(&mut self, count: u32) {
        if count == 0 {
            return;
        }
        let set = FileSet::create(self.bed, self.next..self.next + count);
        let numbers = self.next..self.next + count;
        for ((number, path), fid) in numbers.zip(set.paths()).zip(set.fids()) {
            self.files.push(UserFile { number, path, fid, goal: Goal::Archived });
        }
        // Use three bytes of data, which `active_requests` shows without truncation.
        set.archive(&Request {
            archive_id: Some(1),
            data: format!("t={}", self.random.below(3)).into_bytes(),
        });
        self.next += count;
    }

    /// Stops creating new files.
    pub fn wind_down(&mut self) {
        self.busy = false;
    }

    /// Returns whether all files have been archived, restored and removed.
    pub fn are_finished(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns the number of files that were archived, restored and removed.
    pub fn finished(&self) -> usize {
        self.finished
    }

    /// Lists the unfinished files and the action that each is waiting for.
    pub fn pending_actions(&self) -> String {
        let pending_actions: Vec<String> = self
            .files
            .iter()
            .map(|file| format!("{} (file {}, {})", file.fid, file.number, action_name(file.goal)))
            .collect();
        pending_actions.join(", ")
    }

    /// Checks all files and submits the next request for each. `ledger` is a recent ledger, or empty.
    pub fn step(&mut self, ledger: &[Entry]) {
        let paths: Vec<PathBuf> = self.files.iter().map(|file| file.path.clone()).collect();
        let states = self.bed.lustre().hsm_states(&paths);
        let mut restore = Vec::new();
        let mut again = Vec::new();
        let mut remove = Vec::new();
        let mut gone = Vec::new();
        for (index, (file, state)) in self.files.iter_mut().zip(states).enumerate() {
            let has = |flag| state.flags & flag != 0;
            match file.goal {
                Goal::Archived if has(ARCHIVED) => {
                    file.goal = Goal::Restored;
                    restore.push(file.path.clone());
                }
                Goal::Restored if !has(RELEASED) => {
                    let found = fs::read_to_string(&file.path).expect("a file can be read");
                    assert_eq!(
                        found,
                        format!("foo.{}\n", file.number),
                        "safety violation: {} has the wrong content after its restore",
                        file.path.display()
                    );
                    file.goal = Goal::Removed;
                    remove.push(file.path.clone());
                }
                // A restore fails if its mover is killed while the MDT processes the completion, because the
                // volatile file is deleted with the process. The user then requests it again.
                Goal::Restored if failed(ledger, &file.fid, "RESTORE") => again.push(file.path.clone()),
                // The REMOVE fails if an earlier mover was killed after it had deleted the copy.
                Goal::Removed if !has(EXISTS) || failed(ledger, &file.fid, "REMOVE") => gone.push(index),
                _ => {}
            }
        }
        let request = Request::default();
        self.bed.lustre().request(Ask::Release, &restore, &request);
        self.bed.lustre().request(Ask::Restore, &restore, &request);
        self.bed.lustre().request(Ask::Restore, &again, &request);
        self.bed.lustre().request(Ask::Remove, &remove, &request);
        self.finished += gone.len();
        for index in gone.iter().rev() {
            self.files.swap_remove(*index);
        }
        if self.busy {
            self.create(gone.len() as u32);
        }
    }
}

/// Returns whether the file's latest request with this action has failed.
fn failed(ledger: &[Entry], fid: &str, action: &str) -> bool {
    let last = ledger.iter().rev().find(|entry| entry.fid == fid && entry.action == action);
    last.is_some_and(|entry| entry.status == Status::Failed)
}

fn action_name(goal: Goal) -> &'static str {
    match goal {
        Goal::Archived => "archive",
        Goal::Restored => "restore",
        Goal::Removed => "remove",
    }
}
