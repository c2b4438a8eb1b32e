//! Tables and sentences that fit the terminal.
//!
//! Into a pipe or a file everything goes as it is, a row a line. On a terminal nothing is cut either: what is too wide goes
//! on in the next line, between words.

use std::io;

use super::text::{moment, now};

/// Blanks between two columns.
const GAP: usize = 2;
/// A last column that has less room than this goes beneath its row.
const LAST: usize = 24;
/// By how much a line is indented that belongs to the one above.
const INDENT: usize = 4;

/// How many columns the terminal has that is standard output. [`usize::MAX`] if it is none, or does not say.
pub fn columns() -> usize {
    match rustix::termios::tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_col > 0 => size.ws_col.into(),
        _ => usize::MAX,
    }
}

/// A text in lines of at most `columns`, the first one of `first`, broken between words; a longer word has a line of its own.
fn wrapped(text: &str, first: usize, columns: usize) -> Vec<String> {
    let words = text.trim_start_matches(' ');
    // Blanks in front are an indentation.
    let mut lines = vec![text[..text.len() - words.len()].to_owned()];
    let mut begun = false;
    let mut room = first;
    for word in words.split(' ') {
        let more = word.chars().count();
        match lines.last_mut() {
            Some(line) if !begun => line.push_str(word),
            Some(line) if line.chars().count() + 1 + more <= room => {
                line.push(' ');
                line.push_str(word);
            }
            _ => {
                lines.push(word.to_owned());
                room = columns;
            }
        }
        begun = true;
    }
    lines
}

/// A line that goes on below itself where it is longer than `columns`, indented by `hang`.
pub fn folded(line: &str, hang: usize, columns: usize) -> String {
    // A terminal that is too narrow for words folds better than we do.
    let room = columns.saturating_sub(hang).max(LAST);
    wrapped(line, columns.max(LAST), room).join(&format!("\n{:hang$}", ""))
}

/// A text whose lines go on below themselves where they are longer than `columns`.
pub fn page(text: &str, columns: usize) -> String {
    let line =
        |line: &str| folded(line, line.len() - line.trim_start_matches(' ').len() + INDENT, columns) + "\n";
    text.lines().map(line).collect()
}

/// A text with the time over it, on a terminal in place of what was shown before: as many lines as it has.
pub fn screen(text: &str, terminal: bool) -> String {
    let text = format!("{}\n{text}", moment(now()));
    if !terminal {
        return text + "\n";
    }
    let rows = rustix::termios::tcgetwinsize(io::stdout()).map_or(0, |size| size.ws_row.into());
    format!("\x1b[H\x1b[J{}", fitted(&text, rows, columns()))
}

/// What fits on a terminal of this size; 0 rows where it is not known.
fn fitted(text: &str, rows: usize, columns: usize) -> String {
    let lines: Vec<String> = text.lines().map(|line| line.chars().take(columns).collect()).collect();
    // The cursor needs the last row.
    let most = if rows > 2 { rows - 1 } else { lines.len() };
    if lines.len() <= most {
        return lines.join("\n") + "\n";
    }
    let left = lines.len() + 1 - most;
    format!("{}\n({left} more lines)\n", lines[..most - 1].join("\n"))
}

/// Rows of cells, printed with a width for each column.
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

/// How a table is laid out: the columns that are not empty.
struct Layout {
    /// Index and width of those that stand beside each other.
    beside: Vec<(usize, usize)>,
    /// Those that go beneath, each behind its title.
    beneath: Vec<usize>,
}

impl Table {
    /// With these words over the columns.
    pub fn new(header: &[&str]) -> Self {
        Self { header: header.iter().map(ToString::to_string).collect(), rows: Vec::new() }
    }

    /// Appends a row.
    pub fn row(&mut self, cells: Vec<String>) {
        self.rows.push(Row::Cells(cells));
    }

    /// Appends a line that is no row: no column is as wide as it.
    pub fn line(&mut self, line: String) {
        self.rows.push(Row::Line(line));
    }

    /// Whether there is nothing under the header.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Columns that have anything under the header, with their widths.
    fn widths(&self) -> Vec<(usize, usize)> {
        let mut widths: Vec<Option<usize>> = vec![None; self.header.len()];
        for row in &self.rows {
            let Row::Cells(cells) = row else { continue };
            for (width, cell) in widths.iter_mut().zip(cells).filter(|(_, cell)| !cell.is_empty()) {
                *width = Some(width.unwrap_or(0).max(cell.chars().count()));
            }
        }
        let filled = widths.into_iter().zip(&self.header).enumerate();
        filled
            .filter_map(|(index, (width, title))| Some((index, width?.max(title.chars().count()))))
            .collect()
    }

    fn layout(&self, columns: usize) -> Layout {
        let mut beside = self.widths();
        let mut end = 0;
        // The first column is always there.
        let fits = beside.iter().skip(1).take_while(|(_, width)| {
            end += GAP + width;
            beside.first().is_none_or(|first| first.1.saturating_add(end) <= columns)
        });
        let fits = 1 + fits.count();
        if fits + 1 == beside.len() {
            // Only the last one is too wide, a text as a rule: it goes on in its own column if that is not too narrow.
            let before: usize = beside[..fits].iter().map(|(_, width)| width + GAP).sum();
            let room = columns.saturating_sub(before);
            if room >= LAST {
                beside[fits].1 = room;
                return Layout { beside, beneath: Vec::new() };
            }
        }
        let beneath = beside.iter().skip(fits).map(|(index, _)| *index).collect();
        beside.truncate(fits);
        Layout { beside, beneath }
    }

    /// The rows, two blanks between the columns. Columns without anything under the header are left out. What `columns` of a
    /// terminal do not hold goes beneath, with its title in front.
    pub fn print(&self, columns: usize, out: &mut String) {
        let Layout { beside, beneath } = self.layout(columns);
        let put = |cells: &[String], out: &mut String| {
            let cell = |index: usize| cells.get(index).map_or("", String::as_str);
            let mut line = String::new();
            let mut hang = 0;
            let last = beside.last().map_or(0, |(index, _)| *index);
            for (index, width) in &beside {
                if *index == last {
                    line.push_str(&wrapped(cell(*index), *width, *width).join(&format!("\n{:hang$}", "")));
                } else {
                    line.push_str(&format!("{:<width$}{:GAP$}", cell(*index), ""));
                    hang += width + GAP;
                }
            }
            out.push_str(line.trim_end());
            out.push('\n');
        };
        put(&self.header, out);
        for row in &self.rows {
            match row {
                Row::Line(line) => {
                    let blanks = line.len() - line.trim_start_matches(' ').len();
                    out.push_str(&folded(line, blanks + INDENT, columns));
                    out.push('\n');
                }
                Row::Cells(cells) => {
                    put(cells, out);
                    self.put_beneath(cells, &beneath, columns, out);
                }
            }
        }
    }

    /// `MOVER m0  RAN 3 s`, in as many lines as it takes.
    fn put_beneath(&self, cells: &[String], beneath: &[usize], columns: usize, out: &mut String) {
        let indent = cells.first().map_or(0, |cell| cell.len() - cell.trim_start_matches(' ').len()) + INDENT;
        let mut line = String::new();
        let mut end = |line: &mut String| {
            if !line.is_empty() {
                let whole = format!("{:indent$}{line}", "");
                out.push_str(&folded(&whole, indent + INDENT, columns));
                out.push('\n');
                line.clear();
            }
        };
        for index in beneath {
            let Some((title, cell)) = self.header.get(*index).zip(cells.get(*index)) else { continue };
            if cell.is_empty() {
                continue;
            }
            let item = format!("{title} {cell}");
            if indent + line.chars().count() + GAP + item.chars().count() > columns {
                end(&mut line);
            }
            if !line.is_empty() {
                line.push_str("  ");
            }
            line.push_str(&item);
        }
        end(&mut line);
    }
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
    fn what_does_not_fit_goes_beneath_and_nothing_is_lost() {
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
        // The text has a column of its own as long as that is not too narrow.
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
        let narrower = "FILE\n0x200000401\n    STATE running\n    MOVER m0\n    NOTE ended with an\n        error two times\n\
                        \x20 0x1\n      STATE queued\n";
        assert_eq!(printed(&table, 18), narrower);
    }

    #[test]
    fn lines_go_on_below_themselves() {
        assert_eq!(
            folded("CRITICAL  3 requests wait for nobody", 10, 40),
            "CRITICAL  3 requests wait for nobody"
        );
        assert_eq!(
            folded("CRITICAL  3 requests wait for nobody in here", 10, 36),
            "CRITICAL  3 requests wait for nobody\n          in here"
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
