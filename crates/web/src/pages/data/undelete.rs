//! The pages before and after the action `undelete`.

use coordinatool_policy_api::replies::UndeleteResult;
use maud::html;

use super::back_button;
use super::files::path_cell;
use crate::actions::{self, Action, ActionScope};
use crate::pages::cell::Cell;
use crate::pages::parts::get_form;
use crate::pages::{Page, View};
use crate::undelete::{summary, unlisted_note};

pub(crate) fn form(view: &View<'_>) -> Option<Page> {
    let name = view.url.get("name");
    let action = actions::url(&view.site.engine_of(name)?.address, ActionScope::Deleted, "", "undelete");
    let fields = html! {
        label { "Path " input name="name" size="40" autocapitalize="none" required; }
        button.primary { "Dry run" } " " (back_button(view))
    };

    let content = html! {
        div.card.stack {
            p {
                "Enter the former path of a file or directory, or a directory from which files were deleted. "
                "The path is relative to the root of the file system. A dry run shows what would come back."
            }
            (get_form(&action, fields))
        }
    };
    Some(Page::new(format!("Undelete files in {name}"), content))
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
