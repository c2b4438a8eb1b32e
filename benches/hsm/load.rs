//! The load generator: many mock movers in a few threads. It verifies that each request is dispatched exactly
//! once.

use std::collections::VecDeque;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering};
use std::sync::{Barrier, Mutex};
use std::time::{Duration, Instant};

use coordinatool_hsm_protocol::message::Ehlo;
use coordinatool_hsm_protocol::wire::client::write_ehlo;
use rustix::event::epoll;

use crate::messages::{self, Answers, FSNAME, Reader};

/// The number and behavior of the mock movers.
#[derive(Debug, Clone, Copy)]
pub struct MoverLoad {
    pub movers: usize,
    /// Maximum number of requests that each mover holds.
    pub max_requests: usize,
    /// Number of `done` messages per write. Each write also has one `recv`.
    pub dones: usize,
}

/// The result of a drain.
#[derive(Debug, Clone, Copy)]
pub struct Drained {
    /// Time from the first `recv` to the reply to the last `done`.
    pub wall: Duration,
}

/// State shared by the load threads.
struct Shared {
    /// The number of completions after which the run stops.
    ends: usize,
    /// Number of times that each request was dispatched.
    dispatched: Vec<AtomicU8>,
    /// Number of replies to `done`.
    ended: AtomicUsize,
    finished: Mutex<Option<Instant>>,
    stop: AtomicBool,
}

/// Runs movers until requests `0..requests` have completed.
///
/// # Errors
/// Fails if a request is dispatched twice or never, or if the daemon sends nothing for a minute.
pub fn drain(address: SocketAddr, requests: u32, mover_load: MoverLoad) -> Result<Drained, String> {
    let (drained, shared) = work(address, requests, requests, mover_load)?;
    if let Some(missing) =
        shared.dispatched.iter().position(|dispatched| dispatched.load(Ordering::Relaxed) != 1)
    {
        return Err(format!("request {missing} was not dispatched"));
    }
    Ok(drained)
}

/// Runs movers until `some` of the queued requests have completed.
///
/// # Errors
/// See [`drain`].
pub fn drain_some(
    address: SocketAddr,
    requests: u32,
    some: u32,
    mover_load: MoverLoad,
) -> Result<Drained, String> {
    work(address, requests, some, mover_load).map(|(drained, _)| drained)
}

fn work(
    address: SocketAddr,
    requests: u32,
    ends: u32,
    mover_load: MoverLoad,
) -> Result<(Drained, Shared), String> {
    let shared = Shared {
        ends: ends as usize,
        dispatched: (0..requests).map(|_| AtomicU8::new(0)).collect(),
        ended: AtomicUsize::new(0),
        finished: Mutex::new(None),
        stop: AtomicBool::new(false),
    };
    let threads = mover_load.movers.min(2);
    let ready = Barrier::new(threads + 1);
    let begun = std::thread::scope(|scope| {
        let running: Vec<_> = (0..threads)
            .map(|thread| {
                let shared = &shared;
                let ready = &ready;
                scope.spawn(move || {
                    let mine: Vec<usize> = (thread..mover_load.movers).step_by(threads).collect();
                    let mut group = MoverGroup::connect(address, &mine, mover_load);
                    ready.wait();
                    group.work(shared)
                })
            })
            .collect();
        ready.wait();
        let begun = Instant::now();
        let errors: Vec<String> = running
            .into_iter()
            .filter_map(|thread| thread.join().expect("a load thread panicked").err())
            .collect();
        if errors.is_empty() { Ok(begun) } else { Err(errors.join("; ")) }
    })?;
    let finished =
        shared.finished.lock().map_or(None, |finished| *finished).ok_or("not all requests have completed")?;
    Ok((Drained { wall: finished - begun }, shared))
}

struct Mover {
    stream: TcpStream,
    reader: Reader,
    held: VecDeque<u32>,
    /// Number of `done` messages that the daemon has not answered yet.
    dones: usize,
    /// Whether a `recv` is unanswered.
    waits: bool,
}

/// The mock movers of one thread.
struct MoverGroup {
    mover_load: MoverLoad,
    movers: Vec<Mover>,
    poll: rustix::fd::OwnedFd,
}

impl MoverGroup {
    fn connect(address: SocketAddr, numbers: &[usize], mover_load: MoverLoad) -> Self {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll");
        let mut movers = Vec::new();
        for number in numbers {
            let stream = mover(address, &format!("mover{number}"));
            let data = epoll::EventData::new_u64(movers.len() as u64);
            epoll::add(&poll, &stream, data, epoll::EventFlags::IN).expect("epoll");
            movers.push(Mover {
                stream,
                reader: Reader::new(),
                held: VecDeque::new(),
                dones: 0,
                waits: false,
            });
        }
        Self { mover_load, movers, poll }
    }

    fn work(&mut self, shared: &Shared) -> Result<(), String> {
        let result = self.work_on(shared);
        shared.stop.store(true, Ordering::Relaxed);
        result
    }

    fn work_on(&mut self, shared: &Shared) -> Result<(), String> {
        let mut buffer = vec![0; 256 << 10];
        let mut numbers = Vec::new();
        let mut out = Vec::new();
        for mover in &mut self.movers {
            mover.send_next(self.mover_load, &mut out);
        }
        let mut events = Vec::with_capacity(64);
        let pause = rustix::event::Timespec { tv_sec: 0, tv_nsec: 20_000_000 };
        let mut last = Instant::now();
        while !shared.stop.load(Ordering::Relaxed) {
            events.clear();
            match epoll::wait(&self.poll, rustix::buffer::spare_capacity(&mut events), Some(&pause)) {
                Ok(_) | Err(rustix::io::Errno::INTR) => {}
                Err(error) => return Err(format!("epoll: {error}")),
            }
            if events.is_empty() && last.elapsed() > Duration::from_secs(60) {
                let left = shared.ends - shared.ended.load(Ordering::Relaxed);
                return Err(format!(
                    "the daemon sent nothing for a minute; {left} requests have not completed"
                ));
            }
            for event in &events {
                last = Instant::now();
                let mover = &mut self.movers[event.data.u64() as usize];
                let count = mover
                    .stream
                    .read(&mut buffer)
                    .map_err(|error| format!("a mover cannot read from the daemon: {error}"))?;
                if count == 0 {
                    return Err("the daemon closed a mover's connection".to_owned());
                }
                let Answers { dones, recvs } = mover.reader.push(&buffer[..count], &mut numbers);
                for number in numbers.drain(..) {
                    let dispatched = shared
                        .dispatched
                        .get(number as usize)
                        .ok_or("the daemon dispatched a request that was never queued")?;
                    if dispatched.fetch_add(1, Ordering::Relaxed) != 0 {
                        return Err(format!("request {number} was dispatched twice"));
                    }
                    mover.held.push_back(number);
                }
                mover.dones = mover
                    .dones
                    .checked_sub(dones)
                    .ok_or("the daemon replied to a `done` that was never sent")?;
                mover.waits &= recvs == 0;
                let ended = shared.ended.fetch_add(dones, Ordering::Relaxed);
                if ended < shared.ends && ended + dones >= shared.ends {
                    if let Ok(mut finished) = shared.finished.lock() {
                        *finished = Some(Instant::now());
                    }
                    return Ok(());
                }
                mover.send_next(self.mover_load, &mut out);
            }
        }
        Ok(())
    }
}

impl Mover {
    /// Sends the next `done` messages and a `recv`, once the previous `done` messages are answered.
    fn send_next(&mut self, mover_load: MoverLoad, out: &mut Vec<u8>) {
        if self.dones > 0 {
            return;
        }
        let dones = self.held.len().min(mover_load.dones);
        // While a `recv` is pending, keep completing held requests without sending another `recv`.
        if dones == 0 && self.waits {
            return;
        }
        out.clear();
        for number in self.held.drain(..dones) {
            messages::done(number, out);
        }
        self.dones = dones;
        if !self.waits {
            messages::recv(i32::try_from(mover_load.max_requests).unwrap_or(i32::MAX), out);
            self.waits = true;
        }
        self.stream.write_all(out).expect("cannot write to the daemon");
    }
}

/// Connects a mover that serves all archives.
pub fn mover(address: SocketAddr, id: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).expect("cannot connect to the daemon");
    stream.set_nodelay(true).expect("nodelay");
    let mut out = Vec::new();
    let ehlo = Ehlo { id: Some(id.to_owned()), fsname: Some(FSNAME.to_owned()), ..Ehlo::default() };
    write_ehlo(&ehlo, &mut out);
    stream.write_all(&out).expect("cannot write to the daemon");
    let want = b"{\"command\": \"ehlo\"}";
    let mut answer = [0; 19];
    stream.read_exact(&mut answer).expect("cannot read from the daemon");
    assert_eq!(&answer, want, "{}", String::from_utf8_lossy(&answer));
    stream
}

/// Queues requests `0..requests` over two connections, with 1000 requests per message. Returns the duration.
///
/// # Errors
/// Fails if the daemon does not accept all requests.
pub fn queue(
    address: SocketAddr,
    requests: u32,
    data: impl Fn(u32) -> String + Sync,
) -> Result<Duration, String> {
    const BATCH: u32 = 1000;
    const SENDERS: u32 = 2;
    let ready = Barrier::new(SENDERS as usize + 1);
    std::thread::scope(|scope| {
        let running: Vec<_> = (0..SENDERS)
            .map(|sender| {
                let ready = &ready;
                let data = &data;
                scope.spawn(move || {
                    let mut stream = TcpStream::connect(address).map_err(|error| error.to_string())?;
                    stream.set_nodelay(true).map_err(|error| error.to_string())?;
                    let first = requests / SENDERS * sender;
                    let end =
                        if sender + 1 == SENDERS { requests } else { requests / SENDERS * (sender + 1) };
                    let starts: Vec<u32> = (first..end).step_by(BATCH as usize).collect();
                    // Build the messages before the measurement starts, unless they would need too much
                    // memory.
                    let make = |start: u32| messages::queue(start..(start + BATCH).min(end), data);
                    let prepared: Vec<Vec<u8>> = if starts.len() <= 1000 {
                        starts.iter().map(|&start| make(start)).collect()
                    } else {
                        Vec::new()
                    };
                    ready.wait();
                    let mut answers = QueueReplies::default();
                    for (index, &start) in starts.iter().enumerate() {
                        // Keep two messages in flight, so that the daemon never waits for the sender.
                        if index >= 2 {
                            answers.one(&mut stream)?;
                        }
                        match prepared.get(index) {
                            Some(message) => stream.write_all(message),
                            None => stream.write_all(&make(start)),
                        }
                        .map_err(|error| error.to_string())?;
                    }
                    for _ in 0..starts.len().min(2) {
                        answers.one(&mut stream)?;
                    }
                    if answers.enqueued == u64::from(end - first) {
                        return Ok(());
                    }
                    Err(format!("{} of {} requests were queued", answers.enqueued, end - first))
                })
            })
            .collect();
        ready.wait();
        let begun = Instant::now();
        for thread in running {
            thread.join().expect("a sender thread panicked")?;
        }
        Ok(begun.elapsed())
    })
}

/// Reads and counts the replies to `queue`.
#[derive(Default)]
struct QueueReplies {
    pending: Vec<u8>,
    enqueued: u64,
}

impl QueueReplies {
    fn one(&mut self, stream: &mut TcpStream) -> Result<(), String> {
        let mut buffer = [0; 4096];
        loop {
            if let Some(end) = self.pending.iter().position(|&byte| byte == b'}') {
                let text: Vec<u8> = self.pending.drain(..=end).collect();
                let answer: harness::Value =
                    serde_json::from_slice(&text).map_err(|error| error.to_string())?;
                if answer["command"] != "queue" || !answer["status"].is_null() || !answer["skipped"].is_null()
                {
                    return Err(format!("unexpected reply from the daemon: {answer}"));
                }
                self.enqueued += answer["enqueued"].as_u64().unwrap_or(0);
                return Ok(());
            }
            match stream.read(&mut buffer) {
                Ok(0) => return Err("the daemon closed the connection".to_owned()),
                Ok(count) => self.pending.extend_from_slice(&buffer[..count]),
                Err(error) => return Err(error.to_string()),
            }
        }
    }
}
