//! A real redis server for one test.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;

use crate::process::{Process, TEST_VARIABLE};
use crate::resp::{self, Answer, FromAnswer};
use crate::testbed::Testbed;
use crate::wait::{poll, wait_limit};

/// The hash in which the C version stores requests.
pub const REQUESTS: &str = "coordinatool_requests";
/// The hash in which the C version stores the assignment of requests to movers.
pub const ASSIGNED: &str = "coordinatool_assigned";

/// A running redis server, killed on drop.
#[derive(Debug)]
pub struct Redis<'bed> {
    bed: &'bed Testbed,
    directory: PathBuf,
    port: u16,
    options: Vec<String>,
    process: Process,
}

impl<'bed> Redis<'bed> {
    /// Starts a server on the test's own address that syncs every write before it replies.
    pub fn start(bed: &'bed Testbed) -> Self {
        Self::start_with(bed, 6379, &["--appendonly", "yes", "--appendfsync", "always"])
    }

    /// Starts a server with this port and these options.
    pub fn start_with(bed: &'bed Testbed, port: u16, options: &[&str]) -> Self {
        let directory = bed.directory().join(format!("redis-{port}"));
        std::fs::create_dir_all(&directory).expect("cannot create the redis directory");
        let options: Vec<String> = options.iter().map(|&option| option.to_owned()).collect();
        let process = spawn(bed, &directory, port, &options);
        let redis = Self { bed, directory, port, options, process };
        redis.wait_ready();
        redis
    }

    /// Returns the server's IP address.
    pub fn host(&self) -> String {
        self.bed.address().ip().to_string()
    }

    /// Returns the path of the server's Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.join("socket")
    }

    /// Returns the daemon arguments that select this server.
    pub fn arguments(&self) -> [String; 4] {
        ["--redis-host".to_owned(), self.host(), "--redis-port".to_owned(), self.port.to_string()]
    }

    /// Kills the server with SIGKILL.
    pub fn kill(&mut self) {
        self.process.kill();
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub fn freeze(&mut self) {
        self.process.freeze();
    }

    pub fn signal(&mut self, signal: Signal) {
        self.process.signal(signal);
    }

    /// Starts the server again with its stored data.
    pub fn start_again(&mut self) {
        self.process = spawn(self.bed, &self.directory, self.port, &self.options);
        self.wait_ready();
    }

    /// Deletes the stored data. The server must not be running.
    pub fn forget(&self) {
        self.restore(&Backup(Vec::new()));
    }

    /// Copies the stored data. The server must not be running.
    pub fn backup(&self) -> Backup {
        let mut files = Vec::new();
        let mut directories = vec![self.directory.clone()];
        while let Some(directory) = directories.pop() {
            for entry in std::fs::read_dir(directory).expect("cannot list the redis directory").flatten() {
                let path = entry.path();
                if path.is_dir() {
                    directories.push(path);
                } else if path.is_file() {
                    let bytes = std::fs::read(&path).expect("cannot read a redis file");
                    files.push((path, bytes));
                }
            }
        }
        Backup(files)
    }

    /// Replaces the stored data with a backup. The server must not be running.
    pub fn restore(&self, backup: &Backup) {
        std::fs::remove_dir_all(&self.directory).expect("cannot remove the redis directory");
        std::fs::create_dir_all(&self.directory).expect("cannot create the redis directory");
        for (path, bytes) in &backup.0 {
            std::fs::create_dir_all(path.parent().expect("a file is in a directory")).expect("directory");
            std::fs::write(path, bytes).expect("cannot write a redis file");
        }
    }

    fn try_ask(&self, words: &[&[u8]]) -> io::Result<Answer> {
        resp::ask(TcpStream::connect((self.bed.address().ip(), self.port))?, words)
    }

    fn wait_ready(&self) {
        self.bed.wait("redis answers", || self.try_ask(&[b"PING"]).is_ok());
    }

    /// Runs a redis command.
    ///
    /// # Panics
    /// If the command fails.
    pub fn ask<T: FromAnswer>(&self, words: &[&str]) -> T {
        let bytes: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let answer = self.try_ask(&bytes).unwrap_or_else(|error| panic!("{words:?}: {error}"));
        let shown = format!("{answer:?}");
        T::from_answer(answer).unwrap_or_else(|| panic!("{words:?}: {shown}"))
    }

    /// Sets a hash field to arbitrary bytes.
    pub fn set(&self, hash: &str, field: &str, value: &[u8]) {
        self.try_ask(&[b"HSET", hash.as_bytes(), field.as_bytes(), value]).expect("HSET failed");
    }

    /// Returns all fields of a hash.
    pub fn hash(&self, key: &str) -> BTreeMap<String, String> {
        self.ask(&["HGETALL", key])
    }

    /// Returns the requests that the C version would read.
    pub fn requests(&self) -> BTreeMap<String, String> {
        self.hash(REQUESTS)
    }

    /// Returns the assignments that the C version would read, without the entry that belongs to no request.
    pub fn assigned(&self) -> BTreeMap<String, String> {
        let mut assigned = self.hash(ASSIGNED);
        assigned.remove(&"f".repeat(48));
        assigned
    }

    /// Returns all keys, sorted.
    pub fn keys(&self) -> Vec<String> {
        let mut keys: Vec<String> = self.ask(&["KEYS", "*"]);
        keys.sort();
        keys
    }

    pub fn log(&self) -> String {
        self.process.log()
    }

    /// Waits for the server to exit after a signal.
    pub fn wait_end(&mut self) {
        assert!(self.process.wait(wait_limit()).is_some(), "redis did not exit");
        poll(wait_limit(), || self.try_ask(&[b"PING"]).is_err().then_some(()))
            .expect("redis still accepts connections");
    }
}

/// A copy of a server's files.
#[derive(Debug, Clone)]
pub struct Backup(Vec<(PathBuf, Vec<u8>)>);

fn spawn(bed: &Testbed, directory: &std::path::Path, port: u16, options: &[String]) -> Process {
    let mut command = Command::new("redis-server");
    command
        .arg("--bind")
        .arg(bed.address().ip().to_string())
        .arg("--port")
        .arg(port.to_string())
        .arg("--dir")
        .arg(directory)
        .arg("--unixsocket")
        .arg(directory.join("socket"))
        .args(["--save", "", "--daemonize", "no"])
        .args(options)
        .env(TEST_VARIABLE, bed.directory());
    Process::spawn("redis-server", command, &bed.log_path(&format!("redis-{port}")))
}
