//! A non-blocking peer socket with optional TLS.

use std::cell::{Cell, RefCell};
use std::io::{self, Read, Write};
use std::net::IpAddr;
use std::time::Duration;

use rustls::ServerConnection;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::Interest;
use tokio::net::{TcpStream, UnixStream};

/// Maximum plaintext to encrypt per write. This bounds the memory for encrypted data that is not sent yet.
const MAX_TLS_WRITE_BYTES: usize = 64 << 10;

/// The byte stream of one connection.
#[derive(Debug)]
pub struct Transport {
    socket: Socket,
    tls: Option<RefCell<Tls>>,
}

#[derive(Debug)]
struct Socket {
    stream: Stream,
    /// What a reset of this connection shows.
    end_by_reset: StreamEnd,
    /// The first sign that the connection has ended.
    end: Cell<Option<StreamEnd>>,
}

#[derive(Debug)]
enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum StreamEnd {
    /// A read has reached the end of the input.
    ClosedByPeer,
    /// The connection has timed out, or has failed otherwise. The kernel reports the error only once, and later
    /// reads return EOF.
    Failed,
}

/// A reset from another host shows an exit only this soon after the peer has closed its side. Later it can be the answer
/// to a TCP keepalive, from a firewall that has forgotten the half-closed connection.
const PROMPT_EXIT_TIME: Duration = Duration::from_secs(10);

/// The socket of a peer that has closed its side of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PeerSocket {
    MayBeOpen,
    /// No process has it open any more.
    Gone,
    /// The connection has failed, so it can show nothing more.
    Unreachable,
}

impl PeerSocket {
    /// Returns whether the peer's processes have exited, if the socket reached this state `delay` after it was
    /// half closed.
    pub(crate) fn shows_exit(self, trusts_resets: bool, delay: Duration) -> bool {
        self == Self::Gone && (trusts_resets || delay <= PROMPT_EXIT_TIME)
    }

    fn after(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => Self::MayBeOpen,
            io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset => Self::Gone,
            _ => Self::Unreachable,
        }
    }
}

#[derive(Debug)]
struct Tls {
    session: Box<ServerConnection>,
    /// The session may have buffered plaintext that has not been read.
    needs_another_read: bool,
    /// The peer has sent `close_notify`. EOF follows the buffered data, even if the socket does not become
    /// readable again.
    peer_closed: bool,
}

/// A process that exits with unread data resets its connections instead of closing them. But a firewall between two
/// hosts can send a reset too, while the process lives on.
fn end_by_reset(peer: IpAddr, own: IpAddr) -> StreamEnd {
    let is_same_host = peer == own || peer.to_canonical().is_loopback();
    if is_same_host { StreamEnd::ClosedByPeer } else { StreamEnd::Failed }
}

impl Socket {
    fn new(stream: Stream) -> Self {
        let end_by_reset = match &stream {
            Stream::Unix(_) => StreamEnd::ClosedByPeer,
            Stream::Tcp(tcp) => match (tcp.peer_addr(), tcp.local_addr()) {
                (Ok(peer), Ok(own)) => end_by_reset(peer.ip(), own.ip()),
                _ => StreamEnd::Failed,
            },
        };
        Self { stream, end_by_reset, end: Cell::new(None) }
    }

    fn raw(&self) -> SockRef<'_> {
        match &self.stream {
            Stream::Tcp(stream) => SockRef::from(stream),
            Stream::Unix(stream) => SockRef::from(stream),
        }
    }

    fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let result = match &self.stream {
            Stream::Tcp(stream) => stream.try_read(buffer),
            Stream::Unix(stream) => stream.try_read(buffer),
        };
        match &result {
            Ok(0) => self.record_end(StreamEnd::ClosedByPeer),
            Ok(count) if *count < buffer.len() => self.clear_readiness(),
            Ok(_) => {}
            Err(error) => self.record_error(error),
        }
        result
    }

    /// Clears tokio's readiness flag after a short read has drained the socket. That avoids a read that would only
    /// return `WouldBlock`. New data or EOF sets the flag again.
    fn clear_readiness(&self) {
        let nothing_left = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = match &self.stream {
            Stream::Tcp(stream) => stream.try_io(Interest::READABLE, nothing_left),
            Stream::Unix(stream) => stream.try_io(Interest::READABLE, nothing_left),
        };
    }

    fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let result = match &self.stream {
            Stream::Tcp(stream) => stream.try_write(bytes),
            Stream::Unix(stream) => stream.try_write(bytes),
        };
        result.inspect_err(|error| self.record_error(error))
    }

    /// Records what an error of a read or a write shows about the end of the connection.
    fn record_error(&self, error: &io::Error) {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => {}
            // The peer had closed the connection before the write, which the next read finds.
            io::ErrorKind::BrokenPipe => {}
            io::ErrorKind::ConnectionReset => self.record_end(self.end_by_reset),
            _ => self.record_end(StreamEnd::Failed),
        }
    }

    fn record_end(&self, end: StreamEnd) {
        self.end.set(self.end.get().or(Some(end)));
    }
}

impl Read for &Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.try_read(buffer)
    }
}

impl Write for &Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.try_write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Transport {
    /// Wraps an unencrypted TCP connection.
    pub fn plain(stream: TcpStream) -> Self {
        Self { socket: Socket::new(Stream::Tcp(stream)), tls: None }
    }

    /// Wraps a Unix socket connection.
    pub fn local(stream: UnixStream) -> Self {
        Self { socket: Socket::new(Stream::Unix(stream)), tls: None }
    }

    /// Wraps a TLS connection after its handshake. The session may already contain the peer's first message
    /// and its `close_notify`.
    pub fn tls(stream: TcpStream, mut session: Box<ServerConnection>) -> Self {
        let peer_closed = session.process_new_packets().is_ok_and(|state| state.peer_has_closed());
        Self {
            socket: Socket::new(Stream::Tcp(stream)),
            tls: Some(RefCell::new(Tls { session, needs_another_read: true, peer_closed })),
        }
    }

    /// Waits until the socket is readable.
    pub async fn readable(&self) -> io::Result<()> {
        match &self.socket.stream {
            Stream::Tcp(stream) => stream.readable().await,
            Stream::Unix(stream) => stream.readable().await,
        }
    }

    /// Waits until the socket is writable.
    pub async fn writable(&self) -> io::Result<()> {
        match &self.socket.stream {
            Stream::Tcp(stream) => stream.writable().await,
            Stream::Unix(stream) => stream.writable().await,
        }
    }

    /// Returns whether TLS may have buffered input. If so, the caller must read instead of waiting for the
    /// socket.
    pub fn holds_input(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.borrow().needs_another_read)
    }

    /// Returns whether TLS has buffered output that is not sent yet.
    pub fn holds_output(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.borrow().session.wants_write())
    }

    /// Returns whether the peer has closed the connection. A timeout does not count, nor a reset from another host.
    pub fn was_closed_by_peer(&self) -> bool {
        self.socket.end.get() == Some(StreamEnd::ClosedByPeer)
    }

    /// Sends a blank to a peer that has closed its side of the connection, and no longer reads. Its kernel answers
    /// with a reset as soon as no process has the socket open (RFC 2525, section 2.17), which
    /// [`Self::closed_peer_state`] then finds.
    pub(crate) fn probe_closed_peer(&self) -> PeerSocket {
        match self.socket.raw().send_with_flags(b" ", libc::MSG_NOSIGNAL) {
            Ok(_) => PeerSocket::MayBeOpen,
            Err(error) => PeerSocket::after(&error),
        }
    }

    /// Returns whether only the peer's own kernel can reset this connection.
    pub(crate) fn trusts_resets(&self) -> bool {
        self.socket.end_by_reset == StreamEnd::ClosedByPeer
    }

    pub(crate) fn closed_peer_state(&self) -> PeerSocket {
        match self.socket.raw().take_error() {
            Ok(None) => PeerSocket::MayBeOpen,
            Ok(Some(error)) => PeerSocket::after(&error),
            Err(_) => PeerSocket::Unreachable,
        }
    }

    /// Reads the available data. Returns 0 at EOF.
    ///
    /// # Errors
    /// Returns `WouldBlock` if no data is available, `InvalidData` for a TLS protocol error, or the socket's
    /// error.
    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.try_read(buffer) };
        let mut tls = tls.borrow_mut();
        loop {
            // Return the plaintext that is already decrypted, if there is any.
            match tls.session.reader().read(buffer) {
                Ok(length) => {
                    if length == 0 {
                        self.socket.record_end(StreamEnd::ClosedByPeer);
                    }
                    // Remember to read again: the socket does not become readable for a pending EOF, or for
                    // plaintext that did not fit into `buffer`.
                    tls.needs_another_read = tls.peer_closed || length == buffer.len();
                    return Ok(length);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => tls.needs_another_read = false,
                // The peer closed without `close_notify`, as every killed process does. Messages are
                // self-delimiting, so truncation is still detected.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                Err(error) => return Err(error),
            }

            // Decrypt more. If the socket has no data, this returns `WouldBlock`.
            tls.session.read_tls(&mut &self.socket)?;
            match tls.session.process_new_packets() {
                Ok(state) => tls.peer_closed = state.peer_has_closed(),
                Err(error) => {
                    // Try to send the TLS alert to the peer.
                    let _ = tls.session.write_tls(&mut &self.socket);
                    return Err(io::Error::new(io::ErrorKind::InvalidData, error));
                }
            }
        }
    }

    /// Writes a prefix of `bytes` and returns its length.
    ///
    /// # Errors
    /// Returns `WouldBlock` if the send buffer is full, or the socket's error.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let Some(tls) = &self.tls else { return self.socket.try_write(bytes) };
        if self.flush()? {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let written =
            tls.borrow_mut().session.writer().write(&bytes[..bytes.len().min(MAX_TLS_WRITE_BYTES)])?;
        self.flush()?;
        Ok(written)
    }

    /// Sends buffered TLS output. Returns whether some of it remains.
    ///
    /// # Errors
    /// Returns the socket's error.
    pub fn flush(&self) -> io::Result<bool> {
        let Some(tls) = &self.tls else { return Ok(false) };
        let mut tls = tls.borrow_mut();
        while tls.session.wants_write() {
            match tls.session.write_tls(&mut &self.socket) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(true),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(false)
    }

    /// Sends the TLS `close_notify` alert if that is possible without blocking.
    pub fn close(&self) {
        if let Some(tls) = &self.tls {
            tls.borrow_mut().session.send_close_notify();
            // Ignore errors, because the connection is closing anyway.
            let _ = self.flush();
        }
    }

    /// Sets `TCP_NODELAY`, and the TCP keepalive and user timeout that detect a dead peer.
    ///
    /// # Errors
    /// Fails if a socket option cannot be set.
    pub fn tune(&self, dead_after: Duration, idle: Duration, interval: Duration) -> io::Result<()> {
        let Stream::Tcp(stream) = &self.socket.stream else { return Ok(()) };
        let socket = SockRef::from(stream);
        socket.set_tcp_nodelay(true)?;
        socket.set_tcp_user_timeout(Some(dead_after))?;
        socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_reset_shows_an_exit_only_if_no_firewall_can_have_sent_it() {
        let (prompt, late) = (Duration::from_secs(1), Duration::from_secs(60));
        for (state, trusts_resets, delay, expected) in [
            (PeerSocket::Gone, false, prompt, true),
            (PeerSocket::Gone, false, late, false),
            (PeerSocket::Gone, true, late, true),
            (PeerSocket::Unreachable, true, prompt, false),
            (PeerSocket::MayBeOpen, true, prompt, false),
        ] {
            assert_eq!(
                state.shows_exit(trusts_resets, delay),
                expected,
                "{state:?} {trusts_resets} {delay:?}"
            );
        }
    }

    /// Returns whether a reset counts as the peer's exit, on a connection that seems to come from `peer`.
    async fn is_reset_an_exit(peer: &str, is_write_first: bool) -> bool {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut transport = Transport::plain(listener.accept().await.unwrap().0);
        transport.socket.end_by_reset = end_by_reset(peer.parse().unwrap(), "192.0.2.1".parse().unwrap());

        SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
        drop(client);
        transport.readable().await.unwrap();
        // The kernel reports the reset to the first call only. A read after a write finds an ordinary EOF.
        if is_write_first {
            transport.writable().await.unwrap();
            transport.try_write(b"x").unwrap_err();
        }
        let _ = transport.try_read(&mut [0]);
        transport.was_closed_by_peer()
    }

    #[tokio::test]
    async fn only_a_reset_from_the_same_host_shows_that_the_peer_has_exited() {
        for (peer, is_exit) in [("192.0.2.2", false), ("192.0.2.1", true), ("::ffff:127.0.0.2", true)] {
            for is_write_first in [false, true] {
                assert_eq!(is_reset_an_exit(peer, is_write_first).await, is_exit, "{peer}, {is_write_first}");
            }
        }
    }
}
