//! The `ha`, `fs`, `job`, `site` and `cert` commands of `ctool`, and the HALO-compatible program `halo`.
//!
//! [`options`], [`fs`], [`jobs`] and [`halo`] define the commands. [`act`] submits a command to the manager
//! and waits for it, after [`confirmation`] has prompted for the dangerous ones. [`status`] and [`events`]
//! only read. [`ca`], [`validate`], [`discover`] and [`import`] work without a manager.
//!
//! This crate is internal to coordinatool. Its interface can change in any version; the crate `coordinatool`
//! has the stable names.

pub mod act;

pub mod ca;
pub mod config;
pub mod confirmation;
pub mod discover;
pub mod draft;
pub mod events;
pub mod fs;
pub mod halo;
mod hastat;
pub mod import;
pub mod jobs;
pub mod options;
pub mod overview;
pub mod param;
pub mod status;
pub mod storage;

pub mod validate;

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, Subcommand};
use coordinatool_base::sockets::HA_SOCKET;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, print_error, program_name, run_async};
use coordinatool_cli_common::daemons::ENABLED;
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_cli_common::text;
use coordinatool_ha_model::ids::CommandId;
use coordinatool_http_client::address::HA_PORT;
use serde_json::{Map, Value};

use self::act::{Order, carry_out};
use self::options::{Asking, COMMON, Command, EventsCommand, Hosts, Options, Target};

/// The result of a command, which determines the exit code.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    /// Exit code 0.
    Done,
    /// Exit code 1: the command failed or was rejected, or the manager is unreachable. The error has been
    /// printed.
    Failed,
    /// Exit code 2: invalid arguments, or the operator did not confirm.
    Usage,
    /// Exit code 64, as in HALO: the configuration is invalid.
    BadConfiguration,
    /// Exit code 130: interrupted by Ctrl-C.
    Interrupted,
}

impl Outcome {
    /// Prints a usage error.
    fn usage(error: &str) -> Self {
        print_error(error);
        Outcome::Usage
    }

    /// Prints the error that made the command fail.
    fn failed(error: impl ToString) -> Self {
        print_error(&error.to_string());
        Outcome::Failed
    }
}

impl From<Outcome> for ExitCode {
    fn from(outcome: Outcome) -> ExitCode {
        ExitCode::from(match outcome {
            Outcome::Done => 0,
            Outcome::Failed => 1,
            Outcome::Usage => 2,
            Outcome::BadConfiguration => 64,
            Outcome::Interrupted => 130,
        })
    }
}

/// Returns a shell's completion script for the named program. The caller provides it, because the script also covers the
/// HSM commands.
pub type CompletionScript = fn(clap_complete::Shell, &str) -> String;

/// The environment variables that set the manager's socket, in order of precedence.
const SOCKET_VARIABLES: [&str; 2] = ["COORDINATOOL_HA_SOCKET", "HALO_SOCKET"];

/// The arguments of a noun whose verbs `C` use the HA manager.
#[derive(Debug, Args)]
pub struct WithManager<C: Subcommand> {
    /// Socket of the HA manager [default: $COORDINATOOL_HA_SOCKET, $HALO_SOCKET, /run/coordinatool/ha.sock]
    #[arg(long, global = true, value_name = "PATH", help_heading = COMMON)]
    socket: Option<PathBuf>,
    #[command(flatten)]
    remote: RemoteOptions,
    #[command(subcommand)]
    command: C,
}

impl<C: Subcommand> WithManager<C> {
    /// Runs the verb with `run`, and returns the exit code.
    pub fn run(self, run: impl AsyncFnOnce(&Api, C) -> Outcome) -> ExitCode {
        let api = match self.remote.open(HA_PORT) {
            Ok(Some(remote)) => Api::remote(remote),
            Ok(None) => Api::new(&manager_socket(self.socket)),
            Err(error) => return Outcome::usage(&error).into(),
        };
        run_async(run(&api, self.command))
    }
}

/// Runs a verb of `ctool ha`.
pub fn run(Options { socket, remote, command }: Options, script: CompletionScript) -> ExitCode {
    WithManager { socket, remote, command }
        .run(async |api, command| run_subcommand(api, command, script).await)
}

/// Returns a client for the manager that the options select, or for the local one if this host is set up to run
/// a manager. The signs of that are a socket, an enabled unit, or a configuration file.
///
/// # Errors
/// Fails if `--server` or the client certificate is invalid.
pub fn configured_manager(socket: Option<PathBuf>, remote: &RemoteOptions) -> Result<Option<Api>, String> {
    if let Some(remote) = remote.open(HA_PORT)? {
        return Ok(Some(Api::remote(remote)));
    }
    let unit = Path::new(ENABLED).join("coordinatool-ha.service");
    let signs = [Path::new(HA_SOCKET), &unit, Path::new(validate::DEFAULT_FILE)];
    let is_configured = socket.is_some()
        || SOCKET_VARIABLES.iter().any(|name| std::env::var_os(name).is_some_and(|value| !value.is_empty()))
        || signs.iter().any(|path| path.symlink_metadata().is_ok());
    Ok(is_configured.then(|| Api::new(&manager_socket(socket))))
}

/// Returns `given`, else the first non-empty environment variable of `variables`, else the default socket
/// path.
fn socket(given: Option<PathBuf>, variables: &[&str]) -> PathBuf {
    let from = |name: &&str| std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    given.or_else(|| variables.iter().find_map(from)).unwrap_or_else(|| PathBuf::from(HA_SOCKET))
}

/// Returns the manager's socket path: `given`, else the one in the environment, else the default.
pub fn manager_socket(given: Option<PathBuf>) -> PathBuf {
    socket(given, &SOCKET_VARIABLES)
}

async fn run_subcommand(api: &Api, command: Command, script: CompletionScript) -> Outcome {
    let (orders, acting) = match command {
        Command::Status(options) => return status::run(api, &options).await,
        Command::Hastat => return hastat::run(api).await,
        Command::Events(options) => match options.clear {
            Some(EventsCommand::Clear(acting)) => (vec![Order::at("clear_events", "events")], acting),
            None => return events::run(api, &options).await,
        },
        Command::History { object, json } => return events::history(api, &object, json).await,
        Command::Wait { number, json } => return act::wait_for(api, CommandId(number), json).await,
        Command::Command(options) => return jobs::run(api, options).await,
        Command::Fs(command) => return fs::run(api, command).await,
        Command::Site(order) => return fs::commands::site(api, order).await,
        Command::Validate(options) => return validate::run_with(api, &options).await,
        Command::Discover(options) => return fs::drafts::discover(api, &options, None).await,
        Command::Import(options) => return import::run(&options),
        Command::Completion { shell, halo } => {
            print(&script(shell, if halo { "halo" } else { program_name() }));
            return Outcome::Done;
        }
        Command::Param(options) => return param::run(api, options).await,
        Command::Ca(command) => return ca::run(&command),
        Command::Reload(options) => return confirmation::reload(api, options, false).await,
        Command::Config(command) => return config::run(api, command).await,
        Command::Takeover(options) => return confirmation::takeover(api, options).await,
        Command::Storage(options) => return storage::run(api, options).await,
        Command::Etcd(command) => return confirmation::etcd(api, command).await,
        Command::ConfirmOff { host, yes_it_is_off, acting } => {
            return confirmation::confirm_off(api, &host, Asking { acting, yes: yes_it_is_off }).await;
        }
        Command::Activate(hosts) => return on_hosts(api, hosts, "activate", None).await,
        Command::Leave(hosts) => return on_hosts(api, hosts, "leave", None).await,
        Command::Reset(hosts) => return on_hosts(api, hosts, "reset", None).await,
        Command::Deactivate { hosts, force } => {
            return on_hosts(api, hosts, "deactivate", Some(("force", force.into()))).await;
        }
        Command::Fence { hosts, force } => {
            return on_hosts(api, hosts, "fence", Some(("force", force.into()))).await;
        }
        Command::Power { action, hosts } => {
            return on_hosts(api, hosts, "power", Some(("action", action.word().into()))).await;
        }
        Command::Manage(options) => (on_groups(&options.groups, "manage"), options.acting),
        Command::Unmanage(options) => (on_groups(&options.groups, "unmanage"), options.acting),
        Command::Failback { onto, acting } => (vec![Order::host(&onto, "failback")], acting),
        Command::Move { group, to, acting } => {
            (vec![Order::group(&group, "move").with_some("to", to)], acting)
        }
        Command::Start(Target { target, acting }) => {
            (vec![Order::at("start", &target).with("target", target)], acting)
        }
        Command::Stop(Target { target, acting }) => {
            (vec![Order::at("stop", &target).with("target", target)], acting)
        }
        Command::Clear(what) => {
            (vec![Order::at("clear", "all").with_some("target", what.target)], what.acting)
        }
        Command::Maintenance { object, time, end: _, acting } => {
            match maintenance(api, object.as_deref()).await {
                Ok(order) => {
                    (vec![order.with("seconds", maintenance_seconds(time.unwrap_or_default()))], acting)
                }
                Err(error) => return Outcome::failed(error),
            }
        }
    };
    carry_out(api, &orders, &acting).await
}

fn on_groups(groups: &[String], verb: &str) -> Vec<Order> {
    groups.iter().map(|group| Order::group(group, verb)).collect()
}

/// Submits the same command, with an optional parameter, for each host.
async fn on_hosts(api: &Api, hosts: Hosts, verb: &str, parameter: Option<(&str, Value)>) -> Outcome {
    let body: Map<_, _> = parameter.map(|(key, value)| (key.to_owned(), value)).into_iter().collect();
    let order = |name: &String| Order { body: body.clone(), ..Order::host(name, verb) };
    match text::hosts(&hosts.hosts) {
        Ok(names) => carry_out(api, &names.iter().map(order).collect::<Vec<_>>(), &hosts.acting).await,
        Err(error) => Outcome::usage(&error),
    }
}

/// Rounds up, because the API takes whole seconds and 0 ends the maintenance.
fn maintenance_seconds(time: Duration) -> u64 {
    time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0))
}

/// Builds the maintenance command for `object`, after querying the manager whether it is a group or a host.
async fn maintenance(api: &Api, object: Option<&str>) -> Result<Order, String> {
    let Some(name) = object else { return Ok(Order::at("maintenance", "cluster")) };
    let status: coordinatool_ha_model::status::Status =
        api.get("/api/v1/ha/status").await.map_err(|error| error.to_string())?;
    let is_group = status.groups.iter().any(|group| group.id.as_str() == name);
    let is_host = status.hosts.iter().any(|host| host.id.as_str() == name);
    match (is_group, is_host) {
        (true, false) => Ok(Order::group(name, "maintenance")),
        (false, true) => Ok(Order::host(name, "maintenance")),
        (true, true) => {
            Err(format!("'{name}' is ambiguous: both a resource group and a host have this name"))
        }
        (false, false) => Err(format!("no resource group or host is named '{name}'")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_maintenance_is_not_rounded_to_its_end() {
        let seconds = [0, 500, 1000, 1500].map(|millis| maintenance_seconds(Duration::from_millis(millis)));
        assert_eq!(seconds, [0, 1, 1, 2]);
    }
}
