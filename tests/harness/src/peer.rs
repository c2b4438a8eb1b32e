//! A peer of the daemon that speaks the mover protocol byte by byte: well behaved, hostile, or like a C mover.

use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::wait::patience;

/// One TCP connection to the daemon.
#[derive(Debug)]
pub struct Peer {
    /// For tests that do odd things with it.
    pub stream: TcpStream,
    received: Vec<u8>,
}

impl Peer {
    /// Connects; the daemon must be listening.
    pub fn connect(address: SocketAddr) -> std::io::Result<Self> {
        TcpStream::connect_timeout(&address, patience()).map(Self::on)
    }

    /// On a connection that stands.
    pub fn on(stream: TcpStream) -> Self {
        stream.set_read_timeout(Some(patience())).expect("a positive timeout can be set");
        stream.set_nodelay(true).expect("it is TCP");
        Self { stream, received: Vec::new() }
    }

    /// Sends bytes as they are.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> std::io::Result<()> {
        self.stream.write_all(bytes)
    }

    /// Sends one object, or a text.
    pub fn send(&mut self, object: &(impl ToString + ?Sized)) {
        self.send_bytes(object.to_string().as_bytes()).expect("the daemon reads what its peers send");
    }

    /// The next object, or `None` when there is none within `patience` or the connection was closed.
    pub fn receive_within(&mut self, patience: Duration) -> Option<Value> {
        serde_json::from_str(&self.next_text(patience).ok()?).ok()
    }

    /// The next object as its bytes stand; `None` at the end of the connection.
    pub fn recv(&mut self) -> Option<String> {
        match self.next_text(patience()) {
            Ok(text) => Some(text),
            Err(ErrorKind::UnexpectedEof) => {
                assert!(self.received.is_empty(), "the connection ends within a reply");
                None
            }
            Err(ErrorKind::ConnectionReset) => None,
            Err(error) => panic!("no reply: {error}"),
        }
    }

    fn next_text(&mut self, patience: Duration) -> Result<String, ErrorKind> {
        let deadline = Instant::now() + patience;
        let mut complete = true;
        loop {
            if complete && let Some(value) = self.take_received() {
                return Ok(value);
            }
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_millis(1));
            self.stream.set_read_timeout(Some(left)).expect("a positive timeout can be set");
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
            // Long answers come in many parts: not all of it is read anew with each of them.
            complete = self.received.ends_with(b"}");
        }
    }

    /// The first object of what was received, if it is complete.
    fn take_received(&mut self) -> Option<String> {
        let mut values = serde_json::Deserializer::from_slice(&self.received).into_iter::<&RawValue>();
        let value = values.next()?.ok()?.get().to_owned();
        let used = values.byte_offset();
        self.received.drain(..used);
        Some(value)
    }

    /// The next object.
    ///
    /// # Panics
    /// When there is none in time.
    pub fn receive(&mut self) -> Value {
        match self.receive_within(patience()) {
            Some(value) => value,
            None => {
                panic!("no answer from the daemon; what came: {:?}", String::from_utf8_lossy(&self.received))
            }
        }
    }

    /// Sends an object and gives the answer.
    pub fn ask(&mut self, object: &Value) -> Value {
        self.send(object);
        self.receive()
    }

    /// `ehlo` of a mover with an id, of all archive ids, that holds nothing.
    pub fn ehlo(&mut self, id: &str) {
        let answer = self.ask(&json!({"command": "ehlo", "fsname": "testfs0", "id": id, "archive_ids": []}));
        assert_eq!(answer, json!({"command": "ehlo"}), "the daemon takes the mover {id}");
    }

    /// `recv` with room for `max` requests of each kind at the same time; the answer comes later.
    pub fn ask_for_work(&mut self, max: i64) {
        self.send(&json!({
            "command": "recv", "max_archive": max, "max_restore": max, "max_remove": max, "max_bytes": 1 << 20,
        }));
    }

    /// Sends `done` for an item as it was received.
    pub fn done(&mut self, item: &Value, status: i32) {
        self.send(&json!({
            "command": "done", "hai_cookie": item["hai_cookie"], "hai_dfid": item["hai_dfid"], "status": status,
        }));
    }

    /// Sends a text and gives the answer as its bytes stand.
    pub fn ask_text(&mut self, text: &str) -> String {
        self.send(text);
        self.recv().unwrap_or_else(|| panic!("closed after {text}"))
    }

    /// Asks for work and waits for it.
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

    /// Hands in requests, and gives the answer.
    pub fn queue(&mut self, items: &[String]) -> String {
        let items = items.join(", ");
        self.ask_text(&format!(
            r#"{{"command": "queue", "fsname": "testfs0", "hsm_action_items": [{items}]}}"#
        ))
    }

    /// Sends no more.
    pub fn half_close(&self) {
        self.stream.shutdown(Shutdown::Write).unwrap();
    }

    /// Whether the daemon closed the connection, waiting for it.
    pub fn is_closed(&mut self) -> bool {
        let deadline = Instant::now() + patience();
        let mut buffer = [0; 4096];
        while Instant::now() < deadline {
            self.stream
                .set_read_timeout(Some(Duration::from_millis(100)))
                .expect("a positive timeout can be set");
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
