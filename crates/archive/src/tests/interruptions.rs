//! Large copies that continue after an interruption.

use std::num::NonZeroU64;
use std::thread;

use super::*;

const CHUNK_BYTES: usize = 4096;
const SEGMENT_BYTES: usize = 4 << 20;

struct LargeFile {
    site: Site,
    archive: Archive,
    file: File,
    content: Vec<u8>,
}

impl LargeFile {
    /// The file has a segment of data, two that are holes, and one and a half of data.
    fn new() -> Self {
        let site = Site::new(1);
        let options = Options { format: Some(Format::V1), chunk_bytes: CHUNK_BYTES, ..Options::default() };
        let archive = open(&[Posix::new(site.root(0), options)], &site.files);

        let mut content: Vec<u8> = (0..SEGMENT_BYTES * 9 / 2 + 5).map(|index| (index % 251) as u8).collect();
        content[SEGMENT_BYTES..3 * SEGMENT_BYTES].fill(0);
        let file = file_with(b"");
        transfer::write_sparse(&file, 0, &content).unwrap();
        Self { site, archive, file, content }
    }

    fn store(&self, data_version: u64, control: &Control) -> Result<Version> {
        let metadata = Metadata { data_version: Some(DataVersion(data_version)), ..metadata(&self.file) };
        self.archive.store(FID, &self.file, &metadata, &|| Ok(()), control)
    }

    /// Begins a copy of the data version 1, and calls `stop` in its second segment with data.
    fn store_until(&self, stop: impl FnOnce(&Control)) {
        let rate = NonZeroU64::new(2 * SEGMENT_BYTES as u64);
        let control = Control::new(&Limits::new(Limits::DEFAULT_MEMORY_BYTES, rate));
        thread::scope(|scope| {
            let copy = scope.spawn(|| self.store(1, &control));
            while control.transferred_bytes() <= SEGMENT_BYTES as u64 {
                thread::sleep(Duration::from_millis(1));
            }
            stop(&control);
            assert_eq!(copy.join().unwrap(), Err(Error::Cancelled));
        });
    }

    fn overwrite_start(&mut self) {
        self.file.write_all_at(b"new", 0).unwrap();
        self.content[..3].copy_from_slice(b"new");
    }

    fn check_copy(&self, version: Version) {
        assert_eq!(version.checksum, Checksum::of(&self.content));
        assert!(fs::read(self.site.copy(0)).unwrap() == self.content);
        assert_eq!(self.site.delete_leftovers(), 0);
    }
}

#[test]
fn an_interrupted_copy_continues_without_reading_its_start_again() {
    let large = LargeFile::new();
    large.store_until(Control::interrupt);

    // The data version stays the same here, so the change shows whether the start is read.
    large.file.write_all_at(b"not read", 0).unwrap();
    large.check_copy(large.store(1, &Control::default()).unwrap());
}

#[test]
fn the_copy_of_a_changed_file_begins_again() {
    let mut large = LargeFile::new();
    large.store_until(Control::interrupt);

    large.overwrite_start();
    large.check_copy(large.store(2, &Control::default()).unwrap());
}

#[test]
fn a_damaged_partial_copy_is_not_continued() {
    let damages: [fn(&File); 2] =
        [|file| file.set_len(100).unwrap(), |file| file.write_all_at(b"x", 9).unwrap()];
    for damage in damages {
        let large = LargeFile::new();
        large.store_until(Control::interrupt);

        let mut staged =
            large.site.root(0).join(MARKER).join("2").read_dir().unwrap().map(|entry| entry.unwrap().path());
        let data = staged.find(|path| path.extension() == Some("new".as_ref())).unwrap();
        damage(&File::options().write(true).open(data).unwrap());
        large.check_copy(large.store(1, &Control::default()).unwrap());
    }
}

#[test]
fn a_full_archive_gives_up_its_partial_copies() {
    let large = LargeFile::new();
    large.store_until(Control::interrupt);

    let staging = large.site.root(0).join(MARKER).join("2");
    let has_room =
        || if staging.read_dir().unwrap().count() == 0 { Ok(()) } else { Err(Error::Full("full".into())) };
    let small = file_with(b"data");
    large
        .archive
        .store(Fid { oid: 3, ..FID }, &small, &metadata(&small), &has_room, &Control::default())
        .unwrap();
}

#[test]
fn a_cancelled_copy_leaves_nothing() {
    let large = LargeFile::new();
    large.store_until(Control::cancel);
    assert_eq!(large.site.delete_leftovers(), 0);
}

#[test]
fn the_copy_of_a_writer_that_still_runs_is_not_continued() {
    let large = LargeFile::new();
    let staging = large.site.root(0).join(MARKER).join("2");
    let first_attempt = large.site.directory.path().join("first-attempt");
    large.store_until(|control| {
        // Keep the files as they are while their writer runs.
        fs::create_dir(&first_attempt).unwrap();
        for entry in staging.read_dir().unwrap().map(|entry| entry.unwrap()) {
            fs::hard_link(entry.path(), first_attempt.join(entry.file_name())).unwrap();
        }
        control.cancel();
    });
    assert_eq!(first_attempt.read_dir().unwrap().count(), 2);
    fs::rename(first_attempt, staging).unwrap();

    let mut large = large;
    large.overwrite_start();
    large.check_copy(large.store(1, &Control::default()).unwrap());
}
