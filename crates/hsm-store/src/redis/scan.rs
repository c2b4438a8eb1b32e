//! Scans a hash at full speed on a dedicated connection. The next `HSCAN` is sent as soon as the cursor
//! arrives, and fields and values are processed without copying.

use std::io::{self, Read, Write};

use super::resp::Reader;
use super::transaction::push_command;

/// The `FIELDS_PER_SCAN` argument of `HSCAN`.
const FIELDS_PER_SCAN: usize = 5000;

impl<S: Read + Write> Reader<S> {
    /// Passes each field of a hash and its value to `take`. A field may be passed more than once.
    ///
    /// # Errors
    /// Fails on a connection error or an error reply.
    pub(super) fn scan(&mut self, key: &str, mut take: impl FnMut(&[u8], &[u8])) -> io::Result<()> {
        self.ask(key, b"0")?;
        loop {
            if self.count()? != 2 {
                return Err(io::Error::other("unexpected reply to HSCAN: expected an array of two elements"));
            }
            let at = self.string()?;
            let cursor = self.text(at).to_vec();
            // Request the next page now, so that redis prepares it while this one is parsed.
            let last = cursor == b"0";
            if !last {
                self.ask(key, &cursor)?;
            }
            for _ in 0..self.count()? / 2 {
                let (field, value) = self.pair()?;
                take(self.text(field), self.text(value));
            }
            if last {
                return Ok(());
            }
        }
    }

    fn ask(&mut self, key: &str, cursor: &[u8]) -> io::Result<()> {
        let mut command = Vec::new();
        push_command(
            &[b"HSCAN", key.as_bytes(), cursor, b"COUNT", FIELDS_PER_SCAN.to_string().as_bytes()],
            &mut command,
        );
        self.stream().write_all(&command)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mock server that returns scripted replies, `part` bytes per read.
    struct Script {
        answers: Vec<u8>,
        at: usize,
        part: usize,
        asked: Vec<u8>,
        /// The read position at the time of each command.
        read_then: Vec<usize>,
    }

    impl Read for Script {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = self.part.min(self.answers.len() - self.at).min(buffer.len());
            buffer[..count].copy_from_slice(&self.answers[self.at..self.at + count]);
            self.at += count;
            Ok(count)
        }
    }

    impl Write for Script {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.asked.extend_from_slice(bytes);
            self.read_then.push(self.at);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn script(answers: &[u8], part: usize) -> Reader<Script> {
        let asked = Vec::new();
        let read_then = Vec::new();
        Reader::new(Script { answers: answers.to_vec(), at: 0, part, asked, read_then })
    }

    const ANSWERS: &[u8] = b"*2\r\n$2\r\n17\r\n*4\r\n$1\r\na\r\n$3\r\n1\r\n\r\n$0\r\n\r\n$2\r\nxy\r\n\
                             *2\r\n$1\r\n0\r\n*2\r\n$1\r\nb\r\n$0\r\n\r\n";

    #[test]
    fn all_fields_are_found_at_any_read_size() {
        for part in [1, 2, 3, 7, 1000] {
            let mut scanner = script(ANSWERS, part);
            let mut found = Vec::new();
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
            scanner.scan("h", |field, value| found.push((text(field), text(value)))).unwrap();
            let want = [("a", "1\r\n"), ("", "xy"), ("b", "")];
            assert_eq!(found, want.map(|(field, value)| (field.to_owned(), value.to_owned())));
            let Script { asked, read_then, .. } = scanner.stream();
            let asked = text(asked);
            assert!(
                asked.starts_with("*5\r\n$5\r\nHSCAN\r\n$1\r\nh\r\n$1\r\n0\r\n$5\r\nCOUNT\r\n"),
                "{asked}"
            );
            assert!(asked.contains("$2\r\n17\r\n"));
            assert_eq!(read_then.len(), 2);
            // The next page is requested before the current one has been read.
            assert!(part > 7 || read_then[1] < 20, "{read_then:?}");
        }
    }

    #[test]
    fn error_replies_and_malformed_input_fail_the_scan() {
        for (answers, want) in [
            (&b"-NOAUTH Authentication required.\r\n"[..], "NOAUTH"),
            (b"-ERR", "end of file"),
            (b"*3\r\n", "unexpected reply to HSCAN"),
            (b"*2\r\n$-1\r\n", "-1"),
            (b"*2\r\n$1\r\n0\r\n*2\r\n$99999999999\r\n", "99999999999"),
            (b"*2\r\n$1\r\n0\r\n*2\r\n$1\r\nabc", "bc"),
            (b"*2\r\n$1\r\n0\r\n-LOADING\r\n", "LOADING"),
        ] {
            let error = script(answers, 1000).scan("h", |_, _| ()).unwrap_err().to_string();
            assert!(error.contains(want), "{error} {want}");
        }
    }
}
