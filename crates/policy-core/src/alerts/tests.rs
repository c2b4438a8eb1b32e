use coordinatool_policy_api::file::{Amount, OstIndex};
use coordinatool_policy_api::index::{Gap, MdtIndex};
use coordinatool_policy_api::rule::{Overdue, RuleState, RunReport, UnfreedSpace};
use coordinatool_policy_api::survey::usage::{Oldest, Unarchived};
use coordinatool_policy_api::time::Timestamp;

use super::*;
use crate::Fid;

type Change = fn(&mut Status);

fn healthy() -> Status {
    let log = ChangelogStatus {
        mdt: MdtIndex(10),
        user: "cl1".into(),
        user_lost: false,
        last_record: Some(7),
        lag_seconds: 900,
        gap: None,
    };
    let rule = RuleStatus {
        name: "cold".into(),
        action: "release".into(),
        description: String::new(),
        destructive: true,
        mode: Mode::Active,
        state: RuleState::default(),
    };
    Status {
        engine: EngineStatus { fsname: "fs".into(), ..EngineStatus::default() },
        index: Some(IndexStatus { uptime_seconds: 9000, backlog: 5, ..IndexStatus::default() }),
        changelogs: vec![log],
        rules: vec![rule],
        ..Status::default()
    }
}

/// `expected` is empty, or the kind of the only alert and a part of its message.
#[track_caller]
fn assert_alert(status: &Status, expected: &str) {
    let status = Status { alerts: find(status), ..status.clone() };
    assert_eq!(serde_json::from_str::<Status>(&serde_json::to_string(&status).unwrap()).unwrap(), status);
    let Some((kind, text)) = expected.split_once(": ") else { return assert_eq!(status.alerts, []) };
    let [alert] = &status.alerts[..] else { panic!("{expected}: {:?}", status.alerts) };
    assert_eq!(alert.common.kind.to_string(), kind);
    assert!(alert.common.text.contains(text), "{expected}: {alert:?}");
    assert!(include_str!("../../../../docs/policy/alerts.md").contains(&format!("| `{kind}` |")));
}

#[test]
fn only_an_overdue_catalog_raises_an_alert() {
    let failing = CatalogStatus { error: Some("EROFS".into()), ..CatalogStatus::default() };
    assert_alert(&Status { catalogs: vec![failing.clone()], ..healthy() }, "");

    let overdue = CatalogStatus { overdue: true, ..failing };
    assert_alert(&Status { catalogs: vec![overdue], ..healthy() }, "catalog_overdue: EROFS");
}

fn fail_probe(status: &mut Status, missing: MissingRecords) {
    let fault = ChangelogFault { mdt: "fs-MDT000a".into(), missing };
    status.engine.problems.push(Problem::ChangelogFault(fault));
}

#[test]
fn a_fault_of_a_changelog_or_the_index_raises_one_alert() {
    let silent: Change = |status| status.changelogs[0].last_record = None;
    let unrecorded: Change = |status| fail_probe(status, MissingRecords::All);
    let masked: Change =
        |status| fail_probe(status, MissingRecords::Types(vec!["RENME".into(), "HSM".into()]));
    let lost: Change = |status| status.changelogs[0].user_lost = true;
    let stalled: Change = |status| status.changelogs[0].lag_seconds = 7200;
    let gap: Change = |status| {
        status.changelogs[0].gap = Some(Gap { time: Timestamp(1), number: 2, cause: "purged".into() })
    };
    let new: Change = |status| status.index.as_mut().unwrap().uptime_seconds = 60;
    let behind: Change = |status| status.index.as_mut().unwrap().lag_seconds = 7200;
    let unreadable: Change = |status| status.index.as_mut().unwrap().last_error = Some("EIO".into());
    for (changes, expected) in [
        (vec![], ""),
        (vec![silent, new], ""),
        (vec![silent], "changelog_silent: mdd.fs-MDT000a.changelog_users"),
        (vec![gap], "changelog_gap: purged"),
        (vec![unrecorded, silent], "changelog_silent: test file"),
        (vec![masked], "changelog_mask: '+RENME +HSM'"),
        (vec![lost, gap, silent, unrecorded], "changelog_user_lost: changelog_register"),
        (vec![stalled, behind], "changelog_stalled: 2 h ago"),
        (vec![behind], "index_behind: backlog of 5"),
        (vec![unreadable], "unreadable_files: EIO"),
    ] {
        let mut status = healthy();
        changes.iter().for_each(|change| change(&mut status));
        assert_alert(&status, expected);
    }
}

#[test]
fn full_osts_raise_an_alert_if_the_rule_cannot_free_them() {
    for (mode, all_paused, end, expected) in [
        (Mode::Active, false, RunEnd::Capped, ""),
        (Mode::Active, false, RunEnd::OutOfCandidates, "watermark_unreachable: widen"),
        (Mode::DryRun, false, RunEnd::DryRun, "watermark_rule_inactive: `ctool policy enable cold`"),
        (Mode::Paused, false, RunEnd::Stopped, "watermark_rule_inactive: `ctool policy resume cold`"),
        (Mode::Paused, true, RunEnd::Stopped, "watermark_rule_inactive: `ctool policy resume`"),
    ] {
        let mut status = Status { paused: all_paused, ..healthy() };
        status.rules[0].mode = mode;
        status.rules[0].state.last = Some(RunReport { end: Some(end), ..RunReport::default() });
        assert_alert(&status, "");
        status.rules[0].state.full_osts.insert(OstIndex(0));
        assert_alert(&status, expected);
    }
}

#[test]
fn an_ost_that_frees_no_space_raises_an_alert() {
    let mut status = healthy();
    let state = &mut status.rules[0].state;
    state.full_osts.insert(OstIndex(10));
    let osts = state.full_osts.clone();
    state.unfreed.push(UnfreedSpace { osts, since: Timestamp(1), expected_bytes: 5, peak_used_bytes: 9 });
    assert_alert(&status, "space_not_freed: OST000a");
}

#[test]
fn ordinary_waiting_raises_no_alert() {
    for (reason, expected) in [
        (Blocked::IndexIncomplete, ""),
        (Blocked::SlotsReserved, ""),
        (Blocked::ClockJump, "clock_jump: `ctool policy run`"),
        (Blocked::ArchivePaused, "rule_blocked: ctool status"),
        (Blocked::Error("no such pool".into()), "rule_blocked: no such pool"),
    ] {
        let mut status = healthy();
        status.rules[0].state.blocked = Some(reason);
        assert_alert(&status, expected);
    }
}

#[test]
fn a_failed_run_counts_until_a_run_succeeds_or_its_files_are_gone() {
    let failed = RunReport {
        ended: Some(Timestamp(0)),
        end: Some(RunEnd::TooManyErrors),
        failed: 9,
        ..RunReport::default()
    };
    for (started, files, expected) in
        [(60, 0, "run_failed: `ctool policy run cold`"), (60, 1, ""), (90_000, 0, "")]
    {
        let later = RunReport {
            started: Timestamp(started),
            done: Amount { files, bytes: 0 },
            ..RunReport::default()
        };
        let mut status = healthy();
        status.rules[0].state.last = Some(later.clone());
        status.rules[0].state.history = vec![later, failed.clone()];
        assert_alert(&status, expected);
    }
}

#[test]
fn only_overdue_data_raises_an_alert() {
    let oldest = Some(Oldest { fid: Fid::new(1, 2, 0), since: Timestamp(0) });
    let covered = Unarchived { amount: Amount { files: 2, bytes: 9 }, oldest };
    for (overdue, complete, expected) in [
        (Unarchived::default(), true, ""),
        (covered, true, "unarchived_data: up to 1 d 1 h; check the movers"),
        (covered, false, "unarchived_data: the index is incomplete"),
    ] {
        let headline =
            Headline { time: Timestamp(90_000), complete, covered, overdue, ..Headline::default() };
        assert_alert(&Status { headline: Some(headline), ..healthy() }, expected);
    }
}

#[test]
fn problems_are_reported_without_an_index() {
    for (problem, expected) in [
        (
            r#"{"kind": "worker_failed", "worker": "survey", "error": "EIO"}"#,
            "worker_failed: survey failed: EIO",
        ),
        (r#"{"kind": "worker_hung", "worker": "survey", "seconds": 600}"#, "worker_hung: 10 min"),
        (r#"{"kind": "journal_failed", "error": "EIO"}"#, "journal_failed: journal_dir"),
        (r#"{"kind": "reload_failed", "error": "EIO"}"#, "reload_failed: ctool policy check"),
        (r#"{"kind": "of_a_newer_version", "error": "EIO"}"#, ""),
    ] {
        let mut status = Status::default();
        status.engine.problems.push(serde_json::from_str(problem).unwrap());
        assert_alert(&status, expected);
    }
}

fn status_with_failed_worker(seconds: i64, error: &str) -> Status {
    let mut status = Status { time: Timestamp(seconds), ..healthy() };
    status.engine.problems.push(Problem::WorkerFailed { worker: "survey".into(), error: error.into() });
    Status { alerts: find(&status), ..status }
}

#[test]
fn an_alert_keeps_its_start_time_until_it_has_ended() {
    let mut starts = StartTimes::default();
    let mut start_of = |mut status: Status| {
        starts.apply_to(&mut status);
        status.alerts.first().map(|alert| alert.common.started_ms)
    };

    assert_eq!(start_of(status_with_failed_worker(10, "EIO")), Some(10_000));
    assert_eq!(start_of(status_with_failed_worker(20, "ENOSPC")), Some(10_000));

    // A status without the index does not show that an alert has ended.
    assert_eq!(start_of(Status::default()), None);
    assert_eq!(start_of(status_with_failed_worker(30, "EIO")), Some(10_000));

    assert_eq!(start_of(healthy()), None);
    assert_eq!(start_of(status_with_failed_worker(40, "EIO")), Some(40_000));
}

#[test]
fn the_json_of_an_alert_has_the_common_and_the_released_fields() {
    let mut status = Status { time: Timestamp(7), ..healthy() };
    status.rules[0].mode = Mode::Paused;
    status.rules[0].state.full_osts.insert(OstIndex(0));
    let alert = find(&status).remove(0);

    let json = serde_json::to_value(&alert).unwrap();
    let expected = serde_json::json!({
        "kind": "watermark_rule_inactive",
        "severity": "error",
        "subject": "cold",
        "message": alert.common.text,
        "id": "watermark_rule_inactive/cold",
        "level": "critical",
        "started_ms": 7000,
        "text": alert.common.text,
        "suggested_action": { "kind": "resume_rule", "rule": "cold" },
    });
    assert_eq!(json, expected);
    assert_eq!(serde_json::from_value::<PolicyAlert>(json).unwrap(), alert.common);
    assert_eq!(alert.common.suggested_action.unwrap().to_string(), "ctool policy resume cold");
}

#[test]
fn the_alerts_of_older_and_newer_engines_are_read() {
    let mut json =
        serde_json::json!({ "kind": "run_failed", "severity": "error", "subject": "cold", "message": "m" });
    let old: StatusAlert = serde_json::from_value(json.clone()).unwrap();
    assert_eq!(old.common, AlertKind::RunFailed.critical("cold", "m".into(), None));

    json["suggested_action"] = serde_json::json!({ "kind": "of_a_newer_version", "pool": "flash" });
    let new: StatusAlert = serde_json::from_value(json).unwrap();
    assert_eq!(new.common.suggested_action, Some(SuggestedAction::ShowPolicyStatus));
}

#[test]
fn a_rule_is_behind_if_three_runs_have_not_reduced_its_overdue_files() {
    // The files that the runs have left, newest first.
    for (left, is_purge, expected) in [
        (&[9, 7, 5][..], false, "rule_behind: 9 due files"),
        (&[9, 7], false, ""),
        (&[9, 0, 5, 4], false, ""),
        (&[0, 9, 7, 5], false, ""),
        (&[5, 7, 9], false, ""),
        (&[5, 7, 9], true, "rule_behind: 5 due files"),
    ] {
        let mut status = healthy();
        let state = &mut status.rules[0].state;
        for &files in left {
            let overdue = Overdue { amount: Amount { files, bytes: 0 }, oldest: Timestamp(0) };
            state.history.push(RunReport { overdue: (files > 0).then_some(overdue), ..RunReport::default() });
        }
        state.last = state.history.first().cloned();
        state.purge = is_purge.then(Default::default);
        assert_alert(&status, expected);
    }
}
