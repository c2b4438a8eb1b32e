//! Checks Lustre itself: its version, the client mount, and the HSM parameters of the MDTs.

use coordinatool_base::duration::span;
use coordinatool_hsm_api::{AlertKind, Status as DaemonStatus};
use lustreapi_sys::version::{self, Version};

use crate::doctor::facts::lustre::{Copytool, Mdt, MgsLogs, Unreadable};
use crate::doctor::facts::{HsmFacts, MountFacts, MountState, Service};
use crate::doctor::report::{Check, Finding, merge_equal_findings};

const OLDEST_SUPPORTED: Version = [2, 12, 0];
/// Before this version, `llog_print` also prints the settings that were deleted (Lustre commit 2a5b50d207).
const FIRST_TO_OMIT_DELETED_SETTINGS: Version = [2, 15, 0];
/// Lustre's default for `max_requests` (`mdt_hsm_cdt_init`, mdt/mdt_coordinator.c).
const DEFAULT_MAX_REQUESTS: u64 = 3;
/// The value that the installation guide sets.
const RECOMMENDED_MAX_REQUESTS: u64 = 1000;

const HSM_CONTROL: &str = "hsm_control";
const MAX_REQUESTS: &str = "hsm.max_requests";

const STOP_COPYTOOLS: &str = "find each client with `lctl get_param llite.*.uuid`; stop every copytool \
                              except the daemon, or restart it as a mover (unit coordinatool-mover@)";

/// Finds the version in the output of `lctl get_param -n version`: `2.15.5`, or `lustre: 2.5.3` in old
/// releases.
fn parse_version(output: &str) -> Option<(Version, &str)> {
    let text =
        output.split_whitespace().find(|word| word.starts_with(|first: char| first.is_ascii_digit()))?;
    Some((version::parse(text)?, text))
}

pub(super) fn version(output: &Result<String, Unreadable>) -> Finding {
    let check = Check::LustreVersion;
    let how = "run `lctl get_param version` on the Lustre servers and on the daemon's host";
    let [major, minor, _] = OLDEST_SUPPORTED;
    match output.as_deref().map(|output| parse_version(output).ok_or(output)) {
        Ok(Ok((version, text))) if version >= OLDEST_SUPPORTED => check.ok(format!("{text} on this host")),
        Ok(Ok((_, text))) => check.failed(
            format!("{text} on this host is not supported"),
            format!("upgrade Lustre to {major}.{minor} or later"),
        ),
        Ok(Err(output)) => check.not_checked(format!("cannot parse the version {:?}", output.trim()), how),
        Err(reason) => check.not_checked(reason.to_string(), how),
    }
}

pub(super) fn mount(facts: &MountFacts) -> Finding {
    let path = facts.path.display();
    match &facts.state {
        MountState::Responds { fsname } => Check::Mount.ok(format!("{path} is in {fsname} and responds")),
        MountState::Hangs { timeout } => Check::Mount.failed(
            format!("{path} did not respond within {}", span(*timeout)),
            "run `lctl get_param mdc.*.mds_server_uuid`; start or fail over each MDT whose state is not \
             FULL",
        ),
        MountState::Error(error) => Check::Mount.failed(
            error,
            "give an existing directory in Lustre; `findmnt -t lustre` lists the mounted file systems",
        ),
    }
}

/// Returns whether HSM is switched on for an MDT, now or persistently. An MDT starts with its coordinator
/// stopped (`mdt_hsm_cdt_init`, mdt/mdt_coordinator.c).
pub(super) fn is_hsm_configured(facts: &HsmFacts) -> bool {
    let is_started = |mdt: &Mdt| mdt.hsm_control.as_deref().is_some_and(|state| state != "stopped");
    let is_persistent = |logs: &MgsLogs| {
        logs.by_mdt.keys().any(|mdt| persistent_value(logs, mdt, HSM_CONTROL) == Some("enabled"))
    };
    facts.mdts.as_ref().is_ok_and(|mdts| mdts.local.values().any(is_started))
        || facts.mgs_logs.as_ref().is_ok_and(is_persistent)
}

/// Checks the HSM parameters of the MDTs and their registered copytools. `version` is the Lustre version of
/// this host.
pub(super) fn mdt_findings(facts: &HsmFacts, version: &Result<String, Unreadable>) -> Vec<Finding> {
    let version = version.as_deref().ok().and_then(parse_version).map(|(version, _)| version);
    let checks = MdtChecks {
        facts,
        all_mdts: format!("mdt.{}-MDT*", facts.fsname.as_deref().unwrap_or("*")),
        logs_omit_deleted_settings: version.is_some_and(|version| version >= FIRST_TO_OMIT_DELETED_SETTINGS),
    };

    // `hsm_control` must be enabled now, and after a restart of the MDT.
    let mut findings = checks.check_current_value(Check::HsmControl, HSM_CONTROL, |mdt| {
        Some(checks.hsm_control(mdt.hsm_control.as_ref()?))
    });
    findings.extend(checks.check_stored_value(
        Check::HsmControlPersistent,
        HSM_CONTROL,
        "enabled",
        |value| value == "enabled",
    ));

    // An MDS needs a udev rule to apply stored parameters. Skip this check if there is no Lustre version: the
    // demos simulate Lustre, and need no udev rule.
    if version.is_some() {
        findings.extend(missing_udev_rule(facts));
    }

    // `max_requests` must be above Lustre's very low default, now and after a restart.
    findings.extend(checks.check_current_value(Check::MaxRequests, MAX_REQUESTS, |mdt| {
        Some(checks.max_requests(mdt.max_requests?))
    }));
    let suggested = checks.suggested_max_requests();
    findings.extend(checks.check_stored_value(
        Check::MaxRequestsPersistent,
        MAX_REQUESTS,
        &suggested,
        is_above_default,
    ));

    // No other copytool may compete with the daemon.
    findings.extend(checks.check_current_value(Check::Copytools, "hsm.agents", |mdt| {
        Some(checks.copytools(mdt.copytools.as_ref()?))
    }));
    merge_equal_findings(findings)
}

fn is_above_default(max_requests: &str) -> bool {
    max_requests.parse().is_ok_and(|limit: u64| limit > DEFAULT_MAX_REQUESTS)
}

fn missing_udev_rule(facts: &HsmFacts) -> Option<Finding> {
    let is_mds = facts.mdts.as_ref().is_ok_and(|mdts| !mdts.local.is_empty());
    if !is_mds || facts.has_udev_rule {
        return None;
    }
    Some(Check::HsmControlPersistent.warning(
        "this MDS lacks Lustre's udev rule, so `lctl set_param -P` has no effect on it",
        "install 99-lustre.rules from the Lustre package in /etc/udev/rules.d, then run `udevadm control \
         --reload`",
    ))
}

struct MdtChecks<'a> {
    facts: &'a HsmFacts,
    /// The `lctl` pattern for all MDTs of the file system.
    all_mdts: String,
    /// Whether the MGS's logs are known to omit deleted settings.
    logs_omit_deleted_settings: bool,
}

impl MdtChecks<'_> {
    /// Checks a parameter's current value on each MDT. `judge` returns `None` if the value could not be read.
    fn check_current_value(
        &self,
        check: Check,
        parameter: &str,
        judge: impl Fn(&Mdt) -> Option<Finding>,
    ) -> Vec<Finding> {
        let how = format!(
            "run `ctool doctor` or `lctl get_param {}.{parameter}` as root on each MDS",
            self.all_mdts
        );
        let mdts = match &self.facts.mdts {
            Ok(mdts) if !mdts.local.is_empty() => mdts,
            Ok(_) => {
                return vec![check.not_checked("no MDT of the file system is mounted on this host", how)];
            }
            Err(reason) => return vec![check.not_checked(reason.to_string(), how)],
        };

        let unreadable =
            || check.not_checked(format!("cannot read {parameter}; you may need to be root"), &how);
        let local =
            mdts.local.iter().map(|(name, mdt)| judge(mdt).unwrap_or_else(unreadable).with_subject(name));
        let remote = mdts
            .remote
            .iter()
            .map(|name| check.not_checked("not mounted on this host", &how).with_subject(name));
        local.chain(remote).collect()
    }

    /// Checks the value that a parameter will have after each MDT restarts, according to the MGS logs.
    /// `is_good` judges the value. `suggested` appears only in the suggested fix; nothing is changed.
    fn check_stored_value(
        &self,
        check: Check,
        parameter: &str,
        suggested: &str,
        is_good: fn(&str) -> bool,
    ) -> Vec<Finding> {
        let logs = match &self.facts.mgs_logs {
            Ok(logs) => logs,
            Err(reason) => {
                let how = "run `ctool doctor` or `lctl --device MGS llog_print params` as root on the MGS";
                return vec![check.not_checked(reason.to_string(), how)];
            }
        };

        let fix = self.set_persistently(parameter, suggested);
        let mut findings = Vec::new();
        for mdt in logs.by_mdt.keys() {
            let finding = match persistent_value(logs, mdt, parameter) {
                Some(value) if !is_good(value) => check
                    .warning(format!("a restart or failover of the MDT sets the parameter to {value}"), &fix),
                Some(value) if self.logs_omit_deleted_settings => {
                    check.ok(format!("stored on the MGS as {value}"))
                }
                Some(value) => check.not_checked(
                    format!(
                        "the MGS lists the value {value}, but the setting may have been deleted: before \
                         Lustre 2.15, deleted settings stay in the list"
                    ),
                    format!("check whether the MDT has this value after its next restart, or {fix}"),
                ),
                None => check.warning(not_stored(parameter), &fix),
            };
            findings.push(finding.with_subject(mdt));
        }
        findings
    }

    fn set_persistently(&self, parameter: &str, value: &str) -> String {
        format!("run `lctl set_param -P {}.{parameter}={value}` on the MGS", self.all_mdts)
    }

    /// Returns the value to suggest for `max_requests`: the current one, if an administrator has already
    /// raised it.
    fn suggested_max_requests(&self) -> String {
        let current =
            self.facts.mdts.iter().flat_map(|mdts| mdts.local.values()).filter_map(|mdt| mdt.max_requests);
        current
            .filter(|limit| *limit > DEFAULT_MAX_REQUESTS)
            .min()
            .unwrap_or(RECOMMENDED_MAX_REQUESTS)
            .to_string()
    }

    /// The states are those of `cdt_mdt_state2str` (mdt/mdt_internal.h).
    fn hsm_control(&self, state: &str) -> Finding {
        let check = Check::HsmControl;
        let fix = format!("run `lctl set_param {}.{HSM_CONTROL}=enabled` on the MDS", self.all_mdts);
        match state {
            "enabled" => check.ok("enabled"),
            "disabled" => check.failed("disabled, so the MDT accepts requests but dispatches none", fix),
            "init" => check.warning(
                "the MDT's coordinator is still starting",
                "wait until the MDT has finished its recovery, then run `ctool doctor` again",
            ),
            state => check.failed(format!("{state}, so the MDT rejects all HSM requests"), fix),
        }
    }

    fn max_requests(&self, limit: u64) -> Finding {
        let check = Check::MaxRequests;
        let fix = self.set_persistently(MAX_REQUESTS, &self.suggested_max_requests());
        match limit {
            0 => check.failed("0, so the MDT dispatches no requests", fix),
            1..=DEFAULT_MAX_REQUESTS => check.warning(
                format!(
                    "the MDT dispatches only {limit} requests at a time, which is too few to keep movers \
                     busy or to reorder requests"
                ),
                fix,
            ),
            _ => check.ok(limit.to_string()),
        }
    }

    /// Judges the copytools that are registered with one MDT. The MDT sends each request to the least loaded
    /// copytool that serves its archive id (`mdt_hsm_find_best_agent`, mdt/mdt_hsm_cdt_agent.c), so a second
    /// copytool takes requests away from the daemon.
    fn copytools(&self, copytools: &[Copytool]) -> Finding {
        let check = Check::Copytools;
        if copytools.is_empty() {
            return check.failed(
                "no copytool is registered, not even the daemon",
                "enable hsm_control and start the daemon; it then registers by itself",
            );
        }

        let clients = copytools.iter().map(|one| one.client_uuid.as_str()).collect::<Vec<_>>().join(", ");
        if share_an_archive_id(copytools) {
            return self.competing_copytools(copytools.len(), &clients);
        }

        // The MDT's list does not show which copytool is the daemon, so the daemon's state decides.
        match &self.facts.daemon {
            Service::Running(status) if is_unregistered(status) => check.failed(
                format!("the daemon is not registered as a copytool, but the client {clients} is"),
                STOP_COPYTOOLS,
            ),
            Service::Down(_) => check.warning(
                format!("the daemon is down, but the client {clients} is registered as a copytool"),
                format!(
                    "ignore this if that client is the daemon's own Lustre mount; otherwise \
                     {STOP_COPYTOOLS}"
                ),
            ),
            // These copytools share no archive id, so they do not compete for requests.
            _ if copytools.len() > 1 => {
                check.ok(format!("{} copytools are registered, for separate archive ids", copytools.len()))
            }
            Service::Running(_) => check.ok("no other copytool; only the daemon is registered"),
            // The daemon's state is unknown, so the copytool may well be the daemon.
            _ => check.ok(format!("only one copytool is registered, on the client {clients}")),
        }
    }

    fn competing_copytools(&self, registered: usize, clients: &str) -> Finding {
        // A standby does not register as a copytool. But a daemon that has failed stays registered until
        // Lustre evicts its client.
        let failed_daemons =
            self.facts.failover().map_or(0, |group| group.standbys().filter(|peer| !peer.healthy).count());
        if registered <= 1 + failed_daemons {
            return Check::Copytools.warning(
                format!(
                    "the clients {clients} are registered as copytools; one registration may be left over \
                     from a failed daemon"
                ),
                "if the failed daemon hangs, kill it; otherwise wait until the MDT has evicted that \
                 daemon's Lustre client",
            );
        }

        let detail = format!("several copytools compete for the same archive ids, on the clients {clients}");
        Check::Copytools.failed(detail, STOP_COPYTOOLS)
    }
}

fn is_unregistered(daemon: &DaemonStatus) -> bool {
    daemon.alerts.iter().any(|alert| AlertKind::from_name(&alert.kind) == AlertKind::NotRegistered)
}

/// Describes the consequence of a parameter that is not persistent.
fn not_stored(parameter: &str) -> String {
    let consequence = if parameter == HSM_CONTROL {
        "HSM is off".to_owned()
    } else {
        format!("it is {DEFAULT_MAX_REQUESTS}")
    };
    format!("not stored on the MGS, so {consequence} after a restart or failover of the MDT")
}

/// Returns whether any two of the copytools serve the same archive id.
fn share_an_archive_id(copytools: &[Copytool]) -> bool {
    copytools.iter().enumerate().any(|(index, one)| {
        copytools[..index].iter().any(|other| {
            one.archive_ids.is_empty()
                || other.archive_ids.is_empty()
                || one.archive_ids.iter().any(|id| other.archive_ids.contains(id))
        })
    })
}

/// Returns the value that the MGS sets for an MDT's parameter when the MDT starts.
///
/// An MDT applies its own log first and then that of `set_param -P` (`mgc_process_config`,
/// mgc/mgc_request.c), so the last matching record wins. The records have these forms
/// (`class_config_yaml_output`, obdclass/obd_config.c):
///
/// ```text
/// - { index: 41, event: conf_param, device: fs-MDT0000, parameter: mdt.hsm_control=enabled }
/// - { index: 2, event: set_param, device: general, parameter: mdt.*.hsm_control, value: enabled }
/// ```
fn persistent_value<'a>(logs: &'a MgsLogs, mdt: &str, parameter: &str) -> Option<&'a str> {
    fn settings(log: &str) -> impl DoubleEndedIterator<Item = &str> {
        log.lines().filter_map(|line| line.trim_end().split_once(", parameter: ")?.1.strip_suffix(" }"))
    }
    let full_name = format!("mdt.{mdt}.{parameter}");
    let from_set_param = settings(&logs.params).rev().find_map(|setting| {
        let (pattern, value) = setting.split_once(", value: ")?;
        matches_pattern(pattern, &full_name).then_some(value)
    });
    from_set_param.or_else(|| {
        let mut own = settings(logs.by_mdt.get(mdt)?).rev();
        own.find_map(|setting| setting.strip_prefix("mdt.")?.strip_prefix(parameter)?.strip_prefix('='))
    })
}

/// Matches a parameter name as `lctl` does: the dots become slashes, and the result is a glob(3) pattern.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    let options = glob::MatchOptions { require_literal_separator: true, ..glob::MatchOptions::new() };
    glob::Pattern::new(&pattern.replace('.', "/"))
        .is_ok_and(|pattern| pattern.matches_with(&name.replace('.', "/"), options))
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::{Alert, Daemon, Failover};

    use super::super::tests::{assert_findings, hsm_facts};
    use super::*;
    use crate::doctor::report::Status::{self, Failed, NotChecked, Warning};

    const OK: Status = Status::Ok;

    fn findings(facts: &HsmFacts) -> Vec<Finding> {
        mdt_findings(facts, &Ok("2.17.57\n".into()))
    }

    #[test]
    fn versions_from_2_12_are_supported() {
        for (output, expected) in [
            (Ok("2.17.57_62_gc881f8e\n"), (OK, "2.17.57_62_gc881f8e on this host")),
            (Ok("2.12.9\n"), (OK, "2.12.9")),
            (Ok("2.10.8\n"), (Failed, "2.12 or later")),
            (Ok("lustre: 2.5.3\nkernel: patchless_client\n"), (Failed, "2.5.3")),
            (Ok("unknown\n"), (NotChecked, "cannot parse")),
            (Err(Unreadable::NoLctl), (NotChecked, "lctl is not installed")),
        ] {
            let output = output.map(str::to_owned);
            assert_findings(&[version(&output)], Check::LustreVersion, &[expected]);
        }
    }

    #[test]
    fn current_parameters_are_judged() {
        for (parameter, check, expected) in [
            ("hsm_control=enabled", Check::HsmControl, (OK, "fs-MDT0000: enabled")),
            (
                "hsm_control=disabled",
                Check::HsmControl,
                (Failed, "set_param mdt.fs-MDT*.hsm_control=enabled"),
            ),
            ("hsm_control=stopped", Check::HsmControl, (Failed, "rejects all")),
            ("hsm_control=init", Check::HsmControl, (Warning, "starting")),
            ("hsm.max_requests=0", Check::MaxRequests, (Failed, "no requests")),
            ("hsm.max_requests=3", Check::MaxRequests, (Warning, "-P mdt.fs-MDT*.hsm.max_requests=1000")),
            ("hsm.max_requests=4", Check::MaxRequests, (OK, "4")),
            ("hsm_control=enabled", Check::Copytools, (NotChecked, "cannot read hsm.agents")),
        ] {
            assert_findings(
                &findings(&hsm_facts(&format!("mdt.fs-MDT0000.{parameter}"))),
                check,
                &[expected],
            );
        }
    }

    #[test]
    fn mdts_on_other_hosts_are_not_checked() {
        let client = findings(&hsm_facts(""));
        assert!(client.len() == 5 && client.iter().all(|finding| finding.status == NotChecked), "{client:?}");

        let mut server = hsm_facts("mdt.fs-MDT0000.hsm_control=enabled");
        server.mdts.as_mut().unwrap().remote.insert("fs-MDT0001".into());
        let expected = [(OK, "fs-MDT0000: enabled"), (NotChecked, "fs-MDT0001: not mounted on this host")];
        assert_findings(&findings(&server), Check::HsmControl, &expected);
    }

    #[test]
    fn competing_copytools_are_a_failure() {
        let running = || Service::Running(Box::default());
        let alerts = vec![Alert { kind: "not_registered".into(), ..Alert::default() }];
        let unregistered = Service::Running(Box::new(DaemonStatus { alerts, ..DaemonStatus::default() }));
        let with_standby = |healthy| {
            let failover =
                Failover { daemons: vec![Daemon { healthy, ..Daemon::default() }], ..Failover::default() };
            Service::Running(Box::new(DaemonStatus { failover: Some(failover), ..DaemonStatus::default() }))
        };
        for (archive_ids, daemon, expected) in [
            (&[][..], running(), (Failed, "no copytool")),
            (&["ANY"], running(), (OK, "only the daemon")),
            (&["ANY"], Service::NotInUse, (OK, "only one copytool")),
            (&["ANY"], Service::Down(String::new()), (Warning, "the daemon is down")),
            (&["ANY"], unregistered, (Failed, "the daemon is not registered")),
            (&["ANY", "2"], running(), (Failed, "clients u0, u1")),
            (&["1,2", "3", "2"], running(), (Failed, "compete")),
            (&["ANY"], with_standby(true), (OK, "only the daemon")),
            (&["ANY", "ANY"], with_standby(true), (Failed, "compete")),
            (&["ANY", "ANY"], with_standby(false), (Warning, "a failed daemon")),
            (&["ANY", "ANY", "ANY"], with_standby(false), (Failed, "compete")),
            (&["1,2", "3"], running(), (OK, "separate archive ids")),
        ] {
            let mut output = "mdt.fs-MDT0000.hsm.agents=\n".to_owned();
            for (number, ids) in archive_ids.iter().enumerate() {
                output += &format!("uuid=u{number} archive_id={ids} requests=[current:0 ok:0 errors:0]\n");
            }
            assert_findings(
                &findings(&HsmFacts { daemon, ..hsm_facts(&output) }),
                Check::Copytools,
                &[expected],
            );
        }
    }

    fn with_logs(set_param: &[(&str, &str)], conf_param: &[&str]) -> HsmFacts {
        let mut logs = MgsLogs::default();
        for (name, value) in set_param {
            logs.params += &format!(
                "- {{ index: 2, event: set_param, device: general, parameter: {name}, value: {value} }}\n"
            );
        }
        let own = logs.by_mdt.entry("fs-MDT0000".into()).or_default();
        for setting in conf_param {
            *own +=
                &format!("- {{ index: 41, event: conf_param, device: fs-MDT0000, parameter: {setting} }}\n");
        }
        HsmFacts { mgs_logs: Ok(logs), ..hsm_facts("mdt.fs-MDT0000.hsm.max_requests=500") }
    }

    #[test]
    fn the_last_matching_record_is_the_persistent_value() {
        let stored = (OK, "stored on the MGS as enabled");
        let missing = (Warning, "HSM is off after a restart");
        let disabled = (Warning, "sets the parameter to disabled");
        for (set_param, conf_param, expected) in [
            (&[][..], &[][..], missing),
            (&[("mdt.*.hsm_control", "enabled")], &[], stored),
            (&[("mdt.fs-MDT000[0-1].hsm_control", "enabled")], &[], stored),
            (&[("mdt.other-*.hsm_control", "enabled")], &[], missing),
            (&[("mdt.fs-MDT0001.hsm_control", "enabled")], &[], missing),
            (&[("*.hsm_control", "enabled")], &[], missing),
            (&[("mdt.*.hsm_control", "enabled"), ("mdt.fs-MDT0000.hsm_control", "disabled")], &[], disabled),
            (&[], &["mdt.hsm_control=enabled"], stored),
            (&[("mdt.*.hsm_control", "disabled")], &["mdt.hsm_control=enabled"], disabled),
        ] {
            let facts = with_logs(set_param, conf_param);
            assert_findings(&findings(&facts), Check::HsmControlPersistent, &[expected]);
            assert_eq!(is_hsm_configured(&facts), expected == stored);
        }
    }

    #[test]
    fn a_stored_setting_needs_the_udev_rule() {
        let facts = HsmFacts { has_udev_rule: false, ..with_logs(&[("mdt.*.hsm_control", "enabled")], &[]) };
        assert_findings(
            &findings(&facts),
            Check::HsmControlPersistent,
            &[(OK, "stored"), (Warning, "udev rule")],
        );
    }

    #[test]
    fn a_raised_max_requests_must_be_persistent() {
        for (facts, expected) in [
            (with_logs(&[], &[]), (Warning, "hsm.max_requests=500")),
            (with_logs(&[("mdt.*.hsm.max_requests", "2")], &[]), (Warning, "sets the parameter to 2")),
            (with_logs(&[], &["mdt.hsm.max_requests=500"]), (OK, "as 500")),
        ] {
            assert_findings(&findings(&facts), Check::MaxRequestsPersistent, &[expected]);
        }
    }

    #[test]
    fn a_record_proves_nothing_on_an_mgs_that_lists_deleted_settings() {
        let findings =
            mdt_findings(&with_logs(&[("mdt.*.hsm_control", "enabled")], &[]), &Ok("2.12.9".into()));
        assert_findings(&findings, Check::HsmControlPersistent, &[(NotChecked, "deleted settings")]);
    }
}
