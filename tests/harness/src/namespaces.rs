//! Runs a test in private namespaces, where it can change mounts or the network without root.

use std::process::Command;

use crate::current_test_name;

const INSIDE_VARIABLE: &str = "TEST_IN_OWN_NAMESPACES";

/// Returns true inside the namespaces. Otherwise runs the current test again in new ones, and returns false.
///
/// `options` are those of unshare(1). The shell command `set_up` runs there before the test.
///
/// # Panics
/// If the test fails in the namespaces.
pub fn rerun_in_namespaces(options: &[&str], set_up: &str) -> bool {
    if std::env::var_os(INSIDE_VARIABLE).is_some() {
        return true;
    }

    let status = Command::new("unshare")
        .args(options)
        .args(["--map-root-user", "sh", "-c", &format!(r#"{set_up} && exec "$@""#), "sh"])
        .arg(std::env::current_exe().unwrap())
        .args(["--exact", &current_test_name(), "--nocapture"])
        .env(INSIDE_VARIABLE, "1")
        .status()
        .expect("`unshare` (util-linux) is needed");
    assert!(status.success(), "the test failed with {status}; it needs user namespaces, and `{set_up}`");
    false
}
