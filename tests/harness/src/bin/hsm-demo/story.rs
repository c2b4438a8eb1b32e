//! The main job, told and proved: an embedded Lustre with two MDTs hands requests to the daemon, two movers run a copytool
//! that knows nothing of us under the `LD_PRELOAD` library, and requests captured from a real Lustre are queued and
//! dispatched. Each file's content and each request's end are looked at in the end.

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use harness::captured::{self, Captured};
use harness::demo::{self, Step};
use harness::{Ask, Daemon, MoverSettings, RELEASED, Request, Settings, Testbed, patience, poll};

use crate::summary::{self, Expected, Row, digests};

/// Files of the demo itself, half of them on each MDT.
const FILES: usize = 36;

/// The MDTs look at their requests once a second of their own time.
const MDT_PACE: &str = "--time-scale=5";

/// Does all of it, and lists files and requests at the end if `verbose`.
pub fn tell(verbose: bool) -> ExitCode {
    let bed = Captured::testbed("demo").mounts(3).argument(MDT_PACE).start();
    println!("An embedded Lustre with two MDTs is mounted in {}", bed.directory().display());
    let rows = run(&bed);
    let wrong = summary::check(bed.mount(0), &rows, &bed.lustre().ledger(), verbose);
    let requests: usize = rows.iter().map(|row| row.requests).sum();
    if wrong.is_empty() {
        println!(
            "\nAll right: {} files have the content they were written with, and {requests} requests\nhave ended as they should, by the MDTs' own record.\n\nTry it yourself: tests/demo.sh --shell",
            rows.len()
        );
        ExitCode::SUCCESS
    } else {
        println!("\n{} things are wrong:", wrong.len());
        for line in wrong {
            println!("  {line}");
        }
        ExitCode::FAILURE
    }
}

/// Shows what an administrator sees, who is in the file system.
fn show(bed: &Testbed, arguments: &[&str]) {
    let mut command = Command::new(bed.programs().path("coordinatool-client"));
    // It asks the embedded Lustre for FIDs.
    command.args(arguments).env("LD_PRELOAD", bed.liblustreapi()).current_dir(bed.mount(0));
    command.env("COORDINATOOL_CONF", bed.configuration());
    demo::show(&format!("coordinatool-client {}", arguments.join(" ")), &mut command);
}

fn run(bed: &Testbed) -> Vec<Row> {
    let mut rows = Vec::new();
    let mover = |number: usize| MoverSettings::new(bed, &format!("mover{number}"), number).archives(&[1, 2]);

    let step = Step::begin("users ask, and the coordinator is killed", 1);
    let captured = Captured::rebuild(bed, &mover(1));
    step.end("8 requests of a real Lustre wait, and their coordinator has been killed");
    let written: Vec<PathBuf> = captured.paths().to_vec();
    let fids = bed.lustre().fids(&written);

    let step = Step::begin("a new one starts", 1);
    let daemon = Daemon::start(bed, &Settings::three_at_a_time());
    // All of them had been handed out here.
    let handed_out = captured::ACTIONS.replace("status=WAITING", "status=STARTED");
    let output = bed.client(&["-Q"], &handed_out);
    assert!(output.status.success(), "coordinatool-client -Q: {output:?}");
    daemon.wait_known(8);
    step.end("A new daemon learns them from the MDTs' list: a crash loses nothing");

    let step = Step::begin("movers start", 1);
    let movers = [mover(1).start(bed), mover(2).start(bed)];
    movers.iter().for_each(|mover| daemon.wait_mover(mover.id()));
    step.end("Two movers come, with an unmodified copytool: there is nothing to port");

    let mut step = Step::begin("copying", 14);
    wait_ended(bed, &mut step, 14);
    step.end("They do what waited: no user has to ask again");
    // f: archived and restored; r1, r2: archived and restored; r3: archived; m1: archived and removed; a1..a4, b1: archived.
    for ((path, fid), requests) in written.iter().zip(fids).zip([2, 2, 2, 1, 2, 1, 1, 1, 1, 1]) {
        let content = Captured::content(path);
        let copy = bed.directory().join("expected");
        std::fs::write(&copy, content).expect("a file can be written");
        let before = digests(&[copy]).remove(0);
        rows.push(Row { path: path.clone(), fid, before, expected: Expected::Success, requests });
    }

    main_job(bed, &daemon, &mut rows);
    cancel_one(bed, &daemon, &mut rows);

    drop(movers);
    let mut daemon = daemon;
    daemon.stop();
    rows
}

/// Archives, releases, restores (half by reading, half by request) and removes.
fn main_job(bed: &Testbed, daemon: &Daemon<'_>, rows: &mut Vec<Row>) {
    let lustre = bed.lustre();
    let mut step = Step::begin("archiving", FILES);
    let mut paths = Vec::new();
    for mdt in 0..bed.mdts() {
        lustre.make_directory(&format!("data{mdt}"), mdt);
    }
    for number in 0..FILES {
        let path = bed.mount(0).join(format!("data{}/file{number:02}", number % bed.mdts()));
        std::fs::write(&path, content(number)).expect("a file can be written");
        paths.push(path);
    }
    let before = digests(&paths);
    let ended = lustre.ledger().len();
    lustre.request(Ask::Archive, &paths, &Request::data("tag=demo"));
    wait_ended(bed, &mut step, ended + FILES);
    step.end(&format!("{FILES} new files are archived: what the disks lose is not lost"));
    show(bed, &["status"]);

    let step = Step::begin("releasing", 1);
    lustre.request(Ask::Release, &paths, &Request::default());
    let released = lustre.hsm_states(&paths).iter().filter(|state| state.flags & RELEASED != 0).count();
    assert_eq!(released, FILES, "all files are released");
    step.end("Their data is released: names and sizes stay, the disks have room again");

    let (by_reading, by_request) = paths.split_at(FILES / 3);
    let mut step = Step::begin("reading", by_reading.len());
    let readers: Vec<_> = by_reading.iter().map(|path| lustre.read(path)).collect();
    for (number, reader) in readers.into_iter().enumerate() {
        let read = reader.finish().unwrap_or_else(|error| panic!("a reader failed: {error}"));
        assert_eq!(read, content(number), "a reader got other data than was written");
        step.show(number + 1);
    }
    let read = by_reading.len();
    step.end(&format!("{read} of them are read: programs wait for the restore, and see no error"));

    let mut step = Step::begin("restoring", by_request.len());
    let ended = lustre.ledger().iter().filter(|entry| entry.has_ended()).count();
    lustre.request(Ask::Restore, by_request, &Request::default());
    wait_ended(bed, &mut step, ended + by_request.len());
    let restored = by_request.len();
    step.end(&format!("{restored} are restored by request, as before a job that needs them"));

    let removed = &paths[..FILES / 4];
    let mut step = Step::begin("removing", removed.len());
    let ended = lustre.ledger().len();
    lustre.request(Ask::Remove, removed, &Request::default());
    wait_ended(bed, &mut step, ended + removed.len());
    let gone = removed.len();
    step.end(&format!("{gone} copies are removed: the archive keeps only what somebody wants"));
    daemon.wait_known(0);

    let fids = lustre.fids(&paths);
    for (number, ((path, fid), before)) in paths.into_iter().zip(fids).zip(before).enumerate() {
        let requests = if number < FILES / 4 { 3 } else { 2 };
        rows.push(Row { path, fid, before, expected: Expected::Success, requests });
    }
}

/// Cancels an archive that waits in the daemon.
fn cancel_one(bed: &Testbed, daemon: &Daemon<'_>, rows: &mut Vec<Row>) {
    let lustre = bed.lustre();
    const CANCELLED: &str = "data0/cancelled";
    let path = bed.mount(0).join(CANCELLED);
    std::fs::write(&path, content(99)).expect("a file can be written");
    let before = digests(std::slice::from_ref(&path)).remove(0);
    let ended = lustre.ledger().len();
    daemon.lock(1);
    lustre.request(Ask::Archive, std::slice::from_ref(&path), &Request::default());
    daemon.wait_known(1);
    println!("         During maintenance, nothing is handed out. A user asks why a file waits:");
    show(bed, &["explain", CANCELLED]);
    let step = Step::begin("cancelling", 1);
    lustre.request(Ask::Cancel, std::slice::from_ref(&path), &Request::default());
    bed.wait("both requests have ended", || {
        lustre.ledger().iter().filter(|entry| entry.has_ended()).count() == ended + 2
    });
    daemon.lock(0);
    daemon.wait_known(0);
    step.end("The user cancels it: it ends at once, and no mover is bothered");
    let fid = lustre.fids(std::slice::from_ref(&path)).remove(0);
    rows.push(Row { path, fid, before, expected: Expected::Cancelled, requests: 2 });
}

/// Waits until so many requests have ended in all, showing how many of the last ones have.
fn wait_ended(bed: &Testbed, step: &mut Step, wanted: usize) {
    let total = step.total();
    let done = poll(patience(), || {
        let ended = bed.lustre().ledger().iter().filter(|entry| entry.has_ended()).count();
        step.show((ended + total).saturating_sub(wanted));
        (ended >= wanted).then_some(())
    });
    if done.is_none() {
        bed.fail(&format!("not all of {wanted} requests have ended"));
    }
}

/// Bytes that differ from file to file, up to 100 KiB of them.
fn content(number: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64.wrapping_mul(number as u64 + 1);
    (0..1000 + number * 2777)
        .map(|_| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state.to_le_bytes()[3]
        })
        .collect()
}
