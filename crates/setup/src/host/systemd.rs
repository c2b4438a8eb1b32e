//! Queries and controls units with `systemctl`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coordinatool_base::error::Result;

use super::program::{QUERY_TIMEOUT, command, run};
use crate::compare::{Activity, BootMount, UnitState};
use crate::service::mount_unit;

/// Longer than `TimeoutStartSec` of the HSM daemon, which recovers its queue before it is ready.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(16 * 60);

pub(super) async fn states(units: &[String]) -> Result<BTreeMap<String, UnitState>> {
    let properties = show(units, "--property=LoadState,ActiveState,UnitFileState").await?;
    Ok(units.iter().cloned().zip(properties.iter().map(|text| parse_state(text))).collect())
}

/// Returns those of `points` on which systemd mounts a file system at boot, from fstab(5) or a unit file.
pub(super) async fn boot_mounts(points: &BTreeSet<String>) -> Result<BTreeMap<String, BootMount>> {
    let mut units = Vec::new();
    for unit in points.iter().map(|point| mount_unit(point)) {
        let automount = format!("{}.automount", unit.trim_end_matches(".mount"));
        units.extend([unit, automount]);
    }
    let properties = show(&units, "--property=RequiredBy,WantedBy").await?;

    let mut mounts = BTreeMap::new();
    for (point, pair) in points.iter().zip(properties.as_chunks().0) {
        let [by_mount, by_automount] = pair.each_ref().map(|text| targets_that_start(text));
        if !by_automount.is_empty() {
            mounts.insert(point.clone(), BootMount::OnDemand);
        } else if by_mount.contains(&"local-fs.target") {
            mounts.insert(point.clone(), BootMount::Local);
        } else if !by_mount.is_empty() {
            mounts.insert(point.clone(), BootMount::Network);
        }
    }
    Ok(mounts)
}

fn targets_that_start(properties: &str) -> Vec<&str> {
    let lists = ["RequiredBy", "WantedBy"].into_iter().filter_map(|name| property(properties, name));
    lists.flat_map(str::split_whitespace).filter(|unit| unit.ends_with(".target")).collect()
}

/// Returns the properties of each unit, in the order of `units`.
async fn show(units: &[String], properties: &str) -> Result<Vec<String>> {
    if units.is_empty() {
        return Ok(Vec::new());
    }
    // Without `--all`, older versions omit the empty properties.
    let output = run(command("systemctl", &["show", "--all", properties]).args(units), QUERY_TIMEOUT).await?;
    Ok(output.split("\n\n").map(str::to_owned).collect())
}

fn property<'a>(properties: &'a str, name: &str) -> Option<&'a str> {
    properties.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='))
}

fn parse_state(properties: &str) -> UnitState {
    let value = |name| property(properties, name);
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
