//! The interactive HSM demo: movers, the policy engine, simulated users, and two problems for the administrator to fix.

use std::fs;
use std::path::PathBuf;
use std::process::ExitCode;

use harness::demo::{PROJECTS, Shell, Users};
use harness::policy::Engine;
use harness::{Ask, Daemon, Mover, MoverSettings, Request, Settings, Testbed, TestbedSettings, known};

/// ENOSPC.
const ENOSPC: &str = "28";

/// The introduction for `--shell`. `tests/harness/tests/demo.rs` runs the suggested commands.
const GREETING: &str = "\
This shell is in a simulated Lustre file system with the HSM daemon, three movers and busy users.
One user's read is blocked. Find the cause and fix it:

  ctool status                     show the alerts and how to resolve them
  ctool file explain climate/run7  show why this file is not being restored
  mover mover3 --archive 2 &       start the missing mover
  ctool hsm top                    watch the queues and movers (Ctrl-C to leave)

The policy engine archives every file that you put in results/:

  ctool policy status              show its rules, which are in $COORDINATOOL_POLICY
  rm -r results/run1               delete a directory
  ctool undelete results/run1      bring it back

`ctool --help` lists all commands, and docs/hsm/operations.md has more examples.
Type `exit` to stop the demo and remove its files.
";

/// The rules leave the simulated users' files alone, and use an archive of their own.
const POLICY: &str = "\
exclude: not path under \"results\"
mdt_max_requests: 1000
rules:
  - {name: archive, action: archive, archive_id: 4, quiet: 1s, every: 1s}
  - {name: make-space, action: release, every: 5s, watermark: {high: 70%, low: 40%}}";

/// The size of an OST. It is small enough that a person can fill it to the watermark by hand.
const OST_BYTES: u64 = 50 << 20;

/// Starts the site and runs a shell until the user exits.
pub fn open() -> ExitCode {
    println!("Starting ...");
    let bed = TestbedSettings::new("demo").mounts(3).argument(&format!("--ost-size={OST_BYTES}")).start();
    let archive = bed.directory().join("archive4");
    fs::create_dir(&archive).expect("cannot create a directory");
    let mut settings = Settings::new()
        .line("client_grace_ms 1000")
        .line("fair_share uid")
        .line(format!("destination 4 {}", archive.display()));
    for kind in ["max_archive 2", "max_restore 2", "max_remove 2"] {
        settings = settings.line(kind);
    }
    let daemon = Daemon::start(&bed, &settings);
    for (mdt, project) in PROJECTS.iter().enumerate() {
        bed.lustre().make_directory(project, mdt);
    }
    let _reader = block_a_reader(&bed, &daemon);
    fill_an_archive(&bed, &daemon);
    // Slow the movers down, so that running requests are visible.
    let slow = |id, mount| MoverSettings::new(&bed, id, mount).archives(&[1]).argument("--delay-ms=2000");
    let _movers: [Mover<'_>; 2] = [slow("mover1", 1).start(&bed), slow("mover2", 2).start(&bed)];
    let _policy_mover = MoverSettings::new(&bed, "mover4", 1).native().root("").start(&bed);
    let engine = start_engine(&bed);
    let _users = Users::start(&bed);
    daemon.wait_mover("mover1");
    daemon.wait_mover("mover2");
    bed.wait("the users have submitted more requests than the movers can run", || {
        known(&daemon.status()) > 8
    });

    let shell = Shell::new("coordinatool-demo", bed.directory())
        .programs(bed.mount(0).join(".lustre/bin"))
        .programs(programs(&bed))
        .variable("COORDINATOOL_CONF", bed.configuration())
        .variable("COORDINATOOL_POLICY", engine.policy_path())
        .variable("LUSTRE_SIM_ROOT", bed.mount(0));
    println!("{GREETING}");
    shell.run(bed.mount(0))
}

/// Starts the policy engine, and waits until it has archived a first file.
fn start_engine(bed: &Testbed) -> Engine<'_> {
    let directory = bed.mount(0).join("results/run1");
    fs::create_dir_all(&directory).expect("cannot create a directory");
    fs::write(directory.join("summary"), "The summary of run 1\n").expect("cannot write a demo file");
    let engine = Engine::start(bed, POLICY);
    bed.wait("the policy engine's request has completed", || {
        bed.lustre().ledger().iter().any(|entry| entry.archive_id == 4 && entry.has_ended())
    });
    engine
}

/// Starts a read of a released file in archive 2, which no mover serves any more.
fn block_a_reader(bed: &Testbed, daemon: &Daemon<'_>) -> harness::Reader {
    let mut mover = MoverSettings::new(bed, "mover3", 1).native().archives(&[2]).start(bed);
    let path = bed.mount(0).join("climate/run7");
    fs::write(&path, "The results of run 7\n").expect("cannot write a demo file");
    let files = std::slice::from_ref(&path);
    bed.lustre().request(Ask::Archive, files, &Request { archive_id: Some(2), data: b"tag=run7".to_vec() });
    wait_ended(bed, 1);
    bed.lustre().request(Ask::Release, files, &Request::default());
    mover.stop();
    bed.wait("the daemon has removed mover3", || daemon.mover_status("mover3").is_none());
    bed.lustre().read(&path)
}

/// Makes two archive requests fail with ENOSPC.
fn fill_an_archive(bed: &Testbed, daemon: &Daemon<'_>) {
    let mover = MoverSettings::new(bed, "mover2", 2).archives(&[1]).argument("--fail").argument(ENOSPC);
    let mut mover = mover.start(bed);
    let paths = ["sample1", "sample2"].map(|name| bed.mount(0).join(PROJECTS[1]).join(name));
    for path in &paths {
        fs::write(path, "ACGT\n").expect("cannot write a demo file");
    }
    bed.lustre().request(Ask::Archive, &paths, &Request::data("tag=genome"));

    // The MDT learns of a failure before the daemon does. If the mover stopped in between, the daemon would resubmit
    // that request.
    bed.wait("the daemon knows of both failures", || daemon.status()["done_archive"] == 3);
    mover.stop();
    bed.wait("the daemon has removed mover2", || daemon.mover_status("mover2").is_none());
}

fn wait_ended(bed: &Testbed, count: usize) {
    bed.wait("the requests have completed", || {
        bed.lustre().ledger().iter().filter(|entry| entry.has_ended()).count() == count
    });
}

/// Creates a directory with the commands for the demo shell, wrapped to use the embedded Lustre.
fn programs(bed: &Testbed) -> PathBuf {
    let directory = bed.directory().join("bin");
    fs::create_dir_all(&directory).expect("cannot create a directory");
    let program = |name: &str| bed.programs().path(name).display().to_string();
    let lustre = bed.liblustreapi().display();
    for name in ["ctool", "coordinatool-client"] {
        let wrapper = format!("#!/bin/sh\nLD_PRELOAD='{lustre}' exec '{}' \"$@\"\n", program(name));
        harness::write_program(&directory.join(name), &wrapper);
    }
    let mover = format!(
        "#!/bin/sh\n# Runs coordinatool-mover on the embedded Lustre.\n\
         id=${{1:?usage: mover ID [OPTION...]}}\nshift\n\
         LD_PRELOAD='{lustre}' COORDINATOOL_CLIENT_ID=\"$id\" \\\n  \
         exec '{}' --hsm-root '{}' \"$@\" '{}' >>'{}'/\"$id.log\" 2>&1\n",
        program("coordinatool-mover"),
        bed.directory().join("archive").display(),
        bed.mount(1).display(),
        bed.directory().join("logs").display(),
    );
    harness::write_program(&directory.join("mover"), &mover);
    std::os::unix::fs::symlink(program("lustre-sim"), directory.join("lustre-sim"))
        .expect("cannot create a symbolic link");
    directory
}
