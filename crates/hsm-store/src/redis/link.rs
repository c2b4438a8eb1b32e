//! The connection to a redis server.

use std::fmt;
use std::io::{self, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs};
use std::os::fd::BorrowedFd;
use std::os::unix::net::UnixStream;
use std::sync::mpsc::{self, Receiver, TryRecvError};
use std::time::{Duration, Instant};

use socket2::Socket;

use super::message::{Command, FromValue, Pipe, RedisError, Value};
use super::resp::Reader;
use super::transaction::Transaction;
use crate::StoreError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a reply. It allows for a server that is busy saving its data or running another client's slow
/// command.
pub(super) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait at startup for a server that is loading its data.
const LOAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval between retries while the server is loading.
const LOAD_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Connects to a host and a port, or to the absolute path of a unix socket.
fn connect(host: &str, port: u16) -> io::Result<Socket> {
    let socket: Socket = if host.starts_with('/') {
        UnixStream::connect(host)?.into()
    } else {
        connect_tcp(host, port)?.into()
    };
    socket.set_read_timeout(Some(REPLY_TIMEOUT))?;
    socket.set_write_timeout(Some(REPLY_TIMEOUT))?;
    Ok(socket)
}

/// Resolves a host. `localhost` falls back to the loopback address if the resolver fails (RFC 6761, section
/// 6.3).
fn addresses(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    match (host, port).to_socket_addrs() {
        Err(_) if host.eq_ignore_ascii_case("localhost") => Ok(vec![(Ipv4Addr::LOCALHOST, port).into()]),
        found => Ok(found?.collect()),
    }
}

fn connect_tcp(host: &str, port: u16) -> io::Result<TcpStream> {
    let mut last = None;
    for address in addresses(host, port)? {
        match TcpStream::connect_timeout(&address, CONNECT_TIMEOUT) {
            Ok(stream) => {
                stream.set_nodelay(true)?;
                return Ok(stream);
            }
            Err(error) => last = Some(error),
        }
    }
    Err(last.unwrap_or_else(|| io::Error::other(format!("{host} resolves to no address"))))
}

/// The address and credentials of a redis server.
#[derive(Clone, PartialEq, Eq)]
pub struct Server {
    /// Host name, IP address, or the absolute path of a Unix socket.
    pub host: String,
    pub port: u16,
    /// ACL user, if any.
    pub user: Option<String>,
    pub password: Option<String>,
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("host", &self.host)
            .field("port", &self.port)
            .field("user", &self.user)
            .field("password", &self.password.is_some())
            .finish()
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.starts_with('/') {
            write!(f, "redis at {}", self.host)
        } else {
            write!(f, "redis at {}:{}", self.host, self.port)
        }
    }
}

impl Server {
    /// Connects and authenticates, with timeouts of a few seconds.
    ///
    /// # Errors
    /// Fails if the server is unreachable or rejects the credentials.
    pub fn connect(&self) -> Result<Link, RedisError> {
        let mut link = Link { input: Reader::new(connect(&self.host, self.port)?) };
        if let Some(password) = &self.password {
            let mut auth = Command::new("AUTH");
            if let Some(user) = &self.user {
                auth.arg(user);
            }
            link.ask::<()>(auth.arg(password))?;
        }
        Ok(link)
    }

    /// Opens a second connection for scanning hashes.
    ///
    /// # Errors
    /// See [`Server::connect`].
    pub(super) fn scanner(&self) -> Result<Reader<Socket>, RedisError> {
        Ok(self.connect()?.input)
    }

    /// Connects on a background thread, so that the caller does not block.
    ///
    /// # Errors
    /// Fails if the thread cannot be created.
    pub fn connect_beside(&self) -> io::Result<Connecting> {
        let (send, result) = mpsc::channel();
        let server = self.clone();
        std::thread::Builder::new().name("redis-connect".into()).spawn(move || {
            // The receiver may have been dropped.
            let _ = send.send(server.connect());
        })?;
        Ok(Connecting { result })
    }

    /// Converts a redis error to a store error that names this server.
    pub fn error(&self, context: &str, error: RedisError) -> StoreError {
        StoreError::Io {
            store: self.to_string(),
            context: context.to_owned(),
            source: io::Error::other(error.to_string()),
        }
    }
}

/// Returns whether an error from [`Server::connect`] means that no server is running, as opposed to a server
/// that rejects this client.
pub fn nobody_listens(error: &RedisError) -> bool {
    // `NotFound` means that the Unix socket does not exist.
    use io::ErrorKind::{ConnectionRefused, NotFound};
    matches!(error, RedisError::Io(error) if matches!(error.kind(), ConnectionRefused | NotFound))
}

/// Returns the error for a missing connection.
pub(super) fn not_connected() -> RedisError {
    io::Error::from(io::ErrorKind::NotConnected).into()
}

/// Maps an error reply to `None`, for commands that the user may not be permitted to run. I/O errors are
/// passed on.
pub(super) fn if_allowed<T>(answer: Result<T, RedisError>) -> Result<Option<T>, RedisError> {
    answer.map(Some).or_else(|error| if error.is_io_error() { Err(error) } else { Ok(None) })
}

/// Returns whether an error means that the server is running but rejects writes, because its memory or disk
/// is full or because of replication. See `maxmemory`, `stop-writes-on-bgsave-error`, `replica-read-only` and
/// `min-replicas-to-write` in `redis.conf`.
pub fn takes_nothing(error: &RedisError) -> bool {
    matches!(error.code(), Some("OOM" | "MISCONF" | "READONLY" | "NOREPLICAS"))
}

/// Calls `ask`, and retries for a limited time while the server is still loading its data from disk.
///
/// # Errors
/// Returns the last error.
pub fn once_loaded<T>(mut ask: impl FnMut() -> Result<T, RedisError>) -> Result<T, RedisError> {
    let until = Instant::now() + LOAD_TIMEOUT;
    loop {
        match ask() {
            Err(error) if error.code() == Some("LOADING") && Instant::now() < until => {
                tracing::debug!("redis is loading its data");
                std::thread::sleep(LOAD_RETRY_INTERVAL);
            }
            result => return result,
        }
    }
}

/// A connection attempt in progress.
#[derive(Debug)]
pub struct Connecting {
    result: Receiver<Result<Link, RedisError>>,
}

impl Connecting {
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

/// Collects the replies to a group of commands.
#[derive(Debug)]
pub(super) struct Answer {
    /// Number of replies still expected.
    left: usize,
    results: Vec<Value>,
    refused: Option<RedisError>,
    transaction: bool,
}

impl Answer {
    /// Expects the replies to this number of pipelined commands.
    fn of(commands: usize) -> Self {
        Self { left: commands, results: Vec::new(), refused: None, transaction: false }
    }

    /// Expects the replies to a transaction with this number of commands between `MULTI` and `EXEC`.
    pub fn of_transaction(commands: usize) -> Self {
        Self { transaction: true, ..Self::of(commands + 2) }
    }

    /// Returns the number of replies still expected.
    pub fn left(&self) -> usize {
        self.left
    }

    fn take(&mut self, value: Value) {
        self.left -= 1;
        match value {
            Value::Error(text) => drop(self.refused.get_or_insert(RedisError::Refused(text))),
            // Keep only the reply to `EXEC`. The earlier replies are just `OK` and `QUEUED`.
            value if self.transaction => self.results = vec![value],
            value => self.results.push(value),
        }
    }

    /// Returns the result of each command, or the first error.
    fn results(&mut self) -> Result<Vec<Value>, RedisError> {
        if let Some(error) = self.refused.take() {
            return Err(error);
        }
        let mut results = std::mem::take(&mut self.results);
        if self.transaction {
            results = match results.pop() {
                Some(Value::Array(results)) => results,
                other => {
                    return Err(io::Error::other(format!("unexpected reply to EXEC: {other:?}")).into());
                }
            };
        }
        results.into_iter().map(Value::or_error).collect()
    }
}

/// An open connection. It must not be used after an I/O error.
pub struct Link {
    input: Reader<Socket>,
}

impl fmt::Debug for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Link").finish_non_exhaustive()
    }
}

impl Link {
    /// Sends the commands and returns one result for each.
    ///
    /// # Errors
    /// Returns a connection error or the first command error. In a transaction, a command error means that no
    /// command was executed, unless the error is a key of the wrong type.
    pub fn send(&mut self, pipe: &Pipe) -> Result<Vec<Value>, RedisError> {
        self.write(&pipe.bytes())?;
        let commands = pipe.commands().len();
        self.answer(if pipe.is_atomic() { Answer::of_transaction(commands) } else { Answer::of(commands) })
    }

    /// Sends a transaction and returns the results of its commands.
    ///
    /// # Errors
    /// See [`Link::send`].
    pub fn transact(&mut self, transaction: &Transaction) -> Result<Vec<Value>, RedisError> {
        self.write(transaction.bytes())?;
        self.answer(Answer::of_transaction(transaction.commands()))
    }

    /// Sends a transaction without waiting for the reply. Use [`Answer::of_transaction`] to collect it.
    ///
    /// # Errors
    /// Fails on a connection error.
    pub(super) fn begin(&mut self, transaction: &Transaction) -> io::Result<()> {
        self.write(transaction.bytes())
    }

    /// Returns the socket, which becomes readable when a reply arrives.
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.input.descriptor()
    }

    /// Buffers the available input without blocking. Returns whether there was any.
    ///
    /// # Errors
    /// Fails on a connection error.
    pub(super) fn read_available(&mut self) -> io::Result<bool> {
        self.input.fill_nonblocking()
    }

    /// Blocks until more input has been buffered.
    ///
    /// # Errors
    /// Fails on a connection error or timeout.
    pub(super) fn wait(&mut self) -> io::Result<()> {
        self.input.fill()
    }

    /// Aborts the connection, so that unsent commands cannot reach the server after those of the next
    /// connection.
    pub(super) fn abandon(mut self) {
        // With a linger time of zero, the kernel discards unsent data and resets the connection.
        let _ = self.input.stream().set_linger(Some(Duration::ZERO));
    }

    /// Adds the buffered replies to `answer`. Returns the results once all replies have arrived.
    ///
    /// # Errors
    /// See [`Link::send`].
    pub(super) fn next_of(&mut self, answer: &mut Answer) -> Result<Option<Vec<Value>>, RedisError> {
        while answer.left > 0 {
            let Some(value) = self.input.next()? else { return Ok(None) };
            answer.take(value);
        }
        answer.results().map(Some)
    }

    fn answer(&mut self, mut answer: Answer) -> Result<Vec<Value>, RedisError> {
        while answer.left > 0 {
            let value = self.input.value()?;
            answer.take(value);
        }
        answer.results()
    }

    /// Sends one command and returns its reply.
    ///
    /// # Errors
    /// Fails on a connection error or an error reply.
    pub fn ask<T: FromValue>(&mut self, command: &Command) -> Result<T, RedisError> {
        let mut bytes = Vec::new();
        command.push(&mut bytes);
        self.write(&bytes)?;
        T::from_value(self.input.value()?.or_error()?)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.input.stream().write_all(bytes).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => {
                io::Error::new(io::ErrorKind::TimedOut, "timed out sending commands to redis")
            }
            _ => error,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loading_errors_are_retried() {
        let loading = || RedisError::Refused("LOADING Redis is loading the dataset in memory".into());
        let mut asked = 0;
        let answer = once_loaded(|| {
            asked += 1;
            if asked < 3 { Err(loading()) } else { Ok(asked) }
        });
        assert_eq!(answer.ok(), Some(3));
        let mut asked = 0;
        let refused: Result<(), _> = once_loaded(|| {
            asked += 1;
            Err(RedisError::Refused("WRONGPASS no".into()))
        });
        assert!(refused.is_err() && asked == 1);
    }

    #[test]
    fn passwords_are_not_shown() {
        let password = Some("secret".to_owned());
        let server = Server { host: "h".into(), port: 1, user: None, password };
        assert!(!format!("{server} {server:?}").contains("secret"));
    }
}
