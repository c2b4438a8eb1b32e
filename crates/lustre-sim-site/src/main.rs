//! A stand-in site: servers with shared disks in one directory, and Lustre's server programs for them.
//!
//! This program goes by its name. As `lustre-sim-site` it builds the site ([`control`]); through a link in the `bin` of a host it
//! is that program on that host ([`programs`]). Nothing runs in between: all state is in files ([`site`], [`disk`]). Messages and
//! exit codes are those of Lustre 2.17; paths in comments are those of its source.

mod control;
mod disk;
mod exit;
mod host;
mod ledger;
mod mgs;
mod nids;
mod options;
mod parameters;
mod programs;
mod site;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().map(|argument| argument.to_string_lossy().into_owned());
    let called = arguments.next().unwrap_or_default();
    let name = called.rsplit('/').next().unwrap_or_default();
    let ended = match programs::ALL.iter().find(|(known, _)| *known == name) {
        Some((_, run)) => host::Host::of(&called).and_then(|host| run(&host, &arguments.collect::<Vec<_>>())),
        None => control::run(),
    };
    ended.map_or_else(exit::Exit::tell, |()| ExitCode::SUCCESS)
}
