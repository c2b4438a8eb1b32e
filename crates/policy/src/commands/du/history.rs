//! `ctool du --history`. It prints one day at a time, so that a year of all owners need not fit in memory.

use coordinatool_cli_common::console::print;
use coordinatool_cli_common::du::{DuReportOptions, Grouping};
use coordinatool_cli_common::table::columns;
use coordinatool_policy_api::survey::history::{DailySum, DailyUsage};
use coordinatool_policy_api::survey::profiles::OwnerKind;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::config::Accounts;
use coordinatool_policy_core::survey::history::load_day;
use serde::Serialize;

use super::render::{ALLOCATED, FILES, SIZE, key_column};
use super::sheet::{Cell, Sheet};
use super::summation::Key;
use crate::commands::output::{self, Names};
use crate::commands::site::Site;
use crate::commands::{Exit, Result};
use crate::setup::SystemAccounts;

/// Selects the rows that are printed for each day.
#[derive(Clone, Copy)]
enum Selection {
    Total,
    All(OwnerKind),
    One(OwnerKind, u32),
}

#[derive(Serialize)]
struct JsonDay<'a> {
    date: &'a str,
    surveyed: Timestamp,
    rows: &'a [Row],
}

#[derive(Serialize)]
struct Row {
    name: String,
    id: Option<u32>,
    #[serde(flatten)]
    sum: DailySum,
}

/// Prints the days of the last year, oldest first. A day without a complete survey is missing.
pub(super) fn print_days(site: &Site, options: &DuReportOptions, json: bool) -> Result<Exit> {
    let selection = Selection::new(options)?;
    let name_column =
        if let Selection::Total = selection { ("NAME", "name") } else { key_column(options.by) };
    let mut sheet = Sheet::new(&[("DATE", "date"), SIZE, FILES, ALLOCATED, name_column], options.csv);

    let mut names = Names::default();
    let mut has_rows = false;
    for day in DailyUsage::kept_days(site.now) {
        let Some(usage) = load_day(&site.index, selection.kind(), day)? else { continue };
        let date = date(usage.time);
        let rows = selection.rows(&usage, &mut names);
        if rows.is_empty() {
            continue;
        }
        has_rows = true;

        if json {
            output::print_json(&JsonDay { date: &date, surveyed: usage.time, rows: &rows });
            continue;
        }
        for row in rows {
            sheet.add_row(cells(&date, row));
        }
        // The table of all owners is printed and aligned day by day. The other tables are short enough to
        // stay in memory until the end.
        if let Selection::All(_) = selection {
            print(&sheet.take_text(columns()));
        }
    }

    if !has_rows {
        return Err(Exit::NoMatch.because(match &options.only {
            Some(name) => format!("the history of the last year has no files of {name}"),
            None => {
                "the history is empty; the engine starts to record the history when the index is complete"
                    .to_owned()
            }
        }));
    }
    if !json {
        print(&sheet.take_text(columns()));
    }
    Ok(Exit::Success)
}

fn cells(date: &str, row: Row) -> [Cell; 5] {
    [
        Cell::Text(date.to_owned()),
        Cell::Bytes(row.sum.bytes),
        Cell::Count(row.sum.files),
        Cell::optional_bytes(row.sum.allocated_bytes),
        Cell::Text(row.name),
    ]
}

/// Returns the date in UTC, such as `2027-01-15`.
pub(super) fn date(at: Timestamp) -> String {
    match jiff::Timestamp::from_second(at.0) {
        Ok(at) => at.strftime("%Y-%m-%d").to_string(),
        Err(_) => format!("@{}", at.0),
    }
}

impl Selection {
    fn new(options: &DuReportOptions) -> Result<Self> {
        let kind = match options.by {
            Grouping::User => OwnerKind::User,
            Grouping::Group => OwnerKind::Group,
            Grouping::Project => OwnerKind::Project,
            // `--by directory` is the default, so it means that no grouping was requested.
            Grouping::Directory if options.only.is_none() => return Ok(Self::Total),
            _ => return Err(Exit::Usage.because("the history is kept only --by user, group or project")),
        };
        let Some(name) = &options.only else { return Ok(Self::All(kind)) };

        let id = name.parse().ok().or_else(|| match kind {
            OwnerKind::User => SystemAccounts.uid(name),
            OwnerKind::Group => SystemAccounts.gid(name),
            OwnerKind::Project => None,
        });
        let unknown = || {
            Exit::Usage
                .because(format!("--only: {name:?} is not a known {}; give the numeric id", kind.name()))
        };
        Ok(Self::One(kind, id.ok_or_else(unknown)?))
    }

    fn kind(self) -> OwnerKind {
        match self {
            // Users, groups and projects add up to the same total. Use the sums by project, because sites
            // have fewer projects than users.
            Self::Total => OwnerKind::Project,
            Self::All(kind) | Self::One(kind, _) => kind,
        }
    }

    fn rows(self, usage: &DailyUsage, names: &mut Names) -> Vec<Row> {
        if let Self::Total = self {
            return vec![Row { name: "total".to_owned(), id: None, sum: usage.total() }];
        }

        let mut rows = Vec::new();
        for owner in &usage.owners {
            if matches!(self, Self::One(_, id) if id != owner.id) {
                continue;
            }
            let key = match self.kind() {
                OwnerKind::User => Key::User(owner.id),
                OwnerKind::Group => Key::Group(owner.id),
                OwnerKind::Project => Key::Project(owner.id),
            };
            rows.push(Row { name: key.name(names), id: Some(owner.id), sum: owner.sum });
        }
        if matches!(self, Self::All(_)) && usage.others.files > 0 {
            rows.push(Row { name: Key::Other.name(names), id: None, sum: usage.others });
        }
        rows
    }
}
