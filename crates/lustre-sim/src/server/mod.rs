//! The server of an embedded Lustre: owns the model and its directory, serves ioctls and commands over a unix socket.

mod agent;
mod calls;
mod changelogs;
mod clock;
mod control;
mod file_info;
mod layouts;
mod lease;
mod mounts;
mod namespace;
mod peer;
mod removal;
mod signals;
mod state;
mod tree;

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use clock::Clock;
use mounts::Mount;
use state::{Identity, Shared};
use tree::Tree;

use crate::control::Command;
use crate::mdt::{Behaviour, FileSystem, FsConfig, FsEvent, Params};
use crate::protocol;
use crate::storage::Osts;

/// The longest interval between checks for changed files and registrations.
const SYNC_INTERVAL: Duration = Duration::from_millis(50);

/// The default capacity of an OST.
pub const DEFAULT_OST_BYTES: u64 = 1 << 40;

/// The configuration of a server.
#[derive(Debug, Clone)]
pub struct Options {
    /// The directory to use as the file system's root. It is created if necessary.
    pub root: PathBuf,
    /// Name of the file system: 1 to 8 characters.
    pub fsname: String,
    /// The number of MDTs.
    pub mdts: u32,
    /// The number of OSTs.
    pub osts: u32,
    /// The capacity of each OST.
    pub ost_bytes: u64,
    /// Additional mount points.
    pub mounts: Vec<PathBuf>,
    /// Names and values of parameters to set whenever an MDT starts. A name is either short, such as
    /// `max_requests` for all MDTs, or a full pattern, such as `mdt.*.hsm.max_requests`.
    pub params: Vec<(String, String)>,
    /// The Lustre version to imitate.
    pub behaviour: Behaviour,
    /// The initial wall clock time in seconds. The first cookie is this value plus 1.
    pub wall: Option<i64>,
    /// The speed of the clock as a multiple of real time.
    pub rate: f64,
}

impl Options {
    /// Returns options for a file system `testfs0` with two MDTs and two OSTs that runs in real time.
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self {
            root: root.into(),
            fsname: "testfs0".to_owned(),
            mdts: 2,
            osts: 2,
            ost_bytes: DEFAULT_OST_BYTES,
            mounts: Vec::new(),
            params: Vec::new(),
            behaviour: Behaviour::V2_15,
            wall: None,
            rate: 1.0,
        }
    }
}

/// A running server. Stops when dropped.
pub struct Server {
    shared: Arc<Shared>,
    root: PathBuf,
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    _mounts: Vec<Mount>,
}

impl Server {
    /// Starts a server. Its socket accepts connections when this returns.
    ///
    /// Fails if a directory, socket or mount cannot be created, if another server uses the directory, or if a
    /// parameter is invalid.
    pub fn start(options: Options) -> io::Result<Self> {
        let invalid = |text: String| io::Error::new(io::ErrorKind::InvalidInput, text);
        if options.fsname.is_empty() || options.fsname.len() > lustreapi_sys::abi::LUSTRE_MAXFSNAME {
            return Err(invalid(format!(
                "invalid file system name `{}`: it must have 1 to 8 characters",
                options.fsname
            )));
        }
        if options.mdts == 0 || options.mdts > 256 {
            return Err(invalid(format!("invalid number of MDTs {}: it must be 1 to 256", options.mdts)));
        }
        if options.osts == 0 || options.osts > 256 {
            return Err(invalid(format!("invalid number of OSTs {}: it must be 1 to 256", options.osts)));
        }
        if !(options.rate.is_finite() && options.rate > 0.0) {
            return Err(invalid(format!(
                "invalid time scale {}: it must be a finite number greater than 0",
                options.rate
            )));
        }
        ignore_lease_breaks();
        std::fs::create_dir_all(&options.root)?;
        let root = options.root.canonicalize()?;
        if protocol::connect(protocol::path_bytes(&root)).is_ok() {
            return Err(io::Error::new(
                io::ErrorKind::AddrInUse,
                "another server is already running on this directory",
            ));
        }
        let clock = Clock::new(options.wall, options.rate);
        let tree = Tree::new(&root, &options.fsname)?;
        let config = FsConfig {
            fsname: options.fsname.clone(),
            mdts: options.mdts,
            params: Params::default(),
            behaviour: options.behaviour,
        };
        let fs = FileSystem::new(config, clock.now());
        let shared = Shared::new(fs, tree, Osts::new(options.osts, options.ost_bytes), clock)?;
        let mut mounted = Vec::new();
        {
            let mut state = shared.lock();
            state.add_client(Identity::Mount(mounts::id_of_dir(&root)?), Some(root.clone()));
            for dir in &options.mounts {
                let mount = Mount::new(&root, dir)?;
                state.tree.add_mount(mount.dir().to_path_buf());
                if mount.bound() {
                    let id = mounts::id_of_dir(mount.dir())?;
                    state.add_client(Identity::Mount(id), Some(mount.dir().to_path_buf()));
                }
                mounted.push(mount);
            }
            for (name, value) in &options.params {
                let pattern = match name.as_str() {
                    "hsm_control" => "mdt.*.hsm_control".to_owned(),
                    name if name.starts_with("mdt.") => name.to_owned(),
                    name => format!("mdt.*.hsm.{name}"),
                };
                state
                    .set_param(&pattern, value)
                    .map_err(|e| invalid(format!("cannot set parameter {pattern}={value}: {e}")))?;
            }
            state.fs.keep_params();
            state.create_changelog_devices()?;
        }
        let listener = listen(&root)?;
        let stopping = Arc::new(AtomicBool::new(false));
        let mut server = Self { shared, root, stopping, threads: Vec::new(), _mounts: mounted };
        server.spawn("accept", {
            let shared = Arc::clone(&server.shared);
            let stopping = Arc::clone(&server.stopping);
            move || accept(&listener, &shared, &stopping)
        })?;
        server.spawn("clock", {
            let shared = Arc::clone(&server.shared);
            let stopping = Arc::clone(&server.stopping);
            move || run_clock(&shared, &stopping)
        })?;
        Ok(server)
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.threads.push(std::thread::Builder::new().name(name.to_owned()).spawn(run)?);
        Ok(())
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Blocks until the server is told to stop.
    pub fn wait(&self) {
        while !self.stopping.load(Ordering::Acquire) {
            let mut guard = self.shared.lock();
            self.shared.wait(&mut guard, Duration::from_millis(200));
        }
    }

    /// Returns a flag that another thread can set to stop the server.
    pub fn stop_handle(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.stopping)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stopping.store(true, Ordering::Release);
        // Connect only to wake the accept thread; the result does not matter.
        let _ = protocol::connect(protocol::path_bytes(&self.root));
        self.shared.notify();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
        let clients: Vec<_> = self.shared.lock().clients.keys().copied().collect();
        for client in clients {
            self.shared.lock().detach(client, None, 0);
        }
        let _ = std::fs::remove_file(self.root.join(protocol::SOCKET));
    }
}

pub use signals::{StopSignals, catch_stop_signals};

/// Ignores SIGIO, which the kernel sends when a lease is broken (see [`lease`]) and which would kill the
/// process.
fn ignore_lease_breaks() {
    lease::ignore_sigio();
}

fn listen(root: &Path) -> io::Result<UnixListener> {
    let path = root.join(protocol::SOCKET);
    match std::fs::remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    // The path may not fit in a socket address, so reach the directory through `/proc/self/fd`.
    let dir: OwnedFd = tree::open_dir(&root.join(".lustre"))?;
    let mut prefix = [0; 32];
    let len = protocol::proc_fd(dir.as_fd(), &mut prefix);
    let name = protocol::SOCKET.rsplit('/').next().unwrap_or(protocol::SOCKET);
    let address = format!("{}/{name}", String::from_utf8_lossy(&prefix[..len]));
    let listener = UnixListener::bind(address)?;
    std::fs::set_permissions(&path, std::os::unix::fs::PermissionsExt::from_mode(0o666))?;
    Ok(listener)
}

fn accept(listener: &UnixListener, shared: &Arc<Shared>, stopping: &Arc<AtomicBool>) {
    let mut threads: Vec<std::thread::JoinHandle<()>> = Vec::new();
    for stream in listener.incoming() {
        // Join the finished threads. Dropping the handle of a thread that is just ending can crash the
        // process (glibc bug 19951).
        for thread in threads.extract_if(.., |thread| thread.is_finished()) {
            let _ = thread.join();
        }

        if stopping.load(Ordering::Acquire) {
            return;
        }
        let stream = match stream {
            Ok(stream) => stream,
            Err(error) => {
                // The likely cause is a lack of descriptors. Wait for other connections to close.
                tracing::warn!(%error, "cannot accept a connection");
                std::thread::sleep(Duration::from_millis(20));
                continue;
            }
        };
        let shared = Arc::clone(shared);
        let stopping = Arc::clone(stopping);
        let started = std::thread::Builder::new().name("call".into()).spawn(move || {
            if let Err(error) = serve(&stream, &shared, &stopping) {
                tracing::debug!(%error, "connection closed with an error");
            }
        });
        match started {
            Ok(thread) => threads.push(thread),
            Err(error) => tracing::warn!(%error, "cannot start a thread for a connection"),
        }
    }
}

fn serve(stream: &UnixStream, shared: &Shared, stopping: &AtomicBool) -> io::Result<()> {
    let socket = stream.as_fd();
    let cred = peer::credentials(socket);
    let server = calls::Server::new(shared, &cred, socket);
    while let Some(request) = protocol::read_request(socket)? {
        if request.op == protocol::OP_CONTROL {
            let command: Result<Command, _> = serde_json::from_slice(&request.body);
            let shutdown = matches!(command, Ok(Command::Shutdown));
            let reply = match command {
                Ok(command) => control::execute(shared, &server, command, request.client, &request.fds),
                Err(error) => Err((crate::mdt::Errno::INVAL, error.to_string())),
            };
            let (rc, body) = match reply {
                Ok(text) => (0, text),
                Err((error, text)) => (error.negative(), text),
            };
            if shutdown {
                stopping.store(true, Ordering::Release);
                shared.notify();
            }
            protocol::write_reply(socket, rc, body.as_bytes())?;
        } else {
            match server.serve(request) {
                Ok((rc, body)) => protocol::write_reply(socket, rc, &body)?,
                Err(error) => protocol::write_reply(socket, error.negative(), &[])?,
            }
        }
    }
    Ok(())
}

fn run_clock(shared: &Shared, stopping: &AtomicBool) {
    while !stopping.load(Ordering::Acquire) {
        let mut state = shared.lock();
        state.sync_briefly();
        state.feed(FsEvent::Tick);
        let pause =
            state.fs.next_deadline().map_or(SYNC_INTERVAL, |at| state.clock.until(at).min(SYNC_INTERVAL));
        drop(state);
        std::thread::sleep(pause.max(Duration::from_millis(1)));
    }
}
