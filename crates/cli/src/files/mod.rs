//! `archive`, `restore`, `release`, `remove` and `wait`: what users ask of HSM for their files, on any node that has the file
//! system mounted.
//!
//! Lustre itself is asked, through the files: no daemon is needed, and no other right than the files' own. [`list`] reads file
//! lists, `select` finds the files that need a request, [`operation`] has Lustre's rules for each action, `request` submits the
//! requests, `wait` polls for their completion, and `progress` reports it.

mod daemon;
pub mod list;
pub mod operation;
pub mod options;
mod progress;
mod request;
mod select;
mod wait;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use coordinatool_cli_common::console::{complain, print};
use coordinatool_cli_common::text::{count, size, span};
use coordinatool_lustre::file::{Mounts, most_files};
use lustreapi_sys::Fid;
use serde::Serialize;

use self::operation::Aim;
use self::options::{Files, Patience};
use self::progress::Amount;
use super::hsm::options::{Command, Options, Place};
use super::hsm::{Outcome, Run, Stop, print_json};

/// So many questions are under way at the same time: what takes time is the way to the servers.
const AT_ONCE: usize = 8;

/// What is to be done.
#[derive(Debug)]
struct Job<'a> {
    aim: Aim,
    archive_id: u32,
    data: &'a [u8],
    /// Archive files that have an up-to-date copy, too.
    force: bool,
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
    /// Lustre considers its copy up to date, and ignores an archive request until the file is marked dirty.
    needs_dirty_flag: bool,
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
        complain(&format!("{}: {}", shown(path), failure.error));
        self.failures.push(failure);
    }
}

/// A path for a message: in quotes and with escapes if it has characters that would be invisible.
fn shown(path: &Path) -> String {
    match path.to_str() {
        Some(text) if text.trim() == text && !text.contains(char::is_control) => text.to_owned(),
        _ => format!("{path:?}"),
    }
}

/// Runs a subcommand about files; `None` if it is another one.
pub fn run(options: &Options) -> Option<Run> {
    let place = &options.place;
    let new = |aim| Job { aim, archive_id: 0, data: &[], force: false, asks: true, wait: None, place };
    let (job, ask) = match &options.command {
        Command::Archive(options) => {
            (Job { archive_id: options.archive, force: options.force, ..new(Aim::Archive) }, &options.ask)
        }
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

impl Job<'_> {
    fn run(&self, which: &Files, json: bool) -> Run {
        let most = most_files(self.data.len())
            .ok_or_else(|| Stop::Usage("--data: longer than Lustre takes, which is 1649 bytes".to_owned()))?;
        let begun = Instant::now();
        let mut report = Report::default();
        let mut mounts = Mounts::default();
        let mut pending = self.select(which, &mut mounts, &mut report)?;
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
    fn invisible_characters_of_a_path_are_shown() {
        assert_eq!(shown(Path::new("run 7/\u{e4}")), "run 7/\u{e4}");
        assert_eq!(shown(Path::new("a ")), r#""a ""#);
        assert_eq!(shown(Path::new("a\rb")), r#""a\rb""#);
    }

    #[test]
    fn results_are_in_order() {
        let items: Vec<u64> = (0..1000).collect();
        let twice = at_once(&items, |item| item * 2);
        assert!(twice.iter().zip(&items).all(|(twice, item)| *twice == item * 2) && twice.len() == 1000);
        assert!(at_once(&[0; 0], |item: &i32| *item).is_empty());
    }
}
