//! Pages for individual HSM requests, which are fetched from the daemon on demand.

use coordinatool_hsm_api::{FidText, FileReport, Request};
use maud::{Markup, html};

use super::cell::Cell;
use super::parts::or_dash;
use super::table::Table;
use super::{Page, View};
use crate::actions::ActionScope;
use crate::activity::ActorKind;
use crate::activity::names::Names;
use crate::file_names::{FileName, NamesError};
use crate::time::{seconds, show};
use crate::url::Url;

/// Maximum number of requests to fetch. A daemon can have millions.
pub(crate) const MAX_LISTED_REQUESTS: usize = 1000;
const COLUMNS: [&str; 7] = ["File", "Action", "#Archive id", "State", "Mover", "#Age", "Hint"];

type FileNames = Result<Vec<FileName>, NamesError>;

fn table<'a>(view: &'a View<'a>) -> Table<'a> {
    view.table("Requests", &COLUMNS)
}

fn search_text(request: &&Request) -> String {
    format!("{} {} {}", request.fid, request.state, request.data.text)
}

/// Returns the files on the page of the list that the URL selects. Only their names are looked up, because
/// each lookup loads an MDT.
pub(crate) fn visible_files(view: &View<'_>, requests: &[Request]) -> Vec<FidText> {
    let visible =
        table(view).visible_rows(requests, search_text, |request| request_cells(view, request, &[]));
    visible.rows.iter().map(|request| request.fid).collect()
}

pub(crate) fn list(view: &View<'_>, requests: &[Request], names: &FileNames) -> Page {
    let known_names = names.as_deref().unwrap_or_default();
    let content = html! {
        @if requests.len() >= MAX_LISTED_REQUESTS {
            p.note {
                "The list is limited to " (MAX_LISTED_REQUESTS) " requests. Run "
                code { "ctool request list" } " to see all of them."
            }
        }
        (missing_names_note(names))
        (table(view).render(requests, search_text, |request| request_cells(view, request, known_names)))
    };
    Page::new(format!("HSM requests of {}", view.url.get("name")), content)
}

fn missing_names_note(names: &FileNames) -> Markup {
    html! { @if let Err(error) = names { p.note { "Paths and owners are not shown: " (error) "." } } }
}

fn path_and_owner(file: &FileName, users: &Names) -> Markup {
    html! {
        @match (&file.path, &file.problem) {
            (Some(path), _) => samp { (path) },
            (None, Some(problem)) => { "path unknown (" (problem) ")" }
            (None, None) => "path unknown",
        }
        @if let Some(uid) = file.uid { ", owner " (users.label(&ActorKind::User.actor(uid))) }
    }
}

fn request_cells(view: &View<'_>, request: &Request, names: &[FileName]) -> Vec<Cell> {
    let file_page = Url::of("/requests", view.url.get("name")).with("fid", request.fid);
    let name = names.iter().find(|name| name.fid == request.fid);
    vec![
        Cell::text(html! {
            a.name href=(file_page) { (request.fid) }
            @if let Some(name) = name { " " div { (path_and_owner(name, &view.site.names)) } }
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
pub(crate) fn file(view: &View<'_>, daemon_address: &str, report: &FileReport, names: &FileNames) -> Page {
    let fid = report.fid.to_string();
    let text = coordinatool_hsm_text::report(report, &fid, |at| show(seconds(at), "%Y-%m-%d %H:%M:%S"));
    let content = html! {
        (missing_names_note(names))
        @for name in names.iter().flatten() { p.card.path { (path_and_owner(name, &view.site.names)) } }
        pre.card { @for line in text.lines() { (line) br; } }
        @if !report.requests.is_empty() {
            p { (view.action_buttons(daemon_address, ActionScope::Request, &fid, &["cancel"])) }
        }
    };
    Page::new(fid, content)
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_path_is_shown_as_text_with_its_owner() {
        for (path, expected) in [(Some("a/<b>`c`"), "<samp>a/&lt;b&gt;`c`</samp>"), (None, "timed out")] {
            let file =
                json!({"fid": "[0x200000401:0x1:0x0]", "path": path, "uid": 1041, "problem": "timed out"});
            let html = path_and_owner(&from_value(file).unwrap(), &Names::default()).0;
            assert!(html.contains(expected) && html.contains("1041"), "{html}");
        }
    }
}
