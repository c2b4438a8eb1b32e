//! A proxy for redis that can close the connection or inject garbage at a chosen byte, or forward byte by
//! byte.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use harness::{Redis, poll, wait_limit};

/// The faults to inject. Each cut happens once.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    /// Closes the connection after this many bytes of commands.
    pub cut_commands: Option<usize>,
    /// After this many bytes of replies, sends the given bytes and closes the connection.
    pub cut_replies: Option<(usize, Vec<u8>)>,
    /// Forwards one byte per write.
    pub trickles: bool,
}

/// A proxy between a store and redis.
pub struct FaultyProxy {
    address: SocketAddr,
    plan: Arc<Mutex<Plan>>,
    open: Arc<AtomicUsize>,
}

impl FaultyProxy {
    pub fn start(redis: &Redis<'_>) -> Self {
        let listener = TcpListener::bind((redis.host().as_str(), 0)).unwrap();
        let address = listener.local_addr().unwrap();
        let server = SocketAddr::new(address.ip(), 6379);
        let plan = Arc::new(Mutex::new(Plan::default()));
        let open = Arc::new(AtomicUsize::new(0));
        let proxy = Self { address, plan: Arc::clone(&plan), open: Arc::clone(&open) };
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(server) else { continue };
                let commands = client.try_clone().unwrap();
                let replies = server.try_clone().unwrap();
                for (from, to, to_redis) in [(commands, server, true), (replies, client, false)] {
                    from.set_nodelay(true).unwrap();
                    let plan = Arc::clone(&plan);
                    let open = Arc::clone(&open);
                    open.fetch_add(1, Ordering::SeqCst);
                    std::thread::spawn(move || {
                        copy(from, to, to_redis, &plan);
                        open.fetch_sub(1, Ordering::SeqCst);
                    });
                }
            }
        });
        proxy
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Locks the fault plan for modification.
    pub fn plan(&self) -> MutexGuard<'_, Plan> {
        self.plan.lock().unwrap()
    }

    /// Waits until all proxied connections have closed. The client must have disconnected first.
    pub fn wait_empty(&self) {
        poll(wait_limit(), || (self.open.load(Ordering::SeqCst) == 0).then_some(()))
            .expect("the proxied connections close");
    }
}

/// Forwards bytes until one side closes or the plan cuts the connection.
fn copy(mut from: TcpStream, mut to: TcpStream, to_redis: bool, plan: &Mutex<Plan>) {
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = from.read(&mut buffer) {
        let (pass, last, trickles) = {
            let mut plan = plan.lock().unwrap();
            let left =
                if to_redis { plan.cut_commands } else { plan.cut_replies.as_ref().map(|(left, _)| *left) };
            let pass = left.map_or(count, |left| left.min(count));
            let ends = left.is_some_and(|left| left <= count);
            if let (false, Some(left)) = (ends, left) {
                match (&mut plan.cut_replies, to_redis) {
                    (_, true) => plan.cut_commands = Some(left - count),
                    (Some((at, _)), false) => *at = left - count,
                    (None, false) => {}
                }
            }
            let last = match (ends, to_redis) {
                (false, _) => None,
                (true, true) => plan.cut_commands.take().map(|_| Vec::new()),
                (true, false) => plan.cut_replies.take().map(|(_, bytes)| bytes),
            };
            (pass, last, plan.trickles)
        };
        let part = if trickles { 1 } else { pass.max(1) };
        let mut parts = buffer[..pass].chunks(part).chain(last.as_deref());
        if parts.any(|part| to.write_all(part).is_err()) || last.is_some() {
            break;
        }
    }
    let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
}
