//! A blocking connection to the daemon's mover port: name lookup, retries, the `ehlo` handshake, and
//! messages.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, thread};

use coordinatool_base::config::fallback_host;
use coordinatool_hsm_protocol::message::Ehlo;
use coordinatool_hsm_protocol::wire::client::{ServerMessage, parse_reply, write_ehlo};
use coordinatool_hsm_protocol::wire::decoder::{DecodeError, Decoder, Limits};
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

use super::stream::{Stream, explain_tls_error};

/// Delay after the first failed connection attempt. It doubles after each further attempt.
const FIRST_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Upper limit of the delay. The C client always waits this long.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Timeout for connecting to one address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The first timeout for each step of connecting to a host, if there are several hosts. Each round of
/// attempts adds this much to the timeout. A silent host is thus skipped quickly, and a slow host is still
/// reached.
const FIRST_HOST_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum timeout for the TLS handshake and the reply to `ehlo`.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Default timeout for each read of a pending reply and for each write. `--timeout` overrides it.
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);
/// Size limit of one reply. It fits a status that lists ten million requests.
const MAX_RESPONSE_BYTES: usize = 1 << 30;
const READ_BUFFER_BYTES: usize = 64 << 10;

/// The connection could not be established or was lost.
#[derive(Debug, thiserror::Error)]
pub enum ConnectionError {
    /// The host name or service name could not be resolved.
    #[error("cannot resolve host `{host}` port `{port}`: {reason}")]
    Unknown { host: String, port: String, reason: String },
    /// `--timeout` expired.
    #[error("gave up after {seconds} s: {reason}")]
    GaveUp {
        seconds: u64,
        /// The error of the last attempt.
        reason: String,
    },
    /// The server rejected the handshake, and a retry would not help.
    #[error("{server} refused the connection: {reason}")]
    Refused { server: Peer, reason: String },
    /// The server closed the connection while a reply was pending.
    #[error("{0} closed the connection")]
    Closed(Peer),
    /// The server closed the connection after sending part of a reply.
    #[error("{0} closed the connection in the middle of a reply")]
    Torn(Peer),
    /// A read or write timed out.
    #[error("no reply from {server} for {seconds} s")]
    Silent { server: Peer, seconds: u64 },
    /// A socket error.
    #[error("the connection to {server} failed: {error}")]
    Io { server: Peer, error: io::Error },
    /// One side rejected the other's certificate or pre-shared key.
    #[error("TLS authentication with {server} failed: {reason}")]
    Distrust { server: Peer, reason: String },
    /// The peer sent data that is not a coordinatool reply.
    #[error("{server} does not use the coordinatool protocol: {reason}")]
    Nonsense { server: Peer, reason: String },
}

/// A server's name and address, for messages.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    name: String,
    address: Option<SocketAddr>,
}

impl fmt::Display for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) => write!(f, "{} ({address})", self.name),
            None => f.write_str(&self.name),
        }
    }
}

/// The server to connect to.
#[derive(Debug, Clone)]
pub struct Target {
    /// A host name or address.
    pub host: String,
    /// A port number or service name.
    pub port: String,
    pub way: ServerTransport,
    /// How long to keep trying to connect. `None` means forever.
    pub timeout: Option<Duration>,
}

/// The transport to a server.
#[derive(Debug, Clone)]
pub enum ServerTransport {
    /// Unencrypted TCP.
    Plain,
    /// TCP with TLS.
    Tls {
        /// The client's credentials and trust anchors.
        config: Arc<ClientConfig>,
        /// The name that the server's certificate must contain.
        name: ServerName<'static>,
    },
    /// A Unix socket on this host.
    Local(PathBuf),
}

/// A connection that has completed the `ehlo` handshake.
#[derive(Debug)]
pub struct Connection {
    stream: Stream,
    peer: Peer,
    decoder: Decoder,
    buffer: Vec<u8>,
    reply_timeout: Duration,
}

/// The timeouts for the steps of one connection.
#[derive(Clone, Copy)]
struct StepTimeouts {
    /// The timeout for the TCP connection to one address.
    connect: Duration,
    /// The timeout for the TLS handshake, and again for the reply to `ehlo`.
    handshake: Duration,
    /// The timeout for writes and for all later replies.
    reply: Duration,
}

impl StepTimeouts {
    /// Computes the timeouts. `option` is the value of `--timeout`. `host_timeout` limits each step up to the
    /// reply to `ehlo`, so that a silent host does not delay the attempts on other hosts.
    fn new(option: Option<Duration>, host_timeout: Option<Duration>) -> Self {
        // `--timeout 0` means a single attempt. It cannot be the timeout of a socket.
        let reply = option.filter(|timeout| !timeout.is_zero()).unwrap_or(REPLY_TIMEOUT);
        match host_timeout {
            Some(timeout) => Self { connect: timeout.min(CONNECT_TIMEOUT), handshake: timeout, reply },
            None => Self { connect: CONNECT_TIMEOUT, handshake: reply.max(HANDSHAKE_TIMEOUT), reply },
        }
    }
}

/// The failure of one connection attempt.
enum AttemptError {
    /// A retry may succeed.
    Transient(String),
    /// A retry cannot succeed.
    Permanent(ConnectionError),
}

/// Connects to the first of several servers that completes the handshake. After a transient failure of all,
/// it tries them again, until the timeout or else forever.
///
/// A standby forwards a plain connection to the active daemon, and closes a TLS connection.
pub(crate) fn connect_to_any(targets: &[Target], ehlo: &Ehlo) -> Result<Connection, ConnectionError> {
    let started = Instant::now();
    // All targets have the same timeout, that of `--timeout`.
    let timeout = targets.first().and_then(|target| target.timeout);
    // With several servers, a short timeout keeps a silent one from delaying the others. It grows in each
    // round, so that a slow server is still reached.
    let mut host_timeout = if targets.len() > 1 { Some(FIRST_HOST_TIMEOUT) } else { None };
    let mut retry_delay = FIRST_RETRY_DELAY;
    let mut last_logged = String::new();
    loop {
        let reason = match attempt_each(targets, ehlo, host_timeout) {
            Ok(connection) => return Ok(connection),
            Err(AttemptError::Permanent(error)) => return Err(error),
            Err(AttemptError::Transient(reason)) => reason,
        };

        // The last pause is shortened, so that the last attempt starts when the timeout expires.
        let mut pause = retry_delay;
        if let Some(timeout) = timeout {
            pause = pause.min(timeout.saturating_sub(started.elapsed()));
            if pause.is_zero() {
                return Err(ConnectionError::GaveUp { seconds: timeout.as_secs(), reason });
            }
        }

        // A long outage logs each cause once, not once per attempt.
        if reason != last_logged {
            log_retry(&reason, timeout);
            last_logged = reason;
        }

        thread::sleep(pause);
        host_timeout = host_timeout.map(|timeout| REPLY_TIMEOUT.min(timeout + FIRST_HOST_TIMEOUT));
        retry_delay = MAX_RETRY_DELAY.min(retry_delay * 2);
    }
}

fn log_retry(reason: &str, timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tracing::warn!("{reason}; retrying for up to {} s", timeout.as_secs()),
        None => tracing::warn!(
            "{reason}; retrying until the server responds (use --timeout SECONDS to set a limit)"
        ),
    }
}

/// Tries each server once. A name that does not resolve is a permanent error only if no name resolves.
fn attempt_each(
    targets: &[Target],
    ehlo: &Ehlo,
    host_timeout: Option<Duration>,
) -> Result<Connection, AttemptError> {
    let mut reasons = Vec::new();
    let mut unknown_names = 0;
    for target in targets {
        match target.attempt(ehlo, host_timeout) {
            Err(AttemptError::Transient(reason)) => reasons.push(reason),
            Err(AttemptError::Permanent(error @ ConnectionError::Unknown { .. }))
                if unknown_names + 1 < targets.len() =>
            {
                unknown_names += 1;
                reasons.push(error.to_string());
            }
            result => return result,
        }
    }
    Err(AttemptError::Transient(reasons.join("; ")))
}

impl Target {
    /// Connects to the first address that accepts, and sends `ehlo`.
    ///
    /// Transient failures, such as a server that is still starting or a client id that is still in use, are
    /// retried until the timeout. Without a timeout they are retried forever, as in the C client. The cause
    /// is logged whenever it changes.
    ///
    /// # Errors
    /// Fails when the timeout expires, or immediately if a retry cannot help.
    pub fn connect(&self, ehlo: &Ehlo) -> Result<Connection, ConnectionError> {
        connect_to_any(std::slice::from_ref(self), ehlo)
    }

    /// Tries once to connect to this server and to complete the handshake. Only the first address that
    /// accepts the TCP connection gets a handshake. `host_timeout` is set if there are other servers to try.
    fn attempt(&self, ehlo: &Ehlo, host_timeout: Option<Duration>) -> Result<Connection, AttemptError> {
        let timeouts = StepTimeouts::new(self.timeout, host_timeout);

        if let ServerTransport::Local(path) = &self.way {
            let stream = UnixStream::connect(path).map_err(|error| {
                AttemptError::Transient(format!("cannot connect to {}: {error}", path.display()))
            })?;
            let peer = Peer { name: path.display().to_string(), address: None };
            return Connection::handshake(Stream::Unix(stream), peer, timeouts, ehlo);
        }

        // A name can have several addresses, of which the daemon may listen on only one.
        let mut failures = Vec::new();
        for address in self.addresses()? {
            match TcpStream::connect_timeout(&address, timeouts.connect) {
                Ok(stream) => {
                    tracing::info!("connected to {} ({address})", self.host);
                    let peer = Peer { name: self.host.clone(), address: Some(address) };
                    let stream = self.start_tls_if_configured(stream, &peer, timeouts.handshake)?;
                    return Connection::handshake(stream, peer, timeouts, ehlo);
                }
                Err(error) => failures.push(format!("{address}: {error}")),
            }
        }

        // DNS servers return the addresses in varying order. Sort the failures, so that the error text stays
        // the same and is not logged again.
        failures.sort();
        Err(AttemptError::Transient(format!(
            "cannot connect to `{}` port `{}` ({})",
            self.host,
            self.port,
            failures.join("; ")
        )))
    }

    fn start_tls_if_configured(
        &self,
        stream: TcpStream,
        peer: &Peer,
        timeout: Duration,
    ) -> Result<Stream, AttemptError> {
        let ServerTransport::Tls { config, name } = &self.way else { return Ok(Stream::Tcp(stream)) };
        let secured = Stream::tls(stream, Arc::clone(config), name.clone(), timeout);
        secured.map_err(|error| match explain_tls_error(&error) {
            Some(reason) => {
                AttemptError::Permanent(ConnectionError::Distrust { server: peer.clone(), reason })
            }
            None if error.kind() == io::ErrorKind::UnexpectedEof => AttemptError::Transient(format!(
                "{peer} closed the connection during the TLS handshake; check that the port is the daemon's \
                 TLS port. If the daemon is a standby, list all daemons in the setting `host`"
            )),
            None => AttemptError::Transient(format!("the TLS handshake with {peer} failed: {error}")),
        })
    }

    /// Resolves the host and the port to at least one address. Only a temporary failure of the resolver is a
    /// transient error.
    fn addresses(&self) -> Result<Vec<SocketAddr>, AttemptError> {
        let hints =
            dns_lookup::AddrInfoHints { socktype: dns_lookup::SockType::Stream.into(), ..Default::default() };

        // If the default host name `coordinatool` does not exist, the fallback is this host.
        let mut result = dns_lookup::getaddrinfo(Some(&self.host), Some(&self.port), Some(hints));
        if let Err(error) = &result
            && let Some(fallback) = fallback_host(&self.host, error.error_num())
        {
            result = dns_lookup::getaddrinfo(Some(fallback), Some(&self.port), Some(hints));
        }

        let found = result.map_err(|error| {
            let is_temporary = matches!(error.kind(), dns_lookup::LookupErrorKind::Again);
            let error = self.resolve_error(io::Error::from(error).to_string());
            if is_temporary {
                AttemptError::Transient(error.to_string())
            } else {
                AttemptError::Permanent(error)
            }
        })?;

        let addresses: Vec<SocketAddr> = found.filter_map(Result::ok).map(|info| info.sockaddr).collect();
        if addresses.is_empty() {
            return Err(AttemptError::Permanent(self.resolve_error("the name has no address".to_owned())));
        }
        Ok(addresses)
    }

    fn resolve_error(&self, reason: String) -> ConnectionError {
        ConnectionError::Unknown { host: self.host.clone(), port: self.port.clone(), reason }
    }
}

impl Connection {
    /// Sends the greeting `ehlo` on a new stream, and returns the connection if the server accepts it.
    fn handshake(
        stream: Stream,
        peer: Peer,
        timeouts: StepTimeouts,
        ehlo: &Ehlo,
    ) -> Result<Self, AttemptError> {
        let limits = Limits { message_bytes: MAX_RESPONSE_BYTES, ..Limits::default() };
        let mut connection = Self {
            stream,
            peer,
            decoder: Decoder::new(limits),
            buffer: vec![0; READ_BUFFER_BYTES],
            reply_timeout: timeouts.reply,
        };

        // This sets the write timeout and the socket options.
        connection
            .stream
            .prepare(timeouts.reply)
            .map_err(|error| AttemptError::Transient(connection.classify_io_error(error).to_string()))?;

        let mut message = Vec::new();
        write_ehlo(ehlo, &mut message);
        match connection.send(&message).and_then(|()| connection.receive(Some(timeouts.handshake))) {
            Ok(reply) => connection.check_ehlo_reply(&reply).map(|()| connection),
            // A retry cannot help if the server uses another protocol (`Nonsense`), or if a certificate or
            // key was rejected (`Distrust`).
            Err(error @ (ConnectionError::Nonsense { .. } | ConnectionError::Distrust { .. })) => {
                Err(AttemptError::Permanent(error))
            }
            Err(error) => Err(AttemptError::Transient(error.to_string())),
        }
    }

    fn check_ehlo_reply(&self, reply: &[u8]) -> Result<(), AttemptError> {
        let reply = parse_reply(reply)
            .map_err(|error| AttemptError::Permanent(self.protocol_error(error.to_string())))?;
        let reason = match reply {
            ServerMessage::Ehlo(Ok(_)) => return Ok(()),
            // Another client uses this id, but may disconnect.
            ServerMessage::Ehlo(Err(failure)) if failure.status == i64::from(libc::EEXIST) => {
                return Err(AttemptError::Transient(format!(
                    "{} refused the connection: {failure}",
                    self.peer
                )));
            }
            // The C server rejects invalid archive ids with a `done` reply, which makes the C client retry
            // forever.
            ServerMessage::Ehlo(Err(failure)) | ServerMessage::Done(Err(failure)) => failure.to_string(),
            other => format!("unexpected reply to `ehlo`: {other:?}"),
        };
        Err(AttemptError::Permanent(ConnectionError::Refused { server: self.peer.clone(), reason }))
    }

    /// Returns the timeout for a pending reply.
    pub(crate) fn reply_timeout(&self) -> Duration {
        self.reply_timeout
    }

    fn classify_io_error(&self, error: io::Error) -> ConnectionError {
        let server = self.peer.clone();
        if let Some(reason) = explain_tls_error(&error) {
            return ConnectionError::Distrust { server, reason };
        }
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                ConnectionError::Silent { server, seconds: self.reply_timeout.as_secs() }
            }
            _ => ConnectionError::Io { server, error },
        }
    }

    fn protocol_error(&self, reason: String) -> ConnectionError {
        ConnectionError::Nonsense { server: self.peer.clone(), reason }
    }

    /// Sends one message without any separator, because even a single space between two messages blocks the C
    /// server.
    ///
    /// # Errors
    /// Fails if the connection is broken or the write times out.
    pub fn send(&mut self, message: &[u8]) -> Result<(), ConnectionError> {
        log_message(message, "to", &self.peer);
        self.stream.write_all(message).map_err(|error| self.classify_io_error(error))
    }

    /// Returns the bytes of the next reply. `timeout` is the timeout for each read; `None` waits forever.
    ///
    /// # Errors
    /// Fails if the connection closes, a read times out, or the data is not JSON.
    pub fn receive(&mut self, timeout: Option<Duration>) -> Result<Vec<u8>, ConnectionError> {
        self.stream.set_read_timeout(timeout).map_err(|error| self.classify_io_error(error))?;
        loop {
            match self.decoder.next_object() {
                Ok(Some(object)) => {
                    log_message(object, "from", &self.peer);
                    return Ok(object.to_vec());
                }
                Ok(None) => self.read_more(timeout)?,
                Err(error @ DecodeError::TooLong { .. }) => {
                    return Err(self.protocol_error(format!("reply too long: {error}")));
                }
                Err(error) => return Err(self.protocol_error(error.to_string())),
            }
        }
    }

    /// Reads once from the stream into the decoder. `timeout` is the stream's read timeout, for the error.
    fn read_more(&mut self, timeout: Option<Duration>) -> Result<(), ConnectionError> {
        match self.stream.read(&mut self.buffer) {
            Ok(0) if self.decoder.pending_bytes() > 0 => Err(ConnectionError::Torn(self.peer.clone())),
            Ok(0) => Err(ConnectionError::Closed(self.peer.clone())),
            Ok(length) => {
                self.decoder.push(&self.buffer[..length]);
                Ok(())
            }
            Err(error) => match (error.kind(), timeout) {
                (io::ErrorKind::Interrupted, _) => Ok(()),
                (io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut, Some(timeout)) => {
                    Err(ConnectionError::Silent { server: self.peer.clone(), seconds: timeout.as_secs() })
                }
                _ => Err(self.classify_io_error(error)),
            },
        }
    }
}

/// Logs the start of a message at debug level.
fn log_message(message: &[u8], direction: &str, peer: &Peer) {
    const MAX_LOGGED_BYTES: usize = 2000;
    if tracing::enabled!(tracing::Level::DEBUG) {
        let shown = String::from_utf8_lossy(&message[..message.len().min(MAX_LOGGED_BYTES)]);
        let rest = message.len().saturating_sub(MAX_LOGGED_BYTES);
        let rest = if rest > 0 { format!(" and {rest} more bytes") } else { String::new() };
        tracing::debug!("{direction} {peer}: {shown}{rest}");
    }
}
