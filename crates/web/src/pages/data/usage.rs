//! The tables of usage by HSM state, age, user and project.

use coordinatool_policy_core::file::HsmState;
use coordinatool_policy_core::survey::{AgeClass, Owners, Tally, Usage};
use maud::{Markup, html};

use crate::pages::cell::Cell;

use crate::activity::ActorKind;
use crate::pages::View;
use crate::units::Unit;

const STATES: [(HsmState, &str, &str); 5] = [
    (HsmState::New, "new", "only in Lustre"),
    (HsmState::Dirty, "dirty", "the copy is outdated"),
    (HsmState::Archived, "archived", "in Lustre and in the archive"),
    (HsmState::Released, "released", "only in the archive"),
    (HsmState::Lost, "lost", "the copy is marked as lost"),
];

pub(crate) fn tables(view: &View<'_>, usage: &Usage) -> Markup {
    let users = owners(&usage.by_user, |uid| view.site.names.label(&ActorKind::User.actor(uid)));
    let projects = owners(&usage.by_project, |id| id.to_string());
    html! {
        div.grid.wide {
            (states(view, usage))
            (tally_table(view, usage, "age", "Last access", ages(&usage.by_age)))
        }
        div.grid.wide {
            (tally_table(view, usage, "user", "User", users))
            (tally_table(view, usage, "project", "Project", projects))
        }
    }
}

fn tally_table(
    view: &View<'_>,
    usage: &Usage,
    grouping: &str,
    first_column: &str,
    rows: Vec<(String, Tally)>,
) -> Markup {
    let columns = [first_column, "#Files", "#Size", "Share", "#Released", "#Without a copy"];
    view.table(grouping, &format!("Usage by {grouping}"), &columns).with_short_pages().render(
        rows,
        |(name, _)| name.clone(),
        |(name, tally)| {
            let mut cells = amount_cells(usage, name, tally.files, tally.bytes);
            cells.push(Cell::size(tally.released_bytes as f64));
            cells.push(Cell::size(tally.unarchived_bytes as f64));
            cells
        },
    )
}

fn states(view: &View<'_>, usage: &Usage) -> Markup {
    let table = view.table("state", "Usage by state", &["HSM state", "#Files", "#Size", "Share", "Meaning"]);
    table.render(
        STATES,
        |(_, name, _)| (*name).to_owned(),
        |(state, name, meaning)| {
            let amount = usage.by_state.get(state).copied().unwrap_or_default();
            let mut cells = amount_cells(usage, name, amount.files, amount.bytes);
            cells.push(Cell::unbroken(meaning));
            cells
        },
    )
}

fn ages(classes: &[AgeClass]) -> Vec<(String, Tally)> {
    let rows = classes.iter().enumerate().map(|(position, class)| match classes.get(position + 1) {
        Some(next) => (format!("{} to {} days", class.min_days, next.min_days), class.tally),
        None => (format!("{} or more days", class.min_days), class.tally),
    });
    rows.collect()
}

fn owners(owners: &Owners, name: impl Fn(u32) -> String) -> Vec<(String, Tally)> {
    let mut rows: Vec<_> = owners.top.iter().map(|owner| (name(owner.id), owner.tally)).collect();
    if owners.others.files > 0 {
        rows.push(("all others".to_owned(), owners.others));
    }
    rows
}

/// Returns the cells with which the rows of all usage tables begin.
fn amount_cells(usage: &Usage, name: &str, files: u64, bytes: u64) -> Vec<Cell> {
    let share = bytes as f32 / usage.headline.total.bytes.max(1) as f32;
    let bar = html! {
        progress value=(format!("{share:.3}")) aria-hidden="true" {} " " (Unit::Share.show(share))
    };
    vec![
        Cell::header(name),
        Cell::quantity(Unit::Count, files as f32),
        Cell::size(bytes as f64),
        Cell::unbroken(bar).sorted_by(Some(share.into())),
    ]
}
