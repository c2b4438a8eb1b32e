//! Reads parameters with `lctl get_param`, which can block while a target is stuck.

use std::time::Duration;

use coordinatool_cli_common::text::span;
use coordinatool_system::program::{self, Keep, RunError};
use tokio::process::Command;

const TIMEOUT: Duration = Duration::from_secs(10);
const MAX_OUTPUT_BYTES: usize = 1 << 20;

/// `lctl` was killed, so it is unknown whether this host has the parameter.
#[derive(Debug, thiserror::Error)]
#[error("`lctl get_param {parameter}` did not finish within {}", span(*.limit))]
pub(super) struct LctlTimeout {
    parameter: String,
    limit: Duration,
}

/// Returns `None` if this host lacks the parameter, or has no working `lctl`.
pub(super) fn get_param(parameter: &str) -> Result<Option<String>, LctlTimeout> {
    get_param_with(program::command("lctl"), parameter, TIMEOUT)
}

fn get_param_with(
    mut lctl: Command,
    parameter: &str,
    limit: Duration,
) -> Result<Option<String>, LctlTimeout> {
    lctl.args(["get_param", "-n", parameter]);
    match program::run_blocking(&mut lctl, Keep::All(MAX_OUTPUT_BYTES), limit) {
        Ok(run) if run.status.success() => Ok(Some(run.output.text())),
        Err(RunError::Timeout) => Err(LctlTimeout { parameter: parameter.to_owned(), limit }),
        Ok(_) | Err(_) => Ok(None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get_from_script(script: &str, limit: Duration) -> Result<Option<String>, LctlTimeout> {
        let mut lctl = program::command("sh");
        lctl.args(["-c", script, "lctl"]);
        get_param_with(lctl, "mdd.a", limit)
    }

    #[test]
    fn a_hung_lctl_is_not_mistaken_for_a_missing_parameter() {
        let long = Duration::from_secs(600);
        assert_eq!(get_from_script("echo $*", long).unwrap().as_deref(), Some("get_param -n mdd.a\n"));
        assert_eq!(get_from_script("exit 2", long).unwrap(), None);
        assert_eq!(get_param_with(program::command("/nonexistent"), "mdd.a", long).unwrap(), None);

        let timeout = get_from_script("exec sleep 1000", Duration::from_millis(50)).unwrap_err();
        assert_eq!(timeout.parameter, "mdd.a");
    }
}
