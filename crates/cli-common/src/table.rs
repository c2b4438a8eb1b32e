//! Lays out tables and text for the width of the terminal.
//!
//! Output to a pipe or file has one row per line. On a terminal, text that is too wide wraps between words;
//! tables never truncate it.

use std::io;

use crate::wall_clock::{moment, now};

/// Spaces between two columns.
const GAP: usize = 2;
/// If the last column would be narrower than this, it moves below its row.
const MIN_WRAP_WIDTH: usize = 24;
/// Indentation of a continuation line.
const INDENT: usize = 4;

/// Returns the width of the terminal on standard output, or [`usize::MAX`] if there is no terminal or its
/// width is unknown.
pub fn columns() -> usize {
    match rustix::termios::tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_col > 0 => size.ws_col.into(),
        _ => usize::MAX,
    }
}

/// Wraps `text` between words. The first line holds `first` characters and the others `columns`. A longer
/// word gets its own line.
fn wrapped(text: &str, first: usize, columns: usize) -> Vec<String> {
    let words = text.trim_start_matches(' ');
    // Keep the indentation.
    let mut lines = vec![text[..text.len() - words.len()].to_owned()];
    let mut begun = false;
    let mut available = first;
    for word in words.split(' ') {
        let more = word.chars().count();
        match lines.last_mut() {
            Some(line) if !begun => line.push_str(word),
            Some(line) if line.chars().count() + 1 + more <= available => {
                line.push(' ');
                line.push_str(word);
            }
            _ => {
                lines.push(word.to_owned());
                available = columns;
            }
        }
        begun = true;
    }
    lines
}

/// Wraps a line that is longer than `columns`, and indents the continuation lines by `hang`.
pub fn folded(line: &str, hang: usize, columns: usize) -> String {
    // If the terminal is too narrow for whole words, let it wrap the lines itself.
    let available = columns.saturating_sub(hang).max(MIN_WRAP_WIDTH);
    wrapped(line, columns.max(MIN_WRAP_WIDTH), available).join(&format!("\n{:hang$}", ""))
}

/// Wraps every line of `text` that is longer than `columns`.
pub fn page(text: &str, columns: usize) -> String {
    text.lines().map(|line| folded(line, indentation(line) + INDENT, columns) + "\n").collect()
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Formats one frame of a `--watch` display: the current time, then `text`. On a terminal, the frame replaces
/// the previous one and is truncated to the screen size.
pub fn screen(text: &str, terminal: bool) -> String {
    let text = format!("{}\n{text}", moment(now()));
    if !terminal {
        return text + "\n";
    }
    let rows = rustix::termios::tcgetwinsize(io::stdout()).map_or(0, |size| size.ws_row.into());
    format!("\x1b[H\x1b[J{}", fitted(&text, rows, columns()))
}

/// Truncates `text` to the size of a terminal. `rows` is 0 if the height is unknown.
fn fitted(text: &str, rows: usize, columns: usize) -> String {
    let lines: Vec<String> = text.lines().map(|line| line.chars().take(columns).collect()).collect();
    // The cursor needs the last row.
    let max_lines = if rows > 2 { rows - 1 } else { lines.len() };
    if lines.len() <= max_lines {
        return lines.join("\n") + "\n";
    }
    let left = lines.len() + 1 - max_lines;
    format!("{}\n({left} more lines)\n", lines[..max_lines - 1].join("\n"))
}

/// A text table with aligned columns.
#[derive(Debug)]
pub struct Table {
    header: Vec<String>,
    rows: Vec<Row>,
}

#[derive(Debug)]
enum Row {
    Cells(Vec<String>),
    Line(String),
}

#[derive(Clone, Copy)]
struct Column {
    /// The position in the table's header.
    index: usize,
    width: usize,
}

/// The placement of a table's non-empty columns.
struct Layout {
    /// The columns that fit side by side.
    beside: Vec<Column>,
    /// Indexes of the columns that are printed below their row, each after its title.
    beneath: Vec<usize>,
}

impl Table {
    /// Creates a table with these column titles.
    pub fn new(header: &[&str]) -> Self {
        Self { header: header.iter().map(ToString::to_string).collect(), rows: Vec::new() }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(Row::Cells(cells));
    }

    /// Appends a line of free text, which does not affect the column widths.
    pub fn line(&mut self, line: String) {
        self.rows.push(Row::Line(line));
    }

    /// Returns whether the table has no rows.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns the columns that have a non-empty cell.
    fn filled_columns(&self) -> Vec<Column> {
        let mut widths: Vec<Option<usize>> = vec![None; self.header.len()];
        for row in &self.rows {
            let Row::Cells(cells) = row else { continue };
            for (width, cell) in widths.iter_mut().zip(cells).filter(|(_, cell)| !cell.is_empty()) {
                *width = Some(width.unwrap_or(0).max(cell.chars().count()));
            }
        }
        let filled = widths.into_iter().zip(&self.header).enumerate();
        filled
            .filter_map(|(index, (width, title))| {
                Some(Column { index, width: width?.max(title.chars().count()) })
            })
            .collect()
    }

    /// Decides which columns of the table fit side by side, and which are printed below their row. Columns
    /// without any text are left out.
    fn layout(&self, terminal_width: usize) -> Layout {
        let mut beside = self.filled_columns();

        // The first column is never moved below its row, even if it is too wide.
        let mut used_width = beside.first().map_or(0, |column| column.width);
        let mut fitting_count = 1;
        for column in beside.iter().skip(1) {
            if used_width + GAP + column.width > terminal_width {
                break;
            }
            used_width += GAP + column.width;
            fitting_count += 1;
        }

        // If only the last column is too wide, it usually holds free text. Wrap it in place if there is
        // enough space.
        let remaining_width = terminal_width.saturating_sub(used_width + GAP);
        if fitting_count + 1 == beside.len() && remaining_width >= MIN_WRAP_WIDTH {
            beside[fitting_count].width = remaining_width;
            return Layout { beside, beneath: Vec::new() };
        }

        let beneath = beside.iter().skip(fitting_count).map(|column| column.index).collect();
        beside.truncate(fitting_count);
        Layout { beside, beneath }
    }

    /// Appends the table to `out`, without its empty columns. Cells that do not fit a terminal of width
    /// `columns` are printed below their row, each after its title.
    pub fn print(&self, columns: usize, out: &mut String) {
        let Layout { beside, beneath } = self.layout(columns);
        put_beside(&self.header, &beside, out);
        for row in &self.rows {
            match row {
                Row::Line(line) => put_folded(line, indentation(line), columns, out),
                Row::Cells(cells) => {
                    put_beside(cells, &beside, out);
                    self.put_beneath(cells, &beneath, columns, out);
                }
            }
        }
    }

    /// Prints the cells that did not fit their row, as in `MOVER m0  RAN 3 s`.
    fn put_beneath(&self, cells: &[String], beneath: &[usize], columns: usize, out: &mut String) {
        let indent = cells.first().map_or(0, |cell| indentation(cell)) + INDENT;

        // Fill each line with as many cells as fit, so that a title stays with its value.
        let mut lines: Vec<String> = Vec::new();
        for index in beneath {
            let Some((title, cell)) = self.header.get(*index).zip(cells.get(*index)) else { continue };
            if cell.is_empty() {
                continue;
            }
            let item = format!("{title} {cell}");
            match lines.last_mut() {
                Some(line) if line.chars().count() + GAP + item.chars().count() <= columns => {
                    line.push_str(&format!("{:GAP$}{item}", ""));
                }
                _ => lines.push(format!("{:indent$}{item}", "")),
            }
        }

        for line in lines {
            put_folded(&line, indent, columns, out);
        }
    }
}

/// Prints the cells of a row that fit side by side.
fn put_beside(cells: &[String], beside: &[Column], out: &mut String) {
    let mut line = String::new();
    let mut start = 0;
    for (position, &Column { index, width }) in beside.iter().enumerate() {
        let cell = cells.get(index).map_or("", String::as_str);
        if position + 1 < beside.len() {
            line.push_str(&format!("{cell:<width$}{:GAP$}", ""));
            start += width + GAP;
        } else {
            // Only the last column can be narrower than its cells.
            line.push_str(&wrapped(cell, width, width).join(&format!("\n{:start$}", "")));
        }
    }
    out.push_str(line.trim_end());
    out.push('\n');
}

/// Prints a line that starts at `indent`, and indents its continuation lines further.
fn put_folded(line: &str, indent: usize, columns: usize, out: &mut String) {
    out.push_str(&folded(line, indent + INDENT, columns));
    out.push('\n');
}

#[cfg(test)]
mod tests {
    use super::*;

    fn printed(table: &Table, columns: usize) -> String {
        let mut out = String::new();
        table.print(columns, &mut out);
        out
    }

    #[test]
    fn empty_columns_are_left_out() {
        let mut table = Table::new(&["A", "B", "C"]);
        table.row(vec!["long".into(), String::new(), "x".into()]);
        table.line("a line that is longer than all".into());
        table.row(vec!["s".into()]);
        assert_eq!(printed(&table, usize::MAX), "A     C\nlong  x\na line that is longer than all\ns\n");
    }

    #[test]
    fn columns_that_do_not_fit_move_below_their_row() {
        let mut table = Table::new(&["FILE", "STATE", "MOVER", "NOTE"]);
        table.row(vec![
            "0x200000401".into(),
            "running".into(),
            "m0".into(),
            "ended with an error two times".into(),
        ]);
        table.row(vec!["  0x1".into(), "queued".into(), String::new(), String::new()]);
        let wide = "FILE         STATE    MOVER  NOTE\n\
                    0x200000401  running  m0     ended with an error two times\n\
                    \x20 0x1        queued\n";
        assert_eq!(printed(&table, usize::MAX), wide);
        assert_eq!(printed(&table, 58), wide);
        // The last column wraps in place while it is wide enough.
        let text = "FILE         STATE    MOVER  NOTE\n\
                    0x200000401  running  m0     ended with an error two\n\
                    \x20                            times\n\
                    \x20 0x1        queued\n";
        assert_eq!(printed(&table, 53), text);
        let narrow = "FILE         STATE    MOVER\n\
                      0x200000401  running  m0\n\
                      \x20   NOTE ended with an error two\n\
                      \x20       times\n\
                      \x20 0x1        queued\n";
        assert_eq!(printed(&table, 32), narrow);
        let narrower = "FILE\n0x200000401\n    STATE running\n    MOVER m0\n\
                        \x20   NOTE ended with an\n        error two times\n\
                        \x20 0x1\n      STATE queued\n";
        assert_eq!(printed(&table, 18), narrower);
    }

    #[test]
    fn long_lines_wrap_with_a_hanging_indent() {
        assert_eq!(
            folded("CRITICAL  3 requests have no mover", 10, 40),
            "CRITICAL  3 requests have no mover"
        );
        assert_eq!(
            folded("CRITICAL  3 requests have no mover at all", 10, 36),
            "CRITICAL  3 requests have no mover\n          at all"
        );
    }

    #[test]
    fn a_screen_is_not_scrolled() {
        let text = "one\ntwo\nthree is long\nfour\n";
        assert_eq!(fitted(text, 0, usize::MAX), text);
        assert_eq!(fitted(text, 5, 80), text);
        assert_eq!(fitted(text, 4, 5), "one\ntwo\n(2 more lines)\n");
        assert_eq!(fitted(text, 9, 5), "one\ntwo\nthree\nfour\n");
    }
}
