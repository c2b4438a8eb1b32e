//! Accepts connections, with limits on their number and a delay after errors.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream, unix};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::rate_limited_log::RateLimitedLog;

const DEFAULT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A listening socket.
pub trait Listener {
    /// An accepted connection.
    type Stream;
    /// The address of a peer.
    type Address;

    /// Waits for one connection.
    fn accept(&self) -> impl Future<Output = io::Result<(Self::Stream, Self::Address)>> + Send;
}

impl Listener for TcpListener {
    type Stream = TcpStream;
    type Address = SocketAddr;

    fn accept(&self) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send {
        TcpListener::accept(self)
    }
}

impl Listener for UnixListener {
    type Stream = UnixStream;
    type Address = unix::SocketAddr;

    fn accept(&self) -> impl Future<Output = io::Result<(UnixStream, unix::SocketAddr)>> + Send {
        UnixListener::accept(self)
    }
}

/// The connections that arrive at one listening socket.
#[derive(Debug)]
pub struct Incoming<L> {
    listener: L,
    slots: Option<Arc<Semaphore>>,
    retry_delay: Duration,
    error_prefix: &'static str,
    warnings: RateLimitedLog,
}

/// Counts a connection against [`Incoming::max_connections`] until it is dropped.
#[derive(Debug)]
pub struct Slot {
    _permit: Option<OwnedSemaphorePermit>,
}

impl<L: Listener> Incoming<L> {
    /// Accepts any number of connections. Errors are logged after `error_prefix`, at a bounded rate.
    pub fn new(listener: L, error_prefix: &'static str) -> Self {
        let warnings = RateLimitedLog::default();
        Self { listener, slots: None, retry_delay: DEFAULT_RETRY_DELAY, error_prefix, warnings }
    }

    /// Limits the number of slots. Further peers wait in the kernel's backlog.
    pub fn max_connections(self, max: usize) -> Self {
        Self { slots: Some(Arc::new(Semaphore::new(max))), ..self }
    }

    /// Sets the delay after an error. The default is 100 ms.
    pub fn retry_delay(self, retry_delay: Duration) -> Self {
        Self { retry_delay, ..self }
    }

    /// Waits for a free slot, and then for a connection. Retries after errors.
    pub async fn accept(&mut self) -> (L::Stream, L::Address, Slot) {
        let permit = match &self.slots {
            // Acquiring fails only on a closed semaphore, and this one is never closed.
            Some(slots) => Arc::clone(slots).acquire_owned().await.ok(),
            None => None,
        };
        loop {
            match self.listener.accept().await {
                Ok((stream, address)) => return (stream, address, Slot { _permit: permit }),
                Err(error) => {
                    self.warnings.log_event("accept_failed", format_args!("{}: {error}", self.error_prefix))
                }
            }
            // An error such as EMFILE leaves the peer in the backlog, so an immediate retry would spin.
            tokio::time::sleep(self.retry_delay).await;
        }
    }
}

/// Limits the connections from each IP address, so that one host cannot use all slots.
#[derive(Debug)]
pub struct AddressLimit {
    max_per_address: usize,
    /// A reference counter for each address. Each [`AddressSlot`] holds a clone of its address's `Arc`.
    open: HashMap<IpAddr, Arc<()>>,
}

/// Counts a connection against an [`AddressLimit`] until it is dropped.
#[derive(Debug)]
pub struct AddressSlot {
    _reference: Arc<()>,
}

impl AddressLimit {
    /// Allows this many slots for each address.
    pub fn new(max_per_address: usize) -> Self {
        Self { max_per_address, open: HashMap::new() }
    }

    /// Returns `None` if the address has reached its limit.
    pub fn admit(&mut self, address: IpAddr) -> Option<AddressSlot> {
        self.open.retain(|_, counter| Arc::strong_count(counter) > 1);
        let counter = self.open.entry(address).or_default();
        let open_slots = Arc::strong_count(counter) - 1;
        if open_slots >= self.max_per_address {
            return None;
        }
        Some(AddressSlot { _reference: Arc::clone(counter) })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::pin::pin;
    use std::task::{Context, Waker};
    use std::time::Instant;

    use super::*;

    /// Fails a number of times, and then always has a connection ready.
    struct MockListener {
        failures: Cell<u32>,
    }

    impl Listener for MockListener {
        type Stream = ();
        type Address = ();

        fn accept(&self) -> impl Future<Output = io::Result<((), ())>> + Send {
            let failures = self.failures.replace(self.failures.get().saturating_sub(1));
            std::future::ready(if failures > 0 { Err(rustix::io::Errno::MFILE.into()) } else { Ok(((), ())) })
        }
    }

    fn incoming(failures: u32) -> Incoming<MockListener> {
        Incoming::new(MockListener { failures: Cell::new(failures) }, "cannot accept")
    }

    #[tokio::test]
    async fn a_connection_waits_for_a_free_slot() {
        let mut incoming = incoming(0).max_connections(2);
        let first = incoming.accept().await;
        let _second = incoming.accept().await;
        let mut third = pin!(incoming.accept());
        let mut context = Context::from_waker(Waker::noop());
        assert!(third.as_mut().poll(&mut context).is_pending());
        drop(first);
        assert!(third.poll(&mut context).is_ready());
    }

    #[tokio::test]
    async fn errors_are_retried_after_a_delay() {
        let delay = Duration::from_millis(5);
        let start = Instant::now();
        incoming(3).max_connections(1).retry_delay(delay).accept().await;
        assert!(start.elapsed() >= 3 * delay);
    }

    #[test]
    fn each_address_has_its_own_limit() {
        let busy = IpAddr::from([192, 0, 2, 1]);
        let mut limit = AddressLimit::new(2);
        let mut slots = vec![limit.admit(busy).unwrap(), limit.admit(busy).unwrap()];
        assert!(limit.admit(busy).is_none());
        assert!(limit.admit(IpAddr::from([192, 0, 2, 2])).is_some());
        slots.pop();
        assert!(limit.admit(busy).is_some());
        assert_eq!(limit.open.len(), 1, "addresses without connections are removed");
    }
}
