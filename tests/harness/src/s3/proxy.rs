//! An HTTP proxy in front of the S3 server. It records requests, and applies faults to selected ones.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

/// The treatment of one request.
#[derive(Debug, Clone)]
pub enum Fault {
    /// Responds with this status and body, without contacting the server.
    Respond(u16, String),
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
}

impl State {
    fn fault_for(&mut self, request_line: &str) -> Option<Fault> {
        self.requests.push(request_line.trim_end().to_owned());
        let matches = |rule: &Rule| rule.pattern.split(' ').all(|word| request_line.contains(word));
        let rule = self.rules.iter_mut().find(|rule| rule.remaining > 0 && matches(rule))?;
        rule.remaining -= 1;
        Some(rule.fault.clone())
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

/// Serves one request. Both connections are closed after it, so that the response needs no parsing.
fn serve(mut client: &TcpStream, server: SocketAddr, state: &Mutex<State>) -> io::Result<()> {
    let (head, mut body) = read_request(client)?;
    let fault = state.lock().unwrap().fault_for(head.lines().next().unwrap_or_default());
    match &fault {
        Some(Fault::Respond(status, text)) => {
            let headers = format!("Connection: close\r\nContent-Length: {}", text.len());
            return client
                .write_all(format!("HTTP/1.1 {status} Injected\r\n{headers}\r\n\r\n{text}").as_bytes());
        }
        Some(Fault::Hang) => return client.read(&mut [0]).map(drop),
        Some(Fault::FlipRequest) => flip_last_bit(&mut body),
        _ => {}
    }
    let mut server = TcpStream::connect(server)?;
    server.set_nodelay(true)?;
    server.write_all(format!("{head}Connection: close\r\n\r\n").as_bytes())?;
    server.write_all(&body)?;
    let mut response = Vec::new();
    server.read_to_end(&mut response)?;
    match fault {
        Some(Fault::LoseResponse) => response.clear(),
        Some(Fault::CutResponse) => response.truncate(response.len() / 2),
        Some(Fault::FlipResponse) => flip_last_bit(&mut response),
        _ => {}
    }
    client.write_all(&response)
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

fn flip_last_bit(bytes: &mut [u8]) {
    if let Some(last) = bytes.last_mut() {
        *last ^= 1;
    }
}
