//! The parts of an explanation that only purge rules have: directories, and the notice period.

use std::time::Duration;

use coordinatool_cli_common::text::span;
use coordinatool_policy_core::condition::FileView;
use coordinatool_policy_core::decision::{Decider, Reason, Verdict};
use coordinatool_policy_core::file::{Details, FileType};
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{Index, Lookup, Needs, PurgeFiles, Result};
use coordinatool_policy_core::purge::TreesInUse;

use crate::commands::output::time;
use crate::commands::site::Site;

/// The engine stores the uptime of a rule about once a minute.
const UPTIME_PRECISION: Duration = Duration::from_secs(120);

/// Like [`Decider::decide_from_lustre`], but also covers the directories of a purge rule.
pub(super) fn decide(decider: Decider<'_>, file: &Details) -> Verdict {
    match decider.rule.action.purge() {
        Some(purge) if file.attributes.file_type == FileType::Directory => {
            let path = file.paths.iter().flatten().next().map(Vec::as_slice);
            decider.purges_directory(purge, &FileView::at(path, &file.attributes, Some(&file.xattrs)))
        }
        _ => decider.decide_from_lustre(file),
    }
}

/// `verdict` shows when the file or directory is old enough. Returns when it is purged, and a note on the
/// list. The verdicts of other rules stay as they are.
pub(super) fn complete_verdict(
    site: &Site,
    rule: &Rule,
    file: &Details,
    verdict: Verdict,
) -> Result<(Verdict, Option<String>)> {
    let Some(purge) = rule.action.purge() else { return Ok((verdict, None)) };
    let listed_from = match verdict {
        Verdict::Eligible => site.now,
        Verdict::NotBefore(at) => at,
        Verdict::Ineligible(_) | Verdict::Unknown => return Ok((verdict, None)),
    };
    if file.paths.is_none() {
        return Ok((Verdict::Unknown, None));
    }
    if let Some(reason) = obstacle(site, file)? {
        return Ok((Verdict::Ineligible(reason), None));
    }
    if file.attributes.file_type == FileType::Directory {
        let Some(row) = site.index.row(file.fid)? else { return Ok((verdict, None)) };
        let decider = Decider { policy: &site.config.policy, rule, now: site.now };
        let reason = TreesInUse::default().reason_to_keep(&row.entry, purge, &decider, &site.index)?;
        return Ok((reason.map_or(verdict, Verdict::Ineligible), None));
    }

    let notice = site.index.notices(&[file.fid])?.pop().flatten().filter(|notice| {
        verdict == Verdict::Eligible
            && notice.rule == rule.name
            && notice.still_applies_to(&file.attributes, purge)
    });
    let state = site.rule_state(rule)?.and_then(|state| state.purge);
    let Some((publication, state)) = notice.and_then(|notice| notice.publication).zip(state) else {
        let note =
            format!("a run lists it from {}, with a notice of {}", time(listed_from), span(purge.notice));
        return Ok((Verdict::NotBefore(listed_from.plus(purge.notice)), Some(note)));
    };

    // Downtime of the engine extends the notice beyond the published date.
    let stored_end = site.now.plus(publication.end.since(state.uptime).saturating_sub(UPTIME_PRECISION));
    let due = publication.due.max(stored_end);
    let verdict = if due > site.now { Verdict::NotBefore(due) } else { Verdict::Eligible };
    Ok((verdict, Some(format!("it is in its owner's list, with the date {}", time(publication.due)))))
}

/// Returns why no purge rule can take a file or a directory as it is.
fn obstacle(site: &Site, file: &Details) -> Result<Option<Reason>> {
    let Some(Lookup::Found(found)) =
        site.lustre.examine(&[file.fid.into()], &Needs::default()).pop().transpose()?
    else {
        return Ok(Some(Reason::Deleted));
    };
    Ok(match file.attributes.file_type {
        FileType::Directory if found.is_empty_directory => None,
        FileType::Directory => Some(Reason::NotEmpty),
        _ if found.credentials_that_stop_at_batch().is_some() => None,
        _ => Some(Reason::OwnerCannotRemove),
    })
}
