//! `ctool ha`: runs the simple verbs, and passes the others to their modules.

use std::process::ExitCode;
use std::time::Duration;

use coordinatool_base::error::Result;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::{print, program_name};
use coordinatool_cli_common::text;
use coordinatool_ha_api::ids::CommandId;
use coordinatool_ha_api::status::Status;

use super::{cert, config, events, fs, import, job, param, status, storage};
use crate::commands::submit::{CommandRequest, submit_and_wait, wait_for};
use crate::commands::{confirmation, validate};
use crate::options::{
    Command, ConfirmOptions, EventsCommand, Groups, Hosts, OptionalTarget, Options, Target, WithManager,
};
use crate::outcome::Outcome;

/// Returns a shell's completion script for the named program. The caller provides it, because the script also
/// covers the HSM commands.
pub type CompletionScript = fn(clap_complete::Shell, &str) -> String;

/// Runs a verb of `ctool ha`.
pub fn run(Options { socket, remote, command }: Options, completion_script: CompletionScript) -> ExitCode {
    WithManager { socket, remote, command }
        .run(async |api, command| run_subcommand(api, command, completion_script).await)
}

/// Runs one verb of `ctool ha`. `completion_script` generates a shell's completion script, and is used only
/// by `completion`.
async fn run_subcommand(api: &Api, command: Command, completion_script: CompletionScript) -> Outcome {
    match command {
        // Queries.
        Command::Status(options) => status::run(api, &options).await,
        Command::Hastat => status::hastat(api).await,
        Command::Events(options) => match &options.clear {
            Some(EventsCommand::Clear(change_options)) => {
                submit_and_wait(api, &[CommandRequest::at("clear_events", "events")], change_options).await
            }
            None => events::run(api, &options).await,
        },
        Command::History { object, json } => events::history(api, &object, json).await,

        // Commands for hosts.
        Command::Activate(hosts) => on_hosts(api, hosts, "activate").await,
        Command::Deactivate { hosts, force } => {
            on_hosts_with(api, hosts, "deactivate", |request| request.with("force", force)).await
        }
        Command::Leave(hosts) => on_hosts(api, hosts, "leave").await,
        Command::Failback { onto, acting: change_options } => {
            submit_and_wait(api, &[CommandRequest::host(&onto, "failback")], &change_options).await
        }
        Command::Fence { hosts, force } => {
            on_hosts_with(api, hosts, "fence", |request| request.with("force", force)).await
        }
        Command::Reset(hosts) => on_hosts(api, hosts, "reset").await,
        Command::Power { action, hosts } => {
            on_hosts_with(api, hosts, "power", |request| request.with("action", action.word())).await
        }
        Command::ConfirmOff { host, yes_it_is_off, acting: change_options } => {
            confirmation::confirm_off(
                api,
                &host,
                ConfirmOptions { acting: change_options, yes: yes_it_is_off },
            )
            .await
        }

        // Commands for groups and resources.
        Command::Manage(groups) => on_groups(api, groups, "manage").await,
        Command::Unmanage(groups) => on_groups(api, groups, "unmanage").await,
        Command::Move { group, to, acting: change_options } => {
            let request = CommandRequest::group(&full_name(api, group).await, "move").with_some("to", to);
            submit_and_wait(api, &[request], &change_options).await
        }
        Command::Start(target) => on_target(api, target, "start").await,
        Command::Stop(target) => on_target(api, target, "stop").await,
        Command::Clear(OptionalTarget { target, acting: change_options }) => {
            let request = CommandRequest::at("clear", "all").with_some("target", target);
            submit_and_wait(api, &[request], &change_options).await
        }
        // With `--end` there is no time, and a duration of 0 ends the maintenance.
        Command::Maintenance { object, time, end: _, acting: change_options } => {
            match maintenance_request(api, object.as_deref(), time.unwrap_or_default()).await {
                Ok(request) => submit_and_wait(api, &[request], &change_options).await,
                Err(error) => Outcome::failed(error),
            }
        }

        // Commands for the manager and its configuration.
        Command::Reload(options) => config::reload(api, options).await,
        Command::Config(command) => config::run(api, command).await,
        Command::Validate(options) => validate::run_with(api, &options).await,
        Command::Import(options) => import::run(&options),
        Command::Takeover(options) => confirmation::takeover(api, options).await,
        Command::Etcd(command) => confirmation::etcd(api, command).await,

        // Hidden aliases of commands outside `ctool ha`, such as `ctool job` and `ctool fs`.
        Command::Wait { number, json } => wait_for(api, CommandId(number), json).await,
        Command::Command(options) => job::run(api, options).await,
        Command::Fs(command) => fs::run(api, command).await,
        Command::Site(command) => fs::changes::site(api, command).await,
        Command::Discover(options) => {
            // Only `ctool fs discover` has the options for ZFS.
            let zfs_layout = None;
            fs::drafts::discover(api, &options, zfs_layout).await
        }
        Command::Param(options) => param::run(api, options).await,
        Command::Storage(options) => storage::run(api, options).await,
        Command::Ca(command) => cert::run(&command),
        Command::Completion { shell, halo } => {
            print(&completion_script(shell, if halo { "halo" } else { program_name() }));
            Outcome::Done
        }
    }
}

async fn on_groups(api: &Api, Groups { groups, acting: change_options }: Groups, verb: &str) -> Outcome {
    let mut requests = Vec::new();
    for group in groups {
        requests.push(CommandRequest::group(&full_name(api, group).await, verb));
    }
    submit_and_wait(api, &requests, &change_options).await
}

async fn on_target(api: &Api, Target { target, acting: change_options }: Target, verb: &str) -> Outcome {
    let target = full_name(api, target).await;
    let request = CommandRequest::at(verb, &target).with("target", target);
    submit_and_wait(api, &[request], &change_options).await
}

/// Completes the short name of a target, such as `OST0003`, to the name of its group. Any other name is
/// returned unchanged, and the manager rejects it if it is unknown.
async fn full_name(api: &Api, name: String) -> String {
    if !name.starts_with("OST") && !name.starts_with("MDT") {
        return name;
    }
    let Ok(status) = api.get::<Status>("/api/v1/ha/status").await else { return name };

    let mut resources = status.groups.iter().flat_map(|group| &group.resources);
    if resources.any(|resource| resource.id.as_str() == name) {
        return name;
    }
    only_match(&name, status.groups.iter().map(|group| group.id.as_str())).map_or(name, str::to_owned)
}

/// Returns `None` if several file systems have such a target, or if a group has exactly this name.
fn only_match<'a>(short_name: &str, groups: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut matching = groups.filter(|group| group.rsplit('-').next() == Some(short_name));
    match (matching.next(), matching.next()) {
        (Some(only), None) if only != short_name => Some(only),
        _ => None,
    }
}

async fn on_hosts(api: &Api, hosts: Hosts, verb: &str) -> Outcome {
    on_hosts_with(api, hosts, verb, |request| request).await
}

/// Submits the same command for each host.
async fn on_hosts_with(
    api: &Api,
    hosts: Hosts,
    verb: &str,
    add_parameters: impl Fn(CommandRequest) -> CommandRequest,
) -> Outcome {
    let names = match text::hosts(&hosts.hosts) {
        Ok(names) => names,
        Err(error) => return Outcome::usage(&error),
    };

    let requests: Vec<_> =
        names.iter().map(|name| add_parameters(CommandRequest::host(name, verb))).collect();
    submit_and_wait(api, &requests, &hosts.acting).await
}

/// Rounds up, because the API takes whole seconds and 0 ends the maintenance.
fn maintenance_seconds(time: Duration) -> u64 {
    time.as_secs().saturating_add(u64::from(time.subsec_nanos() > 0))
}

/// Builds the maintenance command for `object`, after querying the manager whether it is a group or a host.
async fn maintenance_request(api: &Api, object: Option<&str>, time: Duration) -> Result<CommandRequest> {
    let seconds = maintenance_seconds(time);
    let Some(name) = object else {
        return Ok(CommandRequest::at("maintenance", "cluster").with("seconds", seconds));
    };

    let status: Status = api.get("/api/v1/ha/status").await?;
    let is_group = status.groups.iter().any(|group| group.id.as_str() == name);
    let is_host = status.hosts.iter().any(|host| host.id.as_str() == name);
    match (is_group, is_host) {
        (true, false) => Ok(CommandRequest::group(name, "maintenance").with("seconds", seconds)),
        (false, true) => Ok(CommandRequest::host(name, "maintenance").with("seconds", seconds)),
        (true, true) => {
            Err(format!("'{name}' is ambiguous: both a resource group and a host have this name").into())
        }
        (false, false) => Err(format!("no resource group or host is named '{name}'").into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_name_must_match_exactly_one_target() {
        let groups = ["home-OST0000", "scratch-OST0000", "scratch-OST0001", "MDT0000", "home-MDT0000"];
        for (name, expected) in
            [("OST0001", Some("scratch-OST0001")), ("OST0000", None), ("OST000", None), ("MDT0000", None)]
        {
            assert_eq!(only_match(name, groups.into_iter()), expected, "{name}");
        }
    }

    #[test]
    fn a_short_maintenance_is_not_rounded_to_its_end() {
        let seconds = [0, 500, 1000, 1500].map(|millis| maintenance_seconds(Duration::from_millis(millis)));
        assert_eq!(seconds, [0, 1, 1, 2]);
    }
}
