//! Verifies the demo's result: each file's content, and the result of each request at the MDT.

use std::path::{Path, PathBuf};
use std::process::Command;

use harness::ledger::{Entry, Status};

const EBADMSG: u16 = 74;

/// The expected result of a file's requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expected {
    /// All requests succeeded.
    Success,
    /// The archive request was cancelled, and the cancel request completed.
    Cancelled,
    /// A restore may have failed because the copy was damaged.
    DamageDetected,
}

/// One file of the demo.
pub struct Row {
    pub path: PathBuf,
    /// The FID, such as `0x200000402:0x1:0x0`.
    pub fid: String,
    /// The SHA-256 digest of the original content.
    pub before: String,
    pub expected: Expected,
    /// The expected number of requests.
    pub requests: usize,
}

/// Returns the SHA-256 digest of each file, using `sha256sum`.
pub fn digests(paths: &[PathBuf]) -> Vec<String> {
    let output = Command::new("sha256sum").arg("--").args(paths).output().expect("cannot run sha256sum");
    assert!(output.status.success(), "sha256sum: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8_lossy(&output.stdout);
    text.lines().map(|line| line.trim_start_matches('\\')[..64].to_owned()).collect()
}

/// Returns a description of each failed check. With `verbose`, also prints a table of all files.
pub fn check(root: &Path, rows: &[Row], ledger: &[Entry], verbose: bool) -> Vec<String> {
    let mut problems = Vec::new();
    let paths: Vec<PathBuf> = rows.iter().map(|row| row.path.clone()).collect();
    let after = digests(&paths);
    if verbose {
        println!(
            "\n{:<20} {:<22} {:<12}   {:<12} {:<7} requests and their results at the MDT",
            "file", "FID", "before", "after", "content"
        );
    }
    for (row, after) in rows.iter().zip(&after) {
        let name = row.path.strip_prefix(root).unwrap_or(&row.path).display().to_string();
        let same = *after == row.before;
        if !same {
            problems.push(format!("{name}: the content differs from the original"));
        }
        let entries: Vec<&Entry> = ledger.iter().filter(|entry| entry.fid == row.fid).collect();
        if entries.len() != row.requests {
            problems.push(format!("{name}: {} requests instead of {}", entries.len(), row.requests));
        }
        let ends: Vec<String> = entries.iter().map(|entry| end(entry)).collect();
        for entry in entries {
            if !is_expected(entry, row.expected) {
                problems.push(format!("{name}: {}", end(entry)));
            }
        }
        if verbose {
            println!(
                "{name:<20} {:<22} {:<12} {} {:<12} {:<7} {}",
                row.fid,
                &row.before[..12],
                if same { "=" } else { "!" },
                &after[..12],
                if same { "equal" } else { "DIFFERS" },
                ends.join(", ")
            );
        }
    }
    problems
}

fn end(entry: &Entry) -> String {
    let status = match entry.status {
        Status::Waiting => "WAITING",
        Status::Started => "STARTED",
        Status::Failed => "FAILED",
        Status::Cancelled => "CANCELED",
        Status::Succeeded => "SUCCEED",
    };
    match entry.errno() {
        0 => format!("{} {status}", entry.action),
        errno => format!("{} {status} (errno {errno})", entry.action),
    }
}

fn is_expected(entry: &Entry, expected: Expected) -> bool {
    match (expected, entry.action.as_str()) {
        (Expected::Cancelled, "ARCHIVE") => entry.status == Status::Cancelled,
        (Expected::Cancelled, "CANCEL") => entry.has_ended(),
        (Expected::DamageDetected, "RESTORE") if entry.errno() == EBADMSG => true,
        _ => entry.status == Status::Succeeded && entry.accepted_ends == 1,
    }
}
