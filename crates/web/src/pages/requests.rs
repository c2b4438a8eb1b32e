//! Pages for individual HSM requests, which are fetched from the daemon on demand.

use coordinatool_hsm_core::ops::{FileReport, Request};
use maud::html;

use super::parts::or_dash;
use super::{Page, View};
use crate::actions::Scope;
use crate::address::Address;
use crate::time::{seconds, show, span};

/// Maximum number of requests to fetch. A daemon can have millions.
pub const MAX_LISTED_REQUESTS: usize = 1000;

pub fn list(view: &View<'_>, mut requests: Vec<Request>) -> Page {
    let name = view.address.get("name");
    requests.sort_by_key(|request| request.queued);
    let text = |request: &&Request| format!("{} {} {}", request.fid, request.state, request.data.text);
    let content = html! {
        @if requests.len() >= MAX_LISTED_REQUESTS {
            p.note { "The list is limited to " (MAX_LISTED_REQUESTS) " requests. Run " code { "ctool request list" } " to see all of them." }
        }
        (view.table("Requests", &["File", "Action", "#Archive id", "State", "Mover", "#Age", "Hint"]).of(&requests, text, |request| html! {
            th { a href=(Address::of("/requests", name).with("fid", request.fid)) { (request.fid) } }
            td { (request.action.to_lowercase()) }
            td.number { (request.archive_id) }
            td { (request.state) }
            td.name { (or_dash(request.mover.as_ref())) }
            td.number { (span(request.age_ms / 1000)) }
            td.text { (request.data.text) }
        }))
    };
    Page::new(format!("HSM requests of {name}"), content)
}

/// Renders the HSM status of one file, with the same text as `ctool file explain`.
pub fn file(view: &View<'_>, at: &str, report: &FileReport) -> Page {
    let fid = report.fid.to_string();
    let text = coordinatool_hsm_text::report(report, &fid, |at| show(seconds(at), "%Y-%m-%d %H:%M:%S"));
    let content = html! {
        pre.card { @for line in text.lines() { (line) br; } }
        @if !report.requests.is_empty() { p { (view.action_buttons(at, Scope::Request, &fid, &["cancel"])) } }
    };
    Page::new(fid, content)
}
