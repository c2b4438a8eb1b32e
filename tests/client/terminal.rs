//! Tests interactive use: table widths, help, colors, progress bars, and completion in real shells.

use std::process::Command;

use crate::ha_support::{Manager, Response, good, program, run, shown_at_terminal};
use serde_json::{Value, json};

fn movers() -> Value {
    let errors = json!([{"errno": 5, "count": 7}]);
    json!([
        {"id": "mover-a.example.org", "is_mover": true, "connected": true, "archive_ids": [1, 2], "most": [4,
            1, 8],
         "done": {"restore": 10, "remove": 2, "archive": 1234}, "failed": 7, "errors": errors,
         "recent_errors": 3,
         "slots": [{"text": "tag=a"}, null], "limit": 8},
        {"id": "mover-b.example.org", "is_mover": true, "connected": true, "archive_ids": [], "own_queue": 3},
    ])
}

fn ended() -> Value {
    json!([{"fid": "[0x200000401:0x1f:0x0]", "cookie": "0x5f0c9b02", "action": "ARCHIVE", "archive_id": 1,
        "outcome": "done",
            "status": 5, "mover": "mover-a.example.org", "queued": 1, "sent": 2, "ended": 3,
            "data": {"text": "tag=a"}}])
}

/// Returns a mock that serves the APIs of both the HSM daemon and the HA manager.
fn daemon() -> Manager {
    Manager::start(|request, _| match request.path.split('?').next().unwrap_or_default() {
        "/api/v1/hsm/movers" => good(movers()),
        "/api/v1/hsm/status" => good(json!({"fsname": "fs", "version": "1", "movers": movers()})),
        "/api/v1/hsm/history" => good(ended()),
        "/api/v1/ha/status" => good(json!({
            "cluster": "lab", "managed": true, "epoch": 3, "superseded": false, "maintenance_until": null,
            "hosts": [], "alerts": [], "commands": [],
            "groups": [{
                "id": "pool1", "managed": true, "phase": "running", "waits_for": [], "home": "oss1",
                "failover": ["oss2"],
                "location": "oss1", "stopped_by_operator": false, "maintenance_until": null, "resources": [],
            }],
        })),
        _ => Response::Answer(404, String::new()),
    })
}

fn client(daemon: &Manager, arguments: &[&str]) -> Command {
    let mut command = program("coordinatool-client");
    command.args(arguments).env("COORDINATOOL_API_SOCKET", daemon.socket());
    command.env("COORDINATOOL_HA_SOCKET", daemon.socket()).env("COORDINATOOL_CONF", "/dev/null");
    command
}

#[test]
fn tables_fit_the_terminal_and_lose_nothing() {
    let daemon = daemon();
    for arguments in [&["movers"][..], &["status"], &["history"]] {
        let piped = run(client(&daemon, arguments)).out;
        assert!(piped.lines().any(|line| line.len() > 100), "piped rows must not wrap: {piped}");
        for columns in [60, 80, 120] {
            let shown = shown_at_terminal(client(&daemon, arguments), columns);
            for line in shown.lines() {
                assert!(line.chars().count() <= columns.into(), "{columns}: {line:?} of\n{shown}");
            }
            for word in piped.split_whitespace() {
                assert!(shown.contains(word), "{columns}: no {word} in\n{shown}");
            }
        }
    }
}

/// See no-color.org.
#[test]
fn no_color_disables_colors() {
    let daemon = daemon();
    for arguments in [&["status", "--help"][..], &["ha", "--help"], &["ha", "stats"]] {
        let mut command = client(&daemon, arguments);
        command.env("TERM", "xterm").env_remove("NO_COLOR");
        assert!(shown_at_terminal(command, 80).contains('\x1b'), "{arguments:?}");
        let mut command = client(&daemon, arguments);
        command.env("TERM", "xterm").env("NO_COLOR", "1");
        assert!(!shown_at_terminal(command, 80).contains('\x1b'), "{arguments:?}");
    }
    // `NO_COLOR` also applies to the daemon's log.
    let log = |forbidden: &str| {
        let mut command = Command::new(harness::program("coordinatool"));
        command.args(["-c", "/dev/null", "/no/such/mount"]).env("NO_COLOR", forbidden);
        shown_at_terminal(command, 80)
    };
    assert!(log("").contains('\x1b') && log("").contains("/no/such/mount"), "{}", log(""));
    assert!(log("1").contains("/no/such/mount") && !log("1").contains('\x1b'), "{}", log("1"));
}

/// A command's own options come before the shared ones.
#[test]
fn help_lists_specific_options_first() {
    let daemon = daemon();
    for (arguments, own, common) in [
        (&["drain", "--help"][..], "--wait", "--socket"),
        (&["cancel", "--help"], "--dry-run", "--socket"),
        (&["top", "--help"], "--interval", "--fs"),
        (&["ha", "fence", "--help"], "--force", "--reason"),
        (&["ha", "maintenance", "--help"], "--for", "--socket"),
    ] {
        let help = run(client(&daemon, arguments)).out;
        // clap prints a long option after the six columns for its short form.
        let at = |option: &str| {
            help.lines()
                .position(|line| line.get(6..).and_then(|rest| rest.split(' ').next()) == Some(option))
        };
        assert!(at(own).unwrap() < at(common).unwrap(), "{arguments:?}: {help}");
    }
}

#[test]
fn a_mistyped_subcommand_gets_the_nearest() {
    for (typed, meant) in
        [("stauts", "status"), ("requst", "request"), ("dead-leters", "dead-letters"), ("hp", "ha")]
    {
        let ran = run(client(&daemon(), &[typed]));
        assert_eq!(ran.code, Some(1));
        assert!(ran.err.contains(&format!("did you mean `{meant}`?")), "{ran:?}");
    }
}

/// Returns the candidates that `shell` offers at the end of `line`.
fn offered(daemon: &Manager, shell: &str, line: &str) -> Vec<String> {
    let name = line.split(' ').next().unwrap();
    let script = run(client(daemon, &["completion", shell, "--program", name])).out;
    let file = daemon.directory.path().join(format!("{name}.{shell}"));
    std::fs::write(&file, script).unwrap();
    let file = file.display();
    let function = format!("_{}", name.replace('-', "_"));
    let mut command = Command::new(shell);
    match shell {
        "bash" => command.args(["--norc", "-c"]).arg(format!(
            "source {file}; line='{line}'; COMP_WORDS=($line); [[ $line != *' ' ]] || COMP_WORDS+=('')\n\
             COMP_CWORD=$((${{#COMP_WORDS[@]}} - 1)); {function} {name}; printf '%s\\n' \"${{COMPREPLY[@]}}\""
        )),
        // Replace zsh's `_describe` with a function that prints the candidates.
        "zsh" => command.args(["-f", "-c"]).arg(format!(
            "compdef() {{ }}; _files() {{ print files }}; _describe() {{ print -l -- ${{(P)4}} }}; source \
             {file}\n\
             words=(${{(s: :)${{:-{line}}}}}); [[ '{line}' != *' ' ]] || words+=(''); CURRENT=$#words; \
             {function}"
        )),
        _ => command.args(["--no-config", "-c"]).arg(format!("source {file}; complete -C '{line}'")),
    };
    let path = harness::program("coordinatool-client").parent().unwrap().display().to_string();
    command.env("PATH", format!("{path}:{}", std::env::var("PATH").unwrap()));
    command.env("COORDINATOOL_API_SOCKET", daemon.socket()).env("COORDINATOOL_HA_SOCKET", daemon.socket());
    command.env("COORDINATOOL_CONF", "/dev/null").env("HOME", daemon.directory.path());
    let ran = run(command);
    assert_eq!(ran.err, "", "{shell}: {line}");
    let words = ran.out.lines().map(|line| line.split(['\t', ':']).next().unwrap().to_owned());
    let mut words: Vec<String> = words.filter(|word| !word.is_empty()).collect();
    words.sort();
    words
}

#[test]
fn shells_complete_words_options_and_names() {
    let daemon = daemon();
    for shell in ["bash", "zsh", "fish"] {
        for (line, wanted) in [
            ("coordinatool-client h", &["ha", "hsm"][..]),
            ("ctool mover un", &["undrain", "unquarantine"]),
            ("ctool mover drain ", &["mover-a.example.org", "mover-b.example.org"]),
            ("ctool ha move ", &["pool1"]),
            ("ctool status --ha", &["--ha-socket"]),
            ("coordinatool-client --lo", &["--lock", "--lock-quit"]),
            ("coordinatool-client drain ", &["mover-a.example.org", "mover-b.example.org"]),
            ("coordinatool-client history --mover mover-a", &["mover-a.example.org"]),
            ("coordinatool-client ha move ", &["pool1"]),
            ("halo manage p", &["pool1"]),
        ] {
            assert_eq!(offered(&daemon, shell, line), wanted, "{shell}: {line}");
        }
    }
    // If the daemon does not respond, completion offers nothing and prints no error.
    let nobody = Manager::start(|_, _| Response::Nothing);
    assert_eq!(offered(&nobody, "bash", "coordinatool-client drain m"), Vec::<String>::new());
}
