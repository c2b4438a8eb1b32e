//! Splits a byte stream into top-level JSON objects.
//!
//! The decoder scans each byte once, regardless of how reads split the stream, and buffers only the
//! incomplete object. It only finds object boundaries; [`super::request`] and [`super::client`] parse the
//! content.

use std::fmt;

use super::scan::{BLOCK_BYTES, Block};

/// Limits on the messages that a peer may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// Maximum size of one object in bytes.
    pub message_bytes: usize,
    /// Maximum nesting depth of objects and arrays, including the outermost object.
    pub depth: usize,
}

impl Default for Limits {
    /// Allows 128 levels and 128 MiB, which is about 400,000 requests in one `queue`. The C client sends all
    /// of its input in one message.
    fn default() -> Self {
        Self { message_bytes: 128 << 20, depth: 128 }
    }
}

/// An unrecoverable stream error. `at` is a byte offset from the start of the connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A top-level value is not an object.
    #[error("expected a JSON object at byte {at}, found {found}")]
    NotAnObject { found: Found, at: u64 },
    /// A byte that is invalid at this position in any JSON text.
    #[error("invalid JSON: unexpected {found} at byte {at}")]
    Unexpected { found: Found, at: u64 },
    /// An object longer than [`Limits::message_bytes`].
    #[error("message longer than {limit} bytes at byte {at}")]
    TooLong { limit: usize, at: u64 },
    /// An object nested deeper than [`Limits::depth`].
    #[error("message nested deeper than {limit} levels at byte {at}")]
    TooDeep { limit: usize, at: u64 },
}

/// Formats a byte for an error message.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Found(pub u8);

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            byte @ 0x21..=0x7e => write!(f, "`{}`", byte as char),
            byte => write!(f, "byte {byte:#04x}"),
        }
    }
}

/// The role of a byte outside strings.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Class {
    /// Part of a number or literal, or a separator. It does not affect object boundaries.
    Plain,
    Whitespace,
    Quote,
    Open,
    Close,
    /// Not valid JSON outside a string.
    Invalid,
}

const CLASSES: [Class; 256] = {
    let mut table = [Class::Invalid; 256];
    let mut byte = 0;
    while byte < table.len() {
        table[byte] = match byte as u8 {
            b'0'..=b'9' | b'+' | b'-' | b'.' | b'E' | b',' | b':' => Class::Plain,
            // The letters of `true`, `false` and `null`.
            b't' | b'r' | b'u' | b'e' | b'f' | b'a' | b'l' | b's' | b'n' => Class::Plain,
            b' ' | b'\t' | b'\n' | b'\r' => Class::Whitespace,
            b'"' => Class::Quote,
            b'{' | b'[' => Class::Open,
            b'}' | b']' => Class::Close,
            _ => Class::Invalid,
        };
        byte += 1;
    }
    table
};

fn class(byte: u8) -> Class {
    CLASSES[usize::from(byte)]
}

/// The scanner's position in the JSON syntax.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Between objects.
    BetweenObjects,
    /// Inside an object, outside of strings.
    OutsideString,
    /// Inside a string.
    InString,
    /// After a backslash in a string.
    AfterBackslash,
}

/// The position that the scanner has reached after one step.
enum Scanned {
    /// The top-level object ends just before this offset.
    ObjectEnd(usize),
    UpTo(usize),
}

/// Maximum nesting depth of the messages that the fast path parses.
const FAST_PATH_DEPTH: usize = 2;

/// Buffer capacity that may be retained between messages.
const MAX_RETAINED_BYTES: usize = 64 << 10;

/// Decodes one direction of one connection.
#[derive(Debug)]
pub struct Decoder {
    limits: Limits,
    buffer: Vec<u8>,
    /// Length of the prefix of `buffer` that was already returned to the caller.
    consumed: usize,
    /// Length of the prefix of `buffer` that was already scanned.
    scanned: usize,
    /// Total number of bytes removed from the front of `buffer`.
    dropped: u64,
    state: State,
    /// Stack of expected closing brackets, innermost last.
    expected_closers: Vec<u8>,
    /// The last token was `{`, so only a key or `}` may follow.
    after_open_brace: bool,
    failed: Option<DecodeError>,
}

impl Decoder {
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            buffer: Vec::new(),
            consumed: 0,
            scanned: 0,
            dropped: 0,
            state: State::BetweenObjects,
            expected_closers: Vec::new(),
            after_open_brace: false,
            failed: None,
        }
    }

    /// Appends received bytes. Call [`Self::next_object`] until it returns `None` before pushing again, so
    /// that memory use stays below one message plus one read.
    pub fn push(&mut self, bytes: &[u8]) {
        if self.failed.is_some() {
            return;
        }
        self.compact();
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete object, or `None` if more bytes are needed. Whitespace between objects is
    /// skipped. After an error, every call returns that error.
    pub fn next_object(&mut self) -> Result<Option<&[u8]>, DecodeError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        match self.scan() {
            Ok(Some(end)) => {
                let start = self.consumed;
                self.consumed = end;
                Ok(Some(&self.buffer[start..end]))
            }
            Ok(None) => {
                // Release the memory of a large consumed message now instead of at the next push.
                self.compact();
                Ok(None)
            }
            Err(error) => {
                self.failed = Some(error);
                self.buffer = Vec::new();
                self.expected_closers = Vec::new();
                Err(error)
            }
        }
    }

    /// Runs the fast-path parser `read` on the unscanned bytes, without first searching for the end of the
    /// object. `read` must parse one complete object of at most [`FAST_PATH_DEPTH`] levels and return its
    /// length.
    pub(super) fn next_known<T>(&mut self, read: impl FnOnce(&[u8]) -> Option<(T, usize)>) -> Option<T> {
        if self.state != State::BetweenObjects || self.failed.is_some() || self.limits.depth < FAST_PATH_DEPTH
        {
            return None;
        }
        let (known, length) = read(&self.buffer[self.scanned..])?;
        if length > self.limits.message_bytes {
            return None;
        }
        self.scanned += length;
        self.consumed = self.scanned;
        Some(known)
    }

    /// Returns the size of the incomplete object. A nonzero value at the end of the stream means that the
    /// peer disconnected mid-message.
    pub fn pending_bytes(&self) -> usize {
        if self.state == State::BetweenObjects { 0 } else { self.buffer.len() - self.consumed }
    }

    /// Returns the buffer's capacity in bytes.
    pub fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    fn position(&self, index: usize) -> u64 {
        self.dropped + index as u64
    }

    /// Finds the end of the current object.
    ///
    /// Returns the offset in the buffer just after the object, or `None` if more bytes are needed. The next
    /// call continues where this one stopped.
    fn scan(&mut self) -> Result<Option<usize>, DecodeError> {
        let mut offset = self.scanned;
        // `scan_blocks` is fast, but stops at an unusual block. `scan_bytes` then scans that block, up to
        // this offset.
        let mut resume_blocks_at = offset;

        while offset < self.buffer.len() {
            // The end of the buffer, or the offset at which the object would exceed its size limit.
            let limit_offset = self.scan_limit();
            if offset >= limit_offset {
                return Err(DecodeError::TooLong {
                    limit: self.limits.message_bytes,
                    at: self.position(limit_offset),
                });
            }

            if offset >= resume_blocks_at && matches!(self.state, State::OutsideString | State::InString) {
                let reached = match self.scan_blocks(offset, limit_offset)? {
                    Scanned::ObjectEnd(end) => return Ok(Some(self.end_object(end))),
                    Scanned::UpTo(reached) => reached,
                };
                resume_blocks_at = reached + BLOCK_BYTES;
                if reached > offset {
                    offset = reached;
                    continue;
                }
            }

            match self.scan_bytes(offset, limit_offset)? {
                Scanned::ObjectEnd(end) => return Ok(Some(self.end_object(end))),
                Scanned::UpTo(reached) => offset = reached,
            }
        }

        self.scanned = offset;
        Ok(None)
    }

    /// Returns the offset at which scanning stops. It is never beyond the size limit, so that the reported
    /// error does not depend on how the stream was split.
    fn scan_limit(&self) -> usize {
        match self.state {
            State::BetweenObjects => self.buffer.len(),
            _ => self.buffer.len().min(self.consumed.saturating_add(self.limits.message_bytes)),
        }
    }

    fn end_object(&mut self, end: usize) -> usize {
        self.scanned = end;
        self.state = State::BetweenObjects;
        end
    }

    /// Skips to the next byte that can change the state, and applies that byte. `from` must be below
    /// `limit_offset`.
    ///
    /// Returns the end of the top-level object if that byte closes it, and otherwise the offset at which to
    /// continue.
    #[inline]
    fn scan_bytes(&mut self, from: usize, limit_offset: usize) -> Result<Scanned, DecodeError> {
        let rest = &self.buffer[from..limit_offset];
        match self.state {
            State::BetweenObjects => self.find_object_start(from).map(Scanned::UpTo),

            State::InString => {
                let Some(skip) = memchr::memchr2(b'"', b'\\', rest) else {
                    return Ok(Scanned::UpTo(limit_offset));
                };
                self.state = if rest[skip] == b'"' { State::OutsideString } else { State::AfterBackslash };
                Ok(Scanned::UpTo(from + skip + 1))
            }
            State::AfterBackslash => {
                self.state = State::InString;
                Ok(Scanned::UpTo(from + 1))
            }

            State::OutsideString => {
                // After `{`, the next byte is examined even if it is plain, because only a key or `}` may
                // follow.
                let structural =
                    rest.iter().position(|byte| class(*byte) != Class::Plain || self.after_open_brace);
                let Some(skip) = structural else { return Ok(Scanned::UpTo(limit_offset)) };
                let at = from + skip;
                let ends_object = self.scan_structural_byte(rest[skip], at)?;
                Ok(if ends_object { Scanned::ObjectEnd(at + 1) } else { Scanned::UpTo(at + 1) })
            }
        }
    }

    /// Discards the whitespace between objects. Returns the offset of the next `{`, or the end of the buffer.
    fn find_object_start(&mut self, from: usize) -> Result<usize, DecodeError> {
        let Some(skip) = self.buffer[from..].iter().position(|byte| class(*byte) != Class::Whitespace) else {
            self.consumed = self.buffer.len();
            return Ok(self.consumed);
        };

        let start = from + skip;
        self.consumed = start;
        if self.buffer[start] != b'{' {
            return Err(DecodeError::NotAnObject {
                found: Found(self.buffer[start]),
                at: self.position(start),
            });
        }
        self.state = State::OutsideString;
        Ok(start)
    }

    /// Scans whole blocks until one needs byte-by-byte handling.
    ///
    /// The scanner must be inside an object, and not directly after a backslash. The scan also stops at the
    /// end of the object, and when less than a block is left before `limit_offset`, so it may make no
    /// progress.
    ///
    /// A block is `BLOCK_BYTES` bytes that are examined together. Returns the end of the top-level object if
    /// it was found, and otherwise the offset at which to continue.
    fn scan_blocks(&mut self, from: usize, limit_offset: usize) -> Result<Scanned, DecodeError> {
        let mut offset = from;
        while let Some(bytes) = self.buffer[offset..limit_offset].first_chunk::<BLOCK_BYTES>() {
            // Each mask has one bit for each byte of the block, with the first byte in the lowest bit.
            let block = Block::of(bytes);
            let strings = block.strings(self.state == State::InString);
            let open_braces = block.braces & !strings;

            // Leave these cases to `scan_bytes`, which tracks escapes and reports invalid JSON.
            let rare_outside_strings = !(strings | block.usual);
            let non_quotes_after_brace = open_braces << 1 & !block.quotes;
            let unusual = block.backslashes | rare_outside_strings | non_quotes_after_brace;
            if unusual != 0 || self.after_open_brace {
                break;
            }

            // This block has none of the unusual bytes above, so only the brackets outside strings matter.
            let mut brackets = block.brackets & !strings;
            while brackets != 0 {
                let at = offset + brackets.trailing_zeros() as usize;
                // Clear the lowest bit.
                brackets &= brackets - 1;
                let ends_object = self.scan_structural_byte(self.buffer[at], at)?;
                // The check above has verified that a quote follows each `{`, except a `{` in the last byte
                // of the block.
                self.after_open_brace = false;
                if ends_object {
                    return Ok(Scanned::ObjectEnd(at + 1));
                }
            }

            // The last byte of the block determines the state for the next block.
            self.after_open_brace = open_braces >> (BLOCK_BYTES - 1) != 0;
            self.state =
                if strings >> (BLOCK_BYTES - 1) != 0 { State::InString } else { State::OutsideString };
            offset += BLOCK_BYTES;
        }
        Ok(Scanned::UpTo(offset))
    }

    /// Handles a byte outside strings that is not `Class::Plain`. Returns whether it closes the top-level
    /// object.
    fn scan_structural_byte(&mut self, byte: u8, at: usize) -> Result<bool, DecodeError> {
        let unexpected = DecodeError::Unexpected { found: Found(byte), at: self.position(at) };
        let kind = class(byte);
        if self.after_open_brace && !matches!(byte, b'"' | b'}') && kind != Class::Whitespace {
            return Err(unexpected);
        }

        match kind {
            // This function gets a plain byte only directly after `{`, and that case is rejected above.
            Class::Whitespace | Class::Plain => return Ok(false),
            Class::Quote => self.state = State::InString,
            Class::Open => {
                if self.expected_closers.len() >= self.limits.depth {
                    return Err(DecodeError::TooDeep { limit: self.limits.depth, at: self.position(at) });
                }
                self.expected_closers.push(if byte == b'{' { b'}' } else { b']' });
            }
            Class::Close => {
                if self.expected_closers.pop() != Some(byte) {
                    return Err(unexpected);
                }
            }
            Class::Invalid => return Err(unexpected),
        }

        self.after_open_brace = byte == b'{';
        Ok(self.expected_closers.is_empty())
    }

    /// Hands over the object that [`Self::next_object`] has just returned, and that has this length. It needs no
    /// memory for a copy.
    pub fn take_last_object(&mut self, length: usize) -> Vec<u8> {
        let rest = self.buffer.split_off(self.consumed);
        let mut object = std::mem::replace(&mut self.buffer, rest);
        object.drain(..self.consumed.saturating_sub(length));

        self.dropped += self.consumed as u64;
        self.scanned -= self.consumed;
        self.consumed = 0;
        object
    }

    /// Removes consumed bytes from the buffer. It waits until they are at least half of the buffer, so the
    /// amortized cost per byte is constant.
    fn compact(&mut self) {
        let left = self.buffer.len() - self.consumed;
        if left > self.consumed && left > 0 {
            return;
        }
        self.buffer.copy_within(self.consumed.., 0);
        self.buffer.truncate(left);
        self.dropped += self.consumed as u64;
        self.scanned -= self.consumed;
        self.consumed = 0;
        if self.buffer.capacity() > MAX_RETAINED_BYTES && left < self.buffer.capacity() / 4 {
            self.buffer.shrink_to(left.max(MAX_RETAINED_BYTES));
        }
    }
}
