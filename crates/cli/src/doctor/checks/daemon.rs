//! Checks the HSM daemon, its store, its movers and its alerts.

use std::collections::BTreeSet;

use coordinatool_base::duration::ago;
use coordinatool_cli_common::text::{count, fold};
use coordinatool_hsm_api::{Alert, AlertKind, Mover, Severity, Status as DaemonStatus};

use super::alerts::alert_findings;
use super::failover;
use crate::doctor::facts::{HsmFacts, Service};
use crate::doctor::report::{Check, Finding, Status};

const READ_LOG: &str = "read the daemon's log with `journalctl -u 'coordinatool@*'`";
const START_DAEMON: &str = "start the daemon, for example with `systemctl start coordinatool@mnt-lustre` if \
                            Lustre is mounted on /mnt/lustre";
const START_MOVER: &str = "start a mover that serves this archive id, for example with `systemctl start \
                           coordinatool-native-mover@mnt-lustre` if Lustre is mounted on /mnt/lustre (for \
                           another copytool: coordinatool-mover@mnt-lustre)";
const RUN_ELSEWHERE: &str = "run `ctool doctor` as root on the daemon's host, or add `--server HOST`";
/// If the kind of an alert starts with this prefix, the alert is about the store. The prefix also matches
/// kinds that a later version may add.
const STORE_ALERT_PREFIX: &str = "store_";
/// The kinds of alerts that the check of the movers already covers.
const MOVER_ALERTS: [AlertKind; 3] = [AlertKind::NoMover, AlertKind::Drained, AlertKind::Quarantined];

/// Returns the findings about the daemon, its store and its movers. If only a standby has responded, returns
/// the findings about that standby instead.
pub(super) fn findings(facts: &HsmFacts) -> Vec<Finding> {
    if let Some(standby) = &facts.standby {
        return failover::standby_findings(standby);
    }

    let daemon = match &facts.daemon {
        Service::Running(status) => match &facts.fsname {
            Some(fsname) if *fsname != status.fsname => Check::Daemon.failed(
                format!("the daemon serves {}, not {fsname}", status.fsname),
                format!("choose the daemon of {fsname} with --socket, --config or --server"),
            ),
            _ => return findings_of_running_daemon(status, facts),
        },
        Service::Down(cause) => Check::Daemon.failed(cause, format!("{START_DAEMON}, and {READ_LOG}")),
        Service::CannotQuery(reason) => Check::Daemon.not_checked(reason, RUN_ELSEWHERE),
        Service::NotInUse => Check::Daemon.not_checked("found no daemon for the file system", RUN_ELSEWHERE),
    };

    // List the other checks as not checked, so that the user does not assume that they have passed.
    let how_to_check = if daemon.status == Status::Failed {
        "fix the daemon, then run `ctool doctor` again"
    } else {
        RUN_ELSEWHERE
    };
    let skipped = [Check::Store, Check::Movers]
        .map(|check| check.not_checked("the daemon's status is not available", how_to_check));
    std::iter::once(daemon).chain(skipped).collect()
}

fn findings_of_running_daemon(status: &DaemonStatus, facts: &HsmFacts) -> Vec<Finding> {
    let DaemonStatus { version, fsname, .. } = status;
    let uptime = ago(status.now, status.started);
    let detail = match &status.failover {
        Some(group) => {
            format!("version {version} serves {fsname} on {}, and has run for {uptime}", group.name)
        }
        None => format!("version {version} has served {fsname} for {uptime}"),
    };
    let mut findings = vec![Check::Daemon.ok(detail)];
    findings.extend(status.failover.iter().flat_map(failover::findings));
    findings.extend(store(status));
    let local_mdts = facts.mdts.iter().flat_map(|mdts| mdts.local.values());
    findings.extend(mover_findings(status, &local_mdts.filter_map(|mdt| mdt.default_archive_id).collect()));

    let others = status.alerts.iter().filter(|alert| !has_own_check(alert));
    let others = others.map(|alert| from_alert(Check::HsmAlerts, alert, READ_LOG));
    findings.extend(alert_findings(Check::HsmAlerts, others.collect(), "ctool hsm status"));
    findings
}

/// Returns whether the check of the store, the movers or the failover reports this alert.
fn has_own_check(alert: &Alert) -> bool {
    let kind = AlertKind::from_name(&alert.kind);
    alert.kind.starts_with(STORE_ALERT_PREFIX)
        || MOVER_ALERTS.contains(&kind)
        || failover::ALERTS.contains(&kind)
}

fn from_alert(check: Check, alert: &Alert, default_fix: &str) -> Finding {
    let status = if alert.severity == Severity::Critical { Status::Failed } else { Status::Warning };
    let fix = alert.command.as_ref().map_or(default_fix.to_owned(), |command| format!("run `{command}`"));
    check.finding(status, &alert.text, fix)
}

fn store(status: &DaemonStatus) -> Vec<Finding> {
    if status.store.kind.is_empty() {
        return vec![Check::Store.warning(
            "the daemon has no store, so a restart loses its queue",
            "set `store embedded` in /etc/coordinatool.conf and restart the daemon",
        )];
    }

    let alerts = status.alerts.iter().filter(|alert| alert.kind.starts_with(STORE_ALERT_PREFIX));
    let findings: Vec<Finding> =
        alerts.map(|alert| from_alert(Check::Store, alert, store_fix(alert))).collect();
    if findings.is_empty() { vec![Check::Store.ok(&status.store.kind)] } else { findings }
}

fn store_fix(alert: &Alert) -> &'static str {
    match AlertKind::from_name(&alert.kind) {
        AlertKind::StoreFull => "make more space available on the store's disk, or in redis",
        AlertKind::StoreBehind => "check the latency of the store's disk, or of redis",
        AlertKind::StoreTrouble => {
            "check that redis and its Sentinels are running and reachable from the daemon's host; \
             `coordinatool --check-config` checks the password and TLS files"
        }
        AlertKind::StoreSettings => "see docs/hsm/redis.md",
        _ => READ_LOG,
    }
}

/// Checks the movers of each archive id that a mover lists, that has requests, or that is in `default_ids`
/// (the MDTs' default archive ids). If there is no archive id to check, this checks all movers together.
fn mover_findings(status: &DaemonStatus, default_ids: &BTreeSet<u32>) -> Vec<Finding> {
    // The daemon also lists clients that are connected only to query its status.
    let movers: Vec<&Mover> = status.movers.iter().filter(|mover| mover.is_mover).collect();

    // A class is one action for one archive id.
    let with_requests = status.top.classes.iter().filter(|class| class.load.waiting + class.load.running > 0);
    let mut used_ids: BTreeSet<u32> = with_requests.map(|class| class.archive_id).collect();
    used_ids.extend(movers.iter().flat_map(|mover| &mover.archive_ids));
    // Any mover accepts archive id 0, which the MDT uses to remove the copy of a deleted file.
    used_ids.remove(&0);

    let mut findings = Vec::new();
    for id in used_ids.union(default_ids) {
        // A mover without a list of archive ids serves all.
        let serves = |mover: &&Mover| mover.archive_ids.is_empty() || mover.archive_ids.contains(id);
        let mut finding = judge_movers(&format!("archive id {id}"), movers.iter().copied().filter(serves));
        // If no mover serves an MDT's default archive id, but other ids are in use, only warn. The site may
        // give another archive id in every request.
        if finding.status == Status::Failed && !used_ids.contains(id) && !used_ids.is_empty() {
            finding = Check::Movers.warning(
                format!("archive id {id} is the MDT's default, but no mover serves it"),
                "start a mover for it, or set mdt.*.hsm.default_archive_id to an id that is in use",
            );
        }
        findings.push(finding);
    }

    if findings.is_empty() {
        findings.push(judge_movers("all archive ids", movers.into_iter()));
    }
    findings
}

/// Judges the movers of one archive id, or of all. The check fails if none of them can get requests, and
/// warns if only some can. `subject` starts the finding's text.
fn judge_movers<'a>(subject: &str, movers: impl Iterator<Item = &'a Mover>) -> Finding {
    let mut usable = Vec::new();
    let mut problems = Vec::new();
    let mut fixes = Vec::new();
    for mover in movers {
        match problem_and_fix(mover) {
            Some((problem, fix)) => {
                problems.push(format!("{} is {problem}", mover.id));
                fixes.push(fix);
            }
            None => usable.push(mover.id.as_str()),
        }
    }

    let check = Check::Movers;
    if usable.is_empty() && problems.is_empty() {
        return check.failed(format!("{subject}: no mover is connected"), START_MOVER);
    }
    if usable.is_empty() {
        return check
            .failed(format!("{subject}: no mover is available: {}", problems.join(", ")), fixes.join("; "));
    }

    let available =
        format!("{subject}: {} available ({})", count(usable.len() as u64, "mover"), fold(&usable));
    if problems.is_empty() {
        check.ok(available)
    } else {
        check.warning(format!("{available}, but {}", problems.join(", ")), fixes.join("; "))
    }
}

/// Returns why a mover gets no requests, and what to do about it.
fn problem_and_fix(mover: &Mover) -> Option<(&'static str, String)> {
    let id = &mover.id;
    if !mover.connected {
        Some((
            "disconnected",
            format!("start the unit coordinatool-native-mover@ or coordinatool-mover@ of {id}"),
        ))
    } else if mover.drained {
        Some(("drained", format!("run `ctool mover undrain {id}`")))
    } else if mover.quarantined.is_some() {
        Some(("quarantined", format!("read the log of {id}, then run `ctool mover unquarantine {id}`")))
    } else if mover.limit == Some(0) {
        Some(("limited to 0 requests", format!("run `ctool mover limit {id} off`")))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use coordinatool_hsm_api::{ClassLoad, Load, Store, Top};

    use super::super::tests::{assert_findings, hsm_facts};
    use super::*;
    use crate::doctor::report::Status::{Failed, NotChecked, Warning};

    const OK: Status = Status::Ok;

    fn mover(id: &str, archive_ids: &[u32]) -> Mover {
        Mover {
            id: id.into(),
            is_mover: true,
            connected: true,
            archive_ids: archive_ids.into(),
            ..Mover::default()
        }
    }

    fn healthy() -> DaemonStatus {
        let store = Store { kind: "embedded store /state".into(), ..Store::default() };
        DaemonStatus { fsname: "fs".into(), store, movers: vec![mover("m1", &[])], ..DaemonStatus::default() }
    }

    fn check(daemon: Service<DaemonStatus>) -> Vec<Finding> {
        findings(&HsmFacts { daemon, ..hsm_facts("") })
    }

    #[test]
    fn the_store_and_movers_are_not_checked_without_the_daemon() {
        let other = DaemonStatus { fsname: "other".into(), ..healthy() };
        for (daemon, expected) in [
            (Service::Down("refused".into()), (Failed, "systemctl start")),
            (Service::CannotQuery("on hsm1".into()), (NotChecked, "--server HOST")),
            (Service::NotInUse, (NotChecked, "no daemon")),
            (Service::Running(other.into()), (Failed, "serves other, not fs")),
        ] {
            let findings = check(daemon);
            assert_findings(&findings, Check::Daemon, &[expected]);
            assert_findings(&findings, Check::Store, &[(NotChecked, "")]);
            assert_findings(&findings, Check::Movers, &[(NotChecked, "")]);
        }
    }

    #[test]
    fn each_alert_is_reported_by_one_check() {
        let alert = |kind: &str, severity| Alert {
            kind: kind.into(),
            text: kind.into(),
            severity,
            ..Alert::default()
        };
        let locked = Alert { command: Some("ctool hsm unlock".into()), ..alert("locked", Severity::Warning) };
        let no_alerts = (OK, "no other alerts");
        for (alerts, store, others) in [
            (vec![], (OK, "embedded store /state"), no_alerts),
            (vec![alert("store_full", Severity::Critical)], (Failed, "make more space"), no_alerts),
            (vec![alert("store_settings", Severity::Warning)], (Warning, "redis"), no_alerts),
            (vec![alert("no_mover", Severity::Critical)], (OK, ""), no_alerts),
            (vec![locked], (OK, ""), (Warning, "run `ctool hsm unlock`")),
            (vec![alert("of_a_later_version", Severity::Critical)], (OK, ""), (Failed, "journalctl")),
        ] {
            let findings = check(Service::Running(DaemonStatus { alerts, ..healthy() }.into()));
            assert_findings(&findings, Check::Store, &[store]);
            assert_findings(&findings, Check::HsmAlerts, &[others]);
        }
    }

    #[test]
    fn a_daemon_without_a_store_gets_a_warning() {
        assert_findings(&store(&DaemonStatus::default()), Check::Store, &[(Warning, "loses its queue")]);
    }

    #[test]
    fn every_archive_id_in_use_needs_a_mover() {
        let drained = Mover { drained: true, ..mover("m2", &[1]) };
        let quarantined = Mover { quarantined: Some(1), ..mover("m3", &[1]) };
        let gone = Mover { connected: false, ..mover("m4", &[2]) };
        let viewer = Mover { is_mover: false, ..mover("viewer", &[]) };
        for (connected, queued_id, default_ids, expected) in [
            (vec![viewer], None, &[][..], &[(Failed, "all archive ids: no mover is connected")][..]),
            (vec![], None, &[1], &[(Failed, "archive id 1: no mover is connected")]),
            (vec![mover("m1", &[])], Some(0), &[], &[(OK, "all archive ids: 1 mover available (m1)")]),
            (
                vec![mover("m1", &[]), mover("m2", &[1])],
                None,
                &[],
                &[(OK, "id 1: 2 movers available (m[1-2])")],
            ),
            (vec![mover("m1", &[1])], Some(2), &[], &[(OK, "archive id 1"), (Failed, "archive id 2")]),
            (vec![mover("m1", &[2])], None, &[1], &[(Warning, "the MDT's default"), (OK, "archive id 2")]),
            (vec![mover("m1", &[1]), drained], None, &[], &[(Warning, "ctool mover undrain m2")]),
            (vec![quarantined], None, &[], &[(Failed, "ctool mover unquarantine m3")]),
            (vec![gone], None, &[], &[(Failed, "m4 is disconnected")]),
        ] {
            let load = Load { waiting: 1, ..Load::default() };
            let class = queued_id.map(|archive_id| ClassLoad { archive_id, load, ..ClassLoad::default() });
            let top = Top { classes: class.into_iter().collect(), ..Top::default() };
            let status = DaemonStatus { movers: connected, top, ..healthy() };
            assert_findings(
                &mover_findings(&status, &default_ids.iter().copied().collect()),
                Check::Movers,
                expected,
            );
        }
    }
}
