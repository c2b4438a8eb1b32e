//! `cargo xtask test`: builds the workspace and runs each test in a process of its own.

mod axe;
mod catalog;
mod congestion;
mod report;
mod runner;
mod s3_server;
mod schedule;
mod temporary;

use std::time::Duration;

use self::catalog::Test;
use self::report::Skips;
use self::runner::Runner;
use crate::args::Args;
use crate::debian::Requirement::{self, File, Program};
use crate::process::{CommandExt, cargo};
use crate::{Result, debian, pip};

const REQUIREMENTS: &[Requirement] = &[
    File("/usr/lib/ocf/resource.d/heartbeat/Dummy", "resource-agents"),
    File("/usr/sbin/slurmctld", "slurmctld"),
    File("/usr/sbin/slurmd", "slurmd"),
    Program("chromedriver", "chromium-driver"),
    Program("chromium-headless-shell", "chromium-headless-shell"),
    Program("curl", "curl"),
    Program("etcd", "etcd-server"),
    Program("etcdctl", "etcd-client"),
    Program("faketime", "faketime"),
    Program("fence_ipmilan", "fence-agents"),
    Program("fish", "fish"),
    Program("ip", "iproute2"),
    Program("ipmi_sim", "openipmi"),
    Program("ipmitool", "ipmitool"),
    Program("modprobe", "kmod"),
    Program("mount", "mount"),
    Program("munge", "munge"),
    Program("nft", "nftables"),
    Program("pg_ctlcluster", "postgresql"),
    Program("powermand", "powerman"),
    Program("promtool", "prometheus"),
    Program("redis-sentinel", "redis-sentinel"),
    Program("redis-server", "redis-server"),
    Program("sbatch", "slurm-client"),
    Program("script", "bsdutils"),
    Program("w3m", "w3m"),
    Program("zsh", "zsh"),
];

/// Several times as long as the slowest test takes on a busy machine.
const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(600);

pub fn run(mut args: Args) -> Result {
    let programs = args.list("--test")?;
    let time_limit = args.seconds("--time-limit")?.unwrap_or(DEFAULT_TIME_LIMIT);
    let build_only = args.flag("--no-run");
    let list_only = args.flag("--list");
    // Accept and ignore this option, because scripts may still pass it. No test is ever retried.
    args.flag("--no-retry");
    let filters = args.positional()?;

    let mut tests = install_and_build(&programs)?;
    if build_only {
        return Ok(());
    }

    for filter in &filters {
        if !tests.iter().any(|test| test.full_name.contains(filter)) {
            return Err(format!("no test matches `{filter}`; see `cargo xtask test --list`").into());
        }
    }
    tests.retain(|test| filters.is_empty() || filters.iter().any(|filter| test.full_name.contains(filter)));
    if list_only {
        for test in &tests {
            println!("{}", test.full_name);
        }
        return Ok(());
    }

    if tests.iter().any(Test::may_use_browser) {
        axe::install()?;
    }
    if tests.iter().any(|test| test.full_name.contains("generated_client")) {
        // `tests/harness/src/openapi.rs` names this directory.
        pip::install("openapi-client", &["openapi-python-client==0.29.1", "jsonschema==4.26.0"])?;
    }
    let runner = Runner::new(time_limit)?;
    let outcomes = schedule::run_all(&runner, &tests)?;
    let run_all = programs.is_empty() && filters.is_empty();
    let doc_tests = if run_all { cargo("test --quiet --workspace --doc").run() } else { Ok(()) };

    let is_ci = std::env::var_os("CI").is_some_and(|value| value == "true" || value == "1");
    let skips = if is_ci { Skips::Forbidden } else { Skips::Allowed };
    report::print_times(&outcomes, &runner.logs.join("times.tsv"))?;
    report::conclude(&outcomes, skips).and(doc_tests)
}

/// Installs the programs that tests use while the tests compile. The installation mostly waits for downloads.
fn install_and_build(programs: &[String]) -> Result<Vec<Test>> {
    // Without the right to install, report the missing packages before the long build.
    debian::check_installable(REQUIREMENTS)?;

    std::thread::scope(|scope| {
        let installation = scope.spawn(|| debian::install(REQUIREMENTS).map(|()| s3_server::install()));
        let tests = catalog::build(programs);
        installation.join().map_err(|_| "the installation panicked")??;
        tests
    })
}
