//! Pages for individual HSM requests, which are fetched from the daemon on demand.

use coordinatool_hsm_api::{FileReport, Request};
use maud::html;

use super::cell::Cell;
use super::parts::or_dash;
use super::{Page, View};
use crate::actions::ActionScope;
use crate::time::{seconds, show};
use crate::url::Url;

/// Maximum number of requests to fetch. A daemon can have millions.
pub(crate) const MAX_LISTED_REQUESTS: usize = 1000;

pub(crate) fn list(view: &View<'_>, mut requests: Vec<Request>) -> Page {
    let name = view.url.get("name");
    requests.sort_by_key(|request| request.queued);
    let columns = ["File", "Action", "#Archive id", "State", "Mover", "#Age", "Hint"];
    let table = view.table("Requests", &columns).render(
        &requests,
        |request| format!("{} {} {}", request.fid, request.state, request.data.text),
        |request| request_cells(name, request),
    );

    let content = html! {
        @if requests.len() >= MAX_LISTED_REQUESTS {
            p.note {
                "The list is limited to " (MAX_LISTED_REQUESTS) " requests. Run "
                code { "ctool request list" } " to see all of them."
            }
        }
        (table)
    };
    Page::new(format!("HSM requests of {name}"), content)
}

fn request_cells(file_system: &str, request: &Request) -> Vec<Cell> {
    let file_page = Url::of("/requests", file_system).with("fid", request.fid);
    vec![
        Cell::header(html! { a href=(file_page) { (request.fid) } }),
        Cell::plain(request.action.to_lowercase()),
        Cell::count(request.archive_id),
        Cell::plain(request.state.to_string()),
        Cell::name(or_dash(request.mover.as_ref())),
        Cell::duration(request.age_ms / 1000),
        Cell::text(&request.data.text),
    ]
}

/// Renders the HSM status of one file, with the same text as `ctool file explain`.
pub(crate) fn file(view: &View<'_>, at: &str, report: &FileReport) -> Page {
    let fid = report.fid.to_string();
    let text = coordinatool_hsm_text::report(report, &fid, |at| show(seconds(at), "%Y-%m-%d %H:%M:%S"));
    let content = html! {
        pre.card { @for line in text.lines() { (line) br; } }
        @if !report.requests.is_empty() {
            p { (view.action_buttons(at, ActionScope::Request, &fid, &["cancel"])) }
        }
    };
    Page::new(fid, content)
}
