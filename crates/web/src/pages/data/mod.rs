//! The Data page of a file system. It shows the data that has no archive copy, the rules and their runs, and
//! the usage.

mod catalogs;
mod directories;
pub(crate) mod files;
pub(crate) mod history;
mod index;
mod overview;
mod rules;
pub(crate) mod undelete;
mod usage;

use std::collections::BTreeSet;

use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::status::Status;
use coordinatool_policy_api::survey::usage::{Headline, Unarchived};
use coordinatool_policy_api::time::Timestamp;
use maud::{Html, html};

use super::cell::Cell;
use super::parts::{badge, fact, selector_links, stale_warning};
use super::{Page, View};
use crate::actions::ActionScope;
use crate::auth::Role;
use crate::data_reports::ROLE_FOR_PATHS;
use crate::pages::tone::Tone;
use crate::site::policy::Engine;
use crate::time::{format_time, span};
use crate::units::{Unit, bytes};
use crate::url::Url;

/// Renders the page of the file system in the URL. If no policy engine serves that one, it shows the first
/// file system that has an engine. Only an active engine gets action buttons, because a standby rejects
/// actions.
pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let alerts = view.alerts_about(|alert| alert.kind.is_of_policy_engine());
    let names: BTreeSet<_> = view.site.engines.values().filter_map(Engine::fsname).collect();
    let Some(&name) = names.get(view.url.get("name")).or(names.first()) else {
        return Some(Page::new("Data", html! { (alerts) (no_engine_note()) }));
    };
    let engine = view.site.engine_of(name)?;
    let status = engine.status.as_ref()?;

    let verbs = [if status.paused { "resume" } else { "pause" }, "scan"];
    let content = html! {
        (alerts)
        div.row {
            (selector_links(view.url, "name", name, names.iter().map(|name| (*name, *name))))
            @if status.paused { (badge(Tone::Warning, "all rules are paused")) }
            @if engine.is_active() {
                div.end {
                    (report_buttons(view, name))
                    (view.action_buttons(&engine.address, ActionScope::Policy, name, &verbs))
                }
            }
        }
        div { (stale_warning(&engine.connection)) }
        (sections_from_index(view, engine, status))
        div.grid.wide {
            @if !status.changelogs.is_empty() { (index::changelogs(view, status)) }
            @if !status.catalogs.is_empty() { (catalogs::table(view, status)) }
            (index::engines(view, &engine.group))
        }
    };
    Some(Page::new(format!("Data of {name}"), content))
}

fn report_buttons(view: &View<'_>, name: &str) -> Html {
    html! {
        a.button href=(Url::of("/data/history", name)) { "Usage history" } " "
        @if view.role >= ROLE_FOR_PATHS {
            a.button href=(Url::of("/data/largest", name)) { "Largest files" } " "
        }
        @if view.role == Role::Administrator {
            a.button href=(Url::of("/data/undelete", name)) { "Undelete…" } " "
        }
    }
}

/// Renders the button that leads from a report back to the Data page.
fn back_button(view: &View<'_>) -> Html {
    html! { a.button href=(Url::of("/data", view.url.get("name"))) { "Back" } }
}

fn no_engine_note() -> Html {
    html! {
        p.card {
            "No policy engine has responded. Each file system that runs coordinatool-policy needs a line in "
            "web.conf: " code { "policy: HOST" }
        }
    }
}

/// Renders the parts of the page that need the index. Renders nothing for a standby engine, which has no
/// index.
fn sections_from_index(view: &View<'_>, engine: &Engine, status: &Status) -> Html {
    let Some(index) = &status.index else { return Html::default() };
    html! {
        (overview::cards(view, status, engine.usage.as_deref()))
        (rules::tables(view, engine))
        @if let Some(usage) = &engine.usage { (usage::tables(view, &status.engine.fsname, usage)) }
        (index::summary(status, index))
    }
}

/// Renders the rules and recent runs of a file system.
pub(crate) fn rules_and_runs(view: &View<'_>, name: &str) -> Html {
    html! {
        @if let Some(engine) = view.site.engine_of(name) {
            div { (stale_warning(&engine.connection)) } (rules::tables(view, engine))
        }
    }
}

/// Renders one line that shows how much data of a file system has no archive copy.
pub(crate) fn unarchived_summary(view: &View<'_>, name: &str) -> Option<Html> {
    let engine = view.site.engine_of(name)?;
    let headline = engine.status.as_ref()?.headline.as_ref()?;
    Some(html! {
        a href=(Url::of("/data", name)) { (size(headline.unarchived.amount.bytes)) }
        (oldest(headline, headline.unarchived)) " "
        @if !engine.is_active() { (badge(Tone::Warning, "outdated")) }
        @else if !headline.complete { (badge(Tone::Warning, "incomplete")) }
    })
}

fn number(title: &str, amount: Amount, detail: Html) -> Html {
    fact(title, html! { (size(amount.bytes)) div.note { (files(amount.files)) (detail) } })
}

fn oldest(headline: &Headline, part: Unarchived) -> Html {
    html! {
        @if let Some(file) = part.oldest { ", oldest " (span(headline.time.since(file.since).as_secs())) }
    }
}

/// Renders `bytes` as a share of `total_bytes`, with a bar and a percentage.
fn share_cell(bytes: u64, total_bytes: u64) -> Cell {
    let share = (bytes as f32 / total_bytes.max(1) as f32).min(1.0);
    let bar = html! {
        progress value=(format!("{share:.3}")) aria-hidden="true" {} " " (Unit::Share.show(share))
    };
    Cell::unbroken(bar).sorted_by(Some(share.into()))
}

fn size(value: u64) -> String {
    bytes(value as f64)
}

fn count(value: u64) -> String {
    Unit::Count.show(value as f32)
}

fn files(value: u64) -> String {
    format!("{} {}", count(value), if value == 1 { "file" } else { "files" })
}

pub(crate) fn unix_time(at: Timestamp) -> u64 {
    at.0.try_into().unwrap_or(0)
}

fn time(at: Timestamp) -> String {
    format_time(unix_time(at))
}
