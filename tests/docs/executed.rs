//! Executes the code blocks marked `sh ci`, in order, in one shell per page.
//!
//! Each page gets the environment that it describes, such as an embedded Lustre with a daemon and two movers, or
//! an HA cluster with a manager.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use harness::ha::{Cluster, Fencing, GroupShape, Shape};
use harness::{
    Daemon, MoverSettings, Process, Programs, Settings, TEST_VARIABLE, TestDirectory, Testbed,
    kill_processes_of, wait_limit,
};

use super::normalize::normalize;
use super::page::Page;

/// The tag of a code block that is executed.
const EXECUTED_KIND: &str = "sh ci";

/// Defines one test per entry, which passes the entry's pages to the entry's function. Also defines
/// `EXECUTED_PAGES`, so that a page cannot be on that list without having a test.
macro_rules! page_tests {
    ($($test:ident: $run:ident($($page:literal),+);)+) => {
        const EXECUTED_PAGES: &[&str] = &[$($($page,)+)+];
        $(
            #[test]
            fn $test() {
                $run(&[$($page),+]);
            }
        )+
    };
}

page_tests! {
    hsm_install: run_on_lustre("docs/start/one-host.md", "docs/hsm/install.md");
    hsm_operations: run_on_lustre("docs/hsm/operations.md");
    hsm_reconciliation: run_on_lustre("docs/hsm/reconciliation.md");
    api: run_and_check_api_routes("docs/reference/api.md");
    security: run_without_services("docs/site/security.md");
    embedded_lustre: run_with_built_programs("docs/internals/embedded-lustre.md");
    ha_install_and_operations: run_on_cluster("docs/ha/install.md", "docs/ha/operations.md");
}

/// The blocks of the top-level README are not checked here, because xtask runs them as CI jobs.
#[test]
fn every_page_with_executable_blocks_has_a_test() {
    for page in Page::all().iter().filter(|page| page.name.starts_with("docs")) {
        let name = page.name.to_str().unwrap();
        let has_blocks = page.blocks().iter().any(|block| block.kind == EXECUTED_KIND);
        assert!(
            !has_blocks || EXECUTED_PAGES.contains(&name),
            "no test executes the `{EXECUTED_KIND}` blocks of {name}; add the page to `page_tests!` in {}",
            file!()
        );
    }
}

/// The working directory and environment in which the blocks of a page are executed.
struct Sandbox {
    directory: PathBuf,
    variables: BTreeMap<&'static str, String>,
    /// Pairs of a path or name that the manual uses and its replacement in this test.
    substitutions: Vec<(&'static str, String)>,
}

impl Sandbox {
    fn new(directory: &Path) -> Self {
        let directory = directory.join("work");
        fs::create_dir_all(directory.join("bin")).unwrap();
        Self { directory, variables: BTreeMap::new(), substitutions: Vec::new() }
    }

    fn run_pages(&self, pages: &[&str]) {
        for page in pages {
            self.run_page(page);
        }
    }

    /// Executes the blocks of a page, and compares their output with the page's sample output.
    fn run_page(&self, name: &str) {
        let page = Page::read(name);
        let blocks = page.blocks();
        let executed: Vec<_> = blocks.iter().filter(|block| block.kind == EXECUTED_KIND).collect();
        assert!(!executed.is_empty(), "{name} has no `{EXECUTED_KIND}` block");
        // The script keeps the page's line numbers, so that the shell's trace refers to the page. Each opening
        // fence becomes a redirection to that block's output file.
        let mut script = vec![String::new(); page.lines().count()];
        let output_file = |line: usize| self.directory.join(format!("output-{line}"));
        for block in &executed {
            script[block.line - 1] = format!("exec >{} 2>&1", output_file(block.line).display());
            for (line, text) in script[block.line..].iter_mut().zip(&block.lines) {
                *line = self.to_test_names(text);
            }
        }
        let trace = self.directory.join("trace");
        let preamble =
            format!("exec 9>{}; BASH_XTRACEFD=9 PS4='+$LINENO '; set -euxo pipefail", trace.display());
        assert!(script[0].is_empty(), "{name} must not start with a code block");
        script[0] = preamble;
        let file = self.directory.join("script");
        fs::write(&file, script.join("\n")).unwrap();

        let path = std::env::var("PATH").unwrap_or_default();
        let mut shell = Command::new("bash");
        shell.arg(&file).current_dir(&self.directory).env("HOME", &self.directory).env("TZ", "UTC");
        shell.env("PATH", format!("{}:{path}", self.directory.join("bin").display()));
        shell.env("TMPDIR", &self.directory).env(TEST_VARIABLE, &self.directory).envs(&self.variables);
        let mut shell = Process::spawn("bash", shell, &self.directory.join("log"));
        let exit_status = shell.wait(wait_limit());
        shell.kill();
        let read = |path: &Path| String::from_utf8_lossy(&fs::read(path).unwrap_or_default()).into_owned();
        if !exit_status.is_some_and(|status| status.success()) {
            let trace = read(&trace);
            let last_line = trace
                .lines()
                .rev()
                .find_map(|line| line.trim_start_matches('+').split(' ').next()?.parse().ok());
            let last_line: usize = last_line.unwrap_or(1);
            let block = executed.iter().rfind(|block| block.line <= last_line).unwrap_or(&executed[0]);
            let cause = exit_status.map_or("the command timed out".to_owned(), |status| status.to_string());
            panic!(
                "{}: {cause}\n{}{}",
                page.location(last_line),
                read(&output_file(block.line)),
                shell.log()
            );
        }
        let mut problems = String::new();
        for pair in blocks.windows(2).filter(|pair| pair[0].kind == EXECUTED_KIND) {
            if pair[1].follows_block && pair[1].kind.is_empty() {
                let text = self.to_manual_names(&read(&output_file(pair[0].line)));
                let is_current =
                    text.lines().map(normalize).eq(pair[1].lines.iter().map(|line| normalize(line)));
                if !is_current {
                    let _ = writeln!(
                        problems,
                        "{}: the sample output differs from the real output:\n{text}",
                        page.location(pair[1].line)
                    );
                }
            }
        }
        assert!(problems.is_empty(), "{problems}");
    }

    /// Replaces the manual's paths and names in a command with those of this test.
    fn to_test_names(&self, line: &str) -> String {
        self.substitutions
            .iter()
            .fold(line.to_owned(), |line, (documented, actual)| line.replace(documented, actual))
    }

    /// Replaces this test's paths and names in the output with those of the manual.
    fn to_manual_names(&self, text: &str) -> String {
        self.substitutions
            .iter()
            .fold(text.to_owned(), |text, (documented, actual)| text.replace(actual, documented))
    }

    /// Makes `program` available in the `PATH` as `name`. `variables` is a list of `NAME=VALUE` words that are
    /// added to its environment.
    fn add_program(&self, name: &str, variables: &str, program: &Path) {
        let path = self.directory.join("bin").join(name);
        fs::write(&path, format!("#!/bin/sh\nexec env {variables} {} \"$@\"\n", program.display())).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    }
}

impl Drop for Sandbox {
    fn drop(&mut self) {
        // A page may have left background processes running.
        kill_processes_of(&self.directory);
    }
}

fn run_on_lustre(pages: &[&str]) {
    with_lustre(|sandbox| sandbox.run_pages(pages));
}

/// Calls `test` with a sandbox on an embedded Lustre. The daemon and its two movers use the default settings,
/// except for paths.
fn with_lustre(test: impl FnOnce(&Sandbox)) {
    let bed = Testbed::start("pages");
    let daemon = Daemon::start(&bed, &Settings::new());
    let movers = ["mover0", "mover1"].map(|id| MoverSettings::new(&bed, id, 1).start(&bed));
    movers.iter().for_each(|mover| daemon.wait_mover(mover.id()));
    let mut sandbox = Sandbox::new(bed.directory());
    let mount = bed.mount(0).display().to_string();
    let preload = format!("LD_PRELOAD={}", bed.liblustreapi().display());
    for name in ["coordinatool", "coordinatool-client", "ctool"] {
        sandbox.add_program(name, &preload, &bed.programs().path(name));
    }
    for name in ["lfs", "lctl"] {
        let tool = bed.mount(0).join(".lustre/bin").join(name);
        sandbox.add_program(name, &format!("LUSTRE_SIM_ROOT={mount}"), &tool);
    }
    sandbox.variables.insert("COORDINATOOL_CONF", bed.configuration().display().to_string());
    sandbox.substitutions = vec![
        ("/run/coordinatool/hsm-testfs0.sock", bed.api_socket().display().to_string()),
        ("/mnt/lustre", mount),
    ];
    test(&sandbox);
}

/// Also checks that the pages mention every route of the OpenAPI document, which their blocks save as
/// `api.json`.
fn run_and_check_api_routes(pages: &[&str]) {
    with_lustre(|sandbox| {
        sandbox.run_pages(pages);
        let json = fs::read_to_string(sandbox.directory.join("api.json")).unwrap();
        let document: harness::Value = serde_json::from_str(&json).unwrap();
        let text: String = pages.iter().map(|name| Page::read(*name).text().to_owned()).collect();
        for route in document["paths"].as_object().unwrap().keys() {
            let last_segment = route.rsplit('/').next().unwrap();
            assert!(
                text.contains(&format!("`{last_segment}")) || text.contains(&format!("/{last_segment}")),
                "the route {route} is not documented in {pages:?}"
            );
        }
    });
}

/// Only puts the build directory in the `PATH`, for pages that start all services themselves.
fn run_with_built_programs(pages: &[&str]) {
    let directory = TestDirectory::new("by-hand");
    let mut sandbox = Sandbox::new(directory.path());
    let path = std::env::var("PATH").unwrap_or_default();
    sandbox.variables.insert("PATH", format!("{}:{path}", Programs::find().path("").display()));
    sandbox.run_pages(pages);
}

/// Provides only the command line, which is enough to create certificates and keys.
fn run_without_services(pages: &[&str]) {
    let directory = TestDirectory::new("security");
    let mut sandbox = Sandbox::new(directory.path());
    for name in ["coordinatool-client", "ctool"] {
        sandbox.add_program(name, "", &Programs::find_ha().path(name));
    }
    sandbox.substitutions = vec![("/etc/coordinatool", directory.subdirectory("etc").display().to_string())];
    sandbox.run_pages(pages);
}

/// Runs the pages one after another on the cluster of the installation guide: two servers for the MDT and two
/// for the OSTs.
fn run_on_cluster(pages: &[&str]) {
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
    let mut sandbox = Sandbox::new(cluster.directory());
    for name in ["coordinatool-client", "ctool", "halo"] {
        sandbox.add_program(name, "", &Programs::find_ha().path(name));
    }
    sandbox.variables.insert("COORDINATOOL_HA_SOCKET", cluster.socket().display().to_string());
    sandbox.variables.insert("HALO_CONFIG", cluster.configuration().display().to_string());
    sandbox.substitutions = vec![
        ("/etc/coordinatool/ha.yaml", cluster.configuration().display().to_string()),
        ("lustre/Lustre", "test/Service".to_owned()),
    ];
    std::thread::scope(|scope| {
        let runner = scope.spawn(|| sandbox.run_pages(pages));
        while !runner.is_finished() {
            // Simulate the boot of each host that a page has powered on.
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
