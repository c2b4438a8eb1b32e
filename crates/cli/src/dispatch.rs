//! Calls the code of a parsed command.

use std::ffi::OsString;
use std::process::ExitCode;

use coordinatool_cli_common::policy::DataCommand;
#[cfg(feature = "ha")]
use coordinatool_cli_ha as ha;

use crate::options::tree::{Command, CopyVerb};
use crate::outcome::exit_code;
use crate::{complete, doctor, external, files, hsm, policy_engines, psk, status, users};

/// Runs the command, prints any error, and returns the exit code. For the commands of the mover and the
/// policy engine, this process is replaced with that program, which gets `args`, the command's arguments.
pub(crate) fn run(command: Command, args: &[OsString]) -> ExitCode {
    match command {
        Command::Status(options) => status::run(&options),
        Command::Doctor(options) => doctor::run(&options),
        Command::File(args) => exit_code(files::run(args.command, &args.daemon)),
        Command::Request(args) => exit_code(hsm::run_request_verb(args.command, &args.daemon)),
        Command::Mover(args) => exit_code(hsm::run_mover_verb(args.command, &args.daemon)),
        Command::Hsm(args) => exit_code(hsm::run_daemon_verb(args.command, &args.daemon)),
        Command::Psk(command) => psk::run(&command),
        Command::Completion(options) => complete::run(&options),

        Command::Copy(CopyVerb::Mover(_)) => external::exec_with(external::MOVER, args),
        Command::Copy(CopyVerb::PolicyEngine(_)) => external::exec_with(external::POLICY_ENGINE, args),
        Command::Data(DataCommand::Policy(verb)) => exit_code(policy_engines::exec(&verb, args)),
        Command::Data(command) => users::policy::run(command, args),

        #[cfg(feature = "ha")]
        Command::SupportBundle(options) => exit_code(crate::support_bundle::run(&options)),
        #[cfg(feature = "ha")]
        Command::Ha(options) => ha::run(options, complete::script),
        #[cfg(feature = "ha")]
        Command::Fs(args) => args.run(ha::commands::fs::run_subcommand),
        #[cfg(feature = "ha")]
        Command::Job(args) => args.run(ha::commands::job::run_subcommand),
        #[cfg(feature = "ha")]
        Command::Site(args) => args.run(ha::commands::fs::changes::site),
        #[cfg(feature = "ha")]
        Command::Setup(command) => coordinatool_setup::run(&command, ha::commands::operator_confirms),
        #[cfg(feature = "ha")]
        Command::Cert(command) => ha::commands::cert::run(&command).into(),
    }
}
