//! Parses redis replies (RESP 2) in place in the read buffer.

use std::io::{self, Read};
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Instant;

use rustix::net::RecvFlags;

use super::link::REPLY_TIMEOUT;
use super::message::{RedisError, Value};

const READ_CHUNK_BYTES: usize = 256 << 10;
/// The maximum string size of redis.
const MAX_STRING_BYTES: usize = 512 << 20;
/// Maximum length of a line, which is a number, a status or an error message.
const MAX_LINE_BYTES: usize = 64 << 10;
/// Maximum size of a reply that is parsed as a whole. `HSCAN` replies are streamed and may be larger.
const MAX_REPLY_BYTES: usize = 4 << 20;
/// Maximum nesting depth of arrays. The reply to `EXEC` nests the replies of its commands.
const MAX_DEPTH: usize = 8;

/// Returns the error for a reply that cannot be parsed.
pub(super) fn unexpected_reply(reply: &[u8]) -> io::Error {
    let shown: String = String::from_utf8_lossy(reply).chars().take(200).collect();
    io::Error::other(format!("unexpected reply from redis: {shown:?}"))
}

/// Returns the error for a reply that did not arrive completely in time.
pub(super) fn reply_timeout() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "timed out waiting for a reply from redis")
}

/// Returns the first line without its terminator, and its length with the terminator. Returns `None` if the
/// line is incomplete.
fn line(bytes: &[u8]) -> io::Result<Option<(&[u8], usize)>> {
    let bytes = &bytes[..bytes.len().min(MAX_LINE_BYTES)];
    match memchr::memchr(b'\n', bytes) {
        Some(end) => Ok(Some((bytes[..end].strip_suffix(b"\r").unwrap_or(&bytes[..end]), end + 1))),
        None if bytes.len() == MAX_LINE_BYTES => Err(unexpected_reply(bytes)),
        None => Ok(None),
    }
}

/// Parses a decimal length.
fn number(text: &[u8]) -> Option<usize> {
    const MAX_DIGITS: usize = 12;
    let digits = !text.is_empty() && text.len() <= MAX_DIGITS && text.iter().all(u8::is_ascii_digit);
    digits.then(|| text.iter().fold(0, |value, digit| value * 10 + usize::from(digit - b'0')))
}

/// Parses the bulk string at the start of `bytes`. Returns the range of its content and the offset after it,
/// or `None` if it is incomplete.
fn string(bytes: &[u8]) -> io::Result<Option<(Range<usize>, usize)>> {
    let Some((head, begin)) = line(bytes)? else { return Ok(None) };
    let len = head.strip_prefix(b"$").and_then(number).filter(|len| *len <= MAX_STRING_BYTES);
    let end = begin + len.ok_or_else(|| unexpected_reply(head))?;
    if bytes.len() < end + 2 {
        return Ok(None);
    }
    if bytes[end..end + 2] != *b"\r\n" {
        return Err(unexpected_reply(&bytes[end..end + 2]));
    }
    Ok(Some((begin..end, end + 2)))
}

/// Parses the value at the start of `bytes`, which is nested in `depth` arrays. Returns the value and the
/// offset after it, or `None` if it is incomplete.
fn value(bytes: &[u8], depth: usize) -> io::Result<Option<(Value, usize)>> {
    let Some((head, mut at)) = line(bytes)? else { return Ok(None) };
    let text = |text| String::from_utf8_lossy(text).into_owned();
    let value = match head.split_first() {
        _ if matches!(head, b"$-1" | b"*-1") => Value::Nil,
        Some((b'+', word)) => Value::Status(text(word)),
        Some((b'-', word)) => Value::Error(text(word)),
        Some((b':', digits)) => Value::Int(text(digits).parse().map_err(|_| unexpected_reply(head))?),
        Some((b'$', _)) => {
            return Ok(string(bytes)?.map(|(at, next)| (Value::Text(bytes[at].to_vec()), next)));
        }
        Some((b'*', count)) if depth < MAX_DEPTH => {
            let mut values = Vec::new();
            for _ in 0..number(count).ok_or_else(|| unexpected_reply(head))? {
                let Some((value, used)) = value(&bytes[at..], depth + 1)? else { return Ok(None) };
                values.push(value);
                at += used;
            }
            Value::Array(values)
        }
        _ => return Err(unexpected_reply(head)),
    };
    Ok(Some((value, at)))
}

/// A buffered reader of redis replies.
#[derive(Debug)]
pub(super) struct Reader<S> {
    stream: S,
    bytes: Vec<u8>,
    /// The unparsed input is `bytes[at..end]`.
    at: usize,
    end: usize,
}

impl<S> Reader<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, bytes: Vec::new(), at: 0, end: 0 }
    }

    pub(super) fn stream(&mut self) -> &mut S {
        &mut self.stream
    }

    /// Returns a range of the buffer, as returned by `string` or `pair`.
    pub(super) fn text(&self, at: Range<usize>) -> &[u8] {
        &self.bytes[at]
    }

    /// Compacts and grows the buffer, so that another read fits after `end`.
    fn reserve_space(&mut self) {
        if self.at > 0 {
            self.bytes.copy_within(self.at..self.end, 0);
            (self.at, self.end) = (0, self.end - self.at);
        }
        if self.bytes.len() < self.end + READ_CHUNK_BYTES {
            self.bytes.resize(self.end + READ_CHUNK_BYTES, 0);
        }
    }

    /// Returns the next value if it is completely buffered.
    ///
    /// # Errors
    /// Fails if the input is malformed or too large.
    pub(super) fn next(&mut self) -> Result<Option<Value>, RedisError> {
        let buffered = &self.bytes[self.at..self.end];
        let Some((value, len)) = value(buffered, 0)? else {
            if buffered.len() >= MAX_REPLY_BYTES {
                return Err(io::Error::other("the reply from redis exceeds the size limit").into());
            }
            return Ok(None);
        };
        self.at += len;
        Ok(Some(value))
    }
}

impl<S: AsFd> Reader<S> {
    /// Returns the descriptor to poll for more input.
    pub(super) fn descriptor(&self) -> BorrowedFd<'_> {
        self.stream.as_fd()
    }

    /// Buffers the available input without blocking. Returns whether there was any.
    ///
    /// # Errors
    /// Fails on a connection error or EOF.
    pub(super) fn fill_nonblocking(&mut self) -> io::Result<bool> {
        self.reserve_space();
        let Self { stream, bytes, end, .. } = self;
        match rustix::net::recv(stream.as_fd(), &mut bytes[*end..], RecvFlags::DONTWAIT) {
            Ok((0, _)) => Err(io::ErrorKind::UnexpectedEof.into()),
            Ok((count, _)) => {
                *end += count;
                Ok(true)
            }
            Err(rustix::io::Errno::AGAIN | rustix::io::Errno::INTR) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }
}

impl<S: Read> Reader<S> {
    /// Blocks until more input has been buffered.
    ///
    /// # Errors
    /// Fails on a connection error, EOF or timeout.
    pub(super) fn fill(&mut self) -> io::Result<()> {
        self.reserve_space();
        loop {
            match self.stream.read(&mut self.bytes[self.end..]) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(count) => {
                    self.end += count;
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    return Err(reply_timeout());
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Blocks until a value is complete, and returns it. An error reply is returned as a value.
    ///
    /// # Errors
    /// Fails on a connection error, malformed input or timeout.
    pub(super) fn value(&mut self) -> Result<Value, RedisError> {
        let until = Instant::now() + REPLY_TIMEOUT;
        loop {
            if let Some(value) = self.next()? {
                return Ok(value);
            }
            if Instant::now() >= until {
                return Err(reply_timeout().into());
            }
            self.fill()?;
        }
    }

    /// Reads an array header and returns the number of elements.
    pub(super) fn count(&mut self) -> io::Result<usize> {
        loop {
            if let Some((head, used)) = line(&self.bytes[self.at..self.end])? {
                self.at += used;
                return head.strip_prefix(b"*").and_then(number).ok_or_else(|| unexpected_reply(head));
            }
            self.fill()?;
        }
    }

    /// Reads a bulk string and returns its range in the buffer, which is valid until the next read.
    pub(super) fn string(&mut self) -> io::Result<Range<usize>> {
        loop {
            let from = self.at;
            if let Some((found, used)) = string(&self.bytes[from..self.end])? {
                self.at += used;
                return Ok(from + found.start..from + found.end);
            }
            self.fill()?;
        }
    }

    /// Reads two bulk strings and returns their ranges in the buffer, which are valid until the next read.
    pub(super) fn pair(&mut self) -> io::Result<(Range<usize>, Range<usize>)> {
        loop {
            let from = self.at;
            if let Some((field, next)) = string(&self.bytes[from..self.end])?
                && let Some((value, used)) = string(&self.bytes[from + next..self.end])?
            {
                self.at += next + used;
                let value = from + next + value.start..from + next + value.end;
                return Ok((from + field.start..from + field.end, value));
            }
            self.fill()?;
        }
    }
}

/// Parses all values from a stream until EOF or malformed input. For tests.
pub fn read_all(stream: impl Read) -> Vec<Value> {
    let mut reader = Reader::new(stream);
    std::iter::from_fn(|| reader.value().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A stream that returns a limited number of bytes per read.
    struct Parts<'a>(&'a [u8], usize);

    impl Read for Parts<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            let count = self.1.min(self.0.len()).min(buffer.len());
            buffer[..count].copy_from_slice(&self.0[..count]);
            self.0 = &self.0[count..];
            Ok(count)
        }
    }

    #[test]
    fn values_are_parsed_at_any_read_size() {
        let answers = b"+OK\r\n-ERR no\r\n:12\r\n$-1\r\n$3\r\na\r\n\r\n*-1\r\n*0\r\n*3\r\n$0\r\n\r\n*2\r\n:1\r\n:2\r\n+x\r\n+last\r\n";
        for part in [1, 2, 3, 7, 1000] {
            let mut reader = Reader::new(Parts(answers, part));
            let all: Vec<Value> = (0..9).map(|_| reader.value().unwrap()).collect();
            let inner = Value::Array(vec![Value::Int(1), Value::Int(2)]);
            let x = Value::Status("x".into());
            let want = [
                Value::Status("OK".into()),
                Value::Error("ERR no".into()),
                Value::Int(12),
                Value::Nil,
                Value::Text(b"a\r\n".into()),
                Value::Nil,
                Value::Array(Vec::new()),
                Value::Array(vec![Value::Text(Vec::new()), inner, x]),
                Value::Status("last".into()),
            ];
            assert_eq!(all, want);
            assert!(reader.value().unwrap_err().to_string().contains("end of file"));
        }
    }

    #[test]
    fn malformed_replies_are_rejected() {
        for malformed in
            ["x\r\n", "\r\n", "*x\r\n", "$9999999999999\r\n", "$1\r\nabc", "*1\r\n%1\r\n", "$-2\r\n"]
        {
            let error = Reader::new(Parts(malformed.as_bytes(), 1000)).value().unwrap_err().to_string();
            assert!(error.contains("unexpected reply"), "{malformed:?}: {error}");
        }
    }

    /// A stream that repeats its bytes forever and counts how many were read.
    struct Endless(&'static [u8], usize);

    impl Read for Endless {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            assert!(self.1 < 64 << 20, "the reader must stop reading an endless reply");
            buffer.iter_mut().enumerate().for_each(|(at, byte)| *byte = self.0[(self.1 + at) % self.0.len()]);
            self.1 += buffer.len();
            Ok(buffer.len())
        }
    }

    #[test]
    fn endless_replies_are_rejected_with_bounded_memory() {
        let error = Reader::new(Endless(b"+", 0)).value().unwrap_err().to_string();
        assert!(error.contains("unexpected reply"), "{error}");
        assert!(Reader::new(Endless(b"*", 0)).count().unwrap_err().to_string().contains("unexpected reply"));
        assert!(Reader::new(Endless(b"$", 0)).string().unwrap_err().to_string().contains("unexpected reply"));
        let deep = Reader::new(Endless(b"*999999999999\r\n", 0)).value().unwrap_err().to_string();
        assert!(deep.contains("unexpected reply"), "{deep}");
        let many = b"*999999999999\r\n".chain(Endless(
            b"+a status of some length, since each is read again whenever more has come\r\n",
            0,
        ));
        let mut reader = Reader::new(many);
        assert!(reader.value().unwrap_err().to_string().contains("exceeds the size limit"));
        assert!(reader.bytes.len() < 2 * MAX_REPLY_BYTES);
    }
}
