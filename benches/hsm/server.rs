//! Starts the daemon and redis for the benchmarks and pins them to CPU cores.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use harness::{Peer, Process, TestDirectory, Value, json, poll, wait_limit};
use rustix::thread::{CpuSet, sched_getaffinity};

use crate::machine::ProcessStats;
use crate::messages::FSNAME;
use crate::site::Site;

/// The store that the daemon uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Store {
    /// Memory only
    None,
    /// The daemon's own journal
    Embedded,
    /// A redis server
    Redis,
}

impl Store {
    /// Returns the store's name in the results.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "no store",
            Self::Embedded => "embedded",
            Self::Redis => "redis",
        }
    }
}

/// The role of a process, which determines its CPU core.
#[derive(Debug, Clone, Copy)]
pub enum Core {
    /// The daemon or a baseline server.
    Server,
    /// The load generator.
    Load,
    /// The redis server.
    Redis,
}

/// The cores that the benchmark may use. They are read once, before [`pin_to_load_core`] narrows this process's affinity.
static CORES: LazyLock<Vec<String>> = LazyLock::new(|| {
    let allowed = sched_getaffinity(None).expect("cannot read the CPU affinity");
    (0..CpuSet::MAX_CPU).filter(|core| allowed.is_set(*core)).map(|core| core.to_string()).collect()
});

impl Core {
    /// Returns the core list for `taskset`, or `None` on a single core. The daemon has the first core. The
    /// load generator and redis share the second, so that the results do not depend on the number of further
    /// cores.
    fn list(self) -> Option<&'static str> {
        let [first, second, ..] = CORES.as_slice() else { return None };
        Some(match self {
            Self::Server => first,
            Self::Load | Self::Redis => second,
        })
    }

    /// Returns the command prefix that runs a program on this role's core.
    pub fn prefix(self) -> Vec<String> {
        self.list().map_or_else(Vec::new, |list| ["taskset", "-c", list].map(str::to_owned).into())
    }

    /// Returns a command that runs `program` on this role's core.
    pub fn command(self, program: impl AsRef<std::ffi::OsStr>) -> Command {
        match self.list() {
            None => Command::new(program),
            Some(list) => {
                let mut command = Command::new("taskset");
                command.args(["-c", list]).arg(program);
                command
            }
        }
    }
}

/// Pins this process, including threads that start later, to the load generator's core.
pub fn pin_to_load_core() {
    if let Some(list) = Core::Load.list() {
        let id = std::process::id().to_string();
        let done = Command::new("taskset").args(["-a", "-p", "-c", list, &id]).stdout(Stdio::null()).status();
        assert!(
            done.is_ok_and(|status| status.success()),
            "cannot set the CPU affinity; install taskset (util-linux)"
        );
    }
}

/// A redis server without persistence, as in the benchmarks of the C coordinatool.
#[derive(Debug)]
pub struct Redis {
    _process: Process,
    port: u16,
}

impl Redis {
    pub fn start(directory: &Path) -> Self {
        let port = free_port();
        let mut command = Core::Redis.command("redis-server");
        command.args(["--bind", "127.0.0.1", "--save", "", "--appendonly", "no", "--daemonize", "no"]);
        command.arg("--port").arg(port.to_string()).arg("--dir").arg(directory);
        let process = Process::spawn("redis-server", command, &directory.join("redis.log"));
        let redis = Self { _process: process, port };
        poll(wait_limit(), || TcpStream::connect(redis.address()).ok()).expect("redis is not listening");
        redis
    }

    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// Deletes all data.
    pub fn flush(&self) {
        let mut stream = TcpStream::connect(self.address()).expect("cannot connect to redis");
        stream.write_all(b"*1\r\n$8\r\nFLUSHALL\r\n").expect("cannot write to redis");
        let mut answer = [0; 5];
        stream.read_exact(&mut answer).expect("cannot read from redis");
        assert_eq!(&answer, b"+OK\r\n");
    }
}

/// The paths that a daemon needs to use an embedded Lustre.
#[derive(Debug)]
struct Mounted {
    mount: PathBuf,
    library: PathBuf,
}

/// A daemon with its own directory. Most benchmarks run it without Lustre.
#[derive(Debug)]
pub struct Server {
    process: Process,
    directory: PathBuf,
    address: SocketAddr,
    store: Store,
    redis: Option<u16>,
    lustre: Option<Mounted>,
    config: String,
    /// The time of the last start.
    started: Instant,
}

impl Server {
    /// Starts a daemon with `config` as its configuration file.
    pub fn start(directory: &TestDirectory, store: Store, redis: Option<&Redis>, config: &str) -> Self {
        Self::begin(directory, store, redis, None, config)
    }

    /// Starts a daemon without a store that receives requests from an embedded Lustre.
    pub fn on_lustre(directory: &TestDirectory, site: &Site) -> Self {
        let lustre = Mounted { mount: site.mount().to_owned(), library: site.library().to_owned() };
        Self::begin(directory, Store::None, None, Some(lustre), "")
    }

    fn begin(
        directory: &TestDirectory,
        store: Store,
        redis: Option<&Redis>,
        lustre: Option<Mounted>,
        config: &str,
    ) -> Self {
        let number = std::fs::read_dir(directory.path()).map_or(0, Iterator::count);
        let directory = directory.subdirectory(format!("server-{number}"));
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()));
        let redis = redis.map(|redis| redis.port);
        let process = spawn(&directory, address, store, redis, lustre.as_ref(), config);
        let config = config.to_owned();
        let started = Instant::now();
        let server = Self { process, directory, address, store, redis, lustre, config, started };
        server.wait_listening();
        server
    }

    /// Kills the daemon with SIGKILL and restarts it on the same store. Does not wait for the start.
    pub fn crash_and_start(&mut self) {
        self.process.kill();
        self.started = Instant::now();
        self.process =
            spawn(&self.directory, self.address, self.store, self.redis, self.lustre.as_ref(), &self.config);
    }

    /// Returns the time since the last start.
    pub fn age(&self) -> Duration {
        self.started.elapsed()
    }

    fn wait_listening(&self) {
        let connected = poll(wait_limit(), || TcpStream::connect(self.address).ok());
        assert!(connected.is_some(), "the daemon is not listening; its log: {}", self.process.log());
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns a handle for reading the daemon's resource usage.
    pub fn process_stats(&self) -> ProcessStats {
        ProcessStats(self.process.id())
    }

    /// Opens a connection for individual commands.
    pub fn peer(&self) -> Peer {
        Peer::connect(self.address).expect("cannot connect to the daemon")
    }

    /// Returns the daemon's status without the list of requests.
    pub fn status(&self) -> Value {
        self.peer().ask(&json!({"command": "status", "verbose": 4}))
    }
}

fn spawn(
    dir: &Path,
    address: SocketAddr,
    store: Store,
    redis: Option<u16>,
    lustre: Option<&Mounted>,
    config: &str,
) -> Process {
    let conf = dir.join("coordinatool.conf");
    std::fs::write(&conf, config).expect("cannot write the configuration");
    let other = std::env::var("COORDINATOOL_BENCH_DAEMON");
    let mut command = Core::Server.command(other.as_deref().unwrap_or(env!("CARGO_BIN_EXE_coordinatool")));
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("COORDINATOOL") {
            command.env_remove(name);
        }
    }
    match lustre {
        None => command.args(["--lustre", "none", "--fsname", FSNAME]),
        Some(Mounted { mount, library }) => command.env("LD_PRELOAD", library).arg(mount),
    };
    command.args(["-H", "127.0.0.1"]);
    command.arg("-p").arg(address.port().to_string()).arg("-c").arg(conf);
    command.arg("--state-dir").arg(dir.join("state")).arg("--api-socket").arg(dir.join("hsm.sock"));
    command.env("COORDINATOOL_LOCAL_SOCKET", "off");
    match (store, redis) {
        (Store::None, _) => {
            command.args(["--store", "none"]);
        }
        (Store::Embedded, _) => {
            command.args(["--store", "embedded"]);
        }
        (Store::Redis, Some(port)) => {
            command.args(["--redis-host", "127.0.0.1", "--redis-port"]).arg(port.to_string());
        }
        (Store::Redis, None) => panic!("the redis store needs a redis server"),
    }
    Process::spawn("coordinatool", command, &dir.join("log"))
}

fn free_port() -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("cannot bind a loopback port");
    listener.local_addr().expect("cannot read the listener's address").port()
}
