//! Tables with search, sorting and pagination. Only the visible rows are rendered, unless the user has chosen
//! a sort column.

use maud::{Markup, html};

use super::View;
use super::parts::get_form;
use super::sort_key::{Direction, SortKey};
use crate::time::now;

/// Tables with up to this many rows have no search field. It is also the page size of a short table.
const SHORT_TABLE_ROWS: usize = 10;

pub struct Table<'a> {
    view: &'a View<'a>,
    title: &'a str,
    /// The last word of the title, in lower case. It is the element id and the URL parameter for the search;
    /// `ID_page` and `ID_sort` are the parameters for the page number and the sort column. Changing that word
    /// therefore breaks saved links.
    id: String,
    columns: &'a [&'a str],
    page_size: usize,
}

impl<'a> View<'a> {
    /// Starts a table. A column title that begins with `#` marks a right-aligned numeric column.
    pub(super) fn table(&'a self, title: &'a str, columns: &'a [&'a str]) -> Table<'a> {
        Table {
            view: self,
            title,
            id: title.rsplit(' ').next().unwrap_or(title).to_lowercase(),
            columns,
            page_size: 50,
        }
    }

    /// Returns whether `text` contains all search words of the table `id`, ignoring case.
    pub(super) fn matches_search(&self, id: &str, text: impl FnOnce() -> String) -> bool {
        let search = self.address.get(id);
        search.is_empty() || {
            let text = text().to_lowercase();
            search.to_lowercase().split_whitespace().all(|word| text.contains(word))
        }
    }
}

impl Table<'_> {
    /// Reduces the page size, for a table that shares its page with other content.
    pub fn short(self) -> Self {
        Self { page_size: SHORT_TABLE_ROWS, ..self }
    }

    /// Returns the sort column of the URL, which gives its title, after a `-` for descending order.
    fn order(&self) -> Option<(usize, Direction)> {
        let chosen = self.view.address.get(&format!("{}_sort", self.id));
        let (title, direction) = match chosen.strip_prefix('-') {
            Some(title) => (title, Direction::Descending),
            None => (chosen, Direction::Ascending),
        };
        let column = self.columns.iter().position(|column| column.trim_start_matches('#') == title)?;
        (!title.is_empty()).then_some((column, direction))
    }

    /// Sorts the rows by the chosen column. Equal rows keep the caller's order.
    fn sorted<T>(&self, rows: impl Iterator<Item = T>, cells: impl Fn(&T) -> Markup) -> Vec<T> {
        let Some((column, direction)) = self.order() else { return rows.collect() };
        let now = now();
        let mut rows: Vec<_> = rows.map(|row| (SortKey::of_cell(&cells(&row), column, now), row)).collect();
        rows.sort_by(|(one, _), (other, _)| one.compare(other, direction));
        rows.into_iter().map(|(_, row)| row).collect()
    }

    /// Renders a column heading. Its link cycles through both directions and the default order, and starts with
    /// the largest values in a numeric column.
    fn heading(&self, column: usize) -> Markup {
        let is_numeric = self.columns[column].starts_with('#');
        let title = self.columns[column].trim_start_matches('#');
        if title.is_empty() {
            return html! { td.actions {} };
        }
        let direction = self.order().filter(|(sorted, _)| *sorted == column).map(|(_, direction)| direction);
        let next = match (direction, is_numeric) {
            (None, false) | (Some(Direction::Descending), true) => title.to_owned(),
            (None, true) | (Some(Direction::Ascending), false) => format!("-{title}"),
            _ => String::new(),
        };
        let state = direction.map(|direction| match direction {
            Direction::Ascending => ("ascending", " ↑"),
            Direction::Descending => ("descending", " ↓"),
        });
        let id = &self.id;
        let address = self.view.address.with(&format!("{id}_page"), "").with(&format!("{id}_sort"), next);
        html! {
            th.number[is_numeric] aria-sort=[state.map(|(name, _)| name)] {
                a href={ (address) "#" (id) } title={ "Sort " (id) " by " (title) } { (title) }
                @if let Some((_, arrow)) = state { span aria-hidden="true" { (arrow) } }
            }
        }
    }

    /// Renders the table. `text` returns the searchable text of a row, and `cells` renders its cells.
    pub fn of<T>(
        self,
        rows: impl IntoIterator<Item = T>,
        text: impl Fn(&T) -> String,
        cells: impl Fn(&T) -> Markup,
    ) -> Markup {
        let Self { view, title, ref id, columns, page_size } = self;
        let rows = self.sorted(rows.into_iter().filter(|row| view.matches_search(id, || text(row))), &cells);
        let search = view.address.get(id);
        let paging = format!("{id}_page");
        let pages = rows.len().div_ceil(page_size).max(1);
        let page = view.address.number(&paging).unwrap_or(1).clamp(1, pages);
        let turn = |page: usize, title| {
            html! {
                a.button href={ (view.address.with(&paging, page)) "#" (id) } { (title) }
            }
        };
        html! {
            section.card id=(id) {
                header {
                    h2 { (title) }
                    @if rows.len() > SHORT_TABLE_ROWS || !search.is_empty() {
                        (get_form(&view.address.with(id, "").with(&paging, "").at(&format!("{}#{id}", view.address.path())), html! {
                            input type="search" name=(id) value=(search) aria-label={ "Search " (id) };
                            button { "Search" }
                        }))
                    }
                }
                @if rows.is_empty() { p.note { "No entries." } } @else {
                    div.scroll {
                        table {
                            thead { tr { @for column in 0..columns.len() { (self.heading(column)) } } }
                            tbody {
                                @for row in rows.iter().skip((page - 1) * page_size).take(page_size) {
                                    tr { (cells(row)) }
                                }
                            }
                        }
                    }
                }
                @if pages > 1 {
                    p.note {
                        @if page > 1 { (turn(page - 1, "Previous")) }
                        " Page " (page) " of " (pages) ", " (rows.len()) " rows in total "
                        @if page < pages { (turn(page + 1, "Next")) }
                    }
                }
            }
        }
    }
}
