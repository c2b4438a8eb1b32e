//! The store's connection to the redis master.
//!
//! A connection of the `redis` crate blocks and has no descriptor to poll, so it is used on a separate
//! thread. The store can therefore build the next transaction while redis executes the previous one. The
//! store can also disconnect from an unresponsive master as soon as the Sentinels have replaced that master.

use std::fmt;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender, TryRecvError};
use std::time::Duration;

use redis::{Cmd, FromRedisValue, Pipeline, Value};

use super::connect_error::ConnectError;
use super::endpoint::Endpoint;
use super::error::{RedisError, not_connected, timed_out};
use super::exchange::{Reply, Request, only_result};
use super::link_threads::{self, CONNECT_TIMEOUT, Event, Job, SOCKET_TIMEOUT, Shared};

/// Timeout for the complete reply to a request. The socket's timeout normally expires first. This timeout is
/// for a reply whose bytes keep arriving very slowly.
pub(super) const REPLY_TIMEOUT: Duration = SOCKET_TIMEOUT.saturating_add(Duration::from_secs(1));

/// An open connection. It must not be used after an I/O error.
pub struct Link {
    jobs: Sender<Job>,
    events: Receiver<Event>,
    shared: Arc<Shared>,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Link {
    /// Connects to the current master.
    pub(super) fn open(endpoint: &Endpoint) -> Result<Self, ConnectError> {
        let address = endpoint.resolve(CONNECT_TIMEOUT)?;
        let (jobs, job_receiver) = mpsc::channel();
        let (event_sender, events) = mpsc::channel();
        let link = Self { jobs, events, shared: Arc::new(Shared::new()?) };
        link_threads::start(endpoint, &address, &link.shared, job_receiver, event_sender)?;
        match link.events.recv() {
            Ok(Event::Connected) => Ok(link),
            Ok(Event::Failed(error)) => Err(error),
            Ok(Event::Reply(_)) | Err(_) => Err(not_connected().into()),
        }
    }

    /// Runs one idempotent command and converts its reply. No other request may be in flight.
    pub(super) fn query<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T, RedisError> {
        only_result(self.exchange(command.into())?)
    }

    /// Runs a pipeline and returns one result per command. No other request may be in flight.
    ///
    /// In a transaction, an error reply means that no command was executed, unless the reply reports a key of
    /// the wrong type (`WRONGTYPE`).
    pub(super) fn run(&mut self, pipeline: &Pipeline) -> Reply {
        self.exchange(pipeline.into())
    }

    pub(super) fn exchange(&mut self, request: Request) -> Reply {
        self.submit(Job { request, close_on_error: false });
        self.finish()
    }

    /// Sends a request without waiting for its reply. If the reply is an error, the connection is closed, so
    /// that no further request is sent after a rejected one.
    pub(super) fn begin(&mut self, request: Request) {
        self.submit(Job { request, close_on_error: true });
    }

    fn submit(&mut self, job: Job) {
        // If the thread has exited, its error is the next event.
        let _ = self.jobs.send(job);
    }

    /// Waits for the reply to the oldest request in flight.
    pub(super) fn finish(&mut self) -> Reply {
        self.next_reply(REPLY_TIMEOUT)?.ok_or_else(timed_out)
    }

    /// Returns the reply to the oldest request in flight, or `None` if it does not arrive within `wait`.
    pub(super) fn next_reply(&mut self, wait: Duration) -> Result<Option<Vec<Value>>, RedisError> {
        match self.events.recv_timeout(wait) {
            Ok(Event::Reply(reply)) => reply.map(Some),
            Ok(Event::Failed(error)) => Err(error.into()),
            Err(RecvTimeoutError::Timeout) => Ok(None),
            Ok(Event::Connected) | Err(RecvTimeoutError::Disconnected) => Err(not_connected()),
        }
    }

    /// Fails if the Sentinels have replaced the master. No request may be in flight.
    pub(super) fn check_master(&mut self) -> Result<(), RedisError> {
        self.next_reply(Duration::ZERO).map(drop)
    }

    /// Returns a descriptor that becomes readable when a reply or an error arrives.
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.shared.wakeup.as_fd()
    }

    /// Resets [`Link::descriptor`]. Call this before taking the available replies.
    pub(super) fn clear_wakeup(&self) {
        let _ = rustix::io::read(&self.shared.wakeup, &mut [0; 8]);
    }
}

/// A connection attempt in progress.
#[derive(Debug)]
pub struct Connecting {
    result: Receiver<Result<Link, RedisError>>,
}

impl Connecting {
    /// Calls `connect` on a background thread, so that the caller does not block.
    pub(super) fn start(
        connect: impl FnOnce() -> Result<Link, RedisError> + Send + 'static,
    ) -> io::Result<Self> {
        let (sender, result) = mpsc::channel();
        // The receiver may have been dropped.
        std::thread::Builder::new()
            .name("redis-connect".into())
            .spawn(move || drop(sender.send(connect())))?;
        Ok(Self { result })
    }

    /// Returns the result of the attempt, or `None` if it is still in progress.
    pub fn poll(&self) -> Option<Result<Link, RedisError>> {
        match self.result.try_recv() {
            Ok(result) => Some(result),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                Some(Err(io::Error::other("the thread that connects to redis exited unexpectedly").into()))
            }
        }
    }
}
