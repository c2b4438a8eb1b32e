//! An HTTP proxy in front of the S3 server. It records requests, and applies faults to selected ones.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use super::cold::{ColdClass, ColdStorage, Treatment};

/// The treatment of one request.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Responds with this status and body, without contacting the server.
    Respond(u16, String),
    /// Responds with the status 200 and this ETag, without contacting the server.
    Acknowledge(String),
    /// Sends no response until the client closes the connection.
    Hang,
    /// Changes a bit of the request body.
    FlipRequest,
    /// Lets the server execute the request, and closes the connection without a response.
    LoseResponse,
    /// Closes the connection in the middle of the response.
    CutResponse,
    /// Changes the last bit of the response.
    FlipResponse,
}

impl Fault {
    /// Returns an error response of S3.
    pub fn error(status: u16, code: &str) -> Self {
        Self::Respond(status, format!("<Error><Code>{code}</Code><Message>injected</Message></Error>"))
    }
}

#[derive(Debug)]
struct Rule {
    pattern: String,
    remaining: usize,
    fault: Fault,
}

#[derive(Debug, Default)]
struct State {
    rules: Vec<Rule>,
    requests: Vec<String>,
    cold: ColdStorage,
}

impl State {
    fn fault_for(&mut self, request_line: &str) -> Option<Fault> {
        self.requests.push(request_line.trim_end().to_owned());
        let matches = |rule: &Rule| rule.pattern.split(' ').all(|word| request_line.contains(word));
        let rule = self.rules.iter_mut().find(|rule| rule.remaining > 0 && matches(rule))?;
        rule.remaining -= 1;
        Some(rule.fault.clone())
    }

    /// Returns the fault for a request, and the header lines to add to the server's response. An injected
    /// fault takes the place of the cold storage.
    fn treat(&mut self, request_line: &str, body: &[u8]) -> (Option<Fault>, String) {
        if let Some(fault) = self.fault_for(request_line) {
            return (Some(fault), String::new());
        }
        match self.cold.treat(request_line, body) {
            Treatment::Forward(header_lines) => (None, header_lines),
            Treatment::Respond(fault) => (Some(fault), String::new()),
        }
    }
}

/// A running proxy. It stops listening on drop.
#[derive(Debug)]
pub struct Proxy {
    listener: Arc<TcpListener>,
    state: Arc<Mutex<State>>,
}

impl Proxy {
    pub fn start(server: SocketAddr) -> Self {
        let listener = Arc::new(TcpListener::bind((server.ip(), 0)).expect("cannot listen"));
        let state = Arc::default();
        let proxy = Self { listener: Arc::clone(&listener), state: Arc::clone(&state) };
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept() {
                let state = Arc::clone(&state);
                thread::spawn(move || serve(&client, server, &state));
            }
        });
        proxy
    }

    pub fn address(&self) -> SocketAddr {
        self.listener.local_addr().expect("the listener has an address")
    }

    /// Applies `fault` to the next `count` requests whose first line contains all words of `pattern`.
    pub fn inject(&self, pattern: &str, count: usize, fault: Fault) {
        self.state.lock().unwrap().rules.push(Rule { pattern: pattern.to_owned(), remaining: count, fault });
    }

    /// Returns whether all injected faults have been applied.
    pub fn all_applied(&self) -> bool {
        self.state.lock().unwrap().rules.iter().all(|rule| rule.remaining == 0)
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.state.lock().unwrap().rules.clear();
    }

    /// Removes the faults that were injected for `usize::MAX` requests.
    pub fn end_lasting_faults(&self) {
        self.state.lock().unwrap().rules.retain(|rule| rule.remaining < usize::MAX / 2);
    }

    /// Moves all copies to cold storage, as a lifecycle rule does. Recalled ones become cold again.
    pub fn make_copies_cold(&self, class: ColdClass) {
        let cold = &mut self.state.lock().unwrap().cold;
        cold.class = Some(class);
        cold.expire_recalls();
    }

    /// Makes the objects readable whose recall is running.
    pub fn finish_recalls(&self) {
        self.state.lock().unwrap().cold.finish_recalls();
    }

    /// Returns the tier of each recall that has started.
    pub fn recalls(&self) -> Vec<String> {
        self.state.lock().unwrap().cold.paid_tiers.clone()
    }

    /// Returns the first line of each request since the previous call.
    pub fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut self.state.lock().unwrap().requests)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        // This makes `accept` fail.
        let _ = rustix::net::shutdown(&self.listener, rustix::net::Shutdown::Both);
    }
}

/// Serves one request. Both connections are closed after it.
fn serve(mut client: &TcpStream, server: SocketAddr, state: &Mutex<State>) -> io::Result<()> {
    let (head, mut body) = read_request(client)?;
    let (fault, header_lines) = state.lock().unwrap().treat(head.lines().next().unwrap_or_default(), &body);
    match &fault {
        Some(Fault::Respond(status, text)) => {
            let headers = format!("Connection: close\r\nContent-Length: {}", text.len());
            return client
                .write_all(format!("HTTP/1.1 {status} Injected\r\n{headers}\r\n\r\n{text}").as_bytes());
        }
        Some(Fault::Acknowledge(etag)) => {
            let headers = format!("Connection: close\r\nContent-Length: 0\r\nETag: \"{etag}\"");
            return client.write_all(format!("HTTP/1.1 200 Injected\r\n{headers}\r\n\r\n").as_bytes());
        }
        Some(Fault::Hang) => return client.read(&mut [0]).map(drop),
        Some(Fault::FlipRequest) => flip_last_bit(&mut body),
        _ => {}
    }
    let mut server = TcpStream::connect(server)?;
    server.set_nodelay(true)?;
    if head.starts_with("CONNECT ") {
        return tunnel(client, &server);
    }
    server.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;
    server.write_all(&body)?;
    let mut response = read_response(&server, head.starts_with("HEAD "))?;
    if let Some(status_line_end) = response.iter().position(|&byte| byte == b'\n') {
        response.splice(status_line_end + 1..status_line_end + 1, header_lines.bytes());
    }
    match fault {
        Some(Fault::LoseResponse) => response.clear(),
        Some(Fault::CutResponse) => response.truncate(response.len() / 2),
        Some(Fault::FlipResponse) => flip_last_bit(&mut response),
        _ => {}
    }
    client.write_all(&response)
}

/// Connects the client with the server, whichever host it has asked for.
fn tunnel(mut client: &TcpStream, server: &TcpStream) -> io::Result<()> {
    let forward = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = io::copy(&mut from, &mut to);
        to.shutdown(Shutdown::Write)
    };
    client.write_all(b"HTTP/1.1 200 Connected\r\n\r\n")?;
    thread::scope(|scope| {
        scope.spawn(|| forward(client, server));
        forward(server, client)
    })
}

/// Returns the request's header lines without the final empty one, and its body.
fn read_request(client: &TcpStream) -> io::Result<(String, Vec<u8>)> {
    let mut reader = BufReader::new(client);
    let mut head = String::new();
    let mut body = Vec::new();
    loop {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line == "\r\n" {
            reader.read_exact(&mut body)?;
            return Ok((head, body));
        }
        if let Some(length) = line.to_lowercase().strip_prefix("content-length:") {
            body = vec![0; length.trim().parse().map_err(io::Error::other)?];
        }
        head += &line;
    }
}

/// Relies on the length if there is one, because SeaweedFS does not always close the connection when asked to.
fn read_response(server: &TcpStream, is_head: bool) -> io::Result<Vec<u8>> {
    let mut reader = BufReader::new(server);
    let mut response = Vec::new();
    let mut length = u64::MAX;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line)?;
        response.extend(line.bytes());
        if line.trim().is_empty() {
            break;
        }
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().map_err(io::Error::other)?;
        }
    }

    if !is_head && !response.starts_with(b"HTTP/1.1 204") {
        reader.take(length).read_to_end(&mut response)?;
    }
    Ok(response)
}

fn flip_last_bit(bytes: &mut [u8]) {
    if let Some(last) = bytes.last_mut() {
        *last ^= 1;
    }
}
