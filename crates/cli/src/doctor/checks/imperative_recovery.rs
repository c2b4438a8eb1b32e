//! Checks that clients learn of a failover from the MGS, instead of waiting for their requests to time out.

use std::collections::BTreeMap;

use crate::doctor::facts::imperative_recovery::RecoveryState;
use crate::doctor::report::{Check, Finding, merge_equal_findings};

/// Returns the findings for the file systems of the MGS on this host. Returns no findings if this host is not
/// an MGS.
pub(super) fn findings(states: &BTreeMap<String, RecoveryState>) -> Vec<Finding> {
    merge_equal_findings(states.iter().map(|(fsname, state)| finding(fsname, state).with_subject(fsname)))
}

/// Only the state `disabled` stops the notifications, and only `full` shortens the recovery window
/// (`mgs_ir_update`, mgs/mgs_nids.c).
fn finding(fsname: &str, state: &RecoveryState) -> Finding {
    let check = Check::ImperativeRecovery;
    match state {
        RecoveryState::Full => check.ok("in effect for all clients"),
        RecoveryState::Startup => check
            .ok("clients are notified when a target restarts; the MGS has started recently, so recovery \
                 windows are longer for some minutes"),
        RecoveryState::Partial => check.warning(
            "some clients do not use imperative recovery. After a failover, the recovery of a target waits \
             until those clients have found the new server",
            "find the clients on which `lctl get_param mgc.*.ir_state` shows DISABLED, and mount them \
             without `noir`",
        ),
        RecoveryState::Disabled => check.warning(
            "disabled, so clients notice a failover only when their requests time out",
            format!("run `lctl set_param mgs.MGS.live.{fsname}=state=full` on the MGS"),
        ),
        RecoveryState::Unknown(word) => check.not_checked(
            format!("the MGS reports the unknown state `{word}`"),
            format!("run `lctl get_param mgs.MGS.live.{fsname}` on the MGS"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::assert_findings;
    use super::*;
    use crate::doctor::facts::imperative_recovery::parse;
    use crate::doctor::report::Status;

    #[test]
    fn each_state_of_a_file_system_is_reported() {
        let recorded = include_str!("../../../../../tests/data/lustre/mgs-live.2.15.txt");
        for (state, status, text) in [
            ("full", Status::Ok, "testfs: in effect"),
            ("startup", Status::Ok, "the MGS has started recently"),
            ("partial", Status::Warning, "noir"),
            ("disabled", Status::Warning, "mgs.MGS.live.testfs=state=full"),
            ("new", Status::NotChecked, "`new`"),
        ] {
            let output = recorded.replace("state: startup", &format!("state: {state}"));
            assert_findings(&findings(&parse(&output)), Check::ImperativeRecovery, &[(status, text)]);
        }
    }
}
