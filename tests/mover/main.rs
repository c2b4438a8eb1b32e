//! `coordinatool-mover` with archive directories, on the embedded Lustre.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod availability;
mod cold;
mod identity;
mod interruptions;
mod maintenance;
mod outages;
mod reset_xattrs;

use std::path::Path;

use harness::native_mover::{archive, native, run, wait_metric};
use harness::{Testbed, Value};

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
