//! Decides which parser a command line belongs to.
//!
//! Both program names accept the [`tree`], the [`aliases`] and the C-compatible options. They differ only
//! where `coordinatool-client` must behave as it always has:
//!
//! | arguments | `ctool` | `coordinatool-client` |
//! |---|---|---|
//! | none | prints help | prints the status as JSON, like the C client |
//! | `status` | shows HSM and HA | shows HSM |
//! | `--help`, `--version` | describe the tree | use the C client's format |
//! | an unknown word or option | the command that was meant, or exit code 2 | the C client's exit code 1 |

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use clap::error::ErrorKind;
use coordinatool_cli_common::console::{PROGRAM, print_error, usage};
use coordinatool_cli_common::prompt;

use crate::guesses::Guess;
pub use crate::options::program::Program;
use crate::options::time::age_warnings;
use crate::options::tree::Parsed;
use crate::options::{aliases, args, find_syntax, tree};
use crate::outcome::Outcome;
use crate::{c_client, complete, destructive, dispatch, guesses, nagios};

/// The result of routing a command line.
#[derive(Debug)]
pub enum Invocation {
    Command(Box<tree::Command>),
    /// The arguments for the C-compatible client, which parses them itself.
    CClient(Vec<OsString>),
}

/// Runs the command line. `args` starts with the program name, which selects `ctool`, `coordinatool-client`
/// or `halo`.
pub fn program(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    let mut args = args.into_iter();
    let path = args.next().unwrap_or_default();
    let program = match Path::new(&path).file_name().and_then(|name| name.to_str()) {
        #[cfg(feature = "ha")]
        Some("halo") => return halo_main(std::iter::once(path).chain(args)),
        Some("ctool") => Program::Ctool,
        _ => Program::Client,
    };
    PROGRAM.get_or_init(|| program.name());
    run(program, args.collect())
}

/// Runs the program `halo`. `args` starts with the program name.
#[cfg(feature = "ha")]
pub fn halo_main(args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut args = args.peekable();
    let name = args.next();
    if args.peek().is_some_and(|word| word == complete::ASK) {
        return complete::answer(complete::halo(), args.skip(1));
    }
    coordinatool_cli_ha::commands::halo::main(name.into_iter().chain(args))
}

/// Runs `args`, which exclude the program name.
pub(crate) fn run(program: Program, args: Vec<OsString>) -> ExitCode {
    if first_word(&args) == complete::ASK {
        return complete::answer(complete::tree_of(program), args.into_iter().skip(1));
    }

    let normalized = match find_syntax::translate(normalize(program, args.clone())) {
        Ok(normalized) => normalized,
        Err(error) => {
            print_error(&error.to_string());
            return Outcome::Usage.into();
        }
    };
    let error = match parse(program, &normalized) {
        Ok(Some(parsed)) => return execute(parsed, &normalized),
        Ok(None) => return c_client::main(normalized),
        Err(error) => error,
    };
    if !error.use_stderr() {
        return usage(&error);
    }

    // To a monitoring system, the usual code 2 would mean that the site is in a critical state.
    if args.iter().any(|word| word == "--nagios") {
        let _ = usage(&error);
        return nagios::report_unknown("invalid arguments");
    }
    // `psk` exits with 1 after a usage error, as it did in earlier releases.
    if first_word(&args) == "psk" {
        let _ = usage(&error);
        return ExitCode::FAILURE;
    }
    match program {
        Program::Ctool => run_what_was_meant(&normalized, &error),
        Program::Client => usage(&error),
    }
}

fn execute(Parsed { command, is_confirmed }: Parsed, args: &[OsString]) -> ExitCode {
    for warning in age_warnings(args) {
        print_error(&warning);
    }
    if !is_confirmed
        && let Some(question) = destructive::question(&command)
        && crate::typed_command::was_typed()
        && !prompt::confirm(&question)
    {
        return Outcome::Usage.into();
    }
    dispatch::run(command, args)
}

/// Handles a command line that does not parse. If the intended command is clear, this runs it. Otherwise it
/// prints advice, such as the commands that the user may have meant, or prints `error`.
fn run_what_was_meant(args: &[OsString], error: &clap::Error) -> ExitCode {
    let words: Vec<OsString> = guesses::leading_words(args).into_iter().map(Into::into).collect();
    let has_only_wrong_options = parse(Program::Ctool, &words).is_ok();

    match guesses::interpret(args) {
        Some(Guess::Synonym { name, args }) => {
            let result = tree::parse(Program::Ctool, &args);
            // If the guessed command does not parse either, and the typed command exists, report the original
            // error. The user has to fix the arguments of the typed command.
            if result.as_ref().is_err_and(clap::Error::use_stderr)
                && error.kind() != ErrorKind::InvalidSubcommand
            {
                return usage(error);
            }

            print_error(&format!("this command is called `ctool {name}`"));
            result.map_or_else(|error| usage(&error), |parsed| execute(parsed, &args))
        }
        Some(Guess::Advice(text)) if !has_only_wrong_options => {
            print_error(&text);
            Outcome::Usage.into()
        }
        _ => usage(error),
    }
}

/// Parses `args`, which exclude the program name.
///
/// # Errors
/// Returns clap's error for invalid arguments, and also for `--help` and `--version`.
pub fn route(program: Program, args: Vec<OsString>) -> Result<Invocation, clap::Error> {
    let args = find_syntax::translate(normalize(program, args))
        .map_err(|error| clap::Error::raw(ErrorKind::InvalidValue, error))?;
    Ok(match parse(program, &args)? {
        Some(parsed) => Invocation::Command(Box::new(parsed.command)),
        None => Invocation::CClient(args),
    })
}

/// Puts the command first, and turns `ctool help COMMAND` into `ctool COMMAND --help`.
fn normalize(program: Program, mut args: Vec<OsString>) -> Vec<OsString> {
    move_command_first(&mut args);
    if program == Program::Ctool && (args.is_empty() || first_word(&args) == "help") {
        return args.into_iter().skip(1).chain(["--help".into()]).collect();
    }
    args
}

/// Parses normalized arguments. Returns `None` if they are for the C-compatible client.
fn parse(program: Program, args: &[OsString]) -> Result<Option<Parsed>, clap::Error> {
    let parsed = match first_word(args) {
        "status" if program == Program::Ctool => tree::parse(program, args)?,
        // The alias also accepts, and ignores, the options that select a daemon.
        "completion" => match tree::parse(program, args) {
            Err(error) if error.kind() == ErrorKind::UnknownArgument => {
                aliases::parse_hsm_verb(program, args)?
            }
            result => result?,
        },
        word if aliases::is_hsm_verb(word.as_ref()) => aliases::parse_hsm_verb(program, args)?,
        word if aliases::HA_VERBS.contains(&word) => aliases::parse_ha_verb(program, args)?,
        _ if is_for_c_client(program, args) => return Ok(None),
        _ => tree::parse(program, args)?,
    };
    Ok(Some(parsed))
}

fn is_for_c_client(program: Program, args: &[OsString]) -> bool {
    match program {
        Program::Ctool => matches!(args::parse(args.to_vec()), Ok(args::Command::Run(_))),
        Program::Client => tree::command(program).find_subcommand(first_word(args)).is_none(),
    }
}

fn first_word(args: &[OsString]) -> &str {
    args.first().and_then(|word| word.to_str()).unwrap_or_default()
}

/// Turns `--server HOST status` into `status --server HOST`, so that a shell alias can preset the server.
fn move_command_first(args: &mut [OsString]) {
    let mut index = 0;
    while let Some(word) = args.get(index).and_then(|word| word.to_str()) {
        match word.split('=').next() {
            Some("--server" | "--certificate") => index += if word.contains('=') { 1 } else { 2 },
            _ => return args[..=index].rotate_right(1),
        }
    }
}
