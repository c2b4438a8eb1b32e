//! `archive`, `restore`, `release`, `remove` and `wait`: what users ask of HSM for their files, on any node that has the file
//! system mounted.
//!
//! Lustre itself is asked, through the files: no daemon is needed, and no other right than the files' own. [`list`] says which
//! files are meant, [`aim`] what may be asked for them, `request` asks, `wait` looks until it is so, `progress` tells.

mod daemon;
pub mod list;
pub mod operation;
pub mod options;
mod progress;
mod request;
mod wait;

#[doc(hidden)]
pub use operation as aim;

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use lustreapi_sys::Fid;
use serde::Serialize;

use self::list::Named;
use self::operation::Aim;
use self::options::{Files, Patience};
use self::progress::Amount;
use super::console::{complain, print};
use super::hsm::options::{Command, Options, Place};
use super::hsm::render::count;
use super::hsm::{Outcome, Run, Stop, print_json};
use super::text::{one_line, size, span};
use crate::lustre::file::{self, LookError, Mounts, most_files};

/// So many questions are under way at the same time: what takes time is the way to the servers.
const AT_ONCE: usize = 8;

/// What is to be done.
#[derive(Debug)]
struct Job<'a> {
    aim: Aim,
    archive_id: u32,
    data: &'a [u8],
    /// Lustre is asked for it; else somebody has done that.
    asks: bool,
    /// How long to wait for the end; `None` for not at all.
    wait: Option<Patience>,
    place: &'a Place,
}

/// A file that is not yet as it should be.
#[derive(Debug)]
struct Pending {
    path: PathBuf,
    fid: Fid,
    size: u64,
    mount: usize,
    /// Lustre has taken the request.
    asked: bool,
    /// Bytes that were moved when its request was last looked at.
    moved: u64,
    /// When that was.
    looked: Option<Instant>,
}

/// A file for which it does not work.
#[derive(Debug, Serialize)]
struct Failure {
    path: String,
    error: String,
}

/// What has become of all files.
#[derive(Debug, Default)]
struct Report {
    /// Were so already.
    already: u64,
    /// Were done while it was waited for.
    done: Amount,
    /// Directories and the like in lists.
    left_out: u64,
    failures: Vec<Failure>,
}

impl Report {
    /// Tells a failure at once: the rest may take hours.
    fn fail(&mut self, path: &Path, error: impl Into<String>) {
        let failure = Failure { path: path.display().to_string(), error: error.into() };
        complain(&format!("{}: {}", one_line(&failure.path), failure.error));
        self.failures.push(failure);
    }
}

/// Runs a subcommand about files; `None` if it is another one.
pub fn run(options: &Options) -> Option<Run> {
    let place = &options.place;
    let new = |aim| Job { aim, archive_id: 0, data: &[], asks: true, wait: None, place };
    let (job, ask) = match &options.command {
        Command::Archive(options) => (Job { archive_id: options.archive, ..new(Aim::Archive) }, &options.ask),
        Command::Restore(ask) => (new(Aim::Restore), ask),
        Command::Remove(ask) => (new(Aim::Remove), ask),
        Command::Release(release) if release.mover().is_none() => {
            return Some(new(Aim::Release).run(&release.which, release.plain.json));
        }
        Command::Wait(wait) => {
            let job = Job { asks: false, wait: Some(wait.patience), ..new(wait.aim) };
            return Some(job.run(&wait.which, wait.plain.json));
        }
        _ => return None,
    };
    let waits = ask.wait || ask.patience.timeout.is_some();
    let job = Job { data: ask.data.as_bytes(), wait: waits.then_some(ask.patience), ..job };
    Some(job.run(&ask.which, ask.plain.json))
}

/// Calls `work` for each item, several at a time. The results are in order.
fn at_once<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let next = AtomicUsize::new(0);
    let some = || {
        let mut own = Vec::new();
        loop {
            let at = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(at) else { return own };
            own.push((at, work(item)));
        }
    };
    let mut results: Vec<(usize, R)> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..AT_ONCE.min(items.len())).map(|_| scope.spawn(some)).collect();
        let ended = workers.into_iter().map(|worker| worker.join());
        ended.flat_map(|own| own.unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    });
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

impl Files {
    /// All files that are meant.
    fn find(&self, report: &mut Report) -> Result<Vec<Named>, Stop> {
        let mut found = Vec::new();
        let lists = self.from_file.iter().chain(self.files.iter().filter(|file| file.as_os_str() == "-"));
        if lists.clone().filter(|list| list.as_os_str() == "-").count() > 1 {
            return Err(Stop::Usage("standard input can be read once only".to_owned()));
        }
        if self.files.is_empty() && self.from_file.is_empty() {
            return Err(Stop::Usage("which files? Name them, or a list with --from-file".to_owned()));
        }
        for list in lists {
            found.extend(list::read(list, self.null).map_err(Stop::Failed)?);
        }
        for path in self.files.iter().filter(|file| file.as_os_str() != "-") {
            if self.recursive && path.is_dir() {
                found.extend(list::below(path, &mut |path, error| report.fail(&path, file::text(&error))));
            } else {
                found.push(Named { path: path.clone(), listed: false });
            }
        }
        Ok(found)
    }
}

impl Job<'_> {
    fn run(&self, which: &Files, json: bool) -> Run {
        let most = most_files(self.data.len())
            .ok_or_else(|| Stop::Usage("--data: longer than Lustre takes, which is 1649 bytes".to_owned()))?;
        let begun = Instant::now();
        let mut report = Report::default();
        let named = which.find(&mut report)?;
        let mut mounts = Mounts::default();
        let mut pending = self.sort(named, &mut mounts, &mut report);
        if self.asks {
            self.request(&mounts, most, &mut pending, &mut report);
        }
        let asked = pending.len() as u64;
        if let Some(patience) = self.wait {
            self.wait(&patience, begun, &mounts, most, &mut pending, &mut report);
        }
        let left = if self.wait.is_some() { pending.len() as u64 } else { 0 };
        if json {
            print_json(&serde_json::json!({
                "action": self.aim.words().0,
                "already": report.already,
                "requested": asked,
                "done": report.done.files,
                "bytes": report.done.bytes,
                "left": left,
                "left_out": report.left_out,
                "failed": report.failures,
                "seconds": begun.elapsed().as_secs_f64(),
            }))?;
        } else {
            print(&self.summary(&report, asked, left, begun.elapsed()));
        }
        Ok(match (report.failures.is_empty(), left) {
            (false, _) => Outcome::Failed,
            (true, 0) => Outcome::Done,
            (true, _) => Outcome::TimedOut,
        })
    }

    /// Looks at all files: what is so already, what cannot be, and what is left.
    fn sort(&self, named: Vec<Named>, mounts: &mut Mounts, report: &mut Report) -> Vec<Pending> {
        let looks = at_once(&named, |named| file::look(&named.path));
        let mut pending = Vec::new();
        // Lists have names twice, and files have several.
        let mut known = HashSet::new();
        for (Named { path, listed }, look) in named.into_iter().zip(looks) {
            // People write comments into lists.
            let is_comment = path.as_os_str().as_encoded_bytes().starts_with(b"#");
            let found = look.map_err(|error| match error {
                LookError::Directory | LookError::Special if listed => report.left_out += 1,
                LookError::Open(_) if listed && is_comment => report.left_out += 1,
                LookError::Directory => report.fail(&path, format!("{error}: -r is for the files below it")),
                _ => report.fail(&path, error.to_string()),
            });
            let Ok(found) = found else { continue };
            let obstacle = self.aim.obstacle(&found, self.archive_id);
            // A copy in another archive is not the one that is wanted.
            let elsewhere =
                self.aim == Aim::Archive && obstacle.is_some() && found.archive_id != self.archive_id;
            if self.aim.is_reached(found.flags) && !(elsewhere && self.archive_id != 0) {
                report.already += 1;
            } else if let Some(obstacle) = obstacle {
                report.fail(&path, obstacle);
            } else {
                match mounts.of(&path, &found) {
                    Ok(mount) if !known.insert((mount, found.fid)) => {}
                    Ok(mount) => pending.push(Pending {
                        path,
                        fid: found.fid,
                        size: found.size,
                        mount,
                        asked: !self.asks,
                        moved: 0,
                        looked: None,
                    }),
                    Err(error) => report.fail(&path, file::text(&error)),
                }
            }
        }
        pending
    }

    fn summary(&self, report: &Report, asked: u64, left: u64, took: Duration) -> String {
        let (verb, done) = self.aim.words();
        let mut parts = Vec::new();
        if self.wait.is_some() {
            let files = count(report.done.files, "file");
            parts.push(format!("{files} {done} ({}) in {}", size(report.done.bytes), span(took)));
        } else if self.aim == Aim::Release {
            parts.push(format!("{} {done}", count(report.done.files, "file")));
        } else {
            parts.push(format!("{verb} requested for {}", count(asked, "file")));
        }
        let mut add = |number: u64, what: &str| {
            if number > 0 {
                parts.push(format!("{number} {what}"));
            }
        };
        add(report.already, if self.aim == Aim::Restore { "there already" } else { "so already" });
        add(report.failures.len() as u64, "failed");
        add(left, "still under way");
        add(report.left_out, "left out: not files");
        parts.join(", ") + "\n"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_in_order() {
        let items: Vec<u64> = (0..1000).collect();
        let twice = at_once(&items, |item| item * 2);
        assert!(twice.iter().zip(&items).all(|(twice, item)| *twice == item * 2) && twice.len() == 1000);
        assert!(at_once(&[0; 0], |item: &i32| *item).is_empty());
    }
}
