//! One non-blocking connection to a coordinator.

use std::io;
use std::ops::ControlFlow;
use std::os::fd::RawFd;

use coordinatool_hsm_protocol::shim::Event;

use crate::ConnectionError;
use crate::channel::{Channel, Decrypted, TlsSettings};
use crate::net::{self, Address};

/// Limits one call of [`Connection::receive`], so that a busy peer cannot hold the caller forever.
const MAX_READS: usize = 16;

/// A connection to a coordinator. The caller must close the descriptor, because the preload library first has
/// to check that the descriptor is still its own.
#[derive(Debug)]
pub struct Connection {
    /// The state machine's id of this connection.
    pub conn: u64,
    pub fd: RawFd,
    /// The TLS parameters to use once the TCP connection is established.
    tls_settings: Option<TlsSettings>,
    /// `None` until the TCP connection is established.
    channel: Option<Channel>,
    /// See [`Address::fallback_port`].
    fallback_port: Option<u16>,
}

impl Connection {
    pub(crate) fn open(conn: u64, address: &Address, tls_settings: Option<TlsSettings>) -> io::Result<Self> {
        let fd = net::connect(address)?;
        Ok(Self { conn, fd, tls_settings, channel: None, fallback_port: address.fallback_port })
    }

    /// Returns whether the TLS session was inherited through a fork, and must not be used.
    pub fn is_inherited(&self) -> bool {
        self.channel.as_ref().is_some_and(Channel::is_inherited)
    }

    /// Returns whether the caller must also wait for the socket to become writable.
    pub fn wants_write(&self) -> bool {
        self.channel.as_ref().is_none_or(|channel| !channel.out.is_empty())
    }

    /// Completes the connection attempt, or passes the received data to `feed`. Stops when the socket is
    /// empty, when `feed` returns `Break` for received data, or after `MAX_READS` reads. Data can therefore
    /// remain in the socket. Returns whether the call made progress. Fails if the peer has closed the
    /// connection.
    pub fn receive(
        &mut self,
        buffer: &mut [u8],
        mut feed: impl FnMut(Event<'_>) -> ControlFlow<()>,
    ) -> Result<bool, ConnectionError> {
        let conn = self.conn;
        // There is no channel until the TCP connection is established.
        let Some(channel) = &mut self.channel else { return self.finish_connecting(feed) };

        let mut has_progressed = false;
        // The limit keeps a peer that never stops sending from starving the caller's other work.
        for _ in 0..MAX_READS {
            let bytes = match net::receive(self.fd, buffer) {
                // A read of zero bytes means that the peer has closed the connection.
                Ok(0) if channel.established() => return Err(ConnectionError::Closed),
                Ok(0) => return Err(ConnectionError::ClosedDuringHandshake),
                Ok(length) => &buffer[..length],
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            };
            has_progressed = true;

            // One read can end the handshake, carry data and fail. Report these in that order, so that no
            // data is lost.
            let Decrypted { established: has_handshake_ended, plain: decrypted, failure } =
                channel.received(bytes);
            if has_handshake_ended {
                // Ignore a `Break` here. The caller can stop this loop only in response to received data.
                let _ = feed(Event::Connected { conn });
            }
            // Without TLS, the data is passed on without a copy.
            let bytes = if channel.is_plain() { bytes } else { &decrypted };
            if !bytes.is_empty() && feed(Event::Received { conn, bytes }).is_break() {
                break;
            }
            if let Some(failure) = failure {
                return Err(failure.into());
            }
        }
        Ok(has_progressed)
    }

    /// Returns `false` while the TCP connection is not established.
    fn finish_connecting(
        &mut self,
        mut feed: impl FnMut(Event<'_>) -> ControlFlow<()>,
    ) -> Result<bool, ConnectionError> {
        let Some(result) = net::connected(self.fd) else { return Ok(false) };
        result?;
        if let Some(port) = self.fallback_port {
            net::check_listener(port)?;
        }

        // With TLS, the mover protocol starts only after the handshake.
        let channel = self.channel.insert(Channel::new(self.tls_settings.take())?);
        if channel.established() {
            let _ = feed(Event::Connected { conn: self.conn });
        }
        Ok(true)
    }

    /// Queues protocol bytes for [`Self::send_queued`].
    pub fn send(&mut self, bytes: &[u8]) {
        if let Some(channel) = &mut self.channel {
            channel.send(bytes);
        }
    }

    /// Writes as much pending output as the socket accepts.
    pub fn send_queued(&mut self) -> Result<(), ConnectionError> {
        let Some(channel) = &mut self.channel else { return Ok(()) };
        while !channel.out.is_empty() {
            match net::send(self.fd, &channel.out) {
                Ok(length) => drop(channel.out.drain(..length)),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Tries to send the TLS close notification.
    pub fn notify_close(&mut self) {
        if let Some(channel) =
            self.channel.as_mut().filter(|channel| !channel.is_inherited() && !channel.is_plain())
        {
            channel.close();
            let _ = net::send(self.fd, &channel.out);
        }
    }
}
