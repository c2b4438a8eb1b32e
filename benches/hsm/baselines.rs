//! Baselines without the daemon: the raw performance of sockets, redis and the disk.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Barrier;
use std::time::{Duration, Instant};

use harness::resp::Answer;
use harness::{Process, TestDirectory};
use rustix::event::epoll;

use crate::messages;
use crate::server::{Core, Redis};

/// A baseline server process that answers each fixed-size request with a fixed-size reply.
#[derive(Debug)]
pub struct BaselineServer {
    _process: Process,
    address: SocketAddr,
    request: usize,
    answer: usize,
}

impl BaselineServer {
    pub fn start(directory: &TestDirectory, request: usize, answer: usize) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("cannot bind a loopback port");
        let address = listener.local_addr().expect("cannot read the listener's address");
        drop(listener);
        let program = std::env::current_exe().expect("cannot find the benchmark executable");
        let mut command = Core::Server.command(program);
        command.arg("--serve").arg(format!("{}:{request}:{answer}", address.port()));
        let process = Process::spawn("raw", command, &directory.join("raw.log"));
        harness::poll(harness::wait_limit(), || TcpStream::connect(address).ok())
            .expect("the baseline server is not listening");
        Self { _process: process, address, request, answer }
    }

    /// Starts a server with the message sizes of a drain in which each write has `dones` `done` messages and
    /// one `recv`.
    pub fn drain(directory: &TestDirectory, dones: u32) -> Self {
        let mut request = Vec::new();
        let mut answer = Vec::new();
        let mut items = Vec::new();
        for number in 0..dones {
            messages::done(number, &mut request);
            answer.extend_from_slice(b"{\"command\": \"done\"}");
            let mut item = messages::item(number, &messages::ten_bytes(number));
            item.timestamp = 1_795_270_000_000_000_000;
            items.push(item);
        }
        messages::recv(16, &mut request);
        let list = coordinatool_hsm_protocol::message::WorkList {
            archive_id: 1,
            flags: 0,
            items,
            binary_data: false,
        };
        coordinatool_hsm_protocol::wire::write_work(&list, messages::FSNAME, &mut answer);
        Self::start(directory, request.len(), answer.len())
    }

    /// Runs `peers` clients in up to two threads, each with one request in flight. Returns exchanges per
    /// second.
    pub fn exchange(&self, peers: usize, exchanges: usize) -> f64 {
        let threads = peers.min(2);
        let ready = Barrier::new(threads + 1);
        std::thread::scope(|scope| {
            let running: Vec<_> = (0..threads)
                .map(|thread| {
                    let ready = &ready;
                    let mine = (thread..peers).step_by(threads).count();
                    scope.spawn(move || self.exchange_some(mine, exchanges / threads, ready))
                })
                .collect();
            ready.wait();
            let begun = Instant::now();
            running.into_iter().for_each(|thread| thread.join().expect("a client thread panicked"));
            (exchanges / threads * threads) as f64 / begun.elapsed().as_secs_f64()
        })
    }

    fn exchange_some(&self, peers: usize, exchanges: usize, ready: &Barrier) {
        let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll");
        let request = vec![b'x'; self.request];
        let mut buffer = vec![0; 256 << 10];
        let mut streams: Vec<(TcpStream, usize)> = (0..peers)
            .map(|number| {
                let stream = TcpStream::connect(self.address).expect("cannot connect to the baseline server");
                stream.set_nodelay(true).expect("nodelay");
                let data = epoll::EventData::new_u64(number as u64);
                epoll::add(&poll, &stream, data, epoll::EventFlags::IN).expect("epoll");
                (stream, 0)
            })
            .collect();
        ready.wait();
        for (stream, _) in &mut streams {
            stream.write_all(&request).expect("cannot write to the baseline server");
        }
        let mut ended = 0;
        let mut events = Vec::with_capacity(64);
        while ended < exchanges {
            events.clear();
            epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None).expect("epoll");
            for event in &events {
                let (stream, got) = &mut streams[event.data.u64() as usize];
                *got += stream.read(&mut buffer).expect("cannot read from the baseline server");
                if *got >= self.answer {
                    *got -= self.answer;
                    ended += 1;
                    stream.write_all(&request).expect("cannot write to the baseline server");
                }
            }
        }
    }

    /// Runs sequential exchanges on one connection and returns the sorted round-trip times.
    pub fn round_trips(&self, count: usize) -> Vec<Duration> {
        let mut stream = TcpStream::connect(self.address).expect("cannot connect to the baseline server");
        stream.set_nodelay(true).expect("nodelay");
        let request = vec![b'x'; self.request];
        let mut answer = vec![0; self.answer];
        let mut took: Vec<Duration> = (0..count)
            .map(|_| {
                let begun = Instant::now();
                stream.write_all(&request).expect("cannot write to the baseline server");
                stream.read_exact(&mut answer).expect("cannot read from the baseline server");
                begun.elapsed()
            })
            .collect();
        took.sort_unstable();
        took
    }
}

/// Runs the baseline server until the process is killed. `what` is `PORT:REQUEST_BYTES:REPLY_BYTES`.
pub fn serve(what: &str) {
    let numbers: Vec<usize> = what.split(':').filter_map(|number| number.parse().ok()).collect();
    let &[port, request, answer] = numbers.as_slice() else {
        panic!("expected PORT:REQUEST_BYTES:REPLY_BYTES, got {what}")
    };
    let port = u16::try_from(port).expect("invalid port");
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).expect("cannot bind the port");
    let poll = epoll::create(epoll::CreateFlags::CLOEXEC).expect("epoll");
    let listening = epoll::EventData::new_u64(u64::MAX);
    epoll::add(&poll, &listener, listening, epoll::EventFlags::IN).expect("epoll");
    let mut peers: Vec<Option<(TcpStream, usize)>> = Vec::new();
    let mut buffer = vec![0; 256 << 10];
    let mut answers = Vec::new();
    let mut events = Vec::with_capacity(64);
    loop {
        events.clear();
        epoll::wait(&poll, rustix::buffer::spare_capacity(&mut events), None).expect("epoll");
        for event in &events {
            if event.data.u64() == u64::MAX {
                let (stream, _) = listener.accept().expect("cannot accept a connection");
                stream.set_nodelay(true).expect("nodelay");
                let data = epoll::EventData::new_u64(peers.len() as u64);
                epoll::add(&poll, &stream, data, epoll::EventFlags::IN).expect("epoll");
                peers.push(Some((stream, 0)));
                continue;
            }
            let peer = &mut peers[event.data.u64() as usize];
            let Some((stream, got)) = peer else { continue };
            match stream.read(&mut buffer) {
                Ok(count) if count > 0 => {
                    *got += count;
                    let complete = *got / request;
                    *got %= request;
                    answers.resize(complete * answer, b'y');
                    if stream.write_all(&answers).is_ok() {
                        continue;
                    }
                }
                _ => {}
            }
            *peer = None;
        }
    }
}

/// Returns the sorted durations of writing 512 bytes and calling `fdatasync`, in the file system of
/// `directory`.
pub fn fdatasync(directory: &Path, count: usize) -> Vec<Duration> {
    let path = directory.join("fdatasync");
    let file = std::fs::File::create(&path).expect("cannot create the test file");
    // Overwrite preallocated space, as the journal does.
    file.write_all_at(&vec![0; 512 * count], 0).expect("cannot write the test file");
    file.sync_all().expect("sync");
    let mut took: Vec<Duration> = (0..count)
        .map(|number| {
            let begun = Instant::now();
            file.write_all_at(&[1; 512], number as u64 * 512).expect("cannot write the test file");
            file.sync_data().expect("sync");
            begun.elapsed()
        })
        .collect();
    std::fs::remove_file(path).expect("cannot remove the test file");
    took.sort_unstable();
    took
}

/// The phase of a request whose redis commands are measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operations {
    /// The request is queued.
    Queue,
    /// The request is dispatched to a mover and completes.
    Drain,
}

/// Sends redis the commands for `requests` requests, with many fields per command, and returns the duration.
pub fn redis(redis: &Redis, requests: u32, operations: Operations) -> Duration {
    const FIELDS: u32 = 512;
    let mut bytes = Vec::new();
    let mut commands = 0;
    for first in (0..requests).step_by(FIELDS as usize) {
        let numbers = first..(first + FIELDS).min(requests);
        let field = |number: u32| {
            let fid = messages::fid(number);
            format!("{:016x}{:016x}{:08x}{:08x}", messages::cookie(number), fid.seq, fid.oid, fid.ver)
                .into_bytes()
        };
        let fields = || numbers.clone().map(field);
        let mut command = |name: &str, hash: &str, arguments: Vec<Vec<u8>>| {
            commands += 1;
            write!(
                bytes,
                "*{}\r\n${}\r\n{name}\r\n${}\r\n{hash}\r\n",
                arguments.len() + 2,
                name.len(),
                hash.len()
            )
            .expect("writing to a Vec cannot fail");
            for argument in arguments {
                write!(bytes, "${}\r\n", argument.len()).expect("writing to a Vec cannot fail");
                bytes.extend_from_slice(&argument);
                bytes.extend_from_slice(b"\r\n");
            }
        };
        match operations {
            Operations::Queue => {
                let pairs = numbers.clone().flat_map(|number| [field(number), messages::stored_item(number)]);
                command("HSET", harness::REQUESTS, pairs.collect());
            }
            Operations::Drain => {
                let pairs = fields().flat_map(|field| [field, b"mover12".to_vec()]);
                command("HSET", harness::ASSIGNED, pairs.collect());
                command("HDEL", harness::REQUESTS, fields().collect());
                command("HDEL", harness::ASSIGNED, fields().collect());
            }
        }
    }
    let mut stream = TcpStream::connect(redis.address()).expect("cannot connect to redis");
    let mut writer = stream.try_clone().expect("cannot clone the socket");
    let begun = Instant::now();
    std::thread::scope(|scope| {
        scope.spawn(move || writer.write_all(&bytes).expect("cannot write to redis"));
        let mut answers = 0;
        let mut buffer = vec![0; 64 << 10];
        while answers < commands {
            let count = stream.read(&mut buffer).expect("cannot read from redis");
            assert!(
                count > 0 && !buffer[..count].contains(&b'-'),
                "redis closed the connection or returned an error"
            );
            answers += memchr::memchr_iter(b'\n', &buffer[..count]).count();
        }
    });
    begun.elapsed()
}

/// Reads all requests from redis with HSCAN, as a restart does, and returns the duration.
pub fn hscan(redis: &Redis) -> Duration {
    let stream = TcpStream::connect(redis.address()).expect("cannot connect to redis");
    let begun = Instant::now();
    let mut cursor = "0".to_owned();
    loop {
        let command = ["HSCAN", harness::REQUESTS, &cursor, "COUNT", "1000"].map(str::as_bytes);
        let answer = harness::resp::ask(&stream, &command).expect("cannot read from redis");
        let Answer::List(answer) = answer else { panic!("{answer:?}") };
        let [Answer::Text(next), found] = &answer[..] else { panic!("{answer:?}") };
        std::hint::black_box(found);
        cursor.clone_from(next);
        if cursor == "0" {
            return begun.elapsed();
        }
    }
}
