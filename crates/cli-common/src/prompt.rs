//! Confirmation prompts.

use std::io::{self, BufRead, IsTerminal, Write};

use clap::{Arg, ArgAction, ArgMatches};

use crate::console::print_error;

const YES_OPTION: &str = "skip_prompt";

/// Prompts with `question` and returns whether the reply is in `accepted`. Prints `otherwise` if it is not.
pub fn read_reply(question: &str, accepted: &[&str], otherwise: &str) -> bool {
    // Prompt on standard error, because standard output may be redirected. If the write fails, the operator
    // sees no question and will not confirm.
    let _ = write!(io::stderr(), "{question}");
    let mut answer = String::new();
    if io::stdin().lock().read_line(&mut answer).is_err() {
        return false;
    }

    let is_accepted = accepted.contains(&answer.trim());
    if !is_accepted {
        print_error(otherwise);
    }
    is_accepted
}

/// Prompts with `question`, and returns whether the reply is yes.
pub fn confirm(question: &str) -> bool {
    read_reply(&format!("{question} [y/N] "), &["y", "Y", "yes"], "aborted; no changes were made")
}

/// Returns whether a person can see a prompt and answer it.
pub fn is_interactive() -> bool {
    // The terminal would stop a background job that reads from it.
    let foreground = rustix::termios::tcgetpgrp(io::stdin());
    let is_background_job = foreground.is_ok_and(|group| group != rustix::process::getpgrp());
    io::stdin().is_terminal() && io::stderr().is_terminal() && !is_background_job
}

/// Returns whether standard input is the terminal of this process's session.
pub fn input_is_controlling_terminal() -> bool {
    rustix::termios::tcgetpgrp(io::stdin()).is_ok()
}

/// Returns `--yes` for a command that prompts only on a terminal. It is not a field of the command's options,
/// because those structs are public in an earlier release and cannot get new fields.
pub fn yes_option() -> Arg {
    let help = "Do not prompt for confirmation on a terminal";
    Arg::new(YES_OPTION).short('y').long("yes").action(ArgAction::SetTrue).help(help)
}

/// Returns whether a command line has the [`yes_option`].
pub fn has_yes_option(matches: &ArgMatches) -> bool {
    match matches.subcommand() {
        Some((_, subcommand)) => has_yes_option(subcommand),
        None => matches!(matches.try_get_one(YES_OPTION), Ok(Some(true))),
    }
}
