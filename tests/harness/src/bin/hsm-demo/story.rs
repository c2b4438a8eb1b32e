//! The scripted HSM demo. An embedded Lustre with two MDTs sends requests to the daemon, and two movers run
//! `coordinatool-mover`. The workload includes requests captured from a real
//! Lustre. At the end, the demo verifies each file's content and each request's result.

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use harness::captured::{self, Captured};
use harness::demo::{self, Step};
use harness::{
    Ask, Daemon, MoverSettings, RELEASED, Request, Settings, Testbed, copy_path, flip_bit, poll, wait_limit,
};

use crate::summary::{self, Expected, Row, digests};
use crate::{policies, takeover};

/// The number of files that the demo creates, half of them on each MDT.
const FILES: usize = 36;

/// The MDTs scan their requests once per simulated second, so speed up their clock.
pub const MDT_TIME_SCALE: &str = "--time-scale=5";

/// Runs the demo. With `verbose`, lists all files and requests at the end.
pub fn run(verbose: bool) -> ExitCode {
    let bed = Captured::testbed("demo").mounts(3).argument(MDT_TIME_SCALE).start();
    println!(
        "This demo runs Lustre HSM on a simulated file system with two MDTs, in {}\n",
        bed.directory().display()
    );
    let mut rows = run_workload(&bed);
    rows.extend(takeover::run(&bed));
    policies::run();
    let problems = summary::check(bed.mount(0), &rows, &bed.lustre().ledger(), verbose);
    let requests: usize = rows.iter().map(|row| row.requests).sum();
    if problems.is_empty() {
        println!(
            "\nSuccess: all {} files on the first file system have their original content, and all\n\
             {requests} requests ended as expected (verified against the MDTs' own records).\n\n\
             Try it yourself: tests/demo.sh --shell",
            rows.len()
        );
        ExitCode::SUCCESS
    } else {
        println!("\nFAILED: {} checks did not pass:", problems.len());
        for line in problems {
            println!("  {line}");
        }
        ExitCode::FAILURE
    }
}

/// Runs a `ctool` command in the file system's root, and prints it with its output.
fn show(bed: &Testbed, arguments: &[&str]) {
    let mut command = Command::new(bed.programs().path("ctool"));
    // The client gets FIDs from the embedded Lustre.
    command.args(arguments).env("LD_PRELOAD", bed.liblustreapi()).current_dir(bed.mount(0));
    command.env("COORDINATOOL_CONF", bed.configuration());
    demo::show(&format!("ctool {}", arguments.join(" ")), &mut command);
}

fn run_workload(bed: &Testbed) -> Vec<Row> {
    let mut rows = Vec::new();
    let mover =
        |number: usize| MoverSettings::new(bed, &format!("mover{number}"), number).native().archives(&[1, 2]);

    let step = Step::begin("submitting requests and killing the daemon", 1);
    let captured = Captured::rebuild(bed, &mover(1));
    step.end("The daemon is killed with 8 unfinished requests (captured from a real Lustre)");
    let written: Vec<PathBuf> = captured.paths().to_vec();
    let fids = bed.lustre().fids(&written);

    let step = Step::begin("starting a new daemon", 1);
    let daemon = Daemon::start(bed, &Settings::three_at_a_time());
    // In this demo, the MDTs have already sent all of these requests.
    let started = captured::ACTIONS.replace("status=WAITING", "status=STARTED");
    let output = bed.client(&["-Q"], &started);
    assert!(output.status.success(), "coordinatool-client -Q: {output:?}");
    daemon.wait_known(8);
    step.end("A new daemon recovers all 8 from the MDTs' request list");

    let step = Step::begin("starting movers", 1);
    let movers = [mover(1).start(bed), mover(2).start(bed)];
    movers.iter().for_each(|mover| daemon.wait_mover(mover.id()));
    step.end("Two movers connect. Each runs coordinatool-mover");

    let mut step = Step::begin("copying", 14);
    wait_ended(bed, &mut step, 14);
    step.end("The movers complete the 8 requests. No user has to resubmit anything");
    // f: archived and restored; r1, r2: archived and restored; r3: archived; m1: archived and removed; a1..a4, b1: archived.
    for ((path, fid), requests) in written.iter().zip(fids).zip([2, 2, 2, 1, 2, 1, 1, 1, 1, 1]) {
        let content = Captured::content(path);
        let copy = bed.directory().join("expected");
        std::fs::write(&copy, content).expect("cannot write a demo file");
        let before = digests(&[copy]).remove(0);
        rows.push(Row { path: path.clone(), fid, before, expected: Expected::Success, requests });
    }

    run_file_lifecycle(bed, &daemon, &mut rows);
    cancel_one(bed, &daemon, &mut rows);
    rows.push(damage_a_copy(bed, movers[0].archive()));
    rows.push(use_another_copytool(bed));

    drop(movers);
    let mut daemon = daemon;
    daemon.stop();
    rows
}

/// Archives, releases and restores files (a third by reading them, the rest by request), then removes some
/// copies.
fn run_file_lifecycle(bed: &Testbed, daemon: &Daemon<'_>, rows: &mut Vec<Row>) {
    let lustre = bed.lustre();
    let mut step = Step::begin("archiving", FILES);
    let mut paths = Vec::new();
    for mdt in 0..bed.mdts() {
        lustre.make_directory(&format!("data{mdt}"), mdt);
    }
    for number in 0..FILES {
        let path = bed.mount(0).join(format!("data{}/file{number:02}", number % bed.mdts()));
        std::fs::write(&path, content(number)).expect("cannot write a demo file");
        paths.push(path);
    }
    let before = digests(&paths);
    let ended = lustre.ledger().len();
    lustre.request(Ask::Archive, &paths, &Request::data("tag=demo"));
    wait_ended(bed, &mut step, ended + FILES);
    step.end(&format!("{FILES} new files are copied to the archive"));
    show(bed, &["status"]);

    let step = Step::begin("releasing", 1);
    lustre.request(Ask::Release, &paths, &Request::default());
    let released = lustre.hsm_states(&paths).iter().filter(|state| state.flags & RELEASED != 0).count();
    assert_eq!(released, FILES, "all files must be released");
    step.end("The files are released: their disk space is freed, but they remain visible");

    let (by_reading, by_request) = paths.split_at(FILES / 3);
    let mut step = Step::begin("reading", by_reading.len());
    let readers: Vec<_> = by_reading.iter().map(|path| lustre.read(path)).collect();
    for (number, reader) in readers.into_iter().enumerate() {
        let read = reader.finish().unwrap_or_else(|error| panic!("a reader failed: {error}"));
        assert_eq!(read, content(number), "a restored file differs from the original");
        step.show(number + 1);
    }
    let read = by_reading.len();
    step.end(&format!("Programs read {read} of them. Each read waits for an automatic restore"));

    let mut step = Step::begin("restoring", by_request.len());
    let ended = lustre.ledger().iter().filter(|entry| entry.has_ended()).count();
    lustre.request(Ask::Restore, by_request, &Request::default());
    wait_ended(bed, &mut step, ended + by_request.len());
    let restored = by_request.len();
    step.end(&format!("The other {restored} are restored in advance, as you would before a job"));

    let removed = &paths[..FILES / 4];
    let mut step = Step::begin("removing", removed.len());
    let ended = lustre.ledger().len();
    lustre.request(Ask::Remove, removed, &Request::default());
    wait_ended(bed, &mut step, ended + removed.len());
    let gone = removed.len();
    step.end(&format!("{gone} copies that are no longer needed are removed from the archive"));
    daemon.wait_known(0);

    let fids = lustre.fids(&paths);
    for (number, ((path, fid), before)) in paths.into_iter().zip(fids).zip(before).enumerate() {
        let requests = if number < FILES / 4 { 3 } else { 2 };
        rows.push(Row { path, fid, before, expected: Expected::Success, requests });
    }
}

/// Cancels an archive request while it is queued in the daemon.
fn cancel_one(bed: &Testbed, daemon: &Daemon<'_>, rows: &mut Vec<Row>) {
    let lustre = bed.lustre();
    const CANCELLED: &str = "data0/cancelled";
    let path = bed.mount(0).join(CANCELLED);
    std::fs::write(&path, content(99)).expect("cannot write a demo file");
    let before = digests(std::slice::from_ref(&path)).remove(0);
    let ended = lustre.ledger().len();
    daemon.lock(1);
    lustre.request(Ask::Archive, std::slice::from_ref(&path), &Request::default());
    daemon.wait_known(1);
    println!("         The daemon is locked for maintenance. A user checks why a file is not archived:");
    show(bed, &["file", "explain", CANCELLED]);
    let step = Step::begin("cancelling", 1);
    lustre.request(Ask::Cancel, std::slice::from_ref(&path), &Request::default());
    bed.wait("the archive and cancel requests have completed", || {
        lustre.ledger().iter().filter(|entry| entry.has_ended()).count() == ended + 2
    });
    daemon.lock(0);
    daemon.wait_known(0);
    step.end("The user cancels the queued request. It never reaches a mover");
    let fid = lustre.fids(std::slice::from_ref(&path)).remove(0);
    rows.push(Row { path, fid, before, expected: Expected::Cancelled, requests: 2 });
}

/// Creates a file, archives it and releases it. One restore is expected to follow.
fn released_file(bed: &Testbed, step: &mut Step, name: &str, archive_id: u32) -> Row {
    let path = bed.mount(0).join(name);
    std::fs::write(&path, content(7)).expect("cannot write a demo file");
    let files = std::slice::from_ref(&path);
    let before = digests(files).remove(0);
    let ended = bed.lustre().ledger().len();
    bed.lustre().request(Ask::Archive, files, &Request::archive(archive_id));
    wait_ended(bed, step, ended + 1);
    bed.lustre().request(Ask::Release, files, &Request::default());
    let fid = bed.lustre().fids(files).remove(0);
    Row { path, fid, before, expected: Expected::Success, requests: 2 }
}

fn damage_a_copy(bed: &Testbed, archive: &Path) -> Row {
    let mut step = Step::begin("damaging a copy", 1);
    let row = released_file(bed, &mut step, "data0/damaged", 1);
    let copy = copy_path(archive, &row.fid);
    flip_bit(&copy);
    assert!(bed.lustre().read(&row.path).finish().is_err(), "a damaged copy was restored");
    bed.wait("the status shows the damage", || {
        let output = bed.client(&["hsm", "status", "--json"], "");
        let status: harness::Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        let elements = |name: &str| status[name].as_array().cloned().unwrap_or_default();
        elements("alerts").iter().any(|alert| alert["kind"] == "copy_missing")
            && elements("movers").iter().any(|mover| mover["report"]["checksum_failures"].as_u64() > Some(0))
    });
    step.end("One bit of a copy is flipped. The checksum catches it: no wrong data is restored");
    show(bed, &["status"]);

    let step = Step::begin("restoring the good copy", 1);
    flip_bit(&copy);
    bed.lustre().read(&row.path).finish().expect("cannot restore the good copy");
    step.end("The administrator puts the good copy back, and the file is restored");
    Row { expected: Expected::DamageDetected, requests: 3, ..row }
}

fn use_another_copytool(bed: &Testbed) -> Row {
    let mut step = Step::begin("starting another copytool", 1);
    let _mover = MoverSettings::new(bed, "copytool", 1).archives(&[3]).own_archive(bed).start(bed);
    let row = released_file(bed, &mut step, "data0/other", 3);
    bed.lustre().read(&row.path).finish().expect("cannot restore with the other copytool");
    step.end("The alternative: an unmodified copytool serves archive 3, through LD_PRELOAD");
    row
}

/// Waits until `wanted` requests have completed in total, and shows the progress of the current step.
fn wait_ended(bed: &Testbed, step: &mut Step, wanted: usize) {
    let total = step.total();
    let done = poll(wait_limit(), || {
        let ended = bed.lustre().ledger().iter().filter(|entry| entry.has_ended()).count();
        step.show((ended + total).saturating_sub(wanted));
        (ended >= wanted).then_some(())
    });
    if done.is_none() {
        bed.fail(&format!("timed out waiting for {wanted} requests to complete"));
    }
}

/// Generates pseudo-random file content, whose size grows with `number`.
fn content(number: usize) -> Vec<u8> {
    random_bytes(number, 1000 + number * 2777)
}

pub fn random_bytes(seed: usize, len: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(seed as u64 + 1);
    (0..len)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()[3]
        })
        .collect()
}
