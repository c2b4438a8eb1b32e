//! Movers that see different directories under one destination.

use super::*;

/// The directories that movers of one file system can find under the destination `/archive`.
struct Hosts {
    directory: tempfile::TempDir,
    files: Arc<ModelFileSystem>,
}

/// A mover whose `/archive` is a symbolic link, so that a test can change what is mounted there.
struct Mover<'a> {
    hosts: &'a Hosts,
    mount_point: PathBuf,
    archive: Archive,
}

impl Hosts {
    fn new() -> Self {
        Self { directory: tempfile::tempdir().unwrap(), files: ModelFileSystem::new(FileSystemId(1)) }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Starts a mover of archive 1, which the daemon permits to adopt an empty directory.
    fn start(&self, name: &str, directory: &str) -> Mover<'_> {
        let mover = self.configure(name, &[1], "/archive", directory);
        mover.archive.probe(Adopt::EvenIfEmpty).unwrap();
        mover
    }

    fn configure(&self, name: &str, archive_ids: &[u32], location: &str, directory: &str) -> Mover<'_> {
        let mount_point = self.path(&format!("{name}.mount"));
        let archive = open(&[Posix::new(&mount_point, Options::default())], &self.files)
            .with_views(vec![DestinationView::new(name, archive_ids, location)]);
        let mover = Mover { hosts: self, mount_point, archive };
        mover.mount(directory);
        mover
    }

    fn copy_directory(&self, from: &str, to: &str) {
        let mut copy = std::process::Command::new("cp");
        assert!(copy.arg("-aT").args([self.path(from), self.path(to)]).status().unwrap().success());
    }
}

impl Mover<'_> {
    fn mount(&self, directory: &str) {
        fs::create_dir_all(self.hosts.path(directory)).unwrap();
        let _ = fs::remove_file(&self.mount_point);
        std::os::unix::fs::symlink(directory, &self.mount_point).unwrap();
    }

    /// Probes, and returns whether the mover raises the alert.
    fn has_alert(&self) -> bool {
        self.archive.probe(Adopt::IfItHoldsCopies).unwrap();
        self.archive.split(0).is_some()
    }

    /// Returns whether an archive request has written its copy.
    fn archives(&self, object_id: u32) -> bool {
        let file = file_with(b"data");
        let fid = Fid::new(FID.seq, object_id, 0);
        match self.archive.store(fid, &file, &metadata(&file), &|| Ok(()), &Control::default()) {
            Ok(_) => true,
            Err(error) => {
                assert!(matches!(error, Error::Unavailable(_)), "{error}");
                assert!(!self.restores(object_id));
                false
            }
        }
    }

    fn restores(&self, object_id: u32) -> bool {
        let sources = self.archive.find_restore_sources(Fid::new(FID.seq, object_id, 0), &sized(4));
        sources.is_ok_and(|sources| sources.restore(&file_with(b""), &Control::default()).is_ok())
    }
}

#[test]
fn a_sighting_with_an_unknown_value_still_shows_a_split() {
    let hosts = Hosts::new();
    assert!(hosts.start("a", "nfs").archives(1));

    let root = crate::FileSystem::root_xattrs(&*hosts.files).unwrap().unwrap();
    for name in root.names().unwrap() {
        let name = name.to_str().unwrap();
        root.remove(name).unwrap();
        root.create(name, b"2 later format").unwrap();
    }

    assert!(hosts.start("b", "nfs").archives(2));
    hosts.copy_directory("nfs", "disk");
    for entry in fs::read_dir(hosts.path("disk/.coordinatool")).unwrap().map(|entry| entry.unwrap()) {
        if entry.file_name().to_string_lossy().starts_with("id-") {
            fs::remove_file(entry.path()).unwrap();
        }
    }
    assert_eq!(root.names().unwrap().len(), 1, "the second mover has recognized the sighting");
    assert!(hosts.start("c", "disk").has_alert());
}

#[test]
fn movers_that_start_without_the_mount_archive_nothing_until_both_have_it() {
    let hosts = Hosts::new();
    let (a, b) = (hosts.start("a", "disk-a"), hosts.start("b", "disk-b"));
    assert!(a.has_alert() && b.has_alert());

    // The requests that fail must not make the empty directories count as used.
    assert!(!a.archives(1) && !b.archives(2));
    a.mount("nfs");
    assert!(!a.archives(1) && !b.archives(2));
    a.archive.adopt_destination(0, Adopt::EvenIfEmpty).unwrap();
    assert!(a.has_alert() && b.has_alert());

    b.mount("nfs");
    assert!(!b.has_alert() && !a.has_alert());
    assert!(a.archives(1) && b.archives(2) && a.restores(2));
}

#[test]
fn a_request_notices_the_second_mover_before_the_next_probe() {
    for (first, second) in [("nfs", "disk"), ("disk", "nfs")] {
        let hosts = Hosts::new();
        let (a, b) = (hosts.start("a", first), hosts.start("b", second));
        assert!(!a.archives(1) && !b.archives(1));
        assert!(a.archive.split(0).is_some());

        [&a, &b].iter().for_each(|mover| mover.mount("nfs"));
        [&a, &b].iter().for_each(|mover| mover.archive.probe(Adopt::IfItHoldsCopies).unwrap());
        assert!(a.archives(1) && b.archives(2));
    }
}

#[test]
fn only_the_first_request_after_a_probe_reads_the_sightings() {
    let hosts = Hosts::new();
    let a = hosts.start("a", "nfs");
    assert!(a.archives(1));
    let before = hosts.files.root_openings();
    assert!((2..10).all(|object_id| a.archives(object_id)));
    assert_eq!(hosts.files.root_openings(), before);

    // The mover with the other directory stops at once, and the first one at its next probe.
    let b = hosts.configure("b", &[1], "/archive", "disk");
    b.archive.adopt_destination(0, Adopt::EvenIfEmpty).unwrap();
    assert!(!b.archives(10) && a.has_alert() && !a.archives(11));
}

#[test]
fn an_empty_mount_point_is_not_adopted_even_if_the_daemon_has_forgotten_the_archive() {
    let hosts = Hosts::new();
    let a = hosts.start("a", "nfs");
    assert!(a.archives(1));

    let rebooted = hosts.configure("b", &[1], "/archive", "disk");
    assert!(matches!(rebooted.archive.probe(Adopt::EvenIfEmpty), Err(Error::Unavailable(_))));
    assert_eq!(hosts.path("disk").read_dir().unwrap().count(), 0);
    assert!(!a.has_alert() && a.archives(2));
}

#[test]
fn a_single_mover_notices_a_marked_directory_below_its_mount_point() {
    let hosts = Hosts::new();
    let a = hosts.start("a", "disk");
    a.mount("nfs");
    a.archive.probe(Adopt::EvenIfEmpty).unwrap();
    assert!(a.archives(1));

    a.mount("disk");
    assert!(!a.archives(2) && a.has_alert());
    a.mount("nfs");
    assert!(!a.has_alert() && a.archives(2));
}

#[test]
fn copies_that_a_late_mount_hides_stop_the_archiving_until_they_are_moved() {
    let hosts = Hosts::new();
    let a = hosts.start("a", "disk");
    assert!(a.archives(1));

    a.mount("nfs");
    a.archive.adopt_destination(0, Adopt::EvenIfEmpty).unwrap();
    assert!(a.has_alert() && !a.archives(2));

    hosts.copy_directory("disk", "nfs");
    assert!(!a.has_alert() && a.archives(2) && a.restores(1));
}

#[test]
fn directories_that_older_movers_have_filled_are_found_and_still_serve_restores() {
    let hosts = Hosts::new();
    for (object_id, directory) in [(1, "disk-a"), (2, "disk-b")] {
        let mover = hosts.configure("old", &[1], "/archive", directory);
        let old = Mover { archive: mover.archive.with_views(Vec::new()), ..mover };
        old.archive.probe(Adopt::EvenIfEmpty).unwrap();
        assert!(old.archives(object_id));
    }

    let (a, b) = (hosts.start("a", "disk-a"), hosts.start("b", "disk-b"));
    assert!(!a.archives(3) && !b.archives(3));
    assert!(a.restores(1) && b.restores(2));

    // The mount alone hides the copies of `b`.
    b.mount("disk-a");
    assert!(a.has_alert() && b.has_alert());
}

#[test]
fn an_administrator_can_give_up_a_directory_but_not_while_a_mover_sees_it() {
    let hosts = Hosts::new();
    let a = hosts.start("a", "lost");
    assert!(a.archives(1));
    let b = hosts.configure("b", &[1], "/archive", "new");
    b.archive.adopt_destination(0, Adopt::EvenIfEmpty).unwrap();

    let forgotten = b.archive.forget_other_directories(0).unwrap();
    assert!(matches!(&forgotten[..], [Sighting { mover, is_used: true, .. }] if mover == "a"));
    assert!(!b.has_alert() && a.has_alert() && b.has_alert());

    a.mount("new");
    b.archive.forget_other_directories(0).unwrap();
    assert!(a.archives(2) && b.archives(3));
}

#[test]
fn an_archive_that_is_copied_to_new_storage_needs_no_command() {
    let hosts = Hosts::new();
    assert!(hosts.start("a", "old").archives(1));
    hosts.copy_directory("old", "new");

    let (a, b) = (hosts.start("a", "new"), hosts.start("b", "new"));
    assert!(a.archives(2) && b.archives(3) && b.restores(1));
}

#[test]
fn only_movers_with_a_common_archive_id_and_location_are_compared() {
    let cases: [(&[u32], &[u32], &str, bool); 6] = [
        (&[1], &[2], "/archive", false),
        (&[1], &[1], "/other", false),
        (&[1], &[1], "/archive/", true),
        (&[1, 2], &[2, 3], "/archive", true),
        (&[], &[2], "/archive", true),
        (&[2], &[], "/archive", true),
    ];
    for (first_ids, second_ids, location, is_split) in cases {
        let hosts = Hosts::new();
        let movers = [
            hosts.configure("a", first_ids, "/archive", "one"),
            hosts.configure("b", second_ids, location, "two"),
        ];
        movers.iter().for_each(|mover| mover.archive.probe(Adopt::EvenIfEmpty).unwrap());
        for mover in &movers {
            assert_eq!(mover.archives(1), !is_split, "{first_ids:?} {second_ids:?} {location}");
        }
    }
}

#[test]
fn the_stored_sample_is_read() {
    let hosts = Hosts::new();
    let (name, value) =
        include_str!("../../../../tests/data/formats/sighting-1.txt").split_once('=').unwrap();
    let root = hosts.files.root_xattrs().unwrap().unwrap();
    root.create(name, value.trim_end().as_bytes()).unwrap();

    let mover = hosts.configure("b", &[2], "/archive", "nfs");
    mover.archive.adopt_destination(0, Adopt::EvenIfEmpty).unwrap();
    assert!(mover.has_alert());
    fs::write(hosts.path("nfs/.coordinatool/id-00000000000000a7"), "").unwrap();
    assert!(!mover.has_alert());
}
