//! The record: each request that has ended, in files that rotate ([`coordinatool_hsm_core::ops::record`]).
//!
//! The daemon's loop only appends to a list in memory; a thread of its own makes text of it and writes. A disk that is full or
//! does not answer never holds up anything else: what finds no room is counted, and said in the log and in the record.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use coordinatool_base::time::Wall;
use coordinatool_hsm_core::ops::{Ended, record};
use coordinatool_hsm_core::views;
use coordinatool_system::files::entries;
use parking_lot::Mutex;

/// Ends that may wait to be written: some seconds of a disk that does not answer while requests end as fast as they can.
const MOST_WAITING: usize = 1 << 18;
/// Ends are written together that come within this time.
const TOGETHER: Duration = Duration::from_millis(100);
/// Each file is begun anew after this time, so that a day can be found and old days go.
const FILE_TIME: i64 = 86_400 * 1_000_000_000;
/// The longest file, unless less is to be kept.
const FILE_SIZE: u64 = 256 << 20;
/// How often it is said that ends are lost.
const SAY_AGAIN: Duration = Duration::from_secs(60);

/// Where the record is, and how much of it is kept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// `record_dir`
    pub directory: PathBuf,
    /// `record_max_size`: bytes of all files of this file system.
    pub size: u64,
    /// `record_max_days`
    pub age: Duration,
}

impl Default for Settings {
    fn default() -> Self {
        // A hundred million requests.
        Self { directory: PathBuf::new(), size: 40 << 30, age: Duration::from_secs(400 * 86_400) }
    }
}

#[derive(Debug, Default)]
struct Waiting {
    ends: Vec<views::Ended>,
    /// Those that found no room.
    lost: u64,
    over: bool,
}

/// The way to the record.
#[derive(Debug)]
pub struct Record {
    waiting: Arc<Mutex<Waiting>>,
    thread: Option<JoinHandle<()>>,
}

impl Record {
    /// Opens the record and starts the thread.
    ///
    /// # Errors
    /// When there can be no file.
    pub fn start(settings: Settings, fsname: &str, now: Wall) -> io::Result<Self> {
        std::fs::DirBuilder::new().recursive(true).mode(0o750).create(&settings.directory)?;
        let mut files = Files { settings, fsname: fsname.to_owned(), open: None };
        files.prepare(now.0)?;
        let waiting = Arc::new(Mutex::new(Waiting::default()));
        let shared = Arc::clone(&waiting);
        let run = move || Writer { files, lost: 0, said: None }.run(&shared);
        let thread = std::thread::Builder::new().name("record".into()).spawn(run)?;
        Ok(Self { waiting, thread: Some(thread) })
    }

    /// Hands over what has ended. Never waits for the disk.
    pub fn add(&self, ends: &mut Vec<views::Ended>) {
        if ends.is_empty() {
            return;
        }
        let mut waiting = self.waiting.lock();
        let first = waiting.ends.is_empty();
        let room = MOST_WAITING.saturating_sub(waiting.ends.len()).min(ends.len());
        waiting.lost += (ends.len() - room) as u64;
        waiting.ends.extend(ends.drain(..room));
        drop(waiting);
        ends.clear();
        // It takes the rest by itself.
        if let Some(thread) = self.thread.as_ref().filter(|_| first) {
            thread.thread().unpark();
        }
    }

    /// Lets the thread end once it has written everything; the handle is to be waited for.
    pub fn finish(&mut self) -> Option<JoinHandle<()>> {
        self.waiting.lock().over = true;
        let thread = self.thread.take()?;
        thread.thread().unpark();
        Some(thread)
    }
}

struct Writer {
    files: Files,
    /// Ends that could not be written since that was last written.
    lost: u64,
    said: Option<Instant>,
}

impl Writer {
    fn run(mut self, shared: &Mutex<Waiting>) {
        loop {
            let (ends, over) = {
                let mut waiting = shared.lock();
                self.lost += std::mem::take(&mut waiting.lost);
                (std::mem::take(&mut waiting.ends), waiting.over)
            };
            if !ends.is_empty() {
                self.write(&ends);
                drop(ends);
            }
            if over {
                return;
            }
            if shared.lock().ends.is_empty() {
                std::thread::park();
            }
            std::thread::sleep(TOGETHER);
        }
    }

    fn write(&mut self, ends: &[views::Ended]) {
        let now = ends.last().map_or(0, |end| end.ended.0);
        let mut text = Vec::with_capacity(ends.len() * 400);
        if self.lost > 0 {
            text.extend_from_slice(format!("{}{},\"ended\":{now}}}\n", record::LOST, self.lost).as_bytes());
        }
        for end in ends {
            let begun = text.len();
            match serde_json::to_writer(&mut text, &Ended::from(end)) {
                Ok(()) => text.push(b'\n'),
                // Writing to memory does not fail, and these are texts and numbers.
                Err(_) => text.truncate(begun),
            }
        }
        let result = self.files.prepare(now).and_then(|open| open.append(&text));
        match result {
            Ok(()) if self.lost == 0 => {}
            Ok(()) => {
                tracing::warn!("record: {} ended requests are missing in it", self.lost);
                (self.lost, self.said) = (0, None);
            }
            Err(error) => {
                self.files.open = None;
                self.lost += ends.len() as u64;
                if self.said.is_none_or(|said| said.elapsed() > SAY_AGAIN) {
                    self.said = Some(Instant::now());
                    let directory = self.files.settings.directory.display();
                    tracing::error!(
                        "record: cannot write to {directory}: {error}; {} ends are lost",
                        self.lost
                    );
                }
            }
        }
    }
}

/// The file that is written to, and those before it.
struct Files {
    settings: Settings,
    fsname: String,
    open: Option<Open>,
}

struct Open {
    path: PathBuf,
    file: File,
    size: u64,
    begun: i64,
}

impl Open {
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
                // A crash has cut the last line.
                file.write_all(b"\n")?;
                size += 1;
            }
        }
        Ok(Self { path, file, size, begun })
    }

    /// Writes whole lines or nothing.
    fn append(&mut self, text: &[u8]) -> io::Result<()> {
        if let Err(error) = self.file.write_all(text) {
            // What is left of a line is ended when the file is opened again.
            let _ = self.file.set_len(self.size);
            return Err(error);
        }
        self.size += text.len() as u64;
        Ok(())
    }

    /// Whether it is still what its path leads to: others may move or pack it.
    fn is_there(&self) -> bool {
        let id = |metadata: std::fs::Metadata| (metadata.dev(), metadata.ino());
        match (std::fs::symlink_metadata(&self.path), self.file.metadata()) {
            (Ok(there), Ok(ours)) => id(there) == id(ours),
            _ => false,
        }
    }
}

impl Files {
    /// How long one file gets: so that some stay when the oldest goes.
    fn file_size(&self) -> u64 {
        (self.settings.size / 8).min(FILE_SIZE)
    }

    /// The file to write to at this moment.
    fn prepare(&mut self, now: i64) -> io::Result<&mut Open> {
        let full = self.file_size();
        let fits = |size: u64, begun: i64| size < full && now.saturating_sub(begun) < FILE_TIME;
        let open = match self.open.take().filter(|open| fits(open.size, open.begun) && open.is_there()) {
            Some(open) => open,
            None => {
                let files = record::select(entries(&self.settings.directory)?, Some(&self.fsname));
                let last = files.last().filter(|last| last.packed.is_none());
                let size = |path: &Path| std::fs::symlink_metadata(path).map_or(u64::MAX, |file| file.len());
                match last.filter(|last| fits(size(&last.path), last.begun)) {
                    Some(last) => Open::at(last.path.clone(), last.begun)?,
                    None => {
                        self.remove_old(&files);
                        let path = self.settings.directory.join(record::name(&self.fsname, now));
                        Open::at(path, now)?
                    }
                }
            }
        };
        Ok(self.open.insert(open))
    }

    /// Makes room for one more file, and forgets what is too old.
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

    /// Writes ends with these cookies at some moment.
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
    fn each_end_is_a_line_that_strangers_cannot_read() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), 1 << 30);
        write(&settings, 0..500, NOON);
        let files = read(&settings);
        assert_eq!(files.len(), 1);
        let ends: Vec<Ended> = files[0].1.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert!(ends.iter().zip(0..).all(|(end, cookie)| end.cookie.0 == cookie && end.user == Some(1000)));
        assert_eq!(ends.len(), 500);
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o007;
        assert_eq!((mode(&settings.directory), mode(&settings.directory.join(&files[0].0))), (0, 0));
        // The next run goes on behind a line that a crash has cut.
        let path = settings.directory.join(&files[0].0);
        File::options().append(true).open(path).unwrap().write_all(b"{\"fid\":\"[0x4").unwrap();
        write(&settings, 500..501, NOON + SECOND);
        let text = &read(&settings)[0].1;
        assert_eq!(text.lines().count(), 502);
        assert!(serde_json::from_str::<Ended>(text.lines().last().unwrap()).is_ok());
    }

    #[test]
    fn files_are_begun_each_day_and_old_ones_go() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), 64 << 10);
        for day in 0..12 {
            // About a full file each.
            write(&settings, 0..30, NOON + day * FILE_TIME);
        }
        let files = read(&settings);
        let total: usize = files.iter().map(|(_, text)| text.len()).sum();
        assert!((2..12).contains(&files.len()) && total <= 64 << 10, "{} files, {total} bytes", files.len());
        assert_eq!(files.last().unwrap().0, record::name("lus", NOON + 11 * FILE_TIME));
    }

    #[test]
    fn what_cannot_be_written_is_counted_in_the_record() {
        let dir = tempfile::tempdir().unwrap();
        let settings = settings(dir.path(), 1 << 30);
        let files = Files { settings: settings.clone(), fsname: "lus".into(), open: None };
        let mut writer = Writer { files, lost: 0, said: None };
        writer.write(&[end(1, NOON), end(2, NOON)]);
        assert_eq!(writer.lost, 2, "there is no directory");
        std::fs::create_dir(&settings.directory).unwrap();
        writer.write(&[end(3, NOON)]);
        let text = &read(&settings)[0].1;
        assert!(text.starts_with("{\"lost\":2,") && text.lines().count() == 2, "{text}");
        // Somebody moves the file away.
        let path = settings.directory.join(&read(&settings)[0].0);
        std::fs::rename(&path, dir.path().join("moved")).unwrap();
        writer.write(&[end(4, NOON)]);
        assert_eq!(read(&settings)[0].1.lines().count(), 1);
    }

    #[test]
    fn a_disk_that_does_not_answer_holds_nobody_up() {
        let record = Record { waiting: Arc::default(), thread: None };
        for _ in 0..3 {
            record.add(&mut vec![end(1, NOON); MOST_WAITING / 2]);
        }
        let waiting = record.waiting.lock();
        assert_eq!((waiting.ends.len(), waiting.lost), (MOST_WAITING, MOST_WAITING as u64 / 2));
    }
}
