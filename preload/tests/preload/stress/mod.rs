//! Stress test: copytools that combine threads, forks and signals run over a faulty network and are killed
//! repeatedly. The embedded Lustre's ledger verifies the result.
//!
//! `COORDINATOOL_STRESS_SEED` repeats a run's random choices, `COORDINATOOL_STRESS_SECONDS` sets the length
//! of the fault phase, and `COORDINATOOL_STRESS_WRAPPER` runs the copytools under another program, such as
//! `valgrind -q`.

mod proxy;

use std::collections::BTreeMap;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use harness::ledger::Status;
use harness::{
    Daemon, FileSet, Mover, MoverSettings, Random, Request, Settings, Signal, Testbed, poll, seed, wait_limit,
};
use proxy::Proxy;

const MAX_FILES: u32 = 400;

/// Compiles the stress copytool and returns its path.
fn program(bed: &Testbed) -> PathBuf {
    let program = bed.directory().join("stress");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/preload/stress/stress.c");
    let status = Command::new(std::env::var_os("CC").unwrap_or("cc".into()))
        .args(["-Wall", "-Wextra", "-Werror", "-O1", "-g", "-o"])
        .arg(&program)
        .args([source.as_path(), bed.liblustreapi()])
        .arg("-lpthread")
        .status()
        .expect("cannot run the C compiler");
    assert!(status.success());
    program
}

fn steps(path: &Path) -> BTreeMap<String, usize> {
    let mut counts = BTreeMap::new();
    for line in std::fs::read_to_string(path).unwrap_or_default().lines() {
        *counts.entry(line.to_owned()).or_default() += 1;
    }
    counts
}

fn check_alive(movers: &mut [Mover<'_>]) {
    for mover in movers {
        if !mover.is_running() {
            let status = mover.wait_end();
            panic!("{} died: {status}\n{}", mover.id(), mover.log());
        }
    }
}

/// Sends SIGTERM and checks that the mover exits through its signal handler.
///
/// Under Memcheck (valgrind 3.19), `_exit` sometimes leaves behind one thread that waits for a lock held by a
/// terminated thread, for example in `fork`. Such a process is killed and counted in `left_behind`. This
/// cannot happen without valgrind, because the kernel terminates all threads together.
fn stop(mover: &mut Mover<'_>, wrapped: bool, left_behind: &mut usize) {
    if !wrapped {
        let ended = mover.stop();
        assert!(ended.success(), "{} did not exit through its SIGTERM handler: {ended}", mover.id());
        return;
    }
    mover.signal(Signal::TERM);
    let mut seen = 0;
    let over = poll(wait_limit(), || {
        if !mover.is_running() {
            return Some(true);
        }
        // Every multithreaded process is briefly in this state while it exits, so require it to persist.
        seen = if only_other_threads_are_left(mover.process_id()) { seen + 1 } else { 0 };
        (seen > 600).then_some(false)
    });
    match over {
        Some(true) => {
            let ended = mover.wait_end();
            // SIGTERM can arrive before the handler is installed, because startup is slow under the wrapper.
            let early = ended.signal() == Some(libc::SIGTERM);
            assert!(
                ended.success() || early,
                "{} did not exit through its SIGTERM handler: {ended}",
                mover.id()
            );
        }
        Some(false) => {
            mover.kill();
            *left_behind += 1;
        }
        None => panic!("{} did not exit after SIGTERM: {}", mover.id(), mover.log()),
    }
}

/// Returns whether the main thread of a process has exited while other threads remain.
fn only_other_threads_are_left(process: u32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    let ended = stat.rsplit_once(") ").is_some_and(|(_, rest)| rest.starts_with('Z'));
    let threads = std::fs::read_dir(format!("/proc/{process}/task")).map_or(0, Iterator::count);
    ended && threads > 1
}

/// Despite all faults, every archive and restore must succeed with the correct file content. The MDT must
/// accept at most one completion per archive, and a fault in a mover must never be reported as a failed copy.
#[test]
fn all_copytool_behaviors_survive_a_faulty_network() {
    let seed = seed("COORDINATOOL_STRESS_SEED");
    let seconds = std::env::var("COORDINATOOL_STRESS_SECONDS").map_or(8, |text| text.parse().unwrap());
    let mut random = Random::new(seed);
    let bed = Testbed::start("stress");
    let daemon = Daemon::start(&bed, &Settings::new().line("client_grace_ms 2000").line("lease_ms 1500"));
    let proxy = Proxy::start(daemon.address(), seed);
    let program = program(&bed);
    let wrapper = std::env::var("COORDINATOOL_STRESS_WRAPPER").ok();
    let done = bed.directory().join("steps");
    let mut movers: Vec<Mover<'_>> = (1..4)
        .map(|number| {
            let mut settings = MoverSettings::new(&bed, &format!("m{number}"), number)
                .program(&program)
                .journal(&done)
                .variable("COORDINATOOL_HOST", proxy.address().to_string())
                .variable("COORDINATOOL_MAX_ARCHIVE", "40")
                .variable("COORDINATOOL_VERBOSE", "warn")
                .argument("--seed")
                .argument((seed + number as u64).to_string());
            if number == 3 {
                settings = settings.argument("--nonblock");
            }
            if let Some(wrapper) = &wrapper {
                // Send alarms less often, because under the wrapper a handler takes longer than the default
                // interval.
                settings = settings.argument("--alarm").argument("100000");
                settings = settings.prefix(wrapper.split_whitespace().map(str::to_owned).collect());
            }
            settings.start(&bed)
        })
        .collect();
    let mut count = 0;
    let file_limit = if wrapper.is_some() { MAX_FILES / 4 } else { MAX_FILES };
    let all = FileSet::create(&bed, 0..file_limit);
    let until = Instant::now() + Duration::from_secs(seconds);
    let mut restarts = 0;
    let mut left_behind = 0;
    while Instant::now() < until || proxy.hits().iter().any(|(_, hits)| *hits == 0) {
        if count < file_limit {
            all.part(count..count + 20).archive(&Request::default());
            count += 20;
        }
        std::thread::sleep(Duration::from_millis(random.below(600)));
        check_alive(&mut movers);
        let mover = &mut movers[random.below(3) as usize];
        match random.below(4) {
            0 => {
                stop(mover, wrapper.is_some(), &mut left_behind);
                mover.start_again();
                restarts += 1;
            }
            1 => {
                mover.kill();
                mover.start_again();
                restarts += 1;
            }
            _ => {}
        }
    }
    proxy.stop_faults();
    let files = all.part(0..count);
    bed.wait("all files are archived", || {
        check_alive(&mut movers);
        files.archived() == count as usize
    });
    files.wait_ended();
    for entry in files.entries().iter().filter(|entry| entry.action == "ARCHIVE") {
        assert!(entry.accepted_ends <= 1, "{entry:?}");
        assert_eq!(entry.status, Status::Succeeded, "{entry:?}");
    }
    // Restart the movers. A parent whose child completed an action keeps the file open, because its copy of
    // the handle is never freed.
    for mover in &mut movers {
        stop(mover, wrapper.is_some(), &mut left_behind);
        mover.start_again();
    }
    files.release();
    files.restore(&Request::default());
    files.wait_restored();
    files.wait_ended();
    files.check_contents();
    daemon.wait_known(0);
    for mover in &mut movers {
        assert!(mover.is_running(), "{} died: {}", mover.id(), mover.log());
        stop(mover, wrapper.is_some(), &mut left_behind);
        assert!(
            !mover.log().contains("panicked") && !mover.log().contains("internal error"),
            "{}",
            mover.log()
        );
    }
    let steps = steps(&done);
    println!("{count} files, {restarts} restarts, {:?}\n{steps:?}", proxy.hits());
    if left_behind > 0 {
        println!("the wrapper left a thread behind {left_behind} times");
    }
    for step in [
        "thread",
        "inline",
        "fork-all",
        "fork-end",
        "exec",
        "child-unregisters",
        "child-exits",
        "child-asks",
        "close-fd",
    ] {
        assert!(steps.contains_key(step), "no copytool exercised the step {step}");
    }
    assert!(!steps.contains_key("recv-failed"), "{steps:?}");
}
