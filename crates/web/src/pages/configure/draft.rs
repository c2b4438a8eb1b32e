//! Shows a draft of a file for `ha.d`. An administrator must install it, because the web UI cannot send
//! configuration text to a manager.

use coordinatool_ha_api::file_system::Draft;
use maud::{Html, html};

use super::{Cluster, page_with_tabs, query_time_note};
use crate::auth::Role;
use crate::collect::Query;
use crate::pages::parts::{badge, command, lines};
use crate::pages::tone::Tone;
use crate::pages::{Page, View};
use crate::url::Url;

/// The role that is required to generate a draft.
pub(crate) const REQUIRED_ROLE: Role = Role::Operator;

fn is_import(url: &Url) -> bool {
    url.get("from") == "mounted"
}

fn query(url: &Url) -> Query {
    let from = if is_import(url) { "mounted" } else { "devices" };
    Query::Draft { file_system: url.get("name").to_owned(), from }
}

pub(crate) fn queries(url: &Url) -> Vec<Query> {
    vec![query(url)]
}

pub(crate) fn page(view: &View<'_>) -> Option<Page> {
    let name = view.url.get("name");
    let query = query(view.url);
    let is_import = is_import(view.url);
    let title = if is_import { format!("Import {name}") } else { format!("Draft of {name}") };

    page_with_tabs(view, &title, |cluster| {
        let draft: Draft = view.parsed_reply(&query)?;
        Ok(html! {
            div.card.stack {
                @if is_import { (how_to_import(name)) } @else { (how_to_install(cluster, name, &draft)) }
                @for warning in &draft.warnings { p { (badge(Tone::Warning, "note")) (warning) } }
            }
            section.card #draft { h2 { "ha.d/" (name) ".yaml" } (lines(&draft.text)) }
            (query_time_note(view, &query))
        })
    })
}

fn how_to_import(name: &str) -> Html {
    html! {
        p { "On the manager's host, run " code { "ctool fs import " (name) } " to write this file." }
        p { "The import puts the mounted targets under HA management. It does not modify any device." }
    }
}

fn how_to_install(cluster: &Cluster<'_>, name: &str, draft: &Draft) -> Html {
    let (option, effect) = if draft.extends {
        (" --append", "append this text to the file system's file")
    } else {
        ("", "write this file")
    };
    html! {
        p {
            "On the manager's host, run " (command(&format!("ctool fs discover --devices {name}{option}")))
            " to " (effect) "."
        }
        p {
            "Review and edit the file on that host. The draft then appears in the list of "
            a href=(cluster.page("/configure")) { "file systems" }
            ", where you can start formatting its devices."
        }
        p { "With several managers, the web UI lists only the drafts on the leader's host." }
    }
}
