//! Reverse DNS lookups of peers. They run on dedicated threads, so that an unresponsive name server does not
//! block the daemon.

use std::cell::RefCell;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::recent::Recent;

/// How long a new connection waits for its host name before it uses the IP address instead.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(100);
const CACHE_LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of cached addresses.
const MAX_CACHED: usize = 10_000;
const THREADS: usize = 4;

/// Returns the host name of an address, if it has one. May block indefinitely.
type Lookup = fn(IpAddr) -> Option<String>;

struct Query {
    ip: IpAddr,
    reply: oneshot::Sender<String>,
}

/// A caching reverse DNS resolver.
#[derive(Debug, Clone)]
pub struct Names {
    queries: Sender<Query>,
    cache: Rc<RefCell<Recent<IpAddr, String>>>,
}

impl Names {
    /// Starts the resolver threads.
    pub fn start() -> std::io::Result<Self> {
        Self::with_lookup(system)
    }

    fn with_lookup(lookup: Lookup) -> std::io::Result<Self> {
        let (queries, queue) = channel();
        let queue = Arc::new(Mutex::new(queue));
        for _ in 0..THREADS {
            let queue = Arc::clone(&queue);
            std::thread::Builder::new().name("names".into()).spawn(move || serve_queries(&queue, lookup))?;
        }
        Ok(Self { queries, cache: Rc::new(RefCell::new(Recent::new(MAX_CACHED, CACHE_LIFETIME))) })
    }

    /// Formats the peer as `host:port`. Uses the IP address if no name is found within 100 ms.
    pub async fn of(&self, peer: SocketAddr) -> String {
        let ip = peer.ip().to_canonical();
        format!("{}:{}", self.name(ip).await.unwrap_or_else(|| ip.to_string()), peer.port())
    }

    async fn name(&self, ip: IpAddr) -> Option<String> {
        if let Some(name) = self.cache.borrow().get(ip, Instant::now()) {
            return Some(name);
        }
        let (reply, resolved) = oneshot::channel();
        self.queries.send(Query { ip, reply }).ok()?;
        let name = tokio::time::timeout(LOOKUP_TIMEOUT, resolved).await.ok()?.ok()?;
        self.cache.borrow_mut().add(ip, name.clone(), Instant::now());
        Some(name)
    }
}

/// Queries the system resolver.
fn system(ip: IpAddr) -> Option<String> {
    match dns_lookup::getnameinfo(&SocketAddr::new(ip, 0), libc::NI_NUMERICSERV) {
        Ok((name, _service)) => Some(name),
        Err(error) => {
            tracing::debug!("reverse DNS lookup of {ip} failed: {:?}", error.kind());
            None
        }
    }
}

fn serve_queries(queue: &Mutex<Receiver<Query>>, lookup: Lookup) {
    loop {
        let query = queue.lock().recv();
        let Ok(Query { ip, reply }) = query else { return };
        // The caller has timed out, so this lookup would only delay the next one.
        if reply.is_closed() {
            continue;
        }
        let name = lookup(ip).unwrap_or_else(|| ip.to_string());
        let _ = reply.send(name);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ask(lookup: Lookup, times: usize) -> Vec<String> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let names = Names::with_lookup(lookup).unwrap();
        let peer = SocketAddr::from(([192, 0, 2, 1], 4711));
        (0..times).map(|_| runtime.block_on(names.of(peer))).collect()
    }

    #[test]
    fn names_are_shown_with_the_port() {
        assert_eq!(ask(|_| Some("mover1.cluster".to_owned()), 2), ["mover1.cluster:4711"; 2]);
    }

    /// Covers a defect of the C coordinatool: "SIGSEGV: reverse DNS answers EAI_AGAIN, then ehlo without id".
    #[test]
    fn an_address_stands_for_a_name_that_is_not_found() {
        assert_eq!(ask(|_| None, 1), ["192.0.2.1:4711"]);
    }

    /// Covers a defect of the C coordinatool: "blocking reverse DNS at every accept".
    #[test]
    fn unresponsive_name_server_does_not_block_connections() {
        // Use more peers than threads, so that every thread ends up blocked forever.
        let stuck = |_| loop {
            std::thread::park();
        };
        assert_eq!(ask(stuck, THREADS + 2), ["192.0.2.1:4711"; THREADS + 2]);
    }
}
