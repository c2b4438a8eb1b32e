//! `coordinatool-mover` with archive directories, on the embedded Lustre.

mod availability;
mod copies;
mod identity;
mod interruptions;
mod maintenance;
mod outages;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use harness::{FileSet, MoverSettings, Request, Testbed};

fn native(bed: &Testbed, id: &str) -> MoverSettings {
    MoverSettings::new(bed, id, 1).native()
}

fn archive(files: &FileSet<'_>) {
    files.archive(&Request::default());
    files.wait_ended();
    files.wait_archived();
}

fn status(bed: &Testbed) -> String {
    // Long alerts are wrapped.
    String::from_utf8_lossy(&bed.client(&["status"], "").stdout)
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

fn wait_status(bed: &Testbed, text: &str) {
    bed.wait(&format!("the status shows `{text}`"), || status(bed).contains(text));
}

/// Waits for a line of the metrics, given without the prefix `lustre_hsm_mover_`.
fn wait_metric(bed: &Testbed, line: &str) {
    bed.wait(&format!("the metrics contain {line}"), || {
        let mut stream = UnixStream::connect(bed.api_socket()).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page.contains(&format!("lustre_hsm_mover_{line}\n"))
    });
}

/// Runs a mode that exits by itself. Returns its standard output, or its standard error if it fails.
fn run(bed: &Testbed, mover: &MoverSettings, arguments: &[&str]) -> Result<String, String> {
    let mover = arguments.iter().fold(mover.clone(), MoverSettings::argument);
    let output = mover.command(bed).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}
