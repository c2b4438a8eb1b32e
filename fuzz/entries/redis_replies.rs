//! Compares the `redis` crate's parser with a strict reference parser for RESP 2, the protocol that the store uses.

// `read_all` is a thin wrapper around the crate's parser, which the store uses too.
#![allow(deprecated)]

use std::io::{self, Read};

use coordinatool_hsm_store::redis::released::{Value, read_all};

/// The crate rejects replies that are nested more deeply.
const MAX_DEPTH: usize = 100;

/// Checks that well-formed replies are parsed exactly, however the stream is split into reads, and that a
/// truncated reply yields no value.
pub fn answers(data: &[u8]) {
    let mut rest = data;
    let mut expected = Vec::new();
    let stop = loop {
        match parse_reply(&mut rest, 1) {
            Ok(reply) => expected.push(reply),
            Err(stop) => break stop,
        }
    };

    for read_size in [usize::MAX, 1 + data.len() % 7] {
        let mut found = read_all(ShortReads { data, read_size });
        if stop == Stop::Malformed {
            // The crate also accepts RESP 3, and it skips an unknown type byte at the end of a read. So only the
            // replies before the malformed one are defined.
            found.truncate(expected.len());
        }
        assert_eq!(found, expected, "with reads of {read_size} bytes");
    }
}

/// A reader that returns at most `read_size` bytes per call.
struct ShortReads<'a> {
    data: &'a [u8],
    read_size: usize,
}

impl Read for ShortReads<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.read_size.min(buffer.len());
        self.data.read(&mut buffer[..count])
    }
}

/// Why the reference parser found no further reply.
#[derive(PartialEq)]
enum Stop {
    EndOfInput,
    Malformed,
}

/// Removes one reply from the start of `input`.
fn parse_reply(input: &mut &[u8], depth: usize) -> Result<Value, Stop> {
    if depth > MAX_DEPTH {
        return Err(Stop::Malformed);
    }

    match take_line(input)?.split_at_checked(1).ok_or(Stop::Malformed)? {
        ("+", text) => Ok(Value::Status(text.to_owned())),
        ("-", text) => Ok(Value::Error(text.to_owned())),
        (":", number) => number.parse().map(Value::Int).map_err(|_| Stop::Malformed),
        ("$" | "*", "-1") => Ok(Value::Nil),
        ("$", length) => take_bulk_string(input, parse_length(length)?).map(Value::Text),
        ("*", length) => {
            let elements = (0..parse_length(length)?).map(|_| parse_reply(input, depth + 1));
            elements.collect::<Result<_, _>>().map(Value::Array)
        }
        _ => Err(Stop::Malformed),
    }
}

fn parse_length(text: &str) -> Result<usize, Stop> {
    text.parse().map_err(|_| Stop::Malformed)
}

fn take_line<'a>(input: &mut &'a [u8]) -> Result<&'a str, Stop> {
    let length = input.windows(2).position(|pair| pair == b"\r\n").ok_or(Stop::EndOfInput)?;
    let line = std::str::from_utf8(&input[..length]).map_err(|_| Stop::Malformed)?;
    *input = &input[length + 2..];
    Ok(line)
}

fn take_bulk_string(input: &mut &[u8], length: usize) -> Result<Vec<u8>, Stop> {
    let (bytes, rest) = input.split_at_checked(length).ok_or(Stop::EndOfInput)?;
    let (terminator, rest) = rest.split_at_checked(2).ok_or(Stop::EndOfInput)?;
    if terminator != b"\r\n" {
        return Err(Stop::Malformed);
    }
    *input = rest;
    Ok(bytes.to_vec())
}
