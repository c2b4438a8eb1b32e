//! `ctool find`.

use std::io::{self, BufWriter, IsTerminal, Stdout, Write};

use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::policy::FindOptions;
use coordinatool_policy_core::file::{ArchiveId, FileType};
use coordinatool_policy_core::time::Timestamp;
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
    out: BufWriter<Stdout>,
}

impl<'a> Listing<'a> {
    pub(super) fn new(site: &'a Site, format: Format) -> Self {
        let out = io::stdout();
        let out = if out.is_terminal() { BufWriter::with_capacity(0, out) } else { BufWriter::new(out) };
        Self { site, format, names: Names::default(), out }
    }

    pub(super) fn add(&mut self, file: &Match<'_>) {
        let path = self.site.path_or_fid(file.path, file.fid);
        exit_on_error(match self.format {
            Format::Path => writeln!(self.out, "{path}"),
            Format::Null => self.out.write_all(path.as_bytes()).and_then(|()| self.out.write_all(b"\0")),
            Format::Long => writeln!(self.out, "{} {path}", details(file, &mut self.names)),
            Format::Json => writeln!(self.out, "{}", json(&Record::new(file, path))),
        });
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

fn details(file: &Match<'_>, names: &mut Names) -> String {
    let attributes = file.attributes;
    let letter = match attributes.file_type {
        FileType::File => 'f',
        FileType::Directory => 'd',
        FileType::Symlink => 'l',
        FileType::Special => 's',
    };
    let end = match file.deleted {
        Some(deleted) => format!("{} copy={} {}", time(deleted.time), copy_name(deleted), file.fid),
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
}

impl Record {
    fn new(file: &Match<'_>, path: FilePath) -> Self {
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
            copy: file.deleted.map(copy_name),
            due: file.due,
        }
    }
}
