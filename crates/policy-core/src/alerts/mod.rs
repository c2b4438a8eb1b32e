//! Finds the conditions in a [`Status`] that need an administrator. `docs/policy/alerts.md` lists them.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use coordinatool_alert::AlertId;
use coordinatool_base::duration::span;
use coordinatool_base::text::count;
use coordinatool_policy_api::alerts::{AlertKind, PolicyAlert, StatusAlert, SuggestedAction};
use coordinatool_policy_api::probe::{ChangelogFault, MissingRecords};
use coordinatool_policy_api::protections::EmptyProtection;
use coordinatool_policy_api::purge::Emptying;
use coordinatool_policy_api::rule::{Blocked, Mode, RunEnd};
use coordinatool_policy_api::status::{
    CatalogStatus, ChangelogStatus, EngineStatus, IndexStatus, Problem, RuleStatus, Status,
};
use coordinatool_policy_api::survey::usage::Headline;
use coordinatool_policy_api::time::Timestamp;

use crate::runner::MAX_DEFERRAL;
use crate::status::MAX_INDEX_LAG;

/// The lag of a changelog reader that raises an alert. It is longer than a failover of an MDT. Lustre drops
/// an idle changelog user after 30 days, or earlier if the log takes a quarter of the MDT's free space
/// (LU-12871, LU-15524).
const MAX_READER_LAG: Duration = Duration::from_secs(900);
/// How long an engine waits after its start for the first changelog record of an MDT, before it warns.
const MAX_SILENCE: Duration = Duration::from_secs(900);

/// How many runs in a row must leave due files before that is an alert. One run does so after any burst of files.
const RUNS_BEHIND: usize = 3;

/// Remembers when each current alert was first seen, in milliseconds since the Unix epoch.
#[derive(Debug, Default)]
pub struct StartTimes(BTreeMap<AlertId, i64>);

impl StartTimes {
    /// Gives each alert of `status` the start time that it had in earlier calls, and forgets the alerts that
    /// have ended.
    pub fn apply_to(&mut self, status: &mut Status) {
        if status.has_all_alerts() {
            self.0.retain(|id, _| status.alerts.iter().any(|alert| alert.common.id == *id));
        }

        for StatusAlert { common: alert } in &mut status.alerts {
            alert.started_ms = *self.0.entry(alert.id.clone()).or_insert(alert.started_ms);
        }
    }
}

/// Returns the alerts for `status`, the critical ones first. The start time of each alert is the time of
/// `status`; [`StartTimes`] replaces it with the time at which the alert was first seen.
pub fn find(status: &Status) -> Vec<StatusAlert> {
    let mut alerts: Vec<_> = status.engine.problems.iter().filter_map(engine_alert).collect();
    if let Some(index) = &status.index {
        alerts.extend(
            status
                .changelogs
                .iter()
                .filter_map(|changelog| changelog_alert(changelog, &status.engine, index)),
        );
        alerts.extend(index_behind(index, &status.changelogs));
        alerts.extend(unreadable(index));
    }
    for rule in &status.rules {
        alerts.extend(blocked(rule));
        alerts.extend(failed_run(rule));
        alerts.extend(behind(rule, status.time));
        alerts.extend(watermark_alert(rule, status.paused));
        alerts.extend(purge_alerts(rule));
    }
    alerts.extend(status.headline.as_ref().and_then(unarchived));
    alerts.extend(status.catalogs.iter().filter_map(overdue_catalog));
    alerts.sort_by_key(|alert| alert.severity);

    let started_ms = status.time.0.saturating_mul(1000);
    alerts.into_iter().map(|alert| PolicyAlert { started_ms, ..alert }.into()).collect()
}

fn seconds(seconds: u64) -> String {
    span(Duration::from_secs(seconds))
}

fn engine_alert(problem: &Problem) -> Option<PolicyAlert> {
    match problem {
        Problem::WorkerFailed { worker, error } => Some(worker_failed(worker, error)),
        Problem::WorkerHung { worker, seconds } => Some(worker_hung(worker, *seconds)),
        Problem::JournalFailed { error } => Some(journal_failed(error)),
        Problem::ReloadFailed { error } => Some(reload_failed(error)),
        Problem::RulesInvalid { error } => Some(rules_invalid(error)),
        Problem::EmptyProtection(protection) => Some(empty_protection(protection)),
        Problem::ChangelogFault(fault) => incomplete_mask(fault),
        Problem::AbandonedQuarantine { files } => Some(abandoned_quarantine(*files)),
        Problem::Unknown => None,
    }
}

fn worker_failed(worker: &str, error: &str) -> PolicyAlert {
    let text = format!("{worker} failed: {error}; fix the cause, and the engine continues by itself");
    AlertKind::WorkerFailed.critical(worker, text, None)
}

fn worker_hung(worker: &str, hung_seconds: u64) -> PolicyAlert {
    let text = format!(
        "{worker} has made no progress for {}; check Lustre (`lfs check servers`), the archives and the \
         storage of the index",
        seconds(hung_seconds)
    );
    AlertKind::WorkerHung.critical(worker, text, Some(SuggestedAction::CheckServers))
}

fn journal_failed(error: &str) -> PolicyAlert {
    let text = format!(
        "the journal of deleted files is not current: {error}; check `journal_dir`, because undelete needs \
         the journal if the index is lost"
    );
    AlertKind::JournalFailed.warning("", text, None)
}

fn reload_failed(error: &str) -> PolicyAlert {
    let text = format!(
        "the reload failed, and the previous policy still applies: {error}; run `ctool policy check`, fix \
         the file and reload again"
    );
    AlertKind::ReloadFailed.warning("", text, Some(SuggestedAction::CheckPolicy))
}

fn rules_invalid(error: &str) -> PolicyAlert {
    let text = format!(
        "no rule runs, because the rules are invalid: {error}; the changelogs are still read; run \
         `ctool policy check`, and fix the file or the name service"
    );
    AlertKind::RulesInvalid.critical("", text, Some(SuggestedAction::CheckPolicy))
}

fn empty_protection(protection: &EmptyProtection) -> PolicyAlert {
    let subject = format!("{}: {}", protection.rule.as_deref().unwrap_or("exclude"), protection.condition);
    AlertKind::EmptyProtection.critical(&subject, protection.to_string(), Some(SuggestedAction::CheckPolicy))
}

fn incomplete_mask(fault: &ChangelogFault) -> Option<PolicyAlert> {
    // This alert is only about missing types of records. `changelog_alert` handles a probe that found no
    // record at all, as a sign of a missing changelog user.
    let MissingRecords::Types(types) = &fault.missing else { return None };

    let action = SuggestedAction::AddChangelogTypes { mdt: fault.mdt.clone(), types: types.clone() };
    Some(AlertKind::ChangelogMask.critical(&fault.mdt, fault.to_string(), Some(action)))
}

/// Returns the result of the engine's last test of the MDT's changelog, if that test found no changelog
/// record at all.
fn probe_without_records<'a>(engine: &'a EngineStatus, mdt: &str) -> Option<&'a ChangelogFault> {
    engine.problems.iter().find_map(|problem| match problem {
        Problem::ChangelogFault(fault) if fault.mdt == mdt && fault.missing == MissingRecords::All => {
            Some(fault)
        }
        _ => None,
    })
}

/// Returns the alert about one MDT's changelog, if any. Only the most urgent one is returned, because a
/// changelog user that the MDT has dropped also causes missing records (a gap) and an empty log.
fn changelog_alert(
    changelog: &ChangelogStatus,
    engine: &EngineStatus,
    index: &IndexStatus,
) -> Option<PolicyAlert> {
    let mdt = &engine.mdt_name(changelog.mdt);
    let user = &changelog.user;
    let list_changelog_users = Some(SuggestedAction::ListChangelogUsers { mdt: mdt.clone() });

    if changelog.user_lost {
        let text = format!(
            "{mdt} has dropped the changelog user {user}, or its changelog was cleared by hand, so no \
             archive copies of deleted files are removed; {}",
            changelog_user_advice(mdt, user)
        );
        return Some(AlertKind::ChangelogUserLost.critical(mdt, text, list_changelog_users));
    }

    if changelog.lag_seconds > MAX_READER_LAG.as_secs() {
        let text = format!(
            "the changelog of {mdt} was last read to its end {} ago, and unread records fill the MDT; check \
             the MDT (`lfs check mdts`) and the storage of the index",
            seconds(changelog.lag_seconds)
        );
        return Some(AlertKind::ChangelogStalled.critical(mdt, text, Some(SuggestedAction::CheckMdts)));
    }

    // The engine tests each changelog by changing a file and looking for the records.
    if let Some(fault) = probe_without_records(engine, mdt) {
        return Some(AlertKind::ChangelogSilent.critical(mdt, fault.to_string(), list_changelog_users));
    }

    if let Some(gap) = &changelog.gap {
        let text = format!(
            "changelog records of {mdt} may be missing: {}; no copies are removed until the automatic scan \
             has finished; check that no other program uses {user}",
            gap.cause
        );
        return Some(AlertKind::ChangelogGap.warning(mdt, text, list_changelog_users));
    }

    // No probe has shown that records are missing, so the MDT may just be idle. This is therefore only a
    // warning.
    if changelog.last_record.is_none() && index.uptime_seconds > MAX_SILENCE.as_secs() {
        let advice = changelog_user_advice(mdt, user);
        let text = format!("{mdt} has never delivered a changelog record; {advice}");
        return Some(AlertKind::ChangelogSilent.warning(mdt, text, list_changelog_users));
    }
    None
}

fn changelog_user_advice(mdt: &str, user: &str) -> String {
    format!(
        "if `lctl get_param mdd.{mdt}.changelog_users` on the MDS lists {user}, create a file on this MDT; \
         otherwise run `lctl --device {mdt} changelog_register` and update `changelog_user`"
    )
}

fn index_behind(index: &IndexStatus, changelogs: &[ChangelogStatus]) -> Option<PolicyAlert> {
    // A stalled reader has its own alert.
    let reader_lag = changelogs.iter().map(|changelog| changelog.lag_seconds).max().unwrap_or(0);
    if index.backlog == 0 || index.lag_seconds.saturating_sub(reader_lag) <= MAX_INDEX_LAG.as_secs() {
        return None;
    }
    let text = format!(
        "the index has been behind for {}, with a backlog of {} changes; raise `scan_threads`, or move the \
         index to faster storage",
        seconds(index.lag_seconds),
        index.backlog
    );
    Some(AlertKind::IndexBehind.warning("", text, None))
}

fn unreadable(index: &IndexStatus) -> Option<PolicyAlert> {
    let error = index.last_error.as_ref()?;
    let text = match index.unreadable {
        0 => format!(
            "the scan cannot continue: {error}; check that all targets are available (`lfs check servers`)"
        ),
        count => format!(
            "files or directories cannot be indexed ({count} to retry): {error}; check that all targets are \
             available (`lfs check servers`) and that root is not squashed"
        ),
    };
    Some(AlertKind::UnreadableFiles.warning("", text, Some(SuggestedAction::CheckServers)))
}

fn unarchived(headline: &Headline) -> Option<PolicyAlert> {
    let oldest = headline.overdue.oldest?;
    let files = match headline.overdue.amount.files {
        1 => "1 file that an archive rule covers has".to_owned(),
        count => format!("{count} files that an archive rule covers have"),
    };
    let text = format!(
        "{files} had no current copy for up to {}{}; check the movers, and run `ctool policy explain '{}'` \
         for the oldest file",
        span(headline.time.since(oldest.since)),
        if headline.complete { "" } else { " (the index is incomplete)" },
        oldest.fid
    );
    let action = SuggestedAction::ExplainFile { fid: oldest.fid.to_string() };
    Some(AlertKind::UnarchivedData.warning("", text, Some(action)))
}

fn overdue_catalog(catalog: &CatalogStatus) -> Option<PolicyAlert> {
    if !catalog.overdue {
        return None;
    }

    let destination = &catalog.destination;
    let problem = match &catalog.latest {
        Some(latest) => format!(
            "the catalog in {destination} is {} old, so `ctool recover` would miss the later changes",
            seconds(latest.age_seconds)
        ),
        None => format!("{destination} has no catalog, so `ctool recover` could not rebuild all names"),
    };
    let cause = match &catalog.error {
        Some(error) => format!("the last attempt failed: {error}"),
        None => "check with `ctool policy status` that the index is complete and current".to_owned(),
    };
    let action = Some(SuggestedAction::ShowPolicyStatus);
    Some(AlertKind::CatalogOverdue.warning(destination, format!("{problem}; {cause}"), action))
}

fn blocked(rule: &RuleStatus) -> Option<PolicyAlert> {
    let reason = rule.state.blocked.as_ref()?;
    let (kind, advice, action) = match reason {
        // These two reasons are part of normal operation, and raise no alert.
        Blocked::IndexIncomplete | Blocked::SlotsReserved => return None,
        Blocked::ClockJump | Blocked::ClockAhead => {
            (AlertKind::ClockJump, "", Some(SuggestedAction::CheckClock))
        }
        Blocked::Undelivered => (AlertKind::RuleBlocked, "", Some(SuggestedAction::ShowHsmStatus)),
        Blocked::ArchivePaused | Blocked::NotDispatching => {
            (AlertKind::RuleBlocked, "; see `ctool status`", Some(SuggestedAction::ShowHsmStatus))
        }
        Blocked::Error(_) => {
            (AlertKind::RuleBlocked, "; fix the cause, and the rule continues by itself", None)
        }
    };
    Some(kind.warning(&rule.name, format!("rule {} is blocked: {reason}{advice}", rule.name), action))
}

fn failed_run(rule: &RuleStatus) -> Option<PolicyAlert> {
    // Look at the last run that attempted a file. Failed files are retried only after a delay, so a later run
    // that attempts nothing does not show that the fault has passed.
    let mut runs = rule.state.history.iter();
    let run = runs.find(|run| run.done.files > 0 || run.failed > 0)?;
    let is_outdated = rule.state.last.as_ref()?.started.since(run.ended?) > MAX_DEFERRAL;
    if rule.mode != Mode::Active || is_outdated || run.end != Some(RunEnd::TooManyErrors) {
        return None;
    }

    let name = &rule.name;
    let text = format!(
        "rule {name} stopped after too many errors ({}); the last was {}; fix the cause, then run \
         `ctool policy run {name}`",
        run.failed,
        run.last_error.as_deref().unwrap_or("not recorded")
    );
    Some(AlertKind::RunFailed.critical(name, text, Some(SuggestedAction::RunRule { rule: name.clone() })))
}

/// Returns an alert if a rule does not keep up with its due files.
fn behind(rule: &RuleStatus, now: Timestamp) -> Option<PolicyAlert> {
    let overdue = rule.state.last.as_ref()?.overdue?;
    let whole_runs = rule.state.history.iter().filter(|run| run.end != Some(RunEnd::Interrupted));
    let earliest = whole_runs.map_while(|run| run.overdue).nth(RUNS_BEHIND - 1)?;

    // A shrinking backlog is normal for a new rule. But a purge has announced a date for each of its files.
    let is_catching_up = overdue.amount.files < earliest.amount.files && rule.state.purge.is_none();
    if rule.mode != Mode::Active || is_catching_up {
        return None;
    }

    let name = &rule.name;
    let text = format!(
        "rule {name} does not keep up: its last run has left {}, of which the oldest has an age of {}; check \
         with `ctool policy preview --rule {name}` that the rule is right, then raise its `limits`",
        count(overdue.amount.files, "due file"),
        span(now.since(overdue.oldest))
    );
    Some(AlertKind::RuleBehind.warning(name, text, Some(SuggestedAction::PreviewPolicy)))
}

fn purge_alerts(rule: &RuleStatus) -> Vec<PolicyAlert> {
    let name = &rule.name;
    let mut alerts = Vec::new();
    let Some(purge) = &rule.state.purge else { return alerts };

    if let Some(error) = &purge.list_error {
        let text = format!(
            "rule {name} cannot publish a list of files to purge, so newly selected files are neither \
             announced to their owners nor purged: {error}; fix the cause, then run `ctool policy run \
             {name}`"
        );
        let action = SuggestedAction::RunRule { rule: name.clone() };
        alerts.push(AlertKind::PurgeListFailed.warning(name, text, Some(action)));
    }
    if let Some(example) = purge.unknown_owners.first() {
        let text = format!(
            "rule {name} will purge the files of {} without an account, such as uid {example}; they get no mail, \
             and their lists have no paths; if `getent passwd {example}` should succeed on the engine's host, \
             fix the name service and run `ctool policy run {name}`",
            count(purge.unknown_owners.len() as u64, "owner")
        );
        alerts.push(AlertKind::PurgeOwnerUnknown.warning(name, text, None));
    }
    if let Some(problem) = &purge.quarantine_problem {
        let text = format!(
            "rule {name} cannot empty its quarantine, so the files there keep their space: {problem}"
        );
        alerts.push(AlertKind::QuarantineFailed.warning(name, text, None));
    }
    if let Some(fid) = &purge.unpurgeable_example {
        let text = format!(
            "rule {name} has found {} old enough to purge, but cannot purge them; `ctool policy explain \
             {fid}` shows the reason for one of them",
            count(purge.unpurgeable.files, "file")
        );
        alerts.push(AlertKind::UnpurgeableFiles.warning(name, text, None));
    }
    if purge.quarantined.files > 0 && rule.mode != Mode::Active {
        let text = format!(
            "rule {name} is paused or in dry-run mode, so it does not delete the {} in its quarantine, and \
             their space is not freed",
            count(purge.quarantined.files, "file")
        );
        alerts.push(AlertKind::QuarantineNotEmptied.warning(
            name,
            text,
            Some(SuggestedAction::ShowPolicyStatus),
        ));
    } else if purge.quarantined.files > 0 && matches!(purge.emptying, Some(Emptying::InterruptedAt(_))) {
        let text = format!(
            "rule {name} was interrupted while it emptied its quarantine, which still has {}; repeat `ctool policy \
             empty-quarantine {name}`, or wait until their quarantine ends",
            count(purge.quarantined.files, "file")
        );
        alerts.push(AlertKind::QuarantineNotEmptied.warning(name, text, None));
    }
    alerts
}

fn abandoned_quarantine(files: u64) -> PolicyAlert {
    let text = format!(
        "the policy has no purge rule, so nothing deletes the {} in the quarantine, and their space is not \
         freed; add and enable any purge rule, and keep it until the quarantine is empty; undelete may find \
         these files only after that rule has run",
        count(files, "file")
    );
    AlertKind::QuarantineNotEmptied.warning("", text, None)
}

/// Returns an alert if OSTs are too full, and the rule will not free their space by itself. `all_paused`
/// means that the whole engine is paused, and only changes the advice.
fn watermark_alert(rule: &RuleStatus, all_paused: bool) -> Option<PolicyAlert> {
    let has_too_many_inodes = rule.state.purge.as_ref().is_some_and(|purge| purge.above_inode_watermark);
    if rule.state.full_osts.is_empty() && !has_too_many_inodes {
        return None;
    }

    let name = &rule.name;
    let (cause, action) = match rule.mode {
        Mode::Active => return space_not_freed(rule).or_else(|| watermark_unreachable(rule)),
        Mode::DryRun => (
            format!(
                "the rule is a dry run; check `ctool policy preview`, then run `ctool policy enable {name}`"
            ),
            SuggestedAction::PreviewPolicy,
        ),
        Mode::Paused if all_paused => {
            ("all rules are paused; run `ctool policy resume`".to_owned(), SuggestedAction::ResumeAllRules)
        }
        Mode::Paused => (
            format!("the rule is paused; run `ctool policy resume {name}`"),
            SuggestedAction::ResumeRule { rule: name.clone() },
        ),
    };

    let text = format!("usage has passed the high watermark of rule {name}, but {cause}");
    Some(AlertKind::WatermarkRuleInactive.critical(name, text, Some(action)))
}

fn space_not_freed(rule: &RuleStatus) -> Option<PolicyAlert> {
    if rule.state.unfreed.is_empty() {
        return None;
    }

    let name = &rule.name;
    let osts = rule.state.unfreed.iter().flat_map(|space| &space.osts);
    let osts: Vec<_> = osts.map(|ost| format!("OST{:04x}", ost.0)).collect();
    let text = format!(
        "rule {name} has stopped taking files from {}, because the usage of these OSTs did not fall. \
         Destroy any snapshots that keep the data, or check that the MDTs can reach the OSTs. The rule \
         continues when the usage falls, or after `ctool policy run {name}`",
        osts.join(", ")
    );
    Some(AlertKind::SpaceNotFreed.critical(name, text, None))
}

fn watermark_unreachable(rule: &RuleStatus) -> Option<PolicyAlert> {
    let name = &rule.name;
    let end = rule.state.last.as_ref()?.end?;

    // Any other rule continues with its next run, but a purge has a limit for each day.
    if end == RunEnd::Capped && rule.state.purge.is_some() {
        let text = format!(
            "rule {name} has used up its `limits` above its watermark; check with `ctool policy preview --rule \
             {name}` that the rule is right, then raise them"
        );
        return Some(AlertKind::WatermarkUnreachable.warning(
            name,
            text,
            Some(SuggestedAction::PreviewPolicy),
        ));
    }
    if end != RunEnd::OutOfCandidates {
        return None;
    }

    let advice =
        if rule.state.purge.is_some() { "wait for the notice periods" } else { "archive files sooner" };
    let text = format!(
        "rule {name} has too few eligible files to reach its low watermark; {advice}, widen the rule's \
         conditions, or add capacity"
    );
    Some(AlertKind::WatermarkUnreachable.warning(name, text, Some(SuggestedAction::PreviewPolicy)))
}
