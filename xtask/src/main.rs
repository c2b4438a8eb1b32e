//! Runs the project's tests, simulators and checks. `docs/internals/testing.md` describes them.

mod actionlint;
mod architecture;
mod args;
mod build_rules;
mod ci;
mod conda;
mod debian;
mod deny;
mod features;
mod fuzz;
mod long_jobs;
mod man;
mod mutate;
mod pip;
mod process;
mod shellcheck;
mod sim;
mod supervisor;
mod sysroot;
mod test;
mod workspace;

use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

use args::Args;
use process::{CommandExt, cargo};

/// Errors are only ever printed, so they need no type of their own.
type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error + Send + Sync>>;

/// One of the variables that `xtask/settings.sh` sets.
const SETTINGS_VARIABLE: &str = "CARGO_PROFILE_DEV_STRIP";

const USAGE: &str = "\
Usage: cargo xtask COMMAND

  ci [OPTIONS]               Run the checks that must pass before a change lands
      --full                 Add all long jobs
      --only STEP,...        Run only these steps or long jobs
      --skip STEP,...        Leave out these steps
      --list                 Print the selected steps and their commands

  test [OPTIONS] [AREA...] [FILTER...]
                             Build and run the quick tests, or the tests of some areas
      AREA                   quick, hsm, mover, policy, ha, web, site, all (these seven) or stress
      FILTER                 Run only the tests whose PROGRAM::MODULE::NAME contains this text. A filter that starts
                             with PROGRAM:: needs no AREA.
      --test PROGRAM,...     Build and run only these test programs of the areas
      --time-limit SECONDS   Fail a test that runs longer than this (default: 600)
      --no-run               Only build
      --list                 Print the selected tests

  sim [OPTIONS] [hsm|failover|ha|jobs|policy|purge|archive...]
                             Run the tests of the simulators, with a few seeds of each
      --full                 Run many seeds, including new ones, in an optimized build
      --compare COMMIT       Instead, check that the fingerprints are the same as in this commit

  mutate [--check] [NAME...] Check that the bugs in tests/mutations are detected; NAME may end in *
      --check                Only check that the mutations still apply

  fuzz [--seconds N] [TARGET...]
                             Run the fuzz targets under libFuzzer, for 60 seconds each by default

  actionlint                 Check the GitHub Actions workflows
  architecture               Check the dependency rules between the crates
  build                      Build the programs in the same way as for the tests
  clippy                     Run clippy on all code
  deny                       Check the licenses, sources and security advisories of the dependencies
  features                   Check that each feature builds alone
  man                        Regenerate the commands and options in the man pages
  record                     Write the results of the long jobs into docs/status.md
  shellcheck                 Check all shell scripts
  sysroot                    Install the C library of RHEL 8 as target/rhel8/sysroot
";

fn main() -> ExitCode {
    let result = if std::env::args().nth(1).is_some_and(|command| command == supervisor::COMMAND) {
        supervisor::supervise(std::env::args().skip(2))
    } else {
        run().map(|()| ExitCode::SUCCESS)
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

fn run() -> Result {
    let mut words = std::env::args().skip(1);
    let command = words.next().unwrap_or_else(|| "help".to_owned());
    let mut args = Args::new(words);
    if matches!(command.as_str(), "help" | "--help" | "-h") || args.flag("--help") {
        print!("{USAGE}");
        return Ok(());
    }
    std::env::set_current_dir(workspace::root())?;
    if std::env::var_os(SETTINGS_VARIABLE).is_none() {
        // Without the shared settings, `cargo xtask test` would repeat the whole build of `tests/run.sh`.
        let error = process::command("xtask/run").args(std::env::args_os().skip(1)).exec();
        return Err(format!("cannot run xtask/run: {error}").into());
    }

    match command.as_str() {
        "actionlint" => args.finish().and_then(|()| actionlint::run()),
        "architecture" => args.finish().and_then(|()| architecture::run()),
        "build" => args.finish().and_then(|()| workspace::build_command().run()),
        "ci" => ci::run(args),
        "clippy" => args.finish().and_then(|()| clippy()),
        "deny" => args.finish().and_then(|()| deny::run()),
        "features" => args.finish().and_then(|()| features::run()),
        "fuzz" => fuzz::run(args),
        "man" => args.finish().and_then(|()| man::run()),
        "mutate" => mutate::run(args),
        "record" => args.finish().and_then(|()| long_jobs::record()),
        "shellcheck" => args.finish().and_then(|()| shellcheck::run()),
        "sim" => sim::run(args),
        "sysroot" => args.finish().and_then(|()| sysroot::run()),
        "test" => test::run(args),
        _ => Err(format!("unknown command `{command}`; see `cargo xtask help`").into()),
    }
}

fn clippy() -> Result {
    for targets in test::areas::every_target() {
        // Cargo locks its build directory, and CI runs the tests at the same time.
        let mut clippy = cargo("clippy --workspace --keep-going --target-dir");
        clippy
            .arg(workspace::target_directory().join("lints"))
            .args(targets)
            .args(["--", "-D", "warnings"])
            .run()?;
    }
    Ok(())
}
