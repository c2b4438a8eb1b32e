//! The administrator commands of the command line, on the embedded Lustre with unmodified copytools. The
//! tests check the MDTs' ledger and the commands' output.

use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Output, Stdio};

use harness::ledger::{Entry, Status};
use harness::{Daemon, FileSet, Gate, MoverSettings, Request, Settings, Step, Testbed, Value};

/// The exit code and output of a command.
struct Run {
    code: i32,
    out: String,
    err: String,
}

impl Run {
    fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {}{}", self.out, self.err))
    }
}

fn command(bed: &Testbed, arguments: &[&str]) -> Command {
    let mut command = Command::new(bed.programs().path("coordinatool-client"));
    command.args(arguments).env("COORDINATOOL_CONF", bed.configuration());
    // The client needs the embedded Lustre's ioctls to convert paths to FIDs.
    command.env("LD_PRELOAD", bed.liblustreapi()).env_remove("COORDINATOOL_API_SOCKET").env("TZ", "UTC");
    command
}

fn read(output: Output) -> Run {
    Run {
        code: output.status.code().unwrap_or(-1),
        out: String::from_utf8_lossy(&output.stdout).into_owned(),
        err: String::from_utf8_lossy(&output.stderr).into_owned(),
    }
}

fn client(bed: &Testbed, arguments: &[&str]) -> Run {
    read(command(bed, arguments).stdin(Stdio::null()).output().unwrap())
}

/// Runs the client, asserts that it succeeds, and returns its stdout.
fn client_ok(bed: &Testbed, arguments: &[&str]) -> String {
    let run = client(bed, arguments);
    assert_eq!(run.code, 0, "{arguments:?}: {}{}", run.out, run.err);
    run.out
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn mover(bed: &Testbed, id: &str, mount: usize) -> MoverSettings {
    MoverSettings::new(bed, id, mount).own_archive(bed)
}

/// `explain` shows why a request is queued, given a path or a FID. After the request has completed, it shows
/// the outcome.
#[test]
fn explain_shows_the_wait_reason_and_the_outcome() {
    let bed = Testbed::start("explain");
    let daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 1..3);
    files.archive(&Request { archive_id: Some(2), data: b"tag=a".to_vec() });
    daemon.wait_known(2);
    let path = files.path(1);
    let fid = files.fids()[0].clone();
    let said = client_ok(&bed, &["explain", text(&path)]);
    assert!(said.contains("ARCHIVE for archive 2") && said.contains("queued"), "{said}");
    assert!(said.contains("no connected mover serves archive 2"), "{said}");
    assert_eq!(said.replace(text(&path), "").trim(), client_ok(&bed, &["explain", &fid]).trim());
    let status = client_ok(&bed, &["status"]);
    assert!(
        status.contains("CRITICAL") && status.contains("no connected mover serves this archive"),
        "{status}"
    );

    // A mover for another archive id does not change the reason.
    let _other = mover(&bed, "other", 1).archives(&[1]).start(&bed);
    daemon.wait_mover("other");
    assert!(client_ok(&bed, &["explain", text(&path)]).contains("no connected mover serves archive 2"));
    let gate = Gate::closed_for_all(&bed, "two");
    let _two = mover(&bed, "two", 2).archives(&[2]).behind(&gate).start(&bed);
    bed.wait("the mover is running both requests", || daemon.status()["running_archive"] == 2);
    let why = client_ok(&bed, &["explain", text(&path)]);
    assert!(why.contains("mover two has been running the request"), "{why}");
    gate.open();
    files.wait_archived();
    let after = bed.wait_for("the request has left the daemon", || {
        let run = client(&bed, &["explain", text(&path)]);
        (run.code == 3).then_some(run.out)
    });
    assert!(
        after.contains("has no request for this file")
            && after.contains("ARCHIVE for archive 2, done on two"),
        "{after}"
    );
    let history = client(&bed, &["history", text(&path), "--json"]).json();
    assert_eq!((&history[0]["outcome"], &history[0]["status"]), (&"done".into(), &0.into()), "{history}");
    assert_eq!(history[0]["mover"], "two");
    let told = client_ok(&bed, &["history", "--mover", "two"]);
    assert!(told.contains(&fid) && told.contains("holds 2 of at most 10000 requests, since "), "{told}");
    assert_eq!(client(&bed, &["history", "--failed"]).code, 3);
}

/// Long-term history is kept in record files, which the client reads without the daemon, whether or not they
/// are compressed.
#[test]
fn completed_requests_are_read_from_the_record() {
    let bed = Testbed::start("record");
    let record = bed.directory().join("record");
    let settings = Settings::new().line(format!("record_dir {}", record.display())).line("history_size 0");
    let mut daemon = Daemon::start(&bed, &settings);
    let _mover = mover(&bed, "m0", 1).start(&bed);
    let files = FileSet::create(&bed, 0..4);
    files.archive(&Request { archive_id: Some(1), data: b"tag=a".to_vec() });
    files.wait_archived();
    files.wait_ended();
    daemon.stop();
    let packed = std::fs::read_dir(&record).unwrap().next().unwrap().unwrap().path();
    assert!(Command::new("gzip").arg(&packed).status().unwrap().success());
    daemon.start_again();
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    files.wait_ended();
    daemon.wait_known(0);
    daemon.stop();
    let ended = |more: &[&str]| -> Vec<Value> {
        let run = client(&bed, &[&["history", "--since", "1h", "--json"], more].concat());
        run.out.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };
    let all = ended(&[]);
    assert_eq!(all.len(), 8, "{all:?}");
    let archives = ended(&["--action", "archive", "-A", "1"]);
    assert!(archives.len() == 4 && archives.iter().all(|end| end["data"]["text"] == "tag=a"), "{archives:?}");
    let of_file = client_ok(&bed, &["history", text(&files.path(1)), "--since", "1h", "--action", "archive"]);
    assert!(of_file.contains(&files.fids()[1]) && of_file.contains("(1 of 1 recorded in "), "{of_file}");
    assert_eq!(client(&bed, &["history", "--since", "1h", "--failed"]).code, 3);
    assert_eq!(client(&bed, &["history", "--until", "1d"]).code, 3);
}

/// A policy engine queries how many more requests an archive can accept.
#[test]
fn capacity_shows_how_many_requests_an_archive_accepts() {
    let bed = Testbed::start("room");
    let daemon = Daemon::start(&bed, &Settings::new());
    let room = |most: &str| {
        let run = client(&bed, &["room", "--archive", "1", "--most", most]);
        (run.code, run.out.trim().to_owned(), run.err)
    };
    let (code, out, err) = room("10");
    assert!((code, &*out) == (3, "0") && err.contains("no mover is available"), "{err}");
    let gate = Gate::closed_for_all(&bed, "m0");
    let _mover = mover(&bed, "m0", 1).behind(&gate).start(&bed);
    daemon.wait_mover("m0");
    let files = FileSet::create(&bed, 0..4);
    files.archive(&Request::archive(1));
    daemon.wait_known(4);
    assert_eq!(room("10"), (0, "6".to_owned(), String::new()));
    assert_eq!(room("4").0, 3);
    daemon.lock(1);
    assert!(room("10").2.contains("locked"));
    daemon.lock(0);
    gate.open();
    files.wait_archived();
}

/// Returns whether the request was cancelled while queued: it failed with EALREADY, which leaves the file's
/// state unchanged.
fn was_cancelled_while_queued(entry: &Entry) -> bool {
    entry.status == Status::Failed && i32::from(entry.errno()) == libc::EALREADY
}

/// `cancel` completes queued requests on the MDT immediately, and cancels running requests through their
/// mover.
#[test]
fn cancel_handles_queued_and_running_requests() {
    let bed = Testbed::start("cancel");
    let daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "all");
    let mover = mover(&bed, "m1", 1).behind(&gate).argument("--ack-cancel").start(&bed);
    daemon.wait_mover("m1");
    let files = FileSet::create(&bed, 1..9);
    files.archive(&Request::data("tag=a"));
    bed.wait("three requests are running", || {
        daemon.status()["running_archive"] == 3 && daemon.status()["pending_archive"] == 5
    });

    // Without a terminal for the confirmation, nothing is cancelled.
    let asked = client(&bed, &["cancel", "--hint", "tag=a"]);
    assert_eq!(asked.code, 2, "{}", asked.err);
    assert!(
        asked.out.contains("8 requests: 5 queued, 3 running") && asked.err.contains("-y"),
        "{}",
        asked.out
    );
    let preview = client(&bed, &["cancel", "--hint", "tag=a", "--dry-run", "--json"]).json();
    assert_eq!((&preview["selected"], &preview["waiting"]), (&8.into(), &5.into()), "{preview}");
    assert_eq!(daemon.status()["pending_archive"], 5);
    assert_eq!(client(&bed, &["cancel", "--hint", "tag=b", "-y"]).code, 3);
    assert_eq!(client(&bed, &["cancel", "-y"]).code, 2);

    // Cancel one request by path.
    let waiting: Vec<Value> =
        serde_json::Deserializer::from_str(&client_ok(&bed, &["requests", "--state", "queued", "--json"]))
            .into_iter()
            .map(Result::unwrap)
            .collect();
    assert_eq!(waiting.len(), 5);
    let fid = waiting[0]["fid"].as_str().unwrap();
    let at = files
        .fids()
        .iter()
        .position(|known| known.trim_matches(['[', ']']) == fid.trim_matches(['[', ']']))
        .unwrap();
    let path = files.paths()[at].clone();
    client_ok(&bed, &["cancel", text(&path), "-y", "--wait"]);
    let of_file = || {
        files
            .entries()
            .into_iter()
            .find(|entry| entry.action == "ARCHIVE" && format!("[{}]", entry.fid) == fid)
    };
    bed.wait("the request is cancelled on the MDT", || {
        of_file().is_some_and(|entry| was_cancelled_while_queued(&entry))
    });

    // Cancel all remaining requests. The mover acknowledges the cancels of its running requests.
    let wait = command(&bed, &["cancel", "--all", "-y", "--wait"])
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .spawn();
    let mut wait = wait.unwrap();
    bed.wait("no request is queued", || daemon.status()["pending_archive"].is_null());
    let told = |step: &Step| step.action == "CANCEL" && step.step == "ended";
    bed.wait("the mover has acknowledged the cancels", || {
        mover.journal().iter().filter(|step| told(step)).count() == 3
    });
    gate.open();
    assert!(wait.wait().unwrap().success());
    daemon.wait_known(0);
    let ended = files.wait_ended();
    let archives: Vec<&Entry> = ended.iter().filter(|entry| entry.action == "ARCHIVE").collect();
    assert!(archives.iter().all(|entry| entry.accepted_ends == 1), "{archives:?}");
    // The running requests were completed by their mover with ECANCELED.
    assert_eq!(archives.iter().filter(|entry| was_cancelled_while_queued(entry)).count(), 5, "{archives:?}");
    assert_eq!(archives.iter().filter(|entry| entry.errno() == 125).count(), 3, "{archives:?}");
    assert!(client_ok(&bed, &["history", "-n", "20"]).matches("cancelled").count() >= 5);
}

/// `retry --wait` resubmits failed requests and waits for their outcome.
#[test]
fn retry_waits_for_the_outcome() {
    let bed = Testbed::start("retry");
    let daemon = Daemon::start(&bed, &Settings::new());
    let bad = mover(&bed, "bad", 1).argument("--fail").argument("5").start(&bed);
    daemon.wait_mover("bad");
    let files = FileSet::create(&bed, 1..4);
    files.archive(&Request::data("tag=a"));
    bed.wait("all requests have failed", || daemon.status()["done_archive"].as_u64() >= Some(3));
    assert_eq!(client(&bed, &["retry", "--hint", "tag=b", "--wait"]).code, 3);
    // The failing mover is the only one, so the requests fail again.
    let run = client(&bed, &["retry", "--all", "--wait", "--json"]);
    let report = run.json();
    assert_eq!((run.code, &report["selected"], &report["ended"]), (1, &3.into(), &0.into()), "{report}");
    assert_eq!(report["failed"][0]["failures"], 2, "{report}");
    let page = client_ok(&bed, &["movers", "--json"]);
    let movers: Value = serde_json::from_str(&page).unwrap();
    assert_eq!(movers[0]["errors"], serde_json::json!([{"errno": 5, "count": 6}]), "{page}");
    drop(bad);
    let _good = mover(&bed, "good", 2).start(&bed);
    daemon.wait_mover("good");
    client_ok(&bed, &["drain", "bad"]);
    let said = client_ok(&bed, &["retry", "--all", "--wait"]);
    assert!(said.contains("resubmitting 3 requests") && said.contains("3 requests succeeded"), "{said}");
    files.wait_archived();
    assert_eq!(client(&bed, &["dead-letters"]).code, 3);
}

/// A limit set by an operator survives a restart and appears in the output.
#[test]
fn a_mover_is_limited_by_an_operator() {
    let bed = Testbed::start("limit");
    let mut daemon = Daemon::start(&bed, &Settings::new());
    assert!(client_ok(&bed, &["limit", "m1", "2"]).contains("limited to 2 requests"));
    daemon.wait_stored();
    daemon.crash_and_restart();
    let gate = Gate::closed_for_all(&bed, "all");
    let _mover = mover(&bed, "m1", 1).behind(&gate).start(&bed);
    daemon.wait_mover("m1");
    let files = FileSet::create(&bed, 1..6);
    files.archive(&Request::default());
    bed.wait("two requests are running", || {
        daemon.status()["running_archive"] == 2 && daemon.status()["pending_archive"] == 3
    });
    let said = client_ok(&bed, &["explain", &waiting_fid(&bed)]);
    assert!(said.contains("mover m1 is at the limit set by") && said.contains("(2 running)"), "{said}");
    assert!(client_ok(&bed, &["movers"]).contains("limited to 2 requests"));
    client_ok(&bed, &["limit", "m1", "off"]);
    bed.wait("all requests are running", || daemon.status()["running_archive"] == 5);
    gate.open();
    files.wait_archived();
    assert_eq!(client(&bed, &["limit", "m1", "some"]).code, 2);
}

/// The events command prints each stage of a request.
#[test]
fn events_command_prints_request_events() {
    let bed = Testbed::start("events");
    let daemon = Daemon::start(&bed, &Settings::new());
    let _mover = mover(&bed, "m1", 1).start(&bed);
    daemon.wait_mover("m1");
    // Raise an alert; its line shows that the client has subscribed.
    client_ok(&bed, &["drain", "other"]);
    let mut child =
        command(&bed, &["events", "-n", "4"]).stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut out = std::io::BufReader::new(child.stdout.take().unwrap());
    let mut first = String::new();
    std::io::BufRead::read_line(&mut out, &mut first).unwrap();
    assert!(first.contains("raised      WARNING drained: mover other is drained"), "{first}");
    let files = FileSet::create(&bed, 1..2);
    files.archive(&Request::default());
    let mut rest = String::new();
    out.read_to_string(&mut rest).unwrap();
    let want = ["admitted    ARCHIVE", "sent        ARCHIVE", "done        ARCHIVE"];
    let lines: Vec<&str> = rest.lines().collect();
    assert_eq!(lines.len(), 3, "{rest}");
    for (line, want) in lines.iter().zip(want) {
        assert!(line.contains(want) && line.contains(&files.fids()[0]), "{line}");
    }
    assert!(lines[1].ends_with("to m1") && lines[2].ends_with("on m1"), "{rest}");
    assert!(child.wait().unwrap().success());
}

/// On a terminal, `cancel` prompts for confirmation and proceeds only after a yes.
#[test]
fn cancel_prompts_on_a_terminal() {
    let bed = Testbed::start("ask");
    let daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 1..3);
    files.archive(&Request::default());
    daemon.wait_known(2);
    let answer = |word: &str| {
        let line = "\"$CLIENT\" cancel --all";
        let mut script = Command::new("script")
            .args(["--quiet", "--return", "--command", line, "/dev/null"])
            .env("CLIENT", bed.programs().path("coordinatool-client"))
            .env("COORDINATOOL_CONF", bed.configuration())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("`script` (util-linux) is installed");
        let mut out = script.stdout.take().unwrap();
        let mut seen = Vec::new();
        while !seen.ends_with(b"[y/N] ") {
            let mut byte = [0];
            out.read_exact(&mut byte).unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&seen)));
            seen.push(byte[0]);
        }
        script.stdin.take().unwrap().write_all(format!("{word}\n").as_bytes()).unwrap();
        out.read_to_end(&mut seen).unwrap();
        let text = String::from_utf8_lossy(&seen).into_owned();
        assert!(text.contains("2 requests: 2 queued, 0 running"), "{text}");
        script.wait().unwrap().code()
    };
    assert_eq!(answer("n"), Some(2));
    assert_eq!(answer(""), Some(2));
    daemon.wait_known(2);
    assert_eq!(answer("y"), Some(0));
    daemon.wait_known(0);
}

/// A drained mover finishes its running requests and gets no new ones, even after a crash of the daemon.
#[test]
fn drained_mover_gets_no_new_requests() {
    let bed = Testbed::start("drain");
    let mut daemon = Daemon::start(&bed, &Settings::three_at_a_time());
    let gate = Gate::closed_for_all(&bed, "all");
    let one = mover(&bed, "m1", 1).behind(&gate).start(&bed);
    daemon.wait_mover("m1");
    let files = FileSet::create(&bed, 1..6);
    files.archive(&Request::default());
    bed.wait("three requests are running", || daemon.status()["running_archive"] == 3);
    assert!(client_ok(&bed, &["drain", "m1"]).contains("it is still running 3 requests"));
    // The output points out an unknown mover id, which may be a typo.
    assert!(client_ok(&bed, &["drain", "m9"]).contains("m9 is not connected"));

    // The new drain shows that the command has reached the daemon before the crash. The mover is at its
    // limit, so it gets no request in between.
    client_ok(&bed, &["undrain", "m1"]);
    let mut wait =
        command(&bed, &["drain", "m1", "--wait"]).stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap();
    bed.wait("the command has drained the mover", || {
        let movers = client(&bed, &["movers", "--json"]).json();
        movers.as_array().unwrap().iter().any(|mover| mover["id"] == "m1" && mover["drained"] == true)
    });
    daemon.wait_stored();
    daemon.crash_and_restart();
    daemon.wait_mover("m1");
    gate.open();
    // `--wait` also waits through the daemon's restart.
    assert!(wait.wait().unwrap().success());
    bed.wait("the mover has made three copies", || one.copies() == 3);
    let movers = client(&bed, &["movers", "--json"]).json();
    assert_eq!(movers[0]["drained"], true, "{movers}");
    assert!(client_ok(&bed, &["movers"]).contains("drained"));
    let said = client_ok(&bed, &["explain", &waiting_fid(&bed)]);
    assert!(said.contains("mover m1 is drained"), "{said}");
    assert!(client_ok(&bed, &["status"]).contains("undrain m1"));
    client_ok(&bed, &["undrain", "m1"]);
    files.wait_archived();
    assert_eq!(one.copies(), 5);
}

fn waiting_fid(bed: &Testbed) -> String {
    let line = client_ok(bed, &["requests", "--state", "queued", "--json", "-n", "1"]);
    let request: Value = serde_json::from_str(&line).unwrap();
    request["fid"].as_str().unwrap().to_owned()
}

#[test]
fn top_movers_and_requests_are_tables_and_json() {
    let bed = Testbed::start("top");
    let daemon = Daemon::start(&bed, &Settings::new());
    let files = FileSet::create(&bed, 1..5);
    files.archive(&Request { archive_id: Some(3), data: b"tag=a".to_vec() });
    daemon.wait_known(4);
    let top = client_ok(&bed, &["top"]);
    let line = top.lines().find(|line| line.starts_with("ARCHIVE 3")).unwrap_or_else(|| panic!("{top}"));
    assert_eq!(line.split_whitespace().nth(2), Some("4"), "{top}");
    assert_eq!(client(&bed, &["top", "--json"]).json()["classes"][0]["waiting"], 4);
    assert_eq!(client(&bed, &["movers"]).code, 3);
    let requests = client_ok(&bed, &["requests", "-A", "3"]);
    assert_eq!(requests.lines().count(), 5, "{requests}");
    assert!(files.fids().iter().all(|fid| requests.contains(fid)), "{requests}");
    assert_eq!(client(&bed, &["requests", "-A", "4"]).code, 3);
    assert_eq!(client(&bed, &["status", "--json"]).json()["queued"]["archive"], 4);
}

/// Each usage error names the problem and the fix.
#[test]
fn usage_errors_are_explained() {
    let bed = Testbed::start("mistakes");
    let daemon = Daemon::start(&bed, &Settings::new());
    let assert_error = |arguments: &[&str], code: i32, text: &str| {
        let run = client(&bed, arguments);
        assert_eq!(run.code, code, "{arguments:?}: {}{}", run.out, run.err);
        assert!(run.err.contains(text), "{arguments:?}: {}", run.err);
    };
    assert_error(&["explain", "[0x200000401:0x1]"], 2, "FID");
    assert_error(&["explain", "/etc/passwd"], 1, "is not in a Lustre file system");
    assert_error(&["explain", "/no/such/file"], 1, "No such file");
    assert_error(&["release", "m9"], 1, "m9");
    assert_error(&["retry"], 2, "no requests selected to retry");
    assert_error(&["explain"], 2, "Usage");
    assert_error(
        &["status", "--socket", "/no/such.sock"],
        1,
        "cannot connect to the HSM daemon at /no/such.sock",
    );
    assert_error(&["status", "--fs", "nosuchfs"], 1, "no HSM daemon for the file system `nosuchfs`");
    assert_error(&["-v", "status"], 1, "must come before its options");
    drop(daemon);
    assert_error(&["status"], 1, "cannot connect to the HSM daemon at");
}

/// Requests that the daemon lost between the kernel pipe and its store are adopted from a listing.
#[test]
fn reconcile_adopts_requests_from_a_listing() {
    let bed = Testbed::start("reconcile");
    let mut daemon =
        Daemon::start_with(&bed, &Settings::new().line("reconcile_adopt all"), &["--store", "none"]);
    let files = FileSet::create(&bed, 1..7);
    files.archive(&Request::data("tag=a"));
    daemon.wait_known(6);
    // With `--store none`, the restart loses all requests.
    daemon.crash_and_restart();
    let listing: String = (0..bed.mdts()).map(|mdt| bed.lustre().active_requests(mdt)).collect();
    let feed = |text: &str, more: &[&str]| {
        let arguments: Vec<&str> = ["reconcile"].iter().chain(more).copied().collect();
        let mut child = command(&bed, &arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let _ = child.stdin.take().unwrap().write_all(text.as_bytes());
        read(child.wait_with_output().unwrap())
    };
    // A truncated listing is rejected, and nothing is adopted.
    let cut = feed(&listing[..listing.rfind("archive#").unwrap()], &[]);
    assert_eq!(cut.code, 1, "{}{}", cut.out, cut.err);
    assert!(cut.err.contains("cut off"), "{}", cut.err);
    assert_eq!(harness::known(&daemon.status()), 0);
    let none = feed(&listing, &["--adopt", "none", "--json"]).json();
    assert_eq!((&none["listed"], &none["adopted"]), (&6.into(), &0.into()), "{none}");
    let run = feed(&listing, &[]);
    assert_eq!(run.code, 0, "{}{}", run.out, run.err);
    assert!(
        run.out.contains("6 requests listed") && run.out.contains("6 unknown to the daemon: adopted"),
        "{}",
        run.out
    );
    daemon.wait_known(6);
    let _mover = mover(&bed, "m1", 1).start(&bed);
    files.wait_archived();
    files.check_each_done_once("ARCHIVE");
}

/// The help lists the subcommands and the C-compatible options, and the completion script is valid bash.
#[test]
fn help_lists_all_commands_and_completion_is_valid() {
    let bed = Testbed::start("help");
    let pages: [(&[&str], &[&str]); 5] = [
        (&["help"], &["file", "request", "mover", "hsm", "ha", "--queue"]),
        (&["file", "--help"], &["explain"]),
        (&["request", "--help"], &["history", "cancel", "failed"]),
        (&["mover", "--help"], &["drain", "limit"]),
        (&["hsm", "--help"], &["top", "events", "reconcile"]),
    ];
    for (arguments, words) in pages {
        let help = client_ok(&bed, arguments);
        for word in words {
            assert!(help.contains(&format!(" {word} ")), "{word} is missing from: {help}");
        }
    }
    let script = client_ok(&bed, &["completion", "bash"]);
    let syntax = Command::new("bash").arg("-nc").arg(&script).output().unwrap();
    assert!(syntax.status.success(), "{}", String::from_utf8_lossy(&syntax.stderr));
    assert!(client_ok(&bed, &["cancel", "--help"]).contains("--dry-run"));
    assert!(client_ok(&bed, &["explain", "--help"]).contains("FID"));
}

#[test]
fn undrain_succeeds_for_a_mover_that_is_gone_but_not_for_a_mistyped_id() {
    let bed = Testbed::start("undrain-gone");
    let daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 100"));
    let mut gone = mover(&bed, "m1", 1).start(&bed);
    daemon.wait_mover("m1");
    gone.stop();
    bed.wait("the daemon has removed the mover", || {
        !client(&bed, &["movers", "--json"])
            .json()
            .as_array()
            .unwrap()
            .iter()
            .any(|mover| mover["id"] == "m1")
    });

    client_ok(&bed, &["mover", "undrain", "m1"]);
    client_ok(&bed, &["mover", "drain", "m1"]);
    for _ in 0..2 {
        client_ok(&bed, &["mover", "undrain", "m1"]);
    }
    assert_eq!(client(&bed, &["mover", "undrain", "m2"]).code, 3);
}
