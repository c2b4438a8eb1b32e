//! Reads the mock resource agent's files, which record the real state independently of the manager.

use std::fs;
use std::path::Path;

/// An entry in the resource agent's history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    pub host: String,
    /// `start`, `stop`, `monitor` or `probe`. `DOUBLE` is a start while the resource was active elsewhere,
    /// and `GHOST` is an action on a host that was powered off.
    pub what: String,
    pub resource: String,
    /// `begin` or the exit code. For `DOUBLE`, the other host.
    pub code: String,
}

/// Returns all records, oldest first.
pub(super) fn history(directory: &Path) -> Vec<Record> {
    let text = fs::read_to_string(directory.join("history")).unwrap_or_default();
    let record = |line: &str| {
        let mut words = line.split(' ').map(str::to_owned);
        match (words.next(), words.next(), words.next(), words.next(), words.next()) {
            (Some(host), Some(what), Some(resource), Some(code), None) => {
                Record { host, what, resource, code }
            }
            _ => panic!("invalid line in the history: {line}"),
        }
    };
    text.lines().map(record).collect()
}

/// Returns the sorted `(resource, host)` pairs that are active.
pub(super) fn active(directory: &Path) -> Vec<(String, String)> {
    let mut found: Vec<(String, String)> = fs::read_dir(directory.join("active"))
        .expect("cannot list the active resources")
        .flatten()
        .filter_map(|entry| {
            let name = entry.file_name().into_string().ok()?;
            let (resource, host) = name.rsplit_once('.')?;
            Some((resource.to_owned(), host.to_owned()))
        })
        .collect();
    found.sort();
    found
}

/// Returns the `DOUBLE` and `GHOST` records, which must never occur.
pub(super) fn violations(directory: &Path) -> Vec<Record> {
    let mut found = history(directory);
    found.retain(|record| matches!(record.what.as_str(), "DOUBLE" | "GHOST"));
    found
}
