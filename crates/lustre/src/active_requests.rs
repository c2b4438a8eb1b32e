//! Line parser for the MDS parameters `hsm/active_requests` and `hsm/actions`.
//!
//! Both consist of `key=value` words (Lustre mdt_coordinator.c, unchanged from 2.10 to master).
//! `active_requests` lists the requests that were sent to a copytool, and `actions` lists the whole action
//! log. Both print at most the first [`PRINTED_DATA`] bytes of a request's user data, and only `actions`
//! gives its full length. `lctl get_param` adds `mdt.NAME.hsm.PARAMETER=`, either on its own line or in front
//! of the only record. `lctl_prefix.rs` handles that and the prefixes of other tools.
//!
//! Parsing line by line keeps memory use independent of the listing's size. Incomplete records are rejected,
//! because the missing part may have marked the request as cancelled.

use std::fmt;

use coordinatool_hsm_protocol::action::{Action, ActionItem};
use lustreapi_sys::Fid;

use super::lctl_prefix::{self, Headings};

/// Maximum number of bytes of a request's user data that Lustre prints.
pub const PRINTED_DATA: usize = 5;

const ACTIONS: [Action; 4] = [Action::Archive, Action::Restore, Action::Remove, Action::Cancel];

/// Maximum number of characters of an invalid value that an error message quotes.
const MAX_QUOTED_CHARS: usize = 80;

/// A parsed line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Line {
    /// A line without a request: blank, only a parameter name, or part of a parameter that is not a request
    /// list.
    Empty,
    Record(Box<Record>),
}

/// A request as listed by the MDT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The request, with timestamp 0. Its user data may be truncated; see [`Record::data`].
    pub item: ActionItem,
    pub data: Data,
    pub state: State,
}

/// Whether the printed user data is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Data {
    /// The data is complete.
    Whole,
    /// The data has the maximum printed length, and the listing does not give the real length.
    MaybeCut,
    /// The data is truncated; this is its real length in bytes.
    CutFrom(u32),
}

/// The state of a request, which depends on the parameter that listed it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum State {
    /// From `active_requests`: the request was sent to a copytool and has not completed.
    Active {
        /// A user has asked to cancel the request.
        canceled: bool,
        /// UUID of the client mount that runs the copytool; empty if the line omits it.
        uuid: Box<str>,
        /// Number of bytes copied so far.
        done: u64,
    },
    /// From `actions`: the status of the record in the action log.
    Logged(LogStatus),
}

/// Status of a record in the MDT's action log (`ARS_*`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogStatus {
    /// Not yet sent to a copytool.
    Waiting,
    /// Sent to a copytool.
    Started,
    Failed,
    /// Cancelled by a user or by a timeout.
    Canceled,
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

/// The reason why a line cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LineError {
    #[error("the line is not valid UTF-8 text")]
    NotText,
    /// The line contains no `key=value` word.
    #[error("expected `key=value` fields, found `{0}`")]
    NoWords(String),
    /// A mandatory field is missing.
    #[error("`{0}=` is missing")]
    Missing(&'static str),
    /// The first or last field of the record is missing.
    #[error("`{0}=` is missing: the line was cut off, or wrapped by an editor or a mail program")]
    Torn(&'static str),
    /// A field is repeated, for example because two records share one line.
    #[error("`{0}=` appears twice")]
    Twice(&'static str),
    /// A value is invalid.
    #[error("`{key}={value}`: expected {expected}")]
    Bad {
        key: &'static str,
        /// The value, truncated if it is long.
        value: String,
        expected: &'static str,
    },
    /// The line prints more user data than its `datalen` field allows.
    #[error("`datalen={datalen}`, but the line contains {printed} bytes of data")]
    DataLength { datalen: u32, printed: usize },
}

/// The values of the `key=value` words in one line, in the order of [`KEYS`].
#[derive(Default)]
struct Words<'a> {
    found: [Option<&'a str>; KEYS.len()],
}

/// The keys that the parser uses. All others are skipped.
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
    /// Splits a line at spaces and tabs outside brackets.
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

    fn required(&self, key: &'static str) -> Result<&'a str, LineError> {
        self.get(key).ok_or(LineError::Missing(key))
    }

    /// Returns a bracketed value without its brackets.
    fn bracketed(&self, key: &'static str, expected: &'static str) -> Result<&'a str, LineError> {
        let value = self.required(key)?;
        let inside = value.strip_prefix('[').and_then(|value| value.strip_suffix(']'));
        inside.ok_or_else(|| bad(key, value, expected))
    }

    fn fid(&self, key: &'static str) -> Result<Fid, LineError> {
        let expected = "a FID such as [0x200000402:0x1:0x0]";
        let value = self.bracketed(key, expected)?;
        value.parse().map_err(|_| bad(key, value, expected))
    }

    fn hex(&self, key: &'static str) -> Result<u64, LineError> {
        let value = self.required(key)?;
        hex(value).ok_or_else(|| bad(key, value, "a number such as 0x0"))
    }

    fn decimal<N: std::str::FromStr>(&self, key: &'static str) -> Result<N, LineError> {
        let value = self.required(key)?;
        match value.parse() {
            Ok(number) if !value.starts_with('+') => Ok(number),
            _ => Err(bad(key, value, "a decimal number")),
        }
    }
}

fn quote(value: &str) -> String {
    let mut quoted: String = value.chars().take(MAX_QUOTED_CHARS).collect();
    if quoted.len() < value.len() {
        quoted.push_str("...");
    }
    quoted
}

fn bad(key: &'static str, value: &str, expected: &'static str) -> LineError {
    LineError::Bad { key, value: quote(value), expected }
}

/// Parses a number printed with `%#llx`. The kernel prints zero as `0x0` and glibc as `0`.
fn hex(text: &str) -> Option<u64> {
    match text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        Some(digits) if !digits.starts_with('+') => u64::from_str_radix(digits, 16).ok(),
        None if text == "0" => Some(0),
        _ => None,
    }
}

/// Decodes pairs of hexadecimal digits.
fn hex_bytes(text: &str) -> Option<Box<[u8]>> {
    let digits = text.as_bytes();
    if !digits.len().is_multiple_of(2) {
        return None;
    }
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let pair = |&[high, low]: &[u8; 2]| u8::try_from(digit(high)? * 16 + digit(low)?).ok();
    digits.as_chunks().0.iter().map(pair).collect()
}

/// Parses consecutive lines of a listing. It is stateful because a heading on an earlier line may name the
/// MDT of the records below it.
#[derive(Debug, Default)]
pub struct Lines {
    headings: Headings,
}

impl Lines {
    /// Parses the next line, with or without its line terminator. Also returns the name of the MDT's file
    /// system if the listing provides it.
    ///
    /// # Errors
    /// See [`parse_line`].
    pub fn read(&mut self, line: &[u8]) -> Result<(Line, Option<&str>), LineError> {
        let line = self.headings.decode(line);
        let line = lctl_prefix::Line::split(std::str::from_utf8(&line).map_err(|_| LineError::NotText)?);
        let (fsname, is_list) = self.headings.note(&line);
        let record = if is_list { parse_text(line.text)? } else { Line::Empty };
        Ok((record, fsname))
    }
}

/// Parses a single line, with or without its line terminator.
///
/// # Errors
/// Fails with the field that is missing or invalid. No part of such a line can be used.
pub fn parse_line(line: &[u8]) -> Result<Line, LineError> {
    Lines::default().read(line).map(|(line, _)| line)
}

/// Parses one record of `active_requests` or `actions`, after any prefix of `lctl` has been removed.
fn parse_text(line: &str) -> Result<Line, LineError> {
    if line.is_empty() {
        return Ok(Line::Empty);
    }
    let words = Words::split(line)?;

    // Only `actions`, the action log, has these keys.
    let is_from_action_log = ["lrh", "datalen", "status"].into_iter().any(|key| words.get(key).is_some());

    // A line that was cut off lacks its first or its last field. The keys of these two fields do not depend
    // on the Lustre version.
    let last_key = if is_from_action_log { "data" } else { "done" };
    for key in ["fid", last_key] {
        words.get(key).ok_or(LineError::Torn(key))?;
    }

    let action = words.action()?;
    let cookie = words.cookie()?;
    let (extent_offset, extent_length) = words.extent()?;
    let printed_data = words.printed_data()?;
    let data = words.data_completeness(printed_data.len())?;
    let state = if is_from_action_log { State::Logged(words.log_status()?) } else { words.active_state()? };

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
        data: printed_data,
        timestamp: 0,
        extra: "".into(),
    };
    Ok(Line::Record(Box::new(Record { item, data, state })))
}

/// The fields of a record that have a syntax of their own.
impl Words<'_> {
    fn action(&self) -> Result<Action, LineError> {
        let name = self.required("action")?;
        let action = ACTIONS.into_iter().find(|action| action.name() == name);
        action.ok_or_else(|| bad("action", name, "ARCHIVE, RESTORE, REMOVE or CANCEL"))
    }

    fn cookie(&self) -> Result<u64, LineError> {
        let value = self.required("compound/cookie")?;
        value
            .split_once('/')
            .and_then(|(compound, cookie)| hex(compound).and(hex(cookie)))
            .ok_or_else(|| bad("compound/cookie", value, "two numbers such as 0x0/0x617d23ef"))
    }

    /// Returns the offset and the length.
    fn extent(&self) -> Result<(u64, u64), LineError> {
        let value = self.required("extent")?;
        value
            .split_once('-')
            .and_then(|(offset, length)| Some((hex(offset)?, hex(length)?)))
            .ok_or_else(|| bad("extent", value, "offset and length such as 0x0-0xffffffffffffffff"))
    }

    fn printed_data(&self) -> Result<Box<[u8]>, LineError> {
        let expected = "hexadecimal digits in brackets";
        let digits = self.bracketed("data", expected)?;
        hex_bytes(digits).ok_or_else(|| bad("data", digits, expected))
    }

    /// Compares the number of `printed` bytes of user data with the real length, if the line gives it.
    fn data_completeness(&self, printed: usize) -> Result<Data, LineError> {
        if self.get("datalen").is_none() {
            return Ok(if printed == PRINTED_DATA { Data::MaybeCut } else { Data::Whole });
        }

        let datalen: u32 = self.decimal("datalen")?;
        match printed.cmp(&usize::try_from(datalen).unwrap_or(usize::MAX)) {
            std::cmp::Ordering::Less => Ok(Data::CutFrom(datalen)),
            std::cmp::Ordering::Equal => Ok(Data::Whole),
            std::cmp::Ordering::Greater => Err(LineError::DataLength { datalen, printed }),
        }
    }

    fn log_status(&self) -> Result<LogStatus, LineError> {
        let value = self.required("status")?;
        let found = LogStatus::NAMES.iter().find(|(name, _)| *name == value);
        let expected = "WAITING, STARTED, FAILED, CANCELED or SUCCEED";
        found.map(|(_, status)| *status).ok_or_else(|| bad("status", value, expected))
    }

    fn active_state(&self) -> Result<State, LineError> {
        Ok(State::Active {
            canceled: self.decimal::<u32>("canceled")? != 0,
            uuid: self.get("uuid").unwrap_or_default().into(),
            done: self.decimal("done")?,
        })
    }
}

impl fmt::Display for LogStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = Self::NAMES.iter().find(|(_, status)| status == self).map_or("", |(name, _)| name);
        f.write_str(name)
    }
}

#[cfg(test)]
pub(super) mod tests;
