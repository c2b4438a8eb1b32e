//! Writes the table of `docs/reference/performance.md`. All other results are only in the benchmark's output.

use std::path::Path;

use crate::table::Line;

/// A row of the table.
struct Row {
    label: &'static str,
    /// The name of the output line with the result.
    result: &'static str,
    /// The label and the output line of the baseline without the daemon.
    limit: Option<(&'static str, &'static str)>,
}

const ROWS: &[Row] = &[
    Row { label: "queue requests, no store", result: "queue, no store", limit: None },
    Row { label: "queue requests, embedded store", result: "queue, embedded", limit: None },
    Row {
        label: "queue requests, redis",
        result: "queue, redis",
        limit: Some(("redis alone", "queue, bare redis")),
    },
    Row {
        label: "memory per queued request, no store",
        result: "memory per queued request, no store",
        limit: None,
    },
    Row {
        label: "memory per queued request, embedded store",
        result: "memory per queued request, embedded",
        limit: None,
    },
    Row {
        label: "complete requests, 64 movers, no store",
        result: "drain, 64 movers, one done + one recv per write, no store",
        limit: Some((
            "sockets alone",
            "drain, 64 movers, one done + one recv per write, no store: bare sockets",
        )),
    },
    Row {
        label: "complete requests, 64 movers, embedded store",
        result: "drain, 64 movers, one done + one recv per write, embedded",
        limit: None,
    },
    Row {
        label: "complete requests, 64 movers, redis",
        result: "drain, 64 movers, one done + one recv per write, redis",
        limit: Some(("redis alone", "drain, 64 movers, one done + one recv per write, redis: bare redis")),
    },
    Row {
        label: "complete requests 16 at a time, no store",
        result: "drain, 64 movers, 16 dones per write, no store",
        limit: Some(("sockets alone", "drain, 64 movers, 16 dones per write, no store: bare sockets")),
    },
    Row {
        label: "complete requests, 10,000 movers, no store",
        result: "drain, 10000 movers, one done + one recv per write, no store",
        limit: None,
    },
    Row {
        label: "latency to an idle mover, no store",
        result: "from queue to an idle mover, no store, p50",
        limit: Some(("one echo", "latency, bare echo p50")),
    },
    Row {
        label: "latency to an idle mover, embedded store",
        result: "from queue to an idle mover, embedded, p50",
        limit: Some(("one `fdatasync`", "latency, bare fdatasync p50")),
    },
    Row {
        label: "latency to an idle mover, redis",
        result: "from queue to an idle mover, redis, p50",
        limit: Some(("one redis round trip", "latency, bare redis round trip p50")),
    },
    Row {
        label: "from a completion to the next request, embedded Lustre",
        result: "embedded Lustre, from a completion to the next request: an idle mover, no store, p50",
        limit: Some((
            "a copytool without the daemon",
            "embedded Lustre, from a completion to the next request: a bare copytool, p50",
        )),
    },
    Row {
        label: "restart with a million requests, embedded store",
        result: "restart until all requests are recovered, embedded",
        limit: None,
    },
    Row {
        label: "restart with a million requests, redis",
        result: "restart until all requests are recovered, redis",
        limit: Some(("`HSCAN` alone", "restart, bare HSCAN")),
    },
    Row {
        label: "verbose status of a million requests",
        result: "verbose status with 1000000 requests",
        limit: None,
    },
    Row {
        label: "a mover's longest round trip during that status",
        result: "a mover's round trip during verbose status, longest",
        limit: None,
    },
    Row { label: "`coordinatool-client -Q`", result: "coordinatool-client -Q, 1000000 lines", limit: None },
    Row {
        label: "peak memory with 10 million requests",
        result: "10000000 requests: peak memory of the daemon",
        limit: None,
    },
    Row { label: "memory per mover connection", result: "10000 movers: memory per mover", limit: None },
];

const HEAD: &str = "| measurement | median (range) | without the daemon, in the same run |\n|---|---|---|";
const BEGIN: &str = "<!-- table of cargo bench --bench hsm -->\n";
const END: &str = "<!-- end of the table -->\n";

/// Replaces the text between the two marker lines of a document with the machine description and the table.
///
/// # Errors
/// Fails if a row was not measured, a marker is missing, or the document cannot be read or written.
pub fn write_table(document: &Path, machine: &str, lines: &[Line]) -> Result<(), String> {
    let failed = |error: std::io::Error| format!("{}: {error}", document.display());
    let summary = |name: &str| match lines.iter().find(|line| line.name() == name) {
        Some(line) => Ok(line.summary()),
        None => Err(format!("{} was not updated: `{name}` was not measured", document.display())),
    };
    let mut table = String::new();
    for row in ROWS {
        let limit = match row.limit {
            Some((label, name)) => format!("{label}: {}", summary(name)?),
            None => String::new(),
        };
        table += &format!("| {} | {} | {limit} |\n", row.label, summary(row.result)?);
    }
    let old = std::fs::read_to_string(document).map_err(failed)?;
    let parts = old.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        parts.ok_or_else(|| format!("{}: the table's markers are missing", document.display()))?;
    let text = format!("{before}{BEGIN}```\n{machine}\n```\n\n{HEAD}\n{table}{END}{after}");
    std::fs::write(document, text).map_err(failed)
}
