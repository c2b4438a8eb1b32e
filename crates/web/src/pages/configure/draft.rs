//! What would be written to `ha.d`. A person puts it there: the page writes no file of a manager.

use coordinatool_ha_model::file_system::draft::Draft;
use maud::html;

use super::{as_of, tabbed};
use crate::address::Address;
use crate::auth::Role;
use crate::collect::Question;
use crate::pages::parts::{badge, lines};
use crate::pages::{Page, View};

/// Who may have one made.
pub const NEEDS: Role = Role::Operator;

fn is_import(address: &Address) -> bool {
    address.get("from") == "mounted"
}

fn question(address: &Address) -> Question {
    let from = if is_import(address) { "mounted" } else { "devices" };
    Question::Draft { file_system: address.get("name").to_owned(), from }
}

pub fn questions(address: &Address) -> Vec<Question> {
    vec![question(address)]
}

pub fn page(view: &View<'_>) -> Option<Page> {
    let name = view.address.get("name");
    let question = question(view.address);
    let is_import = is_import(view.address);
    tabbed(view, &format!("{} {name}", if is_import { "Import" } else { "Draft of" }), |cluster| {
        let Draft { text, warnings, extends } = view.answer(&question)?;
        let systems = html! { a href=(cluster.page("/configure")) { "file systems" } };
        Ok(html! {
            div.card.stack {
                @if is_import {
                    p { "On the manager's host, " code { "coordinatool-client fs import " (name) } " writes this file." }
                    p { "It puts what is mounted under management. No device is touched." }
                } @else {
                    p {
                        "On the manager's host, "
                        code { "coordinatool-client ha discover --devices " (name) @if extends { " --append" } }
                        @if extends { " adds this to its file." } @else { " writes this file." }
                    }
                    p { "Read it and change it there. It then stands among the " (systems) ", where formatting is ordered." }
                }
                @for warning in &warnings { p { (badge("warning", "note")) (warning) } }
            }
            section.card #draft { h2 { "ha.d/" (name) ".yaml" } (lines(&text)) }
            (as_of(view, &question))
        })
    })
}
