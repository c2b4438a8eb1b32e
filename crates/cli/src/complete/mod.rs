//! Shell completion. A short script for each shell calls the program to get the candidates.
//!
//! All shells therefore offer the same candidates, an upgrade needs no new script, and the names of movers,
//! hosts and groups are current. [`words`] finds the candidates, [`names`] looks up names, and [`scripts`]
//! has the scripts.

#[cfg(feature = "ha")]
mod ha;
pub mod lookup;
pub mod names;
pub mod scripts;
pub mod words;

use std::ffi::OsString;
use std::io::{self, Write};
use std::process::ExitCode;

use clap::{Arg, CommandFactory};
use clap_complete::Shell;
use coordinatool_cli_common::console::{print, program_name};

#[cfg(not(feature = "ha"))]
pub use self::client as halo;
#[cfg(feature = "ha")]
pub use self::ha::halo;
use self::words::Next;
use crate::options::program::Program;
use crate::options::tree::{self, CompletionOptions};
use crate::options::{aliases, args, help};

/// The hidden command that the scripts call. Its arguments are the words up to the cursor, without the
/// program name.
pub const ASK: &str = "__complete";

/// The output that tells a script to complete file names.
pub const FILES: &str = ":files";

pub(crate) fn run(options: &CompletionOptions) -> ExitCode {
    print(&script(options.shell, options.program.as_deref().unwrap_or(program_name())));
    ExitCode::SUCCESS
}

/// Returns everything that `program` completes. Aliases are not offered, but their arguments are completed.
pub(crate) fn tree_of(program: Program) -> clap::Command {
    let mut tree = tree::command(program);
    // `build` adds the global and generated options to each subcommand.
    tree.build();
    let mut old_verbs = aliases::Options::command();
    old_verbs.build();

    // In `coordinatool-client`, `status` is completed as the older verb, which is `hsm status`.
    let nouns = tree.get_subcommands().map(|noun| match old_verbs.find_subcommand("status") {
        Some(hsm_status) if program == Program::Client && noun.get_name() == "status" => hsm_status.clone(),
        _ => noun.clone(),
    });

    // A noun takes precedence over an older verb of the same name.
    let hsm_aliases =
        old_verbs.get_subcommands().filter(|verb| tree.find_subcommand(verb.get_name()).is_none());
    let ha_aliases =
        aliases::HA_VERBS.iter().filter_map(|verb| tree.find_subcommand("ha")?.find_subcommand(verb));

    // The copied commands and options already include the help and the version, so clap must not add them.
    let root = clap::Command::new(program.name())
        .subcommands(nouns)
        .subcommands(hsm_aliases.chain(ha_aliases).map(|alias| alias.clone().hide(true)))
        .disable_help_subcommand(true)
        .disable_help_flag(true);
    match program {
        Program::Ctool => {
            root.args(tree.get_arguments()).version(coordinatool_base::VERSION).disable_version_flag(true)
        }
        Program::Client => root.args(c_compatible_options()),
    }
}

fn c_compatible_options() -> impl Iterator<Item = Arg> {
    args::long_options().map(|(long, short, value)| {
        let arg = Arg::new(long).long(long).short(short).help(help::about(long));
        match value {
            Some(name) => arg.value_name(name).num_args(1),
            None => arg.action(clap::ArgAction::SetTrue),
        }
    })
}

/// Returns everything that `coordinatool-client` completes, including the C-compatible options.
pub fn client() -> clap::Command {
    tree_of(Program::Client)
}

/// Prints the candidates for a script: one per line, followed by a tab and its description.
pub fn answer(program: clap::Command, args: impl Iterator<Item = OsString>) -> ExitCode {
    let words: Vec<String> = args.map(|word| word.to_string_lossy().into_owned()).collect();
    let out = match words::next(program, &words) {
        Next::Files => FILES.to_owned(),
        Next::Words(words) => words.iter().map(|(word, about)| format!("{word}\t{about}\n")).collect(),
    };
    // The shell closes the pipe if the user interrupts the completion.
    let _ = io::stdout().write_all(out.as_bytes());
    ExitCode::SUCCESS
}

/// Returns the completion script of `program` for `shell`.
pub fn script(shell: Shell, program: &str) -> String {
    scripts::script(shell, program).unwrap_or_else(|| {
        // Other shells get a static script, which completes commands and options but no names.
        let mut command = match program {
            "halo" => halo(),
            "ctool" => tree::command(Program::Ctool),
            _ => client(),
        };
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command, program, &mut script);
        String::from_utf8_lossy(&script).into_owned()
    })
}
