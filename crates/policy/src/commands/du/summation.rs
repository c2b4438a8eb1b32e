//! Sums up the files that a caller has selected. It reads neither the index nor Lustre.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use coordinatool_cli_common::du::{DuReportOptions, Grouping};
use coordinatool_cli_common::text::shown;
use coordinatool_policy_api::survey::profiles::OwnerTotals;
use coordinatool_policy_api::survey::totals::{
    AGE_DAYS, LargeFile, SIZE_BYTES, Totals, age_class_name, size_class_name,
};
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::file::FileType;
use coordinatool_policy_core::paths;
use coordinatool_policy_core::survey::report as survey;
use coordinatool_policy_core::survey::totals;
use coordinatool_policy_core::survey::totals::{LargestFiles, age_class, size_class};

use super::render::{Content, Report};
use crate::commands::output::Names;
use crate::commands::search::Match;
use crate::commands::site::below;

/// Bounds the memory. Further keys are counted as [`Key::Other`].
pub(super) const MAX_ROWS: usize = 100_000;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Subdirectory(Vec<u8>),
    /// The files directly in the given directory.
    Top,
    User(u32),
    Group(u32),
    Project(u32),
    State(&'static str),
    /// A position in [`AGE_DAYS`].
    Age(usize),
    /// A position in [`SIZE_BYTES`].
    Size(usize),
    Unknown,
    Other,
}

pub(in crate::commands) struct Summation<'a> {
    options: &'a DuReportOptions,
    start_directory: &'a [u8],
    mount: &'a Path,
    now: Timestamp,
    surveyed: Option<Timestamp>,
    total: Totals,
    sums: BTreeMap<Key, Totals>,
    largest: LargestFiles,
}

impl<'a> Summation<'a> {
    pub(in crate::commands) fn new(
        options: &'a DuReportOptions,
        start_directory: &'a [u8],
        mount: &'a Path,
        now: Timestamp,
    ) -> Self {
        // A report by age or size also shows its empty classes.
        let classes: Vec<_> = match options.by {
            Grouping::Age => (0..AGE_DAYS.len()).map(Key::Age).collect(),
            Grouping::Size => (0..SIZE_BYTES.len()).map(Key::Size).collect(),
            _ => Vec::new(),
        };
        Self {
            options,
            start_directory,
            mount,
            now,
            surveyed: None,
            total: Totals::default(),
            sums: classes.into_iter().map(|class| (class, Totals::default())).collect(),
            largest: LargestFiles::new(options.largest.unwrap_or(0).into()),
        }
    }

    /// Ignores all but regular files.
    pub(in crate::commands) fn add(&mut self, file: &Match<'_>) {
        let attributes = file.attributes;
        if attributes.file_type != FileType::File {
            return;
        }

        let totals = if file.deleted.is_some() {
            totals::of_deleted_file(attributes)
        } else {
            totals::of_file(attributes)
        };
        if self.options.largest.is_none() {
            self.add_to_row(self.key_of(file), &totals);
        } else if self.largest.has_room_for(file.fid, attributes.size) {
            let large = totals::large_file(file.fid, attributes, file.path);
            self.largest.add(LargeFile { allocated_bytes: totals.allocated_bytes(), ..large });
        }
    }

    /// Adds the sums of a survey, as an alternative to adding the files one by one. Unless the grouping is by
    /// directory, these sums cover the whole file system.
    pub(super) fn add_survey(&mut self, survey: survey::Report) {
        let survey::Report { profiles, largest, directories } = survey;
        self.surveyed = Some(profiles.time);
        if self.options.largest.is_some() {
            largest.into_iter().for_each(|file| self.largest.add(file));
            return;
        }

        let rows: Vec<_> = match self.options.by {
            Grouping::Directory => {
                let top = self.start_directory;
                let inside = directories.totals.iter().filter(|(path, _)| paths::is_at_or_below(path, top));
                let mut rows: Vec<_> =
                    inside.map(|(path, totals)| (key_of_directory(path, top), *totals)).collect();
                if top.is_empty() {
                    rows.push((Key::Unknown, directories.unknown));
                }
                rows
            }
            Grouping::User => owner_rows(&profiles.by_user, Key::User),
            Grouping::Group => owner_rows(&profiles.by_group, Key::Group),
            Grouping::Project => owner_rows(&profiles.by_project, Key::Project),
            Grouping::State => profiles
                .by_state
                .into_iter()
                .map(|(state, totals)| (Key::State(state.name()), totals))
                .collect(),
            Grouping::Age => (0..).map(Key::Age).zip(profiles.by_age).collect(),
            Grouping::Size => (0..).map(Key::Size).zip(profiles.by_size).collect(),
        };
        for (key, totals) in rows {
            if totals.all.files > 0 {
                self.add_to_row(key, &totals);
            }
        }
    }

    fn add_to_row(&mut self, key: Key, totals: &Totals) {
        let has_row = self.sums.len() < MAX_ROWS || self.sums.contains_key(&key);
        self.sums.entry(if has_row { key } else { Key::Other }).or_default().add(totals);
        self.total.add(totals);
    }

    fn key_of(&self, file: &Match<'_>) -> Key {
        let attributes = file.attributes;
        match self.options.by {
            Grouping::Directory => match file.path {
                // The given path is the file itself.
                Some(path) if path == self.start_directory => Key::Top,
                Some(path) => key_of_directory(paths::split(path).0, self.start_directory),
                None => Key::Unknown,
            },
            Grouping::User => Key::User(attributes.uid),
            Grouping::Group => Key::Group(attributes.gid),
            Grouping::Project => attributes.project.map_or(Key::Unknown, Key::Project),
            Grouping::State => Key::State(attributes.hsm.state().name()),
            Grouping::Age => Key::Age(age_class(attributes, self.now)),
            Grouping::Size => Key::Size(size_class(attributes)),
        }
    }

    pub(in crate::commands) fn finish(self, is_complete: bool) -> Report<'a> {
        let content = if self.options.largest.is_some() {
            Content::Largest(self.largest.into_largest_first())
        } else {
            let mut rows: Vec<_> = self.sums.into_iter().collect();
            // The classes of a report by age or size keep their natural order.
            if !matches!(self.options.by, Grouping::Age | Grouping::Size) {
                rows.sort_by_key(|(_, totals)| Reverse(totals.all.bytes));
            }
            Content::Sums { rows, total: self.total }
        };
        let Self { options, mount, now, surveyed, .. } = self;
        Report { options, mount, now, surveyed, is_complete, content }
    }
}

/// Returns the row for the files in `directory`, which is at or below `top`.
fn key_of_directory(directory: &[u8], top: &[u8]) -> Key {
    match below(directory, top).split(|byte| *byte == b'/').next() {
        None | Some([]) => Key::Top,
        Some(name) => Key::Subdirectory([name, b"/"].concat()),
    }
}

fn owner_rows(all: &OwnerTotals, key: fn(u32) -> Key) -> Vec<(Key, Totals)> {
    let owners = all.owners.iter().map(|owner| (key(owner.id), owner.totals));
    owners.chain([(Key::Unknown, all.unknown), (Key::Other, all.others)]).collect()
}

impl Key {
    pub(super) fn name(&self, names: &mut Names) -> String {
        match self {
            Self::Subdirectory(name) => shown(Path::new(OsStr::from_bytes(name))),
            Self::Top => ".".to_owned(),
            Self::User(uid) => names.user(*uid),
            Self::Group(gid) => names.group(*gid),
            Self::Project(id) => id.to_string(),
            Self::State(name) => (*name).to_owned(),
            Self::Age(class) => age_class_name(*class),
            Self::Size(class) => size_class_name(*class),
            Self::Unknown => "(unknown)".to_owned(),
            Self::Other => "(other)".to_owned(),
        }
    }
}
