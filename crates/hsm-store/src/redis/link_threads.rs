//! The threads behind a [`super::link::Link`]: one runs the connection, and one polls the Sentinels.

use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::thread;
use std::time::Duration;

use redis::Connection;
use rustix::event::EventfdFlags;

use super::address::Address;
use super::connect_error::ConnectError;
use super::endpoint::Endpoint;
use super::error::RedisError;
use super::exchange::{Reply, Request};

/// Timeout for each step of opening a connection.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for each read and write on an open connection. It is long enough for a server that is busy saving
/// its data or running another client's slow command.
pub(super) const SOCKET_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between queries for the master's address.
pub(super) const SENTINEL_POLL_INTERVAL: Duration = Duration::from_millis(250);
const SENTINEL_POLL_TIMEOUT: Duration = Duration::from_secs(1);

/// A request for the connection's thread.
pub(super) struct Job {
    pub request: Request,
    /// Whether an error reply closes the connection. An I/O error always does.
    pub close_on_error: bool,
}

/// A message from the threads to the link.
pub(super) enum Event {
    Connected,
    /// The reply to the oldest request.
    Reply(Reply),
    /// The connection could not be opened, or its server is no longer the master.
    Failed(ConnectError),
}

/// The state that a link shares with its threads.
pub(super) struct Shared {
    closed: AtomicBool,
    /// An eventfd that is signaled after each event.
    pub wakeup: OwnedFd,
}

impl Shared {
    pub(super) fn new() -> io::Result<Self> {
        let wakeup = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { closed: AtomicBool::new(false), wakeup })
    }

    /// Stops the threads after their current step. Queued requests are not sent.
    pub(super) fn close(&self) {
        self.closed.store(true, Ordering::SeqCst);
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::SeqCst)
    }
}

#[derive(Clone)]
struct Context {
    endpoint: Endpoint,
    /// The server that the connection leads to.
    address: Address,
    shared: Arc<Shared>,
    events: Sender<Event>,
}

/// Starts the threads. Their first event is [`Event::Connected`] or [`Event::Failed`].
pub(super) fn start(
    endpoint: &Endpoint,
    address: &Address,
    shared: &Arc<Shared>,
    jobs: Receiver<Job>,
    events: Sender<Event>,
) -> io::Result<()> {
    let context =
        Context { endpoint: endpoint.clone(), address: address.clone(), shared: Arc::clone(shared), events };
    if endpoint.uses_sentinels() {
        let context = context.clone();
        thread::Builder::new().name("redis-master".into()).spawn(move || context.watch_master())?;
    }
    thread::Builder::new().name("redis".into()).spawn(move || context.run_connection(&jobs))?;
    Ok(())
}

impl Context {
    fn report(&self, event: Event) {
        // Both errors can be ignored: the send fails only if the link was dropped, and the eventfd's counter
        // cannot overflow.
        let _ = self.events.send(event);
        let _ = rustix::io::write(&self.shared.wakeup, &1_u64.to_ne_bytes());
    }

    fn watch_master(&self) {
        loop {
            thread::sleep(SENTINEL_POLL_INTERVAL);
            if self.shared.is_closed() {
                return;
            }
            match self.endpoint.resolve(SENTINEL_POLL_TIMEOUT) {
                Ok(master) if master != self.address => {
                    self.shared.close();
                    return self.report(Event::Failed(ConnectError::MasterReplaced(master)));
                }
                // The master keeps working while the Sentinels are unreachable.
                Ok(_) | Err(_) => {}
            }
        }
    }

    fn run_connection(&self, jobs: &Receiver<Job>) {
        match self.connect() {
            Ok(connection) => {
                self.report(Event::Connected);
                // The connection is closed before the store learns of the error and opens the next one.
                if let Err(error) = self.serve(connection, jobs) {
                    self.report(Event::Reply(Err(error)));
                }
            }
            Err(error) => self.report(Event::Failed(error)),
        }
        self.shared.close();
    }

    fn connect(&self) -> Result<Connection, ConnectError> {
        let connection = self.endpoint.connect_to(&self.address, CONNECT_TIMEOUT)?;
        connection.set_read_timeout(Some(SOCKET_TIMEOUT)).map_err(RedisError::from)?;
        connection.set_write_timeout(Some(SOCKET_TIMEOUT)).map_err(RedisError::from)?;
        Ok(connection)
    }

    /// Sends all queued requests before it waits for the oldest reply, so that redis stays busy.
    ///
    /// Returns `Ok` when the link is closed or dropped, without reading the outstanding replies. Returns
    /// `Err`, which ends the connection, after an I/O error and after an error reply to a job with
    /// `close_on_error`. Any other error reply is reported like a normal reply.
    fn serve(&self, mut connection: Connection, jobs: &Receiver<Job>) -> Result<(), RedisError> {
        let mut awaiting_reply = VecDeque::new();
        loop {
            // Block for the next job only if no reply is outstanding.
            let next = if awaiting_reply.is_empty() { jobs.recv().ok() } else { jobs.try_recv().ok() };
            if self.shared.is_closed() {
                return Ok(());
            }
            if let Some(job) = next {
                job.request.send(&mut connection)?;
                awaiting_reply.push_back(job);
                continue;
            }

            let Some(Job { request, close_on_error }) = awaiting_reply.pop_front() else { return Ok(()) };
            // `receive_alone` may send the request again after an interrupted read, so it is only for the
            // last request in flight.
            let reply = if awaiting_reply.is_empty() {
                request.receive_alone(&mut connection)
            } else {
                request.receive(&mut connection)
            };
            match reply {
                Err(error) if close_on_error || error.is_io_error() => return Err(error),
                reply => self.report(Event::Reply(reply)),
            }
        }
    }
}
