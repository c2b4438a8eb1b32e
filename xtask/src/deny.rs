//! `cargo xtask deny`: checks the dependencies against `deny.toml`.

use std::process::Command;

use crate::Result;
use crate::conda::{self, Tool};
use crate::process::{CommandExt, command};

const CARGO_DENY: Tool = Tool { program: "cargo-deny", package: "cargo-deny", version: "0.19.0" };

/// If this variable is set, it is an error that the advisory database cannot be fetched.
const REQUIRE_ADVISORIES_VARIABLE: &str = "COORDINATOOL_REQUIRE_ADVISORIES";
/// Limits the wait behind a firewall that drops packets.
const FETCH_TIMEOUT: &str = "60s";

pub fn run() -> Result {
    conda::install(&[CARGO_DENY])?;
    check_command().args(["licenses", "bans", "sources"]).run()?;

    // Fetch in a separate command: `check` has the same exit status for a failed fetch as for an advisory.
    let fetched = command("timeout").arg(FETCH_TIMEOUT).arg(CARGO_DENY.path()).args(["fetch", "db"]).run();
    if let Err(error) = fetched {
        let message =
            format!("advisories were NOT checked, because their database cannot be fetched: {error}");
        if std::env::var_os(REQUIRE_ADVISORIES_VARIABLE).is_some() {
            return Err(message.into());
        }
        eprintln!("warning: {message}");
        return Ok(());
    }

    check_command().args(["--disable-fetch", "advisories"]).run()
}

fn check_command() -> Command {
    let mut cargo_deny = command(CARGO_DENY.path());
    cargo_deny.args(["--workspace", "--locked", "check"]);
    cargo_deny
}
