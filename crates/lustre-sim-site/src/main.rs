//! A mock site: servers with shared disks in one directory, and mocks of Lustre's server programs.
//!
//! The name under which this program is invoked selects its behavior. As `lustre-sim-site` it builds the site
//! ([`control`]). Through a symlink in a host's `bin` directory it acts as that program on that host
//! ([`programs`]). There is no daemon; all state is in files ([`site`], [`disk`]). Messages and exit codes
//! match the host's Lustre version, and paths in comments refer to Lustre's source tree.

mod control;
mod disk;
mod exit;
mod host;
mod ledger;
mod mgs;
mod nids;
mod options;
mod parameters;
mod pools;
mod programs;
mod site;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    let called = arguments.next().unwrap_or_default();
    let name = called.rsplit('/').next().unwrap_or_default();
    let result = match programs::ALL.iter().find(|(known, _)| *known == name) {
        Some((_, run)) => host::Host::of(&called).and_then(|host| run(&host, &arguments.collect::<Vec<_>>())),
        None => control::run(),
    };
    result.map_or_else(exit::Exit::report, |()| ExitCode::SUCCESS)
}
