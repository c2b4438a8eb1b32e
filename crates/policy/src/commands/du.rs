//! `ctool du`.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use coordinatool_cli_common::policy::{DuOptions, Grouping};
use coordinatool_cli_common::table::Table;
use coordinatool_cli_common::text::{shown, size};
use coordinatool_policy_core::file::{Amount, FileType};
use lustreapi_sys::abi::HS_RELEASED;
use serde::Serialize;
use serde_json::json;

use super::output::{Names, print_json, print_table, state_name, warn};
use super::search::{Match, Query};
use super::site::{Site, below};
use super::{Exit, Result};

/// Bounds the memory. Further keys are counted as [`Key::Other`].
const MAX_ROWS: usize = 100_000;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Subdirectory(Vec<u8>),
    /// The files directly in the given directory.
    Top,
    User(u32),
    Group(u32),
    Project(u32),
    State(&'static str),
    Unknown,
    Other,
}

#[derive(Debug, Default, Serialize)]
struct Usage {
    #[serde(flatten)]
    all: Amount,
    in_lustre: Amount,
    without_copy: Amount,
}

#[derive(Serialize)]
struct Row {
    name: String,
    #[serde(flatten)]
    usage: Usage,
}

pub(super) fn run(options: &DuOptions) -> Result<Exit> {
    run_on(&Site::open_ignoring_rules(options.search.common.policy.as_deref())?, options)
}

/// Sums up the matching regular files by the key of `--by`. Directories and other types are not counted. If
/// the search is incomplete, the sums are still printed, but the exit code is a failure.
pub(super) fn run_on(site: &Site, options: &DuOptions) -> Result<Exit> {
    let query = Query::new(site, &options.search)?;

    let mut total = Usage::default();
    let mut sums = BTreeMap::<Key, Usage>::new();
    let is_complete = query.for_each_match(site, &mut |file| {
        if file.attributes.file_type == FileType::File {
            let key = Key::of(&file, options.by, &query.start_directory);
            // The number of rows is limited, to bound the memory.
            let has_row = sums.len() < MAX_ROWS || sums.contains_key(&key);
            sums.entry(if has_row { key } else { Key::Other }).or_default().add(&file);
            total.add(&file);
        }
    })?;
    if sums.contains_key(&Key::Other) {
        warn(&format!(
            "the table is limited to {MAX_ROWS} rows; the remaining files are in the row `(other)`"
        ));
    }

    let mut rows = largest_first(sums);
    if options.search.common.json {
        print_json(&json!({ "rows": rows, "total": total, "complete": is_complete }));
    } else {
        rows.push(Row { name: "total".to_owned(), usage: total });
        print_rows(rows, options.by);
    }
    Ok(Exit::success_if(is_complete))
}

fn largest_first(sums: BTreeMap<Key, Usage>) -> Vec<Row> {
    let mut names = Names::default();
    let mut rows: Vec<_> =
        sums.into_iter().map(|(key, usage)| Row { name: key.name(&mut names), usage }).collect();
    rows.sort_by_key(|row| Reverse(row.usage.all.bytes));
    rows
}

fn print_rows(rows: Vec<Row>, by: Grouping) {
    let title = match by {
        Grouping::Directory => "DIRECTORY",
        Grouping::User => "USER",
        Grouping::Group => "GROUP",
        Grouping::Project => "PROJECT",
        Grouping::State => "STATE",
    };
    let mut table = Table::new(&["SIZE", "IN LUSTRE", "WITHOUT COPY", "FILES", title]);
    for Row { name, usage: Usage { all, in_lustre, without_copy } } in rows {
        table.row(vec![
            size(all.bytes),
            size(in_lustre.bytes),
            size(without_copy.bytes),
            all.files.to_string(),
            name,
        ]);
    }
    print_table(&table);
}

impl Key {
    fn of(file: &Match<'_>, by: Grouping, top: &[u8]) -> Self {
        match by {
            Grouping::Directory => file.path.map_or(Self::Unknown, |path| {
                let rest = below(path, top);
                let slash = rest.iter().position(|byte| *byte == b'/');
                slash.map_or(Self::Top, |slash| Self::Subdirectory(rest[..=slash].to_vec()))
            }),
            Grouping::User => Self::User(file.attributes.uid),
            Grouping::Group => Self::Group(file.attributes.gid),
            Grouping::Project => file.attributes.project.map_or(Self::Unknown, Self::Project),
            Grouping::State => state_name(file.attributes).map_or(Self::Unknown, Self::State),
        }
    }

    fn name(self, names: &mut Names) -> String {
        match self {
            Self::Subdirectory(name) => shown(Path::new(OsStr::from_bytes(&name))),
            Self::Top => ".".to_owned(),
            Self::User(uid) => names.user(uid),
            Self::Group(gid) => names.group(gid),
            Self::Project(id) => id.to_string(),
            Self::State(name) => name.to_owned(),
            Self::Unknown => "(unknown)".to_owned(),
            Self::Other => "(other)".to_owned(),
        }
    }
}

impl Usage {
    fn add(&mut self, file: &Match<'_>) {
        let attributes = file.attributes;
        self.all.add_file(attributes.size);
        if file.deleted.is_none() && !attributes.hsm.has(HS_RELEASED) {
            self.in_lustre.add_file(attributes.size);
        }
        if attributes.lacks_copy() {
            self.without_copy.add_file(attributes.size);
        }
    }
}
