//! Runs movers: an unmodified copytool with the `LD_PRELOAD` library, or `coordinatool-mover`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

use crate::journal::{Step, read_journal};
use crate::process::{Process, TEST_VARIABLE, freeze, processes_of, processes_with};
use crate::testbed::Testbed;
use crate::wait::{poll, wait_limit};

/// Options for starting a mover.
#[derive(Debug, Clone)]
pub struct MoverSettings {
    id: String,
    mount: usize,
    archive: PathBuf,
    arguments: Vec<OsString>,
    variables: Vec<(String, OsString)>,
    without_library: bool,
    native: bool,
    prefix: Vec<String>,
    journal: Option<PathBuf>,
    program: PathBuf,
}

impl MoverSettings {
    /// Returns settings for a mover on mount number `mount`, using the archive directory that all movers
    /// share.
    pub fn new(bed: &Testbed, id: &str, mount: usize) -> Self {
        Self {
            id: id.to_owned(),
            mount,
            archive: bed.directory().join("archive"),
            arguments: Vec::new(),
            variables: Vec::new(),
            without_library: false,
            native: false,
            prefix: Vec::new(),
            journal: None,
            program: bed.programs().path("lustre-sim-copytool"),
        }
    }

    /// Uses another copytool, which must accept `--hsm-root DIR`, `--steps FILE` and a mount point.
    #[must_use]
    pub fn program(mut self, program: &Path) -> Self {
        program.clone_into(&mut self.program);
        self
    }

    /// Runs `coordinatool-mover`, which supports neither gates nor a journal.
    #[must_use]
    pub fn native(mut self) -> Self {
        self.program.set_file_name("coordinatool-mover");
        self.native = true;
        self
    }

    /// Replaces the value of `--hsm-root` with a directory or a URL. An empty value omits the option.
    #[must_use]
    pub fn root(mut self, location: impl Into<PathBuf>) -> Self {
        self.archive = location.into();
        self
    }

    /// Serves only these archive ids.
    #[must_use]
    pub fn archives(mut self, ids: &[u32]) -> Self {
        for id in ids {
            self = self.argument("--archive").argument(id.to_string());
        }
        self
    }

    /// Adds a copytool argument.
    #[must_use]
    pub fn argument(mut self, argument: impl Into<OsString>) -> Self {
        self.arguments.push(argument.into());
        self
    }

    /// Adds an environment variable.
    #[must_use]
    pub fn variable(mut self, name: &str, value: impl Into<OsString>) -> Self {
        self.variables.push((name.to_owned(), value.into()));
        self
    }

    /// Gives the mover its own archive directory, so that a test can see which mover made a copy.
    #[must_use]
    pub fn own_archive(mut self, bed: &Testbed) -> Self {
        self.archive = bed.directory().join(format!("archive-{}", self.id));
        self
    }

    /// Makes each action pause after it begins, for as long as the gate is closed for it.
    #[must_use]
    pub fn behind(self, gate: &Gate) -> Self {
        let path = gate.path().to_owned();
        self.argument("--hold").argument(path)
    }

    /// Omits the preload library, so that the copytool registers directly with Lustre.
    #[must_use]
    pub fn without_library(mut self) -> Self {
        self.without_library = true;
        self
    }

    /// Starts the copytool through another command, such as `nsenter`.
    #[must_use]
    pub fn prefix(mut self, command: Vec<String>) -> Self {
        self.prefix = command;
        self
    }

    /// Logs the copytool's steps to this file. Movers can share a file, whose lines are then in chronological
    /// order.
    #[must_use]
    pub fn journal(mut self, path: &Path) -> Self {
        self.journal = Some(path.to_owned());
        self
    }

    fn journal_path(&self, bed: &Testbed) -> PathBuf {
        self.journal.clone().unwrap_or_else(|| bed.directory().join(format!("{}.journal", self.id)))
    }

    pub fn start<'bed>(&self, bed: &'bed Testbed) -> Mover<'bed> {
        if self.archive.is_absolute() {
            std::fs::create_dir_all(&self.archive).expect("cannot create the archive directory");
        }
        Mover { bed, settings: self.clone(), process: self.spawn(bed) }
    }

    fn spawn(&self, bed: &Testbed) -> Process {
        Process::spawn(&self.id, self.command(bed), &bed.log_path(&self.id))
    }

    /// Returns the mover's command line, for modes that exit by themselves.
    pub fn command(&self, bed: &Testbed) -> Command {
        let copytool = &self.program;
        let mut command = match self.prefix.split_first() {
            None => Command::new(copytool),
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(copytool);
                command
            }
        };
        if !self.archive.as_os_str().is_empty() {
            command.arg("--hsm-root").arg(&self.archive);
        }
        if !self.native {
            command.arg("--steps").arg(self.journal_path(bed));
        }
        command
            .args(&self.arguments)
            .arg(bed.mount(self.mount))
            .env("LD_LIBRARY_PATH", bed.liblustreapi().parent().expect("a library is in a directory"))
            .env("COORDINATOOL_CONF", bed.configuration())
            .env("COORDINATOOL_CLIENT_ID", &self.id)
            .env("COORDINATOOL_VERBOSE", "debug")
            .env(TEST_VARIABLE, bed.directory())
            .env("RUST_BACKTRACE", "1");
        let library =
            bed.programs().path(if self.native { "liblustreapi.so" } else { "libcoordinatool_client.so" });
        bed.set_preload(&mut command, (!self.without_library).then_some(library.as_path()));
        for (name, value) in &self.variables {
            command.env(name, value);
        }
        command
    }
}

/// A running mover, killed on drop.
#[derive(Debug)]
pub struct Mover<'bed> {
    bed: &'bed Testbed,
    settings: MoverSettings,
    process: Process,
}

impl Mover<'_> {
    /// Returns the mover id.
    pub fn id(&self) -> &str {
        &self.settings.id
    }

    pub fn process_id(&self) -> u32 {
        self.process.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.process.is_running()
    }

    /// Waits for the mover to exit.
    pub fn wait_end(&mut self) -> ExitStatus {
        match self.process.wait(wait_limit()) {
            Some(status) => status,
            None => self.bed.fail(&format!("mover {} did not exit", self.settings.id)),
        }
    }

    /// Stops the mover with SIGTERM, like `systemctl stop`.
    pub fn stop(&mut self) -> ExitStatus {
        self.process.terminate(wait_limit())
    }

    /// Kills the mover's main process with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    pub fn signal(&mut self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Sends SIGSTOP to all of the mover's processes, including children that execute actions, and waits
    /// until they have stopped.
    pub fn freeze(&mut self) {
        freeze(|| self.processes());
    }

    /// Sends SIGKILL to all of the mover's processes, as systemd does.
    pub fn kill_all(&mut self) {
        for pid in self.processes() {
            let _ = kill_process(pid, Signal::KILL);
        }
        self.process.kill();
        // Orphaned children cannot be waited for here, so poll until they are gone.
        poll(wait_limit(), || self.processes().is_empty().then_some(()))
            .expect("killed processes did not exit");
    }

    fn processes(&self) -> Vec<Pid> {
        let mark = format!("COORDINATOOL_CLIENT_ID={}", self.settings.id);
        let same_test = processes_of(self.bed.directory());
        processes_with(&mark).into_iter().filter(|pid| same_test.contains(pid)).collect()
    }

    /// Starts the mover again with the same id and options.
    pub fn start_again(&mut self) {
        self.process = self.settings.spawn(self.bed);
    }

    /// Stops the mover with SIGTERM and starts it again.
    pub fn restart(&mut self) {
        self.stop();
        self.start_again();
    }

    /// Returns the copytool's steps, including earlier runs.
    pub fn journal(&self) -> Vec<Step> {
        read_journal(&self.settings.journal_path(self.bed))
    }

    /// Counts the steps of one kind in [`Self::journal`].
    pub fn count_steps(&self, step: &str, action: &str) -> usize {
        self.journal().iter().filter(|entry| entry.step == step && entry.action == action).count()
    }

    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Returns the mover's archive directory.
    pub fn archive(&self) -> &Path {
        &self.settings.archive
    }

    /// Returns the number of copies in the mover's archive directory.
    pub fn copies(&self) -> usize {
        copies(&self.settings.archive)
    }
}

/// Counts the regular files under a directory, excluding unfinished copies.
pub fn copies(directory: &Path) -> usize {
    let mut count = 0;
    for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(kind) = entry.file_type() else { continue };
        if kind.is_dir() {
            count += copies(&entry.path());
        } else if kind.is_file() && !entry.file_name().to_string_lossy().ends_with("_tmp") {
            count += 1;
        }
    }
    count
}

/// Pauses actions that copytools have begun: either all actions, or those with certain request data.
#[derive(Debug)]
pub struct Gate {
    path: PathBuf,
}

impl Gate {
    /// Creates a gate that pauses no action.
    pub fn open_for_all(bed: &Testbed, name: &str) -> Self {
        let path = bed.directory().join(format!("gate-{name}"));
        std::fs::create_dir_all(&path).expect("cannot create the gate's directory");
        Self { path }
    }

    /// Creates a gate that pauses all actions.
    pub fn closed_for_all(bed: &Testbed, name: &str) -> Self {
        let gate = Self::open_for_all(bed, name);
        gate.close();
        gate
    }

    /// Returns the directory that the copytool watches.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Pauses all actions.
    pub fn close(&self) {
        self.close_for("all");
    }

    /// Resumes all actions, except those paused by [`Self::close_for`].
    pub fn open(&self) {
        self.open_for("all");
    }

    /// Pauses actions with this request data.
    pub fn close_for(&self, data: &str) {
        std::fs::write(self.path.join(data), "").expect("cannot close the gate");
    }

    /// Resumes actions with this request data.
    pub fn open_for(&self, data: &str) {
        std::fs::remove_file(self.path.join(data)).expect("cannot open the gate; was it closed?");
    }
}

/// Returns the path of a copy in the format that the root's marker records, or else in v1. `fid` has no brackets.
pub fn copy_path(root: &Path, fid: &str) -> PathBuf {
    let number = |part: &str| u64::from_str_radix(&part[2..], 16).expect("invalid FID");
    let parts: Vec<u64> = fid.split(':').map(number).collect();
    if root.join(".coordinatool/format-v2").exists() {
        return root.join(format!("{:04x}/{fid}", (parts[0] ^ parts[1]) & 0xffff));
    }

    let levels = [parts[1], parts[1] >> 16, parts[0], parts[0] >> 16, parts[0] >> 32, parts[0] >> 48];
    root.join(levels.map(|level| format!("{:04x}", level & 0xffff)).join("/")).join(fid)
}

/// Inverts one bit of a file like a faulty disk, which changes neither the length nor the modification time.
pub fn flip_bit(path: &Path) {
    let flip = || {
        let modified = path.metadata()?.modified()?;
        let mut data = std::fs::read(path)?;
        data[0] ^= 1;
        std::fs::write(path, data)?;
        std::fs::File::open(path)?.set_modified(modified)
    };
    flip().unwrap_or_else(|error| panic!("cannot damage {}: {error}", path.display()));
}
