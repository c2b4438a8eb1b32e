//! Tables with search and pagination. Only the visible rows are rendered.

use maud::{Markup, html};

use super::View;
use super::parts::get_form;

/// Tables with up to this many rows have no search field. It is also the page size of a short table.
const SHORT_TABLE_ROWS: usize = 10;

pub struct Table<'a> {
    view: &'a View<'a>,
    title: &'a str,
    /// The last word of the title, in lower case. It is the element id and the URL parameter for the search;
    /// `ID_page` is the parameter for the page number. Changing that word therefore breaks saved links.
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

    /// Renders the table. `text` returns the searchable text of a row, and `cells` renders its cells.
    pub fn of<T>(
        self,
        rows: impl IntoIterator<Item = T>,
        text: impl Fn(&T) -> String,
        cells: impl Fn(&T) -> Markup,
    ) -> Markup {
        let Self { view, title, id, columns, page_size } = self;
        let rows: Vec<T> = rows.into_iter().filter(|row| view.matches_search(&id, || text(row))).collect();
        let search = view.address.get(&id);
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
                        (get_form(&view.address.with(&id, "").with(&paging, "").at(&format!("{}#{id}", view.address.path())), html! {
                            input type="search" name=(id) value=(search) aria-label={ "Search " (id) };
                            button { "Search" }
                        }))
                    }
                }
                @if rows.is_empty() { p.note { "No entries." } } @else {
                    div.scroll {
                        table {
                            thead {
                                tr {
                                    @for column in columns {
                                        th.number[column.starts_with('#')] { (column.trim_start_matches('#')) }
                                    }
                                }
                            }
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
