//! The tables of usage by HSM state, age, size, user, group and project.

use coordinatool_policy_api::file::HsmState;
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::survey::totals::{age_class_name, size_class_name};
use coordinatool_policy_api::survey::usage::{Owners, Tally, Usage};
use maud::{Html, html};

use super::share_cell;
use crate::data_reports::owner_label;
use crate::pages::View;
use crate::pages::cell::Cell;
use crate::pages::parts::selector_links;
use crate::units::Unit;
use crate::url::Url;

const STATES: [(HsmState, &str, &str); 5] = [
    (HsmState::New, "new", "only in Lustre"),
    (HsmState::Dirty, "dirty", "the copy is outdated"),
    (HsmState::Archived, "archived", "in Lustre and in the archive"),
    (HsmState::Released, "released", "only in the archive"),
    (HsmState::Lost, "lost", "the copy is marked as lost"),
];

const GROUPINGS: [&str; 6] = ["state", "age", "size", "user", "group", "project"];

struct Row {
    name: String,
    /// If the row is an owner, the URL of that owner's usage history.
    link: Option<Url>,
    tally: Tally,
}

pub(crate) fn tables(view: &View<'_>, fsname: &str, usage: &Usage) -> Html {
    let ages = class_rows(age_class_name, usage.by_age.iter().map(|class| class.tally));
    let sizes = class_rows(size_class_name, usage.by_size.iter().map(|class| class.tally));
    let users = owner_rows(view, fsname, OwnerKind::User, &usage.by_user);
    let groups = owner_rows(view, fsname, OwnerKind::Group, &usage.by_group);
    let projects = owner_rows(view, fsname, OwnerKind::Project, &usage.by_project);

    let selected = view.url.get_or("usage", "files");
    let choices = [("files", "Usage by kind of file"), ("owners", "Usage by owner")];
    html! {
        div.row { (selector_links(view.url, "usage", selected, choices.into_iter())) }
        div.grid.wider {
            @if selected == "owners" {
                (tally_table(view, usage, "user", "User", users))
                (tally_table(view, usage, "group", "Group", groups))
                (tally_table(view, usage, "project", "Project", projects))
            } @else {
                (tally_table(view, usage, "age", "Last access", ages))
                (tally_table(view, usage, "size", "File size", sizes))
                (states(view, usage))
            }
        }
        p.row {
            span.note { "Export the usage as CSV, with all owners:" }
            @for by in GROUPINGS {
                " " a.button href=(Url::of("/data/usage.csv", fsname).with("by", by)) { "By " (by) }
            }
        }
    }
}

fn tally_table(view: &View<'_>, usage: &Usage, grouping: &str, first_column: &str, rows: Vec<Row>) -> Html {
    let columns = [first_column, "#Files", "#Size", "Share", "#Allocated", "#Released", "#Without a copy"];
    view.table(grouping, &format!("Usage by {grouping}"), &columns).with_short_pages().render(
        rows,
        |row| row.name.clone(),
        |Row { name, link, tally }| {
            let header = html! { @if let Some(link) = link { a href=(link) { (name) } } @else { (name) } };
            let mut cells = amount_cells(usage, header, tally.files, tally.bytes);
            cells.push(Cell::size(tally.allocated_bytes.map(|bytes| bytes as f64)));
            cells.push(Cell::size(tally.released_bytes as f64));
            cells.push(Cell::size(tally.unarchived_bytes as f64));
            cells
        },
    )
}

fn states(view: &View<'_>, usage: &Usage) -> Html {
    let table = view.table("state", "Usage by state", &["HSM state", "#Files", "#Size", "Share", "Meaning"]);
    table.render(
        STATES,
        |(_, name, _)| (*name).to_owned(),
        |(state, name, meaning)| {
            let amount = usage.by_state.get(state).copied().unwrap_or_default();
            let mut cells = amount_cells(usage, html! { (name) }, amount.files, amount.bytes);
            cells.push(Cell::unbroken(meaning));
            cells
        },
    )
}

fn class_rows(name: fn(usize) -> String, tallies: impl Iterator<Item = Tally>) -> Vec<Row> {
    tallies.enumerate().map(|(class, tally)| Row { name: name(class), link: None, tally }).collect()
}

fn owner_rows(view: &View<'_>, fsname: &str, kind: OwnerKind, owners: &Owners) -> Vec<Row> {
    let history = Url::of("/data/history", fsname).with("by", kind.name());
    let mut rows = Vec::new();
    for owner in &owners.top {
        let name = owner_label(view.site, kind, owner.id);
        rows.push(Row { name, link: Some(history.with("id", owner.id)), tally: owner.tally });
    }
    if owners.others.files > 0 {
        rows.push(Row { name: "all others".to_owned(), link: None, tally: owners.others });
    }
    rows
}

/// Returns the cells with which the rows of all usage tables begin.
fn amount_cells(usage: &Usage, name: Html, files: u64, bytes: u64) -> Vec<Cell> {
    vec![
        Cell::header(name),
        Cell::quantity(Unit::Count, files as f32),
        Cell::size(bytes as f64),
        share_cell(bytes, usage.headline.total.bytes),
    ]
}
