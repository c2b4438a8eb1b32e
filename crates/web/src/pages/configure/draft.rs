//! Shows a draft of a file for `ha.d`. An administrator must install it, because the web UI cannot send
//! configuration text to a manager.

use coordinatool_ha_model::file_system::draft::Draft;
use maud::html;

use super::{query_time_note, tabbed};
use crate::address::Address;
use crate::auth::Role;
use crate::collect::Query;
use crate::pages::parts::{badge, lines};
use crate::pages::{Page, View};

/// The role that is required to generate a draft.
pub const REQUIRED_ROLE: Role = Role::Operator;

fn is_import(address: &Address) -> bool {
    address.get("from") == "mounted"
}

fn query(address: &Address) -> Query {
    let from = if is_import(address) { "mounted" } else { "devices" };
    Query::Draft { file_system: address.get("name").to_owned(), from }
}

pub fn queries(address: &Address) -> Vec<Query> {
    vec![query(address)]
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let name = view.address.get("name");
    let query = query(view.address);
    let is_import = is_import(view.address);
    tabbed(view, &format!("{} {name}", if is_import { "Import" } else { "Draft of" }), |cluster| {
        let Draft { text, warnings, extends } = view.parsed_reply(&query)?;
        let systems = html! { a href=(cluster.page("/configure")) { "file systems" } };
        Ok(html! {
            div.card.stack {
                @if is_import {
                    p { "On the manager's host, run " code { "ctool fs import " (name) } " to write this file." }
                    p { "The import puts the mounted targets under HA management. It does not modify \
                         any device." }
                } @else {
                    p {
                        "On the manager's host, run "
                        code { (format!("ctool fs discover --devices {name}")) @if extends { " --append" } }
                        @if extends { " to append this text to the file system's file." } @else { " to write this file." }
                    }
                    p { "Review and edit the file on that host. The draft then appears in the list of " (systems) ", where you can start formatting its devices." }
                    p { "With several managers, the web UI lists only the drafts on the leader's host." }
                }
                @for warning in &warnings { p { (badge("warning", "note")) (warning) } }
            }
            section.card #draft { h2 { "ha.d/" (name) ".yaml" } (lines(&text)) }
            (query_time_note(view, &query))
        })
    })
}
