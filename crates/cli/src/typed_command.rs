//! Finds out whether a person has typed this command, or a script has started it.
//!
//! A script inherits the terminal from which it was started, so a terminal alone shows nothing. But an interactive
//! shell makes each command the leader of a process group, and a script leaves its commands in its own group.

use std::path::Path;
use std::{env, fs};

use coordinatool_cli_common::prompt;
use coordinatool_system::process_stat::ProcessStat;

/// These shells set the variable `_` to the path of each command that they start.
const SHELLS_THAT_NAME_COMMANDS: [&str; 2] = ["bash", "zsh"];

/// Returns whether the command line has more than options, such as the name of a script.
fn has_operands(process: &ProcessStat) -> bool {
    let Ok(line) = fs::read(format!("/proc/{}/cmdline", process.id)) else { return true };
    line.split(|byte| *byte == 0).skip(1).any(|word| !word.is_empty() && !word.starts_with(b"-"))
}

/// In case of doubt, the result is `false`: a script must never wait for a reply.
pub(crate) fn was_typed() -> bool {
    if !prompt::is_interactive() {
        return false;
    }

    // This terminal is not the one of the caller's session, so the caller has provided it for this command.
    if !prompt::input_is_controlling_terminal() {
        return true;
    }
    is_job_of_interactive_shell().unwrap_or(false)
}

fn is_job_of_interactive_shell() -> Option<bool> {
    // sudo can give its command a new terminal and process group, so examine the sudo that the caller has started.
    let mut job = ProcessStat::read(std::process::id()).ok()?;
    let mut caller = ProcessStat::read(job.parent).ok()?;
    while caller.name == "sudo" {
        job = caller;
        caller = ProcessStat::read(job.parent).ok()?;
    }

    if job.group != Some(job.id) {
        return Some(false);
    }
    // The terminal was created for this command. `ssh -t` does that for the commands of scripts too.
    if job.session == Some(job.id) {
        return Some(!caller.name.starts_with("sshd"));
    }
    // A script with `set -m` also creates process groups.
    if has_operands(&caller) {
        return Some(false);
    }

    // A script that ends with `exec ctool` has left us its place as the shell's job.
    if job.id == std::process::id() && SHELLS_THAT_NAME_COMMANDS.contains(&caller.name.as_str()) {
        let (typed, own) = (env::var_os("_")?, env::args_os().next()?);
        return Some(Path::new(&typed).file_name() == Path::new(&own).file_name());
    }
    Some(true)
}
