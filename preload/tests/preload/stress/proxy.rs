//! A TCP proxy between movers and the daemon that injects network faults and invalid replies.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use harness::Random;

/// A fault that is injected into one connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// The connection closes after some bytes, possibly in the middle of a message.
    Cut,
    /// The connection closes immediately.
    Refused,
    /// Replies arrive one byte at a time.
    Dribble,
    /// Replies are delayed.
    Slow,
    /// Invalid data is inserted into the replies.
    Garbage,
    /// Replies stop for longer than the lease lasts.
    Silence,
    /// The mover's messages are read but not forwarded.
    Blackhole,
}

impl Fault {
    pub const ALL: [Self; 7] =
        [Self::Cut, Self::Garbage, Self::Dribble, Self::Silence, Self::Slow, Self::Blackhole, Self::Refused];
}

/// Invalid replies. None is an acknowledgement, because a mover could not distinguish that from a real one.
const GARBAGE: [&[u8]; 10] = [
    b"\x00\xff\x16\x03\x01\x02\x00\x01",
    b"HTTP/1.1 400 Bad Request\r\n\r\n",
    b"{\"command\": 7}",
    b"{\"command\": \"recv\", \"hsm_action_list\": {\"hal_version\": 1, \"hal_fsname\": \"other\", \"list\": []}}",
    b"{\"command\": \"recv\", \"hsm_action_list\": {\"hal_version\": 1, \"hal_fsname\": \"testfs0\", \"list\": [{}]}}",
    b"{\"command\": \"recv\", \"hsm_action_list\": {\"hal_version\": 1, \"hal_fsname\": \"testfs0\", \"list\": 3}}",
    b"{\"command\": \"lease\", \"serial\": 99999, \"lease_ms\": -5}{\"command\": \"lease\", \"status\": 1}",
    b"{\"command\": \"status\", \"connected_clients\": []}",
    b"{\"command\": \"ehlo\", \"coordinatool\": {\"lease_ms\": \"x\", \"refused\": [[], 3, {}]}}",
    b"{\"command\": \"recv\", \"x\": \"",
];

#[derive(Debug)]
struct Shared {
    target: SocketAddr,
    faults_stopped: AtomicBool,
    stop: AtomicBool,
    connections: AtomicU32,
    hits: Mutex<Vec<Fault>>,
    seed: u64,
}

/// Handle of a running proxy.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    shared: Arc<Shared>,
}

impl Proxy {
    /// Starts a proxy that forwards to `target`.
    pub fn start(target: SocketAddr, seed: u64) -> Self {
        let listener = TcpListener::bind((target.ip(), 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared {
            target,
            faults_stopped: AtomicBool::new(false),
            stop: AtomicBool::new(false),
            connections: AtomicU32::new(0),
            hits: Mutex::new(Vec::new()),
            seed,
        });
        let accepting = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming().map_while(Result::ok) {
                if accepting.stop.load(Ordering::Acquire) {
                    break;
                }
                let shared = Arc::clone(&accepting);
                std::thread::spawn(move || shared.serve(stream));
            }
        });
        Self { address, shared }
    }

    /// Returns the address that movers connect to.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops injecting faults. New connections work normally, and existing ones are closed soon.
    pub fn stop_faults(&self) {
        self.shared.faults_stopped.store(true, Ordering::Release);
    }

    /// Returns how many connections each fault has affected.
    pub fn hits(&self) -> Vec<(Fault, usize)> {
        let hits = self.shared.hits.lock().unwrap();
        Fault::ALL.map(|fault| (fault, hits.iter().filter(|hit| **hit == fault).count())).to_vec()
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.stop.store(true, Ordering::Release);
        // Wake the accept thread.
        drop(TcpStream::connect(self.address));
    }
}

fn end(streams: [&TcpStream; 2]) {
    for stream in streams {
        let _ = stream.shutdown(Shutdown::Both);
    }
}

/// Passes each chunk read from `from` to `each`, or an empty slice after a read timeout. Stops at end of
/// stream or when `each` returns false.
fn copy(from: &TcpStream, to: &TcpStream, mut each: impl FnMut(&TcpStream, &[u8]) -> bool) {
    let mut from = from;
    let mut buffer = [0; 4096];
    let _ = from.set_read_timeout(Some(Duration::from_millis(50)));
    loop {
        match from.read(&mut buffer) {
            Ok(0) => return,
            Ok(n) => {
                if !each(to, &buffer[..n]) {
                    return;
                }
            }
            Err(error)
                if matches!(error.kind(), std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut) =>
            {
                if !each(to, &[]) {
                    return;
                }
            }
            Err(_) => return,
        }
    }
}

impl Shared {
    fn serve(self: Arc<Self>, mover: TcpStream) {
        let number = self.connections.fetch_add(1, Ordering::AcqRel);
        let mut random = Random::new(self.seed ^ u64::from(number) << 32);
        let faults_stopped = self.faults_stopped.load(Ordering::Acquire);
        let fault = Fault::ALL[number as usize % Fault::ALL.len()];
        if !faults_stopped && fault == Fault::Refused {
            self.hits.lock().unwrap().push(fault);
            return end([&mover, &mover]);
        }
        let Ok(daemon) = TcpStream::connect(self.target) else { return end([&mover, &mover]) };
        let up_from = mover.try_clone().unwrap();
        let up_to = daemon.try_clone().unwrap();
        let blackhole = Arc::new(AtomicBool::new(false));
        let me = Arc::clone(&self);
        let is_blackhole = Arc::clone(&blackhole);
        let up = std::thread::spawn(move || {
            copy(&up_from, &up_to, |mut to, bytes| {
                let swallow = is_blackhole.load(Ordering::Acquire);
                !me.stop.load(Ordering::Acquire) && (swallow || to.write_all(bytes).is_ok())
            });
            end([&up_from, &up_to]);
        });
        let until = Instant::now() + Duration::from_millis(300 + random.below(2500));
        // In most connections, inject the fault only after the handshake reply.
        let mut left = if random.chance(80) { 100 + random.below(3000) } else { random.below(100) };
        let mut hit = false;
        copy(&daemon, &mover, |mut to, bytes| {
            if self.stop.load(Ordering::Acquire) {
                return false;
            }
            let faults_stopped_now = self.faults_stopped.load(Ordering::Acquire);
            if faults_stopped {
                return to.write_all(bytes).is_ok();
            }
            if faults_stopped_now {
                return false;
            }
            left = left.saturating_sub(bytes.len() as u64 + 1);
            let due = left == 0 || Instant::now() >= until;
            hit |= due || matches!(fault, Fault::Dribble | Fault::Slow) && !bytes.is_empty();
            match fault {
                Fault::Dribble => bytes.chunks(1).all(|byte| to.write_all(byte).is_ok()) && !due,
                Fault::Slow => {
                    std::thread::sleep(Duration::from_millis(random.below(30)));
                    to.write_all(bytes).is_ok() && !due
                }
                Fault::Garbage if due => {
                    let garbage = GARBAGE[random.below(GARBAGE.len() as u64) as usize];
                    let _ = to.write_all(garbage).and_then(|()| to.write_all(bytes));
                    // Give the mover time to disconnect. It may stay if the garbage is a valid message
                    // prefix.
                    std::thread::sleep(Duration::from_millis(100));
                    false
                }
                Fault::Silence if due => {
                    std::thread::sleep(Duration::from_millis(2500));
                    false
                }
                Fault::Blackhole if due => {
                    blackhole.store(true, Ordering::Release);
                    to.write_all(bytes).is_ok() && Instant::now() < until + Duration::from_secs(2)
                }
                _ if due => {
                    let some = random.below(bytes.len() as u64 + 1) as usize;
                    let _ = to.write_all(&bytes[..some]);
                    false
                }
                _ => to.write_all(bytes).is_ok(),
            }
        });
        if hit {
            self.hits.lock().unwrap().push(fault);
        }
        end([&mover, &daemon]);
        let _ = up.join();
    }
}
