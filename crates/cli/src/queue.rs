//! `-Q`: submits requests from standard input in messages of bounded size, and merges the replies into one.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufRead, IsTerminal, Read, Write};
use std::time::{Duration, Instant};

use coordinatool_base::json::ObjectWriter;
use coordinatool_hsm_protocol::action::{Action, ActionItem};
use coordinatool_hsm_protocol::message::Ehlo;
use coordinatool_hsm_protocol::wire::client::{Failure, QueueWriter, ServerMessage, parse_reply};
use coordinatool_lustre::active_requests::{Data, Line, Lines, LogStatus, Record, State};

use super::connection::{Connection, ConnectionError, Target, connect_to_any};

/// The maximum number of requests in one message.
pub const ITEMS: usize = 1000;
/// A message is sent as soon as it reaches this size.
const MESSAGE_BYTES: usize = 1 << 20;
/// The maximum number of messages that await a reply.
const MAX_PENDING_MESSAGES: usize = 4;
/// Size limit of an input line. Lustre's lines have a few hundred bytes.
const MAX_LINE_BYTES: usize = 16 << 10;
/// Invalid lines beyond this number are only counted.
const MAX_LOGGED_LINES: u64 = 100;
/// The error with which a server, including the C server, rejects requests for another file system.
const BAD_FSNAME: &str = "Bad fsname";
/// The refresh interval of the progress line.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// The JSON member that marks a request whose data may be truncated. The Rust daemon never hashes such data,
/// and never replaces longer data with it. The C server stores the member and echoes it.
pub const TRUNCATED: &str = "\"hai_data_truncated\":true";

/// The counts for one run of `-Q`.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Summary {
    /// Requests in messages that were sent.
    pub sent: u64,
    /// Requests in messages that the server acknowledged.
    pub answered: u64,
    /// Requests that the server queued.
    pub enqueued: u64,
    /// Requests that the server already had.
    pub skipped: u64,
    /// The first failure that the server reported.
    pub failure: Option<Failure>,
    /// Lines that could not be parsed.
    pub bad_lines: u64,
    /// Requests that a user has cancelled.
    pub canceled: u64,
    /// Records with `action=CANCEL`.
    pub cancels: u64,
    /// Records of completed requests.
    pub ended: u64,
    /// Requests that the MDT has not dispatched to a copytool yet.
    pub waiting: u64,
    /// Requests for file systems that the server does not serve.
    pub elsewhere: u64,
}

/// The reason why part of the input was not submitted.
#[derive(Debug, thiserror::Error)]
pub enum QueueError {
    /// The server was unreachable or closed the connection.
    #[error(transparent)]
    Connection(#[from] ConnectionError),
    /// The input could not be read.
    #[error("cannot read standard input: {0}")]
    Input(io::Error),
    /// The server sent a reply of another kind.
    #[error("unexpected reply to `queue`: {0}")]
    Answer(String),
    /// The server stopped accepting requests.
    #[error("the server stopped accepting requests: {0}")]
    Stopped(Failure),
}

impl Summary {
    /// Returns the merged replies, formatted as one reply from a server.
    pub fn reply(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let count = |number: u64| i64::try_from(number).unwrap_or(i64::MAX);
        let mut object = ObjectWriter::new(&mut out, true);
        object.string("command", b"queue");
        if let Some(failure) = &self.failure {
            object.int("status", failure.status).string_or_nothing("error", failure.error.as_bytes());
        }
        object
            .int_or_nothing("enqueued", count(self.enqueued))
            .int_or_nothing("skipped", count(self.skipped))
            .end();
        out
    }

    /// Returns the request to queue for `record`, or counts the record as skipped.
    fn item_or_count_skipped(&mut self, record: Record) -> Option<ActionItem> {
        let Record { mut item, data, state } = record;
        match state {
            _ if item.action == Action::Cancel => self.cancels += 1,
            State::Active { canceled: true, .. } => self.canceled += 1,
            State::Logged(LogStatus::Failed | LogStatus::Canceled | LogStatus::Succeed) => self.ended += 1,
            // The MDT will send this request itself, with its complete data.
            State::Logged(LogStatus::Waiting) => self.waiting += 1,
            State::Active { canceled: false, .. } | State::Logged(LogStatus::Started) => {
                if data != Data::Whole {
                    item.extra = TRUNCATED.into();
                }
                return Some(item);
            }
        }
        None
    }

    /// Returns one message for each kind of input that was not queued.
    pub fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        let mut note = |count: u64, what: &str, why: &str| {
            if count > 0 {
                let plural = if count == 1 { "" } else { "s" };
                notes.push(format!("{count} {what}{plural} not queued{why}"));
            }
        };
        note(self.canceled, "cancelled request", "");
        note(self.cancels, "cancel record", "");
        note(self.ended, "completed request", "");
        note(self.waiting, "waiting request", ": the MDT will send waiting requests itself");
        note(self.elsewhere, "request", ": the server does not serve that file system");
        note(self.bad_lines, "invalid line", "");
        notes
    }
}

/// The result of reading one line of input.
enum Input {
    Line,
    /// The line is longer than [`MAX_LINE_BYTES`], and the excess was discarded.
    TooLong,
    End,
}

/// Reads a line, keeping at most [`MAX_LINE_BYTES`] bytes of it.
fn read_line(input: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<Input> {
    line.clear();
    if input.by_ref().take(MAX_LINE_BYTES as u64).read_until(b'\n', line)? == 0 {
        return Ok(Input::End);
    }
    let is_whole = line.len() < MAX_LINE_BYTES || line.ends_with(b"\n") || input.skip_until(b'\n')? == 0;
    Ok(if is_whole { Input::Line } else { Input::TooLong })
}

/// A message that awaits its reply.
#[derive(Debug)]
struct PendingMessage {
    items: u64,
    /// The file system that the input names for these requests.
    listed_fsname: Option<Box<str>>,
}

/// A message that is being built. All its requests belong to one file system.
struct Message {
    writer: QueueWriter,
    listed_fsname: Option<Box<str>>,
}

/// The message that is being built, if there is one, and its bytes so far.
#[derive(Default)]
struct Outgoing {
    message: Option<Message>,
    bytes: Vec<u8>,
}

/// Submits requests to the server.
#[derive(Debug)]
pub struct Queuer<'a> {
    targets: &'a [Target],
    ehlo: &'a Ehlo,
    fsname: Option<&'a str>,
    connection: Option<Connection>,
    pending: VecDeque<PendingMessage>,
    /// The file systems in the input that the server does not serve.
    unserved_file_systems: BTreeSet<Box<str>>,
    /// When the progress line was last written. `None` if standard error is not a terminal.
    progress: Option<Instant>,
    progress_shown: bool,
    pub summary: Summary,
}

impl<'a> Queuer<'a> {
    /// Creates a queuer. It connects only when it has a request to send.
    pub fn new(target: &'a Target, ehlo: &'a Ehlo, fsname: Option<&'a str>) -> Self {
        Self::for_any(std::slice::from_ref(target), ehlo, fsname)
    }

    /// Like [`Self::new`], for the first of several servers that accepts the connection.
    pub(crate) fn for_any(targets: &'a [Target], ehlo: &'a Ehlo, fsname: Option<&'a str>) -> Self {
        let progress = io::stderr().is_terminal().then(Instant::now);
        Self {
            targets,
            ehlo,
            fsname,
            connection: None,
            pending: VecDeque::new(),
            unserved_file_systems: BTreeSet::new(),
            progress,
            progress_shown: false,
            summary: Summary::default(),
        }
    }

    /// Submits all requests in `input`. Invalid lines are logged and skipped.
    ///
    /// # Errors
    /// Fails if the connection breaks, the server stops accepting requests, or the input cannot be read.
    /// [`Queuer::summary`] then has the counts so far.
    pub fn run(&mut self, input: &mut impl BufRead) -> Result<(), QueueError> {
        let result = self.run_through(input);
        if self.progress_shown {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
        result
    }

    fn run_through(&mut self, input: &mut impl BufRead) -> Result<(), QueueError> {
        let mut result = self.send_all(input);
        // Collect the pending replies even after a failure, so that the counts are complete.
        while !self.pending.is_empty() {
            match self.receive_reply() {
                Ok(()) => {}
                Err(error @ QueueError::Stopped(_)) => result = result.and(Err(error)),
                Err(error) => return result.and(Err(error)),
            }
        }
        result
    }

    fn send_all(&mut self, input: &mut impl BufRead) -> Result<(), QueueError> {
        let mut line = Vec::new();
        let mut parser = Lines::default();
        let mut outgoing = Outgoing::default();
        for number in 1.. {
            match read_line(input, &mut line) {
                Ok(Input::End) => break,
                Ok(Input::TooLong) => self.bad_line(number, &format!("longer than {MAX_LINE_BYTES} bytes")),
                Ok(Input::Line) => match parser.read(&line) {
                    Ok((Line::Empty, _)) => {}
                    Ok((Line::Record(record), listed_fsname)) => {
                        self.add_record(*record, listed_fsname, &mut outgoing)?
                    }
                    Err(error) => self.bad_line(number, &error.to_string()),
                },
                // The requests that were read before the error are still submitted.
                Err(error) => return self.send_message(&mut outgoing).and(Err(QueueError::Input(error))),
            }
        }
        self.send_message(&mut outgoing)
    }

    /// Adds a record to the next message, or counts the record as skipped. `listed_fsname` is the file system
    /// that the input names for the record. The message is sent when it is full, and before a record of
    /// another file system is added. Sending may open the connection and wait for replies.
    fn add_record(
        &mut self,
        record: Record,
        listed_fsname: Option<&str>,
        outgoing: &mut Outgoing,
    ) -> Result<(), QueueError> {
        let Some(item) = self.summary.item_or_count_skipped(record) else { return Ok(()) };
        if listed_fsname.is_some_and(|name| self.is_other_file_system(name)) {
            self.summary.elsewhere += 1;
            return Ok(());
        }

        // A message names one file system.
        if outgoing.message.as_ref().is_some_and(|message| message.listed_fsname.as_deref() != listed_fsname)
        {
            self.send_message(outgoing)?;
        }
        let Message { writer, .. } = outgoing.message.get_or_insert_with(|| Message {
            // `--fsname` takes precedence over the name in the input.
            writer: QueueWriter::begin(self.fsname.or(listed_fsname), &mut outgoing.bytes),
            listed_fsname: listed_fsname.map(Into::into),
        });
        writer.item(&item, &mut outgoing.bytes);

        if writer.len() >= ITEMS || outgoing.bytes.len() >= MESSAGE_BYTES {
            self.send_message(outgoing)?;
        }
        Ok(())
    }

    /// Returns true if `listed_fsname` differs from `--fsname` or, without that option, if the server has
    /// rejected that file system. Its requests must not be submitted, because they would apply to unrelated
    /// files that have the same FIDs.
    fn is_other_file_system(&self, listed_fsname: &str) -> bool {
        self.fsname.map_or_else(
            || self.unserved_file_systems.contains(listed_fsname),
            |wanted| wanted != listed_fsname,
        )
    }

    fn bad_line(&mut self, number: u64, error: &str) {
        self.summary.bad_lines += 1;
        if self.summary.bad_lines <= MAX_LOGGED_LINES {
            let last = if self.summary.bad_lines == MAX_LOGGED_LINES {
                " (further invalid lines are only counted)"
            } else {
                ""
            };
            tracing::error!("line {number}: {error}{last}");
        }
    }

    /// Sends a message. Waits for replies first if too many are pending.
    fn send_message(&mut self, outgoing: &mut Outgoing) -> Result<(), QueueError> {
        let Outgoing { message, bytes } = outgoing;
        let Some(Message { writer, listed_fsname }) = message.take() else { return Ok(()) };
        let items = u64::try_from(writer.len()).unwrap_or(u64::MAX);
        writer.end(bytes);

        while self.pending.len() >= MAX_PENDING_MESSAGES {
            self.receive_reply()?;
        }
        let connection = match &mut self.connection {
            Some(connection) => connection,
            none => none.insert(connect_to_any(self.targets, self.ehlo)?),
        };

        // After a failure, the server may still have received the message, so it counts as sent.
        let sent = connection.send(bytes);
        bytes.clear();
        self.summary.sent += items;
        self.pending.push_back(PendingMessage { items, listed_fsname });
        sent?;
        self.show_progress();
        Ok(())
    }

    /// Waits for the reply to the oldest pending message, if there is one, and adds the reply to the summary.
    /// Fails if the server reports an error. Two errors are exceptions: the server cannot parse some items,
    /// or the items belong to another file system.
    fn receive_reply(&mut self) -> Result<(), QueueError> {
        if self.pending.is_empty() {
            return Ok(());
        }
        let Some(connection) = &mut self.connection else { return Ok(()) };
        let reply = connection.receive(Some(connection.reply_timeout()))?;

        // Replies arrive in the order of the messages.
        let Some(PendingMessage { items, listed_fsname }) = self.pending.pop_front() else { return Ok(()) };
        let (enqueued, skipped, failure) = match parse_reply(&reply) {
            Ok(ServerMessage::Queue { enqueued, skipped, failure }) => (enqueued, skipped, failure),
            Ok(other) => return Err(QueueError::Answer(format!("{other:?}"))),
            Err(error) => return Err(QueueError::Answer(error.to_string())),
        };

        // The input can be an MDT's listing that covers several file systems. Without `--fsname`, it is no
        // failure if this server rejects the requests of another file system.
        let is_bad_fsname = failure.as_ref().is_some_and(|failure| failure.error == BAD_FSNAME);
        if is_bad_fsname && self.fsname.is_none() && listed_fsname.is_some() {
            // Move these requests from `sent` to `elsewhere`, so that `sent` still equals the number of
            // requests that the server processed.
            self.summary.sent -= items;
            self.summary.elsewhere += items;
            // Later records of this file system are not sent at all.
            self.unserved_file_systems.extend(listed_fsname);
            return Ok(());
        }

        self.summary.answered += items;
        self.summary.enqueued += enqueued;
        self.summary.skipped += skipped;
        self.show_progress();

        let Some(failure) = failure else { return Ok(()) };
        self.summary.failure.get_or_insert_with(|| failure.clone());
        // `-EINVAL` means that the server could not parse some items and accepted the others.
        let accepts_more = failure.status == -i64::from(libc::EINVAL);
        if accepts_more { Ok(()) } else { Err(QueueError::Stopped(failure)) }
    }

    fn show_progress(&mut self) {
        if self.progress.is_some_and(|last| last.elapsed() >= PROGRESS_INTERVAL) {
            let Summary { sent, answered, .. } = self.summary;
            let _ = write!(io::stderr(), "\r{sent} requests sent, {answered} acknowledged\x1b[K");
            self.progress = Some(Instant::now());
            self.progress_shown = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the length of each line that [`read_line`] reads, including its newline, or `None` for a line
    /// that is too long.
    fn lengths(text: &[u8], chunk: usize) -> Vec<Option<usize>> {
        let mut input = io::BufReader::with_capacity(chunk, text);
        let mut line = Vec::new();
        let mut found = Vec::new();
        loop {
            match read_line(&mut input, &mut line).unwrap() {
                Input::End => return found,
                Input::Line => found.push(Some(line.len())),
                Input::TooLong => {
                    assert_eq!(line.len(), MAX_LINE_BYTES);
                    found.push(None);
                }
            }
        }
    }

    #[test]
    fn lines_are_split_regardless_of_read_size() {
        let line = |length: usize| vec![b'x'; length];
        type Case = (Vec<Vec<u8>>, Vec<Option<usize>>);
        let cases: [Case; 5] = [
            (vec![], vec![]),
            (vec![line(3), line(0), line(0), line(2)], vec![Some(4), Some(1), Some(1), Some(2)]),
            (vec![line(MAX_LINE_BYTES - 1), line(1)], vec![Some(MAX_LINE_BYTES), Some(1)]),
            (vec![line(MAX_LINE_BYTES), line(1)], vec![None, Some(1)]),
            (vec![line(5 * MAX_LINE_BYTES), line(7), line(MAX_LINE_BYTES + 1)], vec![None, Some(8), None]),
        ];
        for (lines, want) in cases {
            let text = lines.join(&b'\n');
            for chunk in [1, 2, 3, 64 << 10] {
                assert_eq!(lengths(&text, chunk), want);
            }
        }
    }

    #[test]
    fn the_merged_reply_has_the_c_member_order() {
        let failure = Failure { status: -22, error: "Error while parsing hsm action items".to_owned() };
        let cases = [
            (Summary::default(), r#"{"command": "queue"}"#),
            (
                Summary { enqueued: 2, skipped: 1, ..Summary::default() },
                r#"{"command": "queue", "enqueued": 2, "skipped": 1}"#,
            ),
            (
                Summary { enqueued: 2, failure: Some(failure), ..Summary::default() },
                concat!(
                    r#"{"command": "queue", "status": -22, "#,
                    r#""error": "Error while parsing hsm action items", "enqueued": 2}"#
                ),
            ),
        ];
        for (summary, want) in cases {
            assert_eq!(String::from_utf8(summary.reply()).unwrap(), want);
        }
    }
}
