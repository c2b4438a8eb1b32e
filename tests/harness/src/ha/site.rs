//! A stand-in site (`docs/dev/embedded-lustre.md`): hosts with shared disks and Lustre's server programs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use crate::process::read_log;
use crate::programs::Programs;
use crate::wait::{patience, poll};

const PROGRAM: &str = "lustre-sim-site";

/// A site in a directory.
#[derive(Debug, Clone)]
pub struct Site {
    directory: PathBuf,
    program: PathBuf,
}

/// A line of its ledger.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Where it happened.
    pub host: String,
    /// `format-begun`, `labelled`, `formatted`, `registered`, `mounted`, `unmounted`, `tuned`, `checked`, `power-off`, `VIOLATION`.
    pub what: String,
    /// To which disk, or `-`.
    pub serial: String,
    /// The label or target; of a violation, what it was.
    pub detail: String,
}

impl Site {
    /// One without hosts and disks.
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, program: Programs::with(&[PROGRAM]).path(PROGRAM) }
    }

    /// Adds a host, or gives it other NIDs.
    pub fn set_host(&self, host: &str, nids: &[&str]) {
        self.control(&[&["host", host], nids].concat());
    }

    /// Gives a host another version of Lustre, such as `2.12.9`.
    pub fn set_version(&self, host: &str, version: &str) {
        self.control(&["version", host, version]);
    }

    /// Adds a blank disk of so many MiB, or shows one to more hosts: `["h0:sdb", "h1:sdc"]`.
    pub fn add_disk(&self, serial: &str, size: u32, seen: &[&str]) {
        self.control(&[&["disk", serial, "--size", &size.to_string()], seen].concat());
    }

    /// Puts somebody else's data on a disk, such as `xfs`.
    pub fn sign(&self, serial: &str, kind: &str, label: &str) {
        self.control(&["sign", serial, kind, label]);
    }

    /// Its programs and mounts are gone. In a cluster: [`super::Cluster::power_off`].
    pub fn power_off(&self, host: &str) {
        self.control(&["power-off", host]);
    }

    /// What `/` is for a host.
    pub fn root(&self, host: &str) -> PathBuf {
        self.directory.join("hosts").join(host)
    }

    /// Makes a directory on a host.
    pub fn make_directory(&self, host: &str, path: &str) {
        fs::create_dir_all(self.root(host).join(path.trim_start_matches('/')))
            .expect("a directory can be made");
    }

    /// One of the programs of a host, to be run there. The line is split at blanks.
    pub fn command(&self, host: &str, line: &str) -> Command {
        let bin = self.root(host).join("bin");
        let mut words = line.split_whitespace();
        let mut command = Command::new(bin.join(words.next().expect("a program is named")));
        command.args(words).env("PATH", format!("{}:/usr/bin:/bin", bin.display())).stdin(Stdio::null());
        command
    }

    /// Runs it.
    pub fn try_run(&self, host: &str, line: &str) -> Output {
        self.command(host, line).output().unwrap_or_else(|error| panic!("cannot run {line}: {error}"))
    }

    /// Runs it, and it must succeed: what it has printed.
    pub fn run(&self, host: &str, line: &str) -> String {
        succeeded(line, &self.try_run(host, line))
    }

    /// Programs wait at this point of their work on a disk: `before-format`, `after-wipe`, `after-label`, `after-mountdata`,
    /// `before-registration`, `after-registration` (mounted, with the old label), `before-tunefs`, `before-check`.
    pub fn hold(&self, serial: &str, point: &str) {
        let _ = fs::remove_file(self.hold_file(serial, &format!("{point}.reached")));
        fs::write(self.hold_file(serial, point), "").expect("the directory of a test can be written to");
    }

    /// They fail there instead, with 5.
    pub fn fail_at(&self, serial: &str, point: &str) {
        fs::write(self.hold_file(serial, point), "fail").expect("the directory of a test can be written to");
    }

    /// The host on which a program has come there, if one has.
    pub fn reached(&self, serial: &str, point: &str) -> Option<String> {
        Some(read_log(&self.hold_file(serial, &format!("{point}.reached")))).filter(|host| !host.is_empty())
    }

    /// Waits for that.
    pub fn wait_held(&self, serial: &str, point: &str) -> String {
        let host = poll(patience(), || self.reached(serial, point));
        host.unwrap_or_else(|| panic!("nothing came to {point} of {serial}: {:#?}", self.ledger()))
    }

    /// They go on.
    pub fn release(&self, serial: &str, point: &str) {
        fs::remove_file(self.hold_file(serial, point)).expect("there is such a hold");
    }

    /// All that happened, oldest first.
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

    /// How often something happened to a disk.
    pub fn count(&self, what: &str, serial: &str) -> usize {
        self.ledger().iter().filter(|entry| entry.what == what && entry.serial == serial).count()
    }

    /// Disks that were written or mounted while they were in use, on any host.
    pub fn violations(&self) -> Vec<Entry> {
        self.ledger().into_iter().filter(|entry| entry.what == "VIOLATION").collect()
    }

    /// The hosts of all mounted targets, by their names: `fs-OST0000`, `MGS`.
    pub fn mounted(&self) -> BTreeMap<String, String> {
        let mut mounted = BTreeMap::new();
        for host in self.hosts() {
            let mounts = read_log(&self.root(&host).join("proc/self/mountinfo"));
            let names = mounts.split(',').filter_map(|option| option.strip_prefix("svname="));
            mounted.extend(names.map(|name| (name.to_owned(), host.clone())));
        }
        mounted
    }

    /// The first MiB of a disk: nothing is ever written behind it.
    pub fn content(&self, serial: &str) -> Vec<u8> {
        let mut content = vec![0; 1 << 20];
        let read = File::open(self.directory.join("disks").join(serial))
            .and_then(|mut disk| disk.read_exact(&mut content));
        read.unwrap_or_else(|error| panic!("cannot read {serial}: {error}"));
        content
    }

    /// Whether a host was told `systemctl poweroff`.
    pub fn wants_to_shut_down(&self, host: &str) -> bool {
        self.root(host).join("run/shutdown").exists()
    }

    /// Ends all that still runs on its hosts.
    pub fn end(&self) {
        for host in self.hosts() {
            let _ = self.controller(&["power-off", &host]).output();
        }
    }

    /// Where it is.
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
            &self.controller(arguments).output().expect("the site's program runs"),
        );
    }
}

/// What a program has printed, which must have succeeded.
pub(super) fn succeeded(what: &str, output: &Output) -> String {
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{what}: {}\n{printed}{errors}", output.status);
    printed.into_owned()
}
