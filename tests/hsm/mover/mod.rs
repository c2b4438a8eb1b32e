//! `coordinatool-mover` with archive directories, on the embedded Lustre.

mod availability;
mod cold;
mod copies;
mod identity;
mod interruptions;
mod maintenance;
mod outages;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;

use harness::{FileSet, MoverSettings, Request, Testbed, Value};

fn native(bed: &Testbed, id: &str) -> MoverSettings {
    MoverSettings::new(bed, id, 1).native()
}

fn archive(files: &FileSet<'_>) {
    files.archive(&Request::default());
    files.wait_ended();
    files.wait_archived();
}

fn wait_alert_about(bed: &Testbed, kind: &str, subject: &str) -> Value {
    bed.wait_for(&format!("the daemon raises {kind} for `{subject}`"), || {
        bed.alerts(kind).into_iter().find(|alert| alert["subject"] == subject)
    })
}

/// Waits until a mover reports a problem of its destination at `root`, and returns the alert's text.
fn wait_unavailable(bed: &Testbed, mover: &str, root: &Path) -> String {
    wait_alert_about(bed, "archive_unavailable", &format!("{mover} {}", root.display()))["text"].to_string()
}

fn wait_no_critical_alert(bed: &Testbed) {
    bed.wait("the critical alerts clear", || {
        bed.api_status()["alerts"].as_array().unwrap().iter().all(|alert| alert["level"] != "critical")
    });
}

/// Waits for a line of the metrics, given without the prefix `lustre_hsm_`.
fn wait_metric(bed: &Testbed, line: &str) {
    bed.wait(&format!("the metrics contain {line}"), || {
        let mut stream = UnixStream::connect(bed.api_socket()).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page.contains(&format!("lustre_hsm_{line}\n"))
    });
}

/// Runs a mode that exits by itself. Returns its standard output, or its standard error if it fails.
pub(crate) fn run(bed: &Testbed, mover: &MoverSettings, arguments: &[&str]) -> Result<String, String> {
    let mover = arguments.iter().fold(mover.clone(), MoverSettings::argument);
    let output = mover.command(bed).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}
