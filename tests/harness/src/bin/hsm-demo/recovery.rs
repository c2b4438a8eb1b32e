//! The last part of the HSM demo: a file system is destroyed, and rebuilt from its archive.

use std::fs;
use std::path::Path;

use harness::demo::Step;
use harness::policy::Engine;
use harness::{Daemon, MoverSettings, Settings, TestDirectory, Testbed, TestbedSettings};

use crate::policies::{MIB, show};
use crate::story::{MDT_TIME_SCALE, random_bytes};

/// Prints why the step is skipped, if it is.
pub fn is_possible() -> bool {
    let is_root = rustix::process::geteuid().is_root();
    if !is_root {
        println!(
            "\nSKIPPED: the rebuild of a lost file system. It needs root, because a recovered file names\n\
             its copy in an extended attribute that only root can set."
        );
    }
    is_root
}

/// Destroys `lost`. `projects` are its directories, and their numbers of files.
pub fn run(lost: Testbed, archive: &Path, projects: &[(&str, usize)]) {
    let step = Step::begin("destroying the file system", 1);
    let survivor = TestDirectory::new("demo-archive");
    let old_archive = survivor.join("old-archive");
    fs::rename(archive, &old_archive).expect("cannot move the archive");
    drop(lost);
    step.end(
        "Disaster: the file system, the index and the daemon's state are destroyed. The archive is left",
    );

    let step = Step::begin("starting a new file system", 1);
    let bed = TestbedSettings::new("demo-recovery").mounts(2).argument(MDT_TIME_SCALE).start();
    let new_archive = bed.directory().join("archive");
    fs::create_dir(&new_archive).expect("cannot create the archive");
    let settings = Settings::new()
        .line(format!("old_destination 1 {}", old_archive.display()))
        .line(format!("destination 1 {}", new_archive.display()));
    let _daemon = Daemon::start(&bed, &settings);
    let _mover = MoverSettings::new(&bed, "mover1", 1).native().root("").start(&bed);
    step.end("A new, empty file system starts. Its mover has the old archive as an `old_destination`");

    // The engine is not started. It only provides the command's environment.
    let engine = Engine::new(&bed, "policy", "");
    show(&bed, &engine, &format!("recover --from {} .", old_archive.display()));

    let root = bed.mount(0);
    let mut step = Step::begin("reading", projects.len());
    assert_eq!(fs::read_link(root.join("climate/latest")).ok().as_deref(), Some(Path::new("run1")));
    assert_eq!(fs::read(root.join("climate/run1/DONE")).ok(), Some(Vec::new()));
    for (done, (project, count)) in projects.iter().enumerate() {
        let path = |number| root.join(format!("{project}/run1/output{number}"));
        let readers: Vec<_> = (0..*count).map(|number| bed.lustre().read(&path(number))).collect();
        for (number, reader) in readers.into_iter().enumerate() {
            let content = reader.finish().expect("cannot read a recovered file");
            assert!(content == random_bytes(number, MIB), "a recovered file differs from the original");
        }
        step.show(done + 1);
    }
    step.end("The whole tree is back. Every file is read from the old archive, and has its original content");
}
