//! Starts, stops and queries a cluster's managers.

use std::path::PathBuf;
use std::process::{Command, ExitStatus, Output, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::http::{self, Answer};
use super::status::{self, Event, Status};
use crate::process::{Process, TEST_VARIABLE, read_log};
use crate::wait::{poll, wait_limit};

/// The name of the default manager.
pub(super) const MANAGER: &str = "manager";

impl Cluster {
    /// Starts the manager and waits until its API answers.
    pub fn start_manager(&mut self) {
        self.start_manager_as(MANAGER);
    }

    /// Starts the manager with this name, which has its own socket and state.
    pub fn start_manager_as(&mut self, name: &str) {
        let command = self.manager_command(name);
        let process = Process::spawn(name, command, &self.manager_log_as(name));
        self.managers.insert(name.to_owned(), process);
        let ready = poll(wait_limit(), || {
            let ended = self.managers.get_mut(name).and_then(Process::status);
            assert!(ended.is_none(), "{name} exited: {}", read_log(&self.manager_log_as(name)));
            self.ask_as(name, "GET", "/api/v1/ha/status", "").ok()
        });
        assert!(ready.is_some(), "{name} does not answer: {}", read_log(&self.manager_log_as(name)));
    }

    /// Configures the cluster to use these etcd members, with a short lease.
    pub fn use_etcd(&mut self, urls: &str) {
        self.reshape(|shape| {
            *shape = shape.clone().set("etcd", &format!("[{urls}]")).set("etcd_lease", "3s")
        });
    }

    /// Starts a manager that uses etcd, with additional arguments, and waits until the leader lists it.
    pub fn join_manager(&mut self, name: &str, arguments: &[&str]) {
        self.reshape(|shape| shape.manager_arguments = arguments.iter().map(ToString::to_string).collect());
        self.start_manager_as(name);
        let running = self.managers.values_mut().map(Process::is_running).filter(|runs| *runs).count();
        self.wait_as(name, "the leader lists all managers", |status| status.managers.len() == running);
    }

    /// Returns the command that starts a manager.
    pub fn manager_command(&self, name: &str) -> Command {
        let mut command = self.program_by("coordinatool", &self.shape().manager_prefix);
        command.args(["ha-manager", "-v", "-v", "--config"]).arg(self.configuration());
        command.arg("--socket").arg(self.socket_as(name));
        command.arg("--state-dir").arg(self.manager_state(name));
        command.arg("--statefile").arg(self.directory().join(format!("{name}.halo")));
        if self.shape().manage {
            command.arg("--manage-resources");
        }
        command.args(self.trust()).args(&self.shape().manager_arguments);
        // Search the test's own fence agents first.
        let own = self.directory().join("agents");
        command.env("COORDINATOOL_FENCE_PATH", format!("{}:{}", own.display(), self.fence_path().display()));
        command.env(TEST_VARIABLE, self.directory()).env("RUST_BACKTRACE", "1");
        command
    }

    /// Installs the mock fence agent under another name, for this cluster only.
    pub fn install_fence_agent(&self, name: &str) {
        let own = self.directory().join("agents");
        let installed = std::fs::create_dir_all(&own)
            .and_then(|()| std::fs::copy(self.fence_path().join("fence_test"), own.join(name)));
        installed.unwrap_or_else(|error| panic!("cannot install {name}: {error}"));
    }

    /// Removes a fence agent that [`Self::install_fence_agent`] installed.
    pub fn remove_fence_agent(&self, name: &str) {
        let path = self.directory().join("agents").join(name);
        std::fs::remove_file(&path).unwrap_or_else(|error| panic!("cannot remove {name}: {error}"));
    }

    /// Kills the manager with SIGKILL.
    pub fn kill_manager(&mut self) {
        self.manager(MANAGER).kill();
    }

    /// Stops the manager with SIGTERM and asserts that it exits successfully.
    pub fn stop_manager(&mut self) {
        let status = self.manager(MANAGER).terminate(wait_limit());
        assert!(status.success(), "the manager exited with {status}");
    }

    pub fn signal_manager(&mut self, signal: Signal) {
        self.manager(MANAGER).signal(signal);
    }

    /// Returns the manager's exit status, or `None` while it runs.
    pub fn manager_ended(&mut self) -> Option<ExitStatus> {
        self.manager(MANAGER).status()
    }

    /// Kills the manager and starts it again.
    pub fn crash_manager(&mut self) {
        self.kill_manager();
        self.start_manager();
    }

    /// Returns the process of the named manager.
    pub fn manager(&mut self, name: &str) -> &mut Process {
        self.managers.get_mut(name).unwrap_or_else(|| panic!("{name} was never started"))
    }

    /// Returns the path of the manager's log.
    pub fn manager_log(&self) -> PathBuf {
        self.manager_log_as(MANAGER)
    }

    /// Returns the path of the named manager's log.
    pub fn manager_log_as(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}.log"))
    }

    /// Returns the path of the manager's API socket.
    pub fn socket(&self) -> PathBuf {
        self.socket_as(MANAGER)
    }

    /// Returns the path of the named manager's API socket.
    pub fn socket_as(&self, name: &str) -> PathBuf {
        self.directory().join(format!("{name}.sock"))
    }

    /// Returns the named manager's state directory.
    pub fn manager_state(&self, name: &str) -> PathBuf {
        self.directory().join("state").join(name)
    }

    /// Sends an HTTP request to the named manager.
    ///
    /// # Errors
    /// If the manager does not respond.
    pub fn ask_as(&self, name: &str, method: &str, path: &str, body: &str) -> std::io::Result<Answer> {
        http::ask(&self.socket_as(name), method, path, body)
    }

    /// Sends an HTTP request to the manager.
    pub fn ask(&self, method: &str, path: &str, body: &str) -> Answer {
        self.ask_as(MANAGER, method, path, body)
            .unwrap_or_else(|error| self.fail(&format!("{method} {path}: {error}")))
    }

    /// Returns the named manager's status, or `None` if it is not available.
    pub fn try_status(&self, name: &str) -> Option<Status> {
        let answer = self.ask_as(name, "GET", "/api/v1/ha/status", "").ok()?;
        (answer.code == 200).then(|| answer.response())
    }

    /// Returns the manager's status.
    pub fn status(&self) -> Status {
        self.ask("GET", "/api/v1/ha/status", "").response()
    }

    /// Returns all events, oldest first.
    pub fn events(&self) -> Vec<Event> {
        self.ask("GET", "/api/v1/ha/events", "").response()
    }

    /// Waits for an event about an object, and returns the event's comment.
    pub fn wait_event(&self, event: &str, object: &str) -> String {
        let found = poll(wait_limit(), || {
            self.events().into_iter().find(|one| one.event == event && one.object == object)
        });
        match found {
            Some(event) => event.comment.unwrap_or_default(),
            None => self.fail(&format!("timed out waiting for the event {event} of {object}")),
        }
    }

    /// Counts the events of this kind about an object.
    pub fn happened(&self, event: &str, object: &str) -> usize {
        self.events().iter().filter(|one| one.event == event && one.object == object).count()
    }

    /// Submits a command, such as `order("hosts/h0/fence", &json!({"force": true}))`, and returns its id.
    ///
    /// # Errors
    /// Returns the status code and error text if the command is rejected.
    pub fn order(&self, what: &str, body: &Value) -> Result<u64, (u16, String)> {
        let answer = self.ask("POST", &format!("/api/v1/ha/{what}"), &body.to_string());
        match answer.code {
            200 | 202 => Ok(answer.json()["response"]["command"].as_u64().unwrap_or_default()),
            code => Err((code, answer.errors())),
        }
    }

    /// Submits a command, waits for it to finish, and returns its result.
    ///
    /// # Errors
    /// Returns the reason if the command is rejected or fails.
    pub fn command(&self, what: &str) -> Result<String, String> {
        self.command_with(what, &json!({}))
    }

    /// Like [`Self::command`], with a request body.
    ///
    /// # Errors
    /// Returns the reason if the command is rejected or fails.
    pub fn command_with(&self, what: &str, body: &Value) -> Result<String, String> {
        let id = self.order(what, body).map_err(|(_, errors)| errors)?;
        self.wait_command(id)
    }

    /// Waits for an accepted command to end, and returns its result.
    ///
    /// # Errors
    /// Returns the reason if the command fails.
    pub fn wait_command(&self, id: u64) -> Result<String, String> {
        let ended = poll(wait_limit(), || {
            let answer = self.ask("GET", &format!("/api/v1/ha/commands/{id}?wait=5"), "");
            let command: status::Command = answer.response();
            (command.progress["state"] != "running").then_some(command.progress)
        });
        match ended {
            Some(mut end) if end["state"] == "done" => Ok(end.remove("result").unwrap_or_default()),
            Some(mut end) => Err(end.remove("reason").unwrap_or_default()),
            None => self.fail(&format!("the command {id} did not finish")),
        }
    }

    /// Runs `coordinatool-client ha` with these arguments.
    pub fn client(&self, arguments: &[&str]) -> Output {
        self.run(self.client_command(arguments))
    }

    /// Returns a command that runs `coordinatool-client ha` with these arguments.
    pub fn client_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.program("coordinatool-client"));
        command.arg("ha").args(arguments).env("COORDINATOOL_HA_SOCKET", self.socket());
        command.env(TEST_VARIABLE, self.directory()).stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    /// Returns a command that runs `halo` with these arguments.
    pub fn halo_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(self.program("halo"));
        command.arg("--socket").arg(self.socket()).args(arguments);
        command.env(TEST_VARIABLE, self.directory()).stdin(Stdio::null()).stdout(Stdio::null());
        command
    }

    /// Runs `halo` with these arguments.
    pub fn halo(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(self.program("halo"));
        command.args(["--socket"]).arg(self.socket()).args(arguments);
        self.run(command)
    }

    fn run(&self, mut command: Command) -> Output {
        command.env(TEST_VARIABLE, self.directory()).stdin(Stdio::null());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command.output().unwrap_or_else(|error| panic!("cannot run {command:?}: {error}"))
    }
}
