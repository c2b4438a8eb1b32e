//! The search box and the page with its results.

use coordinatool_hsm_api::FidText;
use maud::{Html, html};

use super::cell::Cell;
use super::parts::list;
use super::{Page, View};
use crate::search::{Hit, LookupError};
use crate::url::Url;

const HINT: &str = "Target, server, job, user, client, FID or path";

pub(crate) fn form(view: &View<'_>) -> Html {
    let query = if view.url.path() == "/search" { Some(view.url.get("find")) } else { None };
    html! {
        form.find role="search" action="/search" {
            input type="search" name="find" value=[query] aria-label=(HINT) placeholder=(HINT)
                autocapitalize="none" required;
            " " button { "Find" }
        }
    }
}

/// Renders the results. If the query names a file, `fid_lookup` is its FID or the reason why the FID is
/// unknown.
pub(crate) fn page(
    view: &View<'_>,
    query: &str,
    hits: &[Hit],
    fid_lookup: Option<&Result<FidText, LookupError>>,
) -> Page {
    // Search for the FID without its brackets, because messages print FIDs both with and without them.
    let search_text = match fid_lookup {
        Some(Ok(fid)) => fid.to_string().trim_matches(['[', ']']).to_owned(),
        _ => query.to_owned(),
    };

    let content = html! {
        @match fid_lookup {
            Some(Ok(fid)) => p.card { "FID " code { (fid) } },
            Some(Err(why)) => p.card {
                "Cannot look up the file: " (why) ". Run " code { "lfs path2fid" }
                " on a Lustre client and search for the FID."
            },
            None if hits.is_empty() => p.card {
                "No file system, target, server, job, user or client matches."
            },
            None => {}
        }
        @if !hits.is_empty() { (results(view, hits)) }
        p.row {
            a.button href=(Url::new("/logs").with("text", &search_text)) { "Search the logs" } " "
            a.button href=(Url::new("/events").with("events", &search_text)) { "Search the events" }
        }
    };
    Page::new("Search", content)
}

fn results(view: &View<'_>, hits: &[Hit]) -> Html {
    view.table("results", "Results", &["Name", "Type", "Other names"]).render(
        hits,
        |hit| format!("{} {}", hit.kind, hit.name),
        |hit| {
            let name = html! { a href=(hit.page) { (hit.name) } };
            vec![Cell::header(name), Cell::unbroken(hit.kind), Cell::plain(list(&hit.aliases))]
        },
    )
}
