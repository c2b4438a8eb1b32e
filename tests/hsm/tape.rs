//! Placement of restores by a locator: a command, a web server or a mock Phobos library. The tests use real
//! processes on the embedded Lustre and check the order in which copytools receive the restores.

use std::fmt::Write as _;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::path::{Path, PathBuf};

use harness::{Daemon, FileSet, Mover, MoverSettings, Request, Settings, Testbed, write_program};

/// Returns the file numbers in the order in which the copytool received their restores.
fn restored(mover: &Mover<'_>, files: &FileSet<'_>) -> Vec<usize> {
    let fids = files.fids();
    let number = |fid: &str| {
        let same = |of: &String| of.trim_matches(['[', ']']) == fid.trim_matches(['[', ']']);
        fids.iter().position(same).expect("the FID belongs to a test file")
    };
    let journal = mover.journal();
    let received = journal.iter().filter(|step| step.step == "received" && step.action == "RESTORE");
    received.map(|step| number(&step.fid)).collect()
}

/// Returns the number of located requests that the daemon has logged.
fn located(daemon: &Daemon<'_>) -> usize {
    let log = daemon.log();
    let lines = harness::log::events(&log, "located");
    lines.iter().filter_map(|line| harness::log::field(line, "requests")?.parse::<usize>().ok()).sum()
}

/// Archives and releases files, and locks the daemon.
fn prepare<'bed>(bed: &'bed Testbed, daemon: &Daemon<'_>, count: u32) -> FileSet<'bed> {
    let files = FileSet::create(bed, 0..count);
    files.archive(&Request::default());
    files.wait_archived();
    files.release();
    daemon.lock(1);
    files
}

fn request_restores(daemon: &Daemon<'_>, files: &FileSet<'_>) {
    files.restore(&Request::default());
    daemon.wait_known(files.len() as u64);
}

fn settings() -> Settings {
    Settings::new().line("max_restore 1").line("tape_wait_ms 0")
}

/// Writes a locator script that looks up files in a table, as a site's script would. Returns the paths of the
/// script and the table.
fn table_program(bed: &Testbed) -> (PathBuf, PathBuf) {
    let table = bed.directory().join("table");
    let program = bed.directory().join("locate");
    let script = format!(
        "#!/bin/sh\nwhile read fid rest; do grep -F \"$fid\" {} || echo \"$fid\"; done\n",
        table.display()
    );
    write_program(&program, &script);
    (program, table)
}

fn write_table(table: &Path, files: &FileSet<'_>, place: impl Fn(usize) -> String) {
    let mut text = String::new();
    for (number, fid) in files.fids().iter().enumerate() {
        let _ = writeln!(text, "[{}] {}", fid.trim_matches(['[', ']']), place(number));
    }
    std::fs::write(table, text).unwrap();
}

/// With two tapes and two movers, each mover reads one tape from start to end.
#[test]
fn tapes_are_read_in_order_by_one_mover_each() {
    let bed = Testbed::start("tape-command");
    let (program, table) = table_program(&bed);
    let daemon = Daemon::start(&bed, &settings().line(format!("locator command {}", program.display())));
    let movers: Vec<_> = (0..2)
        .map(|number| MoverSettings::new(&bed, &format!("agent_{number}"), number + 1).start(&bed))
        .collect();
    let files = prepare(&bed, &daemon, 12);
    // Even-numbered files are on one tape and odd-numbered files on the other, in reverse order.
    write_table(&table, &files, |number| format!("T{} - {}", number % 2, 100 - number));
    request_restores(&daemon, &files);
    for number in 0..2 {
        daemon.wait_mover(&format!("agent_{number}"));
    }
    bed.wait("all restores are located", || located(&daemon) >= 12);
    daemon.lock(0);
    files.wait_restored();
    let orders: Vec<Vec<usize>> = movers.iter().map(|mover| restored(mover, &files)).collect();
    for order in &orders {
        assert_eq!(order.len(), 6, "{orders:?}");
        assert!(
            order.iter().all(|number| number % 2 == order[0] % 2),
            "each mover must read one tape: {orders:?}"
        );
        assert!(order.is_sorted_by(|a, b| a > b), "restores must be in tape order: {orders:?}");
    }
}

/// A locator that hangs or fails does not block restores.
#[test]
fn failing_locator_does_not_block_restores() {
    for (name, script) in [("hangs", "sleep 1000"), ("fails", "exit 1"), ("babbles", "echo what?")] {
        let bed = Testbed::start(&format!("tape-{name}"));
        let program = bed.directory().join("locate");
        write_program(&program, &format!("#!/bin/sh\n{script}\n"));
        let settings =
            settings().line(format!("locator command {}", program.display())).line("locator_timeout_ms 200");
        let daemon = Daemon::start(&bed, &settings);
        let _mover = MoverSettings::new(&bed, "agent_0", 1).start(&bed);
        let files = prepare(&bed, &daemon, 2);
        daemon.lock(0);
        files.restore(&Request::default());
        files.wait_restored();
        assert!(daemon.log().contains("locator"), "{}", daemon.log());
    }
}

/// Starts a web server that answers locator requests from `table`, and returns its URL.
fn serve(table: PathBuf) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/locate", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let mut length = 0;
            loop {
                let mut line = String::new();
                stream.read_line(&mut line).unwrap();
                if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().unwrap();
                }
                if line == "\r\n" {
                    break;
                }
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).unwrap();
            let question: serde_json::Value = serde_json::from_slice(&body).unwrap();
            let table = std::fs::read_to_string(&table).unwrap();
            let mut locations = Vec::new();
            for request in question["requests"].as_array().unwrap() {
                let fid = request["fid"].as_str().unwrap();
                let line = table.lines().find(|line| line.starts_with(fid)).unwrap();
                let host = line.rsplit_once(' ').unwrap().1;
                locations.push(serde_json::json!({"fid": fid, "host": host}));
            }
            let body = serde_json::json!({"locations": locations}).to_string();
            let answer = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len());
            stream.get_mut().write_all(answer.as_bytes()).unwrap();
        }
    });
    url
}

/// A restore goes to the host that the web server returns.
#[test]
fn http_locator_selects_the_host() {
    let bed = Testbed::start("tape-http");
    let table = bed.directory().join("table");
    let url = serve(table.clone());
    let daemon = Daemon::start(&bed, &settings().line(format!("locator http {url}")));
    let movers: Vec<_> = (0..2)
        .map(|number| MoverSettings::new(&bed, &format!("agent_{number}"), number + 1).start(&bed))
        .collect();
    let files = prepare(&bed, &daemon, 6);
    write_table(&table, &files, |number| format!("agent_{}", usize::from(number == 5)));
    daemon.lock(0);
    files.restore(&Request::default());
    files.wait_restored();
    let sorted = |mover: &Mover<'_>| {
        let mut numbers = restored(mover, &files);
        numbers.sort_unstable();
        numbers
    };
    assert_eq!((sorted(&movers[0]), sorted(&movers[1])), (vec![0, 1, 2, 3, 4], vec![5]));
}

/// Builds a mock `libphobos_store`. It locates an object named `HOST/...` on that host, and aborts the
/// process for `crash/...`.
fn build_phobos(bed: &Testbed, copies: bool) -> PathBuf {
    let copy = if copies { "const char *copy, " } else { "" };
    let text = format!(
        r#"
        #include <errno.h>
        #include <stdlib.h>
        #include <string.h>
        static int ready;
        int phobos_init(void) {{ ready = 1; return 0; }}
        int phobos_locate(const char *oid, const char *uuid, int version, const char *focus,
                          {copy}char **host, int *locks)
        {{
            const char *end = strchr(oid, '/');
            if (!ready || uuid || version)
                return -EINVAL;
            if (!strncmp(oid, "crash/", 6))
                abort();
            if (!end)
                return -ENOENT;
            *host = strndup(oid, end - oid);
            *locks = 1;
            return 0;
        }}
        "#
    );
    bed.compile_library("libphobos_store.so", &text)
}

fn name_object(files: &FileSet<'_>, number: u32, oid: &str) {
    let flags = rustix::fs::XattrFlags::empty();
    rustix::fs::setxattr(files.path(number), "user.oid", oid.as_bytes(), flags)
        .expect("extended attributes work");
}

/// Phobos returns the host for the file's object id. Both signatures of `phobos_locate` are tested.
#[test]
fn phobos_selects_the_host() {
    for (locator_kind, copies) in [("phobos", true), ("phobos-1.95", false)] {
        let bed = Testbed::start("tape-phobos");
        let library = build_phobos(&bed, copies);
        let settings = settings()
            .line(format!("locator {locator_kind} {}", library.display()))
            .line("locator_xattr user.oid");
        let daemon = Daemon::start(&bed, &settings);
        let movers: Vec<_> = (0..2)
            .map(|number| MoverSettings::new(&bed, &format!("agent_{number}"), number + 1).start(&bed))
            .collect();
        let files = prepare(&bed, &daemon, 4);
        for number in 0..4 {
            name_object(&files, number, &format!("agent_{}/an object", number % 2));
        }
        daemon.lock(0);
        files.restore(&Request::default());
        files.wait_restored();
        for (number, mover) in movers.iter().enumerate() {
            let order = restored(mover, &files);
            assert_eq!(order.len(), 2);
            assert!(order.iter().all(|file| file % 2 == number), "{order:?} on mover {number}");
        }
    }
}

/// A lookup that crashes the library is retried after the grace period, while the daemon keeps serving other
/// restores. A restore located on a disconnected mover waits for that mover.
#[test]
fn phobos_crashes_and_disconnected_hosts_are_tolerated() {
    let bed = Testbed::start("tape-crash");
    let library = build_phobos(&bed, true);
    let settings = settings()
        .line(format!("locator phobos {}", library.display()))
        .line("locator_xattr user.oid")
        .line("locator_batch 1")
        .line("locator_cache_ms 0")
        .line("client_grace_ms 500");
    let daemon = Daemon::start(&bed, &settings);
    let mover = MoverSettings::new(&bed, "agent_0", 1).start(&bed);
    let files = prepare(&bed, &daemon, 3);
    for (number, oid) in [(0, "crash/x"), (1, "agent_1/x"), (2, "agent_0/x")] {
        name_object(&files, number, oid);
    }
    daemon.lock(0);
    files.restore(&Request::default());
    files.part(2..3).wait_restored();
    bed.wait("the status lists the disconnected mover", || daemon.mover_status("agent_1").is_some());
    assert_eq!(restored(&mover, &files), [2], "the other two restores must not go to this mover");
    name_object(&files, 0, "agent_0/y");
    files.part(0..1).wait_restored();
    let other = MoverSettings::new(&bed, "agent_1", 2).start(&bed);
    files.wait_restored();
    assert_eq!((restored(&mover, &files), restored(&other, &files)), (vec![2, 0], vec![1]));
}

/// If the library cannot be loaded, restores go to any mover immediately, and the log gives the reason.
#[test]
fn restores_use_default_placement_without_the_library() {
    let bed = Testbed::start("tape-none");
    let settings = settings().line("locator phobos /nonexistent/libphobos_store.so");
    let daemon = Daemon::start(&bed, &settings);
    let _mover = MoverSettings::new(&bed, "agent_0", 1).start(&bed);
    let files = prepare(&bed, &daemon, 1);
    daemon.lock(0);
    files.restore(&Request::default());
    files.wait_restored();
    assert!(daemon.log().contains("/nonexistent/libphobos_store.so"), "{}", daemon.log());
}
