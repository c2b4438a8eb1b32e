//! Adds the notice period to the verdict of a purge rule.

use std::time::Duration;

use coordinatool_cli_common::text::span;
use coordinatool_policy_core::decision::Verdict;
use coordinatool_policy_core::file::Details;
use coordinatool_policy_core::policy::Rule;
use coordinatool_policy_core::ports::{Index, Result};

use crate::commands::output::time;
use crate::commands::site::Site;

/// The engine stores the uptime of a rule about once a minute.
const UPTIME_PRECISION: Duration = Duration::from_secs(120);

/// `verdict` shows when the file is old enough to be listed. Returns when it is purged, and a note on the
/// list. The verdicts of other rules stay as they are.
pub(super) fn add_notice(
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
