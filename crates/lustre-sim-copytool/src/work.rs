//! Runs one action: archive, restore, remove or cancel.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use lustreapi_sys::Fid;
use lustreapi_sys::abi::{HP_FLAG_RETRY, HSMA_ARCHIVE, HSMA_CANCEL, HSMA_REMOVE, HSMA_RESTORE};

use crate::hold;
use crate::llapi::{self, Action, Copytool};
use crate::options::Options;
use crate::steps::{self, Step};

/// An owned copy of one item of an action list.
#[derive(Debug, Clone)]
pub struct Item {
    /// The item's bytes, as received.
    pub bytes: Vec<u8>,
    /// An `HSMA_*` constant.
    pub action: u32,
    pub fid: Fid,
    /// The MDT's id for the request.
    pub cookie: u64,
    /// The archive id of the list that contained the item.
    pub archive_id: u32,
    /// Start of the range to copy, in bytes.
    pub offset: u64,
    /// Length of the range in bytes; `u64::MAX` means up to the end of the file.
    pub length: u64,
    /// Opaque data that the user attached to the request.
    pub data: Vec<u8>,
}

/// State shared by all actions.
#[derive(Debug)]
pub struct Context {
    pub options: Options,
    pub copytool: Copytool,
    /// A descriptor of the mount point.
    pub root: OwnedFd,
}

/// Writes a log line to standard error.
pub fn log(text: &str) {
    let line = format!("lustre-sim-copytool[{}]: {text}\n", std::process::id());
    // Ignore errors, because the reader of standard error may have exited.
    let _ = io::stderr().write_all(line.as_bytes());
}

/// Returns the name of an `HSMA_*` constant.
pub fn name(action: u32) -> &'static str {
    match action {
        HSMA_ARCHIVE => "ARCHIVE",
        HSMA_RESTORE => "RESTORE",
        HSMA_REMOVE => "REMOVE",
        HSMA_CANCEL => "CANCEL",
        _ => "UNKNOWN",
    }
}

fn errno_of(error: &io::Error) -> i32 {
    error.raw_os_error().unwrap_or(libc::EIO)
}

/// Runs one action and reports its completion.
pub fn process(context: &Context, item: &Item) {
    let label = format!("{} {} cookie={:#x}", name(item.action), item.fid, item.cookie);
    let data = String::from_utf8_lossy(&item.data);
    log(&format!("{label} data='{}'", data.trim_end_matches('\0')));
    record_step(context, item, Step::Received);
    if let Err(error) = journal(context, item) {
        log(&format!("{label}: journal: {error}"));
    }
    if item.action == HSMA_CANCEL {
        if context.options.ack_cancel {
            complete_without_running(context, item, 0, &label);
        } else {
            log(&format!("{label}: the copy will see it at its next progress"));
        }
        return;
    }
    if context.options.drop_removes && item.action == HSMA_REMOVE {
        log(&format!("{label}: dropped without an end"));
        return record_step(context, item, Step::Dropped);
    }
    if let Some(errno) = context.options.fail {
        return complete_without_running(context, item, errno, &label);
    }
    let mdt = match item.action {
        HSMA_RESTORE => match llapi::mdt_index(context.root.as_raw_fd(), item.fid)
            .and_then(|mdt| exists(context, item, mdt))
        {
            Ok(mdt) => mdt,
            Err(error) if context.options.early_return_on_missing => {
                log(&format!("{label}: {error}; dropped without an end"));
                record_step(context, item, Step::Dropped);
                return;
            }
            Err(error) => return complete_without_running(context, item, errno_of(&error), &label),
        },
        _ => -1,
    };
    let action = match context.copytool.begin(&item.bytes, mdt, 0, false) {
        Ok(action) => action,
        Err(error) => {
            log(&format!("{label}: begin: {error}"));
            return complete_without_running(context, item, errno_of(&error), &label);
        }
    };
    record_step(context, item, Step::Begun);
    if let Some(directory) = &context.options.hold {
        hold::wait(directory, &item.data);
    }
    let result = match item.action {
        HSMA_ARCHIVE => archive(context, item, &action),
        HSMA_RESTORE => restore(context, item, &action),
        HSMA_REMOVE => remove(context, item),
        _ => Err(io::Error::from_raw_os_error(libc::EINVAL)),
    };
    let errno = match &result {
        Ok(()) => 0,
        Err(error) => {
            log(&format!("{label}: {error}"));
            errno_of(error)
        }
    };
    finish(context, item, action, errno, &label);
}

/// Checks that the file to restore can be found by its FID. On success, returns `mdt` unchanged.
fn exists(context: &Context, item: &Item, mdt: i32) -> io::Result<i32> {
    fs::symlink_metadata(context.options.mount.join(".lustre/fid").join(item.fid.file_name())).map(|_| mdt)
}

fn complete_without_running(context: &Context, item: &Item, errno: i32, label: &str) {
    match context.copytool.begin(&item.bytes, -1, 0, true) {
        Ok(action) => finish(context, item, action, errno, label),
        Err(error) => {
            log(&format!("{label}: begin: {error}"));
            record_step(context, item, Step::Dropped);
        }
    }
}

fn finish(context: &Context, item: &Item, action: Action, errno: i32, label: &str) {
    let flags = if errno != 0 && context.options.retry { i32::from(HP_FLAG_RETRY) } else { 0 };
    record_step(context, item, Step::Ending);
    match action.end(item.offset, item.length, flags, errno) {
        Ok(()) => {
            log(&format!("{label}: ended with {errno}"));
            record_step(context, item, Step::Ended(errno));
        }
        Err(error) => {
            log(&format!("{label}: end ({errno}): {error}"));
            record_step(context, item, Step::Ended(errno_of(&error)));
        }
    }
}

fn journal(context: &Context, item: &Item) -> io::Result<()> {
    let Some(path) = &context.options.journal else { return Ok(()) };
    let mut file = File::options().append(true).create(true).open(path)?;
    let mut line = format!("{} {} {:#x} ", name(item.action), item.fid, item.cookie).into_bytes();
    line.extend_from_slice(&item.data);
    line.push(b'\n');
    // A single write keeps the lines of different threads and processes from interleaving.
    file.write_all(&line)
}

fn record_step(context: &Context, item: &Item, step: Step) {
    if let Some(path) = &context.options.steps
        && let Err(error) = steps::add(path, step, item)
    {
        log(&format!("{}: {error}", path.display()));
    }
}

/// Returns the path of a file's copy in the archive.
fn archive_path(context: &Context, fid: Fid) -> PathBuf {
    context.options.hsm_root.join(fid.file_name())
}

fn archive(context: &Context, item: &Item, action: &Action) -> io::Result<()> {
    let mut from = File::from(action.fd()?);
    let path = archive_path(context, item.fid);
    let temporary = path.with_file_name(format!("{}_tmp", item.fid.file_name()));
    let mut to = File::create(&temporary)?;
    let copied =
        copy(context, item, action, &mut from, &mut to).and_then(|()| to.sync_all()).and_then(|()| {
            if let Some(directory) = &context.options.hold_rename {
                hold::wait(directory, &item.data);
            }
            fs::rename(&temporary, &path)
        });
    if copied.is_err() {
        let _ = fs::remove_file(&temporary);
    }
    copied
}

fn restore(context: &Context, item: &Item, action: &Action) -> io::Result<()> {
    let mut from = File::open(archive_path(context, item.fid))?;
    log(&format!("RESTORE {} into {}", item.fid, action.dfid()?));
    let mut to = File::from(action.fd()?);
    copy(context, item, action, &mut from, &mut to)?;
    to.set_len(from.metadata()?.len())
}

fn remove(context: &Context, item: &Item) -> io::Result<()> {
    fs::remove_file(archive_path(context, item.fid))
}

/// Copies the item's range in chunks, applying the configured delay and bandwidth limit. Stops early if a
/// progress report fails, for example because the request was cancelled.
fn copy(context: &Context, item: &Item, action: &Action, from: &mut File, to: &mut File) -> io::Result<()> {
    let options = &context.options;
    let size = from.metadata()?.len();
    let mut at = item.offset.min(size);
    let end = if item.length == u64::MAX { size } else { item.offset.saturating_add(item.length).min(size) };
    let mut report = ProgressReporter::new(context, action, end - at);
    report.send(at, 0)?;
    report.pause(Duration::from_millis(options.delay_ms), at)?;
    from.seek(SeekFrom::Start(at))?;
    to.seek(SeekFrom::Start(at))?;
    let start = Instant::now();
    let first = at;
    let mut reported = at;
    let mut buffer = vec![0; options.chunk as usize];
    while at < end {
        let want = usize::try_from(end - at).unwrap_or(usize::MAX).min(buffer.len());
        let n = from.read(&mut buffer[..want])?;
        if n == 0 {
            break;
        }
        to.write_all(&buffer[..n])?;
        at += n as u64;
        if options.bandwidth > 0 {
            let due = Duration::from_secs_f64((at - first) as f64 / options.bandwidth as f64);
            report.pause(due.saturating_sub(start.elapsed()), at)?;
        }
        if report.due() {
            report.send(reported, at - reported)?;
            reported = at;
        }
    }
    Ok(())
}

/// Sends the progress reports of one action.
struct ProgressReporter<'a> {
    action: &'a Action,
    total: u64,
    interval: Duration,
    enabled: bool,
    last: Instant,
}

impl<'a> ProgressReporter<'a> {
    fn new(context: &Context, action: &'a Action, total: u64) -> Self {
        let interval = Duration::from_millis(context.options.progress_interval);
        Self { action, total, interval, enabled: !context.options.no_progress, last: Instant::now() }
    }

    fn due(&self) -> bool {
        self.last.elapsed() >= self.interval
    }

    fn send(&mut self, offset: u64, length: u64) -> io::Result<()> {
        self.last = Instant::now();
        if !self.enabled {
            return Ok(());
        }
        match self.action.progress(offset, length, self.total) {
            // The MDT may have lost the request in a restart. Continue; the completion call gives the final
            // result.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {
                log(&format!("progress: {error}"));
                Ok(())
            }
            result => result,
        }
    }

    /// Sleeps for `time` while sending progress reports of zero bytes.
    fn pause(&mut self, time: Duration, at: u64) -> io::Result<()> {
        let start = Instant::now();
        loop {
            let left = time.saturating_sub(start.elapsed());
            if left.is_zero() {
                return Ok(());
            }
            std::thread::sleep(
                left.min(self.interval.saturating_sub(self.last.elapsed())).max(Duration::from_millis(1)),
            );
            if self.due() {
                self.send(at, 0)?;
            }
        }
    }
}
