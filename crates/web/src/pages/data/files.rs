//! The pages that list files: the largest directories and files, and the files that a policy rule would select.

use std::cmp::Reverse;
use std::io;

use coordinatool_policy_api::replies::{DirectoryListing, RulePreview};
use coordinatool_policy_api::rule::Mode;
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::survey::totals::LargeFile;
use maud::{Html, html};

use super::{back_button, directories, number, share_cell, time};
use crate::actions::ActionScope;
use crate::data_reports::{date, owner_label, path_or_fid};
use crate::pages::cell::Cell;
use crate::pages::parts::{badge, message};
use crate::pages::tone::Tone;
use crate::pages::{Page, View};

pub(crate) fn largest(
    view: &View<'_>,
    usage: &io::Result<Option<DirectoryListing>>,
    files: &[LargeFile],
) -> Page {
    let name = view.url.get("name");
    let headline = view.site.engine_of(name).and_then(|engine| engine.status.as_ref()?.headline.as_ref());
    let total_bytes = headline.map_or(0, |headline| headline.total.bytes);
    let owner = |file: &LargeFile| owner_label(view.site, OwnerKind::User, file.uid);

    let columns = ["Path", "#Size", "Share", "#Allocated", "Owner", "Last access"];
    let table = view.table("files", "Files that are among the 100 largest", &columns).render(
        files,
        |file| format!("{} {}", path_or_fid(file), owner(file)),
        |file| {
            vec![
                path_cell(&path_or_fid(file)),
                Cell::size(file.size as f64),
                share_cell(file.size, total_bytes),
                Cell::size(file.allocated_bytes.map(|bytes| bytes as f64)),
                Cell::unbroken(owner(file)),
                Cell::unbroken(date(file.last_access)),
            ]
        },
    );

    let content = html! {
        div.row {
            @if let Some(headline) = headline {
                p.note { "Counted at " (time(headline.time)) }
                @if !headline.complete { (badge(Tone::Warning, "incomplete")) }
            }
            div.end {
                a.button href=(view.url.at("/data/largest.csv")) { "Export as CSV" } " " (back_button(view))
            }
        }
        (directories::trail(view))
        @match usage {
            Ok(Some(listing)) => (largest_directories(view, listing)),
            Ok(None) => p.card { "The policy engine has no sums for this level. Run " code { "ctool du DIRECTORY" } },
            Err(error) => p.card { "The policy engine cannot list the directories: " (error) },
        }
        (table)
    };
    Page::new(format!("Largest directories and files of {name}"), content)
}

fn largest_directories(view: &View<'_>, listing: &DirectoryListing) -> Html {
    let mut entries: Vec<_> = listing.entries.iter().collect();
    entries.sort_by_key(|entry| Reverse(entry.amount.bytes));
    let total_bytes = entries.iter().fold(0, |sum: u64, entry| sum.saturating_add(entry.amount.bytes));

    let table = view.table("directories", "Directories", &["Directory", "#Files", "#Size", "Share"]);
    let table = table.with_short_pages().render(
        entries,
        |entry| entry.name.clone(),
        |entry| {
            let mut cells = directories::first_cells(view, entry);
            cells.push(share_cell(entry.amount.bytes, total_bytes));
            cells
        },
    );
    html! { (table) (directories::cut_off_note(listing, "ctool du DIRECTORY")) }
}

pub(super) fn path_cell(path: &str) -> Cell {
    Cell::text(html! { div.path { samp { (path) } } })
}

/// `preview` is `None` while the engine is still counting.
pub(crate) fn preview(view: &View<'_>, preview: Option<&RulePreview>) -> Option<Page> {
    let name = view.url.get("name");
    let engine = view.site.engine_of(name)?;
    let rule = view.site.rule_of(name, view.url.get("rule"))?;

    let content = html! {
        div.row {
            p { "The rule will " (rule.description) "." }
            div.end {
                @if rule.mode == Mode::DryRun {
                    (view.action_buttons(&engine.address, ActionScope::Rule, &rule.name, &["enable"]))
                }
                (back_button(view))
            }
        }
        @match preview {
            Some(preview) => { (amounts(preview)) (first_files(view, preview)) }
            None => p.card {
                "The policy engine is still counting the files. " a.button href=(view.url) { "Check again" }
            },
        }
    };
    Some(Page::new(format!("Preview: rule {} of {name}", rule.name), content))
}

fn amounts(preview: &RulePreview) -> Html {
    html! {
        section.card #amounts {
            dl.numbers {
                (number("Matching", preview.matching, Html::default()))
                (number("Next run, up to", preview.next_run, Html::default()))
                @if let Some(amount) = preview.at_watermark {
                    (number("At the watermark, up to", amount, Html::default()))
                }
                div.end { dt { "Counted at" } dd { div.note { (time(preview.time)) } } }
            }
            @if !preview.notes.is_empty() { ul { @for note in &preview.notes { li { (message(note)) } } } }
            @if !preview.complete {
                p { (badge(Tone::Warning, "incomplete")) "The index may be incomplete or outdated." }
            }
        }
    }
}

fn first_files(view: &View<'_>, preview: &RulePreview) -> Html {
    view.table("files", "The first files that a run would act on", &["Path", "#Size"]).render(
        &preview.files,
        |file| file.path.clone(),
        |file| vec![path_cell(&file.path), Cell::size(file.size as f64)],
    )
}
