//! Completion for shells: a script of a few lines for each of them asks the program itself what can come next.
//!
//! So all shells know the same, an upgrade needs no new script, and names of movers, hosts and groups are those that there
//! are. [`words`] finds out what can stand there, [`names`] asks for names, [`scripts`] are what shells read.

#[cfg(feature = "ha")]
mod ha;
pub mod names;
pub mod scripts;
pub mod words;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Arg, CommandFactory};
use clap_complete::Shell;

pub use self::ha::halo;
use self::words::Next;
use super::hsm::options::Options as HsmOptions;

/// The word by which scripts ask; what follows are the words until the cursor, the program's name left out.
pub const ASK: &str = "__complete";
/// Answered instead of words where a file is wanted.
pub const FILES: &str = ":files";

/// All that `coordinatool-client` can be asked, C's options among them.
pub fn client() -> clap::Command {
    let mut hsm = HsmOptions::command();
    hsm.build();

    let c = super::args::long_options().map(|(long, short, value)| {
        let arg = Arg::new(long).long(long).short(short).help(super::help::about(long));
        match value {
            Some(name) => arg.value_name(name).num_args(1),
            None => arg.num_args(0),
        }
    });
    clap::Command::new("coordinatool-client")
        .disable_help_flag(true)
        .disable_version_flag(true)
        .args(c)
        .subcommands(hsm.get_subcommands().filter(|one| one.get_name() != "help").cloned())
        .subcommands(ha::subcommands())
        .subcommand(super::psk::command())
}

/// Answers a shell: a word a line, a tab and what it means behind it.
pub fn answer(program: clap::Command, args: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<String> = args.map(|word| word.to_string_lossy().into_owned()).collect();
    let out = match words::next(program, &words) {
        Next::Files => FILES.to_owned(),
        Next::Words(words) => words.iter().map(|(word, about)| format!("{word}\t{about}\n")).collect(),
    };
    // The shell may have changed its mind.
    let _ = io::stdout().write_all(out.as_bytes());
    ExitCode::SUCCESS
}

/// The script that a shell reads.
pub fn script(shell: Shell, program: &str) -> String {
    scripts::script(shell, program).unwrap_or_else(|| {
        // Shells that nobody has asked about get the words alone.
        let mut command = if program == "halo" { halo() } else { client() };
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, program, &mut script);
        String::from_utf8_lossy(&script).into_owned()
    })
}

/// A build without high availability has nothing of it to complete.
#[cfg(not(feature = "ha"))]
mod ha {
    use std::collections::BTreeSet;

    pub use super::client as halo;
    use super::names::Kind;
    use super::words::Given;

    pub(super) fn subcommands() -> Vec<clap::Command> {
        Vec::new()
    }

    pub(super) fn names(_: Kind, _: &Given) -> Option<BTreeSet<String>> {
        None
    }
}
