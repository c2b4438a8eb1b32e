//! A scripted API of an HSM daemon, for unit tests.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};

use clap::Parser;
use coordinatool_cli_common::api::Api;
use serde_json::Value;

use crate::aliases::{Command, Options};

/// A mock on a Unix socket in a temporary directory. It runs until the test program exits.
pub(super) struct MockDaemon {
    pub api: Api,
    _directory: tempfile::TempDir,
}

impl MockDaemon {
    /// `script` gets the path and the body of each request, and returns the envelope's `response`.
    pub(super) fn start(mut script: impl FnMut(&str, Value) -> Value + Send + 'static) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("hsm.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let (path, body) = read_request(&stream);
                let text = envelope(&script(&path, body));
                write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{text}", text.len()).unwrap();
            }
        });
        Self { api: Api::new(&socket), _directory: directory }
    }
}

fn read_request(stream: &UnixStream) -> (String, Value) {
    let mut reader = BufReader::new(stream);
    let head: Vec<String> =
        reader.by_ref().lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or(0)];
    reader.read_exact(&mut body).unwrap();
    (head[0].split(' ').nth(1).unwrap().to_owned(), serde_json::from_slice(&body).unwrap_or_default())
}

/// Wraps `response` in the API's envelope. An array is written with one element per line, as the daemon
/// writes its list of requests.
fn envelope(response: &Value) -> String {
    let response = match response.as_array() {
        Some(list) => format!("[\n{}\n]", list.iter().map(Value::to_string).collect::<Vec<_>>().join(",\n")),
        None => response.to_string(),
    };
    format!("{{\"errors\": [], \"response\": {response}, \"success\": true}}")
}

/// Parses a command line that starts with an HSM verb.
pub(super) fn parse(words: &[&str]) -> Command {
    Options::parse_from(["ctool"].iter().chain(words)).command
}
