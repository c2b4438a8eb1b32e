//! `ctool find`, `du` and `undelete` for an ordinary user. The policy engine runs them.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, IsTerminal, Write};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::policy::{DataCommand, SearchOptions};
use coordinatool_cli_common::search_arguments::is_condition;
use coordinatool_cli_common::text::shown;
use coordinatool_cli_common::user_command::{UserCommand, UserVerb};
use coordinatool_policy_core::condition::{Accounts, Condition, Context};
use coordinatool_policy_core::config::{DEFAULT_PATH, PATH_ENV};
use coordinatool_user_access::protocol::{FrameType, Service};

use super::{HOW_TO_ENABLE, MountedService, Services, cannot_use, is_root};
use crate::external::{self, POLICY_ENGINE};
use crate::options::common::LocalDaemon;
use crate::outcome::{CommandError, exit_code, runtime};

/// Runs the command. An ordinary user's `find`, `du` or `undelete` goes to the policy engine if
/// `user_service` lists one and the user has not selected a policy file. Otherwise `coordinatool-policy` runs
/// on this host.
pub(crate) fn run(command: DataCommand, args: &[OsString]) -> ExitCode {
    let (has_policy_option, verb) = match command {
        DataCommand::Find(options) => (options.search.common.policy.is_some(), UserVerb::Find(options)),
        DataCommand::Du(options) => (options.search.common.policy.is_some(), UserVerb::Du(options)),
        DataCommand::Undelete(options) => (options.common.policy.is_some(), UserVerb::Undelete(options)),
        _ => return external::exec_with(POLICY_ENGINE, args),
    };
    if is_root() || has_policy_option || std::env::var_os(PATH_ENV).is_some() {
        return external::exec_with(POLICY_ENGINE, args);
    }

    let result = match Services::load(Service::Policy, &LocalDaemon::default()) {
        Ok(Some(services)) => send(&services, verb),
        Ok(None) => {
            // Without the policy file, as on a login node, the command will fail.
            if File::open(DEFAULT_PATH).is_err() {
                print_error(HOW_TO_ENABLE);
            }
            return external::exec_with(POLICY_ENGINE, args);
        }
        Err(error) => Err(error),
    };
    result.unwrap_or_else(|error| exit_code(Err(error)))
}

fn send(services: &Services, mut verb: UserVerb) -> Result<ExitCode, CommandError> {
    let service = match &mut verb {
        UserVerb::Find(options) => {
            // With `--null`, names are not escaped, which is unsafe on a terminal. The policy engine cannot
            // see whether the output is a terminal, so this client drops the option for a terminal.
            options.null &= !io::stdout().is_terminal();
            resolve_search(services, &mut options.search)?
        }
        UserVerb::Du(options) => resolve_search(services, &mut options.search)?,
        UserVerb::Undelete(options) => {
            resolve_paths(services, options.path.iter_mut().chain(&mut options.to))?
        }
    };

    let command = UserCommand { mount: service.mount.clone().into(), verb };
    let result = runtime()?.block_on(service.address.run(&command, &mut print));
    result.map(ExitCode::from).map_err(|error| cannot_use(Service::Policy, &error))
}

/// Ends the command if, for example, `head` has closed the pipe.
fn print(frame_type: FrameType, bytes: &[u8]) {
    if frame_type == FrameType::Diagnostics {
        let _ = io::stderr().write_all(bytes);
    } else if io::stdout().write_all(bytes).and_then(|()| io::stdout().flush()).is_err() {
        std::process::exit(1);
    }
}

fn resolve_search<'a>(
    services: &'a Services,
    options: &mut SearchOptions,
) -> Result<&'a MountedService, CommandError> {
    let context = Context { mount: Path::new("/"), accounts: &AnyAccount };
    if let (Some(only), None) = (&options.path, &options.condition)
        && is_condition(only, |text| Condition::parse(text, &context).is_ok())
    {
        options.condition = options.path.take().map(|only| only.to_string_lossy().into_owned());
    }
    resolve_paths(services, options.path.iter_mut())
}

/// Makes the paths absolute and resolves their links, with the user's own permissions. Returns the service of
/// their file system. Without paths, returns the only service or, if there are several, the service for the
/// working directory.
fn resolve_paths<'a, 'p>(
    services: &'a Services,
    paths: impl Iterator<Item = &'p mut PathBuf>,
) -> Result<&'a MountedService, CommandError> {
    let mut selected = None;
    for path in paths {
        let not_served = || CommandError::Usage(format!("{} {}", shown(path), services.not_served()));
        let (service, relative) = services.of_path(path).ok_or_else(not_served)?;
        if selected.replace(service).is_some_and(|other| other != service) {
            return Err(CommandError::Usage("the paths must be in the same file system".to_owned()));
        }
        *path = service.mount.join(OsStr::from_bytes(&relative));
    }

    match (selected, services.0.as_slice()) {
        (Some(service), _) | (None, [service]) => Ok(service),
        (None, _) => match services.of_path(Path::new(".")) {
            Some((service, _)) => Ok(service),
            None => Err(CommandError::Usage(format!("the working directory {}", services.not_served()))),
        },
    }
}

/// Accepts every name, because only the syntax of a condition matters on this host.
struct AnyAccount;

impl Accounts for AnyAccount {
    fn uid(&self, _name: &str) -> Option<u32> {
        Some(0)
    }

    fn gid(&self, _name: &str) -> Option<u32> {
        Some(0)
    }
}
