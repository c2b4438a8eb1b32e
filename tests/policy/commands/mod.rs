//! The `ctool` commands that the policy engine's program runs.

mod audit;
mod check;
mod last_state;
mod recover;
mod reports;
mod rules;
mod s3;
mod search;
mod undelete;
mod users;

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Output};

use coordinatool_archive::posix::MARKER;
use harness::policy::Engine;
use harness::{Daemon, Mover, MoverSettings, Settings, Testbed, Value};

const POLICY: &str =
    "exclude: name == \"x.tmp\"\nrules:\n  - {name: archive, action: archive, quiet: 0s, every: 1h}\n";

/// An engine, the daemon, and a mover for the archives 1 and 2.
struct Site<'a> {
    bed: &'a Testbed,
    engine: Engine<'a>,
    _mover: Mover<'a>,
    _daemon: Daemon<'a>,
}

impl<'a> Site<'a> {
    fn start(bed: &'a Testbed, more_rules: &str) -> Self {
        let mut settings = Settings::new();
        for id in [1, 2] {
            let root = bed.directory().join(format!("destination{id}"));
            fs::create_dir_all(root.join(MARKER)).unwrap();
            settings = settings.line(format!("destination {id} {}", root.display()));
        }
        Self::with_destinations(bed, &settings, more_rules)
    }

    fn with_destinations(bed: &'a Testbed, settings: &Settings, more_rules: &str) -> Self {
        let _daemon = Daemon::start(bed, settings);
        let _mover = MoverSettings::new(bed, "mover", 1).native().root("").start(bed);
        Self { bed, engine: Engine::start(bed, &format!("{POLICY}{more_rules}")), _mover, _daemon }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.bed.mount(0).join(name)
    }

    fn fid(&self, name: &str) -> String {
        self.bed.lustre().fids(&[self.path(name)]).remove(0)
    }

    fn copy_path(&self, archive: u32, fid: &str) -> PathBuf {
        harness::copy_path(&self.bed.directory().join(format!("destination{archive}")), fid)
    }

    fn write(&self, files: &[(&str, &str)]) {
        for (name, content) in files {
            fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
            fs::write(self.path(name), content).unwrap();
        }
    }

    /// Restores the file if it is released.
    fn read(&self, name: &str) -> String {
        self.bed.lustre().read(&self.path(name)).finish_text().unwrap()
    }

    /// Archives all files, and waits until the index is complete and has their new state.
    fn archive(&self) {
        self.run("policy scan --wait --timeout 2m", 0);
        self.run("policy run archive --wait --timeout 2m", 0);
        self.bed.wait("the index has the new states", || {
            let found =
                self.output("find 'type == file and state == new and size > 0 and name != \"x.tmp\"'");
            found.status.success() && found.stdout.is_empty()
        });
    }

    fn wait_until_deleted(&self, name: &str) {
        let ending = format!("/{name}\0");
        self.bed.wait("the deletion is recorded", || {
            let found = self.output(&format!("find -0 --deleted {name}"));
            found.status.success() && String::from_utf8_lossy(&found.stdout).contains(&ending)
        });
    }

    /// Splits `line` at spaces outside of single quotes. The command runs in the root of the file system.
    fn command(&self, line: &str) -> Command {
        let mut command = self.engine.command("ctool");
        command.current_dir(self.bed.mount(0));
        for (index, part) in line.split('\'').enumerate() {
            command.args(if index % 2 == 0 { part.split_whitespace().collect() } else { vec![part] });
        }
        command
    }

    fn output(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Checks the exit code, and returns both output streams with relative paths.
    #[track_caller]
    fn run(&self, line: &str, code: i32) -> String {
        let output = self.output(line);
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let text = text.replace(&format!("{}/", self.bed.mount(0).display()), "");
        println!("$ ctool {line}\n{text}");
        assert_eq!(output.status.code(), Some(code));
        text
    }

    /// Returns the objects that a command prints with `--json`.
    #[track_caller]
    fn json_lines(&self, line: &str, code: i32) -> Vec<Value> {
        let text = self.run(&format!("{line} --json"), code);
        text.lines().filter(|line| line.starts_with('{')).map(|line| line.parse().unwrap()).collect()
    }

    /// Returns the last object that a command prints with `--json`.
    #[track_caller]
    fn json(&self, line: &str, code: i32) -> Value {
        self.json_lines(line, code).pop().unwrap()
    }

    /// Runs an undelete that is not a full success, and returns its result for the file `path`.
    #[track_caller]
    fn undelete_result(&self, arguments: &str, path: &str) -> Value {
        let results = self.json_lines(&format!("undelete {arguments}"), 1);
        results.into_iter().find(|result| result["path"] == path).unwrap()
    }
}

/// Sorts the lines, and joins them with spaces.
fn sorted(text: &str) -> String {
    let mut lines: Vec<_> = text.lines().collect();
    lines.sort_unstable();
    lines.join(" ")
}
