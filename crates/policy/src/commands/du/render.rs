//! Renders sums and lists of the largest files as a table, CSV or JSON.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use coordinatool_cli_common::du::{DuReportOptions, Grouping};
use coordinatool_cli_common::text::{count, span};
use coordinatool_policy_api::file::Amount;
use coordinatool_policy_api::survey::totals::{AGE_DAYS, LargeFile, SIZE_BYTES, Totals};
use coordinatool_policy_api::time::Timestamp;
use serde::Serialize;
use serde_json::json;

use super::history::date;
use super::sheet::{Cell, Column, Sheet};
use super::summation::{Key, MAX_ROWS};
use crate::commands::output::{self, FilePath, Names, time};

pub(super) const SIZE: Column = ("SIZE", "bytes");
pub(super) const FILES: Column = ("FILES", "files");
pub(super) const ALLOCATED: Column = ("ALLOCATED", "allocated_bytes");

pub(in crate::commands) struct Report<'a> {
    pub(super) options: &'a DuReportOptions,
    pub(super) mount: &'a Path,
    pub(super) now: Timestamp,
    /// The start of the survey from which the numbers come. `None` if they do not come from a survey.
    pub(super) surveyed: Option<Timestamp>,
    pub(super) is_complete: bool,
    pub(super) content: Content,
}

pub(super) enum Content {
    Sums { rows: Vec<(Key, Totals)>, total: Totals },
    Largest(Vec<LargeFile>),
}

#[derive(Serialize)]
struct JsonTotals {
    #[serde(flatten)]
    all: Amount,
    in_lustre: Amount,
    without_copy: Amount,
    allocated_bytes: Option<u64>,
    files_without_blocks: u64,
}

#[derive(Serialize)]
struct JsonRow {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_days: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    min_bytes: Option<u64>,
    #[serde(flatten)]
    totals: JsonTotals,
}

#[derive(Serialize)]
struct JsonFile {
    #[serde(flatten)]
    path: Option<FilePath>,
    fid: String,
    size: u64,
    allocated_bytes: Option<u64>,
    uid: u32,
    last_access: Timestamp,
}

impl Report<'_> {
    /// Returns when the counting began.
    pub(super) fn time(&self) -> Timestamp {
        self.surveyed.unwrap_or(self.now)
    }

    /// Returns the messages for standard error.
    pub(in crate::commands) fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(surveyed) = self.surveyed {
            warnings.push(format!(
                "the engine counted these numbers {} ago; use --fresh to read the whole index",
                span(self.now.since(surveyed))
            ));
        }

        let Content::Sums { rows, total } = &self.content else { return warnings };
        if self.shown(rows).iter().any(|(key, _)| *key == Key::Other) {
            warnings.push(format!(
                "the table is limited to {MAX_ROWS} rows; the remaining files are in the row `(other)`"
            ));
        }
        if total.files_without_blocks > 0 {
            warnings.push(format!(
                "the index lacks the disk usage of {} until the next scan; see `ctool policy scan`",
                count(total.files_without_blocks, "file")
            ));
        }
        warnings
    }

    /// `width` is the width of the terminal.
    pub(in crate::commands) fn render(&self, json: bool, width: usize) -> String {
        if json {
            return output::json(&self.to_json()) + "\n";
        }
        let mut sheet = match &self.content {
            Content::Sums { rows, total } => self.sheet_of_sums(rows, total),
            Content::Largest(files) => self.sheet_of_files(files),
        };
        sheet.take_text(width)
    }

    fn shown<'r>(&self, rows: &'r [(Key, Totals)]) -> &'r [(Key, Totals)] {
        if self.options.summarize { &[] } else { rows }
    }

    fn sheet_of_sums(&self, rows: &[(Key, Totals)], total: &Totals) -> Sheet {
        let in_lustre = ("IN LUSTRE", "in_lustre_bytes");
        let without_copy = ("WITHOUT COPY", "without_copy_bytes");
        let columns = [SIZE, in_lustre, without_copy, FILES, ALLOCATED, key_column(self.options.by)];
        let mut sheet = Sheet::new(&columns, self.options.csv);

        let mut names = Names::default();
        for (key, totals) in self.shown(rows) {
            sheet.add_row(cells(key.name(&mut names), totals));
        }
        // CSV has no row with the total, because a spreadsheet that sums the column would count everything
        // twice.
        if !self.options.csv {
            sheet.add_row(cells("total".to_owned(), total));
        }
        sheet
    }

    fn sheet_of_files(&self, files: &[LargeFile]) -> Sheet {
        let columns = [SIZE, ALLOCATED, ("USER", "user"), ("LAST ACCESS", "last_access"), ("PATH", "path")];
        let mut sheet = Sheet::new(&columns, self.options.csv);

        let mut names = Names::default();
        for file in files {
            let last_access = if self.options.csv { date(file.last_access) } else { time(file.last_access) };
            sheet.add_row([
                Cell::Bytes(file.size),
                Cell::optional_bytes(file.allocated_bytes),
                Cell::Text(names.user(file.uid)),
                Cell::Text(last_access),
                Cell::Text(self.path_of(file).map_or_else(|| file.fid.to_string(), |path| path.to_string())),
            ]);
        }
        sheet
    }

    fn to_json(&self) -> serde_json::Value {
        let mut document = match &self.content {
            Content::Sums { rows, total } => {
                let mut names = Names::default();
                let rows: Vec<_> = self
                    .shown(rows)
                    .iter()
                    .map(|(key, totals)| JsonRow::new(key, totals, &mut names))
                    .collect();
                json!({ "rows": rows, "total": JsonTotals::new(total) })
            }
            Content::Largest(files) => {
                json!({ "files": files.iter().map(|file| self.json_file(file)).collect::<Vec<_>>() })
            }
        };
        document["complete"] = self.is_complete.into();
        document["time"] = json!(self.time());
        document["surveyed"] = json!(self.surveyed);
        document
    }

    fn json_file(&self, file: &LargeFile) -> JsonFile {
        let LargeFile { size, fid, allocated_bytes, uid, last_access, .. } = *file;
        JsonFile { path: self.path_of(file), fid: fid.to_string(), size, allocated_bytes, uid, last_access }
    }

    fn path_of(&self, file: &LargeFile) -> Option<FilePath> {
        Some(FilePath(self.mount.join(OsStr::from_bytes(file.path.as_ref()?))))
    }
}

pub(super) fn key_column(by: Grouping) -> Column {
    match by {
        Grouping::Directory => ("DIRECTORY", "directory"),
        Grouping::User => ("USER", "user"),
        Grouping::Group => ("GROUP", "group"),
        Grouping::Project => ("PROJECT", "project"),
        Grouping::State => ("STATE", "state"),
        Grouping::Age => ("LAST ACCESS", "last_access"),
        Grouping::Size => ("FILE SIZE", "file_size"),
    }
}

fn cells(name: String, totals: &Totals) -> [Cell; 6] {
    [
        Cell::Bytes(totals.all.bytes),
        Cell::Bytes(totals.in_lustre.bytes),
        Cell::Bytes(totals.without_copy.bytes),
        Cell::Count(totals.all.files),
        totals.allocated_bytes().map_or(Cell::AtLeastBytes(totals.known_allocated_bytes), Cell::Bytes),
        Cell::Text(name),
    ]
}

impl JsonTotals {
    fn new(totals: &Totals) -> Self {
        let Totals { all, in_lustre, without_copy, files_without_blocks, .. } = *totals;
        Self { all, in_lustre, without_copy, allocated_bytes: totals.allocated_bytes(), files_without_blocks }
    }
}

impl JsonRow {
    fn new(key: &Key, totals: &Totals, names: &mut Names) -> Self {
        let (min_days, min_bytes) = match *key {
            Key::Age(class) => (AGE_DAYS.get(class).copied(), None),
            Key::Size(class) => (None, SIZE_BYTES.get(class).copied()),
            _ => (None, None),
        };
        Self { name: key.name(names), min_days, min_bytes, totals: JsonTotals::new(totals) }
    }
}
