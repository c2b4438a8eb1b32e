//! A TLS connection without I/O: the caller moves the bytes to and from the socket.

use std::io::{self, Read, Write};
use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection};

/// The client side of a TLS connection. It never blocks and owns no file descriptor.
///
/// Do not use a session in two processes: after a fork, both would encrypt with the same keys and counters.
#[derive(Debug)]
pub struct Session {
    tls: Box<ClientConnection>,
}

impl Session {
    /// Starts a session. The first handshake bytes are immediately available from [`Session::outgoing`].
    /// `name` is the name expected in the daemon's certificate; it is ignored with a pre-shared key.
    ///
    /// # Errors
    /// Fails if memory or random numbers are unavailable.
    pub fn new(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, rustls::Error> {
        let mut tls = ClientConnection::new(config, name)?;
        // No buffer limit is needed, because the caller already holds the data in memory.
        tls.set_buffer_limit(None);
        Ok(Self { tls: Box::new(tls) })
    }

    /// Returns whether the handshake is still in progress, so that the server is not authenticated yet.
    pub fn is_handshaking(&self) -> bool {
        self.tls.is_handshaking()
    }

    /// Processes bytes received from the socket, and appends the decrypted data to `plain`.
    ///
    /// # Errors
    /// After an error the connection is unusable, but [`Session::outgoing`] may still return an alert for the
    /// peer. See [`super::explain`].
    pub fn received(&mut self, mut bytes: &[u8], plain: &mut Vec<u8>) -> Result<(), rustls::Error> {
        while !bytes.is_empty() {
            let before = bytes.len();
            if let Err(error) = self.tls.read_tls(&mut bytes) {
                return Err(rustls::Error::General(error.to_string()));
            }
            let state = self.tls.process_new_packets()?;

            // `WouldBlock` means that all decrypted data has been read.
            plain.reserve(state.plaintext_bytes_to_read());
            match self.tls.reader().read_to_end(plain) {
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                Err(error) => return Err(rustls::Error::General(error.to_string())),
            }

            if bytes.len() == before {
                // rustls consumes no more input after the peer's close_notify.
                return Ok(());
            }
        }
        Ok(())
    }

    /// Encrypts `plain` and queues it for [`Session::outgoing`].
    ///
    /// # Errors
    /// No error is expected, because the buffer has no limit.
    pub fn send(&mut self, plain: &[u8]) -> io::Result<()> {
        self.tls.writer().write_all(plain)
    }

    /// Appends the bytes that must be written to the socket to `out`.
    pub fn outgoing(&mut self, out: &mut Vec<u8>) {
        while self.tls.wants_write() {
            // Writing to memory does not fail.
            if self.tls.write_tls(out).is_err() {
                return;
            }
        }
    }

    /// Queues a close_notify alert, so that the peer can tell a clean close from a truncated stream.
    pub fn close(&mut self) {
        self.tls.send_close_notify();
    }
}
