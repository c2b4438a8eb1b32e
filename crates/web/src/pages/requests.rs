//! Pages for individual HSM requests, which are fetched from the daemon on demand.

use coordinatool_hsm_api::{FileReport, Request};
use maud::html;

use super::cell::Cell;
use super::parts::or_dash;
use super::table::Table;
use super::{Page, View};
use crate::actions::ActionScope;
use crate::site::daemon::HsmFile;
use crate::time::{seconds, show};
use crate::url::Url;

/// Maximum number of requests to fetch. A daemon can have millions.
pub(crate) const MAX_LISTED_REQUESTS: usize = 1000;
const COLUMNS: [&str; 7] = ["File", "Action", "#Archive id", "State", "Mover", "#Age", "Hint"];

fn table<'a>(view: &'a View<'a>) -> Table<'a> {
    view.table("requests", "Requests", &COLUMNS)
}

fn search_text(request: &&Request) -> String {
    format!("{} {} {}", request.fid, request.state, request.data.text)
}

/// Returns the files on the page of the list that the URL selects. Only their names are looked up, because
/// each lookup puts load on an MDT.
pub(crate) fn visible_files(view: &View<'_>, requests: &[Request]) -> Vec<HsmFile> {
    let visible = table(view).visible_rows(requests, search_text, |request| request_cells(view, request));
    visible.iter().map(|request| HsmFile::new(view.url.get("name"), request.fid)).collect()
}

pub(crate) fn list(view: &View<'_>, requests: &[Request]) -> Page {
    let content = html! {
        @if requests.len() >= MAX_LISTED_REQUESTS {
            p.note {
                "The list is limited to " (MAX_LISTED_REQUESTS) " requests. Run "
                code { "ctool request list" } " to see all of them."
            }
        }
        (view.missing_names_note())
        (table(view).render(requests, search_text, |request| request_cells(view, request)))
    };
    Page::new(format!("HSM requests of {}", view.url.get("name")), content)
}

fn request_cells(view: &View<'_>, request: &Request) -> Vec<Cell> {
    let file = HsmFile::new(view.url.get("name"), request.fid);
    let file_page = Url::of("/requests", &file.file_system).with("fid", file.fid);
    vec![
        Cell::text(html! {
            a.name href=(file_page) { (request.fid) }
            (view.path_and_owner(&file))
        }),
        Cell::plain(request.action.to_lowercase()),
        Cell::count(request.archive_id),
        Cell::plain(request.state.to_string()),
        Cell::unbroken(or_dash(request.mover.as_ref())),
        Cell::duration(request.age_ms / 1000),
        Cell::text(&request.data.text),
    ]
}

/// Renders the HSM status of one file, with the same text as `ctool file explain`.
pub(crate) fn file(view: &View<'_>, daemon_address: &str, report: &FileReport) -> Page {
    let fid = report.fid.to_string();
    let text =
        coordinatool_hsm_api::display::report(report, &fid, |at| show(seconds(at), "%Y-%m-%d %H:%M:%S"));
    let content = html! {
        (view.missing_names_note())
        @for file in view.file_names.known.keys() { div.card { (view.path_and_owner(file)) } }
        pre.card { @for line in text.lines() { (line) br; } }
        @if !report.requests.is_empty() {
            p { (view.action_buttons(daemon_address, ActionScope::Request, &fid, &["cancel"])) }
        }
    };
    Page::new(fid, content)
}
