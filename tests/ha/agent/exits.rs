//! Exit codes of an agent that cannot start. systemd restarts it only after errors that may be temporary.

use std::process::Command;

use harness::{Programs, TestDirectory};

use super::support::Agent;

#[test]
fn only_configuration_errors_exit_with_64() {
    let other = Agent::start("exits");
    let taken = other.connect().peer_addr().unwrap().port().to_string();
    let used = other.file("agent");
    let directory = TestDirectory::new("exits-too");
    let state = directory.join("state").display().to_string();
    let loopback = ["--insecure-loopback", "--listen", "127.0.0.1"];
    for (code, options) in [
        (1, &["--network", "203.0.113.0/24"][..]),
        (64, &["--network", "nonsense"]),
        (64, &["--nonsense"]),
        (64, &["--tls-dir", "/nonexistent", "--listen", "127.0.0.1", "--port", "0"]),
        (1, &[&loopback[..], &["--port", &taken]].concat()),
        (1, &[&loopback[..], &["--port", "0", "--state-dir", &used]].concat()),
        (1, &[&loopback[..], &["--port", "0", "--state-dir", "/proc/none"]].concat()),
    ] {
        let mut command = Command::new(Programs::find_ha().path("coordinatool-agent"));
        command.env_remove("HALO_NET").env_remove("HALO_PORT").args(["--state-dir", &state]).args(options);
        let output = command.output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(code), "{options:?}: {stderr}");
        assert!(!stderr.is_empty(), "{options:?}");
    }
}
