//! Simulated users of the embedded Lustre.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::{Ask, Client, Testbed};

/// Directories of the users' projects, one on each MDT.
pub const PROJECTS: [&str; 2] = ["climate", "genome"];

/// The uids of the file owners, if the demo runs as root. These accounts exist on every Linux system.
const USERS: [u32; 3] = [0, 1, 2];

/// Simulated users who archive, release and restore files until this value is dropped. They submit more
/// requests than the movers can run, so the queue is never empty.
pub struct Users(Arc<AtomicBool>);

impl Users {
    /// Starts the users in the directories [`PROJECTS`], which must exist.
    pub fn start(bed: &Testbed) -> Self {
        /// The number of unfinished requests that the users maintain.
        const TARGET_REQUESTS: usize = 14;
        let stop = Arc::new(AtomicBool::new(false));
        let client = bed.lustre().client().clone();
        let root = bed.mount(0).to_owned();
        let stopped = Arc::clone(&stop);
        std::thread::spawn(move || {
            let has_enough = || {
                let requests = client.get_param("mdt.*.hsm.actions").unwrap_or_default();
                let count = |status| requests.matches(status).count();
                count("status=WAITING") + count("status=STARTED") >= TARGET_REQUESTS
            };
            for step in 0.. {
                while has_enough() && !stopped.load(Ordering::Relaxed) {
                    std::thread::sleep(Duration::from_millis(300));
                }
                if stopped.load(Ordering::Relaxed) || super::is_ending() {
                    return;
                }
                work(&client, &root, step);
            }
        });
        Self(stop)
    }
}

impl Drop for Users {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Writes and archives one file. Every third step also releases and restores an earlier file. Errors are
/// ignored, because the person at the shell may have changed the file.
fn work(client: &Client, root: &Path, step: usize) {
    /// The total number of files.
    const FILES: usize = 60;
    /// The number of steps between archiving a file and restoring it.
    const RESTORE_DELAY_STEPS: usize = 20;
    let path = |step: usize| {
        let number = step % FILES;
        root.join(PROJECTS[number % PROJECTS.len()]).join(format!("file{number:02}"))
    };
    let new = path(step);
    let written = fs::write(&new, format!("{step}\n").repeat(1000));
    // This fails without root, which is harmless.
    let _ = std::os::unix::fs::chown(&new, Some(USERS[step % USERS.len()]), None);
    let tag = format!("tag={}", PROJECTS[step % PROJECTS.len()]);
    if written.is_ok() {
        let _ = client.request(Ask::Archive as u32, 1, 0, &[&new], tag.as_bytes());
    }
    if step >= RESTORE_DELAY_STEPS && step.is_multiple_of(3) {
        let old = path(step - RESTORE_DELAY_STEPS);
        if client.request(Ask::Release as u32, 0, 0, &[&old], &[]).is_ok() {
            let _ = client.request(Ask::Restore as u32, 0, 0, &[&old], tag.as_bytes());
        }
    }
}
