//! Tests the `ctool` command tree: help, aliases from earlier releases, and the commands that have no alias.

use std::ffi::OsString;

use clap::Parser;
use clap::error::ErrorKind;
use coordinatool_cli::router::{Invocation, Program, route};
use coordinatool_cli::{aliases, args, tree};
use serde_json::{Value, json};

use crate::ha_support::{
    Manager, RunResult, accepted, command, done, good, program, refused, run, running, shown_at_terminal,
};

fn words(line: &str) -> Vec<OsString> {
    line.split_whitespace().map(OsString::from).collect()
}

/// Returns whether the program at the start of `line` knows every subcommand and option in it. Missing values
/// and arguments are not errors, because `--help` is appended.
fn is_recognized(line: &str) -> bool {
    fn by<P: Parser>(words: &[OsString]) -> Option<ErrorKind> {
        P::try_parse_from(words).err().map(|error| error.kind())
    }
    // The C client accepts `--fsname` only after `-Q`.
    let words = words(&format!("{line} --help").replace("client --fsname", "client -Q --fsname"));
    let error = match words[0].to_str().unwrap() {
        "coordinatool-client" => match route(Program::Client, words[1..].to_vec()) {
            Ok(Invocation::CClient(args)) => {
                let is_option = args[0].to_string_lossy().starts_with('-');
                return is_option
                    && matches!(args::parse(args), Ok(_) | Err(args::UsageError::BadValue { .. }));
            }
            result => result.err().map(|error| error.kind()),
        },
        "halo" => by::<coordinatool_cli_ha::options::halo::Options>(&words),
        "coordinatool" => by::<coordinatool_hsm_daemon::options::Options>(&words),
        "coordinatool-agent" => by::<coordinatool_ha_agent::options::Options>(&words),
        "coordinatool-observer" => by::<coordinatool_observer::options::Options>(&words),
        "coordinatool-web" => by::<coordinatool_web::Options>(&words),
        other => panic!("unknown program {other}"),
    };
    !matches!(error, Some(ErrorKind::UnknownArgument | ErrorKind::InvalidSubcommand))
}

#[test]
fn every_released_command_and_option_is_still_recognized() {
    let released = include_str!("../data/released-options.txt");
    let lost: Vec<&str> = released.lines().filter(|line| !is_recognized(line)).collect();
    assert_eq!(lost, [""; 0]);
    for unknown in ["--nonsense", "nonsense", "movers --nonsense", "ha nonsense", "ha fs stop --nonsense"] {
        assert!(!is_recognized(&format!("coordinatool-client {unknown}")), "{unknown}");
    }
}

#[test]
fn the_definitions_are_valid() {
    tree::command(Program::Ctool).debug_assert();
    <aliases::Options as clap::CommandFactory>::command().debug_assert();
}

#[test]
fn each_old_hsm_verb_parses_to_its_new_command() {
    let parse = |program, line| format!("{:?}", route(program, words(line)).unwrap());
    for (old, new) in [
        ("archive -A 2 --wait a", "file archive -A 2 --wait a"),
        ("restore -r dir --fs lab", "file restore -r dir --fs lab"),
        ("release ./a", "file release ./a"),
        ("remove a", "file remove a"),
        ("wait --for archive a", "file wait --for archive a"),
        ("explain a", "file explain a"),
        ("requests --mover m", "request list --mover m"),
        ("dead-letters --json", "request failed --json"),
        ("history --failed", "request history --failed"),
        ("cancel --all -y", "request cancel --all -y"),
        ("retry --all", "request retry --all"),
        ("forget --all", "request forget --all"),
        ("--server h movers", "--server h mover list"),
        ("drain m --wait", "mover drain m --wait --allow-absent"),
        ("undrain m", "mover undrain m --allow-absent"),
        ("limit m off", "mover limit m off"),
        ("release m", "mover unquarantine m"),
        ("status -w", "hsm status -w"),
        ("top --once", "hsm top --once"),
        ("events -n 1", "hsm events -n 1"),
        ("resume 2", "hsm resume 2"),
        ("room -A 2", "hsm capacity -A 2"),
        ("reconcile list", "hsm reconcile list"),
        ("completion bash --socket s", "completion bash"),
    ] {
        for program in [Program::Ctool, Program::Client] {
            assert_eq!(parse(Program::Client, old), parse(program, new), "{old}");
        }
    }
}

/// Returns a mock of both APIs that accepts every command.
pub fn site() -> Manager {
    Manager::start(|request, _| match (request.method.as_str(), request.path.as_str()) {
        ("POST", _) => accepted(7, &[]),
        (_, "/api/v1/hsm/status") => good(json!({"fsname": "lab", "version": "1"})),
        (_, "/api/v1/hsm/movers") => good(json!([])),
        (_, "/api/v1/ha/status") => good(json!({
            "cluster": "lab", "managed": true, "epoch": 3, "superseded": false, "maintenance_until": null,
            "hosts": [], "groups": [], "alerts": [],
            "commands": [{"id": 7, "what": "move ost0", "by": "root", "reason": null, "at": 0,
            "progress": done("")}],
        })),
        (_, path) if path.ends_with("/output") => good(json!({"output": "formatted"})),
        (_, path) if path.contains("/commands/") => command(7, done("ok")),
        _ => refused(404, &["not found"]),
    })
}

pub fn command_for(site: &Manager, line: &str) -> std::process::Command {
    let (name, arguments) = line.split_once(' ').unwrap_or((line, ""));
    let mut command = program(name);
    command.args(words(arguments)).env("COORDINATOOL_CONF", "/dev/null");
    command.env("COORDINATOOL_API_SOCKET", site.socket()).env("COORDINATOOL_HA_SOCKET", site.socket());
    command
}

pub fn run_on(site: &Manager, line: &str) -> RunResult {
    run(command_for(site, line))
}

#[test]
fn each_old_ha_form_has_the_effect_of_its_new_command() {
    let effect = |line: &str| {
        let site = site();
        let result = run_on(&site, &format!("coordinatool-client {line}"));
        assert_ne!(result.code, Some(2), "{line}: {result:?}");
        (result, site.requests())
    };
    for (old, new) in [
        ("ha command 7", "job show 7"),
        ("ha wait 7 --json", "job wait 7 --json"),
        ("ha command 7 pause", "job pause 7"),
        ("ha command 7 --json resume", "job resume 7 --json"),
        ("ha command 7 cancel --reason r", "job cancel 7 --reason r"),
        ("ha command 7 retry", "job retry 7"),
        ("ha command 7 output 2", "job output 7 2"),
        ("ha fs create lab -y", "fs create lab -y"),
        ("ha site start --no-hsm", "site start --no-hsm"),
        ("ha discover --devices lab", "fs discover --devices lab"),
        ("param --fs lab set a=1", "fs param --fs lab set a=1"),
        ("ha param unset a --fs lab", "fs param unset a --fs lab"),
        ("storage h p locate c -y", "fs storage h p locate c -y"),
        ("ca show --dir /no/such/directory", "cert show --dir /no/such/directory"),
    ] {
        assert_eq!(effect(old), effect(new), "{old}");
    }
}

#[test]
fn release_and_unquarantine_cannot_be_confused() {
    let site = site();
    let released = run_on(&site, "ctool file release mover1");
    assert_eq!((released.code, site.requests()), (Some(1), vec![]), "{released:?}");
    assert_eq!(run_on(&site, "ctool mover unquarantine ./file").code, Some(0));
    assert_eq!(site.posts()[0].path, "/api/v1/hsm/movers/.%2Ffile/release");
}

#[test]
fn lock_and_unlock_use_the_api() {
    for (verb, state) in [("lock", "locked"), ("lock --quit", "quit"), ("unlock", "unlocked")] {
        let site = site();
        assert_eq!(run_on(&site, &format!("ctool hsm {verb}")).code, Some(0));
        let request = site.posts().remove(0);
        assert_eq!((request.path.as_str(), request.body), ("/api/v1/hsm/lock", json!({"lock": state})));
    }
}

#[test]
fn job_list_shows_completed_commands() {
    assert!(run_on(&site(), "ctool job list").out.contains("move ost0"));
    let list: Value = serde_json::from_str(&run_on(&site(), "ctool job list --json").out).unwrap();
    assert_eq!(list[0]["id"], 7);
}

#[test]
fn status_combines_the_configured_services() {
    let site = site();
    let both = run_on(&site, "ctool status");
    assert_eq!(both.code, Some(0), "{both:?}");
    assert!(
        both.out.starts_with("== HSM ==\nlab: ") && both.out.contains("== HA ==\nCluster lab"),
        "{both:?}"
    );
    let report: Value = serde_json::from_str(&run_on(&site, "ctool status --json").out).unwrap();
    assert_eq!((&report["hsm"][0]["fsname"], &report["ha"]["epoch"]), (&json!("lab"), &json!(3)));

    let manager_down = run_on(&site, "ctool status --ha-socket /no/such/socket");
    assert_eq!(manager_down.code, Some(1));
    assert!(manager_down.out.contains("== HSM ==") && manager_down.err.starts_with("ctool: cannot connect"));

    let mut without_hsm = command_for(&site, "ctool status");
    without_hsm.env("COORDINATOOL_API_SOCKET", "none");
    let ha_only = run(without_hsm);
    assert!(ha_only.code == Some(0) && ha_only.out.starts_with("== HA =="), "{ha_only:?}");

    let old_name = run_on(&site, "coordinatool-client status");
    assert!(old_name.out.starts_with("lab: ") && !old_name.out.contains("Cluster"), "{old_name:?}");
}

#[test]
fn the_top_level_help_fits_one_screen_and_lists_every_noun() {
    let help = run(program("ctool"));
    assert_eq!(help.code, Some(0));
    assert!(help.out.lines().count() < 24 && help.out.lines().all(|line| line.len() <= 80), "{}", help.out);
    for noun in tree::command(Program::Ctool).get_subcommands() {
        assert!(help.out.contains(&format!("  {:<12}", noun.get_name())), "{}", noun.get_name());
    }
    assert_eq!(run_on(&site(), "ctool help mover drain"), run_on(&site(), "ctool mover drain --help"));
}

#[test]
fn every_command_has_an_example() {
    let root = tree::command(Program::Ctool);
    let mut commands: Vec<_> = root.get_subcommands().collect();
    while let Some(command) = commands.pop() {
        if !command.is_hide_set() {
            let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(text.contains("Examples:"), "{}: {:?}", command.get_name(), command.get_about());
            commands.extend(command.get_subcommands());
        }
    }
}

#[test]
fn every_example_in_the_help_parses() {
    let root = tree::command(Program::Ctool);
    let mut examples = String::new();
    let mut commands = vec![&root];
    while let Some(command) = commands.pop() {
        examples += &format!("{}\n", command.get_after_help().cloned().unwrap_or_default());
        commands.extend(command.get_subcommands());
    }
    let mut checked = 0;
    for rest in examples.split("ctool ").skip(1) {
        let line = rest.split(['\n', '#', '&', '>', ')']).next().unwrap();
        let quoted =
            |(index, part): (usize, &str)| if index % 2 == 0 { words(part) } else { vec![part.into()] };
        let result = route(Program::Ctool, line.split('\'').enumerate().flat_map(quoted).collect());
        assert!(matches!(result, Ok(Invocation::Command(_))), "{line}: {result:?}");
        checked += 1;
    }
    assert!(checked > 40, "only {checked} examples");
}

#[test]
fn an_age_that_may_mean_months_is_accepted_with_a_warning() {
    let records = tempfile::tempdir().unwrap();
    for (age, has_warning) in [("6M", true), ("6m", true), ("6min", false), ("2weeks", false)] {
        let mut command = program("ctool");
        command.args(["request", "history", "--since", age, "--record-dir"]).arg(records.path());
        let result = run(command);
        assert_eq!(result.code, Some(3), "{age}: {}", result.err);
        assert_eq!(result.err.contains("not months"), has_warning, "{age}: {}", result.err);
    }
}

#[test]
fn typos_get_suggestions() {
    for (line, suggestion) in [("ctool mvoer", "'mover'"), ("ctool mover drian", "'drain'")] {
        let result = run_on(&site(), line);
        assert!(result.code == Some(2) && result.err.contains(suggestion), "{result:?}");
    }
}

#[test]
fn a_command_for_an_absent_mover_fails_unless_it_is_allowed() {
    for (line, code) in [
        ("ctool mover drain typo --wait", 3),
        ("ctool mover drain typo --wait --allow-absent", 0),
        ("ctool mover drain typo", 0),
        ("coordinatool-client drain typo --wait", 0),
        ("ctool mover undrain typo", 3),
        ("ctool mover undrain typo --allow-absent", 0),
        ("coordinatool-client undrain typo", 0),
    ] {
        let result = run_on(&site(), line);
        assert_eq!(result.code, Some(code), "{line}: {result:?}");
    }
}

#[test]
fn a_drain_shows_a_progress_bar_only_on_a_terminal() {
    let draining = || {
        Manager::start(|request, earlier| match request.method.as_str() {
            "POST" => good(json!({})),
            _ => {
                let running = json!({"archive": 5usize.saturating_sub(earlier), "restore": 0, "remove": 0});
                good(json!([{"id": "m", "is_mover": true, "connected": true, "running": running}]))
            }
        })
    };
    let daemon = draining();
    let mut command = command_for(&daemon, "ctool mover drain m --wait");
    command.env("TERM", "xterm");
    let screen = shown_at_terminal(command, 80);
    assert!(screen.contains(" 50% ") && screen.contains("2 requests still running"), "{screen:?}");
    let piped = run_on(&draining(), "ctool mover drain m --wait");
    assert_eq!((piped.out.as_str(), piped.err.as_str()), ("mover m is drained and idle\n", ""));
}

#[test]
fn waiting_for_a_command_shows_its_jobs_in_a_progress_bar() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    let job_queries = AtomicUsize::new(0);
    let manager = Manager::start(move |request, _| {
        let job = |state: &str| {
            json!({"object": "ost0", "what": "", "stage": 0, "state": state, "detail": "",
            "steps": []})
        };
        if request.path.ends_with("/jobs") {
            job_queries.fetch_add(1, Ordering::Relaxed);
            return good(json!({
                "id": 7, "what": "x", "by": "root", "reason": null, "at": 0,
                "progress": running("formatting"),
                "control": "active", "jobs": [job("done"), job("running")],
            }));
        }
        std::thread::sleep(std::time::Duration::from_millis(50));
        let is_done = job_queries.load(Ordering::Relaxed) >= 2;
        command(7, if is_done { done("created") } else { running("formatting") })
    });
    let mut wait = command_for(&manager, "ctool job wait 7");
    wait.env("TERM", "xterm");
    let screen = shown_at_terminal(wait, 80);
    assert!(screen.contains("1 of 2 jobs done") && screen.ends_with("done: created\n"), "{screen:?}");
}
