//! A minimal HTTP/1.1 client for Unix sockets.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde_json::Value;

/// An HTTP response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Answer {
    /// The status code.
    pub code: u16,
    pub body: String,
}

impl Answer {
    /// Parses the body as JSON.
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }

    /// Parses the `response` field of the API's envelope.
    pub fn response<T: DeserializeOwned>(&self) -> T {
        let response = self.json()["response"].take();
        serde_json::from_value(response).unwrap_or_else(|error| panic!("{error}: {}", self.body))
    }

    /// Returns the errors in the API's envelope, one per line.
    pub fn errors(&self) -> String {
        let json = self.json();
        let errors = json["errors"].as_array().into_iter().flatten();
        errors.filter_map(Value::as_str).collect::<Vec<_>>().join("\n")
    }
}

/// Sends a request and reads the whole response.
///
/// # Errors
/// If the connection fails or the response is truncated.
pub fn ask(socket: &Path, method: &str, path: &str, body: &str) -> io::Result<Answer> {
    let stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(Duration::from_secs(90)))?;
    ask_on(stream, method, path, body)
}

/// Like [`ask`], over any stream.
///
/// # Errors
/// If the response is truncated.
pub fn ask_on(mut stream: impl Read + Write, method: &str, path: &str, body: &str) -> io::Result<Answer> {
    let kind = if body.is_empty() { "" } else { "content-type: application/json\r\n" };
    let length = body.len();
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: test\r\nconnection: close\r\n{kind}content-length: {length}\r\n\r\n{body}"
    )?;
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes)?;
    let text = String::from_utf8_lossy(&bytes);
    let wrong = || io::Error::new(io::ErrorKind::InvalidData, format!("invalid HTTP response: {text:?}"));
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(wrong)?;
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).ok_or_else(wrong)?;
    let content_length = head.lines().find_map(|line| {
        let (name, value) = line.split_once(':')?;
        if name.eq_ignore_ascii_case("content-length") { value.trim().parse::<usize>().ok() } else { None }
    });
    if content_length.is_some_and(|content_length| content_length != body.len()) {
        return Err(wrong());
    }
    let head = head.to_ascii_lowercase();
    let body = if head.contains("transfer-encoding: chunked") {
        unchunk(body).ok_or_else(wrong)?
    } else {
        body.to_owned()
    };
    Ok(Answer { code, body })
}

/// Decodes a chunked body. Returns `None` if it is truncated.
fn unchunk(mut rest: &str) -> Option<String> {
    let mut body = String::new();
    loop {
        let (size, behind) = rest.split_once("\r\n")?;
        let size = usize::from_str_radix(size, 16).ok()?;
        if size == 0 {
            return Some(body);
        }
        body.push_str(behind.get(..size)?);
        rest = behind.get(size..)?.strip_prefix("\r\n")?;
    }
}
