//! `ctool copy verify` and `ctool copy list`.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use harness::{Daemon, FileSet, MoverSettings, Request, Settings, Testbed, Value};

/// Configures the destinations `a` and `b` for archive 1, and `c` for archive 2. Archives the files 0 to 5 to
/// archive 1 and the file 7 to archive 2. The audit needs neither the daemon nor a mover, so both are stopped.
fn archived_files(bed: &Testbed) -> FileSet<'_> {
    let mut settings = Settings::new();
    for (id, name) in [(1, "a"), (1, "b"), (2, "c")] {
        let root = bed.directory().join(name);
        fs::create_dir(&root).unwrap();
        settings = settings.line(format!("destination {id} {}", root.display()));
    }
    let _daemon = Daemon::start(bed, &settings);
    let mover = MoverSettings::new(bed, "mover", 1).native().root("");
    for id in [1, 2] {
        assert!(mover.clone().archives(&[id]).argument("--adopt").command(bed).status().unwrap().success());
    }
    let _mover = mover.start(bed);
    let files = FileSet::create(bed, 0..8);
    files.part(0..6).archive(&Request::archive(1));
    files.part(7..8).archive(&Request::archive(2));
    bed.wait("the files are archived", || files.archived() == 7);
    files
}

fn copy_of(bed: &Testbed, destination: &str, number: u32) -> PathBuf {
    bed.directory()
        .join(format!("{destination}/shadow/tests{}/file.{number}", number % 2))
        .canonicalize()
        .unwrap()
}

/// Runs `copy VERB ... PATH`, checks the exit code, and returns both output streams.
fn run(bed: &Testbed, words: &str, path: &str, code: i32) -> String {
    let path = bed.mount(0).join(path);
    let arguments: Vec<&str> = ["copy"].into_iter().chain(words.split(' ')).chain(path.to_str()).collect();
    let output = bed.client_with_lustre(&arguments, "");
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    println!("$ copy {words}\n{text}");
    assert_eq!(output.status.code(), Some(code));
    text.replace(&format!("{}/", bed.mount(0).canonicalize().unwrap().display()), "")
}

#[test]
fn missing_cut_and_changed_copies_are_found() {
    let bed = Testbed::start("audit");
    let files = archived_files(&bed);
    files.part(0..1).release();
    assert!(run(&bed, "verify --checksum", "", 0).starts_with("7 files good"));
    let listed = run(&bed, "list", "tests0/file.0", 0);
    assert!(
        listed.contains(copy_of(&bed, "b", 0).to_str().unwrap()) && listed.contains("6 bytes, crc64nvme:")
    );

    for destination in ["a", "b"] {
        fs::remove_file(copy_of(&bed, destination, 0)).unwrap();
        fs::write(copy_of(&bed, destination, 1), "foo").unwrap();
    }
    fs::write(copy_of(&bed, "b", 2), "bar.2\n").unwrap();
    fs::write(files.path(3), "modified").unwrap();
    let by_length = run(&bed, "verify", "", 1);
    for expected in ["LOST: tests0/file.0: ", "unprotected: tests1/file.1: ", "4 files good"] {
        assert!(by_length.contains(expected), "{expected}");
    }
    assert!(run(&bed, "verify --checksum", "", 1).contains("degraded: tests0/file.2: "));
    assert!(run(&bed, "verify --archive 2", "", 0).starts_with("1 file good"));
    assert!(run(&bed, "list", "tests1/file.3", 0).contains("copy 2"));
    let json = run(&bed, "list --json", "tests1/file.1", 1);
    let json: Value = json.lines().next().unwrap().parse().unwrap();
    assert_eq!(json["copies"][1]["state"], "damaged");
    assert_ne!(files.states()[0] & harness::RELEASED, 0);
}

#[test]
fn skipped_work_is_not_a_success() {
    let bed = Testbed::start("audit-skips");
    archived_files(&bed);
    run(&bed, "verify", "tests0/file.6", 3);
    run(&bed, "verify", "typo", 1);
    run(&bed, "list", "typo", 1);
    run(&bed, "verify --checksum --bandwidth fast", "", 2);
    assert!(run(&bed, "verify", bed.directory().join("a").to_str().unwrap(), 1).contains("Lustre"));

    let copy = copy_of(&bed, "c", 7);
    fs::remove_file(&copy).unwrap();
    fs::write(&copy, "foo.7\n").unwrap();
    // Like a file that only another tool has archived. Without root, it has no reference anyway.
    let _ = rustix::fs::removexattr(bed.mount(0).join("tests1/file.7"), "trusted.coordinatool.copy.1");
    assert!(run(&bed, "verify --checksum", "", 0).contains("1 of them checked only by length"));
    bed.configure(&Settings::new().line(format!("destination 2 {}/c", bed.directory().display())));
    assert!(run(&bed, "verify", "", 1).contains("6 files unchecked"));
}

#[test]
fn a_run_stops_at_an_unavailable_archive_and_resumes_with_its_findings() {
    let bed = Testbed::start("audit-resume");
    archived_files(&bed);
    let path = |name| bed.directory().join(name);
    let verify = format!("verify --resume {}", path("position").display());
    fs::remove_file(copy_of(&bed, "a", 0)).unwrap();
    fs::rename(path("c"), path("unmounted")).unwrap();
    assert!(run(&bed, &verify, "", 1).contains("is unavailable"));
    fs::rename(path("unmounted"), path("c")).unwrap();
    assert!(run(&bed, &format!("{verify} --checksum"), "", 1).contains("other options"));

    // Delete the copy of a file that the first run has already checked.
    fs::remove_file(copy_of(&bed, "a", 2)).unwrap();
    let resumed = run(&bed, &verify, "", 1);
    assert!(resumed.contains("degraded: tests0/file.0") && resumed.contains("6 files good"));
    assert!(!path("position").exists());
    assert!(run(&bed, &verify, "", 1).contains("5 files good"));
}

#[test]
fn files_and_bytes_per_second_are_limited() {
    let bed = Testbed::start("audit-rate");
    archived_files(&bed);
    // There are 8 files, and 78 bytes in their copies.
    for words in ["verify --rate 6", "verify --checksum --bandwidth 0.06K"] {
        let start = Instant::now();
        run(&bed, words, "", 0);
        assert!(start.elapsed() > Duration::from_secs(1), "{words}");
    }
}
