//! Formats the values that several commands print.

use std::collections::HashMap;
use std::fmt;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use coordinatool_cli_common::console::{print, print_error, say};
use coordinatool_cli_common::table::{Table, columns};
pub(crate) use coordinatool_cli_common::text::json;
use coordinatool_cli_common::text::{count, moment, shown, size};
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::rule::Mode;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::deleted::{CopyState, Deleted};
use coordinatool_policy_core::file::{Attributes, FileType};
use serde::ser::{Serialize, SerializeMap, Serializer};

use crate::setup::SystemAccounts;

const NANOSECONDS_PER_SECOND: i64 = 1_000_000_000;

/// A path that is safe to print. In JSON it is the field `path`, and also `path_bytes` if it is not UTF-8.
#[derive(Debug, Clone)]
pub(crate) struct FilePath(pub PathBuf);

impl FilePath {
    pub(super) fn as_bytes(&self) -> &[u8] {
        self.0.as_os_str().as_bytes()
    }
}

impl fmt::Display for FilePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown(&self.0))
    }
}

impl Serialize for FilePath {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("path", &self.0.to_string_lossy())?;
        if self.0.to_str().is_none() {
            map.serialize_entry("path_bytes", self.as_bytes())?;
        }
        map.end()
    }
}

/// Caches the names of users and groups. An id without a name is shown as a number.
#[derive(Default)]
pub(super) struct Names {
    users: HashMap<u32, String>,
    groups: HashMap<u32, String>,
}

impl Names {
    pub(super) fn user(&mut self, uid: u32) -> String {
        let look_up = || SystemAccounts.user_name(uid).unwrap_or_else(|| uid.to_string());
        self.users.entry(uid).or_insert_with(look_up).clone()
    }

    pub(super) fn group(&mut self, gid: u32) -> String {
        let look_up = || SystemAccounts.group_name(gid).unwrap_or_else(|| gid.to_string());
        self.groups.entry(gid).or_insert_with(look_up).clone()
    }
}

pub(super) fn warn(message: &str) {
    print_error(&format!("warning: {message}"));
}

pub(super) fn print_json(value: &impl Serialize) {
    say(&json(value));
}

pub(super) fn print_table(table: &Table) {
    if !table.is_empty() {
        let mut text = String::new();
        table.print(columns(), &mut text);
        print(&text);
    }
}

pub(super) fn time(at: Timestamp) -> String {
    at.0.checked_mul(NANOSECONDS_PER_SECOND).map_or_else(|| format!("@{}", at.0), moment)
}

pub(super) fn amount(amount: Amount) -> String {
    match amount.files {
        0 => "0 files".to_owned(),
        files => format!("{} ({})", count(files, "file"), size(amount.bytes)),
    }
}

pub(super) fn mode_name(mode: Mode) -> &'static str {
    match mode {
        Mode::Active => "active",
        Mode::DryRun => "dry run",
        Mode::Paused => "paused",
    }
}

/// Returns `None` unless the file is a regular one.
pub(super) fn state_name(file: &Attributes) -> Option<&'static str> {
    if file.file_type == FileType::File { Some(file.hsm.state().name()) } else { None }
}

/// Returns a word for the place from which undelete would take the data of a deleted file, or for the state
/// of its copy.
pub(super) fn copy_name(file: &Deleted, is_quarantined: bool) -> &'static str {
    match file.copy {
        _ if is_quarantined => "quarantine",
        CopyState::Absent => "none",
        CopyState::Kept => "kept",
        CopyState::Removing => "removing",
        CopyState::Undeleting(_) => "undeleting",
        CopyState::Migrated(_) => "migrated",
        CopyState::Undeleted(_) => "undeleted",
        CopyState::HardLinkOf(_) => "link",
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;

    use super::*;

    #[test]
    fn no_name_sends_control_characters_to_a_terminal() {
        for name in [&b"a\x1b[2J"[..], b"a\nb", b"\xc2\x9b2J", b"\x7f", b"\x9b\xff"] {
            let path = FilePath(OsStr::from_bytes(name).into());
            assert!(!format!("{path}{}", json(&path)).contains(char::is_control), "{name:?}");
            let parsed: serde_json::Value = serde_json::from_str(&json(&path)).unwrap();
            match str::from_utf8(name) {
                Ok(text) => assert_eq!(parsed["path"], text),
                Err(_) => assert_eq!(parsed["path_bytes"], serde_json::json!(name)),
            }
        }
    }
}
