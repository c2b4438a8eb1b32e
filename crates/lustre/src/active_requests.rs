//! The text of `hsm/active_requests` and `hsm/actions` on an MDS, line by line.
//!
//! Both are lists of `key=value` words (Lustre mdt_coordinator.c, the same from 2.10 to master). `active_requests` shows
//! what was handed to a copytool, `actions` everything in the log. Of the data a user passed, both print at most the first
//! [`PRINTED_DATA`] bytes; only `actions` says how many there were. `lctl get_param` puts `mdt.NAME.hsm.PARAMETER=` in
//! front: on a line of its own, or before the only record. Others put more there, see `lctl_prefix.rs`.
//!
//! A line is read at a time, so that any number of them fits in memory, and only whole records count: what is missing may have
//! said that the request was cancelled.

use std::fmt;

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use lustreapi_sys::Fid;

use super::lctl_prefix::{self, Headings};

/// How many bytes of a request's data Lustre prints at most.
pub const PRINTED_DATA: usize = 5;

const ACTIONS: [Action; 4] = [Action::Archive, Action::Restore, Action::Remove, Action::Cancel];

/// How much of a bad value an error quotes.
const QUOTED: usize = 80;

/// What a line says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// Nothing: blank, the name of a parameter alone, or another parameter than a list of requests.
    Empty,
    /// A request.
    Record(Box<Record>),
}

/// A request as the MDT shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The request. Its data is what was printed, see [`Record::data`]; its timestamp is 0.
    pub item: ActionItem,
    /// Whether that is all of the data.
    pub data: Data,
    /// How far the request is.
    pub state: State,
}

/// Whether the printed data is all there is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// All of it.
    Whole,
    /// As many bytes as Lustre prints at most, from a list that does not say how many there were.
    MaybeCut,
    /// There were this many bytes.
    CutFrom(u32),
}

/// How far a request is, according to the list it was read from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// `active_requests`: given to a copytool and not ended.
    Active {
        /// A user wants it stopped.
        canceled: bool,
        /// The client mount that runs the copytool; empty if it was not printed.
        uuid: Box<str>,
        /// Bytes done so far.
        done: u64,
    },
    /// `actions`: the status of the record in the log.
    Logged(LogStatus),
}

/// Status of a record in the log (`ARS_*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStatus {
    /// Not yet given to a copytool.
    Waiting,
    /// Given to a copytool.
    Started,
    /// Ended with an error.
    Failed,
    /// Ended by a user or by a timeout.
    Canceled,
    /// Ended well.
    Succeed,
}

impl LogStatus {
    const NAMES: [(&'static str, Self); 5] = [
        ("WAITING", Self::Waiting),
        ("STARTED", Self::Started),
        ("FAILED", Self::Failed),
        ("CANCELED", Self::Canceled),
        ("SUCCEED", Self::Succeed),
    ];
}

/// What is wrong with a line.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    /// Bytes that are no text.
    #[error("not text")]
    NotText,
    /// Not the format at all: no word with `=`.
    #[error("expected words of `key=value`, found `{0}`")]
    NoWords(String),
    /// A word is missing that every record has.
    #[error("`{0}=` is missing")]
    Missing(&'static str),
    /// The first or the last word of a record is missing.
    #[error("`{0}=` is missing: the line was cut off, or wrapped by an editor or a mail program")]
    Torn(&'static str),
    /// Two records in one line, or something else that is not one record.
    #[error("`{0}=` appears twice")]
    Twice(&'static str),
    /// A value cannot be read.
    #[error("`{key}={value}`: expected {expected}")]
    Bad {
        /// The word's key.
        key: &'static str,
        /// Its value, cut if it is long.
        value: String,
        /// What would be right.
        expected: &'static str,
    },
    /// Less was passed than is printed.
    #[error("`datalen={datalen}`, but {printed} bytes of data are there")]
    DataLength {
        /// What the line says.
        datalen: u32,
        /// What it prints.
        printed: usize,
    },
}

/// Where each value that matters is in a line.
#[derive(Default)]
struct Words<'a> {
    found: [Option<&'a str>; KEYS.len()],
}

/// The words that are read; others are skipped.
const KEYS: [&str; 15] = [
    "fid",
    "dfid",
    "compound/cookie",
    "action",
    "archive#",
    "flags",
    "extent",
    "gid",
    "data",
    "datalen",
    "status",
    "canceled",
    "uuid",
    "done",
    "lrh",
];

impl<'a> Words<'a> {
    /// Splits a line at blanks, except inside brackets.
    fn split(line: &'a str) -> Result<Self, LineError> {
        let mut words = Self::default();
        let mut rest = line.trim_start();
        let mut any = false;
        while !rest.is_empty() {
            let end = rest.find([' ', '\t', '=']).unwrap_or(rest.len());
            if !rest[end..].starts_with('=') {
                rest = rest[end..].trim_start();
                continue;
            }
            any = true;
            let key = &rest[..end];
            let value = &rest[end + 1..];
            let length = value.strip_prefix('[').and_then(|inside| inside.find(']')).map(|close| close + 2);
            let length = length.unwrap_or_else(|| value.find([' ', '\t']).unwrap_or(value.len()));
            if let Some(index) = KEYS.iter().position(|known| *known == key)
                && words.found[index].replace(&value[..length]).is_some()
            {
                return Err(LineError::Twice(KEYS[index]));
            }
            rest = value[length..].trim_start();
        }
        if any { Ok(words) } else { Err(LineError::NoWords(quote(line))) }
    }

    fn get(&self, key: &'static str) -> Option<&'a str> {
        KEYS.iter().position(|known| *known == key).and_then(|index| self.found[index])
    }

    fn need(&self, key: &'static str) -> Result<&'a str, LineError> {
        self.get(key).ok_or(LineError::Missing(key))
    }

    /// A value in brackets, without them.
    fn bracketed(&self, key: &'static str, expected: &'static str) -> Result<&'a str, LineError> {
        let value = self.need(key)?;
        let inside = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
        inside.ok_or_else(|| bad(key, value, expected))
    }

    fn fid(&self, key: &'static str) -> Result<Fid, LineError> {
        let expected = "a FID such as [0x200000402:0x1:0x0]";
        let value = self.bracketed(key, expected)?;
        value.parse().map_err(|_| bad(key, value, expected))
    }

    fn hex(&self, key: &'static str) -> Result<u64, LineError> {
        let value = self.need(key)?;
        hex(value).ok_or_else(|| bad(key, value, "a number such as 0x0"))
    }

    fn decimal<N: std::str::FromStr>(&self, key: &'static str) -> Result<N, LineError> {
        let value = self.need(key)?;
        let digits = !value.starts_with('+');
        let number = value.parse().ok().filter(|_| digits);
        number.ok_or_else(|| bad(key, value, "a decimal number"))
    }
}

fn quote(value: &str) -> String {
    let mut quoted: String = value.chars().take(QUOTED).collect();
    if quoted.len() < value.len() {
        quoted.push_str("...");
    }
    quoted
}

fn bad(key: &'static str, value: &str, expected: &'static str) -> LineError {
    LineError::Bad { key, value: quote(value), expected }
}

/// A number as `%#llx` prints it: zero is `0x0` in the kernel and `0` in glibc.
fn hex(text: &str) -> Option<u64> {
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) if !digits.starts_with('+') => u64::from_str_radix(digits, 16).ok(),
        None if text == "0" => Some(0),
        _ => None,
    }
}

/// Pairs of hexadecimal digits.
fn hex_bytes(text: &str) -> Option<Box<[u8]>> {
    let digits = text.as_bytes();
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let pair = |pair: &[u8]| u8::try_from(digit(pair[0])? * 16 + digit(pair[1])?).ok();
    digits.chunks_exact(2).map(pair).collect()
}

/// Reads the lines of a list one after the other: whose requests they are may stand above them.
#[derive(Debug, Default)]
pub struct Lines {
    headings: Headings,
}

impl Lines {
    /// Reads the next line, with or without what ends it. Returns the file system whose MDT printed it as well, where the list
    /// names it.
    ///
    /// # Errors
    /// As [`parse_line`].
    pub fn read(&mut self, line: &[u8]) -> Result<(Line, Option<&str>), LineError> {
        let line = self.headings.decode(line);
        let line = lctl_prefix::Line::split(std::str::from_utf8(&line).map_err(|_| LineError::NotText)?);
        let (fsname, is_list) = self.headings.note(&line);
        let record = if is_list { parse_text(line.text)? } else { Line::Empty };
        Ok((record, fsname))
    }
}

/// Reads one line on its own, with or without what ends it.
///
/// # Errors
/// Says which word is missing or cannot be read. A line with an error holds no request that could be used.
pub fn parse_line(line: &[u8]) -> Result<Line, LineError> {
    Lines::default().read(line).map(|(line, _)| line)
}

/// Reads what Lustre printed.
fn parse_text(line: &str) -> Result<Line, LineError> {
    if line.is_empty() {
        return Ok(Line::Empty);
    }
    let words = Words::split(line)?;
    // `done=` is the last word in all versions of Lustre, `data=` that of a record of the log.
    let logged = ["lrh", "datalen", "status"].into_iter().any(|key| words.get(key).is_some());
    for key in ["fid", if logged { "data" } else { "done" }] {
        words.get(key).ok_or(LineError::Torn(key))?;
    }

    let action = words.need("action")?;
    let action = ACTIONS
        .into_iter()
        .find(|known| known.name() == action)
        .ok_or_else(|| bad("action", action, "ARCHIVE, RESTORE, REMOVE or CANCEL"))?;
    let cookie = words.need("compound/cookie")?;
    let cookie = cookie
        .split_once('/')
        .and_then(|(compound, cookie)| hex(compound).and(hex(cookie)))
        .ok_or_else(|| bad("compound/cookie", cookie, "two numbers such as 0x0/0x617d23ef"))?;
    let extent = words.need("extent")?;
    let (extent_offset, extent_length) = extent
        .split_once('-')
        .and_then(|(offset, length)| Some((hex(offset)?, hex(length)?)))
        .ok_or_else(|| bad("extent", extent, "offset and length such as 0x0-0xffffffffffffffff"))?;
    let expected = "hexadecimal digits in brackets";
    let printed = words.bracketed("data", expected)?;
    let printed = hex_bytes(printed).ok_or_else(|| bad("data", printed, expected))?;

    let data = match words.get("datalen") {
        Some(_) => {
            let datalen: u32 = words.decimal("datalen")?;
            let length = usize::try_from(datalen).unwrap_or(usize::MAX);
            match printed.len().cmp(&length) {
                std::cmp::Ordering::Less => Data::CutFrom(datalen),
                std::cmp::Ordering::Equal => Data::Whole,
                std::cmp::Ordering::Greater => {
                    return Err(LineError::DataLength { datalen, printed: printed.len() });
                }
            }
        }
        None if printed.len() == PRINTED_DATA => Data::MaybeCut,
        None => Data::Whole,
    };

    let state = if logged {
        let status = words.need("status")?;
        let found = LogStatus::NAMES.iter().find(|(name, _)| *name == status);
        let expected = "WAITING, STARTED, FAILED, CANCELED or SUCCEED";
        State::Logged(found.map(|(_, status)| *status).ok_or_else(|| bad("status", status, expected))?)
    } else {
        State::Active {
            canceled: words.decimal::<u32>("canceled")? != 0,
            uuid: words.get("uuid").unwrap_or_default().into(),
            done: words.decimal("done")?,
        }
    };

    let item = ActionItem {
        action,
        fid: words.fid("fid")?,
        dfid: words.fid("dfid")?,
        extent_offset,
        extent_length,
        cookie,
        gid: words.hex("gid")?,
        archive_id: words.decimal("archive#")?,
        flags: words.hex("flags")?,
        data: printed,
        timestamp: 0,
        extra: "".into(),
    };
    Ok(Line::Record(Box::new(Record { item, data, state })))
}

impl fmt::Display for LogStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::NAMES.iter().find(|(_, status)| status == self).map_or("", |(name, _)| name);
        f.write_str(name)
    }
}

#[cfg(test)]
pub(super) mod tests;
