//! Prints the same rows as a table for people, or as CSV.

use coordinatool_cli_common::table::Table;
use coordinatool_cli_common::text::size;
use coordinatool_policy_api::spreadsheet::without_formulas;

/// The title of a column in a table, and in CSV.
pub(super) type Column = (&'static str, &'static str);

pub(super) enum Cell {
    Count(u64),
    Bytes(u64),
    /// A lower bound on a number of bytes whose exact value is unknown. CSV leaves the cell empty.
    AtLeastBytes(u64),
    /// Must have no control characters.
    Text(String),
}

impl Cell {
    pub(super) fn optional_bytes(bytes: Option<u64>) -> Self {
        bytes.map_or(Self::AtLeastBytes(0), Self::Bytes)
    }

    fn for_table(self) -> String {
        match self {
            Self::Count(count) => count.to_string(),
            Self::Bytes(bytes) => size(bytes),
            Self::AtLeastBytes(0) => "?".to_owned(),
            Self::AtLeastBytes(bytes) => format!(">={}", size(bytes)),
            Self::Text(text) => text,
        }
    }

    fn for_csv(self) -> String {
        match self {
            Self::Count(number) | Self::Bytes(number) => number.to_string(),
            Self::AtLeastBytes(_) => String::new(),
            Self::Text(text) if text.contains([',', '"']) => {
                format!("\"{}\"", without_formulas(&text).replace('"', "\"\""))
            }
            Self::Text(text) => without_formulas(&text),
        }
    }
}

pub(super) enum Sheet {
    Table { titles: Vec<&'static str>, table: Table },
    Csv(String),
}

impl Sheet {
    pub(super) fn new(columns: &[Column], is_csv: bool) -> Self {
        let (titles, csv_titles): (Vec<_>, Vec<_>) = columns.iter().copied().unzip();
        if is_csv {
            return Self::Csv(csv_titles.join(",") + "\n");
        }
        Self::Table { table: Table::new(&titles), titles }
    }

    pub(super) fn add_row(&mut self, cells: impl IntoIterator<Item = Cell>) {
        let cells = cells.into_iter();
        match self {
            Self::Table { table, .. } => table.row(cells.map(Cell::for_table).collect()),
            Self::Csv(text) => {
                *text += &cells.map(Cell::for_csv).collect::<Vec<_>>().join(",");
                text.push('\n');
            }
        }
    }

    /// Renders the rows that were added so far, and removes them. A table repeats its titles in each call,
    /// but CSV does not. `width` is the width of the terminal.
    pub(super) fn take_text(&mut self, width: usize) -> String {
        match self {
            Self::Csv(text) => std::mem::take(text),
            Self::Table { table, .. } if table.is_empty() => String::new(),
            Self::Table { titles, table } => {
                let mut text = String::new();
                std::mem::replace(table, Table::new(titles)).print(width, &mut text);
                text
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_name_becomes_a_formula_or_a_further_cell() {
        let mut sheet = Sheet::new(&[("A", "a")], true);
        sheet.add_row(["=1", "a,b", "\"=1\"", "a;@b"].map(|text| Cell::Text(text.to_owned())));
        assert_eq!(sheet.take_text(80), "a\n'=1,\"a,b\",\"'\"\"=1\"\"\",a;'@b\n");
    }

    #[test]
    fn unknown_bytes_are_not_shown_as_zero() {
        assert_eq!(Cell::optional_bytes(None).for_table(), "?");
        assert_eq!(Cell::AtLeastBytes(7).for_table(), ">=7 B");
        assert_eq!(Cell::AtLeastBytes(7).for_csv(), "");
    }
}
