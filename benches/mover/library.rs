//! Calls a destination as the mover does, but for plain files. The time then depends only on the destination, and
//! not on the embedded Lustre, whose calls cost more CPU time than the copies.

use std::collections::HashMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{LazyLock, Mutex};
use std::thread;

use coordinatool_archive::posix::{self, Posix};
use coordinatool_archive::{
    Adopt, Attributes, Control, Destination, Fid, Generation, Metadata, NewCopy, Purpose, Version,
};

const SEQUENCE: u64 = 0x2_0000_0401;
/// The size of a layout with one stripe.
const LAYOUT_BYTES: usize = 56;

/// Stands in for the references that the mover stores on the Lustre files.
static REFERENCES: LazyLock<Mutex<HashMap<Fid, Version>>> = LazyLock::new(Mutex::default);

type Operation = fn(&dyn Destination, Fid, &Path, &Control);

pub fn open(location: &str, is_s3: bool) -> Box<dyn Destination> {
    let destination: Box<dyn Destination> = if is_s3 {
        Box::new(coordinatool_archive_s3::open(location, "bench").unwrap())
    } else {
        Box::new(Posix::new(Path::new(location), posix::Options::default()))
    };
    destination.probe(Adopt::EvenIfEmpty).unwrap();
    destination
}

pub fn for_each_file(destination: &dyn Destination, paths: &[PathBuf], concurrency: usize, copy: Operation) {
    let control = Control::default();
    let next = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..concurrency {
            scope.spawn(|| {
                loop {
                    let index = next.fetch_add(1, Ordering::Relaxed);
                    let Some(path) = paths.get(index) else { break };
                    copy(destination, Fid::new(SEQUENCE, index as u32 + 1, 0), path, &control);
                }
            });
        }
    });
}

pub fn archive(destination: &dyn Destination, fid: Fid, path: &Path, control: &Control) {
    let file = File::open(path).unwrap();
    let attributes = Attributes::from(&file.metadata().unwrap());
    let metadata = Metadata {
        attributes,
        path: Some(Path::new("data").join(path.file_name().unwrap())),
        layout: Some(vec![1; LAYOUT_BYTES]),
        ..Metadata::default()
    };

    let generation = Generation(1);
    let approve = |checksum| {
        let version = Version { generation, size: attributes.size, checksum, mtime: attributes.mtime };
        REFERENCES.lock().unwrap().insert(fid, version);
        Ok(())
    };
    let new =
        NewCopy { fid, file: &file, metadata: &metadata, generation, checksum: None, approve: &approve };
    destination.store(&new, control).unwrap();
}

pub fn restore(destination: &dyn Destination, fid: Fid, path: &Path, control: &Control) {
    let reference = REFERENCES.lock().unwrap()[&fid];
    let copy = destination.find(fid, Some(reference), Purpose::Read).unwrap().unwrap();
    destination.layout(&copy).unwrap();

    let file = File::create(path).unwrap();
    assert_eq!(destination.read(&copy, Some(&file), control), Ok(reference.checksum));
    file.set_len(reference.size).unwrap();
    file.sync_all().unwrap();
}
