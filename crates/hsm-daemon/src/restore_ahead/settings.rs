//! The keys `restore_ahead*`.

use std::path::PathBuf;

use coordinatool_base::config::parse_int;
use coordinatool_hsm_core::restore_ahead::Pace;

use crate::config::work_limits::bytes;

/// What makes files a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grouping {
    /// They are in one directory.
    Directory,
    /// They were archived with one value of a hint.
    Hint {
        /// `NAME=`.
        prefix: String,
        /// The directory in which that is noted.
        index: PathBuf,
    },
    /// This program says so: it knows the archive's tapes, for instance.
    Command(Vec<String>),
}

/// What is restored ahead.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// `None`: nothing.
    pub grouping: Option<Grouping>,
    /// When, and how much.
    pub pace: Pace,
}

impl Settings {
    /// Takes a key; `None` for one that is not about this.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> Option<Result<(), String>> {
        let pace = &mut self.pace;
        Some(match key {
            "restore_ahead" => grouping(value).map(|grouping| self.grouping = grouping),
            "restore_ahead_after" => parse_int(value, 1, 1000).map(|files| pace.after = files as usize),
            "restore_ahead_requests" => parse_int(value, 1, 1000).map(|most| pace.requests = most as usize),
            "restore_ahead_bytes" => bytes(value).map(|bytes| pace.bytes = bytes),
            "restore_ahead_full" => {
                parse_int(value.trim_end_matches('%'), 1, 100).map(|full| pace.full = full as u8)
            }
            _ => return None,
        })
    }
}

fn grouping(value: &str) -> Result<Option<Grouping>, String> {
    let words = shlex::split(value).unwrap_or_default();
    let is_name = |name: &str| !name.is_empty() && !name.contains([',', '=']);
    match *words.iter().map(String::as_str).collect::<Vec<_>>() {
        ["off"] => Ok(None),
        ["directory"] => Ok(Some(Grouping::Directory)),
        ["hint", name, index] if is_name(name.trim_end_matches('=')) && index.starts_with('/') => {
            Ok(Some(Grouping::Hint {
                prefix: format!("{}=", name.trim_end_matches('=')),
                index: index.into(),
            }))
        }
        ["command", program, ..] if program.starts_with('/') => {
            Ok(Some(Grouping::Command(words[1..].to_vec())))
        }
        _ => Err(format!(
            "`{value}` is none of `off`, `directory`, `hint NAME /DIRECTORY` and `command /PROGRAM ARG...`"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groupings() {
        let hint = Grouping::Hint { prefix: "tag=".into(), index: "/a b".into() };
        assert_eq!(grouping("hint tag '/a b'"), Ok(Some(hint.clone())));
        assert_eq!(grouping("hint tag= '/a b'"), Ok(Some(hint)));
        assert_eq!(grouping("off"), Ok(None));
        for wrong in ["on", "hint tag", "hint a=b /x", "hint tag x", "command", "directory /x", "command '/x"]
        {
            assert!(grouping(wrong).is_err(), "{wrong}");
        }
    }
}
