//! Test fixtures: a scripted copytool with the library preloaded, a scripted server, and a mock liblustreapi
//! that logs its calls.

pub mod tls;

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, channel};

use coordinatool_hsm_protocol::wire::{Decoder, Limits};
use harness::{poll, wait_limit};
use serde_json::{Value, json};

fn programs() -> &'static Path {
    static DIR: OnceLock<PathBuf> = OnceLock::new();
    DIR.get_or_init(|| {
        // Use one directory per test process, so that concurrent runs do not overwrite each other's running
        // programs.
        let dir = Path::new(env!("CARGO_TARGET_TMPDIR")).join("puppet").join(std::process::id().to_string());
        std::fs::create_dir_all(&dir).unwrap();
        let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/puppet");
        let cc = |args: &[&str]| {
            let status = Command::new(std::env::var_os("CC").unwrap_or("cc".into()))
                .args(["-Wall", "-Wextra", "-Werror", "-O1"])
                .args(args)
                .current_dir(&dir)
                .status()
                .expect("cannot run the C compiler");
            assert!(status.success());
        };
        let path = |name: &str| source.join(name).to_str().unwrap().to_owned();
        let library = ["-shared", "-fPIC", "-Wl,-soname,liblustreapi.so.1", "-o", "liblustreapi.so.1"];
        cc(&[&library[..], &[&path("lustreapi.c")]].concat());
        cc(&["-o", "puppet", &path("puppet.c"), "./liblustreapi.so.1", "-lpthread", "-ldl"]);
        dir
    })
}

fn library() -> PathBuf {
    harness::program("libcoordinatool_client.so")
}

/// A scripted copytool process (`puppet.c`), with its standard streams and the call log of the mock
/// liblustreapi.
pub struct Puppet {
    child: Child,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
    pending: VecDeque<String>,
    dir: tempfile::TempDir,
    seen: usize,
    /// The read end of its standard error pipe, held open but never read.
    #[allow(dead_code)]
    reader: Option<std::io::PipeReader>,
}

impl Puppet {
    /// Starts a copytool with `hosts` as its server list. It does not register yet.
    pub fn start(hosts: &str, env: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let errors = std::fs::File::create(dir.path().join("errors")).unwrap();
        Self::start_in(dir, hosts, env, errors.into())
    }

    /// Like [`Self::start`], but standard error is a pipe that is never read. Its read end is closed unless
    /// `keep_reader` is set.
    pub fn start_with_unread_stderr(hosts: &str, env: &[(&str, &str)], keep_reader: bool) -> Self {
        let (reader, writer) = std::io::pipe().unwrap();
        let mut puppet = Self::start_in(tempfile::tempdir().unwrap(), hosts, env, writer.into());
        puppet.reader = if keep_reader { Some(reader) } else { None };
        puppet
    }

    fn start_in(dir: tempfile::TempDir, hosts: &str, env: &[(&str, &str)], errors: Stdio) -> Self {
        std::fs::create_dir_all(dir.path().join("mnt/.lustre/fid")).unwrap();
        let mut command = match std::env::var("PUPPET_WRAPPER") {
            // For example `valgrind -q --error-exitcode=99`.
            Ok(wrapper) => {
                let mut words = wrapper.split_whitespace();
                let mut command = Command::new(words.next().unwrap());
                command.args(words).arg(programs().join("puppet"));
                command
            }
            Err(_) => Command::new(programs().join("puppet")),
        };
        for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("COORDINATOOL_")) {
            command.env_remove(name);
        }
        std::fs::write(dir.path().join("conf"), "").unwrap();
        command
            .env("LD_LIBRARY_PATH", programs())
            .env("LD_PRELOAD", library())
            .env("PUPPET_LOG", dir.path().join("log"))
            .env("COORDINATOOL_CONF", dir.path().join("conf"))
            .env("COORDINATOOL_HOST", hosts)
            .env("COORDINATOOL_CLIENT_ID", "m0")
            .envs(env.iter().copied());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors).spawn().unwrap();
        let (sender, lines) = channel();
        let output = BufReader::new(child.stdout.take().unwrap());
        std::thread::spawn(move || {
            for line in output.lines().map_while(Result::ok) {
                if sender.send(line).is_err() {
                    break;
                }
            }
        });
        let input = child.stdin.take();
        Self { child, input, lines, pending: VecDeque::new(), dir, seen: 0, reader: None }
    }

    /// Returns the directory that serves as the Lustre mount point.
    pub fn mnt(&self) -> PathBuf {
        self.dir.path().join("mnt")
    }

    /// Sends a command without waiting for its result.
    pub fn send_command(&mut self, line: &str) {
        writeln!(self.input.as_mut().unwrap(), "{line}").unwrap();
    }

    /// Returns the next output line whose first word is `word`.
    pub fn line(&mut self, word: &str) -> String {
        let is = |line: &String| line.split(' ').next() == Some(word);
        if let Some(at) = self.pending.iter().position(is) {
            return self.pending.remove(at).unwrap();
        }
        loop {
            let line = self.lines.recv_timeout(wait_limit()).unwrap_or_else(|error| {
                panic!(
                    "the copytool printed no `{word}` line ({error}); log:\n{}\n{}",
                    self.log(),
                    self.errors()
                )
            });
            if is(&line) {
                return line;
            }
            self.pending.push_back(line);
        }
    }

    /// Sends a command and returns its result code.
    pub fn call(&mut self, line: &str) -> i32 {
        self.send_command(line);
        let word = line.split(' ').next().unwrap();
        let answer = self.line(word);
        answer.split(' ').nth(1).unwrap().parse().unwrap()
    }

    /// Registers for these archive ids and asserts success.
    pub fn register(&mut self, flags: i32, archives: &str) {
        let line = format!("register {} {flags} {archives}", self.mnt().display());
        assert_eq!(self.call(&line), 0);
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Returns the copytool's standard error output.
    pub fn errors(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("errors")).unwrap_or_default()
    }

    /// Waits until the library has logged a warning on the copytool's standard error.
    pub fn wait_warning(&self) {
        let found = poll(wait_limit(), || harness::log::has_any_warning(&self.errors()).then_some(()));
        assert!(found.is_some(), "expected a warning on standard error, got: {}", self.errors());
    }

    /// Returns the calls to the mock liblustreapi since the previous call of this method.
    pub fn llapi_calls(&mut self) -> Vec<String> {
        let log = self.log();
        let lines = log.lines().skip(self.seen).map(str::to_owned).collect::<Vec<_>>();
        self.seen += lines.len();
        lines
    }

    pub fn pid(&self) -> i32 {
        self.child.id() as i32
    }

    /// Waits for the process to exit. Returns its exit code, or `None` if a signal killed it.
    pub fn exit(&mut self) -> Option<i32> {
        let status = poll(wait_limit(), || self.child.try_wait().unwrap());
        status.expect("the copytool did not exit").code()
    }

    /// Closes the copytool's input and asserts that it exits with status 0.
    pub fn finish(mut self) {
        self.input = None;
        let code = self.exit();
        assert_eq!(code, Some(0), "{}", self.errors());
    }
}

impl Drop for Puppet {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A scripted server.
pub struct Server {
    listener: TcpListener,
}

impl Server {
    pub fn start() -> Self {
        Self { listener: TcpListener::bind("127.0.0.1:0").unwrap() }
    }

    /// Listens on a specific address, such as that of a previous server.
    pub fn at(host: &str) -> Self {
        Self { listener: TcpListener::bind(host).unwrap() }
    }

    /// Returns the address for the copytool's `host` setting.
    pub fn host(&self) -> String {
        self.listener.local_addr().unwrap().to_string()
    }

    /// Accepts the next connection.
    pub fn accept(&self) -> Peer {
        self.listener.set_nonblocking(true).unwrap();
        let accepted = poll(wait_limit(), || match self.listener.accept() {
            Ok((stream, _)) => Some(stream),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            Err(error) => panic!("{error}"),
        });
        let stream = accepted.expect("the copytool did not connect");
        stream.set_nonblocking(false).unwrap();
        stream.set_read_timeout(Some(wait_limit())).unwrap();
        stream.set_nodelay(true).unwrap();
        Peer { stream, decoder: Decoder::new(Limits::default()), pending: VecDeque::new() }
    }

    /// Starts a copytool, registers it with flags 0 and accepts its handshake.
    pub fn puppet(&self, env: &[(&str, &str)]) -> (Puppet, Peer) {
        let mut puppet = Puppet::start(&self.host(), env);
        puppet.send_command(&format!("register {} 0", puppet.mnt().display()));
        let (peer, _) = self.accept_handshake();
        (puppet, peer)
    }

    /// Accepts a connection and replies to its `ehlo` without extensions, like the C server. Returns the
    /// connection and the `ehlo`.
    pub fn accept_handshake(&self) -> (Peer, Value) {
        let mut peer = self.accept();
        let ehlo = peer.expect("ehlo");
        peer.send(&json!({"command": "ehlo"}));
        (peer, ehlo)
    }

    /// Like [`Self::accept_handshake`], but grants a lease and refuses the given requests.
    pub fn accept_handshake_with_lease(&self, lease_ms: u64, refused: &[Value]) -> (Peer, Value) {
        let mut peer = self.accept();
        let ehlo = peer.expect("ehlo");
        peer.send(&json!({"command": "ehlo", "coordinatool": {"lease_ms": lease_ms, "refused": refused}}));
        (peer, ehlo)
    }
}

/// The server's side of one connection.
pub struct Peer {
    stream: TcpStream,
    decoder: Decoder,
    /// Messages that arrived while the test was waiting for another command.
    pending: VecDeque<Value>,
}

impl Peer {
    /// Blocks until the next message arrives.
    pub fn receive(&mut self) -> Value {
        loop {
            if let Some(object) = self.decoder.next_object().unwrap() {
                return serde_json::from_slice(object).unwrap();
            }
            let mut buffer = [0; 4096];
            let n = self.stream.read(&mut buffer).expect("cannot read a message from the copytool");
            assert!(n > 0, "the copytool closed the connection");
            self.decoder.push(&buffer[..n]);
        }
    }

    /// Sets the non-blocking mode that [`Self::try_receive`] needs.
    pub fn nonblocking(&mut self, on: bool) {
        self.stream.set_nonblocking(on).unwrap();
    }

    /// Returns the next message if one is available.
    pub fn try_receive(&mut self) -> Option<Value> {
        let mut buffer = [0; 4096];
        match self.stream.read(&mut buffer) {
            Ok(n) => self.decoder.push(&buffer[..n]),
            Err(error) => assert_eq!(error.kind(), ErrorKind::WouldBlock),
        }
        self.decoder.next_object().unwrap().map(|object| serde_json::from_slice(object).unwrap())
    }

    /// Returns the next message with this command. Other messages are queued, because the order of `recv` and
    /// `done` is unspecified. Lease renewals get no reply.
    pub fn expect(&mut self, command: &str) -> Value {
        self.expect_renewing(command, 0)
    }

    /// Like [`Self::expect`], but confirms lease renewals with `lease_ms`.
    pub fn expect_renewing(&mut self, command: &str, lease_ms: u64) -> Value {
        if let Some(at) = self.pending.iter().position(|message| message["command"] == command) {
            return self.pending.remove(at).unwrap();
        }
        loop {
            let message = self.receive();
            if message["command"] == command {
                return message;
            }
            if message["command"] != "lease" {
                self.pending.push_back(message);
            } else if lease_ms > 0 {
                self.send(&json!({"command": "lease", "serial": message["serial"], "lease_ms": lease_ms}));
            }
        }
    }

    /// Discards input until the copytool closes the connection.
    pub fn wait_closed(&mut self) {
        let mut buffer = [0; 4096];
        loop {
            match self.stream.read(&mut buffer) {
                Ok(0) => return,
                Ok(_) => {}
                // The copytool closed the socket with unread data.
                Err(error) if error.kind() == ErrorKind::ConnectionReset => return,
                Err(error) => panic!("the copytool did not close the connection: {error}"),
            }
        }
    }

    pub fn send(&mut self, message: &Value) {
        self.stream.write_all(message.to_string().as_bytes()).unwrap();
    }

    pub fn send_raw(&mut self, bytes: &[u8]) {
        self.stream.write_all(bytes).unwrap();
    }

    /// Like [`Self::send_raw`], but ignores errors because the copytool may have disconnected.
    pub fn try_send_raw(&mut self, bytes: &[u8]) {
        let _ = self.stream.write_all(bytes);
    }

    /// Replies to a `recv` with these items.
    pub fn work(&mut self, archive_id: u32, items: &[Value]) {
        self.send(&json!({
            "hsm_action_list": {"hal_version": 1, "hal_archive_id": archive_id, "hal_fsname": "testfs0", "list": items},
            "command": "recv",
        }));
    }

    pub fn close(self) {
        let _ = self.stream.shutdown(Shutdown::Both);
    }
}

/// Lustre's `HSMA_*` values.
pub const ARCHIVE: u32 = 20;
pub const RESTORE: u32 = 21;
pub const REMOVE: u32 = 22;
pub const CANCEL: u32 = 23;

pub fn fid(oid: u32) -> Value {
    json!({"f_seq": 0x2_0000_0402u64, "f_oid": oid, "f_ver": 0})
}

/// Returns an item with all the members that the C server sends.
pub fn item(action: u32, cookie: u64, oid: u32, data: &str) -> Value {
    json!({
        "hai_action": action, "hai_fid": fid(oid), "hai_dfid": fid(oid), "hai_extent_offset": 0, "hai_extent_length": -1,
        "hai_cookie": cookie as i64, "hai_gid": 0, "hal_archive_id": 1, "hal_flags": 0, "hai_data": data,
        "timestamp": 1,
    })
}

/// Returns the cookies in the `hai_list` of an `ehlo`.
pub fn claimed(ehlo: &Value) -> Vec<u64> {
    let list = ehlo["hai_list"].as_array().map(Vec::as_slice).unwrap_or_default();
    list.iter().map(|item| item["hai_cookie"].as_u64().unwrap()).collect()
}
