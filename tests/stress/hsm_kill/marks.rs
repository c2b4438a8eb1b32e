//! The journal that all movers append their steps ("marks") to. The order of its lines is the order of the
//! events.
//!
//! A copytool writes `received` when it accepts an action, `begun` after beginning it successfully, and
//! `ending` before it reports the completion; it does not touch the file after that. The test writes `killed`
//! while all processes of the mover are stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};

use harness::{Value, json};

/// Identifies a request by its cookie, its FID without brackets, and its action name.
pub type Key = (u64, String, String);

/// A mover's progress on a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Received,
    Begun,
}

/// Appends marks to the journal.
#[derive(Debug, Clone)]
pub struct Marker(PathBuf);

impl Marker {
    /// Records a mover's step on a request.
    pub fn add(&self, step: &str, mover: &str, key: &Key) {
        let (cookie, fid, action) = key;
        self.line(&json!({"step": step, "mover": mover, "action": action, "fid": fid, "cookie": cookie}));
    }

    /// Records that the mover is stopped and is about to be killed.
    pub fn killed(&self, mover: &str) {
        self.line(&json!({"step": "killed", "mover": mover}));
    }

    fn line(&self, value: &Value) {
        let mut file = File::options().append(true).create(true).open(&self.0).expect("marks can be written");
        file.write_all(format!("{value}\n").as_bytes()).expect("marks can be written");
    }
}

/// The state derived from the marks read so far, and the violations found in them.
#[derive(Debug)]
pub struct Marks {
    path: PathBuf,
    offset: u64,
    rest: Vec<u8>,
    /// The maximum number of concurrent requests on one mover, per action.
    limits: BTreeMap<&'static str, usize>,
    open: BTreeMap<(String, Key), Stage>,
    /// Attempts that have finished their work, but whose completion may not have reached the MDT.
    ending: BTreeSet<(String, Key)>,
    /// How often a request was begun.
    begun: BTreeMap<Key, usize>,
    received: BTreeSet<Key>,
    interrupted: BTreeSet<Key>,
    /// Requests that the mock C mover has completed on the MDT and holds until the daemon answers `done`.
    unacknowledged: BTreeSet<(String, Key)>,
    /// Requests that were in `unacknowledged` when their mover was killed.
    killed_unacknowledged: BTreeSet<Key>,
    lines: usize,
    by_copytools: usize,
    max_concurrent: usize,
    violations: Vec<String>,
}

impl Marks {
    /// Creates a reader for the journal at `path`.
    pub fn new(path: &Path, limits: &[(&'static str, usize)]) -> Self {
        Self {
            path: path.to_owned(),
            offset: 0,
            rest: Vec::new(),
            limits: limits.iter().copied().collect(),
            open: BTreeMap::new(),
            ending: BTreeSet::new(),
            begun: BTreeMap::new(),
            received: BTreeSet::new(),
            interrupted: BTreeSet::new(),
            unacknowledged: BTreeSet::new(),
            killed_unacknowledged: BTreeSet::new(),
            lines: 0,
            by_copytools: 0,
            max_concurrent: 0,
            violations: Vec::new(),
        }
    }

    /// Returns a writer for the same journal.
    pub fn marker(&self) -> Marker {
        Marker(self.path.clone())
    }

    /// Reads the marks that were appended since the last call.
    pub fn read(&mut self) {
        let Ok(mut file) = File::open(&self.path) else { return };
        file.seek(SeekFrom::Start(self.offset)).expect("the journal is seekable");
        let mut new = Vec::new();
        file.read_to_end(&mut new).expect("the journal can be read");
        self.offset += new.len() as u64;
        self.rest.extend_from_slice(&new);
        let whole = self.rest.iter().rposition(|&byte| byte == b'\n').map_or(0, |end| end + 1);
        let lines: Vec<u8> = self.rest.drain(..whole).collect();
        for line in lines.split(|&byte| byte == b'\n').filter(|line| !line.is_empty()) {
            let value = serde_json::from_slice(line).expect("a mark is JSON");
            self.take(&value);
        }
    }

    fn take(&mut self, mark: &Value) {
        self.lines += 1;
        self.by_copytools += usize::from(!mark["pid"].is_null());
        let text = |name: &str| mark[name].as_str().unwrap_or_default().to_owned();
        let step = text("step");
        let mover = text("mover");
        if step == "killed" {
            let gone: Vec<_> = self.open.keys().filter(|(owner, _)| *owner == mover).cloned().collect();
            for run in gone {
                self.open.remove(&run);
                self.interrupted.insert(run.1);
            }
            let unreported =
                self.ending.iter().filter(|(owner, _)| *owner == mover).map(|(_, key)| key.clone());
            self.interrupted.extend(unreported);
            self.ending.retain(|(owner, _)| *owner != mover);
            let held = self.unacknowledged.iter().filter(|(owner, _)| *owner == mover);
            self.killed_unacknowledged.extend(held.map(|(_, key)| key.clone()));
            self.unacknowledged.retain(|(owner, _)| *owner != mover);
            return;
        }
        let key = (mark["cookie"].as_u64().expect("the mark has a cookie"), text("fid"), text("action"));
        let run = (mover.clone(), key.clone());
        match step.as_str() {
            "received" => {
                self.received.insert(key.clone());
                if self.open.insert(run, Stage::Received).is_some() {
                    self.add_violation(format!("{mover} received {key:?} twice"));
                }
                let same = self
                    .open
                    .keys()
                    .filter(|(owner, (_, _, action))| *owner == mover && *action == key.2)
                    .count();
                self.max_concurrent = self.max_concurrent.max(same);
                if self.limits.get(key.2.as_str()).is_some_and(|&limit| same > limit) {
                    self.add_violation(format!("{mover} exceeds its limit with {same} {} requests", key.2));
                }
            }
            "begun" => {
                let others = |(owner, other): &(String, Key)| *owner != mover && *other == key;
                let also: Vec<_> =
                    self.open.iter().filter(|(run, stage)| others(run) && **stage == Stage::Begun).collect();
                if !also.is_empty() {
                    let text = format!("{key:?} begins on {mover} while it runs elsewhere: {also:?}");
                    self.add_violation(text);
                }
                self.open.insert(run, Stage::Begun);
                *self.begun.entry(key).or_default() += 1;
            }
            "ending" => {
                self.open.remove(&run);
                // The mock C mover, whose marks have no pid, cannot be killed during its call to the MDT.
                if mark["pid"].is_null() {
                    self.unacknowledged.insert(run);
                } else {
                    self.ending.insert(run);
                }
            }
            "dropped" => {
                self.open.remove(&run);
            }
            "acknowledged" => {
                self.unacknowledged.remove(&run);
            }
            "ended" => {
                self.ending.remove(&run);
            }
            other => self.add_violation(format!("unknown step {other:?}")),
        }
    }

    fn add_violation(&mut self, text: String) {
        self.violations.push(format!("mark {}: {text}", self.lines));
    }

    /// Returns the number of steps by real copytools, whose marks have a process id.
    pub fn copytool_steps(&self) -> usize {
        self.by_copytools
    }

    /// Returns the highest number of concurrent requests of one action on one mover.
    pub fn max_concurrent(&self) -> usize {
        self.max_concurrent
    }

    /// Returns the violations found so far.
    pub fn violations(&self) -> &[String] {
        &self.violations
    }

    /// Returns the running requests with their movers.
    pub fn running(&self) -> impl Iterator<Item = (&str, &Key)> {
        self.open.keys().map(|(mover, key)| (mover.as_str(), key))
    }

    /// Returns whether any mover has received the request.
    pub fn was_received(&self, key: &Key) -> bool {
        self.received.contains(key)
    }

    /// Returns how often the request was begun.
    pub fn times_begun(&self, key: &Key) -> usize {
        self.begun.get(key).copied().unwrap_or(0)
    }

    /// Returns whether a mover was killed while it ran the request or reported its completion to the MDT.
    pub fn was_interrupted(&self, key: &Key) -> bool {
        self.interrupted.contains(key)
    }

    /// Returns whether a mover was killed while it still held the request, so that the daemon may not have
    /// learned of its completion.
    pub fn was_held_at_a_kill(&self, key: &Key) -> bool {
        self.was_interrupted(key) || self.killed_unacknowledged.contains(key)
    }
}
