//! Runs `coordinatool-policy` on a test bed.

use std::path::PathBuf;
use std::process::{Command, Output};

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::ha::http::{Answer, ask};
use crate::process::{Process, TEST_VARIABLE};
use crate::testbed::Testbed;
use crate::wait::wait_limit;
use crate::{Daemon, FileSet, Mover, MoverSettings, RELEASED, Request, Settings};

/// A policy that archives every file at once.
pub const ARCHIVE: &str = "rules:\n  - {name: archive, action: archive, quiet: 0s, every: 1s}";
/// A policy that releases every archived file, when a test runs its rule.
pub const RELEASE: &str = "rules:\n  - {name: release, action: release, when: size > 0, every: 1h}";

/// Registers a changelog user on each MDT. The first call registers `cl1`.
pub fn register_changelog_users(bed: &Testbed) {
    for mdt in 0..bed.mdts() {
        bed.lustre()
            .client()
            .register_changelog_user(mdt as u32, None)
            .expect("cannot register a changelog user");
    }
}

#[derive(Debug)]
pub struct Engine<'bed> {
    bed: &'bed Testbed,
    name: String,
    process: Option<Process>,
}

impl<'bed> Engine<'bed> {
    /// Registers a changelog user, starts an engine, and waits for its first scan.
    pub fn start(bed: &'bed Testbed, policy: &str) -> Self {
        register_changelog_users(bed);
        let mut engine = Self::new(bed, "policy", policy);
        engine.spawn();
        engine.wait_scanned();
        engine
    }

    /// Only writes the policy file. Engines with different names have different indexes and sockets.
    pub fn new(bed: &'bed Testbed, name: &str, policy: &str) -> Self {
        let engine = Self { bed, name: name.to_owned(), process: None };
        engine.write_policy(policy);
        engine
    }

    /// Adds the test bed's paths and the changelog user `cl1`, unless `policy` has these keys.
    pub fn write_policy(&self, policy: &str) {
        let mut text = format!("{policy}\n");
        for (key, value) in [
            ("mount", self.bed.mount(0).to_owned()),
            ("changelog_user", "cl1".into()),
            ("state_dir", self.state_dir()),
            ("api_socket", self.socket()),
            ("hsm_daemon", self.bed.api_socket()),
        ] {
            if !policy.lines().any(|line| line.starts_with(&format!("{key}:"))) {
                text += &format!("{key}: {}\n", value.display());
            }
        }
        std::fs::write(self.policy_path(), text).expect("cannot write the policy file");
    }

    pub fn policy_path(&self) -> PathBuf {
        self.bed.directory().join(format!("{}.yaml", self.name))
    }

    pub fn state_dir(&self) -> PathBuf {
        self.bed.directory().join(format!("{}-state", self.name))
    }

    pub fn socket(&self) -> PathBuf {
        self.bed.directory().join(format!("{}.sock", self.name))
    }

    /// Returns a command with the environment of this engine's host.
    pub fn command(&self, program: &str) -> Command {
        let bed = self.bed;
        if !bed.configuration().exists() {
            bed.configure(&crate::Settings::new());
        }
        let path = std::env::var("PATH").unwrap_or_default();
        let mut command = Command::new(bed.programs().path(program));
        command
            .env("PATH", format!("{}/.lustre/bin:{path}", bed.mount(0).display()))
            .env("COORDINATOOL_POLICY", self.policy_path())
            .env("COORDINATOOL_CONF", bed.configuration())
            .env(TEST_VARIABLE, bed.directory());
        bed.set_preload(&mut command, Some(bed.liblustreapi()));
        command
    }

    pub fn ctool(&self, arguments: &[&str]) -> Output {
        self.command("ctool").args(arguments).output().expect("cannot run ctool")
    }

    /// Starts the process, and waits until its API responds.
    pub fn spawn(&mut self) {
        self.spawn_command(self.command("coordinatool-policy"));
    }

    pub fn spawn_without_hsm_configuration(&mut self) {
        let mut command = self.command("coordinatool-policy");
        command.env_remove("COORDINATOOL_CONF");
        self.spawn_command(command);
    }

    /// Like [`Self::spawn`], for a [`Self::command`] that the caller has changed.
    pub fn spawn_command(&mut self, command: Command) {
        self.process = Some(Process::spawn(&self.name, command, &self.bed.log_path(&self.name)));
        self.bed.wait("the policy engine responds", || {
            assert!(self.process().is_running(), "the policy engine has exited");
            ask(&self.socket(), "GET", "/api/v1/policy/status", "").is_ok()
        });
    }

    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("the engine was not started")
    }

    pub fn stop(&mut self) {
        let status = self.process().terminate(wait_limit());
        assert!(status.success(), "the policy engine ended with {status}");
    }

    /// Replaces the policy file, and waits until the engine has accepted or rejected it.
    pub fn reload(&mut self, policy: &str) {
        let reloads = |log: String| log.matches(" reload=\"").count();
        let before = reloads(self.process().log());
        self.write_policy(policy);
        self.process().signal(Signal::HUP);
        self.bed.wait("the policy engine reloads", || reloads(self.process().log()) > before);
    }

    pub fn get(&self, path: &str) -> Answer {
        ask(&self.socket(), "GET", path, "").expect("cannot reach the policy engine")
    }

    /// `path` is relative to `/api/v1/policy`.
    pub fn post(&self, path: &str, body: &Value) -> Answer {
        ask(&self.socket(), "POST", &format!("/api/v1/policy/{path}"), &body.to_string())
            .expect("cannot reach the policy engine")
    }

    /// Sends a command that must succeed, such as `pause` or `rules/archive/run`.
    pub fn act(&self, path: &str) -> Value {
        let answer = self.post(path, &json!({}));
        assert_eq!(answer.code, 200, "{path}: {}", answer.body);
        answer.response()
    }

    pub fn status(&self) -> Value {
        self.get("/api/v1/policy/status").response()
    }

    /// Returns a rule's part of the status, or null.
    pub fn rule(&self, name: &str) -> Value {
        let status = self.status();
        let mut rules = status["rules"].as_array().into_iter().flatten();
        rules.find(|rule| rule["name"] == name).cloned().unwrap_or_default()
    }

    pub fn enable(&self, rule: &str) {
        let answer =
            self.post(&format!("rules/{rule}/enable"), &json!({"definition": self.rule(rule)["definition"]}));
        assert_eq!(answer.code, 200, "{}", answer.body);
    }

    /// Requests a run, waits for its end, and returns its report.
    pub fn run(&self, rule: &str) -> Value {
        let request = self.act(&format!("rules/{rule}/run"))["request"].take();
        self.bed.wait_for(&format!("the run of {rule} ends"), || {
            let state = self.rule(rule);
            (state["run_requests"] == request && state["current"].is_null()).then(|| state["last"].clone())
        })
    }

    /// Waits until the index is complete.
    pub fn wait_scanned(&self) {
        self.bed.wait("the scan ends", || self.status()["index"]["complete"] == true);
    }

    /// Waits until each destination has a catalog with all changes so far, and returns the first one's name.
    pub fn wait_for_catalogs(&self) -> String {
        let now = self.status()["time"].as_i64();
        self.bed.wait_for("the catalogs are current", || {
            let status = self.status();
            let catalogs = status["catalogs"].as_array()?;
            if !catalogs.iter().all(|catalog| catalog["latest"]["current_until"].as_i64() > now) {
                return None;
            }
            Some(catalogs.first()?["latest"]["id"].as_str()?.to_owned())
        })
    }

    pub fn has_alert(&self, kind: &str) -> bool {
        self.status()["alerts"].as_array().into_iter().flatten().any(|alert| alert["kind"] == kind)
    }

    /// `subject` is the rule, MDT or worker. It is empty for an alert about the whole engine.
    pub fn alert(&self, kind: &str, subject: &str) -> Option<Value> {
        let status = self.status();
        let mut alerts = status["alerts"].as_array().into_iter().flatten();
        alerts.find(|alert| alert["kind"] == kind && alert["subject"] == subject).cloned()
    }
}

impl Drop for Engine<'_> {
    fn drop(&mut self) {
        if std::thread::panicking()
            && let Ok(answer) = ask(&self.socket(), "GET", "/api/v1/policy/status", "")
        {
            eprintln!("== status of {}\n{}", self.name, answer.body);
        }
    }
}

/// Starts the daemon and `coordinatool-mover`, with a destination that the engine can check.
pub fn start_hsm(bed: &Testbed) -> (Daemon<'_>, Mover<'_>) {
    let destination = format!("destination 1 {}", bed.directory().join("archive").display());
    let daemon = Daemon::start(bed, &Settings::new().line(destination));
    (daemon, MoverSettings::new(bed, "mover", 1).native().start(bed))
}

pub fn archived_files(bed: &Testbed, count: u32) -> FileSet<'_> {
    let files = FileSet::create(bed, 0..count);
    files.archive(&Request::default());
    files.wait_archived();
    files.wait_ended();
    files
}

pub fn released(files: &FileSet<'_>) -> Vec<bool> {
    files.states().iter().map(|state| state & RELEASED != 0).collect()
}
