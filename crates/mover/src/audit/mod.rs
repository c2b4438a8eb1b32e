//! `ctool copy verify` and `ctool copy list`.
//!
//! The audit starts from the files in Lustre and not from the archive, because only they reveal a missing
//! copy.

mod checker;
mod checkpoint;
mod report;
mod verify;
mod walk;

use std::process::ExitCode;

use clap::Parser;
use coordinatool_archive::{Control, Depth};
use coordinatool_base::error::Result;
use coordinatool_cli_common::console::{PROGRAM, print, print_error, usage};
use coordinatool_cli_common::copy::{CopyCommand, ListOptions};
use coordinatool_system::file_limit::raise_file_limit;

use self::checker::Checker;

#[derive(Parser)]
#[command(bin_name = "coordinatool-mover copy")]
struct Arguments {
    #[command(subcommand)]
    command: CopyCommand,
}

/// Runs the audit if the program's first argument is `copy`.
pub(crate) fn run_if_requested() -> Option<ExitCode> {
    if std::env::args_os().nth(1)? != "copy" {
        return None;
    }

    PROGRAM.get_or_init(|| "ctool");
    raise_file_limit();
    let result = match Arguments::try_parse_from(std::env::args_os().skip(1)) {
        Ok(Arguments { command: CopyCommand::Verify(options) }) => verify::run(&options),
        Ok(Arguments { command: CopyCommand::List(options) }) => list(&options),
        Err(error) => Ok(usage(&error)),
    };
    Some(result.unwrap_or_else(|error| {
        print_error(&error.to_string());
        ExitCode::FAILURE
    }))
}

fn list(options: &ListOptions) -> Result<ExitCode> {
    let checker = Checker::new(&options.common, &[], Depth::Length, Control::default())?;
    let mut code = ExitCode::SUCCESS;
    for path in &options.files {
        let report = checker.list(path);
        print(&if options.common.json { report::json_line(&report) } else { report.details() });
        if report.state.is_problem() {
            code = ExitCode::FAILURE;
        }
    }
    Ok(code)
}
