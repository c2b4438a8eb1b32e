//! The search box and the page with its results.

use coordinatool_hsm_core::ops::FidText;
use maud::{Markup, html};

use super::parts::list;
use super::{Page, View};
use crate::address::Address;
use crate::search::Hit;

const HINT: &str = "Target, server, job, user, client, FID or path";

pub fn form(view: &View<'_>) -> Markup {
    let query = (view.address.path() == "/search").then(|| view.address.get("find"));
    html! {
        form.find role="search" action="/search" {
            input type="search" name="find" value=[query] aria-label=(HINT) placeholder=(HINT) autocapitalize="none" required;
            " " button { "Find" }
        }
    }
}

/// Renders the results. If the query names a file, `file` is its FID or the reason why the FID is unknown.
pub fn page(view: &View<'_>, query: &str, hits: &[Hit], file: Option<&Result<FidText, String>>) -> Page {
    let text = match file {
        Some(Ok(fid)) => fid.to_string().trim_matches(['[', ']']).to_owned(),
        _ => query.to_owned(),
    };
    let table = view.table("Results", &["Name", "Type", "Other names"]);
    let content = html! {
        @match file {
            Some(Ok(fid)) => { p.card { "FID " code { (fid) } } }
            Some(Err(why)) => {
                p.card { "Cannot look up the file: " (why) ". Run " code { "lfs path2fid" } " on a Lustre client and search for the FID." }
            }
            None if hits.is_empty() => { p.card { "No file system, target, server, job, user or client matches." } }
            None => {}
        }
        @if !hits.is_empty() {
            (table.of(hits, |hit| format!("{} {}", hit.kind, hit.name), |hit| html! {
                th { a href=(hit.page) { (hit.name) } } td.name { (hit.kind) } td { (list(&hit.aliases)) }
            }))
        }
        p.row {
            a.button href=(Address::new("/logs").with("text", &text)) { "Search the logs" } " "
            a.button href=(Address::new("/events").with("events", &text)) { "Search the events" }
        }
    };
    Page::new("Search", content)
}
