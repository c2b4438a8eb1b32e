//! The first screen of the Data page: what fills the file system, what is not yet safe, and what the rules will do
//! next.

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::rule::{Mode, RunEnd};
use coordinatool_policy_api::status::{RuleStatus, Status};
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::survey::usage::{Headline, Usage};
use maud::{Html, html};

use super::rules::amount_text;
use super::{number, oldest, size, time};
use crate::data_reports::{ROLE_FOR_PATHS, owner_label};
use crate::pages::View;
use crate::pages::parts::badge;
use crate::pages::tone::Tone;
use crate::time::span;
use crate::url::Url;

/// The rows of a card. The tables further down have the rest.
const MAX_ROWS: usize = 5;

const STATES: [(HsmState, &str); 5] = [
    (HsmState::New, "only in Lustre"),
    (HsmState::Dirty, "copy is outdated"),
    (HsmState::Lost, "copy is lost"),
    (HsmState::Archived, "archived"),
    (HsmState::Released, "released"),
];

pub(super) fn cards(view: &View<'_>, status: &Status, usage: Option<&Usage>) -> Html {
    html! {
        div.grid #headline {
            @match &status.headline {
                Some(headline) => {
                    (what_fills(view, &status.engine.fsname, headline, usage)) (not_yet_safe(headline, usage))
                }
                None => p.card { "The policy engine has not counted the files yet." },
            }
            (next_runs(status))
        }
        @if let Some(headline) = &status.headline {
            p.note {
                "Counted at " (time(headline.time)) ". "
                @if !headline.complete {
                    (badge(Tone::Warning, "incomplete")) " The index may be incomplete or outdated."
                }
            }
        }
    }
}

fn what_fills(view: &View<'_>, fsname: &str, headline: &Headline, usage: Option<&Usage>) -> Html {
    let users = usage.into_iter().flat_map(|usage| &usage.by_user.top).take(MAX_ROWS);
    let rows = users
        .map(|user| (format!("user {}", owner_label(view.site, OwnerKind::User, user.id)), user.tally.bytes));
    html! {
        section.card.summary {
            h2 { "What fills the file system" }
            dl.numbers {
                (number("All files", headline.total, Html::default()))
                (number("Deleted, with a copy", headline.deleted_with_copy, Html::default()))
            }
            (bars(rows, headline.total.bytes))
            @if view.role >= ROLE_FOR_PATHS {
                p { a.button href=(Url::of("/data/largest", fsname)) { "By directory" } }
            }
        }
    }
}

fn not_yet_safe(headline: &Headline, usage: Option<&Usage>) -> Html {
    let Headline { unarchived, covered, .. } = *headline;
    let rows = STATES
        .into_iter()
        .filter_map(|(state, label)| Some((label.to_owned(), usage?.by_state.get(&state)?.bytes)));
    html! {
        section.card.summary {
            h2 { "What is not yet safe" }
            dl.numbers {
                (number("Without a current copy", unarchived.amount, oldest(headline, unarchived)))
                (number("Of that, covered by an archive rule", covered.amount, oldest(headline, covered)))
            }
            (bars(rows, headline.total.bytes))
        }
    }
}

fn bars(rows: impl Iterator<Item = (String, u64)>, total_bytes: u64) -> Html {
    html! {
        table.bars {
            @for (label, bytes) in rows {
                tr {
                    th { (label) }
                    td { progress value=(bytes) max=(total_bytes.max(1)) aria-hidden="true" {} }
                    td.number { (size(bytes)) }
                }
            }
        }
    }
}

fn next_runs(status: &Status) -> Html {
    let mut rules: Vec<_> = status.rules.iter().collect();
    rules.sort_by_key(|rule| (rule.mode != Mode::Active, rule.state.current.is_none(), rule.state.next_run));
    html! {
        section.card.summary #next {
            h2 { "What the rules will do next" }
            @if rules.is_empty() { p { "The policy file has no rules." } }
            @for rule in rules.iter().take(MAX_ROWS) {
                div { b { (rule.name) } " " (next_step(rule, status)) div.note { (backlog(rule)) } }
            }
            @if rules.len() > MAX_ROWS { p { a href="#rules" { "All " (rules.len()) " rules" } } }
        }
    }
}

fn next_step(rule: &RuleStatus, status: &Status) -> String {
    let action = &rule.action;
    match (rule.mode, &rule.state.blocked, &rule.state.current) {
        (Mode::Paused, ..) => "is paused".to_owned(),
        (Mode::DryRun, ..) => format!("will not {action} until it is enabled"),
        (_, Some(reason), _) => format!("is waiting: {reason}"),
        (.., Some(run)) => format!("is running, and has selected {}", amount_text(run.selected)),
        _ if rule.state.next_run <= status.time => format!("is about to look for files to {action}"),
        _ => format!(
            "looks for files to {action} in {}",
            span(rule.state.next_run.since(status.time).as_secs())
        ),
    }
}

/// Describes the files that are known to wait for the rule, or else its last result.
fn backlog(rule: &RuleStatus) -> String {
    let Some(run) = &rule.state.last else { return String::new() };
    match (&rule.state.purge, run.overdue) {
        _ if run.end == Some(RunEnd::DryRun) => {
            format!("Its last dry run selected {}.", amount_text(run.selected))
        }
        (_, Some(overdue)) => format!("Overdue: {}.", amount_text(overdue.amount)),
        (Some(purge), _) => format!("Announced for deletion: {}.", amount_text(purge.listed)),
        _ => format!("Last run: {}.", amount_text(run.done)),
    }
}
