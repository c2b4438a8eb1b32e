//! Archive, release and remove rules.

use std::fs;
use std::io::{Read, Write};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::{Duration, Instant};

use harness::policy::Engine;
use harness::{
    Daemon, FileSet, Gate, MoverSettings, RELEASED, Request, Settings, Testbed, copy_path, flip_bit, json,
};

use super::{ARCHIVE, RELEASE, archived_files, released, remove_after, start_hsm};

#[test]
fn scan_only_mode_finds_new_files_in_the_next_scan() {
    let bed = Testbed::start("policy-scan-only");
    let _hsm = start_hsm(&bed);
    let mut engine = Engine::new(&bed, "policy", &format!("changelog_user: none\n{ARCHIVE}"));
    engine.spawn();
    engine.wait_scanned();
    let files = FileSet::create(&bed, 0..4);
    assert_eq!(engine.run("archive")["selected"]["files"], 0);
    engine.act("scan");
    files.wait_archived();
}

#[test]
fn a_release_rule_makes_dry_runs_until_it_is_enabled_and_after_each_change() {
    let bed = Testbed::start("policy-dry-run");
    let _hsm = start_hsm(&bed);
    let files = archived_files(&bed, 2);
    let mut engine = Engine::start(&bed, &format!("exclude: name == \"file.1\"\n{RELEASE}"));
    let report = engine.run("release");
    assert!(report["end"] == "dry_run" && report["selected"]["files"] == 1, "{report}");
    assert_eq!(released(&files), [false, false]);
    engine.enable("release");
    engine.run("release");
    assert_eq!(released(&files), [true, false]);

    let reviewed = json!({"definition": engine.rule("release")["definition"]});
    engine.reload(RELEASE);
    assert_eq!(engine.post("rules/release/enable", &reviewed).code, 409);
    assert_eq!(engine.run("release")["end"], "dry_run");
    assert_eq!(released(&files), [true, false]);
    engine.enable("release");
    engine.run("release");
    assert_eq!(released(&files), [true, true]);
    files.restore(&Request::default());
    files.wait_restored();
    files.check_contents();
}

#[test]
fn a_file_with_a_running_remove_is_not_released() {
    let bed = Testbed::start("policy-removing");
    let daemon = Daemon::start(&bed, &Settings::new());
    let gate = Gate::open_for_all(&bed, "gate");
    let _mover = MoverSettings::new(&bed, "mover", 1).behind(&gate).start(&bed);
    let files = archived_files(&bed, 2);
    let engine = Engine::start(&bed, RELEASE);
    gate.close();
    daemon.wait_known(0);
    files.part(0..1).remove(&Request::default());
    daemon.wait_known(1);
    engine.enable("release");
    engine.run("release");
    assert_eq!(released(&files), [false, true]);
}

#[test]
fn the_copy_of_a_deleted_file_is_removed_after_the_grace_period() {
    let bed = Testbed::start("policy-remove");
    let (_daemon, mover) = start_hsm(&bed);
    let files = archived_files(&bed, 2);
    let copies: Vec<_> = files.fids().iter().map(|fid| copy_path(mover.archive(), fid)).collect();
    let engine = Engine::start(&bed, &remove_after("6s"));
    engine.enable("expire");
    let deleted = Instant::now();
    fs::remove_file(files.path(0)).unwrap();
    bed.wait("the copy is removed", || !copies[0].exists());
    // The engine counts whole seconds.
    assert!(deleted.elapsed() >= Duration::from_secs(5));
    bed.wait("the run counts the removal", || engine.rule("expire")["total_done"]["files"] == 1);
    assert!(copies[1].exists());
}

#[test]
fn copies_are_removed_from_the_right_archive_if_the_engine_has_never_read_their_files() {
    let bed = Testbed::start("policy-remove-unread");
    let destination = format!("destination 1 {}", bed.directory().join("archive").display());
    let _daemon = Daemon::start(&bed, &Settings::new().line(destination));
    let ours = MoverSettings::new(&bed, "mover", 1).native().archives(&[1]).start(&bed);
    let other = MoverSettings::new(&bed, "other", 2).archives(&[2]).own_archive(&bed).start(&bed);
    let policy = format!("{}\n  - {{name: tape, action: archive, archive_id: 2}}", remove_after("1s"));
    let mut engine = Engine::start(&bed, &policy);
    engine.enable("expire");
    engine.stop();

    // Only the destination shows where the first copies are, and only the rule where the others are.
    let files = FileSet::create(&bed, 0..16);
    files.part(0..8).archive(&Request::archive(1));
    files.part(8..16).archive(&Request::archive(2));
    files.wait_archived();
    let copies: Vec<_> = files.part(0..8).fids().iter().map(|fid| copy_path(ours.archive(), fid)).collect();
    assert!(copies.iter().all(|copy| copy.exists()) && other.copies() == 8);
    files.paths().iter().for_each(|path| fs::remove_file(path).unwrap());

    engine.spawn();
    bed.wait("all removals are done", || engine.rule("expire")["total_done"]["files"] == 16);
    assert_eq!((copies.iter().filter(|copy| copy.exists()).count(), other.copies()), (0, 0));
}

#[test]
fn a_file_that_is_moved_to_an_excluded_place_during_its_release_is_restored() {
    let bed = Testbed::start("policy-late-move");
    let _hsm = start_hsm(&bed);
    let files = archived_files(&bed, 2);
    let protected = bed.mount(0).join("protected");

    // The engine queries the daemon between its last inspection and the release. This proxy moves the file then.
    let socket = bed.directory().join("proxy.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let (daemon, from, to) = (bed.api_socket(), files.path(0).to_owned(), protected.clone());
    std::thread::spawn(move || {
        for client in listener.incoming() {
            let (client, server) = (client.unwrap(), UnixStream::connect(&daemon).unwrap());
            let (from, to) = (from.clone(), to.clone());
            std::thread::spawn(move || forward(&client, &server, || drop(fs::rename(&from, &to))));
        }
    });

    let policy = format!("hsm_daemon: {}\nexclude: name == protected\n{RELEASE}", socket.display());
    let engine = Engine::start(&bed, &policy);
    engine.enable("release");
    engine.run("release");
    assert_eq!(engine.rule("release")["total_done"]["files"], 2);

    let is_released = |path: &Path| bed.lustre().client().state(path).unwrap().flags & RELEASED != 0;
    bed.wait("the moved file is restored", || !is_released(&protected));
    assert!(is_released(&files.path(1)));
}

/// Connects a client to the daemon's API, and calls `before_query` when the client asks for the requests of files.
fn forward(mut client: &UnixStream, mut server: &UnixStream, before_query: impl Fn()) {
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let _ = std::io::copy(&mut server, &mut client);
            let _ = client.shutdown(Shutdown::Both);
        });

        let mut buffer = [0; 4096];
        while let Ok(length @ 1..) = client.read(&mut buffer) {
            if String::from_utf8_lossy(&buffer[..length]).contains("/hsm/files") {
                before_query();
            }
            let _ = server.write_all(&buffer[..length]);
        }
        let _ = server.shutdown(Shutdown::Both);
    });
}

#[test]
fn the_engine_reads_only_the_large_copies_that_have_changed_since_the_mover_read_them() {
    const DIRTY: u32 = 0x2;
    const LARGE_BYTES: usize = 16 << 20;
    let bed = Testbed::start("policy-read-back");
    let (_daemon, mover) = start_hsm(&bed);
    let files = FileSet::create(&bed, 0..2);
    fs::write(files.path(0), vec![1; LARGE_BYTES]).unwrap();
    fs::write(files.path(1), vec![2; 1 << 20]).unwrap();
    let release_rule = RELEASE.strip_prefix("rules:").unwrap();
    let mut engine = Engine::start(&bed, &format!("{ARCHIVE}{release_rule}"));
    files.wait_archived();
    files.wait_ended();

    let counters = format!("/proc/{}/io", engine.process().id());
    let bytes_read = || -> usize {
        let text = fs::read_to_string(&counters).unwrap();
        text.lines().find_map(|line| line.strip_prefix("rchar: ")).unwrap().parse().unwrap()
    };
    engine.act("rules/archive/pause");
    flip_bit(&copy_path(mover.archive(), &files.fids()[1]));
    let before = bytes_read();
    engine.enable("release");
    bed.wait("the release rule has judged both files", || {
        engine.run("release");
        released(&files)[0] && files.states()[1] & DIRTY != 0
    });

    assert_eq!(released(&files), [true, false]);
    assert!(bytes_read() - before < LARGE_BYTES);
}
