//! Steps that the tests of `coordinatool-mover` share.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use crate::{FileSet, MoverSettings, Request, Testbed};

pub fn native(bed: &Testbed, id: &str) -> MoverSettings {
    MoverSettings::new(bed, id, 1).native()
}

pub fn archive(files: &FileSet<'_>) {
    files.archive(&Request::default());
    files.wait_ended();
    files.wait_archived();
}

/// Waits for a line of the metrics, given without the prefix `lustre_hsm_`.
pub fn wait_metric(bed: &Testbed, line: &str) {
    bed.wait(&format!("the metrics contain {line}"), || {
        let mut stream = UnixStream::connect(bed.api_socket()).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n").unwrap();
        let mut page = String::new();
        stream.read_to_string(&mut page).unwrap();
        page.contains(&format!("lustre_hsm_{line}\n"))
    });
}

/// Runs a mode that exits by itself. Returns its standard output, or its standard error if it fails.
pub fn run(bed: &Testbed, mover: &MoverSettings, arguments: &[&str]) -> Result<String, String> {
    let mover = arguments.iter().fold(mover.clone(), MoverSettings::argument);
    let output = mover.command(bed).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}
