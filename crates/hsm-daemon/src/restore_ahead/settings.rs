//! The `restore_ahead*` configuration keys.

use std::path::PathBuf;

use coordinatool_config::defaults;
use coordinatool_config::keys::RestoreAheadKey;
use coordinatool_hsm_core::restore_ahead::Pace;

use crate::config::ValueError;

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
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `None` disables restore-ahead.
    pub grouping: Option<Grouping>,
    /// When restore-ahead starts and how much it may restore.
    pub pace: Pace,
}

impl Default for Settings {
    fn default() -> Self {
        let pace = Pace {
            after: defaults::restore_ahead_after(),
            requests: defaults::restore_ahead_requests(),
            bytes: defaults::restore_ahead_bytes(),
            full: defaults::restore_ahead_full(),
        };
        Self { grouping: None, pace }
    }
}

impl Settings {
    pub(crate) fn set(&mut self, key: RestoreAheadKey) -> Result<(), ValueError> {
        match key {
            RestoreAheadKey::Grouping(value) => self.grouping = grouping(&value)?,
            RestoreAheadKey::After(count) => self.pace.after = count,
            RestoreAheadKey::Requests(count) => self.pace.requests = count,
            RestoreAheadKey::Bytes(bytes) => self.pace.bytes = bytes,
            RestoreAheadKey::Full(percent) => self.pace.full = percent,
        }
        Ok(())
    }
}

fn grouping(value: &str) -> Result<Option<Grouping>, ValueError> {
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
        _ => Err(ValueError::not_one_of(
            value,
            "`off`, `directory`, `hint NAME /DIRECTORY` or `command /PROGRAM ARG...`",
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
