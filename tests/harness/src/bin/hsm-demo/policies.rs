//! The third part of the HSM demo: the policy engine keeps a small file system from filling up, and brings
//! back a deleted tree.

use std::fs;
use std::path::{Path, PathBuf};

use harness::demo::{self, Step};
use harness::policy::Engine;
use harness::{ARCHIVED, Daemon, MoverSettings, Settings, Testbed, TestbedSettings};

use crate::recovery;
use crate::story::{MDT_TIME_SCALE, random_bytes};

const POLICY: &str = "\
catalog_interval: 1s
rules:
  - {name: archive, action: archive, quiet: 0s, every: 1s}
  - {name: make-space, action: release, every: 1s, watermark: {high: 70%, low: 45%}}";

pub const MIB: usize = 1 << 20;
const CAPACITY_MIB: usize = 10;
const HIGH_WATERMARK_PERCENT: u64 = 70;
/// The directories that users fill one after the other, and their numbers of files of 1 MiB.
const PROJECTS: [(&str, usize); 2] = [("climate", 8), ("genome", 5)];

pub fn run() {
    println!(
        "\nOn a second file system of only {CAPACITY_MIB} MiB, the policy engine applies these rules:\n\n{POLICY}\n"
    );
    let step = Step::begin("starting the policy engine", 1);
    let ost_size = format!("--ost-size={}", CAPACITY_MIB * MIB);
    let bed = TestbedSettings::new("demo-policy")
        .mounts(2)
        .argument("--osts=1")
        .argument(&ost_size)
        .argument(MDT_TIME_SCALE)
        .start();
    let archive = bed.directory().join("archive");
    fs::create_dir_all(&archive).expect("cannot create the archive");
    let daemon = Daemon::start(&bed, &Settings::new().line(format!("destination 1 {}", archive.display())));
    let mover = MoverSettings::new(&bed, "mover1", 1).native().root("").start(&bed);
    create_directories(&bed).expect("cannot create the demo's directories");
    let engine = Engine::start(&bed, POLICY);
    engine.enable("make-space");
    step.end("The engine starts. The administrator enables make-space, which began as a dry run");

    let [climate, genome] = PROJECTS.map(|(project, count)| fill(&bed, &engine, project, count));
    let file_count = climate.len() + genome.len();
    let released_count = file_count - used_percent(&bed) as usize * CAPACITY_MIB / 100;
    wait_found(&bed, &engine, "state == released", released_count);
    wait_found(&bed, &engine, "state == archived", file_count - released_count);
    show(&bed, &engine, "du --by state");
    undelete(&bed, &engine, &climate);

    if recovery::is_possible() {
        engine.wait_for_catalogs();
        drop((engine, mover, daemon));
        recovery::run(bed, &archive, &PROJECTS);
    }
}

fn create_directories(bed: &Testbed) -> std::io::Result<()> {
    for (mdt, (project, _)) in PROJECTS.into_iter().enumerate() {
        bed.lustre().make_directory(project, mdt);
        fs::create_dir(bed.mount(0).join(project).join("run1"))?;
    }
    fs::write(bed.mount(0).join("climate/run1/DONE"), "")?;
    std::os::unix::fs::symlink("run1", bed.mount(0).join("climate/latest"))
}

pub fn show(bed: &Testbed, engine: &Engine<'_>, arguments: &str) {
    demo::show(
        &format!("ctool {arguments}"),
        engine.command("ctool").args(arguments.split(' ')).current_dir(bed.mount(0)),
    );
}

/// Waits until the index has caught up, and `ctool find` lists `count` entries.
fn wait_found(bed: &Testbed, engine: &Engine<'_>, filter: &str, count: usize) {
    bed.wait(&format!("`ctool find {filter}` lists {count} entries"), || {
        String::from_utf8_lossy(&engine.ctool(&["find", filter]).stdout).lines().count() == count
    });
}

fn used_percent(bed: &Testbed) -> u64 {
    let ost = bed.lustre().client().storage().expect("cannot query the OST").osts[0];
    ost.used_bytes * 100 / ost.size_bytes
}

/// Writes a project's files, and waits until the engine has archived them and made space again.
fn fill(bed: &Testbed, engine: &Engine<'_>, project: &str, count: usize) -> Vec<PathBuf> {
    let step = Step::begin("writing files", 1);
    let path = |number| bed.mount(0).join(format!("{project}/run1/output{number}"));
    let files: Vec<_> = (0..count).map(path).collect();
    let contents: Vec<_> = (0..count).map(|number| random_bytes(number, MIB)).collect();

    // A run that overlaps with the writes would wait a minute for the OST to report the freed space.
    engine.act("rules/make-space/pause");
    for (file, content) in files.iter().zip(contents) {
        fs::write(file, content).expect("cannot write a demo file");
    }
    step.end(&format!(
        "Users write {count} MiB to {project}/. The file system is {}% full",
        used_percent(bed)
    ));
    engine.act("rules/make-space/resume");

    let mut step = Step::begin("archiving and releasing", count);
    bed.wait("the engine has archived the files and made space", || {
        let archived =
            bed.lustre().hsm_states(&files).iter().filter(|state| state.flags & ARCHIVED != 0).count();
        step.show(archived);
        archived == count
            && used_percent(bed) < HIGH_WATERMARK_PERCENT
            && engine.rule("make-space")["full_osts"][0].is_null()
    });
    step.end(&format!(
        "The engine archives the files and releases the least recently used: {}% full",
        used_percent(bed)
    ));
    files
}

fn undelete(bed: &Testbed, engine: &Engine<'_>, files: &[PathBuf]) {
    /// The two directories, the symbolic link and the empty file.
    const OTHER_ENTRIES: usize = 4;
    let step = Step::begin("deleting a tree", 1);
    let tree = bed.mount(0).join("climate");
    fs::remove_dir_all(&tree).expect("cannot delete the demo's tree");
    wait_found(bed, engine, "--deleted", files.len() + OTHER_ENTRIES);
    step.end("A user runs `rm -r climate` by mistake");
    show(bed, engine, "undelete climate");

    let mut step = Step::begin("reading", files.len());
    assert_eq!(fs::read_link(tree.join("latest")).ok().as_deref(), Some(Path::new("run1")));
    assert_eq!(fs::read(tree.join("run1/DONE")).ok(), Some(Vec::new()));
    for (number, file) in files.iter().enumerate() {
        let content = bed.lustre().read(file).finish().expect("cannot read an undeleted file");
        assert!(content == random_bytes(number, MIB), "an undeleted file differs from the original");
        step.show(number + 1);
    }
    step.end("The tree is back, with its symbolic link. Every file is read, and has its original content");
}
