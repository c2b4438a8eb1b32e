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
