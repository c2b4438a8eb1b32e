//! Tables with a search and pages. Only the rows that are shown are made.

use maud::{Markup, html};

use super::View;
use super::parts::ask;

/// Up to so many rows need no search.
const FEW: usize = 10;

pub struct Table<'a> {
    view: &'a View<'a>,
    title: &'a str,
    /// The parameter of the search: the last word of the title. That of the page has `_page` behind it.
    id: String,
    columns: &'a [&'a str],
    page_size: usize,
}

impl<'a> View<'a> {
    /// Titles of columns with numbers begin with `#`.
    pub(super) fn table(&'a self, title: &'a str, columns: &'a [&'a str]) -> Table<'a> {
        Table {
            view: self,
            title,
            id: title.rsplit(' ').next().unwrap_or(title).to_lowercase(),
            columns,
            page_size: 50,
        }
    }

    /// Whether a text has all words that the table of this id is searched for.
    pub(super) fn finds(&self, id: &str, text: impl FnOnce() -> String) -> bool {
        let search = self.address.get(id);
        search.is_empty() || {
            let text = text().to_lowercase();
            search.to_lowercase().split_whitespace().all(|word| text.contains(word))
        }
    }
}

impl Table<'_> {
    /// For a page that has more to show.
    pub fn short(self) -> Self {
        Self { page_size: FEW, ..self }
    }

    /// `text` is what a row is found by, `cells` what it shows.
    pub fn of<T>(
        self,
        rows: impl IntoIterator<Item = T>,
        text: impl Fn(&T) -> String,
        cells: impl Fn(&T) -> Markup,
    ) -> Markup {
        let Self { view, title, id, columns, page_size } = self;
        let rows: Vec<T> = rows.into_iter().filter(|row| view.finds(&id, || text(row))).collect();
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
                    @if rows.len() > FEW || !search.is_empty() {
                        (ask(&view.address.with(&id, "").with(&paging, "").at(&format!("{}#{id}", view.address.path())), html! {
                            input type="search" name=(id) value=(search) aria-label={ "Search " (id) };
                            button { "Search" }
                        }))
                    }
                }
                @if rows.is_empty() { p.note { "None." } } @else {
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
                        " Page " (page) " of " (pages) ", " (rows.len()) " in all "
                        @if page < pages { (turn(page + 1, "Next")) }
                    }
                }
            }
        }
    }
}
