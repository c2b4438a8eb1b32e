//! The `restore_ahead*` configuration keys.

use std::path::PathBuf;

use coordinatool_base::config::parse_number;
use coordinatool_base::size;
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
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Settings {
    /// `None` disables restore-ahead.
    pub grouping: Option<Grouping>,
    /// When restore-ahead starts and how much it may restore.
    pub pace: Pace,
}

impl Settings {
    /// Parses a restore-ahead key.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> Result<(), ValueError> {
        let pace = &mut self.pace;
        match key {
            "restore_ahead" => self.grouping = grouping(value)?,
            "restore_ahead_after" => pace.after = parse_number(value, 1, 1000)? as usize,
            "restore_ahead_requests" => pace.requests = parse_number(value, 1, 1000)? as usize,
            "restore_ahead_bytes" => pace.bytes = size::parse(value)?,
            "restore_ahead_full" => pace.full = parse_number(value.trim_end_matches('%'), 1, 100)? as u8,
            _ => return Err(ValueError::UnknownKey(key.to_owned())),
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
