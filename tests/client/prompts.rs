//! Tests the destructive commands that prompt only on a terminal.

use std::io::{Read, Write};
use std::process::Stdio;

use crate::command_tree::{command_for, run_on, site};
use crate::ha_support::{Manager, run_at_terminal, terminal};

const DESTRUCTIVE: [&str; 5] = [
    "ctool ha fence oss1",
    "ctool ha power off oss1",
    "ctool ha stop ost0",
    "ctool request forget --all",
    "coordinatool-client forget --all",
];

/// Runs a command line on a terminal at which `reply` is typed. Returns the exit code, and whether it has
/// prompted.
fn at_terminal(site: &Manager, line: &str, reply: &str) -> (Option<i32>, bool) {
    let (mut ours, theirs) = terminal();
    ours.write_all(format!("{reply}\n").as_bytes()).unwrap();
    let mut command = command_for(site, line);
    let status = command.stdin(theirs.try_clone().unwrap()).stderr(theirs).stdout(Stdio::null()).status();

    // The read ends with EIO once the `Command` has closed the terminal too.
    drop(command);
    let mut shown = Vec::new();
    let _ = ours.read_to_end(&mut shown);
    (status.unwrap().code(), String::from_utf8_lossy(&shown).contains("[y/N]"))
}

#[test]
fn a_destructive_command_needs_a_yes_on_a_terminal() {
    for line in DESTRUCTIVE {
        let declined = site();
        assert_eq!(
            (at_terminal(&declined, line, ""), declined.requests()),
            ((Some(2), true), vec![]),
            "{line}"
        );

        for (options, reply, prompts) in [("", "y", true), (" -y", "n", false)] {
            let site = site();
            assert_eq!(at_terminal(&site, &format!("{line}{options}"), reply).1, prompts, "{line}{options}");
            assert_eq!(site.posts().len(), 1, "{line}{options}");
        }
    }
}

#[test]
fn a_script_is_never_prompted() {
    for line in DESTRUCTIVE {
        let site = site();
        run_on(&site, line);
        // A script that was started from a terminal may hide the prompt by redirecting standard error.
        run_at_terminal(command_for(&site, line), "n");
        assert_eq!(site.posts().len(), 2, "{line}");
    }
}

#[test]
fn only_the_destructive_forms_of_a_command_prompt() {
    for (line, prompts) in [
        ("ctool file remove -r /no/such/directory", true),
        ("ctool file remove -ry /no/such/directory", false),
        ("ctool file remove /no/such/file", false),
        ("ctool ha fence oss1 --dry-run", false),
        ("ctool ha power on oss1", false),
    ] {
        assert_eq!(at_terminal(&site(), line, "n").1, prompts, "{line}");
    }
}

/// Types `line` into an interactive shell that controls a terminal. Returns whether the shell has shown a prompt
/// of `ctool`, which is answered with no.
fn prompts_in_shell(site: &Manager, shell: &str, line: &str) -> bool {
    let ctool = command_for(site, "ctool");
    let mut command = std::process::Command::new("setsid");
    command.args(["--ctty", "--wait"]).args(shell.split(' ')).current_dir(site.directory.path());
    command.envs(ctool.get_envs().filter_map(|(name, value)| Some((name, value?))));
    command.env("CTOOL", ctool.get_program()).env("TERM", "dumb").env("HISTFILE", "/dev/null");

    let (mut ours, theirs) = terminal();
    command.stdin(theirs.try_clone().unwrap()).stdout(theirs.try_clone().unwrap()).stderr(theirs);
    let mut child = command.spawn().unwrap();
    drop(command);
    ours.write_all(format!("{line}; exit\n").as_bytes()).unwrap();

    // The read ends with EIO when the shell has exited.
    let mut shown = Vec::new();
    let mut byte = [0];
    while ours.read_exact(&mut byte).is_ok() {
        shown.extend(byte);
        if shown.ends_with(b"[y/N] ") {
            ours.write_all(b"n\n").unwrap();
        }
    }
    child.wait().unwrap();
    String::from_utf8_lossy(&shown).contains("[y/N]")
}

#[test]
fn a_script_that_was_started_from_a_terminal_is_not_prompted() {
    let fence = "$CTOOL ha fence oss1";
    let cases = [
        (fence.to_owned(), true),
        (format!("for host in 1; do {fence}; done"), true),
        (format!("echo '{fence}; true' >script; bash script"), false),
        (format!("echo '{fence}' >script; sh script"), false),
        (format!("echo 'set -m; {fence}; true' >script; bash script"), false),
        (format!("echo 'exec {fence}' >script; bash script"), false),
        (format!("echo 'exec {fence}' >script; sh script"), false),
    ];
    for shell in ["bash --norc", "zsh -f"] {
        for (line, prompts) in &cases {
            let site = site();
            assert_eq!(prompts_in_shell(&site, shell, line), *prompts, "{shell}: {line}");
            assert_eq!(site.posts().is_empty(), *prompts, "{shell}: {line}");
        }
    }
}
