//! Tables with search, sorting and pagination. Cells are computed only for the visible rows, except when the
//! user has chosen a sort column: sorting needs the cells of all matching rows.

use maud::{Html, html};

use super::View;
use super::cell::Cell;
use super::parts::get_form;
use super::sort_key::{Direction, SortKey};

/// Tables with up to this many rows have no search field. It is also the page size of a short table.
const SHORT_TABLE_ROWS: usize = 10;

pub(crate) struct Table<'a> {
    view: &'a View<'a>,
    title: &'a str,
    /// The element id and the URL parameter for the search. `ID_page` and `ID_sort` are the parameters for
    /// the page number and the sort column.
    id: &'a str,
    columns: &'a [&'a str],
    page_size: usize,
}

/// The rows of a table, without their type. The code for tables is then compiled once, and not for each of the
/// 60 tables.
struct IndexedRows<'a> {
    count: usize,
    search_text: &'a dyn Fn(usize) -> String,
    cells: &'a dyn Fn(usize) -> Vec<Cell>,
}

/// One page of a table.
struct TablePage {
    /// The indexes of its rows.
    indexes: Vec<usize>,
    /// Counted from 1.
    page: usize,
    page_count: usize,
    /// The number of matching rows on all pages.
    total: usize,
}

impl<'a> View<'a> {
    /// Starts a table. `id` names it in the page and in the parameters of the URL, so it must not change. A
    /// column title that begins with `#` marks a right-aligned numeric column.
    pub(super) fn table(&'a self, id: &'a str, title: &'a str, columns: &'a [&'a str]) -> Table<'a> {
        Table { view: self, title, id, columns, page_size: 50 }
    }

    /// Returns whether `text` contains all search words of the table `id`, ignoring case.
    pub(super) fn matches_search(&self, id: &str, text: impl FnOnce() -> String) -> bool {
        let search = self.url.get(id);
        search.is_empty() || {
            let text = text().to_lowercase();
            search.to_lowercase().split_whitespace().all(|word| text.contains(word))
        }
    }
}

impl Table<'_> {
    /// Reduces the page size, for a table that shares its page with other content.
    pub(crate) fn with_short_pages(self) -> Self {
        Self { page_size: SHORT_TABLE_ROWS, ..self }
    }

    /// Returns the sort column and direction that the URL selects. The parameter's value is the column's
    /// title, with a leading `-` for descending order.
    fn sort_column(&self) -> Option<(usize, Direction)> {
        let chosen = self.view.url.get(&self.sort_parameter());
        let (title, direction) = match chosen.strip_prefix('-') {
            Some(title) => (title, Direction::Descending),
            None => (chosen, Direction::Ascending),
        };
        // The column of the buttons has no title, and cannot be sorted.
        if title.is_empty() {
            return None;
        }
        let column = self.columns.iter().position(|column| column.trim_start_matches('#') == title)?;
        Some((column, direction))
    }

    fn sort_parameter(&self) -> String {
        format!("{}_sort", self.id)
    }

    fn page_parameter(&self) -> String {
        format!("{}_page", self.id)
    }

    /// Sorts the indexes of rows by the chosen column. Equal rows keep the caller's order.
    fn sorted(&self, indexes: Vec<usize>, rows: &IndexedRows<'_>) -> Vec<usize> {
        let Some((column, direction)) = self.sort_column() else { return indexes };
        let key = |index| (rows.cells)(index).get(column).map_or(SortKey::Missing, Cell::sort_key);
        let mut keyed: Vec<_> = indexes.into_iter().map(|index| (key(index), index)).collect();
        keyed.sort_by(|(one, _), (other, _)| one.compare(other, direction));
        keyed.into_iter().map(|(_, index)| index).collect()
    }

    /// Renders a column heading. Its link cycles through both directions and the default order, and starts
    /// with the largest values in a numeric column.
    fn heading(&self, column: usize) -> Html {
        // `#` marks a numeric column, and the column of the buttons has no title.
        let is_numeric = self.columns[column].starts_with('#');
        let title = self.columns[column].trim_start_matches('#');
        if title.is_empty() {
            return html! { td.actions {} };
        }

        let direction =
            self.sort_column().filter(|(sorted, _)| *sorted == column).map(|(_, direction)| direction);
        let first_direction = if is_numeric { Direction::Descending } else { Direction::Ascending };
        let next_direction = match direction {
            None => Some(first_direction),
            Some(current) if current == first_direction => Some(current.reversed()),
            Some(_) => None,
        };

        // An empty value removes a parameter, so the link leads to the first page.
        let next_order = match next_direction {
            Some(Direction::Ascending) => title.to_owned(),
            Some(Direction::Descending) => format!("-{title}"),
            None => String::new(),
        };
        let link = self.view.url.with(&self.page_parameter(), "").with(&self.sort_parameter(), next_order);

        let indicator = direction.map(|direction| match direction {
            Direction::Ascending => ("ascending", " ↑"),
            Direction::Descending => ("descending", " ↓"),
        });
        html! {
            th.number[is_numeric] aria-sort=[indicator.map(|(name, _)| name)] {
                a href={ (link) "#" (self.id) } title={ "Sort " (self.id) " by " (title) } { (title) }
                @if let Some((_, arrow)) = indicator { span aria-hidden="true" { (arrow) } }
            }
        }
    }

    /// Applies the search, the order and the page number in the URL. The arguments are those of
    /// [`Self::render`].
    pub(crate) fn visible_rows<T>(
        &self,
        rows: impl IntoIterator<Item = T>,
        search_text: impl Fn(&T) -> String,
        cells: impl Fn(&T) -> Vec<Cell>,
    ) -> Vec<T> {
        let rows: Vec<T> = rows.into_iter().collect();
        let page = self.chosen_page(&IndexedRows {
            count: rows.len(),
            search_text: &|index| search_text(&rows[index]),
            cells: &|index| cells(&rows[index]),
        });

        let mut rows: Vec<Option<T>> = rows.into_iter().map(Some).collect();
        page.indexes.into_iter().filter_map(|index| rows[index].take()).collect()
    }

    fn chosen_page(&self, rows: &IndexedRows<'_>) -> TablePage {
        let is_match = |index: &usize| self.view.matches_search(self.id, || (rows.search_text)(*index));
        let all = self.sorted((0..rows.count).filter(is_match).collect(), rows);

        let total = all.len();
        let page_count = total.div_ceil(self.page_size).max(1);
        let page = self.view.url.number(&self.page_parameter()).unwrap_or(1).clamp(1, page_count);
        let indexes = all.into_iter().skip((page - 1) * self.page_size).take(self.page_size).collect();
        TablePage { indexes, page, page_count, total }
    }

    /// Renders the table. `search_text` returns the searchable text of a row, and `cells` returns its cells.
    pub(crate) fn render<T>(
        self,
        rows: impl IntoIterator<Item = T>,
        search_text: impl Fn(&T) -> String,
        cells: impl Fn(&T) -> Vec<Cell>,
    ) -> Html {
        let rows: Vec<T> = rows.into_iter().collect();
        self.render_indexed(&IndexedRows {
            count: rows.len(),
            search_text: &|index| search_text(&rows[index]),
            cells: &|index| cells(&rows[index]),
        })
    }

    fn render_indexed(&self, rows: &IndexedRows<'_>) -> Html {
        let TablePage { indexes, page, page_count, total } = self.chosen_page(rows);
        html! {
            section.card id=(self.id) {
                header { h2 { (self.title) } (self.search_form(total)) }
                @if indexes.is_empty() { p.note { "No entries." } }
                @else { (self.body(indexes.into_iter().map(rows.cells))) }
                @if page_count > 1 { (self.pagination(page, page_count, total)) }
            }
        }
    }

    fn search_form(&self, row_count: usize) -> Html {
        let url = self.view.url;
        let id = self.id;
        let search = url.get(id);
        if row_count <= SHORT_TABLE_ROWS && search.is_empty() {
            return Html::default();
        }

        // A new search starts on the first page, and scrolls back to this table.
        let action = url.without(&[id, &self.page_parameter()]).at(&format!("{}#{id}", url.path()));
        let fields = html! {
            input type="search" name=(id) value=(search) aria-label={ "Search " (id) };
            button { "Search" }
        };
        get_form(&action, fields)
    }

    fn body(&self, rows: impl Iterator<Item = Vec<Cell>>) -> Html {
        html! {
            div.scroll {
                table {
                    thead { tr { @for column in 0..self.columns.len() { (self.heading(column)) } } }
                    tbody { @for cells in rows { tr { @for cell in cells { (cell) } } } }
                }
            }
        }
    }

    fn pagination(&self, page: usize, page_count: usize, row_count: usize) -> Html {
        html! {
            p.note {
                @if page > 1 { (self.page_button(page - 1, "Previous")) }
                " Page " (page) " of " (page_count) ", " (row_count) " rows in total "
                @if page < page_count { (self.page_button(page + 1, "Next")) }
            }
        }
    }

    fn page_button(&self, page: usize, title: &str) -> Html {
        let url = self.view.url.with(&self.page_parameter(), page);
        html! { a.button href={ (url) "#" (self.id) } { (title) } }
    }
}
