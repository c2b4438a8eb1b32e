//! Single HSM requests, which the daemon is asked for when somebody wants to see them.

use coordinatool_hsm_core::ops::{FileReport, Request};
use maud::html;

use super::parts::or_dash;
use super::{Page, View};
use crate::address::Address;
use crate::orders::Scope;
use crate::time::{seconds, show, span};

/// Requests that are asked for: there may be millions.
pub const MOST: usize = 1000;

pub fn list(view: &View<'_>, mut requests: Vec<Request>) -> Page {
    let name = view.address.get("name");
    requests.sort_by_key(|request| request.queued);
    let text = |request: &&Request| format!("{} {} {}", request.fid, request.state, request.data.text);
    let content = html! {
        @if requests.len() >= MOST {
            p.note { "These are some " (MOST) " of them. " code { "coordinatool-client requests" } " has all." }
        }
        (view.table("Requests", &["File", "Action", "#Archive", "State", "Mover", "#Age", "Hint"]).of(&requests, text, |request| html! {
            th { a href=(Address::of("/requests", name).with("fid", request.fid)) { (request.fid) } }
            td { (request.action.to_lowercase()) }
            td.number { (request.archive_id) }
            td { (request.state) }
            td.name { (or_dash(request.mover.as_ref())) }
            td.number { (span(request.age_ms / 1000)) }
            td.text { (request.data.text) }
        }))
    };
    Page::new(format!("HSM of {name}"), content)
}

/// In the words of `coordinatool-client explain`.
pub fn file(view: &View<'_>, at: &str, report: &FileReport) -> Page {
    let fid = report.fid.to_string();
    let text = coordinatool_hsm_text::report(report, &fid, |at| show(seconds(at), "%Y-%m-%d %H:%M:%S"));
    let content = html! {
        pre.card { @for line in text.lines() { (line) br; } }
        @if !report.requests.is_empty() { p { (view.orders(at, Scope::Request, &fid, &["cancel"])) } }
    };
    Page::new(fid, content)
}
