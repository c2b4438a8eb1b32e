//! A raw mover protocol client. Tests use it as a correct mover, a misbehaving peer, or a C mover.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::wait::wait_limit;

/// One TCP connection to the daemon.
#[derive(Debug)]
pub struct Peer {
    /// The socket, for tests that need low-level access.
    pub stream: TcpStream,
    received: Vec<u8>,
}

impl Peer {
    /// Connects to a listening daemon.
    pub fn connect(address: SocketAddr) -> std::io::Result<Self> {
        TcpStream::connect_timeout(&address, wait_limit()).map(Self::on)
    }

    /// Wraps an established connection.
    pub fn on(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(wait_limit())).expect("cannot set the read timeout");
        stream.set_nodelay(true).expect("cannot set TCP_NODELAY");
        Self { stream, received: Vec::new() }
    }

    /// Sends raw bytes.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends a JSON object or any text.
    pub fn send(&mut self, object: &(impl ToString + ?Sized)) {
        self.send_bytes(object.to_string().as_bytes()).expect("cannot send to the daemon");
    }

    /// Returns the next JSON object, or `None` after the timeout or if the connection is closed.
    pub fn receive_within(&mut self, wait_limit: Duration) -> Option<Value> {
        serde_json::from_str(&self.next_text(wait_limit).ok()?).ok()
    }

    /// Returns the exact text of the next JSON object, or `None` if the connection is closed.
    pub fn recv(&mut self) -> Option<String> {
        match self.next_text(wait_limit()) {
            Ok(text) => Some(text),
            Err(ErrorKind::UnexpectedEof) => {
                assert!(self.received.is_empty(), "the connection was closed in the middle of a reply");
                None
            }
            Err(ErrorKind::ConnectionReset) => None,
            Err(error) => panic!("no reply: {error}"),
        }
    }

    fn next_text(&mut self, wait_limit: Duration) -> Result<String, ErrorKind> {
        let deadline = Instant::now() + wait_limit;
        let mut complete = true;
        loop {
            if complete && let Some(value) = self.take_received() {
                return Ok(value);
            }
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            self.stream.set_read_timeout(Some(left)).expect("cannot set the read timeout");
            let mut buffer = [0; 64 << 10];
            match self.stream.read(&mut buffer) {
                Ok(0) => return self.take_received().ok_or(ErrorKind::UnexpectedEof),
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return self.take_received().ok_or(error.kind()),
            }
            if Instant::now() >= deadline {
                return self.take_received().ok_or(ErrorKind::TimedOut);
            }
            // A long reply arrives in many parts. Parse only when the buffer could end with a complete
            // object.
            complete = self.received.ends_with(b"}");
        }
    }

    /// Removes and returns the first buffered object, if it is complete.
    fn take_received(&mut self) -> Option<String> {
        let mut values = serde_json::Deserializer::from_slice(&self.received).into_iter::<&RawValue>();
        let value = values.next()?.ok()?.get().to_owned();
        let used = values.byte_offset();
        self.received.drain(..used);
        Some(value)
    }

    /// Returns the next JSON object.
    ///
    /// # Panics
    /// If none arrives before the test timeout.
    pub fn receive(&mut self) -> Value {
        match self.receive_within(wait_limit()) {
            Some(value) => value,
            None => {
                panic!("no reply from the daemon; received: {:?}", String::from_utf8_lossy(&self.received))
            }
        }
    }

    /// Sends a JSON object and returns the reply.
    pub fn ask(&mut self, object: &Value) -> Value {
        self.send(object);
        self.receive()
    }

    /// Sends `ehlo` as a mover that serves all archive ids and has no running requests.
    pub fn ehlo(&mut self, id: &str) {
        let answer = self.ask(&json!({"command": "ehlo", "fsname": "testfs0", "id": id, "archive_ids": []}));
        assert_eq!(answer, json!({"command": "ehlo"}), "the daemon must accept mover {id}");
    }

    /// Sends `recv` with a limit of `max` concurrent requests of each kind, without waiting for the reply.
    pub fn ask_for_work(&mut self, max: i64) {
        self.send(&json!({
            "command": "recv", "max_archive": max, "max_restore": max, "max_remove": max, "max_bytes": 1 << 20,
        }));
    }

    /// Sends `done` for a received item.
    pub fn done(&mut self, item: &Value, status: i32) {
        self.send(&json!({
            "command": "done", "hai_cookie": item["hai_cookie"], "hai_dfid": item["hai_dfid"], "status": status,
        }));
    }

    /// Sends text and returns the exact text of the reply.
    pub fn ask_text(&mut self, text: &str) -> String {
        self.send(text);
        self.recv().unwrap_or_else(|| panic!("the connection was closed after sending {text}"))
    }

    /// Sends `recv` and waits for requests. `limits` is inserted into the JSON object.
    pub fn work(&mut self, limits: &str) -> Value {
        let text = self.ask_text(&format!(r#"{{"command": "recv"{limits}, "max_bytes": 1048576}}"#));
        serde_json::from_str(&text).unwrap()
    }

    /// Sends `done` for a [`crate::standalone::item`], which must be acknowledged.
    pub fn end(&mut self, cookie: u64, oid: u32, status: i32) {
        let text = format!(
            r#"{{"command": "done", "hai_cookie": {cookie}, "hai_dfid": {{"f_seq": 8589935617, "f_oid": {oid}, "f_ver": 0}}, "status": {status}}}"#
        );
        assert_eq!(self.ask_text(&text), r#"{"command": "done"}"#);
    }

    /// Sends `queue` with these items and returns the reply.
    pub fn queue(&mut self, items: &[String]) -> String {
        let items = items.join(", ");
        self.ask_text(&format!(
            r#"{{"command": "queue", "fsname": "testfs0", "hsm_action_items": [{items}]}}"#
        ))
    }

    /// Shuts down the sending side of the connection.
    pub fn half_close(&self) {
        self.stream.shutdown(Shutdown::Write).unwrap();
    }

    /// Waits for the daemon to close the connection. Returns `false` on timeout.
    pub fn is_closed(&mut self) -> bool {
        let deadline = Instant::now() + wait_limit();
        let mut buffer = [0; 4096];
        while Instant::now() < deadline {
            self.stream
                .set_read_timeout(Some(Duration::from_millis(100)))
                .expect("cannot set the read timeout");
            match self.stream.read(&mut buffer) {
                Ok(0) => return true,
                Ok(count) => self.received.extend_from_slice(&buffer[..count]),
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(_) => return true,
            }
        }
        false
    }
}
