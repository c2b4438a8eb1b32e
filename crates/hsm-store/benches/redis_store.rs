//! Measures the redis store alone, against a `redis-server` that it starts without persistence.
//!
//! It uses only names that earlier releases have too, so the same file also measures earlier versions.

use std::error::Error;
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use coordinatool_hsm_store::Store;
use coordinatool_hsm_store::redis::{Options, RedisStore, Server};
use coordinatool_hsm_store::samples::{assign, put};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{ClockId, clock_gettime};

const HOST: &str = "127.0.0.1";
const REQUESTS: u64 = 100_000;
const REQUESTS_PER_SYNC: u64 = 1000;
const SINGLE_CHANGES: u64 = 5000;

type Result<T = ()> = std::result::Result<T, Box<dyn Error>>;

/// A server process, killed on drop.
struct Redis {
    process: Child,
    port: u16,
}

impl Drop for Redis {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Redis {
    fn start(directory: &Path) -> Result<Self> {
        let port = TcpListener::bind((HOST, 0))?.local_addr()?.port();
        let mut command = Command::new("redis-server");
        command.args(["--bind", HOST, "--port", &port.to_string(), "--save", "", "--dir"]).arg(directory);
        let mut redis = Self { process: command.stdout(Stdio::null()).spawn()?, port };
        while TcpStream::connect((HOST, port)).is_err() {
            if redis.process.try_wait()?.is_some() {
                return Err("redis-server has exited".into());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        Ok(redis)
    }

    /// Opens a store, and returns it with the number of recovered requests.
    fn recover(&self, directory: &Path, run: u64) -> Result<(RedisStore, u64)> {
        let server = Server { host: HOST.to_owned(), port: self.port, user: None, password: None };
        let options = Options { server, namespace: "bench".to_owned(), fsname: "bench".to_owned(), run };
        let mut store = RedisStore::open(options, &directory.join("spill"))??;
        let recovery = store.recover(&mut |_, _| ())?;
        store.tend();
        Ok((store, recovery.requests))
    }

    /// Returns the elapsed time since `start`, the CPU time of this process and that of the server.
    fn clocks(&self, start: Instant) -> Result<[Duration; 3]> {
        let schedstat = std::fs::read_to_string(format!("/proc/{}/schedstat", self.process.id()))?;
        let server = Duration::from_nanos(schedstat.split(' ').next().unwrap_or_default().parse()?);
        Ok([start.elapsed(), clock_gettime(ClockId::ProcessCPUTime).try_into()?, server])
    }

    fn measure(&self, name: &str, count: u64, work: impl FnOnce() -> Result) -> Result {
        let start = Instant::now();
        let before = self.clocks(start)?;
        work()?;
        let after = self.clocks(start)?;
        let [elapsed, store, server] =
            [0, 1, 2].map(|at| (after[at] - before[at]).as_secs_f64() * 1e6 / count as f64);
        println!("{name:<9} us each: elapsed {elapsed:.2} store {store:.2} redis {server:.2}");
        Ok(())
    }
}

/// Waits for the next reply as the daemon's store thread does.
fn advance(store: &mut RedisStore) -> Result {
    if let Some(under_way) = store.under_way() {
        let wait = under_way.until.saturating_duration_since(Instant::now()).try_into()?;
        poll(&mut [PollFd::from_borrowed_fd(under_way.descriptor, PollFlags::IN)], Some(&wait))?;
    }
    store.go_on()?;
    Ok(())
}

fn finish(store: &mut RedisStore) -> Result {
    while store.under_way().is_some() {
        advance(store)?;
    }
    store.health().trouble.map_or(Ok(()), |trouble| Err(trouble.into()))
}

fn main() -> Result {
    let directory = tempfile::tempdir()?;
    let redis = Redis::start(directory.path())?;
    let (mut store, _) = redis.recover(directory.path(), 1)?;
    redis.measure("pipelined", REQUESTS, || {
        for first in (0..REQUESTS).step_by(REQUESTS_PER_SYNC as usize) {
            store.append(&(first..first + REQUESTS_PER_SYNC).map(put).collect::<Vec<_>>())?;
            while !store.wants_sync(false) {
                advance(&mut store)?;
            }
            store.begin_sync()?;
        }
        finish(&mut store)
    })?;
    redis.measure("single", SINGLE_CHANGES, || {
        (0..SINGLE_CHANGES).try_for_each(|cookie| {
            store.append(&[assign(cookie, "mover")])?;
            store.begin_sync()?;
            finish(&mut store)
        })
    })?;
    drop(store);
    redis.measure("recovery", REQUESTS, || match redis.recover(directory.path(), 2)? {
        (_, REQUESTS) => Ok(()),
        (_, count) => Err(format!("recovered {count} of {REQUESTS} requests").into()),
    })
}
