//! A scripted mock of the HTTP API on a Unix socket, and helpers that run the programs against it.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};
use tempfile::TempDir;

/// A request that the mock received.
#[derive(Debug, Clone, PartialEq)]
pub struct Request {
    pub method: String,
    pub path: String,
    pub body: Value,
}

/// The mock's reaction to a request.
pub enum Response {
    /// Respond with this HTTP status and body.
    Answer(u16, String),
    /// Keep the connection open without responding.
    Nothing,
    /// Close the connection without responding.
    Break,
}

/// Returns a successful response with its envelope.
pub fn good(response: Value) -> Response {
    Response::Answer(200, json!({"errors": [], "response": response, "success": true}).to_string())
}

/// Returns an error response with its envelope.
pub fn refused(code: u16, errors: &[&str]) -> Response {
    Response::Answer(code, json!({"errors": errors, "response": null, "success": false}).to_string())
}

/// Returns the response for an accepted command.
pub fn accepted(id: u64, consequences: &[&str]) -> Response {
    good(json!({"command": id, "consequences": consequences}))
}

/// Returns the response for a query of a command's progress.
pub fn command(id: u64, progress: Value) -> Response {
    good(json!({"id": id, "what": "x", "by": "root", "reason": null, "at": 0, "progress": progress}))
}

pub fn running(doing: &str) -> Value {
    json!({"state": "running", "doing": doing})
}

pub fn done(result: &str) -> Value {
    json!({"state": "done", "result": result})
}

/// A mock server. It runs until the test program exits.
pub struct Manager {
    pub directory: TempDir,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Manager {
    /// Starts a mock that calls `script` with each request and the number of earlier requests.
    pub fn start(script: impl Fn(&Request, usize) -> Response + Send + Sync + 'static) -> Self {
        let directory = TempDir::new().unwrap();
        let listener = UnixListener::bind(directory.path().join("ha.sock")).unwrap();
        let requests: Arc<Mutex<Vec<Request>>> = Arc::default();
        let known = requests.clone();
        let script = Arc::new(script);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let known = known.clone();
                let script = script.clone();
                thread::spawn(move || serve(stream.unwrap(), &known, &*script));
            }
        });
        Self { directory, requests }
    }

    pub fn socket(&self) -> PathBuf {
        self.directory.path().join("ha.sock")
    }

    /// Returns all requests so far.
    pub fn requests(&self) -> Vec<Request> {
        self.requests.lock().unwrap().clone()
    }

    /// Returns the requests other than `GET`.
    pub fn posts(&self) -> Vec<Request> {
        self.requests().into_iter().filter(|request| request.method != "GET").collect()
    }

    pub fn ha(&self, arguments: &[&str]) -> RunResult {
        run(self.ha_command(arguments))
    }

    pub fn ha_command(&self, arguments: &[&str]) -> Command {
        let mut command = program("coordinatool-client");
        command.arg("ha").args(arguments).env("COORDINATOOL_HA_SOCKET", self.socket());
        command
    }

    pub fn halo(&self, arguments: &[&str]) -> RunResult {
        let mut command = program("halo");
        command.args(arguments).env("HALO_SOCKET", self.socket());
        run(command)
    }
}

fn serve(
    stream: UnixStream,
    known: &Mutex<Vec<Request>>,
    script: &(dyn Fn(&Request, usize) -> Response + Send + Sync),
) {
    let mut reader = BufReader::new(stream.try_clone().unwrap());
    let mut first = String::new();
    if reader.read_line(&mut first).unwrap_or(0) == 0 {
        return;
    }
    let mut length = 0;
    loop {
        let mut line = String::new();
        reader.read_line(&mut line).unwrap();
        if line.trim().is_empty() {
            break;
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    reader.read_exact(&mut body).unwrap();
    let mut words = first.split(' ');
    let request = Request {
        method: words.next().unwrap().to_owned(),
        path: words.next().unwrap().to_owned(),
        body: serde_json::from_slice(&body).unwrap_or(Value::Null),
    };
    let before = {
        let mut known = known.lock().unwrap();
        known.push(request.clone());
        known.len() - 1
    };
    let mut stream = stream;
    match script(&request, before) {
        Response::Answer(code, body) => {
            let head =
                format!("HTTP/1.1 {code} X\r\ncontent-length: {}\r\nconnection: close\r\n\r\n", body.len());
            // The client may have disconnected.
            let _ = stream.write_all((head + &body).as_bytes());
        }
        Response::Nothing => {
            // Block until the client disconnects.
            let _ = reader.read(&mut [0]);
        }
        Response::Break => {}
    }
}

/// The exit code and output of a program.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunResult {
    pub code: Option<i32>,
    pub out: String,
    pub err: String,
}

impl From<Output> for RunResult {
    fn from(output: Output) -> Self {
        Self {
            code: output.status.code(),
            out: String::from_utf8(output.stdout).unwrap(),
            err: String::from_utf8(output.stderr).unwrap(),
        }
    }
}

/// Returns a command for one of the built programs or a system program, without the environment variables
/// that configure it.
pub fn program(name: &str) -> Command {
    let mut command = Command::new(match name {
        "halo" | "coordinatool-client" | "ctool" => harness::program(name),
        other => other.into(),
    });
    for variable in
        ["COORDINATOOL_HA_SOCKET", "HALO_SOCKET", "HALO_CONFIG", "OCF_ROOT", "COORDINATOOL_FENCE_PATH"]
    {
        command.env_remove(variable);
    }
    command.env("TZ", "UTC").stdin(Stdio::null());
    command
}

pub fn run(mut command: Command) -> RunResult {
    command.output().unwrap().into()
}

/// Starts a program whose output is read later.
pub fn start(mut command: Command) -> Child {
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Writes an executable shell script.
pub fn script(directory: &Path, name: &str, text: &str) -> PathBuf {
    let path = directory.join(name);
    harness::write_program(&path, &format!("#!/bin/sh\n{text}"));
    path
}

/// Opens a pseudo-terminal. Returns the controlling side and the side for the program.
pub fn terminal() -> (std::fs::File, std::fs::File) {
    use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
    let ours = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    grantpt(&ours).unwrap();
    unlockpt(&ours).unwrap();
    let name = ptsname(&ours, Vec::new()).unwrap();
    let theirs = std::fs::OpenOptions::new().read(true).write(true).open(name.to_str().unwrap()).unwrap();
    (ours.into(), theirs)
}

/// Runs a program whose standard input is a terminal, at which `line` is typed.
pub fn run_at_terminal(mut command: Command, line: &str) -> RunResult {
    let (mut ours, theirs) = terminal();
    ours.write_all(format!("{line}\n").as_bytes()).unwrap();
    command.stdin(theirs);
    run(command)
}

/// Returns a program's standard output and standard error on a terminal of width `columns`.
pub fn shown_at_terminal(mut command: Command, columns: u16) -> String {
    let (mut ours, theirs) = terminal();
    let size = rustix::termios::Winsize { ws_row: 50, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    rustix::termios::tcsetwinsize(&theirs, size).unwrap();
    command.stdout(theirs.try_clone().unwrap()).stderr(theirs);
    let mut child = command.spawn().unwrap();
    // The `Command` keeps the terminal open until it is dropped.
    drop(command);
    let mut shown = Vec::new();
    // The read ends with EIO when the program has closed the terminal.
    let _ = ours.read_to_end(&mut shown);
    child.wait().unwrap();
    String::from_utf8(shown).unwrap().replace("\r\n", "\n")
}
