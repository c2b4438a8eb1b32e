//! A test's environment: an embedded Lustre with its mounts, an address for the daemon, a configuration, and
//! logs.

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use serde_json::{Value, json};

use crate::daemon::Settings;
use crate::directory::TestDirectory;
use crate::lustre::Lustre;
use crate::peer::Peer;
use crate::process::{TEST_VARIABLE, kill_processes_of, read_log};
use crate::programs::Programs;
use crate::wait::{poll, wait_limit};

/// An unprivileged uid, used when tests run as root.
const USER: u32 = 4242;

/// Options for starting a test bed.
#[derive(Debug, Clone)]
pub struct TestbedSettings {
    name: String,
    mounts: usize,
    mdts: usize,
    parameters: Vec<String>,
    arguments: Vec<String>,
    version: LustreVersion,
}

/// The version that the embedded Lustre imitates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LustreVersion {
    V2_15,
    V2_17,
    Development,
}

impl LustreVersion {
    fn from_environment() -> Self {
        match std::env::var("COORDINATOOL_TEST_LUSTRE").as_deref() {
            Err(_) | Ok("2.15") => Self::V2_15,
            Ok("2.17.0") => Self::V2_17,
            Ok("2.17.57") => Self::Development,
            Ok(other) => panic!("COORDINATOOL_TEST_LUSTRE is {other}; set it to 2.15, 2.17.0 or 2.17.57"),
        }
    }

    fn serve_option(self) -> Option<&'static str> {
        match self {
            Self::V2_15 => None,
            Self::V2_17 => Some("--released"),
            Self::Development => Some("--next"),
        }
    }
}

impl TestbedSettings {
    /// Returns settings with five mounts and two MDTs, like the C version's test suite. Each MDT runs up to
    /// 1000 requests at a time.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            mounts: 5,
            mdts: 2,
            parameters: vec!["max_requests=1000".to_owned(), "loop_period=1".to_owned()],
            arguments: Vec::new(),
            version: LustreVersion::from_environment(),
        }
    }

    /// Sets a parameter on all MDTs, such as `active_request_timeout=5`.
    #[must_use]
    pub fn parameter(mut self, assignment: &str) -> Self {
        self.parameters.push(assignment.to_owned());
        self
    }

    /// Adds an argument for `lustre-sim serve`.
    #[must_use]
    pub fn argument(mut self, argument: &str) -> Self {
        self.arguments.push(argument.to_owned());
        self
    }

    /// Keeps all files on one MDT, so that their requests share one sequence of cookies.
    #[must_use]
    pub fn one_mdt(mut self) -> Self {
        self.mdts = 1;
        self
    }

    /// Sets the first cookie that the MDTs assign. Cookies count up from the wall clock time in seconds.
    #[must_use]
    pub fn first_cookie(self, cookie: u64) -> Self {
        self.argument("--wall").argument(&(cookie - 1).to_string())
    }

    /// Behaves like a released Lustre, where a copytool's registration outlasts its process. That is 2.17.0 if
    /// `COORDINATOOL_TEST_LUSTRE` selects the development version.
    #[must_use]
    pub fn released(mut self) -> Self {
        if self.version == LustreVersion::Development {
            self.version = LustreVersion::V2_17;
        }
        self
    }

    /// Behaves like Lustre 2.17.57, where a copytool's registration ends with its process.
    #[must_use]
    pub fn development_version(self) -> Self {
        Self { version: LustreVersion::Development, ..self }
    }

    /// Sets the number of mounts.
    #[must_use]
    pub fn mounts(mut self, count: usize) -> Self {
        self.mounts = count;
        self
    }

    /// Starts the embedded Lustre.
    pub fn start(&self) -> Testbed {
        let programs = Programs::find();
        let directory = TestDirectory::new(&self.name);
        let libraries = directory.subdirectory("lib");
        let library = programs.provide_liblustreapi(&libraries);
        directory.subdirectory("logs");
        let mut arguments = self.arguments.clone();
        arguments.extend(self.version.serve_option().map(str::to_owned));
        let lustre =
            Lustre::start(&programs, &directory, self.mdts, self.mounts, &self.parameters, &arguments);
        let (address, reservation) = reserve_address();
        Testbed {
            programs,
            library,
            address,
            _reservation: reservation,
            mdts: self.mdts,
            lustre: Some(lustre),
            directory,
            preloaded: Vec::new(),
            variables: Vec::new(),
        }
    }
}

/// A test's environment. Dropping it kills all its processes and removes its files.
#[derive(Debug)]
pub struct Testbed {
    programs: Programs,
    library: PathBuf,
    address: SocketAddr,
    _reservation: UdpSocket,
    mdts: usize,
    lustre: Option<Lustre>,
    directory: TestDirectory,
    preloaded: Vec<(PathBuf, String, PathBuf)>,
    variables: Vec<(String, PathBuf)>,
}

impl Testbed {
    /// Starts a test bed with the default settings.
    pub fn start(name: &str) -> Self {
        TestbedSettings::new(name).start()
    }

    pub fn programs(&self) -> &Programs {
        &self.programs
    }

    /// Returns the path of the embedded Lustre's `liblustreapi.so.1`.
    pub fn liblustreapi(&self) -> &Path {
        &self.library
    }

    /// Compiles C source code into the shared library `name`, and returns its path.
    pub fn compile_library(&self, name: &str, source_code: &str) -> PathBuf {
        let library = self.directory().join(name);
        let source = library.with_extension("c");
        std::fs::write(&source, source_code).expect("the test's directory is writable");

        let status = Command::new("cc").args(["-shared", "-fPIC", "-o"]).arg(&library).arg(&source).status();
        assert!(status.expect("a C compiler is installed").success(), "cannot compile {name}");
        library
    }

    /// Preloads another library into the daemon and movers, and sets `variable` to `file` for it.
    pub fn preload(&mut self, library: &Path, variable: &str, file: &Path) {
        self.preloaded.push((library.to_owned(), variable.to_owned(), file.to_owned()));
    }

    /// Sets an environment variable for all programs that use the embedded Lustre.
    pub(crate) fn set_variable(&mut self, name: &str, value: &Path) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Sets `LD_PRELOAD` to `library`, if given, and the libraries added with [`Self::preload`]. Also sets
    /// the variables of the test bed.
    pub(crate) fn set_preload(&self, command: &mut Command, library: Option<&Path>) {
        let libraries =
            library.into_iter().chain(self.preloaded.iter().map(|(library, ..)| library.as_path()));
        let libraries: Vec<String> = libraries.map(|path| path.display().to_string()).collect();
        if !libraries.is_empty() {
            command.env("LD_PRELOAD", libraries.join(":"));
        }
        command.envs(self.preloaded.iter().map(|(_, variable, file)| (variable, file)));
        command.envs(self.variables.iter().cloned());
    }

    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    pub fn lustre(&self) -> &Lustre {
        self.lustre.as_ref().expect("the embedded Lustre lives as long as the test bed")
    }

    /// Returns the number of MDTs.
    pub fn mdts(&self) -> usize {
        self.mdts
    }

    /// Returns the path of a mount.
    pub fn mount(&self, number: usize) -> &Path {
        self.lustre().mount(number)
    }

    /// Returns the daemon's address, a loopback address that no other test uses.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Makes the daemon listen on another IP address.
    pub fn listen_on(&mut self, address: IpAddr) {
        self.address.set_ip(address);
    }

    /// Returns the path of the configuration file that the daemon, movers and client share.
    pub fn configuration(&self) -> PathBuf {
        self.directory.join("coordinatool.conf")
    }

    /// Returns the path of the daemon's mover protocol socket for local administrators.
    pub fn local_socket(&self) -> PathBuf {
        self.directory.join("mover.sock")
    }

    /// Returns the path of the daemon's API socket.
    pub fn api_socket(&self) -> PathBuf {
        self.directory.join("hsm.sock")
    }

    /// Writes the configuration file.
    pub fn configure(&self, settings: &Settings) {
        let text = format!(
            "host {}\nport {}\nstate_dir {}\napi_socket {}\nlocal_socket {}\n{}",
            self.address.ip(),
            self.address.port(),
            self.directory.join("state").display(),
            self.api_socket().display(),
            self.local_socket().display(),
            settings.text()
        );
        std::fs::write(self.configuration(), text).expect("cannot write the configuration file");
    }

    /// Returns the path of a program's log.
    pub fn log_path(&self, name: &str) -> PathBuf {
        self.directory.join("logs").join(format!("{name}.log"))
    }

    /// Runs `coordinatool-client` with these arguments and this standard input.
    pub fn client(&self, arguments: &[&str], input: &str) -> Output {
        let mut command = Command::new(self.programs.path("coordinatool-client"));
        command.args(arguments).env("COORDINATOOL_CONF", self.configuration());
        self.run(command, input)
    }

    /// Like [`Self::client`], as on a node that has the file system mounted.
    pub fn client_with_lustre(&self, arguments: &[&str], input: &str) -> Output {
        let mut command = Command::new(self.programs.path("coordinatool-client"));
        command.args(arguments).env("COORDINATOOL_CONF", self.configuration());
        self.set_preload(&mut command, Some(self.liblustreapi()));
        self.run(command, input)
    }

    /// Runs a program on the embedded Lustre as the unprivileged user of [`Self::give_to_user`]. It runs in
    /// the first mount and without a configuration file.
    pub fn run_as_user(&self, program: &str, arguments: &[&str], input: &str) -> Output {
        use std::os::unix::process::CommandExt as _;

        let mut command = Command::new(self.programs.path(program));
        command.args(arguments).current_dir(self.mount(0)).env_remove("COORDINATOOL_CONF");
        self.set_preload(&mut command, Some(self.liblustreapi()));
        if rustix::process::geteuid().is_root() {
            command.uid(USER).gid(USER);
        }
        self.run(command, input)
    }

    /// Makes the user of [`Self::run_as_user`] the owner of these files, and makes the mounts accessible.
    /// Does nothing without root, because the current user already owns them.
    pub fn give_to_user(&self, paths: &[PathBuf]) {
        use std::os::unix::fs::{PermissionsExt as _, chown};

        if rustix::process::geteuid().is_root() {
            let mode = std::fs::Permissions::from_mode(0o755);
            std::fs::set_permissions(self.directory(), mode)
                .expect("cannot change the mode of the test directory");
            for path in paths {
                chown(path, Some(USER), Some(USER)).expect("cannot change the owner of a test file");
            }
        }
    }

    fn run(&self, mut command: Command, input: &str) -> Output {
        use std::io::Write as _;

        let mut child = command
            .env(TEST_VARIABLE, self.directory())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .expect("cannot start the client");
        let mut pipe = child.stdin.take().expect("standard input is a pipe");
        let bytes = input.as_bytes().to_vec();
        let writer = std::thread::spawn(move || {
            // The client may exit without reading all input.
            let _ = pipe.write_all(&bytes);
        });
        let output = child.wait_with_output().expect("cannot wait for the client");
        writer.join().expect("the writer thread panicked");
        output
    }

    /// Returns the daemon's status with all requests, or `None` if the daemon does not respond.
    pub fn status(&self) -> Option<Value> {
        self.ask_status(6)
    }

    /// Returns whether the daemon responds and has read its store. This is fast even with many requests.
    pub fn is_serving(&self) -> bool {
        self.ask_status(4).is_some_and(|status| status["recovering"].is_null())
    }

    fn ask_status(&self, verbose: u8) -> Option<Value> {
        let mut peer = Peer::connect(self.address).ok()?;
        peer.send_bytes(json!({"command": "status", "verbose": verbose}).to_string().as_bytes()).ok()?;
        peer.receive_within(Duration::from_secs(10))
    }

    /// Returns the status from the daemon's API, as `ctool hsm status --json` prints it. Like that command,
    /// it waits for a daemon that is starting.
    pub fn api_status(&self) -> Value {
        let output = self.client(&["hsm", "status", "--json"], "");
        serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
    }

    /// Returns the daemon's alerts of this kind.
    pub fn alerts(&self, kind: &str) -> Vec<Value> {
        let status = self.api_status();
        let all = status["alerts"].as_array().expect("the status has a list of alerts");
        all.iter().filter(|alert| alert["kind"] == kind).cloned().collect()
    }

    /// Waits until the daemon has an alert of this kind, and returns it.
    pub fn wait_alert(&self, kind: &str) -> Value {
        self.wait_for(&format!("the daemon raises {kind}"), || self.alerts(kind).pop())
    }

    /// Waits until `condition` holds. `what` describes the condition.
    ///
    /// # Panics
    /// On timeout, with the report of [`Self::fail`].
    pub fn wait(&self, what: &str, mut condition: impl FnMut() -> bool) {
        self.wait_for(what, || condition().then_some(()));
    }

    /// Waits until `probe` returns a value. `what` describes the condition.
    ///
    /// # Panics
    /// On timeout, with the report of [`Self::fail`].
    pub fn wait_for<T>(&self, what: &str, probe: impl FnMut() -> Option<T>) -> T {
        match poll(wait_limit(), probe) {
            Some(found) => found,
            None => self.fail(&format!("timed out waiting for: {what}")),
        }
    }

    /// Fails the test, and prints the daemon's status, the MDTs' ledger and the logs.
    pub fn fail(&self, why: &str) -> ! {
        let status = match self.status() {
            Some(status) => serde_json::to_string_pretty(&status).unwrap_or_default(),
            None => "no answer".to_owned(),
        };
        panic!("{why}\n== status\n{status}\n{}", self.report());
    }

    /// Returns the MDTs' ledger and action list, and the last lines of each log.
    fn report(&self) -> String {
        let mut report = String::new();
        if let Some(lustre) = &self.lustre {
            let _ = writeln!(report, "== ledger\n{}", lustre.ledger_text());
            let _ = writeln!(report, "== actions\n{}", lustre.parameter_text("hsm.actions"));
        }
        let logs = std::fs::read_dir(self.directory.join("logs")).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = logs.map(|entry| entry.path()).collect();
        paths.sort();
        for path in paths {
            let text = read_log(&path);
            let lines: Vec<&str> = text.lines().collect();
            let shown = &lines[lines.len().saturating_sub(40)..];
            let _ =
                writeln!(report, "== {} (the last {} of {} lines)", path.display(), shown.len(), lines.len());
            for line in shown {
                let _ = writeln!(report, "{line}");
            }
        }
        report
    }
}

impl Drop for Testbed {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.report());
        }
        self.lustre = None;
        kill_processes_of(self.directory.path());
    }
}

/// Reserves an address in 127.0.0.0/8 for one test, so that tests never compete for ports. The unused UDP
/// socket holds the reservation; the daemon binds the TCP port with the same number.
pub(crate) fn reserve_address() -> (SocketAddr, UdpSocket) {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    const PORT: u16 = 5123;
    for _ in 0..10_000 {
        let number = std::process::id().wrapping_mul(64).wrapping_add(NEXT.fetch_add(1, Ordering::Relaxed));
        // 127.1.0.1 to 127.254.255.254
        let part = |divisor: u32, count: u32| u8::try_from(number / divisor % count).unwrap_or(0);
        let address = Ipv4Addr::new(127, part(254 * 256, 254) + 1, part(254, 256), part(1, 254) + 1);
        let address = SocketAddr::new(IpAddr::V4(address), PORT);
        if let Ok(reservation) = UdpSocket::bind(address)
            && TcpListener::bind(address).is_ok()
        {
            return (address, reservation);
        }
    }
    panic!("no free loopback address");
}
