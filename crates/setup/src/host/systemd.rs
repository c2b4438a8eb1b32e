//! Queries and controls units with `systemctl`.

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_base::error::Result;

use super::program::{QUERY_TIMEOUT, command, run};
use crate::compare::{Activity, UnitState};

/// Longer than `TimeoutStartSec` of the HSM daemon, which recovers its queue before it is ready.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(16 * 60);

pub(super) async fn states(units: &[String]) -> Result<BTreeMap<String, UnitState>> {
    if units.is_empty() {
        return Ok(BTreeMap::new());
    }
    let mut show = command("systemctl", &["show", "--property=LoadState,ActiveState,UnitFileState"]);
    let output = run(show.args(units), QUERY_TIMEOUT).await?;

    // An empty line separates the units, which are in the order of the arguments.
    Ok(units.iter().cloned().zip(output.split("\n\n").map(parse_state)).collect())
}

fn parse_state(properties: &str) -> UnitState {
    let value = |name: &str| properties.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
    UnitState {
        is_installed: value("LoadState").is_some_and(|state| state != "not-found"),
        is_enabled: value("UnitFileState") == Some("enabled"),
        activity: match value("ActiveState") {
            Some("active" | "reloading") => Activity::Running,
            Some("activating") => Activity::Starting,
            _ => Activity::Stopped,
        },
    }
}

/// Runs a verb of `systemctl`, which may be followed by options.
pub(super) async fn control(verb: &[&str], unit: &str) -> Result {
    match run(command("systemctl", verb).arg(unit), CONTROL_TIMEOUT).await {
        Ok(_) => Ok(()),
        Err(error) => Err(with_log(&error.to_string(), unit).await.into()),
    }
}

/// Appends the last line that a unit has logged, which usually gives the cause of a failed start.
pub(super) async fn with_log(error: &str, unit: &str) -> String {
    // Unlike `-u`, this match leaves out systemd's own messages about the unit.
    let arguments = [&format!("_SYSTEMD_UNIT={unit}"), "-n", "1", "-o", "cat", "--no-pager", "--quiet"];
    let line = run(&mut command("journalctl", &arguments), QUERY_TIMEOUT).await.unwrap_or_default();
    let error = error.trim_end_matches('.');
    match line.trim() {
        "" => format!("{error}; see `journalctl -u '{unit}'`"),
        line => format!("{error}; the last line of `journalctl -u '{unit}'` is: {line}"),
    }
}
