//! The parts that the listings of the usage and of the deleted files share. The parameter `in` has the directory.

use coordinatool_policy_api::replies::{DirectoryEntry, DirectoryListing};
use maud::{Html, html};

use super::{count, size};
use crate::data_reports::DIRECTORY_PARAMETER;
use crate::pages::View;
use crate::pages::cell::Cell;
use crate::url::Url;

fn url_of(view: &View<'_>, directory: &str) -> Url {
    Url::of(view.url.path(), view.url.get("name")).with(DIRECTORY_PARAMETER, directory)
}

/// Renders the path of the directory, with a link to each directory above it.
pub(super) fn trail(view: &View<'_>) -> Html {
    let path = view.url.get(DIRECTORY_PARAMETER).trim_matches('/');
    let ends = path.match_indices('/').map(|(position, _)| position).chain([path.len()]);
    html! {
        p.path #trail {
            a href=(url_of(view, "")) { (view.url.get("name")) }
            @for directory in ends.map(|end| &path[..end]).filter(|directory| !directory.is_empty()) {
                " / " a href=(url_of(view, directory)) { (directory.rsplit('/').next().unwrap_or_default()) }
            }
        }
    }
}

/// Returns the cells with the name, the number of files and the size.
pub(super) fn first_cells(view: &View<'_>, entry: &DirectoryEntry) -> Vec<Cell> {
    let name = html! {
        div.path {
            @match &entry.path {
                _ if entry.name.is_empty() => i { "files in this directory" },
                Some(path) if entry.can_be_listed => a href=(url_of(view, path)) { (entry.name) "/" },
                _ => (entry.name),
            }
        }
    };
    let number = |value: u64, text: String| {
        Cell::number(Some(value as f64), if entry.partial { format!("≥ {text}") } else { text })
    };
    let amount = entry.amount;
    vec![
        Cell::header(name),
        number(amount.files, count(amount.files)),
        number(amount.bytes, size(amount.bytes)),
    ]
}

/// `command` lists everything.
pub(super) fn cut_off_note(listing: &DirectoryListing, command: &str) -> Html {
    html! { @if listing.cut_off { p.note { "The list is cut off. For all of it, run " code { (command) } } } }
}
