//! The rows that the document shows: those that matter to a site, and every aim that may be missed. All others are in the raw
//! output beside it.

use std::path::Path;

use crate::table::{HEAD, Line};

/// By their names; they are shown in the order in which they are measured.
const SHOWN: &[&str] = &[
    "queue, no store",
    "memory for each queued request, no store",
    "queue, embedded",
    "memory for each queued request, embedded",
    "queue, redis",
    "queue, redis, of bare redis",
    "drain, 64 movers, one done + one recv per write, no store",
    "drain, 64 movers, one done + one recv per write, embedded",
    "drain, 64 movers, one done + one recv per write, redis",
    "drain, 64 movers, 16 dones per write, no store",
    "from queue to an idle mover, no store, p50",
    "from queue to an idle mover, embedded, p50",
    "the same, embedded, of 1.5 echoes and what the store waits for, p50",
    "from queue to an idle mover, redis, p50",
    "the same, redis, of 1.5 echoes and what the store waits for, p50",
    "from an event of Lustre to an idle mover (the difference of the two), of 1.5 echoes, p50",
    "restart until all are known, embedded",
    "restart until all are known, redis",
    "restart, redis, of bare HSCAN",
    "verbose status with 1000000 requests",
    "a mover's round trip during verbose status, longest",
    "coordinatool-client -Q, 1000000 lines",
    "10000000 requests: memory of the daemon at its height",
    "drain, 10000 movers, one done + one recv per write, no store",
    "10000 movers: memory for each",
];

const BEGIN: &str = "<!-- table of cargo bench --bench hsm -->\n";
const END: &str = "<!-- end of the table -->\n";

/// Puts these rows, and what they were measured on, between two lines of a document.
///
/// # Errors
/// When a row was not measured or the two lines are not there, which leaves the document as it is, or when it cannot be read or
/// written.
pub fn put_into(document: &Path, machine: &str, lines: &[Line]) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", document.display());
    if let Some(name) = SHOWN.iter().find(|name| lines.iter().all(|line| line.what() != **name)) {
        return Err(format!("{}: left as it is, since there is no `{name}`", document.display()));
    }
    let old = std::fs::read_to_string(document).map_err(failed)?;
    let parts = old.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) = parts.ok_or_else(|| format!("{}: no place for the table", document.display()))?;
    let shown = lines.iter().filter(|line| SHOWN.contains(&line.what()));
    let rows: String = shown.map(|line| line.markdown() + "\n").collect();
    let text = format!("{before}{BEGIN}```\n{machine}\n```\n\n{HEAD}\n{rows}{END}{after}");
    std::fs::write(document, text).map_err(failed)
}
