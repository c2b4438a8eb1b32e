//! Records each step of an action as a JSON line in a file that tests read (`--steps`).

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use crate::work::{Item, name};

/// A step in the processing of an action.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// The action arrived in an action list.
    Received,
    /// `llapi_hsm_action_begin` was called and succeeded.
    Begun,
    /// The action was abandoned without a call to `llapi_hsm_action_end`.
    Dropped,
    /// `llapi_hsm_action_end` is about to be called. The copytool no longer accesses the file.
    Ending,
    /// `llapi_hsm_action_end` has returned. Holds the errno passed to it, or its own errno if the call
    /// failed.
    Ended(i32),
}

/// Appends the line for a step. A single write keeps the lines of different threads and processes from
/// interleaving.
pub fn add(path: &Path, step: Step, item: &Item) -> io::Result<()> {
    let (word, errno) = match step {
        Step::Received => ("received", 0),
        Step::Begun => ("begun", 0),
        Step::Dropped => ("dropped", 0),
        Step::Ending => ("ending", 0),
        Step::Ended(errno) => ("ended", errno),
    };
    let mut data = String::with_capacity(item.data.len() * 2);
    for byte in &item.data {
        let _ = write!(data, "{byte:02x}");
    }
    let line = format!(
        "{{\"step\":\"{word}\",\"action\":\"{}\",\"fid\":\"{}\",\"cookie\":{},\"archive_id\":{},\"hai_len\":{},\
         \"data\":\"{data}\",\"errno\":{errno},\"pid\":{},\"mover\":\"{}\"}}\n",
        name(item.action),
        item.fid.to_string().trim_matches(['[', ']']),
        item.cookie,
        item.archive_id,
        item.bytes.len(),
        std::process::id(),
        std::env::var("COORDINATOOL_CLIENT_ID").unwrap_or_default(),
    );
    File::options().append(true).create(true).open(path)?.write_all(line.as_bytes())
}
