//! Users at work on the embedded Lustre.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::{Ask, Client, Testbed};

/// Directories of the users' projects, one on each MDT.
pub const PROJECTS: [&str; 2] = ["climate", "genome"];

/// Owners of files, where we may give them away: accounts that every Linux has.
const USERS: [u32; 3] = [0, 1, 2];

/// Users who archive files, release some and need them again, until this is dropped. They want more than the movers can do
/// at once, so that something always waits.
pub struct Users(Arc<AtomicBool>);

impl Users {
    /// Sets them to work in the directories [`PROJECTS`], which must be there.
    pub fn start(bed: &Testbed) -> Self {
        /// So many requests of theirs are under way.
        const WANTED: usize = 14;
        let stop = Arc::new(AtomicBool::new(false));
        let client = bed.lustre().client().clone();
        let root = bed.mount(0).to_owned();
        let stopped = Arc::clone(&stop);
        std::thread::spawn(move || {
            let has_enough = || {
                let requests = client.get_param("mdt.*.hsm.actions").unwrap_or_default();
                let count = |status| requests.matches(status).count();
                count("status=WAITING") + count("status=STARTED") >= WANTED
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

/// One archive, and every third time a file of earlier is released and needed again. What is refused, because the person at
/// the shell has other plans with the file, is left alone.
fn work(client: &Client, root: &Path, step: usize) {
    /// Files of all users together.
    const FILES: usize = 60;
    /// So many steps later a file is needed again.
    const LATER: usize = 20;
    let path = |step: usize| {
        let number = step % FILES;
        root.join(PROJECTS[number % PROJECTS.len()]).join(format!("file{number:02}"))
    };
    let new = path(step);
    let written = fs::write(&new, format!("{step}\n").repeat(1000));
    // Only root may give files away.
    let _ = std::os::unix::fs::chown(&new, Some(USERS[step % USERS.len()]), None);
    let tag = format!("tag={}", PROJECTS[step % PROJECTS.len()]);
    if written.is_ok() {
        let _ = client.request(Ask::Archive as u32, 1, 0, &[&new], tag.as_bytes());
    }
    if step >= LATER && step.is_multiple_of(3) {
        let old = path(step - LATER);
        if client.request(Ask::Release as u32, 0, 0, &[&old], &[]).is_ok() {
            let _ = client.request(Ask::Restore as u32, 0, 0, &[&old], tag.as_bytes());
        }
    }
}
