//! Searches the record files, in which the daemon logs completed requests for months, for `ctool request
//! history`. [`coordinatool_hsm_api::record`] defines the format.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use coordinatool_cli_common::console::{print, print_error};
use coordinatool_cli_common::table::columns;
use coordinatool_cli_common::text::moment;
use coordinatool_hsm_api::record::{LOST, RecordFile, select};
use coordinatool_hsm_api::{Ended, FidText};
use memchr::memmem::Finder;

use super::selection::{resolve_fid, resolve_uid};
use super::which_daemon;
use crate::options::common::LocalDaemon;
use crate::options::hsm::HistoryOptions;
use crate::outcome::{CommandError, CommandResult, Outcome};
use crate::output::tables;
use crate::settings::HostEnvironment;

/// The default number of completed requests to show.
pub const DEFAULT_LIMIT: usize = 50;
/// Size limit of a line. The daemon writes much shorter lines.
const MAX_LINE_BYTES: u64 = 1 << 20;
const READ_BUFFER_BYTES: usize = 1 << 16;

/// The criteria that a recorded request must match.
struct Filter<'a> {
    options: &'a HistoryOptions,
    /// The FID, and a search for its text, which rejects most lines faster than parsing them.
    fid: Option<(FidText, Finder<'static>)>,
    user: Option<u32>,
}

impl Filter<'_> {
    fn matches(&self, ended: &Ended) -> bool {
        let options = self.options;
        // Only a request that a mover has completed has a status.
        let status = if ended.outcome == "done" { Some(ended.status) } else { None };
        options.since.is_none_or(|since| ended.ended >= since)
            && options.until.is_none_or(|until| ended.ended < until)
            && self.fid.as_ref().is_none_or(|(fid, _)| ended.fid == *fid)
            && self.user.is_none_or(|user| ended.user == Some(user))
            && options.archive.is_none_or(|id| ended.archive_id == id)
            && options.action.as_ref().is_none_or(|action| action.eq_ignore_ascii_case(&ended.action))
            && options.mover.as_ref().is_none_or(|mover| ended.mover.as_ref() == Some(mover))
            && options.status.is_none_or(|wanted| status == Some(wanted))
            && (!options.failed || status != Some(0))
    }
}

/// What a search does with each match.
#[derive(Debug, Clone, Copy)]
enum MatchHandling {
    /// Print its line at once, so that a search of any size needs little memory.
    Stream,
    /// Keep the newest matches, up to this number.
    KeepLast(usize),
}

/// The results of a search.
#[derive(Default)]
struct SearchResult {
    /// The newest matches. Empty if the matches are streamed instead.
    newest: VecDeque<Ended>,
    count: u64,
    /// The number of completed requests that the daemon failed to record.
    unrecorded_count: u64,
    /// The number of lines that could not be parsed.
    unreadable_lines: u64,
}

/// An open record file, with its decompression process if the file is compressed.
struct OpenRecordFile {
    reader: Box<dyn BufRead>,
    decompressor: Option<Child>,
}

impl OpenRecordFile {
    fn open(record_file: &RecordFile) -> io::Result<Self> {
        let Some(extension) = record_file.packed.as_deref() else {
            let reader = BufReader::with_capacity(READ_BUFFER_BYTES, File::open(&record_file.path)?);
            return Ok(Self { reader: Box::new(reader), decompressor: None });
        };

        let mut decompressor = start_decompressor(extension, &record_file.path)?;
        let Some(output) = decompressor.stdout.take() else {
            return Err(io::Error::other("the decompression process has no output pipe"));
        };
        let reader = BufReader::with_capacity(READ_BUFFER_BYTES, output);
        Ok(Self { reader: Box::new(reader), decompressor: Some(decompressor) })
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

fn start_decompressor(extension: &str, path: &Path) -> io::Result<Child> {
    let program = match extension {
        "gz" => "gzip",
        "zst" => "zstd",
        "xz" => "xz",
        "bz2" => "bzip2",
        _ => return Err(io::Error::other(format!("unsupported compression format .{extension}"))),
    };
    Command::new(program)
        .arg("-dc")
        .stdin(File::open(path)?)
        .stdout(Stdio::piped())
        .spawn()
        .map_err(|error| io::Error::other(format!("cannot run {program}: {error}")))
}

/// Returns the directory of the record files, from `--record-dir` or the daemon's configuration.
fn directory(local_daemon: &LocalDaemon, options: &HistoryOptions) -> Result<PathBuf, CommandError> {
    if let Some(directory) = &options.record_dir {
        return Ok(directory.clone());
    }
    let configured = which_daemon::settings(local_daemon, &HostEnvironment)?.record_dir;
    configured.map(PathBuf::from).ok_or_else(|| {
        let text = "cannot search the record files: `record_dir` is not configured; pass their directory \
                    with --record-dir";
        CommandError::Usage(text.to_owned())
    })
}

/// Runs `ctool request history` on the record files.
pub fn history(local_daemon: &LocalDaemon, options: &HistoryOptions) -> CommandResult {
    let directory = directory(local_daemon, options)?;

    // The `Finder` searches a line for the FID's text, which is faster than parsing the line.
    let fid = options.file.as_deref().map(resolve_fid).transpose()?;
    let filter = Filter {
        options,
        fid: fid.map(|fid| (fid, Finder::new(fid.to_string().as_bytes()).into_owned())),
        user: options.user.as_deref().map(resolve_uid).transpose()?,
    };

    // `select` sorts the record files, oldest first. With `--fs`, it keeps only the files of that file
    // system.
    let files = coordinatool_system::files::entries(&directory)
        .map(|paths| select(paths, local_daemon.fs.as_deref()))
        .map_err(|error| {
            CommandError::Failed(format!("cannot list the record files in {}: {error}", directory.display()))
        })?;

    // JSON output is unlimited by default, and a limit of `usize::MAX` also means none.
    let handling = match options.limit {
        None | Some(usize::MAX) if options.plain.json => MatchHandling::Stream,
        limit => MatchHandling::KeepLast(limit.unwrap_or(DEFAULT_LIMIT)),
    };

    // An unreadable file does not hide the matches in the others.
    let mut found = SearchResult::default();
    let mut has_failed = false;
    for (index, record_file) in files.iter().enumerate() {
        if !is_in_time_range(record_file, &files[index + 1..], options) {
            continue;
        }
        let mut add_line = |line: &[u8]| found.add_line(line, &filter, handling);
        if let Err(error) = OpenRecordFile::open(record_file).and_then(|source| source.lines(&mut add_line)) {
            print_error(&format!("cannot read {}: {error}", record_file.path.display()));
            has_failed = true;
        }
    }

    found.print_warnings();
    if options.plain.json {
        found.print_json_lines();
    } else {
        found.print_table(&directory, &files);
    }

    Ok(if has_failed {
        Outcome::Failed
    } else if found.count == 0 {
        Outcome::Nothing
    } else {
        Outcome::Done
    })
}

/// Returns whether a record file can have requests between `--since` and `--until`. A record file covers the
/// time from its start until the start of the next file of the same file system.
fn is_in_time_range(record_file: &RecordFile, later_files: &[RecordFile], options: &HistoryOptions) -> bool {
    // File names have the start time rounded down to whole seconds.
    const ROUNDING_NANOS: i64 = 1_000_000_000;

    let next = later_files.iter().find(|next| next.fsname == record_file.fsname);
    let end = next.map(|next| next.begun.saturating_add(ROUNDING_NANOS));
    let is_too_old = options.since.zip(end).is_some_and(|(since, end)| end <= since);
    let is_too_new = options.until.is_some_and(|until| record_file.begun >= until);
    !is_too_old && !is_too_new
}

impl SearchResult {
    /// Processes one line of a record file. A matching request is counted, and is either printed at once or
    /// kept among the newest matches.
    fn add_line(&mut self, line: &[u8], filter: &Filter<'_>, handling: MatchHandling) {
        // When the daemon could not record some requests, it later writes a line with their number. Any of
        // them could have matched, so the filter does not apply.
        if let Some(rest) = line.strip_prefix(LOST.as_bytes()) {
            self.unrecorded_count = self.unrecorded_count.saturating_add(leading_number(rest));
            return;
        }

        // Searching for the FID as text avoids parsing the lines of other files.
        if line.is_empty() || filter.fid.as_ref().is_some_and(|(_, finder)| finder.find(line).is_none()) {
            return;
        }
        let Ok(ended) = serde_json::from_slice::<Ended>(line) else {
            self.unreadable_lines += 1;
            return;
        };
        if !filter.matches(&ended) {
            return;
        }

        self.count += 1;
        match handling {
            MatchHandling::Stream => print(&format!("{}\n", String::from_utf8_lossy(line))),
            MatchHandling::KeepLast(limit) => {
                if self.newest.len() >= limit {
                    self.newest.pop_front();
                }
                self.newest.push_back(ended);
            }
        }
    }

    /// Warns if requests were not recorded or lines were unreadable, because the search may then have missed
    /// matches.
    fn print_warnings(&self) {
        let Self { unrecorded_count, unreadable_lines, .. } = *self;
        if unrecorded_count > 0 {
            print_error(&format!(
                "{unrecorded_count} completed requests are missing from the record, because the daemon \
                 could not write them"
            ));
        }
        if unreadable_lines > 0 {
            print_error(&format!(
                "skipped {unreadable_lines} unreadable lines; they were truncated by a crash or not \
                 written by the daemon"
            ));
        }
    }

    fn print_json_lines(&self) {
        for ended in &self.newest {
            if let Ok(line) = serde_json::to_string(ended) {
                print(&(line + "\n"));
            }
        }
    }

    fn print_table(&self, directory: &Path, files: &[RecordFile]) {
        if self.newest.is_empty() {
            print("no matching completed requests in the record\n");
        } else {
            // Newest first, like the in-memory history.
            let newest_first: Vec<Ended> = self.newest.iter().rev().cloned().collect();
            print(&tables::history(&newest_first, columns()));
        }

        let since = files.first().map(|first| format!(", since {}", moment(first.begun))).unwrap_or_default();
        print(&format!(
            "({} of {} recorded in {}{since})\n",
            self.newest.len(),
            self.count,
            directory.display()
        ));
    }
}

/// Returns the decimal number at the start of `text`, or 0 if there is none.
fn leading_number(text: &[u8]) -> u64 {
    let digits = text.iter().take_while(|byte| byte.is_ascii_digit());
    digits.fold(0, |number: u64, digit| number.saturating_mul(10).saturating_add(u64::from(digit - b'0')))
}
