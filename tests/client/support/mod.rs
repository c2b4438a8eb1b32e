//! A scripted mock of the mover protocol, and helpers that run the client against it.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use coordinatool_hsm_protocol::wire::decoder::{Decoder, Limits};
use serde_json::{Value, json};

/// The mock's reaction to a message.
pub enum Act {
    Reply(String),
    Silent,
    Close,
}

pub fn reply(value: &Value) -> Act {
    Act::Reply(value.to_string())
}

/// A mock server on a free port. It runs until the test program exits.
pub struct Server {
    pub port: u16,
    messages: Receiver<Value>,
}

impl Server {
    /// Starts a mock that calls `script` with each message and the number of earlier messages on its
    /// connection.
    pub fn start(script: impl Fn(&Value, usize) -> Act + Send + Sync + Clone + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let (sender, messages) = mpsc::channel();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let script = script.clone();
                let sender = sender.clone();
                thread::spawn(move || serve(stream.unwrap(), &script, &sender));
            }
        });
        Self { port, messages }
    }

    /// Starts a mock that looks up each reply in `replies` by command name. It accepts `ehlo` by default and
    /// ignores other unknown commands.
    pub fn answering(replies: Value) -> Self {
        Self::start(move |message, _| {
            let command = message["command"].as_str().unwrap();
            match replies.get(command) {
                Some(answer) => reply(answer),
                None if command == "ehlo" => reply(&json!({"command": "ehlo"})),
                None => Act::Silent,
            }
        })
    }

    /// Starts a mock that accepts everything and reports each `queue` item as enqueued.
    pub fn counting() -> Self {
        Self::start(|message, _| match message["command"].as_str().unwrap() {
            "queue" => reply(&json!({"command": "queue", "enqueued": items(message).len()})),
            command => reply(&json!({"command": command})),
        })
    }

    /// Waits for the next message from any client.
    pub fn next(&self) -> Value {
        self.messages.recv().unwrap()
    }

    /// Returns the messages that have arrived and have not been returned yet.
    pub fn received(&self) -> Vec<Value> {
        self.messages.try_iter().collect()
    }

    /// Returns the items of the `queue` messages in [`Self::received`].
    pub fn items(&self) -> Vec<Value> {
        let queues = self.received().into_iter().filter(|message| message["command"] == "queue");
        queues.flat_map(|message| items(&message).clone()).collect()
    }
}

pub fn items(message: &Value) -> &Vec<Value> {
    message["hsm_action_items"].as_array().unwrap()
}

fn serve(mut stream: TcpStream, script: &impl Fn(&Value, usize) -> Act, sender: &Sender<Value>) {
    let mut decoder = Decoder::new(Limits::default());
    let mut buffer = vec![0; 1 << 16];
    let mut count = 0;
    loop {
        while let Some(object) = decoder.next_object().unwrap() {
            let message: Value = serde_json::from_slice(object).unwrap();
            let act = script(&message, count);
            count += 1;
            // The test may be over.
            let _ = sender.send(message);
            match act {
                Act::Reply(reply) => drop(stream.write_all(reply.as_bytes())),
                Act::Silent => {}
                Act::Close => return drop(stream.shutdown(Shutdown::Both)),
            }
        }
        match stream.read(&mut buffer) {
            Ok(length) if length > 0 => {
                // A single byte between two messages blocks the C server.
                assert!(
                    !buffer[..length].contains(&b'\n'),
                    "the client must not send a separator between messages"
                );
                decoder.push(&buffer[..length]);
            }
            _ => return,
        }
    }
}

/// The exit code and output of the client.
#[derive(Debug, PartialEq, Eq)]
pub struct Run {
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

/// Returns a command for the client with an empty configuration and environment.
pub fn client(port: u16, args: &[&str]) -> Command {
    let mut command = Command::new(harness::program("coordinatool-client"));
    command.env_clear().args(["-c", "/dev/null", "-H", "127.0.0.1", "-p"]).arg(port.to_string()).args(args);
    command
}

pub fn spawn(port: u16, args: &[&str]) -> Child {
    let mut command = client(port, args);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command.spawn().unwrap()
}

/// Waits until a client exits and collects its output.
pub fn finish(child: Child) -> Run {
    let output = child.wait_with_output().unwrap();
    Run {
        code: output.status.code(),
        stdout: String::from_utf8(output.stdout).unwrap(),
        stderr: String::from_utf8(output.stderr).unwrap(),
    }
}

/// Runs the client with standard output to a pipe.
pub fn run(port: u16, args: &[&str], input: &[u8]) -> Run {
    let mut child = spawn(port, args);
    // A client that has failed no longer reads.
    let _ = child.stdin.take().unwrap().write_all(input);
    finish(child)
}

/// Runs the client with standard output to a terminal, standard error elsewhere.
pub fn run_on_terminal(port: u16, args: &[&str], input: &str) -> Run {
    let command = client(port, args);
    let words: Vec<&str> = std::iter::once(command.get_program())
        .chain(command.get_args())
        .map(|word| word.to_str().unwrap())
        .collect();
    let line = format!("printf '%s' '{input}' | env -i '{}' 2>/dev/null", words.join("' '"));
    let output = Command::new("script")
        .args(["--quiet", "--return", "--command", &line, "/dev/null"])
        .stdin(Stdio::null())
        .output()
        .expect("`script` of util-linux");
    Run {
        code: output.status.code(),
        // The terminal converts each newline to CRLF.
        stdout: String::from_utf8(output.stdout).unwrap().replace("\r\n", "\n"),
        stderr: String::new(),
    }
}
