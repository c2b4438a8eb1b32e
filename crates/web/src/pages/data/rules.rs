//! The tables of rules and their recent runs.

use std::cmp::Reverse;

use coordinatool_policy_core::documents::{Mode, RunEnd, RunReport};
use coordinatool_policy_core::status::{RuleStatus, Status};
use maud::{Markup, html};

use super::{count, files, size, time};
use crate::actions::Scope;
use crate::pages::View;
use crate::pages::parts::{badge, or_dash};
use crate::site::policy::Engine;
use crate::time::span;

pub fn tables(view: &View<'_>, engine: &Engine) -> Markup {
    html! { @if let Some(status) = &engine.status { (rules(view, engine, status)) (runs(view, status)) } }
}

fn rules(view: &View<'_>, engine: &Engine, status: &Status) -> Markup {
    let cells = |rule: &&RuleStatus| {
        let (mode, verbs): (_, &[&str]) = match rule.mode {
            Mode::Active => (badge("ok", "active"), &["run", "pause"]),
            Mode::DryRun => (badge("warning", "dry run"), &["run", "pause", "enable"]),
            Mode::Paused if status.paused => (badge("warning", "paused"), &[]),
            Mode::Paused => (badge("warning", "paused"), &["resume"]),
        };
        html! {
            th { (rule.name) }
            td { (mode) }
            td.text { (rule.description) }
            td { (or_dash(rule.state.last.as_ref().map(result))) }
            td { (next_run(rule)) }
            td.number { (size(rule.state.total_done.bytes)) }
            td.actions {
                @if engine.is_active() { (view.action_buttons(&engine.address, Scope::Rule, &rule.name, verbs)) }
            }
        }
    };
    let columns = ["Rule", "Mode", "Description", "Last run", "Next run", "#Done in total", ""];
    view.table("Policy rules", &columns).of(
        &status.rules,
        |rule| format!("{} {}", rule.name, rule.description),
        cells,
    )
}

fn next_run(rule: &RuleStatus) -> Markup {
    match (&rule.state.blocked, &rule.state.current) {
        _ if rule.mode == Mode::Paused => html! { "–" },
        (Some(reason), _) => html! { (badge("warning", "waiting")) div.note { (reason) } },
        (None, Some(run)) => {
            html! { (result(run)) span.name { (count(run.done.files)) " of " (files(run.selected.files)) } }
        }
        (None, None) => html! { span.name { (time(rule.state.next_run)) } },
    }
}

fn runs(view: &View<'_>, status: &Status) -> Markup {
    let mut runs = Vec::new();
    for RuleStatus { name, state, .. } in &status.rules {
        let current = state.current.iter().filter(|run| run.selected.files > 0);
        runs.extend(current.chain(&state.history).map(|run| (name, run)));
    }
    runs.sort_by_key(|(_, run)| (run.end.is_some(), Reverse(run.started)));
    let columns = ["Rule", "Started", "#Duration", "#Selected", "#Done", "#Skipped", "#Failed", "Result"];
    view.table("Recent runs", &columns).short().of(
        runs,
        |(name, run)| format!("{name} {}", result_text(run)),
        |(name, run)| {
            html! {
                th { (name) }
                td.name { (time(run.started)) }
                td.number { (span(run.ended.unwrap_or(status.time).since(run.started).as_secs())) }
                @for amount in [run.selected, run.done] {
                    td.number data-sort=(amount.files) { (files(amount.files)) ", " (size(amount.bytes)) }
                }
                td.number { (count(run.skipped)) }
                td.number { (count(run.failed)) }
                td.text {
                    (result(run))
                    @if let Some(error) = &run.last_error { div.note { "Last error: " (error) } }
                    @if let Some(reason) = &run.last_skip { div.note { "Last skipped: " (reason) } }
                }
            }
        },
    )
}

fn result_text(run: &RunReport) -> String {
    run.end.map_or_else(|| "running".to_owned(), |end| end.to_string())
}

fn result(run: &RunReport) -> Markup {
    let tone = match run.end {
        Some(RunEnd::TooManyErrors | RunEnd::SpaceNotFreed) => "critical",
        Some(RunEnd::OutOfCandidates | RunEnd::ClockJump) => "warning",
        _ if run.failed > 0 => "warning",
        Some(RunEnd::Completed | RunEnd::BelowWatermark) => "ok",
        _ => "plain",
    };
    badge(tone, result_text(run))
}
