//! Accepts connections, with limits on their number and a delay after errors. [`Incoming::serve`] is the
//! accept loop of every HTTP server.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream, unix};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinHandle;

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

    /// Returns the IP address of a peer, if this kind of socket has one.
    fn ip_of(_peer: &Self::Address) -> Option<IpAddr> {
        None
    }
}

impl Listener for TcpListener {
    type Stream = TcpStream;
    type Address = SocketAddr;

    fn accept(&self) -> impl Future<Output = io::Result<(TcpStream, SocketAddr)>> + Send {
        TcpListener::accept(self)
    }

    fn ip_of(peer: &SocketAddr) -> Option<IpAddr> {
        Some(peer.ip())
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
    address_limit: Option<AddressLimit>,
    accept_delay: Duration,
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
        Self {
            listener,
            slots: None,
            address_limit: None,
            accept_delay: Duration::ZERO,
            retry_delay: DEFAULT_RETRY_DELAY,
            error_prefix,
            warnings: RateLimitedLog::default(),
        }
    }

    /// Limits the number of slots. Further peers wait in the kernel's backlog.
    pub fn max_connections(self, max: usize) -> Self {
        Self { slots: Some(Arc::new(Semaphore::new(max))), ..self }
    }

    /// Makes [`Self::serve`] close a connection without a response if its IP address already has `max`.
    pub fn max_connections_per_address(self, max: usize) -> Self {
        Self { address_limit: Some(AddressLimit::new(max)), ..self }
    }

    /// Makes [`Self::serve`] pause after each connection that it serves. This limits the CPU time that peers
    /// can use for handshakes.
    pub fn accept_delay(self, accept_delay: Duration) -> Self {
        Self { accept_delay, ..self }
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

    /// Serves each connection in a task of its own, and never returns. A connection counts against the limits
    /// until the future from `serve_connection` has ended.
    ///
    /// `spawn` is [`tokio::spawn`] or [`tokio::task::spawn_local`].
    pub async fn serve<F: Future<Output = ()>>(
        mut self,
        spawn: fn(ConnectionTask<F>) -> JoinHandle<()>,
        mut serve_connection: impl FnMut(L::Stream, L::Address) -> F,
    ) {
        loop {
            let (stream, peer, slot) = self.accept().await;
            let mut address_slot = None;
            if let (Some(limit), Some(address)) = (&mut self.address_limit, L::ip_of(&peer)) {
                address_slot = limit.admit(address);
                if address_slot.is_none() {
                    continue;
                }
            }

            let serving = Box::pin(serve_connection(stream, peer));
            spawn(ConnectionTask { serving, _slot: slot, _address_slot: address_slot });

            if !self.accept_delay.is_zero() {
                tokio::time::sleep(self.accept_delay).await;
            }
        }
    }
}

/// The future that serves one connection, together with the slots that the connection occupies.
pub struct ConnectionTask<F> {
    serving: Pin<Box<F>>,
    _slot: Slot,
    _address_slot: Option<AddressSlot>,
}

impl<F: Future<Output = ()>> Future for ConnectionTask<F> {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        self.serving.as_mut().poll(context)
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
    use std::task::Waker;
    use std::time::Instant;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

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

    /// Starts a server that sends one byte to each client, and then waits until the client disconnects.
    async fn start_server(limit: fn(Incoming<TcpListener>) -> Incoming<TcpListener>) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let incoming = limit(Incoming::new(listener, "cannot accept"));
        tokio::spawn(incoming.serve(tokio::spawn, |mut stream: TcpStream, _| async move {
            stream.write_u8(1).await.unwrap();
            let _ = stream.read_u8().await;
        }));
        address
    }

    /// Returns `None` if the server closes the connection without serving it.
    async fn connect(address: SocketAddr) -> Option<TcpStream> {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.read_u8().await.ok()?;
        Some(stream)
    }

    #[tokio::test]
    async fn a_served_connection_occupies_its_slot_until_it_ends() {
        let address = start_server(|incoming| incoming.max_connections(1)).await;
        let first = connect(address).await.unwrap();
        let mut second = pin!(connect(address));
        assert!(tokio::time::timeout(Duration::from_millis(50), &mut second).await.is_err());

        drop(first);
        assert!(second.await.is_some());
    }

    #[tokio::test]
    async fn a_connection_beyond_the_limit_of_its_address_is_closed() {
        let address =
            start_server(|incoming| incoming.max_connections(2).max_connections_per_address(1)).await;
        let mut first = connect(address).await.unwrap();
        assert!(connect(address).await.is_none());
        assert!(connect(address).await.is_none(), "a closed connection must not keep the last slot");

        // Wait until the server has closed its end too.
        first.shutdown().await.unwrap();
        assert!(first.read_u8().await.is_err());
        assert!(connect(address).await.is_some());
    }

    #[tokio::test]
    async fn the_server_pauses_between_connections() {
        const DELAY: Duration = Duration::from_millis(20);
        let address = start_server(|incoming| incoming.accept_delay(DELAY)).await;
        let start = Instant::now();
        for _ in 0..3 {
            connect(address).await.unwrap();
        }
        assert!(start.elapsed() >= 2 * DELAY);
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
