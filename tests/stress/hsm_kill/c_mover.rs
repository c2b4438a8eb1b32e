//! A mock mover that implements the C protocol directly: it uses no leases, and claims its running requests
//! in `hai_list`.
//!
//! It handles archives and removes, and reports their completion to the MDT like any copytool.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::wire::{Decoder, Limits};
use harness::{Client, Random, Value, json, poll, wait_limit};
use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HSMA_ARCHIVE, HSMA_REMOVE};
use lustreapi_sys::ioctl::{HSM_COPY_END, HSM_COPY_START};

use super::marks::{Key, Marker};

/// The state that the test has requested for the mover thread.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Mode {
    Work,
    Paused,
    Dead,
    End,
}

/// A request that the mover holds.
#[derive(Debug)]
struct Work {
    item: Value,
    key: Key,
    due: Instant,
    /// The status after completing the request on the MDT, or `None` before that.
    ended: Option<i32>,
    /// Whether `done` was sent on the current connection.
    done_sent: bool,
}

#[derive(Debug)]
struct State {
    mode: Mode,
    /// Whether the thread has closed its connection since it was killed.
    gone: bool,
    works: Vec<Work>,
}

/// The mover's configuration.
#[derive(Debug, Clone)]
pub struct MoverConfig {
    pub id: String,
    /// The daemon's address.
    pub address: SocketAddr,
    /// The mover's Lustre client mount.
    pub client: Client,
    /// The directory that holds the copies.
    pub archive: PathBuf,
    /// The journal in which the mover records its steps.
    pub marker: Marker,
    /// The maximum number of concurrent requests per action.
    pub max_per_action: i64,
}

/// A handle to the mover's thread.
#[derive(Debug)]
pub struct CMover {
    id: String,
    marker: Marker,
    state: Arc<Mutex<State>>,
    thread: Option<JoinHandle<()>>,
}

impl CMover {
    pub fn start(config: MoverConfig, seed: u64) -> Self {
        let state = Arc::new(Mutex::new(State { mode: Mode::Work, gone: false, works: Vec::new() }));
        let id = config.id.clone();
        let marker = config.marker.clone();
        let shared = Arc::clone(&state);
        let thread = std::thread::spawn(move || Worker::new(config, seed, shared).run());
        Self { id, marker, state, thread: Some(thread) }
    }

    fn mode(&self, mode: Mode) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().expect("the mover thread has not panicked");
        state.mode = mode;
        state
    }

    /// Pauses the mover, like SIGSTOP.
    pub fn freeze(&self) {
        drop(self.mode(Mode::Paused));
    }

    /// Simulates a kill: drops all requests and closes the connection.
    pub fn kill(&self) {
        let mut state = self.mode(Mode::Dead);
        self.marker.killed(&self.id);
        state.works.clear();
        state.gone = false;
        drop(state);
        let gone = || self.state.lock().expect("the mover thread has not panicked").gone.then_some(());
        poll(wait_limit(), gone).expect("a killed mover closes its connection");
    }

    /// Restarts the mover after a kill.
    pub fn start_again(&self) {
        drop(self.mode(Mode::Work));
    }
}

impl Drop for CMover {
    fn drop(&mut self) {
        if let Ok(mut state) = self.state.lock() {
            state.mode = Mode::End;
        }
        if let Some(thread) = self.thread.take() {
            assert!(thread.join().is_ok() || std::thread::panicking(), "the C mover thread panicked");
        }
    }
}

/// A connection to the daemon.
#[derive(Debug)]
struct Connection {
    stream: TcpStream,
    decoder: Decoder,
}

impl Connection {
    fn connect(address: SocketAddr) -> Option<Self> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(1)).ok()?;
        stream.set_nodelay(true).ok()?;
        stream.set_read_timeout(Some(Duration::from_millis(5))).ok()?;
        Some(Self { stream, decoder: Decoder::new(Limits::default()) })
    }

    fn send(&mut self, message: &Value) -> Option<()> {
        self.stream.write_all(message.to_string().as_bytes()).ok()
    }

    /// Returns the messages that have arrived, or `None` if the connection has closed.
    fn receive(&mut self) -> Option<Vec<Value>> {
        let mut buffer = [0; 65536];
        match self.stream.read(&mut buffer) {
            Ok(0) => return None,
            Ok(length) => self.decoder.push(&buffer[..length]),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted
                ) => {}
            Err(_) => return None,
        }
        let mut messages = Vec::new();
        while let Some(object) = self.decoder.next_object().expect("the daemon sends well-formed messages") {
            messages.push(serde_json::from_slice(object).expect("the message is a JSON object"));
        }
        Some(messages)
    }
}

#[derive(Debug)]
struct Worker {
    config: MoverConfig,
    random: Random,
    root: File,
    state: Arc<Mutex<State>>,
    connection: Option<Connection>,
    /// Whether the daemon has accepted `ehlo` on this connection.
    ehlo_accepted: bool,
    inbox: Vec<Value>,
    /// Requests whose `done` has not been answered yet.
    unanswered: VecDeque<Key>,
}

impl Worker {
    fn new(config: MoverConfig, seed: u64, state: Arc<Mutex<State>>) -> Self {
        let root = File::open(config.client.root()).expect("the mount can be opened");
        Self {
            config,
            random: Random::new(seed),
            root,
            state,
            connection: None,
            ehlo_accepted: false,
            inbox: Vec::new(),
            unanswered: VecDeque::new(),
        }
    }

    fn run(mut self) {
        let shared = Arc::clone(&self.state);
        loop {
            let mut state = shared.lock().expect("the state lock is not poisoned");
            match state.mode {
                Mode::End => return,
                Mode::Work => {
                    if !self.step(&mut state) {
                        self.disconnect(&mut state);
                    }
                }
                Mode::Paused => {}
                Mode::Dead => {
                    self.disconnect(&mut state);
                    state.gone = true;
                }
            }
            drop(state);
            // Read the connection without holding the lock. The messages are processed in the next step,
            // under the lock.
            match self.connection.as_mut().map(Connection::receive) {
                Some(Some(messages)) => self.inbox.extend(messages),
                Some(None) => {
                    // The next step treats `Null` as a closed connection.
                    self.inbox.push(Value::Null);
                    std::thread::sleep(Duration::from_millis(5));
                }
                None => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }

    fn disconnect(&mut self, state: &mut State) {
        self.connection = None;
        self.ehlo_accepted = false;
        self.inbox.clear();
        self.unanswered.clear();
        for work in &mut state.works {
            work.done_sent = false;
        }
    }

    /// Connects if necessary, processes messages and completes due work. Returns false if the connection has
    /// failed.
    fn step(&mut self, state: &mut State) -> bool {
        if self.connection.is_none() {
            self.connection = Connection::connect(self.config.address);
            let held: Vec<&Value> = state.works.iter().map(|work| &work.item).collect();
            let ehlo = json!({"command": "ehlo", "fsname": "testfs0", "id": self.config.id, "archive_ids": [1], "hai_list": held});
            if self.connection.as_mut().and_then(|connection| connection.send(&ehlo)).is_none() {
                return false;
            }
        }
        for message in std::mem::take(&mut self.inbox) {
            if !self.take(state, &message) {
                return false;
            }
        }
        for index in 0..state.works.len() {
            let work = &mut state.works[index];
            if work.ended.is_none() && work.due <= Instant::now() {
                self.end(&mut state.works[index]);
                // Complete one request per step, so that a kill can happen between two.
                return true;
            }
        }
        let Some(connection) = self.connection.as_mut().filter(|_| self.ehlo_accepted) else { return true };
        for work in &mut state.works {
            if let Some(status) = work.ended.filter(|_| !work.done_sent) {
                work.done_sent = true;
                self.unanswered.push_back(work.key.clone());
                // C packs the cookie as an int.
                let cookie = work.key.0 as i32;
                let done = json!({"command": "done", "hai_cookie": cookie, "hai_dfid": work.item["hai_dfid"], "status": status});
                if connection.send(&done).is_none() {
                    return false;
                }
            }
        }
        true
    }

    fn ask_for_work(&mut self) -> bool {
        let max_per_action = self.config.max_per_action;
        let recv = json!({
            "command": "recv", "max_archive": max_per_action, "max_restore": 0, "max_remove": max_per_action, "max_bytes": 1 << 20,
        });
        self.connection.as_mut().is_some_and(|connection| connection.send(&recv).is_some())
    }

    fn take(&mut self, state: &mut State, message: &Value) -> bool {
        match message["command"].as_str() {
            Some("ehlo") if message["status"].is_null() => {
                self.ehlo_accepted = true;
                self.ask_for_work()
            }
            Some("recv") if message["status"].is_null() => {
                for item in message["hsm_action_list"]["list"].as_array().into_iter().flatten() {
                    self.begin(state, item);
                }
                self.ask_for_work()
            }
            Some("done") if message["status"].is_null() => {
                // Replies arrive in the order of the `done` commands.
                let key = self.unanswered.pop_front().expect("each reply matches a `done` command");
                self.config.marker.add("acknowledged", &self.config.id, &key);
                state.works.retain(|work| work.key != key);
                true
            }
            // The connection has closed, or the previous connection still holds the id.
            _ => false,
        }
    }

    fn begin(&mut self, state: &mut State, item: &Value) {
        let action = match item["hai_action"].as_u64().and_then(|number| u32::try_from(number).ok()) {
            Some(HSMA_ARCHIVE) => "ARCHIVE",
            Some(HSMA_REMOVE) => "REMOVE",
            other => panic!("the C mover received the unexpected action {other:?}"),
        };
        let cookie = item["hai_cookie"].as_u64().expect("the item has a cookie");
        let key = (cookie, fid(item).to_string().trim_matches(['[', ']']).to_owned(), action.to_owned());
        self.config.marker.add("received", &self.config.id, &key);
        let ended = match self.ioctl(HSM_COPY_START, item, 0, 0) {
            Ok(_) => {
                self.config.marker.add("begun", &self.config.id, &key);
                None
            }
            Err(errno) => {
                self.config.marker.add("dropped", &self.config.id, &key);
                Some(errno)
            }
        };
        let due = Instant::now() + Duration::from_millis(50 + self.random.below(200));
        state.works.push(Work { item: item.clone(), key, due, ended, done_sent: false });
    }

    /// Performs the action and reports its completion to the MDT.
    fn end(&mut self, work: &mut Work) {
        let name = fid(&work.item).file_name();
        let copy = self.config.archive.join(&name);
        let result = if work.key.2 == "ARCHIVE" {
            let version = self.ioctl(HSM_COPY_START, &work.item, 0, 0);
            let temporary = self.config.archive.join(format!("{name}_tmp"));
            let copied = fs::copy(self.config.client.root().join(".lustre/fid").join(&name), &temporary)
                .and_then(|_| fs::rename(&temporary, &copy));
            copied.map_err(|error| errno(&error)).and(version)
        } else {
            fs::remove_file(&copy).map(|()| 0).map_err(|error| errno(&error))
        };
        self.config.marker.add("ending", &self.config.id, &work.key);
        let (version, status) = match result {
            Ok(version) => (version, 0),
            Err(errno) => (0, errno),
        };
        let answer = self.ioctl(HSM_COPY_END, &work.item, version, status);
        work.ended = Some(answer.err().unwrap_or(status));
    }

    /// Calls `HSM_COPY_START` or `HSM_COPY_END` with an `hsm_copy`. Returns the data version or an errno.
    fn ioctl(&self, number: u64, item: &Value, version: u64, status: i32) -> Result<u64, i32> {
        let action = item["hai_action"].as_u64().expect("the item has an action") as u32;
        let fid = fid(item);
        let mut body = Vec::with_capacity(88);
        body.extend_from_slice(&version.to_ne_bytes());
        body.extend_from_slice(&0u16.to_ne_bytes());
        body.extend_from_slice(&(status as u16).to_ne_bytes());
        body.extend_from_slice(&0u32.to_ne_bytes());
        body.extend_from_slice(&72u32.to_ne_bytes());
        body.extend_from_slice(&action.to_ne_bytes());
        for _ in 0..2 {
            body.extend_from_slice(&fid.seq.to_ne_bytes());
            body.extend_from_slice(&fid.oid.to_ne_bytes());
            body.extend_from_slice(&fid.ver.to_ne_bytes());
        }
        body.extend_from_slice(&0u64.to_ne_bytes());
        body.extend_from_slice(&u64::MAX.to_ne_bytes());
        body.extend_from_slice(&item["hai_cookie"].as_u64().expect("the item has a cookie").to_ne_bytes());
        body.extend_from_slice(&0u64.to_ne_bytes());
        match self.config.client.ioctl("hsm_copy", number, &body, self.root.as_fd()) {
            Ok((_, answer)) => {
                Ok(answer.get(..8).map_or(0, |v| u64::from_ne_bytes(v.try_into().expect("8 bytes"))))
            }
            Err(error) => Err(error.errno().unwrap_or(libc::EIO)),
        }
    }
}

fn fid(item: &Value) -> Fid {
    let part = |name: &str| item["hai_fid"][name].as_i64().expect("the item has a FID");
    Fid::new(part("f_seq") as u64, part("f_oid") as u32, part("f_ver") as u32)
}

fn errno(error: &std::io::Error) -> i32 {
    error.raw_os_error().unwrap_or(libc::EIO)
}
