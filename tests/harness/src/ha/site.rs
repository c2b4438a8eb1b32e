//! A mock site (`docs/internals/embedded-lustre.md`): hosts with shared disks and mocks of Lustre's server
//! programs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::process::read_log;
use crate::programs::Programs;
use crate::wait::{poll, wait_limit};

const PROGRAM: &str = "lustre-sim-site";

/// A site in a directory.
#[derive(Debug, Clone)]
pub struct Site {
    directory: PathBuf,
    program: PathBuf,
}

/// An entry in the site's ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub host: String,
    /// `format-begun`, `labelled`, `formatted`, `registered`, `mounted`, `unmounted`, `tuned`, `checked`,
    /// `imported`, `exported`, `destroyed`, `power-off`, `VIOLATION`.
    pub what: String,
    /// The disk's serial, or `-`.
    pub serial: String,
    /// The label or target name, or the description of a violation.
    pub detail: String,
}

impl Site {
    /// Returns a site without hosts or disks.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, program: Programs::with(&[PROGRAM]).path(PROGRAM) }
    }

    /// Adds a host or changes its NIDs.
    pub fn set_host(&self, host: &str, nids: &[&str]) {
        self.control(&[&["host", host], nids].concat());
    }

    /// Sets a host's Lustre version, such as `2.12.9`.
    pub fn set_version(&self, host: &str, version: &str) {
        self.control(&["version", host, version]);
    }

    /// Adds a blank disk of `size` MiB, or attaches an existing disk to more hosts. `seen` is like
    /// `["h0:sdb", "h1:sdc"]`.
    pub fn add_disk(&self, serial: &str, size: u32, seen: &[&str]) {
        self.control(&[&["disk", serial, "--size", &size.to_string()], seen].concat());
    }

    /// Writes a foreign signature, such as `xfs`, to a disk.
    pub fn sign(&self, serial: &str, kind: &str, label: &str) {
        self.control(&["sign", serial, kind, label]);
    }

    /// Kills a host's programs and removes its mounts. In a cluster, use [`super::Cluster::power_off`].
    pub fn power_off(&self, host: &str) {
        self.control(&["power-off", host]);
    }

    /// Returns the directory that serves as a host's `/`.
    pub fn root(&self, host: &str) -> PathBuf {
        self.directory.join("hosts").join(host)
    }

    /// Creates a directory on a host.
    pub fn make_directory(&self, host: &str, path: &str) {
        fs::create_dir_all(self.root(host).join(path.trim_start_matches('/')))
            .expect("cannot create a directory");
    }

    /// Returns a command that runs a mock program on a host. `line` is split at white space.
    pub fn command(&self, host: &str, line: &str) -> Command {
        let bin = self.root(host).join("bin");
        let mut words = line.split_whitespace();
        let mut command = Command::new(bin.join(words.next().expect("the command line is empty")));
        command.args(words).env("PATH", format!("{}:/usr/bin:/bin", bin.display())).stdin(Stdio::null());
        command
    }

    /// Runs a command on a host.
    pub fn try_run(&self, host: &str, line: &str) -> Output {
        self.command(host, line).output().unwrap_or_else(|error| panic!("cannot run {line}: {error}"))
    }

    /// Runs a command on a host, asserts success, and returns the standard output.
    pub fn run(&self, host: &str, line: &str) -> String {
        succeeded(line, &self.try_run(host, line))
    }

    /// Makes programs pause at a point of their work on a disk: `before-format`, `after-wipe`, `after-label`,
    /// `after-mountdata`, `before-registration`, `after-registration` (mounted, with the old label),
    /// `before-tunefs`, `before-check`, or `after-commit` for a pool. The serial of a dataset is `POOL+NAME`.
    pub fn hold(&self, serial: &str, point: &str) {
        let _ = fs::remove_file(self.hold_file(serial, &format!("{point}.reached")));
        fs::write(self.hold_file(serial, point), "").expect("cannot write to the test directory");
    }

    /// Makes programs fail with exit code 5 at a point; see [`Self::hold`].
    pub fn fail_at(&self, serial: &str, point: &str) {
        fs::write(self.hold_file(serial, point), "fail").expect("cannot write to the test directory");
    }

    /// Returns the host on which a program has reached the point, if any.
    pub fn reached(&self, serial: &str, point: &str) -> Option<String> {
        Some(read_log(&self.hold_file(serial, &format!("{point}.reached")))).filter(|host| !host.is_empty())
    }

    /// Waits until a program has reached the point, and returns its host.
    pub fn wait_held(&self, serial: &str, point: &str) -> String {
        let host = poll(wait_limit(), || self.reached(serial, point));
        host.unwrap_or_else(|| panic!("no program reached {point} on disk {serial}: {:#?}", self.ledger()))
    }

    /// Removes a pause or failure point, so that paused programs continue.
    pub fn release(&self, serial: &str, point: &str) {
        fs::remove_file(self.hold_file(serial, point)).expect("cannot remove the pause point; was it set?");
    }

    /// Returns all ledger entries, oldest first.
    pub fn ledger(&self) -> Vec<Entry> {
        let entry = |line: &str| {
            let mut words = line.splitn(4, ' ').map(str::to_owned);
            Some(Entry {
                host: words.next()?,
                what: words.next()?,
                serial: words.next()?,
                detail: words.next()?,
            })
        };
        read_log(&self.directory.join("ledger")).lines().filter_map(entry).collect()
    }

    /// Counts the ledger entries of this kind for a disk.
    pub fn count(&self, what: &str, serial: &str) -> usize {
        self.ledger().iter().filter(|entry| entry.what == what && entry.serial == serial).count()
    }

    /// Returns the entries for disks that were written or mounted while in use on any host.
    pub fn violations(&self) -> Vec<Entry> {
        self.ledger().into_iter().filter(|entry| entry.what == "VIOLATION").collect()
    }

    /// Maps the name of each mounted target, such as `fs-OST0000` or `MGS`, to its host.
    pub fn mounted(&self) -> BTreeMap<String, String> {
        let mut mounted = BTreeMap::new();
        for host in self.hosts() {
            let mounts = read_log(&self.root(&host).join("proc/self/mountinfo"));
            let names = mounts.split(',').filter_map(|option| option.strip_prefix("svname="));
            mounted.extend(names.map(|name| (name.to_owned(), host.clone())));
        }
        mounted
    }

    /// Returns the first MiB of a disk. The mock programs never write beyond it.
    pub fn content(&self, serial: &str) -> Vec<u8> {
        let mut content = vec![0; 1 << 20];
        let read = File::open(self.directory.join("disks").join(serial))
            .and_then(|mut disk| disk.read_exact(&mut content));
        read.unwrap_or_else(|error| panic!("cannot read {serial}: {error}"));
        content
    }

    /// Returns whether `systemctl poweroff` was run on a host.
    pub fn shutdown_requested(&self, host: &str) -> bool {
        self.root(host).join("run/shutdown").exists()
    }

    /// Kills the remaining programs on all hosts.
    pub fn end(&self) {
        for host in self.hosts() {
            let _ = self.controller(&["power-off", &host]).output();
        }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    fn hosts(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.join("hosts")).into_iter().flatten().flatten();
        entries.filter_map(|entry| entry.file_name().into_string().ok()).collect()
    }

    fn hold_file(&self, serial: &str, point: &str) -> PathBuf {
        self.directory.join("holds").join(format!("{serial}.{point}"))
    }

    fn controller(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.program);
        command.arg(&self.directory).args(arguments);
        command
    }

    fn control(&self, arguments: &[&str]) {
        succeeded(
            &arguments.join(" "),
            &self.controller(arguments).output().expect("cannot run lustre-sim-site"),
        );
    }
}

/// Asserts that a program succeeded, and returns its standard output.
pub(super) fn succeeded(what: &str, output: &Output) -> String {
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{what}: {}\n{printed}{errors}", output.status);
    printed.into_owned()
}
