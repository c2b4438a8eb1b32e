//! Warns about the mounts and settings that would make a purge rule mistake files in use for unused files.

use std::time::Duration;

use coordinatool_cli_common::text::span;
use coordinatool_policy_core::config::Config;
use coordinatool_policy_core::ports::Result;
use coordinatool_policy_lustre::Lustre;

use super::Findings;
use super::lctl::get_param;

/// The check warns if `atime_diff` is larger than the rule's `age` divided by this number.
const MAX_ATIME_DIFF_DIVISOR: u32 = 10;

pub(super) fn check(config: &Config, lustre: &Lustre, findings: &mut Findings<'_>) -> Result<()> {
    let Some(age) = config.policy.purge_rules().filter_map(|(_, purge)| purge.age).min() else {
        return Ok(());
    };

    if !lustre.records_reads()? {
        findings.warning("mount", format!("mount: {}", crate::setup::NO_ATIME_WARNING));
    }
    findings.unchecked.push(
        "the mount options of other clients; if a client mounts Lustre with `noatime` or read-only, a \
         purge rule does not see that client's reads"
            .to_owned(),
    );

    let mut remote_mdts = Vec::new();
    for name in lustre.mdts()?.into_iter().map(|mdt| lustre.mdt_name(mdt)) {
        let atime_diff = match get_param(&format!("mdd.{name}.atime_diff")) {
            Ok(value) => value,
            Err(timeout) => {
                findings.unchecked.push(format!("`atime_diff` of {name}: {timeout}"));
                continue;
            }
        };
        match atime_diff.and_then(|value| value.trim().parse().ok()) {
            Some(seconds) if Duration::from_secs(seconds) > age / MAX_ATIME_DIFF_DIVISOR => {
                let message = format!(
                    "age: {name} updates a file's atime only if the stored atime is older than {}, so a \
                     file can be purged too early by up to that time; lower `mdd.{name}.atime_diff`",
                    span(Duration::from_secs(seconds))
                );
                findings.warning("age", message);
            }
            Some(_) => {}
            None => remote_mdts.push(name),
        }
    }
    if !remote_mdts.is_empty() {
        let mdts = remote_mdts.join(", ");
        findings.unchecked.push(format!(
            "`atime_diff` of {mdts}, which can be read only on an MDS; Lustre's default value is safe"
        ));
    }
    Ok(())
}
