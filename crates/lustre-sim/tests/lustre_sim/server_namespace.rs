//! The changelog device, and the server's view of a directory tree that changes faster than it is notified.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{Seek, SeekFrom};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

use lustre_sim::control::Command;
use lustre_sim::protocol;
use proptest::prelude::*;

use crate::server::{Sim, WAIT_TIMEOUT};

fn start() -> Sim {
    let sim = Sim::start(&[]);
    sim.client.register_changelog_user(0, None).unwrap();
    sim
}

fn open_device(sim: &Sim) -> File {
    File::open(sim.client.root().join(protocol::changelog_device("testfs0-MDT0000"))).unwrap()
}

/// A parent, a name and the FID at that name, as `lfs changelog` prints them.
type Entry = [String; 3];

fn entries_from_changelog(sim: &Sim) -> BTreeSet<Entry> {
    let command = Command::PrintChangelog { first: 0, last: u64::MAX };
    let text =
        String::from_utf8(sim.client.command_as(&command, &[open_device(sim).as_fd()]).unwrap()).unwrap();
    let mut entries = BTreeSet::new();
    for line in text.lines() {
        let values: Vec<_> = line.split_whitespace().map(|word| word.rsplit('=').next().unwrap()).collect();
        let entry = |columns: [usize; 3]| columns.map(|column| values[column].to_owned());
        let [target, parent, name, source, old_parent, old_name] = [5, 9, 10, 11, 12, 13];
        match values[1] {
            "01CREAT" | "02MKDIR" | "03HLINK" => {
                assert!(entries.insert(entry([parent, name, target])), "{text}")
            }
            "06UNLNK" | "07RMDIR" => assert!(entries.remove(&entry([parent, name, target])), "{text}"),
            "08RENME" => {
                assert!(entries.remove(&entry([old_parent, old_name, source])), "{text}");
                entries.remove(&entry([parent, name, target]));
                entries.insert(entry([parent, name, source]));
            }
            _ => {}
        }
    }
    entries
}

fn entries_on_disk(sim: &Sim, directory: &Path) -> BTreeSet<Entry> {
    let fid = |path: &Path| sim.client.fid(path).unwrap().to_string();
    let mut entries = BTreeSet::new();
    for entry in
        fs::read_dir(directory).into_iter().flatten().flatten().filter(|entry| entry.file_name() != ".lustre")
    {
        entries.insert([fid(directory), entry.file_name().into_string().unwrap(), fid(&entry.path())]);
        entries.extend(entries_on_disk(sim, &entry.path()));
    }
    entries
}

fn any_path() -> impl Strategy<Value = String> {
    prop::collection::vec(prop::sample::select(&["a", "b", "c"][..]), 1..=3).prop_map(|names| names.join("/"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(8))]

    #[test]
    fn the_records_lead_to_the_true_tree(
        steps in prop::collection::vec((0..9, any_path(), any_path()), 600)
    ) {
        let sim = start();
        for (operation, first, second) in steps {
            let [first, second] = [first, second].map(|name| sim.path(&name));
            // Ignore errors, because many of the generated operations are impossible.
            let _ = match operation {
                0 => fs::write(first, "data"),
                1 | 2 => fs::create_dir(first),
                3..=5 => fs::rename(first, second),
                6 => fs::hard_link(first, second),
                7 => fs::remove_file(&first).or_else(|_| fs::remove_dir_all(first)),
                _ => sim.client.storage().map(drop).map_err(std::io::Error::other),
            };
        }
        prop_assert_eq!(entries_from_changelog(&sim), entries_on_disk(&sim, sim.client.root()));
    }
}

#[test]
fn a_file_that_is_moved_out_counts_as_deleted() {
    let sim = start();
    let file = sim.file("file", b"data");
    assert_eq!(entries_from_changelog(&sim).len(), 1);
    fs::rename(file, sim.dir.path().join("outside")).unwrap();
    let started = Instant::now();
    while !entries_from_changelog(&sim).is_empty() {
        assert!(started.elapsed() < WAIT_TIMEOUT, "no UNLNK record was logged");
        std::thread::sleep(Duration::from_millis(50));
    }
}

#[test]
fn the_device_returns_whole_records_until_the_first_end() {
    let sim = start();
    let mkdir = |name| fs::create_dir(sim.path(name)).unwrap();
    // The last byte of a record is the last byte of its name.
    let read = |device: &File, capacity: u64| {
        let reply =
            sim.client.ioctl("read", protocol::OP_READ_CHANGELOG, &capacity.to_ne_bytes(), device.as_fd());
        reply.unwrap().1.last().copied().map(char::from)
    };
    ["a", "b", "c"].into_iter().for_each(mkdir);
    let mut device = open_device(&sim);
    device.seek(SeekFrom::Start(2)).unwrap();
    assert_eq!(
        [16, 200, 4096, 4096].map(|capacity| read(&device, capacity)),
        [None, Some('b'), Some('c'), None]
    );
    mkdir("d");
    assert_eq!(read(&device, 4096), None);
    assert_eq!(read(&open_device(&sim), 4096), Some('d'));
}
