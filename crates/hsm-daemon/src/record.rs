//! The request record: a log of all completed requests in rotating files
//! ([`coordinatool_hsm_core::ops::record`]).
//!
//! The main loop only appends to an in-memory queue, and a dedicated thread formats and writes the entries. A
//! full or hung disk therefore never blocks the daemon. Entries that cannot be queued or written are counted,
//! and the count appears in the log and in the record.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use coordinatool_base::time::Wall;
use coordinatool_config::defaults;
use coordinatool_hsm_core::ops::{Ended, record};
use coordinatool_hsm_core::views;
use coordinatool_system::files::entries;
use parking_lot::Mutex;

/// Maximum number of queued entries. This covers a disk stall of a few seconds at the highest completion
/// rate.
const MAX_QUEUED_ENTRIES: usize = 1 << 18;
/// Entries that arrive within this interval are written together.
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
/// A new file is started after one day, so that the entries of one day are easy to find, and old entries can
/// be deleted by day.
const MAX_FILE_AGE_NS: i64 = 86_400 * 1_000_000_000;
/// Maximum size of one file. The actual limit is lower if `record_max_size` is small.
const MAX_FILE_BYTES: u64 = 256 << 20;
/// Minimum interval between log messages about lost entries.
const ERROR_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Location and retention of the request record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `record_dir`
    pub directory: PathBuf,
    /// `record_max_size`: the total size of this file system's record files, in bytes.
    pub size: u64,
    /// `record_max_days`
    pub age: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            directory: PathBuf::new(),
            size: defaults::record_max_size(),
            age: defaults::record_max_days(),
        }
    }
}

#[derive(Debug, Default)]
struct Queue {
    completions: Vec<views::Ended>,
    /// Number of entries dropped because the queue was full.
    lost: u64,
    finished: bool,
}

/// Handle to the thread that writes the request record.
#[derive(Debug)]
pub struct Record {
    queue: Arc<Mutex<Queue>>,
    thread: Option<JoinHandle<()>>,
}

impl Record {
    /// Opens the record and starts the writer thread.
    ///
    /// # Errors
    /// Fails if the directory, the file or the thread cannot be created.
    pub fn start(settings: Settings, fsname: &str, now: Wall) -> io::Result<Self> {
        std::fs::DirBuilder::new().recursive(true).mode(0o750).create(&settings.directory)?;
        let mut files = Files { settings, fsname: fsname.to_owned(), open: None };
        files.prepare(now.0)?;
        let queue = Arc::new(Mutex::new(Queue::default()));
        let shared = Arc::clone(&queue);
        let run = move || Writer { files, lost: 0, last_error_log: None }.run(&shared);
        let thread = std::thread::Builder::new().name("record".into()).spawn(run)?;
        Ok(Self { queue, thread: Some(thread) })
    }

    /// Moves completed requests from `completions` to the writer's queue. Never blocks on the disk.
    pub fn add(&self, completions: &mut Vec<views::Ended>) {
        if completions.is_empty() {
            return;
        }

        let mut queue = self.queue.lock();
        let was_empty = queue.completions.is_empty();
        let room = MAX_QUEUED_ENTRIES.saturating_sub(queue.completions.len()).min(completions.len());
        queue.lost += (completions.len() - room) as u64;
        queue.completions.extend(completions.drain(..room));
        drop(queue);
        completions.clear();

        // Wake the writer only for the first entry. It checks for more before it parks again.
        if was_empty && let Some(thread) = &self.thread {
            thread.thread().unpark();
        }
    }

    /// Tells the thread to exit after writing all entries, and returns its handle for joining.
    pub fn finish(&mut self) -> Option<JoinHandle<()>> {
        self.queue.lock().finished = true;
        let thread = self.thread.take()?;
        thread.thread().unpark();
        Some(thread)
    }
}

struct Writer {
    files: Files,
    /// Number of entries lost since the last successful write.
    lost: u64,
    last_error_log: Option<Instant>,
}

impl Writer {
    fn run(mut self, shared: &Mutex<Queue>) {
        loop {
            let (completions, finished) = {
                let mut queue = shared.lock();
                self.lost += std::mem::take(&mut queue.lost);
                (std::mem::take(&mut queue.completions), queue.finished)
            };
            if !completions.is_empty() {
                self.write(&completions);
                drop(completions);
            }
            if finished {
                return;
            }
            if shared.lock().completions.is_empty() {
                std::thread::park();
            }
            std::thread::sleep(BATCH_INTERVAL);
        }
    }

    fn write(&mut self, completions: &[views::Ended]) {
        let now = completions.last().map_or(0, |completion| completion.ended.0);
        let text = self.format(completions, now);

        if let Err(error) = self.files.prepare(now).and_then(|file| file.append(&text)) {
            // Open the file again for the next write, which also terminates a partial line.
            self.files.open = None;
            self.lost += completions.len() as u64;
            self.log_failure(&error);
            return;
        }

        if self.lost > 0 {
            tracing::warn!(
                "record: {} completed requests could not be written and are missing from the files in \
                 record_dir",
                self.lost
            );
            self.lost = 0;
            self.last_error_log = None;
        }
    }

    /// Returns one line for each completion, after a line with the number of lost entries if there are any.
    fn format(&self, completions: &[views::Ended], now: i64) -> Vec<u8> {
        let mut text = Vec::with_capacity(completions.len() * 400);
        if self.lost > 0 {
            text.extend_from_slice(format!("{}{},\"ended\":{now}}}\n", record::LOST, self.lost).as_bytes());
        }

        for completion in completions {
            let line_start = text.len();
            match serde_json::to_writer(&mut text, &Ended::from(completion)) {
                Ok(()) => text.push(b'\n'),
                // Unreachable in practice: the entry has only strings and numbers, and is written to memory.
                Err(_) => text.truncate(line_start),
            }
        }
        text
    }

    fn log_failure(&mut self, error: &io::Error) {
        if self.last_error_log.is_some_and(|logged_at| logged_at.elapsed() <= ERROR_LOG_INTERVAL) {
            return;
        }
        self.last_error_log = Some(Instant::now());
        let directory = self.files.settings.directory.display();
        tracing::error!(
            "record: cannot write to {directory}: {error}; {} completed requests were not recorded",
            self.lost
        );
    }
}

/// Manages the current record file and the rotation of older ones.
struct Files {
    settings: Settings,
    fsname: String,
    open: Option<OpenFile>,
}

struct OpenFile {
    path: PathBuf,
    file: File,
    size: u64,
    begun: i64,
}

impl OpenFile {
    fn at(path: PathBuf, begun: i64) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).append(true).create(true).mode(0o640).custom_flags(libc::O_NOFOLLOW);
        let mut file = options.open(&path)?;
        let mut size = file.metadata()?.len();
        if size > 0 {
            let mut last = [0];
            file.seek(SeekFrom::Start(size - 1))?;
            file.read_exact(&mut last)?;
            if last != *b"\n" {
                // Terminate a line that a crash truncated.
                file.write_all(b"\n")?;
                size += 1;
            }
        }
        Ok(Self { path, file, size, begun })
    }

    /// Appends `text`, and truncates a partial write on failure.
    fn append(&mut self, text: &[u8]) -> io::Result<()> {
        if let Err(error) = self.file.write_all(text) {
            // If this fails too, the partial line is terminated when the file is reopened.
            let _ = self.file.set_len(self.size);
            return Err(error);
        }
        self.size += text.len() as u64;
        Ok(())
    }

    /// Returns whether the path still refers to the open file. Other programs may move or compress it.
    fn is_at_path(&self) -> bool {
        let id = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
        match (std::fs::symlink_metadata(&self.path), self.file.metadata()) {
            (Ok(there), Ok(ours)) => id(there) == id(ours),
            _ => false,
        }
    }
}

impl Files {
    /// Returns the size at which a file is rotated. This size is a fraction of `record_max_size`, so that
    /// several files remain when the oldest file is deleted.
    fn file_size(&self) -> u64 {
        (self.settings.size / 8).min(MAX_FILE_BYTES)
    }

    /// Returns the file to write to at time `now`, rotating if necessary.
    fn prepare(&mut self, now: i64) -> io::Result<&mut OpenFile> {
        let current =
            self.open.take().filter(|file| self.can_grow(file.size, file.begun, now) && file.is_at_path());
        let file = match current {
            Some(file) => file,
            None => self.open_next(now)?,
        };
        Ok(self.open.insert(file))
    }

    /// Returns whether a file of this size, which was started at `begun`, needs no rotation yet.
    fn can_grow(&self, size: u64, begun: i64, now: i64) -> bool {
        size < self.file_size() && now.saturating_sub(begun) < MAX_FILE_AGE_NS
    }

    /// Continues the newest file in the directory if it can still grow, and otherwise starts a new one.
    fn open_next(&self, now: i64) -> io::Result<OpenFile> {
        let files = record::select(entries(&self.settings.directory)?, Some(&self.fsname));
        if let Some(newest) = files.last()
            && newest.packed.is_none()
            && let Ok(metadata) = std::fs::symlink_metadata(&newest.path)
            && self.can_grow(metadata.len(), newest.begun, now)
        {
            return OpenFile::at(newest.path.clone(), newest.begun);
        }

        self.remove_old(&files);
        OpenFile::at(self.settings.directory.join(record::name(&self.fsname, now)), now)
    }

    /// Deletes files that are too old, and enough of the oldest files to leave space for a new one.
    fn remove_old(&self, files: &[record::RecordFile]) {
        let mut kept = self.file_size();
        for file in files.iter().rev() {
            let Ok(metadata) = std::fs::symlink_metadata(&file.path) else { continue };
            kept = kept.saturating_add(metadata.len());
            let age = metadata.modified().ok().and_then(|at| SystemTime::now().duration_since(at).ok());
            if kept <= self.settings.size && age.is_none_or(|age| age <= self.settings.age) {
                continue;
            }
            if let Err(error) = std::fs::remove_file(&file.path) {
                tracing::warn!("record: cannot remove {}: {error}", file.path.display());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;
    use std::path::Path;

    use coordinatool_hsm_protocol::action::{Action, RequestKey};
    use lustreapi_sys::Fid;

    use super::*;

    const SECOND: i64 = 1_000_000_000;
    const NOON: i64 = 1_797_940_800 * SECOND;

    fn end(cookie: u64, at: i64) -> views::Ended {
        views::Ended {
            key: RequestKey { cookie, fid: Fid::new(0x400, 1, 0) },
            action: Action::Restore,
            archive_id: 1,
            data: smallvec::SmallVec::from_slice(b"tag=a\n"),
            mover: Some("m0".into()),
            queued: Wall(at - SECOND),
            sent: None,
            ended: Wall(at),
            outcome: views::Outcome::Done,
            status: 0,
            failed_before: 0,
            user: Some(1000),
            size: Some(7),
        }
    }

    fn settings(directory: &Path, size: u64) -> Settings {
        Settings { directory: directory.join("record"), size, age: Duration::from_secs(86_400) }
    }

    /// Records requests with these cookies as completed at time `at`.
    fn write(settings: &Settings, cookies: std::ops::Range<u64>, at: i64) {
        let mut record = Record::start(settings.clone(), "lus", Wall(at)).unwrap();
        for cookie in cookies {
            record.add(&mut vec![end(cookie, at)]);
        }
        record.finish().unwrap().join().unwrap();
    }

    fn read(settings: &Settings) -> Vec<(String, String)> {
        let files = record::select(entries(&settings.directory).unwrap(), None).into_iter();
        files
            .map(|file| {
                let name = file.path.file_name().unwrap().to_str().unwrap().to_owned();
                (name, std::fs::read_to_string(file.path).unwrap())
            })
            .collect()
    }

    #[test]
    fn each_completion_is_one_line_and_not_world_readable() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), 1 << 30);
        write(&settings, 0..500, NOON);
        let files = read(&settings);
        assert_eq!(files.len(), 1);
        let completions: Vec<Ended> =
            files[0].1.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(
            completions.iter().zip(0..).all(|(end, cookie)| end.cookie.0 == cookie && end.user == Some(1000))
        );
        assert_eq!(completions.len(), 500);
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o007;
        assert_eq!((mode(&settings.directory), mode(&settings.directory.join(&files[0].0))), (0, 0));
        // The next run starts a new line after a line that a crash truncated.
        let path = settings.directory.join(&files[0].0);
        File::options().append(true).open(path).unwrap().write_all(b"{\"fid\":\"[0x4").unwrap();
        write(&settings, 500..501, NOON + SECOND);
        let text = &read(&settings)[0].1;
        assert_eq!(text.lines().count(), 502);
        assert!(serde_json::from_str::<Ended>(text.lines().last().unwrap()).is_ok());
    }

    #[test]
    fn files_rotate_daily_and_old_ones_are_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), 64 << 10);
        for day in 0..12 {
            // Each iteration roughly fills one file.
            write(&settings, 0..30, NOON + day * MAX_FILE_AGE_NS);
        }
        let files = read(&settings);
        let total: usize = files.iter().map(|(_, text)| text.len()).sum();
        assert!((2..12).contains(&files.len()) && total <= 64 << 10, "{} files, {total} bytes", files.len());
        assert_eq!(files.last().unwrap().0, record::name("lus", NOON + 11 * MAX_FILE_AGE_NS));
    }

    #[test]
    fn lost_entries_are_counted_in_the_record() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), 1 << 30);
        let files = Files { settings: settings.clone(), fsname: "lus".into(), open: None };
        let mut writer = Writer { files, lost: 0, last_error_log: None };
        writer.write(&[end(1, NOON), end(2, NOON)]);
        assert_eq!(writer.lost, 2, "both entries must be lost while the directory is missing");
        std::fs::create_dir(&settings.directory).unwrap();
        writer.write(&[end(3, NOON)]);
        let text = &read(&settings)[0].1;
        assert!(text.starts_with("{\"lost\":2,") && text.lines().count() == 2, "{text}");
        // Another program moves the file away.
        let path = settings.directory.join(&read(&settings)[0].0);
        std::fs::rename(&path, dir.path().join("moved")).unwrap();
        writer.write(&[end(4, NOON)]);
        assert_eq!(read(&settings)[0].1.lines().count(), 1);
    }

    #[test]
    fn hung_disk_does_not_block_the_caller() {
        let record = Record { queue: Arc::default(), thread: None };
        for _ in 0..3 {
            record.add(&mut vec![end(1, NOON); MAX_QUEUED_ENTRIES / 2]);
        }
        let queue = record.queue.lock();
        assert_eq!(
            (queue.completions.len(), queue.lost),
            (MAX_QUEUED_ENTRIES, MAX_QUEUED_ENTRIES as u64 / 2)
        );
    }
}
