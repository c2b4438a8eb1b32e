//! The send queue of one connection. Data is sent in order, and only after the store commit that it depends
//! on is durable.

use std::collections::VecDeque;

use super::write_reply;
use crate::message::{Reply, StatusCursor};

/// Approximate number of bytes prepared per write, and produced per step of a streamed reply.
pub const SLICE: usize = 64 << 10;

/// An entry of the send queue.
#[derive(Debug)]
enum Part {
    /// Encoded data.
    Bytes(Vec<u8>),
    /// A `queue` reply. It stays unencoded, because it becomes an error if its commit fails.
    Queue(Reply),
    /// A `status` reply, which is generated incrementally while it is sent.
    Status(StatusCursor),
    /// Closes the connection with this reason.
    Close(&'static str),
}

/// The next step for the connection's writer.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<'a> {
    /// Write these bytes, then call [`Outbox::wrote`].
    Write(&'a [u8]),
    /// Generate more of this `status` reply with [`Outbox::feed`].
    Produce(StatusCursor),
    /// Wait until more data is queued or a commit becomes durable.
    Wait,
    /// Close the connection with this reason.
    Close(&'static str),
}

/// The send queue of one connection.
#[derive(Debug, Default)]
pub struct Outbox {
    /// The queued entries, each with a commit number. An entry is sent only after its commit is durable.
    parts: VecDeque<(u64, Part)>,
    /// The size of the encoded entries in `parts`.
    queued_bytes: usize,
    send_buffer: Vec<u8>,
    /// The length of the prefix of `send_buffer` that has been written.
    sent_bytes: usize,
}

impl Outbox {
    /// Returns the number of unsent bytes, excluding replies that have not been encoded yet.
    pub fn bytes(&self) -> usize {
        self.queued_bytes + self.send_buffer.len() - self.sent_bytes
    }

    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.sent_bytes == self.send_buffer.len()
    }

    /// Returns the number of queued entries.
    pub fn parts(&self) -> usize {
        self.parts.len()
    }

    /// Queues the output of `write`, to be sent once `commit` is durable.
    pub fn push(&mut self, commit: u64, write: impl FnOnce(&mut Vec<u8>)) {
        if let Some((last, Part::Bytes(bytes))) = self.parts.back_mut()
            && *last == commit
        {
            let before = bytes.len();
            write(bytes);
            self.queued_bytes += bytes.len() - before;
            return;
        }
        let mut bytes = self.recycled_buffer();
        write(&mut bytes);
        self.queued_bytes += bytes.len();
        self.parts.push_back((commit, Part::Bytes(bytes)));
    }

    /// Returns the last send buffer for reuse if it has been fully written, otherwise a new buffer.
    fn recycled_buffer(&mut self) -> Vec<u8> {
        if self.sent_bytes < self.send_buffer.len() {
            return Vec::new();
        }
        self.sent_bytes = 0;
        let mut bytes = std::mem::take(&mut self.send_buffer);
        bytes.clear();
        bytes
    }

    /// Queues the reply to a `queue` message.
    pub fn push_queue(&mut self, commit: u64, reply: Reply) {
        self.parts.push_back((commit, Part::Queue(reply)));
    }

    /// Queues a streamed `status` reply.
    pub fn push_status(&mut self, commit: u64, cursor: StatusCursor) {
        self.parts.push_back((commit, Part::Status(cursor)));
    }

    /// Closes the connection after all data queued so far.
    pub fn push_close(&mut self, commit: u64, reason: &'static str) {
        self.parts.push_back((commit, Part::Close(reason)));
    }

    /// Turns the successful `queue` replies that depend on `commit` into errors, because that commit failed.
    pub fn fail(&mut self, commit: u64, errno: i32) {
        for (_, part) in self.parts.iter_mut().filter(|(part_commit, _)| *part_commit == commit) {
            if let Part::Queue(Reply::Queue { status, error, enqueued, skipped }) = part
                && *status == 0
            {
                *enqueued = 0;
                *skipped = 0;
                *status = -errno;
                *error = if errno == libc::ENOSPC { "No space left on device" } else { "Input/output error" };
            }
        }
    }

    /// Returns the writer's next step, given that all commits up to `durable` are durable.
    ///
    /// This moves entries from the queue into the send buffer until about `SLICE` bytes are ready. An entry
    /// whose commit is not durable holds back all later ones. A `status` reply stays at the front until
    /// `feed` has completed it.
    pub fn next(&mut self, durable: u64) -> Next<'_> {
        // Reuse the send buffer once it is written, unless a large reply has inflated it.
        if self.sent_bytes == self.send_buffer.len() {
            self.send_buffer.clear();
            self.sent_bytes = 0;
            if self.send_buffer.capacity() > 4 * SLICE {
                self.send_buffer = Vec::new();
            }
        }

        // Collect entries in order. A `status` reply and a close must wait until all earlier bytes are
        // written.
        while self.send_buffer.len() - self.sent_bytes < SLICE {
            match self.parts.front_mut() {
                Some((commit, _)) if *commit > durable => break,
                Some((_, Part::Bytes(bytes))) => {
                    self.queued_bytes -= bytes.len();
                    if self.send_buffer.is_empty() {
                        self.send_buffer = std::mem::take(bytes);
                    } else {
                        self.send_buffer.extend_from_slice(bytes);
                    }
                }
                Some((_, Part::Queue(reply))) => write_reply(reply, &mut self.send_buffer),
                Some((_, Part::Status(cursor))) if self.send_buffer.is_empty() => {
                    return Next::Produce(*cursor);
                }
                Some((_, Part::Close(reason))) if self.send_buffer.is_empty() => return Next::Close(reason),
                Some((_, Part::Status(_) | Part::Close(_))) | None => break,
            }
            self.parts.pop_front();
        }

        if self.send_buffer.len() > self.sent_bytes {
            Next::Write(&self.send_buffer[self.sent_bytes..])
        } else {
            Next::Wait
        }
    }

    /// Marks this many bytes as written.
    pub fn wrote(&mut self, bytes: usize) {
        self.sent_bytes += bytes;
        debug_assert!(self.sent_bytes <= self.send_buffer.len());
    }

    /// Appends the next chunk of the reply after [`Next::Produce`]. `produce` returns true when the reply is
    /// complete.
    pub fn feed(&mut self, produce: impl FnOnce(&mut Vec<u8>) -> bool) {
        debug_assert!(matches!(self.parts.front(), Some((_, Part::Status(_)))));
        if produce(&mut self.send_buffer) {
            self.parts.pop_front();
        }
    }

    /// Returns the cursors of the unfinished `status` replies.
    pub fn statuses(&self) -> impl Iterator<Item = StatusCursor> {
        self.parts.iter().filter_map(|(_, part)| match part {
            Part::Status(cursor) => Some(*cursor),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(outbox: &mut Outbox, durable: u64) -> String {
        let mut all = String::new();
        while let Next::Write(bytes) = outbox.next(durable) {
            // Simulate a slow socket that accepts three bytes at a time.
            let part = &bytes[..bytes.len().min(3)];
            all.push_str(std::str::from_utf8(part).unwrap());
            let len = part.len();
            outbox.wrote(len);
        }
        all
    }

    /// The C server acknowledges `queue` before redis has stored it: after a `kill -9`, 0 of 1000 requests
    /// remained.
    #[test]
    fn an_entry_that_is_not_durable_blocks_later_entries() {
        let mut outbox = Outbox::default();
        outbox.push(0, |out| out.extend_from_slice(b"a"));
        outbox.push(3, |out| out.extend_from_slice(b"b"));
        outbox.push(0, |out| out.extend_from_slice(b"c"));
        assert_eq!(text(&mut outbox, 2), "a");
        assert_eq!(outbox.next(2), Next::Wait);
        assert_eq!(outbox.bytes(), 2);
        assert_eq!(text(&mut outbox, 3), "bc");
        assert!(outbox.is_empty());
    }

    #[test]
    fn a_failed_commit_changes_the_answer_to_queue() {
        let queue = || Reply::Queue { enqueued: 2, skipped: 0, status: 0, error: "" };
        let mut outbox = Outbox::default();
        outbox.push_queue(1, queue());
        outbox.push_queue(2, queue());
        outbox.fail(2, libc::ENOSPC);
        let want = concat!(
            r#"{"command": "queue", "enqueued": 2}"#,
            r#"{"command": "queue", "status": -28, "error": "No space left on device"}"#
        );
        assert_eq!(text(&mut outbox, 2), want);
    }

    #[test]
    fn status_replies_are_generated_in_queue_order() {
        let mut outbox = Outbox::default();
        outbox.push(0, |out| out.extend_from_slice(b"one"));
        outbox.push_status(0, StatusCursor(7));
        outbox.push(0, |out| out.extend_from_slice(b"two"));
        outbox.push_close(0, "bye");
        assert_eq!(outbox.statuses().count(), 1);
        assert_eq!(text(&mut outbox, 0), "one");
        assert_eq!(outbox.next(0), Next::Produce(StatusCursor(7)));
        outbox.feed(|out| {
            out.extend_from_slice(b"{..");
            false
        });
        assert_eq!(text(&mut outbox, 0), "{..");
        assert_eq!(outbox.next(0), Next::Produce(StatusCursor(7)));
        outbox.feed(|out| {
            out.extend_from_slice(b"}");
            true
        });
        assert_eq!(text(&mut outbox, 0), "}two");
        assert_eq!(outbox.next(0), Next::Close("bye"));
    }
}
