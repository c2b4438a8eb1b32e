//! Blocks marked `sh ci` are typed, in order, in one shell for each page: on an embedded Lustre with a daemon and two movers,
//! where `lfs`, `lctl` and `coordinatool-client` answer, or on a cluster with a manager.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use harness::ha::{Cluster, Fencing, GroupShape, Shape};
use harness::{
    Daemon, MoverSettings, Process, Programs, Settings, TEST_VARIABLE, TestDirectory, Testbed,
    kill_processes_of, patience,
};

use super::page::Page;
use super::shown::normal;

/// Where a page is typed.
struct Desk {
    directory: std::path::PathBuf,
    variables: BTreeMap<&'static str, String>,
    /// What pages call something, and where it is here.
    places: Vec<(&'static str, String)>,
}

impl Desk {
    fn new(directory: &Path) -> Self {
        let desk = Self { directory: directory.join("desk"), variables: BTreeMap::new(), places: Vec::new() };
        fs::create_dir_all(desk.directory.join("bin")).unwrap();
        desk
    }

    /// Types a page's blocks, and compares what it shows behind them.
    fn types(&self, name: &str) {
        let page = Page::read(name);
        let blocks = page.blocks();
        let typed: Vec<_> = blocks.iter().filter(|block| block.kind == "sh ci").collect();
        assert!(!typed.is_empty(), "{name} has no block `sh ci`");
        // Each line where it stands in the page, so that the shell tells its number; fences send away what comes.
        let mut script = vec![String::new(); page.lines().count()];
        let printed = |line: usize| self.directory.join(format!("printed-{line}"));
        for block in &typed {
            script[block.line - 1] = format!("exec >{} 2>&1", printed(block.line).display());
            for (line, text) in script[block.line..].iter_mut().zip(&block.lines) {
                *line = self.placed(text);
            }
        }
        let trace = self.directory.join("trace");
        let first =
            format!("exec 9>{}; BASH_XTRACEFD=9 PS4='+$LINENO '; set -euxo pipefail", trace.display());
        assert!(script[0].is_empty(), "{name} begins with a block");
        script[0] = first;
        let file = self.directory.join("script");
        fs::write(&file, script.join("\n")).unwrap();

        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("bash");
        shell.arg(&file).current_dir(&self.directory).env("HOME", &self.directory).env("TZ", "UTC");
        shell.env("PATH", format!("{}:{path}", self.directory.join("bin").display()));
        shell.env("TMPDIR", &self.directory).env(TEST_VARIABLE, &self.directory).envs(&self.variables);
        let mut shell = Process::spawn("bash", shell, &self.directory.join("log"));
        let ended = shell.wait(patience());
        shell.kill();
        let read = |path: &Path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        if !ended.is_some_and(|status| status.success()) {
            let trace = read(&trace);
            let last = trace
                .lines()
                .rev()
                .find_map(|line| line.trim_start_matches('+').split(' ').next()?.parse().ok());
            let last: usize = last.unwrap_or(1);
            let block = typed.iter().rfind(|block| block.line <= last).unwrap_or(&typed[0]);
            let how = ended.map_or("it does not end".to_owned(), |status| status.to_string());
            panic!("{}: {how}\n{}{}", page.at(last), read(&printed(block.line)), shell.log());
        }
        let mut wrong = String::new();
        for pair in blocks.windows(2).filter(|pair| pair[0].kind == "sh ci") {
            if pair[1].follows && pair[1].kind.is_empty() {
                let text = self.named(&read(&printed(pair[0].line)));
                let same = text.lines().map(normal).eq(pair[1].lines.iter().map(|line| normal(line)));
                if !same {
                    let _ =
                        writeln!(wrong, "{} shows something else than this:\n{text}", page.at(pair[1].line));
                }
            }
        }
        assert!(wrong.is_empty(), "{wrong}");
    }

    /// A line as it must be typed here.
    fn placed(&self, line: &str) -> String {
        self.places.iter().fold(line.to_owned(), |line, (name, place)| line.replace(name, place))
    }

    /// What was printed, in the page's names.
    fn named(&self, text: &str) -> String {
        self.places.iter().fold(text.to_owned(), |text, (name, place)| text.replace(place, name))
    }

    /// A program, perhaps with variables of its own.
    fn program(&self, name: &str, variables: &str, program: &Path) {
        let path = self.directory.join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\nexec env {variables} {} \"$@\"\n", program.display())).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

impl Drop for Desk {
    fn drop(&mut self) {
        // What a page has started in the background.
        kill_processes_of(&self.directory);
    }
}

/// With a daemon and two movers, each as its package has it, but for places. `then` looks at what the page left in its
/// directory.
fn on_lustre(page: &str, then: impl FnOnce(&Path)) {
    let bed = Testbed::start("typed");
    let daemon = Daemon::start(&bed, &Settings::new());
    let movers = ["mover0", "mover1"].map(|id| MoverSettings::new(&bed, id, 1).start(&bed));
    movers.iter().for_each(|mover| daemon.wait_mover(mover.id()));
    let mut desk = Desk::new(bed.directory());
    let mount = bed.mount(0).display().to_string();
    let preload = format!("LD_PRELOAD={}", bed.liblustreapi().display());
    for name in ["coordinatool", "coordinatool-client"] {
        desk.program(name, &preload, &bed.programs().path(name));
    }
    for name in ["lfs", "lctl"] {
        let tool = bed.mount(0).join(".lustre/bin").join(name);
        desk.program(name, &format!("LUSTRE_SIM_ROOT={mount}"), &tool);
    }
    desk.variables.insert("COORDINATOOL_CONF", bed.configuration().display().to_string());
    desk.places = vec![
        ("/run/coordinatool/hsm-testfs0.sock", bed.api_socket().display().to_string()),
        ("/mnt/lustre", mount),
    ];
    desk.types(page);
    then(&desk.directory);
}

#[test]
fn getting_started() {
    on_lustre("docs/hsm/install.md", |_| ());
}

#[test]
fn day_to_day() {
    on_lustre("docs/hsm/operations.md", |_| ());
}

#[test]
fn durability() {
    on_lustre("docs/hsm/durability.md", |_| ());
}

#[test]
fn api() {
    on_lustre("docs/reference/api.md", |directory| {
        let text = fs::read_to_string(directory.join("api.json")).unwrap();
        let document: harness::Value = serde_json::from_str(&text).unwrap();
        let page = Page::read("docs/reference/api.md").lines().collect::<Vec<_>>().join("\n");
        for path in document["paths"].as_object().unwrap().keys() {
            let last = path.rsplit('/').next().unwrap();
            assert!(
                page.contains(&format!("`{last}")) || page.contains(&format!("/{last}")),
                "{path} is not in docs/reference/api.md"
            );
        }
    });
}

/// Everything by hand, with the programs alone.
#[test]
fn embedded_lustre() {
    let directory = TestDirectory::new("by-hand");
    let mut desk = Desk::new(directory.path());
    let path = std::env::var("PATH").unwrap_or_default();
    desk.variables.insert("PATH", format!("{}:{path}", Programs::find().path("").display()));
    desk.types("docs/dev/embedded-lustre.md");
}

/// Certificates and keys need no daemon.
#[test]
fn security() {
    let directory = TestDirectory::new("security");
    let mut desk = Desk::new(directory.path());
    desk.program("coordinatool-client", "", &Programs::find_ha().path("coordinatool-client"));
    desk.places = vec![("/etc/coordinatool", directory.subdirectory("etc").display().to_string())];
    desk.types("docs/reference/security.md");
}

/// The servers of the guide: two for OSTs, two for the MDT.
#[test]
fn high_availability() {
    let mut shape = Shape::hosts(0);
    shape.hosts = ["mds1", "mds2", "oss1", "oss2"].map(|host| (host.to_owned(), Fencing::Test)).to_vec();
    for (target, home, partner) in
        [("mdt0", "mds1", "mds2"), ("ost0", "oss1", "oss2"), ("ost1", "oss2", "oss1")]
    {
        shape = shape.group(GroupShape { children: Vec::new(), ..GroupShape::new(target, home, &[partner]) });
    }
    let mut cluster = Cluster::start(shape.observing());
    cluster.wait_connected();
    cluster.wait_phase(&["mdt0", "ost0", "ost1"], "stopped");
    let mut desk = Desk::new(cluster.directory());
    for name in ["coordinatool-client", "halo"] {
        desk.program(name, "", &Programs::find_ha().path(name));
    }
    desk.variables.insert("COORDINATOOL_HA_SOCKET", cluster.socket().display().to_string());
    desk.variables.insert("HALO_CONFIG", cluster.configuration().display().to_string());
    desk.places = vec![
        ("/etc/coordinatool/ha.yaml", cluster.configuration().display().to_string()),
        ("lustre/Lustre", "test/Service".to_owned()),
    ];
    std::thread::scope(|scope| {
        let typing = scope.spawn(|| desk.types("docs/ha/install.md"));
        while !typing.is_finished() {
            // Who was powered on boots.
            for host in cluster.host_names() {
                let booted = cluster.directory().join("boot").join(&host).exists();
                if !booted && !cluster.is_off(&host) {
                    cluster.start_agent(&host);
                }
            }
            std::thread::sleep(std::time::Duration::from_millis(50));
        }
    });
}
