//! Optional TLS layer between the mover protocol and the socket.

use std::sync::Arc;

use coordinatool_tls::mover::Session;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;

/// TLS parameters for one connection.
#[derive(Debug, Clone)]
pub(crate) struct TlsSettings {
    /// The client's credentials and trust settings.
    pub config: Arc<ClientConfig>,
    /// The name expected in the server's certificate.
    pub name: ServerName<'static>,
}

/// Converts between protocol bytes and socket bytes for one connection.
#[derive(Debug)]
pub(crate) struct Channel {
    tls: Option<Tls>,
    /// Bytes waiting to be written to the socket.
    pub out: Vec<u8>,
}

#[derive(Debug)]
struct Tls {
    session: Session,
    /// The process that created the session.
    pid: u32,
}

/// The result of processing bytes from a TLS connection.
#[derive(Debug, Default)]
pub(crate) struct Decrypted {
    /// These bytes completed the TLS handshake, so the mover protocol can start.
    pub established: bool,
    /// Decrypted protocol bytes.
    pub plain: Vec<u8>,
    /// A fatal error. The connection must be closed.
    pub failure: Option<rustls::Error>,
}

impl Channel {
    /// Creates the channel for an established TCP connection. Without TLS it is ready immediately.
    pub(crate) fn new(tls_settings: Option<TlsSettings>) -> Result<Self, rustls::Error> {
        let Some(TlsSettings { config, name }) = tls_settings else {
            return Ok(Self { tls: None, out: Vec::new() });
        };
        let session = Session::new(config, name)?;
        let mut channel = Self { tls: Some(Tls { session, pid: std::process::id() }), out: Vec::new() };
        channel.collect_tls_output();
        Ok(channel)
    }

    /// Returns whether the mover protocol can start.
    pub(crate) fn established(&self) -> bool {
        self.tls.as_ref().is_none_or(|tls| !tls.session.is_handshaking())
    }

    /// Returns whether the TLS session was inherited through a fork. Two processes must never encrypt with
    /// the same keys and counters.
    pub(crate) fn is_inherited(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.pid != std::process::id())
    }

    /// Returns whether the connection is unencrypted.
    pub(crate) fn is_plain(&self) -> bool {
        self.tls.is_none()
    }

    /// Decrypts bytes read from the socket. Does nothing without TLS.
    pub(crate) fn received(&mut self, bytes: &[u8]) -> Decrypted {
        let mut decrypted = Decrypted::default();
        let Some(tls) = &mut self.tls else { return decrypted };
        let handshaking = tls.session.is_handshaking();
        decrypted.failure = tls.session.received(bytes, &mut decrypted.plain).err();
        decrypted.established = handshaking && !tls.session.is_handshaking();
        self.collect_tls_output();
        decrypted
    }

    /// Queues protocol bytes for sending.
    pub(crate) fn send(&mut self, bytes: &[u8]) {
        match &mut self.tls {
            None => self.out.extend_from_slice(bytes),
            Some(tls) => {
                // This cannot fail, because the session's buffers are unbounded.
                let _ = tls.session.send(bytes);
                self.collect_tls_output();
            }
        }
    }

    /// Queues the TLS close notification, if TLS is in use.
    pub(crate) fn close(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.session.close();
        }
        self.collect_tls_output();
    }

    fn collect_tls_output(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.session.outgoing(&mut self.out);
        }
    }
}
