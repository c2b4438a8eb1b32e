//! Writes standard output in the same byte order as the C client.
//!
//! The C client buffers its text but writes JSON unbuffered. On a terminal the buffer is flushed after each
//! line, so the output is in order. On a pipe or file it is flushed only when full and at exit, so the JSON
//! comes first. Scripts rely on both orders.

use std::io::{self, Write};

/// The size of the C library's buffer, which is the `st_blksize` of pipes and files.
const BUFFER_BYTES: usize = 4096;

/// Standard output, or a buffer in tests.
#[derive(Debug)]
pub struct Output<W: Write> {
    sink: W,
    terminal: bool,
    text: Vec<u8>,
}

impl<W: Write> Output<W> {
    /// Wraps `sink`. `terminal` selects line buffering.
    pub fn new(sink: W, terminal: bool) -> Self {
        Self { sink, terminal, text: Vec::new() }
    }

    /// Writes text that ends in a newline through the buffer.
    ///
    /// # Errors
    /// Fails if writing fails.
    pub fn text(&mut self, text: &str) -> io::Result<()> {
        self.text.extend_from_slice(text.as_bytes());
        if self.terminal {
            return self.finish();
        }
        while self.text.len() > BUFFER_BYTES {
            self.sink.write_all(&self.text[..BUFFER_BYTES])?;
            self.text.drain(..BUFFER_BYTES);
        }
        Ok(())
    }

    /// Writes bytes immediately, ahead of any buffered text.
    ///
    /// # Errors
    /// Fails if writing fails.
    pub fn direct(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.sink.write_all(bytes)?;
        self.sink.flush()
    }

    /// Flushes the buffered text. As in the C client, a process that is killed before this call loses that
    /// text.
    ///
    /// # Errors
    /// Fails if writing fails.
    pub fn finish(&mut self) -> io::Result<()> {
        self.sink.write_all(&self.text)?;
        self.text.clear();
        self.sink.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(terminal: bool, times: usize) -> String {
        let mut sink = Vec::new();
        let mut output = Output::new(&mut sink, terminal);
        for _ in 0..times {
            output.text("Got recv reply:\n").unwrap();
            output.direct(b"{}").unwrap();
            output.text("\n").unwrap();
        }
        output.finish().unwrap();
        String::from_utf8(sink).unwrap()
    }

    #[test]
    fn json_comes_first_on_a_pipe_and_in_order_on_a_terminal() {
        assert_eq!(written(true, 2), "Got recv reply:\n{}\nGot recv reply:\n{}\n");
        assert_eq!(written(false, 2), "{}{}Got recv reply:\n\nGot recv reply:\n\n");
    }

    /// The text of 240 replies is 4080 bytes long, and the 241st fills the buffer.
    #[test]
    fn a_full_buffer_is_written_before_the_next_json() {
        let text = "Got recv reply:\n\n";
        let before = "{}".repeat(240) + &text.repeat(240);
        assert_eq!(written(false, 240), before);
        let after = "{}".repeat(241) + &text.repeat(241);
        assert_eq!(written(false, 241), after);
        let got = written(false, 242);
        let mut want = "{}".repeat(241);
        want.push_str(&text.repeat(242)[..4096]);
        want.push_str("{}");
        want.push_str(&text.repeat(242)[4096..]);
        assert_eq!(got, want);
    }
}
