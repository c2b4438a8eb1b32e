//! `ctool policy explain`. An existing file is read from Lustre, as it is before an action.

mod forecast;
mod purge;

use std::path::Path;

use coordinatool_cli_common::console::say;
use coordinatool_cli_common::policy::ExplainOptions;
use coordinatool_cli_common::table::Table;
use coordinatool_cli_common::text::{one_line, shown, size, span};
use coordinatool_policy_api::rule::{Mode, RuleState};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::Fid;
use coordinatool_policy_core::decision::{Decider, Reason, Verdict};
use coordinatool_policy_core::deleted::{Deleted, Evidence};
use coordinatool_policy_core::file::{Attributes, Details};
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{FileSystem, Index, Lookup};
use coordinatool_policy_core::purge::undelete::is_in_quarantine;
use serde::Serialize;

use self::forecast::forecast;
use super::output::{FilePath, copy_name, print_json, print_table, state_name, time};
use super::site::Site;
use super::watermark::WatermarkLevel;
use super::{Exit, Result, freshness};

enum Subject {
    Living { file: Details, is_indexed: bool },
    Deleted(Deleted),
}

#[derive(Serialize)]
struct Explanation<'a> {
    #[serde(flatten)]
    path: FilePath,
    fid: String,
    state: Option<&'static str>,
    deleted: Option<Timestamp>,
    rules: Vec<Decision<'a>>,
}

#[derive(Serialize)]
struct Decision<'a> {
    rule: &'a str,
    action: &'static str,
    /// `None` if the rule does not apply to the file in its present state.
    due: Option<Timestamp>,
    /// Why the rule does not apply, if that is certain.
    reason: Option<Reason>,
    text: String,
    /// Further conditions for the action, such as a watermark.
    notes: Vec<String>,
}

pub(super) fn run(options: &ExplainOptions) -> Result<Exit> {
    let site = Site::open(options.common.policy.as_deref())?;
    freshness::warn_and_check_complete(&site)?;
    let Some(subject) = Subject::find(&site, &options.file)? else {
        let message = format!("{} does not exist, and its deletion is not recorded", shown(&options.file));
        return Err(Exit::NoMatch.because(message));
    };

    let explanation = Explanation::new(&site, &subject)?;
    if options.common.json {
        print_json(&explanation);
    } else {
        say(&format!("{} {}\n{}\n", explanation.path, explanation.fid, subject.describe(&site)));
        print_decisions(explanation.rules);
    }
    Ok(Exit::Success)
}

impl<'a> Explanation<'a> {
    fn new(site: &'a Site, subject: &Subject) -> Result<Self> {
        let (path, deleted) = match subject {
            Subject::Living { file, .. } => (file.paths.iter().flatten().next(), None),
            Subject::Deleted(file) => (file.path.as_ref(), Some(file.time)),
        };
        let decisions = site.config.policy.rules.iter().map(|rule| decide(site, rule, subject));

        Ok(Self {
            path: site.path_or_fid(path.map(Vec::as_slice), subject.fid()),
            fid: subject.fid().to_string(),
            state: state_name(subject.attributes()),
            deleted,
            rules: decisions.collect::<Result<_>>()?,
        })
    }
}

fn print_decisions(decisions: Vec<Decision<'_>>) {
    let mut table = Table::new(&["RULE", "ACTION", "RESULT"]);
    for Decision { rule, action, text, notes, .. } in decisions {
        table.row(vec![rule.to_owned(), action.to_owned(), one_line(&text)]);
        for note in notes {
            table.row(vec![String::new(), String::new(), one_line(&note)]);
        }
    }
    print_table(&table);
}

impl Subject {
    fn find(site: &Site, argument: &Path) -> Result<Option<Self>> {
        let fid = match argument.to_str().and_then(|text| text.parse().ok()) {
            Some(fid) => fid,
            None => {
                let path = site.relative(argument)?;
                match site.lustre.entry_at(&path)? {
                    Some(entry) => entry.fid,
                    None => return Ok(site.deleted_at(&path)?.map(Self::Deleted)),
                }
            }
        };
        match site.inspect(fid, &site.config.policy.xattrs())? {
            Lookup::Found(mut file) => {
                let row = site.index.row(fid)?;
                file.attributes.restored = row.as_ref().and_then(|row| row.entry.attributes.restored);
                Ok(Some(Self::Living { file, is_indexed: row.is_some() }))
            }
            Lookup::Gone | Lookup::Unlinked => Ok(site.index.deleted_file(fid)?.map(Self::Deleted)),
            Lookup::Internal => {
                Err(format!("no rule applies to the internal file {}", shown(argument)).into())
            }
        }
    }

    fn fid(&self) -> Fid {
        let (Self::Living { file: Details { fid, .. }, .. } | Self::Deleted(Deleted { fid, .. })) = self;
        *fid
    }

    fn attributes(&self) -> &Attributes {
        match self {
            Self::Living { file, .. } => &file.attributes,
            Self::Deleted(file) => &file.attributes,
        }
    }

    fn describe(&self, site: &Site) -> String {
        let attributes = self.attributes();
        let state = state_name(attributes).unwrap_or(attributes.file_type.name());
        let mut text = format!("{}, {state}", size(attributes.size));
        match self {
            Self::Deleted(file) => {
                let copy = is_in_quarantine(file, &site.lustre)
                    .map_or("unknown", |is_quarantined| copy_name(file, is_quarantined));
                text += &format!(", deleted at {}, copy: {copy}", time(file.time));
            }
            Self::Living { file, .. } => {
                let ago = |time| span(site.now.since(time));
                text += &format!(
                    ", changed {} ago, accessed {} ago",
                    ago(attributes.ctime),
                    ago(attributes.last_access())
                );
                for path in file.paths.iter().flatten().skip(1) {
                    text += &format!("\nhard link: {}", site.absolute(path));
                }
            }
        }
        text
    }
}

/// Returns when a rule will act on a file if nothing but the time changes, or why it will not.
fn decide<'a>(site: &Site, rule: &'a Rule, subject: &Subject) -> Result<Decision<'a>> {
    let policy = &site.config.policy;
    let now = site.now;
    let changes_applied_until = site.indexer()?.changes_applied_until;

    // `forecast` calls the closure for the present time, and for each later time at which the verdict can
    // change. The closure gets that time as `decider.now`.
    let verdict = forecast(Decider { policy, rule, now }, subject.attributes(), |decider| match subject {
        Subject::Living { file, .. } => purge::decide(decider, file),
        Subject::Deleted(file) => {
            // The changelogs confirm a recent deletion within seconds, so assume that it is already
            // confirmed. Also assume that the indexer keeps pace with the time.
            let evidence =
                if file.evidence == Evidence::Pending { Evidence::PathProven } else { file.evidence };
            decider.decide_for_deleted(
                &Deleted { evidence, ..file.clone() },
                changes_applied_until.plus(decider.now.since(now)),
            )
        }
    });

    let (verdict, list_note) = match subject {
        Subject::Living { file, .. } => purge::complete_verdict(site, rule, file, verdict)?,
        Subject::Deleted(_) => (verdict, None),
    };

    let (due, text) = match verdict {
        Verdict::Eligible => (Some(now), "due now".to_owned()),
        Verdict::NotBefore(at) => (Some(at), format!("due in {}, at {}", span(at.since(now)), time(at))),
        Verdict::Unknown => (None, "no: a name or attribute that the policy tests is unknown".to_owned()),
        Verdict::Ineligible(reason @ Reason::Excluded) => (None, format!("no: {reason}: {}", policy.exclude)),
        Verdict::Ineligible(reason) => (None, format!("no: {reason}")),
    };
    let reason = match verdict {
        Verdict::Ineligible(reason) => Some(reason),
        Verdict::Eligible | Verdict::NotBefore(_) | Verdict::Unknown => None,
    };
    let notes = due.map(|due| notes(site, rule, subject, due)).transpose()?.unwrap_or_default();
    let notes = list_note.into_iter().chain(notes).collect();
    Ok(Decision { rule: &rule.name, action: rule.action.name(), due, reason, text, notes })
}

/// Lists the reasons for which the action can follow later than `due`.
fn notes(site: &Site, rule: &Rule, subject: &Subject, due: Timestamp) -> Result<Vec<String>> {
    let mut notes = Vec::new();
    let mode = site.mode(rule)?;
    notes.extend(mode_note(rule, mode));
    notes.extend(watermark_note(site, rule, subject));
    if let Subject::Living { is_indexed: false, .. } = subject {
        notes.push("but the file is not in the index yet".to_owned());
    }

    // The stored retries and schedule apply only to the definition that the engine runs.
    let Some(state) = site.rule_state(rule)? else {
        notes.push("but the engine has not loaded this version of the rule".to_owned());
        return Ok(notes);
    };
    notes.extend(retry_note(site, rule, subject.fid(), due)?);
    notes.extend(schedule_note(rule, mode, &state, due));
    Ok(notes)
}

fn mode_note(rule: &Rule, mode: Mode) -> Option<String> {
    match mode {
        Mode::Active => None,
        Mode::DryRun => Some(format!("but the rule is a dry run until `ctool policy enable {}`", rule.name)),
        Mode::Paused => Some("but the rule is paused; see `ctool policy resume`".to_owned()),
    }
}

fn watermark_note(site: &Site, rule: &Rule, subject: &Subject) -> Option<String> {
    let level = match WatermarkLevel::measure(site, rule) {
        Ok(level) => level?,
        Err(error) => return Some(format!("but {error}")),
    };

    Some(if !level.space_to_free.needs_space_of(subject.attributes()) {
        let osts = if level.reached { "that are too full" } else { "of the watermark" };
        format!("but the rule would free none of the file's space on the OSTs {osts}")
    } else if level.reached {
        format!("{}, least recently used first", level.describe())
    } else {
        format!("but {}", level.describe())
    })
}

/// A file on which the action has failed, or which was skipped, waits for its next attempt.
fn retry_note(site: &Site, rule: &Rule, fid: Fid, due: Timestamp) -> Result<Option<String>> {
    let deferrals = site.index.deferrals(&rule.name, preceding(fid), fid)?;
    let deferral = deferrals.iter().find(|deferral| deferral.fid == fid && deferral.until > due);
    Ok(deferral.map(|deferral| {
        format!("but the next attempt is not before {}: {}", time(deferral.until), deferral.reason)
    }))
}

fn schedule_note(rule: &Rule, mode: Mode, state: &RuleState, due: Timestamp) -> Option<String> {
    match &state.blocked {
        Some(reason) => Some(format!("but the rule is waiting: {reason}")),
        None if mode == Mode::Paused => None,
        None if state.next_run >= due => Some(format!("the next run starts at {}", time(state.next_run))),
        None => Some(format!("the rule runs every {}", span(rule.every))),
    }
}

/// Returns a FID that sorts shortly before `fid`.
fn preceding(fid: Fid) -> Fid {
    match fid.oid.checked_sub(1) {
        Some(oid) => Fid::new(fid.seq, oid, 0),
        None => Fid::new(fid.seq.saturating_sub(1), u32::MAX, 0),
    }
}
