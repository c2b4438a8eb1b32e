//! Creates and checks the files of a workload.

use std::fs::{self, File};
use std::io::Read;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub const MIB: u64 = 1 << 20;

static RANDOM: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut bytes = vec![0; 2 * MIB as usize];
    File::open("/dev/urandom").unwrap().read_exact(&mut bytes).unwrap();
    bytes
});

#[derive(Debug, Clone, Copy)]
pub struct Files {
    pub count: usize,
    pub size: u64,
    /// A MiB of data starts at every multiple of this offset. The rest are holes.
    pub stride: u64,
}

impl Files {
    pub fn data_mib(self) -> u64 {
        self.count as u64 * (self.size / self.stride)
    }

    pub fn paths(self, directory: &Path) -> Vec<PathBuf> {
        (0..self.count).map(|number| directory.join(number.to_string())).collect()
    }

    pub fn create(self, directory: &Path) {
        fs::create_dir(directory).unwrap();
        for (number, path) in self.paths(directory).iter().enumerate() {
            let file = File::create(path).unwrap();
            file.set_len(self.size).unwrap();
            for (offset, data) in self.blocks(number) {
                file.write_all_at(data, offset).unwrap();
            }
        }
    }

    pub fn check(self, directory: &Path) {
        let mut buffer = vec![0; self.size.min(MIB) as usize];
        for (number, path) in self.paths(directory).iter().enumerate() {
            let file = File::open(path).unwrap();
            assert_eq!(file.metadata().unwrap().len(), self.size);
            for (offset, data) in self.blocks(number) {
                file.read_exact_at(&mut buffer, offset).unwrap();
                assert!(buffer == data, "{} has wrong data at offset {offset}", path.display());
            }
        }
    }

    fn blocks(self, number: usize) -> impl Iterator<Item = (u64, &'static [u8])> {
        (0..self.size).step_by(self.stride as usize).map(move |offset| {
            let start = (number as u64 + offset / MIB) % MIB;
            (offset, &RANDOM[start as usize..][..self.size.min(MIB) as usize])
        })
    }
}

pub fn sync(directory: &Path) {
    rustix::fs::syncfs(File::open(directory).unwrap()).unwrap();
}

/// Drops the data below `directory` from the page cache, and returns the space that it takes in bytes.
pub fn evict(directory: &Path) -> u64 {
    let mut bytes = 0;
    // The S3 server deletes temporary files at any time.
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        let Ok(stat) = entry.metadata() else { continue };
        bytes += stat.blocks() * 512;
        if stat.is_dir() {
            bytes += evict(&entry.path());
        } else if stat.is_file()
            && let Ok(file) = File::open(entry.path())
        {
            rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed).unwrap();
        }
    }
    bytes
}
