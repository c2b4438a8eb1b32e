//! Finds out whether a person has typed this command, or a script has started it.
//!
//! A script inherits the terminal from which it was started, so a terminal alone shows nothing. But an interactive
//! shell makes each command the leader of a process group, and a script leaves its commands in its own group.

use std::path::Path;
use std::{env, fs};

use coordinatool_cli_common::prompt;

/// These shells set the variable `_` to the path of each command that they start.
const SHELLS_THAT_NAME_COMMANDS: [&str; 2] = ["bash", "zsh"];

/// What `/proc` shows of a process.
struct Process {
    id: u32,
    name: String,
    parent: u32,
    group: u32,
    session: u32,
}

impl Process {
    fn read(id: u32) -> Option<Self> {
        // The line starts with `ID (NAME) STATE PARENT GROUP SESSION`, and the name can contain any character.
        let stat = fs::read(format!("/proc/{id}/stat")).ok()?;
        let stat = String::from_utf8_lossy(&stat);
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let mut numbers = rest.split_whitespace().skip(1).map(|word| word.parse().ok());
        Some(Self {
            id,
            name: name.to_owned(),
            parent: numbers.next()??,
            group: numbers.next()??,
            session: numbers.next()??,
        })
    }

    /// Returns whether the command line has more than options, such as the name of a script.
    fn has_operands(&self) -> bool {
        let Ok(line) = fs::read(format!("/proc/{}/cmdline", self.id)) else { return true };
        line.split(|byte| *byte == 0).skip(1).any(|word| !word.is_empty() && !word.starts_with(b"-"))
    }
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
    let mut job = Process::read(std::process::id())?;
    let mut caller = Process::read(job.parent)?;
    while caller.name == "sudo" {
        job = caller;
        caller = Process::read(job.parent)?;
    }

    if job.group != job.id {
        return Some(false);
    }
    // The terminal was created for this command. `ssh -t` does that for the commands of scripts too.
    if job.session == job.id {
        return Some(!caller.name.starts_with("sshd"));
    }
    // A script with `set -m` also creates process groups.
    if caller.has_operands() {
        return Some(false);
    }

    // A script that ends with `exec ctool` has left us its place as the shell's job.
    if job.id == std::process::id() && SHELLS_THAT_NAME_COMMANDS.contains(&caller.name.as_str()) {
        let (typed, own) = (env::var_os("_")?, env::args_os().next()?);
        return Some(Path::new(&typed).file_name() == Path::new(&own).file_name());
    }
    Some(true)
}
