//! Starts the embedded Lustre, and performs the actions of its users and administrators.

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::mpsc::{Receiver, TryRecvError, channel};

use lustre_sim::client::{Client, ClientError, FileState};
use lustre_sim::control::Command as Control;
use lustre_sim::control::{LayoutChange, LayoutOutcome};
use lustreapi_sys::abi;
use rustix::process::Signal;
use serde::Deserialize;

use crate::directory::TestDirectory;
use crate::files::Request;
use crate::ledger::{Entry, Stray};
use crate::process::{Process, TEST_VARIABLE};
use crate::programs::Programs;
use crate::wait::{poll, wait_limit};

/// The name of the file system.
pub const FSNAME: &str = "testfs0";

/// Maximum number of files per request. A real Lustre accepts 50 and rejects 100 with E2BIG.
const FILES_PER_REQUEST: usize = 50;

/// A running embedded Lustre.
#[derive(Debug)]
pub struct Lustre {
    program: PathBuf,
    directory: PathBuf,
    mounts: Vec<PathBuf>,
    server: Process,
    client: Client,
}

#[derive(Debug, Clone, Default, Deserialize)]
struct Ledger {
    entries: Vec<Entry>,
    strays: Vec<Stray>,
}

impl Lustre {
    /// Starts an embedded Lustre with this number of MDTs and mounts, inside the test's directory.
    pub fn start(
        programs: &Programs,
        directory: &TestDirectory,
        mdts: usize,
        mounts: usize,
        parameters: &[String],
        arguments: &[String],
    ) -> Self {
        let root = directory.subdirectory("mnt0");
        let mut paths = vec![root.clone()];
        let program = programs.path("lustre-sim");
        let mut command = Command::new(&program);
        command.args(["serve", "--fsname", FSNAME, "--mdts", &mdts.to_string(), "--root"]).arg(&root);
        for number in 1..mounts {
            let mount = directory.join(format!("mnt{number}"));
            command.arg("--mount").arg(&mount);
            paths.push(mount);
        }
        for parameter in parameters {
            command.args(["--param", parameter]);
        }
        command.args(arguments).env(TEST_VARIABLE, directory.path()).env("RUST_BACKTRACE", "1");
        let log = directory.join("logs/lustre-sim.log");
        let mut server = Process::spawn("lustre-sim", command, &log);
        let client = poll(wait_limit(), || {
            assert!(server.is_running(), "the embedded Lustre exited: {}", server.log());
            let client = Client::of(&root).ok()?;
            client.status().ok().map(|_| client)
        });
        let client = client.unwrap_or_else(|| panic!("the embedded Lustre did not start: {}", server.log()));
        Self { program, directory: directory.path().to_owned(), mounts: paths, server, client }
    }

    /// Returns the path of a mount.
    pub fn mount(&self, number: usize) -> &Path {
        &self.mounts[number]
    }

    /// Runs `lustre-sim` with these arguments on the first mount.
    pub fn run(&self, arguments: &[&str]) -> Output {
        Command::new(&self.program)
            .args(arguments)
            .current_dir(&self.mounts[0])
            .env(TEST_VARIABLE, &self.directory)
            .stdin(Stdio::null())
            .output()
            .expect("cannot run lustre-sim")
    }

    /// Creates a top-level directory on the given MDT, unless it exists.
    pub fn make_directory(&self, name: &str, mdt: usize) {
        let path = self.mounts[0].join(name);
        if !path.exists() {
            let index = u32::try_from(mdt).expect("the MDT index fits in u32");
            checked("mkdir", self.client.mkdir(&path, index));
        }
    }

    /// Assigns a FID to a file that has none yet.
    pub fn adopt(&self, path: &Path, fid: &str) {
        checked("adopt", self.client.adopt(path, fid.parse().expect("invalid FID")));
    }

    /// Submits HSM requests like `lfs hsm_archive`, split into as many calls as needed.
    pub fn request(&self, action: Ask, paths: &[PathBuf], request: &Request) {
        for part in paths.chunks(FILES_PER_REQUEST) {
            let part: Vec<&Path> = part.iter().map(PathBuf::as_path).collect();
            let id = request.archive_id.unwrap_or(0);
            let result = self.client.request(action as u32, id, 0, &part, &request.data);
            checked(&format!("{action:?} of {part:?}"), result);
        }
    }

    /// Asks for the release of a file, and returns whether Lustre has released it.
    pub fn try_release(&self, path: &Path) -> bool {
        self.client.request(Ask::Release as u32, 0, 0, &[path], &[]).is_ok()
    }

    /// Gives a file this value of `lustre.lov`.
    pub fn set_layout(&self, path: &Path, layout: &[u8]) {
        let change = LayoutChange::SetBytes(layout.to_vec());
        assert_eq!(checked("set the layout", self.client.change_layout(path, change)), LayoutOutcome::Done);
    }

    /// Submits a remove request for a deleted file, like `lfs hsm_remove --mntpath ... FID`.
    pub fn remove_by_fid(&self, fid: &str) {
        let fid = fid.parse().expect("invalid FID");
        checked("remove by FID", self.client.request_fids(Ask::Remove as u32, 0, 0, &[fid], &[]));
    }

    /// Starts reading a file in the background. Reading a released file blocks until it is restored.
    pub fn read(&self, path: &Path) -> Reader {
        let (sender, receiver) = channel();
        let client = self.client.clone();
        let path = path.to_owned();
        // The thread ends at the latest when the embedded Lustre exits.
        std::thread::spawn(move || {
            let _ = sender.send(client.read(&path).map_err(|error| error.to_string()));
        });
        Reader { receiver }
    }

    /// Returns the `lfs hsm_state` of each path.
    pub fn hsm_states(&self, paths: &[PathBuf]) -> Vec<FileState> {
        paths.iter().map(|path| checked("state", self.client.state(path))).collect()
    }

    /// Returns the FID of each path, without brackets.
    pub fn fids(&self, paths: &[PathBuf]) -> Vec<String> {
        let fid = |path: &PathBuf| checked("fid", self.client.fid(path)).to_string();
        paths.iter().map(|path| fid(path).trim_matches(['[', ']']).to_owned()).collect()
    }

    /// Returns every request that the MDTs have received.
    pub fn ledger(&self) -> Vec<Entry> {
        self.whole_ledger().entries
    }

    /// Returns the completions that the MDTs rejected.
    pub fn strays(&self) -> Vec<Stray> {
        self.whole_ledger().strays
    }

    fn whole_ledger(&self) -> Ledger {
        checked("ledger", self.client.command_as(&crate::Control::Ledger, &[]))
    }

    /// Formats the ledger for a failure report. Does not panic if the embedded Lustre is down.
    pub fn ledger_text(&self) -> String {
        let Ok(value) = self.client.ledger() else { return "no answer".to_owned() };
        let lines = |name: &str| -> Vec<String> {
            value[name].as_array().into_iter().flatten().map(|entry| format!("{name}: {entry}")).collect()
        };
        [lines("entries"), lines("strays")].concat().join("\n")
    }

    /// Returns the output of `lctl get_param mdt.*.NAME`, or the error text.
    pub fn parameter_text(&self, name: &str) -> String {
        self.client.get_param(&format!("mdt.*.{name}")).unwrap_or_else(|error| error.to_string())
    }

    /// Returns the value of a parameter on one MDT.
    pub fn parameter(&self, mdt: usize, name: &str) -> String {
        let text = checked("get_param", self.client.get_param(&format!("mdt.{}.{name}", mdt_name(mdt))));
        text.split_once('=').map_or("", |(_, value)| value).trim_end().to_owned()
    }

    /// Returns the output of `lctl get_param mdt.MDT.hsm.active_requests`, which is valid input for
    /// `coordinatool-client -Q`.
    pub fn active_requests(&self, mdt: usize) -> String {
        checked("get_param", self.client.get_param(&format!("mdt.{}.hsm.active_requests", mdt_name(mdt))))
    }

    /// Returns whether no MDT lists an active request.
    pub fn no_active_requests(&self) -> bool {
        !self.parameter_text("hsm.active_requests").contains("fid=")
    }

    /// Runs `lctl set_param mdt.*.NAME=VALUE`.
    pub fn set_parameter(&self, name: &str, value: &str) {
        checked("set_param", self.client.set_param(&format!("mdt.*.{name}"), value));
    }

    /// Returns the number of registered copytools, summed over all MDTs.
    pub fn agents(&self) -> usize {
        self.parameter_text("hsm.agents").matches("uuid=").count()
    }

    /// Restarts an MDT, which loses its in-memory state.
    pub fn restart_mdt(&self, number: usize) {
        let index = u32::try_from(number).expect("the MDT index fits in u32");
        checked("stop an MDT", self.client.command(&Control::StopMdt { index }, &[]));
        checked("start an MDT", self.client.command(&Control::StartMdt { index }, &[]));
    }

    /// Restarts an MDT that has not committed its last restore.
    pub fn crash_in_restore(&self, index: u32) {
        checked("crash an MDT", self.client.command(&Control::CrashInRestore { index }, &[]));
        checked("start an MDT", self.client.command(&Control::StartMdt { index }, &[]));
    }

    /// Gives all existing files the layout generation that a replay after a crash of their MDT would leave.
    pub fn replay_creations(&self) {
        checked("replay the creations", self.client.command(&Control::ReplayCreations, &[]));
    }

    /// Makes the MDT keep the size of all released files, as if they were immutable during their restore.
    pub fn keep_strict_sizes(&self) {
        checked("keep the strict sizes", self.client.command(&Control::KeepStrictSizes, &[]));
    }

    /// Sends each registered copytool its last action list again.
    pub fn redeliver(&self) {
        checked("redeliver", self.client.command(&Control::Redeliver, &[]));
    }

    /// Returns the embedded Lustre's client, for operations that have no method here.
    pub fn client(&self) -> &Client {
        &self.client
    }
}

/// An HSM user action (`HUA_*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u32)]
pub enum Ask {
    /// `lfs hsm_archive`
    Archive = abi::HUA_ARCHIVE,
    /// `lfs hsm_restore`
    Restore = abi::HUA_RESTORE,
    /// `lfs hsm_release`
    Release = abi::HUA_RELEASE,
    /// `lfs hsm_remove`
    Remove = abi::HUA_REMOVE,
    /// `lfs hsm_cancel`
    Cancel = abi::HUA_CANCEL,
}

fn mdt_name(number: usize) -> String {
    format!("{FSNAME}-MDT{number:04x}")
}

fn checked<T>(what: &str, result: Result<T, ClientError>) -> T {
    result.unwrap_or_else(|error| panic!("{what}: {error}"))
}

impl Drop for Lustre {
    fn drop(&mut self) {
        self.server.signal(Signal::TERM);
        self.server.wait(std::time::Duration::from_secs(10));
    }
}

/// A background read of a file.
#[derive(Debug)]
pub struct Reader {
    receiver: Receiver<Result<Vec<u8>, String>>,
}

impl Reader {
    /// Waits for the read and returns the data or the error.
    pub fn finish(self) -> Result<Vec<u8>, String> {
        self.receiver.recv_timeout(wait_limit()).unwrap_or_else(|_| Err("still blocked".to_owned()))
    }

    /// Like [`Self::finish`], but returns text.
    pub fn finish_text(self) -> Result<String, String> {
        self.finish().map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns whether the read is still waiting for data.
    pub fn is_blocked(&self) -> bool {
        matches!(self.receiver.try_recv(), Err(TryRecvError::Empty))
    }
}
