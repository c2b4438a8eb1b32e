//! The pages before and after the action `undelete`.

use std::cmp::Reverse;
use std::io;

use coordinatool_policy_api::replies::{DirectoryListing, UndeleteResult};
use maud::{Html, html};

use super::files::path_cell;
use super::{back_button, directories, unix_time};
use crate::actions::{self, Action, ActionScope};
use crate::pages::cell::Cell;
use crate::pages::parts::{DASH, get_form};
use crate::pages::{Page, View};
use crate::time;
use crate::undelete::{period_for, summary, unlisted_note};
use crate::units::Unit;

pub(crate) fn form(view: &View<'_>, deleted: &io::Result<DirectoryListing>) -> Option<Page> {
    let name = view.url.get("name");
    let engine_address = &view.site.engine_of(name)?.address;
    let action = actions::url(engine_address, ActionScope::Deleted, "", "undelete");
    let fields = html! {
        label { "Path " input name="name" size="40" autocapitalize="none" required; }
        button.primary { "Dry run" } " " (back_button(view))
    };

    let content = html! {
        div.card.stack {
            p {
                "Choose from the list, or enter the former path of a file or directory, relative to the root of "
                "the file system. A dry run shows what would come back."
            }
            (get_form(&action, fields))
        }
        (directories::trail(view))
        @match deleted {
            Ok(listing) => (deleted_files(view, engine_address, listing)),
            Err(error) => p.card { "The policy engine cannot list the deleted files: " (error) },
        }
    };
    Some(Page::new(format!("Undelete files in {name}"), content))
}

fn deleted_files(view: &View<'_>, engine_address: &str, listing: &DirectoryListing) -> Html {
    let mut entries: Vec<_> = listing.entries.iter().collect();
    entries.sort_by_key(|entry| Reverse(entry.deleted));

    let columns = ["Name", "#Files", "#Size", "#With a copy", "Deleted", ""];
    let table = view.table("deleted", "Deleted and purged files", &columns).render(
        entries,
        |entry| entry.name.clone(),
        |entry| {
            let mut cells = directories::first_cells(view, entry);
            cells.push(Cell::quantity(Unit::Count, entry.files_with_copy as f32));
            cells.push(entry.deleted.map_or_else(|| Cell::plain(DASH), |at| Cell::time(unix_time(at))));
            cells.push(Cell::actions(html! {
                @if let Some(path) = &entry.path {
                    @let url = actions::url(engine_address, ActionScope::Deleted, path, "undelete");
                    @let age = entry.deleted.map_or(0, |at| time::now().saturating_sub(unix_time(at)));
                    a.button href=(url.with("value", period_for(age))) aria-label={ "Bring back " (entry.name) } { "Bring back" }
                }
            }));
            cells
        },
    );
    html! {
        (table)
        p.note { "A file without a copy in the archive comes back only from a purge rule's quarantine, or if it was empty." }
        (directories::cut_off_note(listing, "ctool find --deleted --long DIRECTORY"))
    }
}

/// Renders the result of an undelete. The table has no search and no pagination, because reloading the page
/// would repeat the action.
pub(crate) fn result(action: &Action, result: &UndeleteResult) -> Page {
    let content = html! {
        div.card.stack #result {
            p role="status" { @if result.finished { "Undeleted " } (summary(result)) }
            @for warning in &result.warnings { p.note { (warning) } }
            a.button href=(action.page()) { "Back" }
        }
        @if !result.files.is_empty() {
            section.card #files {
                div.scroll tabindex="0" {
                    table {
                        thead { tr { th { "Path" } th { "Result" } } }
                        tbody {
                            @for file in &result.files {
                                tr {
                                    (path_cell(&file.path))
                                    (Cell::text(file.problem.as_deref().unwrap_or("undeleted")))
                                }
                            }
                        }
                    }
                }
                @if let Some(note) = unlisted_note(result) { p.note { (note) } }
            }
        }
    };
    Page::new(format!("Undelete: {}", action.object()), content)
}
