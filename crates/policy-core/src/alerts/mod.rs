//! Finds the conditions in a [`Status`] that need an administrator. `docs/policy/alerts.md` lists them.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::time::Duration;

use coordinatool_base::duration::span;
use serde::{Deserialize, Serialize};

use crate::documents::{Blocked, Mode, RunEnd};
use crate::probe::{ChangelogFault, MissingRecords};
use crate::runner::MAX_DEFERRAL;
use crate::status::{ChangelogStatus, EngineStatus, IndexStatus, MAX_INDEX_LAG, Problem, RuleStatus, Status};
use crate::survey::Headline;

/// Longer than a failover of an MDT. Lustre drops an idle changelog user after 30 days, or earlier if the log
/// takes a quarter of the MDT's free space (LU-12871, LU-15524).
const MAX_READER_LAG: Duration = Duration::from_secs(900);
/// How long a new engine waits for an MDT's first record.
const MAX_SILENCE: Duration = Duration::from_secs(900);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub kind: AlertKind,
    pub severity: Severity,
    /// The rule, MDT or worker. Empty if the alert concerns the whole engine. With the kind, it identifies the
    /// alert while the numbers in the message change.
    pub subject: String,
    /// The condition and its fix.
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    Warning,
    Error,
}

impl Severity {
    pub fn label(self) -> &'static str {
        match self {
            Self::Warning => "WARNING",
            Self::Error => "ERROR",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AlertKind {
    UnarchivedData,
    ChangelogGap,
    ChangelogUserLost,
    ChangelogSilent,
    ChangelogMask,
    ChangelogStalled,
    IndexBehind,
    UnreadableFiles,
    RunFailed,
    RuleBlocked,
    WatermarkUnreachable,
    WatermarkRuleInactive,
    SpaceNotFreed,
    ClockJump,
    WorkerFailed,
    WorkerHung,
    JournalFailed,
    ReloadFailed,
    RulesInvalid,
    EmptyProtection,
    /// A kind of a newer version.
    #[serde(other)]
    Unknown,
}

impl AlertKind {
    fn warning(self, subject: &str, message: String) -> Alert {
        Alert { kind: self, severity: Severity::Warning, subject: subject.to_owned(), message }
    }

    fn error(self, subject: &str, message: String) -> Alert {
        Alert { severity: Severity::Error, ..self.warning(subject, message) }
    }
}

/// The name in JSON.
impl std::fmt::Display for AlertKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// Returns the errors first.
pub fn find(status: &Status) -> Vec<Alert> {
    let mut alerts: Vec<_> = status.engine.problems.iter().filter_map(engine).collect();
    if let Some(index) = &status.index {
        alerts.extend(status.changelogs.iter().filter_map(|log| changelog(log, &status.engine, index)));
        alerts.extend(index_behind(index, &status.changelogs));
        alerts.extend(unreadable(index));
    }
    for rule in &status.rules {
        alerts.extend(blocked(rule));
        alerts.extend(failed_run(rule));
        alerts.extend(watermark(rule, status.paused));
    }
    alerts.extend(status.headline.as_ref().and_then(unarchived));
    alerts.sort_by_key(|alert| Reverse(alert.severity));
    alerts
}

fn seconds(seconds: u64) -> String {
    span(Duration::from_secs(seconds))
}

fn engine(problem: &Problem) -> Option<Alert> {
    Some(match problem {
        Problem::WorkerFailed { worker, error } => {
            let message =
                format!("{worker} failed: {error}; fix the cause, and the engine continues by itself");
            AlertKind::WorkerFailed.error(worker, message)
        }
        Problem::WorkerHung { worker, seconds: time } => {
            let message = format!(
                "{worker} has made no progress for {}; check Lustre (`lfs check servers`), the archives and \
                 the storage of the index",
                seconds(*time)
            );
            AlertKind::WorkerHung.error(worker, message)
        }
        Problem::JournalFailed { error } => {
            let message = format!(
                "the journal of deleted files is not current: {error}; check `journal_dir`, because undelete \
                 needs the journal if the index is lost"
            );
            AlertKind::JournalFailed.warning("", message)
        }
        Problem::ReloadFailed { error } => {
            let message = format!(
                "the reload failed, and the previous policy still applies: {error}; run `ctool policy check`, \
                 fix the file and reload again"
            );
            AlertKind::ReloadFailed.warning("", message)
        }
        Problem::RulesInvalid { error } => {
            let message = format!(
                "no rule runs, because the rules are invalid: {error}; the changelogs are still read; run \
                 `ctool policy check`, and fix the file or the name service"
            );
            AlertKind::RulesInvalid.error("", message)
        }
        Problem::EmptyProtection(protection) => {
            let subject =
                format!("{}: {}", protection.rule.as_deref().unwrap_or("exclude"), protection.condition);
            AlertKind::EmptyProtection.error(&subject, protection.to_string())
        }
        Problem::ChangelogFault(fault) => match fault.missing {
            MissingRecords::Types(_) => AlertKind::ChangelogMask.error(&fault.mdt, fault.to_string()),
            // `changelog` ranks this among the other signs of a missing user.
            MissingRecords::All => return None,
        },
        Problem::Unknown => return None,
    })
}

/// Returns the result of the last probe if it found no record at all.
fn silent_probe<'a>(engine: &'a EngineStatus, mdt: &str) -> Option<&'a ChangelogFault> {
    engine.problems.iter().find_map(|problem| match problem {
        Problem::ChangelogFault(fault) if fault.mdt == mdt && fault.missing == MissingRecords::All => {
            Some(fault)
        }
        _ => None,
    })
}

/// Returns only the most urgent alert, because a lost user also causes a gap and silence.
fn changelog(log: &ChangelogStatus, engine: &EngineStatus, index: &IndexStatus) -> Option<Alert> {
    let mdt = &engine.mdt_name(log.mdt);
    let user = &log.user;
    let check_user = format!(
        "if `lctl get_param mdd.{mdt}.changelog_users` on the MDS lists {user}, create a file on this MDT; \
         otherwise run `lctl --device {mdt} changelog_register` and update `changelog_user`"
    );
    if log.user_lost {
        let message = format!(
            "{mdt} has dropped the changelog user {user}, or its changelog was cleared by hand, so no copies \
             are removed; {check_user}"
        );
        Some(AlertKind::ChangelogUserLost.error(mdt, message))
    } else if log.lag_seconds > MAX_READER_LAG.as_secs() {
        let message = format!(
            "the changelog of {mdt} was last read to its end {} ago, and unread records fill the MDT; check \
             the MDT (`lfs check mdts`) and the storage of the index",
            seconds(log.lag_seconds)
        );
        Some(AlertKind::ChangelogStalled.error(mdt, message))
    } else if let Some(fault) = silent_probe(engine, mdt) {
        Some(AlertKind::ChangelogSilent.error(mdt, fault.to_string()))
    } else if let Some(gap) = &log.gap {
        let message = format!(
            "changelog records of {mdt} may be missing: {}; no copies are removed until the automatic scan \
             has finished; check that no other program uses {user}",
            gap.cause
        );
        Some(AlertKind::ChangelogGap.warning(mdt, message))
    } else if log.last_record.is_none() && index.uptime_seconds > MAX_SILENCE.as_secs() {
        let message = format!("{mdt} has never delivered a changelog record; {check_user}");
        Some(AlertKind::ChangelogSilent.warning(mdt, message))
    } else {
        None
    }
}

fn index_behind(index: &IndexStatus, changelogs: &[ChangelogStatus]) -> Option<Alert> {
    // A stalled reader has its own alert.
    let reader_lag = changelogs.iter().map(|log| log.lag_seconds).max().unwrap_or(0);
    if index.backlog == 0 || index.lag_seconds.saturating_sub(reader_lag) <= MAX_INDEX_LAG.as_secs() {
        return None;
    }
    let message = format!(
        "the index has been behind for {}, with a backlog of {} changes; raise `scan_threads`, or move the \
         index to faster storage",
        seconds(index.lag_seconds),
        index.backlog
    );
    Some(AlertKind::IndexBehind.warning("", message))
}

fn unreadable(index: &IndexStatus) -> Option<Alert> {
    let error = index.last_error.as_ref()?;
    let message = format!(
        "files or directories cannot be indexed ({} to retry): {error}; check that all targets are available \
         (`lfs check servers`) and that root is not squashed",
        index.unreadable
    );
    Some(AlertKind::UnreadableFiles.warning("", message))
}

fn unarchived(headline: &Headline) -> Option<Alert> {
    let oldest = headline.overdue.oldest?;
    let files = match headline.overdue.amount.files {
        1 => "1 file that an archive rule covers has".to_owned(),
        count => format!("{count} files that an archive rule covers have"),
    };
    let message = format!(
        "{files} had no current copy for up to {}{}; check the movers, and run `ctool policy explain '{}'` \
         for the oldest file",
        span(headline.time.since(oldest.since)),
        if headline.complete { "" } else { " (the index is incomplete)" },
        oldest.fid
    );
    Some(AlertKind::UnarchivedData.warning("", message))
}

fn blocked(rule: &RuleStatus) -> Option<Alert> {
    let reason = rule.state.blocked.as_ref()?;
    let (kind, fix) = match reason {
        // These are part of normal operation.
        Blocked::IndexIncomplete | Blocked::SlotsReserved => return None,
        Blocked::ClockJump | Blocked::ClockAhead => (AlertKind::ClockJump, ""),
        Blocked::Undelivered => (AlertKind::RuleBlocked, ""),
        Blocked::ArchivePaused | Blocked::NotDispatching => (AlertKind::RuleBlocked, "; see `ctool status`"),
        Blocked::Error(_) => (AlertKind::RuleBlocked, "; fix the cause, and the rule continues by itself"),
    };
    Some(kind.warning(&rule.name, format!("rule {} is blocked: {reason}{fix}", rule.name)))
}

fn failed_run(rule: &RuleStatus) -> Option<Alert> {
    // Failed files are deferred, so a later run that attempts nothing does not show that the fault has passed.
    let mut runs = rule.state.history.iter();
    let run = runs.find(|run| run.done.files > 0 || run.failed > 0)?;
    let is_outdated = rule.state.last.as_ref()?.started.since(run.ended?) > MAX_DEFERRAL;
    if rule.mode != Mode::Active || is_outdated || run.end != Some(RunEnd::TooManyErrors) {
        return None;
    }
    let name = &rule.name;
    let message = format!(
        "rule {name} stopped after too many errors ({}); the last was {}; fix the cause, then run \
         `ctool policy run {name}`",
        run.failed,
        run.last_error.as_deref().unwrap_or("not recorded")
    );
    Some(AlertKind::RunFailed.error(name, message))
}

fn watermark(rule: &RuleStatus, all_paused: bool) -> Option<Alert> {
    if rule.state.full_osts.is_empty() {
        return None;
    }
    let name = &rule.name;
    let inactive = |cause: &str| {
        let message = format!("usage has passed the high watermark of rule {name}, but {cause}");
        AlertKind::WatermarkRuleInactive.error(name, message)
    };
    match rule.mode {
        Mode::DryRun => Some(inactive(&format!(
            "the rule is a dry run; check `ctool policy preview`, then run `ctool policy enable {name}`"
        ))),
        Mode::Paused if all_paused => Some(inactive("all rules are paused; run `ctool policy resume`")),
        Mode::Paused => Some(inactive(&format!("the rule is paused; run `ctool policy resume {name}`"))),
        Mode::Active if !rule.state.unfreed.is_empty() => {
            let osts = rule.state.unfreed.iter().flat_map(|space| &space.osts);
            let osts: Vec<_> = osts.map(|ost| format!("OST{:04x}", ost.0)).collect();
            let message = format!(
                "rule {name} has stopped taking files from {}, because that freed no space; destroy the snapshots \
                 that keep the data, or check that the MDTs can reach the OSTs; the rule continues when the usage \
                 falls, or after `ctool policy run {name}`",
                osts.join(", ")
            );
            Some(AlertKind::SpaceNotFreed.error(name, message))
        }
        Mode::Active if rule.state.last.as_ref()?.end == Some(RunEnd::OutOfCandidates) => {
            let message = format!(
                "rule {name} has too few eligible files to reach its low watermark; archive files sooner, \
                 widen the rule's conditions, or add capacity"
            );
            Some(AlertKind::WatermarkUnreachable.warning(name, message))
        }
        Mode::Active => None,
    }
}
