//! The tables of rules and their recent runs.

use std::cmp::Reverse;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::rule::{Mode, RunEnd, RunReport};
use coordinatool_policy_api::status::{RuleStatus, Status};
use maud::{Html, html};

use super::{count, files, size, time, unix_time};
use crate::actions::ActionScope;
use crate::data_reports::ROLE_FOR_PATHS;
use crate::pages::View;
use crate::pages::cell::Cell;
use crate::pages::parts::{DASH, badge, or_dash};
use crate::pages::tone::Tone;
use crate::site::policy::Engine;
use crate::units::Unit;
use crate::url::Url;

pub(crate) fn tables(view: &View<'_>, engine: &Engine) -> Html {
    html! { @if let Some(status) = &engine.status { (rules(view, engine, status)) (runs(view, status)) } }
}

fn rules(view: &View<'_>, engine: &Engine, status: &Status) -> Html {
    let columns = ["Rule", "Mode", "Description", "Last run", "Next run", "#Done in total", ""];
    view.table("rules", "Policy rules", &columns).render(
        &status.rules,
        |rule| format!("{} {}", rule.name, rule.description),
        |rule| rule_cells(view, engine, status, rule),
    )
}

fn rule_cells(view: &View<'_>, engine: &Engine, status: &Status, rule: &RuleStatus) -> Vec<Cell> {
    let (mode, verbs): (_, &[&str]) = match rule.mode {
        Mode::Active if rule.destructive => (badge(Tone::Ok, "active"), &["run", "pause", "disable"]),
        Mode::Active => (badge(Tone::Ok, "active"), &["run", "pause"]),
        Mode::DryRun => (badge(Tone::Warning, "dry run"), &["run", "pause", "enable"]),
        // While all rules are paused, resuming one of them would have no effect.
        Mode::Paused if status.paused => (badge(Tone::Warning, "paused"), &[]),
        Mode::Paused => (badge(Tone::Warning, "paused"), &["resume"]),
    };

    vec![
        Cell::header(&rule.name),
        Cell::plain(mode),
        Cell::text(html! {
            (rule.description)
            @if let Some(purge) = &rule.state.purge {
                div.note {
                    "Listed: " (amount_text(purge.listed)) ". "
                    "In the quarantine: " (amount_text(purge.quarantined)) "."
                }
            }
        }),
        Cell::plain(or_dash(rule.state.last.as_ref().map(result))),
        next_run(rule),
        Cell::size(rule.state.total_done.bytes as f64),
        Cell::actions(html! {
            @if engine.is_active() {
                @if view.role >= ROLE_FOR_PATHS {
                    @let url = Url::of("/data/preview", &status.engine.fsname).with("rule", &rule.name);
                    a.button href=(url) aria-label={ "Preview " (rule.name) } { "Preview" } " "
                }
                (view.action_buttons(&engine.address, ActionScope::Rule, &rule.name, verbs))
            }
        }),
    ]
}

fn next_run(rule: &RuleStatus) -> Cell {
    if rule.mode == Mode::Paused {
        Cell::plain(DASH)
    } else if let Some(reason) = &rule.state.blocked {
        Cell::plain(html! { (badge(Tone::Warning, "waiting")) div.note { (reason) } })
    } else if let Some(run) = &rule.state.current {
        Cell::plain(html! {
            (result(run)) span.name { (count(run.done.files)) " of " (files(run.selected.files)) }
        })
    } else {
        let at = rule.state.next_run;
        Cell::plain(html! { span.name { (time(at)) } }).sorted_by(Some(unix_time(at) as f64))
    }
}

/// Renders the runs in progress, followed by the others, newest first.
fn runs(view: &View<'_>, status: &Status) -> Html {
    let mut runs = Vec::new();
    for RuleStatus { name, state, .. } in &status.rules {
        let current = state.current.iter().filter(|run| run.selected.files > 0);
        runs.extend(current.chain(&state.history).map(|run| (name, run)));
    }
    runs.sort_by_key(|(_, run)| (run.end.is_some(), Reverse(run.started)));

    let columns = ["Rule", "Started", "#Duration", "#Selected", "#Done", "#Skipped", "#Failed", "Result"];
    view.table("runs", "Recent runs", &columns).with_short_pages().render(
        runs,
        |(rule, run)| format!("{rule} {}", result_text(run)),
        |(rule, run)| run_cells(rule, run, status),
    )
}

fn run_cells(rule: &str, run: &RunReport, status: &Status) -> Vec<Cell> {
    vec![
        Cell::header(rule),
        Cell::time(unix_time(run.started)),
        Cell::duration(run.ended.unwrap_or(status.time).since(run.started).as_secs()),
        amount_cell(run.selected),
        amount_cell(run.done),
        Cell::quantity(Unit::Count, run.skipped as f32),
        Cell::quantity(Unit::Count, run.failed as f32),
        Cell::text(html! {
            (result(run))
            @if let Some(error) = &run.last_error { div.note { "Last error: " (error) } }
            @if let Some(reason) = &run.last_skip { div.note { "Last skipped: " (reason) } }
        }),
    ]
}

fn amount_cell(amount: Amount) -> Cell {
    Cell::number(Some(amount.files as f64), amount_text(amount))
}

pub(super) fn amount_text(amount: Amount) -> String {
    format!("{}, {}", files(amount.files), size(amount.bytes))
}

fn result_text(run: &RunReport) -> String {
    run.end.map_or_else(|| "running".to_owned(), |end| end.to_string())
}

fn result(run: &RunReport) -> Html {
    let tone = match run.end {
        Some(RunEnd::TooManyErrors | RunEnd::SpaceNotFreed) => Tone::Failed,
        Some(RunEnd::OutOfCandidates | RunEnd::ClockJump) => Tone::Warning,
        _ if run.failed > 0 => Tone::Warning,
        Some(RunEnd::Completed | RunEnd::BelowWatermark) => Tone::Ok,
        _ => Tone::Plain,
    };
    badge(tone, result_text(run))
}
