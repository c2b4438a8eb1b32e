//! The `restore_ahead*` configuration keys.

use std::path::PathBuf;

use coordinatool_base::config::parse_int;
use coordinatool_hsm_core::restore_ahead::Pace;

use crate::config::work_limits::bytes;

/// How files are grouped into sets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grouping {
    /// Files in the same directory form a set.
    Directory,
    /// Files archived with the same value of a hint form a set.
    Hint {
        /// The hint's name followed by `=`.
        prefix: String,
        /// Directory of the hint index.
        index: PathBuf,
    },
    /// A program defines the sets, for example from the archive's tape layout.
    Command(Vec<String>),
}

/// Settings of restore-ahead.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// `None` disables restore-ahead.
    pub grouping: Option<Grouping>,
    /// When restore-ahead starts and how much it may restore.
    pub pace: Pace,
}

impl Settings {
    /// Parses a key. Returns `None` if it is not a restore-ahead key.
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
            "`{value}` is not one of `off`, `directory`, `hint NAME /DIRECTORY` or `command \
                 /PROGRAM ARG...`"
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
