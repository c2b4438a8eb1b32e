//! Searches the record files, in which the daemon logs completed requests for months, for `ctool request
//! history`. [`coordinatool_hsm_core::ops::record`] defines the format.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::{duration, now};
use coordinatool_hsm_core::ops::record::{LOST, RecordFile, select};
use coordinatool_hsm_core::ops::{Ended, FidText};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use memchr::memmem::Finder;

use super::options::{HistoryOptions, Place};
use super::selection::{file, user};
use super::{Outcome, Run, Stop};
use crate::hsm::{render, which_daemon};

/// The default number of completed requests to show.
pub const USUAL: usize = 50;
/// Size limit of a line. The daemon writes much shorter lines.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// Parses a point in time (`2026-10-01`, `2026-10-01 12:30`) or an age (`3d`, `12h`) to nanoseconds since the
/// epoch.
///
/// # Errors
/// The message shows the accepted forms.
pub fn moment(text: &str) -> Result<i64, String> {
    if let Ok(ago) = duration(text) {
        return Ok(now().saturating_sub(i64::try_from(ago.as_nanos()).unwrap_or(i64::MAX)));
    }
    let local = text.parse::<DateTime>().or_else(|_| text.parse::<Date>().map(DateTime::from));
    let local = local.and_then(|at| TimeZone::system().to_timestamp(at));
    // A time with a UTC offset does not depend on the local time zone.
    let at = text.parse::<Timestamp>().or(local);
    let at = at.map_err(|_| {
        format!(
            "{text:?} is not a time; use a form such as 2026-10-01, \"2026-10-01 12:30\", or 3d for \
             three days ago"
        )
    })?;
    i64::try_from(at.as_nanosecond()).map_err(|error| error.to_string())
}

/// The criteria that a recorded request must match.
struct Filter<'a> {
    options: &'a HistoryOptions,
    fid: Option<(FidText, Finder<'static>)>,
    user: Option<u32>,
}

impl Filter<'_> {
    fn matches(&self, ended: &Ended) -> bool {
        let of = self.options;
        let same = |wanted: &Option<String>, is: &str| {
            wanted.as_deref().is_none_or(|one| one.eq_ignore_ascii_case(is))
        };
        of.since.is_none_or(|since| ended.ended >= since)
            && of.until.is_none_or(|until| ended.ended < until)
            && self.fid.as_ref().is_none_or(|(fid, _)| ended.fid == *fid)
            && self.user.is_none_or(|user| ended.user == Some(user))
            && of.archive.is_none_or(|id| ended.archive_id == id)
            && same(&of.action, &ended.action)
            && of.mover.as_ref().is_none_or(|mover| ended.mover.as_ref() == Some(mover))
            && of.status.is_none_or(|status| ended.outcome == "done" && ended.status == status)
            && (!of.failed || ended.outcome != "done" || ended.status != 0)
    }
}

/// The results of a search.
#[derive(Default)]
struct Found {
    /// The newest matches. Empty if the matches are streamed instead.
    last: VecDeque<Ended>,
    count: u64,
    /// The number of completed requests that the daemon failed to record.
    lost: u64,
    /// The number of lines that could not be parsed.
    broken: u64,
}

/// An open record file, with its decompression process if the file is compressed.
struct Source {
    reader: Box<dyn BufRead>,
    decompressor: Option<Child>,
}

impl Source {
    fn open(from: &RecordFile) -> io::Result<Self> {
        let program = match from.packed.as_deref() {
            None => {
                let reader = BufReader::with_capacity(1 << 16, File::open(&from.path)?);
                return Ok(Self { reader: Box::new(reader), decompressor: None });
            }
            Some("gz") => "gzip",
            Some("zst") => "zstd",
            Some("xz") => "xz",
            Some("bz2") => "bzip2",
            Some(other) => return Err(io::Error::other(format!("unsupported compression format .{other}"))),
        };
        let mut decompressor = Command::new(program)
            .args(["-dc"])
            .stdin(File::open(&from.path)?)
            .stdout(Stdio::piped())
            .spawn()
            .map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))?;
        let output = decompressor
            .stdout
            .take()
            .ok_or_else(|| io::Error::other("the decompression process has no output pipe"))?;
        Ok(Self {
            reader: Box::new(BufReader::with_capacity(1 << 16, output)),
            decompressor: Some(decompressor),
        })
    }

    /// Calls `each` with each line.
    fn lines(mut self, each: &mut dyn FnMut(&[u8])) -> io::Result<()> {
        let mut line = Vec::new();
        loop {
            line.clear();
            if (&mut self.reader).take(MAX_LINE_BYTES).read_until(b'\n', &mut line)? == 0 {
                break;
            }
            each(line.trim_ascii_end());
        }
        match self.decompressor.map(|mut decompressor| decompressor.wait()).transpose()? {
            Some(status) if !status.success() => {
                Err(io::Error::other("decompression failed before the end of the file"))
            }
            _ => Ok(()),
        }
    }
}

/// Returns the directory of the record files, from `--record-dir` or the daemon's configuration.
fn directory(place: &Place, options: &HistoryOptions) -> Result<PathBuf, Stop> {
    if let Some(directory) = &options.record_dir {
        return Ok(directory.clone());
    }
    let configured = which_daemon::settings(place, &super::super::System)?.record_dir;
    configured.map(PathBuf::from).ok_or_else(|| {
        let text = "cannot search the record files: `record_dir` is not configured; pass their directory with \
             --record-dir";
        Stop::Usage(text.to_owned())
    })
}

/// Runs `ctool request history` on the record files.
pub fn history(place: &Place, options: &HistoryOptions) -> Run {
    let directory = directory(place, options)?;
    let fid = options.file.as_deref().map(file).transpose()?;
    let filter = Filter {
        options,
        fid: fid.map(|fid| (fid, Finder::new(fid.to_string().as_bytes()).into_owned())),
        user: options.user.as_deref().map(user).transpose()?,
    };
    let all = coordinatool_system::files::entries(&directory)
        .map(|paths| select(paths, place.fs.as_deref()))
        .map_err(|error| {
            Stop::Failed(format!("cannot list the record files in {}: {error}", directory.display()))
        })?;
    let json = options.plain.json;
    // JSON output is unlimited by default.
    let limit = options.limit.unwrap_or(if json { usize::MAX } else { USUAL });
    let streamed = json && limit == usize::MAX;
    let mut found = Found::default();
    let mut failed = false;
    for (at, from) in all.iter().enumerate() {
        // A file covers the time until the next file of the same file system starts.
        let next = all[at + 1..].iter().find(|next| next.fsname == from.fsname);
        let over = |since: i64| next.is_some_and(|next| next.begun.saturating_add(SECOND) <= since);
        if options.since.is_some_and(over) || options.until.is_some_and(|until| from.begun >= until) {
            continue;
        }
        let mut each = |line: &[u8]| take(line, &filter, streamed, limit, &mut found);
        if let Err(error) = Source::open(from).and_then(|source| source.lines(&mut each)) {
            print_error(&format!("cannot read {}: {error}", from.path.display()));
            failed = true;
        }
    }
    show(&found, &directory, &all, json);
    Ok(match (failed, found.count) {
        (true, _) => Outcome::Failed,
        (_, 0) => Outcome::Nothing,
        _ => Outcome::Done,
    })
}

/// One second in nanoseconds. File names have the start time rounded down to whole seconds.
const SECOND: i64 = 1_000_000_000;

fn take(line: &[u8], filter: &Filter<'_>, streamed: bool, limit: usize, found: &mut Found) {
    if let Some(rest) = line.strip_prefix(LOST.as_bytes()) {
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit());
        let lost =
            digits.fold(0u64, |sum, digit| sum.saturating_mul(10).saturating_add(u64::from(digit - b'0')));
        found.lost = found.lost.saturating_add(lost);
        return;
    }
    if line.is_empty() || filter.fid.as_ref().is_some_and(|(_, finder)| finder.find(line).is_none()) {
        return;
    }
    let Ok(ended) = serde_json::from_slice::<Ended>(line) else {
        found.broken += 1;
        return;
    };
    if !filter.matches(&ended) {
        return;
    }
    found.count += 1;
    if streamed {
        print(&format!("{}\n", String::from_utf8_lossy(line)));
        return;
    }
    if found.last.len() >= limit {
        found.last.pop_front();
    }
    found.last.push_back(ended);
}

fn show(found: &Found, directory: &Path, all: &[RecordFile], json: bool) {
    if found.lost > 0 {
        print_error(&format!(
            "{} completed requests are missing from the record, because the daemon could not write them",
            found.lost
        ));
    }
    if found.broken > 0 {
        print_error(&format!(
            "skipped {} unreadable lines; they were truncated by a crash or not written by the daemon",
            found.broken
        ));
    }
    if json {
        for ended in &found.last {
            if let Ok(line) = serde_json::to_string(ended) {
                print(&(line + "\n"));
            }
        }
        return;
    }
    if found.last.is_empty() {
        print("no matching completed requests in the record\n");
    } else {
        // Newest first, like the in-memory history.
        let last: Vec<Ended> = found.last.iter().rev().cloned().collect();
        print(&render::history(&last, columns()));
    }
    let since = all.first().map_or_else(String::new, |first| {
        format!(", since {}", coordinatool_cli_common::text::moment(first.begun))
    });
    print(&format!("({} of {} recorded in {}{since})\n", found.last.len(), found.count, directory.display()));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed() {
        let hour = 3600 * SECOND;
        assert!((moment("2h").unwrap() - (now() - 2 * hour)).abs() < hour);
        assert_eq!(moment("2026-12-23T00:21:00Z"), Ok(1_797_985_260 * SECOND));
        assert_eq!(moment("2026-12-23T01:21:00+01:00"), Ok(1_797_985_260 * SECOND));
        let day = moment("2026-12-23").unwrap();
        assert_eq!(moment("2026-12-23 12:30"), Ok(day + 12 * hour + hour / 2));
        for text in ["", "yesterday", "2026-13-01", "23.12.2026"] {
            assert!(moment(text).is_err(), "{text}");
        }
    }
}
