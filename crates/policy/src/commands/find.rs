//! `ctool find`.

use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::policy::FindOptions;
use coordinatool_policy_api::time::Timestamp;
use coordinatool_policy_core::deleted::Deleted;
use coordinatool_policy_core::file::{ArchiveId, FileType};
use coordinatool_policy_core::ports::Quarantine;
use coordinatool_policy_core::purge::undelete::{end_of_quarantine, is_in_quarantine};
use serde::Serialize;

use super::output::{FilePath, Names, copy_name, json, state_name, time};
use super::search::{Match, Query};
use super::site::Site;
use super::{Exit, Result};

pub(super) fn run(options: &FindOptions) -> Result<Exit> {
    run_on(&Site::open_ignoring_rules(options.search.common.policy.as_deref())?, options)
}

pub(super) fn run_on(site: &Site, options: &FindOptions) -> Result<Exit> {
    let format = if options.search.common.json {
        Format::Json
    } else if options.long {
        Format::Long
    } else if options.null && !io::stdout().is_terminal() {
        Format::Null
    } else {
        Format::Path
    };
    let mut listing = Listing::new(site, format);
    let is_complete =
        Query::new(site, &options.search)?.for_each_match(site, &mut |file| listing.add(&file))?;
    listing.finish();
    Ok(Exit::success_if(is_complete))
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Format {
    Path,
    Null,
    Long,
    Json,
}

/// Prints one line per file.
pub(super) struct Listing<'a> {
    site: &'a Site,
    format: Format,
    names: Names,
    /// Whether the quarantine may have files. `None` until a deleted file is shown.
    has_quarantine: Option<bool>,
    out: BufWriter<Stdout>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(site: &'a Site, format: Format) -> Self {
        let out = io::stdout();
        let out = if out.is_terminal() { BufWriter::with_capacity(0, out) } else { BufWriter::new(out) };
        Self { site, format, names: Names::default(), has_quarantine: None, out }
    }

    pub(super) fn add(&mut self, file: &Match<'_>) {
        let path = self.site.path_or_fid(file.path, file.fid);
        let copy = match self.format {
            Format::Long | Format::Json => file.deleted.map(|deleted| self.copy_of(deleted)),
            Format::Path | Format::Null => None,
        };
        let until = match copy {
            Some(_) if self.has_quarantine == Some(true) => {
                file.deleted.and_then(|file| self.end_of_quarantine(file))
            }
            _ => None,
        };
        exit_on_error(match self.format {
            Format::Path => writeln!(self.out, "{path}"),
            Format::Null => self.out.write_all(path.as_bytes()).and_then(|()| self.out.write_all(b"\0")),
            Format::Long => writeln!(self.out, "{} {path}", details(file, copy, until, &mut self.names)),
            Format::Json => writeln!(
                self.out,
                "{}",
                json(&Record { quarantined_until: until, ..Record::new(file, path, copy) })
            ),
        });
    }

    /// Describes where the data of a deleted file is kept. This costs a request to the MDT, unless the
    /// quarantine is empty.
    fn copy_of(&mut self, file: &Deleted) -> &'static str {
        let lustre = &self.site.lustre;
        if !*self.has_quarantine.get_or_insert_with(|| !lustre.batches().is_ok_and(|all| all.is_empty())) {
            return copy_name(file, false);
        }
        is_in_quarantine(file, lustre).map_or("unknown", |is_quarantined| copy_name(file, is_quarantined))
    }

    /// After an error, [`Self::copy_of`] shows that the state is unknown.
    fn end_of_quarantine(&self, file: &Deleted) -> Option<Timestamp> {
        end_of_quarantine(file, &self.site.lustre, &self.site.index, self.site.now).ok()?
    }

    pub(super) fn finish(mut self) {
        exit_on_error(self.out.flush());
    }
}

/// Ends a long search at once if, for example, `head` has closed the pipe.
fn exit_on_error(written: io::Result<()>) {
    let Err(error) = written else { return };
    if error.kind() != io::ErrorKind::BrokenPipe {
        print_error(&format!("cannot write the list: {error}"));
    }
    std::process::exit(Exit::Failure as i32);
}

fn details(file: &Match<'_>, copy: Option<&str>, until: Option<Timestamp>, names: &mut Names) -> String {
    let attributes = file.attributes;
    let letter = match attributes.file_type {
        FileType::File => 'f',
        FileType::Directory => 'd',
        FileType::Symlink => 'l',
        FileType::Special => 's',
    };
    let end = match file.deleted.zip(copy) {
        Some((deleted, copy)) => {
            let until = until.map(|until| format!(" until {}", time(until))).unwrap_or_default();
            format!("{} copy={copy}{until} {}", time(deleted.time), file.fid)
        }
        None => time(file.due.unwrap_or(attributes.mtime)),
    };
    format!(
        "{letter} {:04o} {:<8} {:<8} {:>13} {:<8} {end}",
        attributes.permissions,
        names.user(attributes.uid),
        names.group(attributes.gid),
        attributes.size,
        state_name(attributes).unwrap_or("-"),
    )
}

#[derive(Serialize)]
struct Record {
    #[serde(flatten)]
    path: Option<FilePath>,
    fid: String,
    r#type: &'static str,
    mode: String,
    uid: u32,
    gid: u32,
    project: Option<u32>,
    links: u32,
    size: u64,
    atime: Timestamp,
    mtime: Timestamp,
    ctime: Timestamp,
    state: Option<&'static str>,
    archive_id: ArchiveId,
    #[serde(skip_serializing_if = "Option::is_none")]
    deleted: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    copy: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    due: Option<Timestamp>,
    #[serde(skip_serializing_if = "Option::is_none")]
    quarantined_until: Option<Timestamp>,
}

impl Record {
    fn new(file: &Match<'_>, path: FilePath, copy: Option<&'static str>) -> Self {
        let attributes = file.attributes;
        Self {
            path: file.path.and(Some(path)),
            fid: file.fid.to_string(),
            r#type: attributes.file_type.name(),
            mode: format!("{:04o}", attributes.permissions),
            uid: attributes.uid,
            gid: attributes.gid,
            project: attributes.project,
            links: attributes.links,
            size: attributes.size,
            atime: attributes.atime,
            mtime: attributes.mtime,
            ctime: attributes.ctime,
            state: state_name(attributes),
            archive_id: attributes.hsm.archive,
            deleted: file.deleted.map(|deleted| deleted.time),
            copy,
            due: file.due,
            quarantined_until: None,
        }
    }
}
