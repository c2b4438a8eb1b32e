//! Lists that are tables: the output of `rbh-report`, and CSV files with a header.
//!
//! `rbh-report` pads its fields and never quotes them (`dump_entries` in src/robinhood/rbh_report.c,
//! Robinhood 3), so a path in it may contain the separator. A CSV parser would cut such a path.

use std::ops::Range;

use super::spelling::{trimmed, unquoted};

const SEPARATORS: [u8; 3] = *b",;\t";
/// Titles of the column that identifies the file, the preferred ones first. Case, blanks and `_` do not
/// matter.
const FILE_COLUMNS: [&str; 5] = ["path", "fullpath", "filepath", "filename", "fid"];
/// The values in the first column of `rbh-report --dump`.
const ROBINHOOD_TYPES: [&str; 7] = ["file", "dir", "symlink", "chr", "blk", "fifo", "sock"];

/// The values of spreadsheet cells whose formula has failed.
const CELL_ERRORS: [&str; 7] = ["#N/A", "#DIV/0!", "#NAME?", "#NULL!", "#NUM!", "#REF!", "#VALUE!"];

/// The layout of a table, according to its header.
#[derive(Debug, Clone, Copy)]
pub(super) struct Table {
    separator: u8,
    file_column: usize,
    end: PathEnd,
}

/// How to find the end of the path in a row. A path that contains the separator spans several fields.
#[derive(Debug, Clone, Copy)]
enum PathEnd {
    /// This many columns follow the path.
    ColumnsAfter(usize),
    /// The stripe count follows the path. `rbh-report --dump-ost` has a variable number of fields after it.
    StripeCount,
}

impl Table {
    /// The table that begins with this line, if the line is a header.
    pub(super) fn of_header(line: &[u8]) -> Option<Self> {
        if line.contains(&b'/') || line.starts_with(b"#") {
            return None;
        }
        let separator = SEPARATORS.into_iter().find(|separator| line.contains(separator))?;
        let titles: Vec<Vec<u8>> =
            fields(line, separator).into_iter().map(|field| title(&line[field])).collect();
        let position = |name: &&str| titles.iter().position(|title| title == name.as_bytes());
        let file_column = FILE_COLUMNS.iter().find_map(position)?;
        let end = match &titles[file_column + 1..] {
            [next, ..] if next == b"stripecnt" => PathEnd::StripeCount,
            after => PathEnd::ColumnsAfter(after.len()),
        };
        Some(Self { separator, file_column, end })
    }

    /// Returns the cell that identifies the file, or `None` if the row has too few columns.
    pub(super) fn file_cell<'a>(&self, row: &'a [u8]) -> Option<&'a [u8]> {
        let fields = fields(row, self.separator);
        let from_path = fields.get(self.file_column..)?;
        let count = match self.end {
            PathEnd::ColumnsAfter(columns) => from_path.len().checked_sub(columns)?,
            PathEnd::StripeCount => from_path.iter().position(|field| is_number(&row[field.clone()]))?,
        };
        let path = &from_path[..count];
        Some(&row[path.first()?.start..path.last()?.end])
    }

    /// Whether a row has only empty cells.
    pub(super) fn is_empty_row(&self, row: &[u8]) -> bool {
        row.split(|byte| *byte == self.separator).all(|cell| matches!(trimmed(cell), b"" | b"\"\""))
    }
}

/// Whether a row begins with a cell that looks like a comment, but is a value.
pub(super) fn starts_with_cell_error(row: &[u8]) -> bool {
    CELL_ERRORS.iter().any(|error| row.starts_with(error.as_bytes()))
}

/// Whether the first line of a list is the title of its only column.
pub(super) fn is_column_title(line: &[u8]) -> bool {
    let title = title(line);
    FILE_COLUMNS.iter().any(|name| title == name.as_bytes())
}

/// The path in a row of `rbh-report --dump` whose header was left out with `-q` or removed by `grep`.
pub(super) fn robinhood_path(row: &[u8]) -> Option<&[u8]> {
    let fields = fields(row, b',');
    let cell = |field: &Range<usize>| trimmed(&row[field.clone()]);
    let kind = cell(fields.first()?);
    if !ROBINHOOD_TYPES.iter().any(|name| name.as_bytes() == kind) {
        return None;
    }
    fields.iter().find(|field| cell(field).starts_with(b"/")).map(|field| &row[field.start..])
}

/// Whether a line is one that `rbh-report` prints above or below its table.
pub(super) fn is_robinhood_remark(line: &[u8]) -> bool {
    let is_total = line.starts_with(b"Total: ") && memchr::memmem::find(line, b" entries, ").is_some();
    is_total
        || ["Using config file ", "filter path:", "filter class:"]
            .iter()
            .any(|start| line.starts_with(start.as_bytes()))
}

/// The positions of the fields of a row. A separator inside a field that begins with `"` does not count.
fn fields(row: &[u8], separator: u8) -> Vec<Range<usize>> {
    let mut fields = Vec::new();
    let mut start = 0;
    let mut first_byte = None;
    let mut in_quotes = false;
    for (at, byte) in row.iter().copied().enumerate() {
        if byte == separator && !in_quotes {
            fields.push(start..at);
            start = at + 1;
            first_byte = None;
        } else if byte != b' ' && *first_byte.get_or_insert(byte) == b'"' && byte == b'"' {
            in_quotes = !in_quotes;
        }
    }
    fields.push(start..row.len());
    fields
}

fn title(cell: &[u8]) -> Vec<u8> {
    let cell = trimmed(cell);
    let mut title = unquoted(cell).into_iter().next().unwrap_or_else(|| cell.to_vec());
    title.retain(|byte| !b" _".contains(byte));
    title.make_ascii_lowercase();
    title
}

fn is_number(cell: &[u8]) -> bool {
    let cell = trimmed(cell);
    !cell.is_empty() && cell.iter().all(u8::is_ascii_digit)
}
