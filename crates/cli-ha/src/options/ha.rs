//! The subcommands of `ctool ha`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use coordinatool_cli_common::console::examples;
use coordinatool_cli_common::prompt::yes_option;

use super::cert::CertCommand;
use super::common::{COMMON, ChangeOptions, ConfirmOptions, PowerAction};
use super::config::ConfigCommand;
use super::discover::FsDiscoverOptions;
use super::fs::{FsCommand, SiteCommand};
use super::import::ImportOptions;
use super::job::CommandOptions;
use super::param::ParamOptions;
use super::storage::StorageOptions;

/// Monitor and control the failover of Lustre servers
#[derive(Debug, Parser)]
#[command(
    name = "ha",
    version = coordinatool_base::VERSION,
    max_term_width = 110,
    disable_help_subcommand = true
)]
pub struct Options {
    /// Socket of the HA manager [default: $COORDINATOOL_HA_SOCKET, $HALO_SOCKET, /run/coordinatool/ha.sock]
    #[arg(long, global = true, value_name = "PATH", help_heading = COMMON)]
    pub socket: Option<PathBuf>,
    #[command(flatten)]
    pub remote: coordinatool_cli_common::remote::RemoteOptions,
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `ctool ha`. The hidden ones are aliases from earlier releases.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show alerts, resource groups, hosts and running commands
    ///
    /// Each alert names the command that resolves it. Hosts in the same state share a line. A line that
    /// starts with `!` explains why a group is blocked or is not being acted on.
    Status(StatusOptions),
    /// Print the level and state of each active group in the format of OpenMosix::HA
    #[command(hide = true)]
    Hastat,
    /// Show events, oldest first
    ///
    /// Without --since, the list starts at the last `ctool ha events clear`.
    Events(EventsOptions),
    /// Show all events of a resource, group or host, and its uncleared failures
    History {
        /// Resource, group or host
        object: String,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
    },
    /// Alias of `ctool job`
    #[command(hide = true)]
    Command(CommandOptions),
    /// Alias of `ctool fs`
    #[command(subcommand, hide = true)]
    Fs(FsCommand),
    /// Alias of `ctool site`
    #[command(subcommand, hide = true)]
    Site(SiteCommand),
    /// Resume managing resource groups, after probing their current state
    Manage(Groups),
    /// Stop managing resource groups, and only monitor them
    ///
    /// The host of an unmanaged group is not fenced automatically.
    Unmanage(Groups),
    /// Allow hosts to run resource groups again
    ///
    /// No group is moved. Use `ctool ha failback` for that.
    Activate(Hosts),
    /// Move all resource groups off hosts, and start none there until `activate`
    #[command(after_help = examples(&[
        ("Show which groups would move", "ctool ha deactivate oss3 --dry-run"),
        ("Move them, and record why", "ctool ha deactivate oss3 --reason 'new controller'"),
    ]))]
    Deactivate {
        #[command(flatten)]
        hosts: Hosts,
        /// Proceed even if a group has no other host to run on
        #[arg(long)]
        force: bool,
    },
    /// Stop all resources on hosts, including clones, until `activate`
    ///
    /// The resources stop in dependency order, and other hosts take over those that they can run.
    #[command(hide = true)]
    Leave(Hosts),
    /// Move resource groups back to their home host
    Failback {
        /// The home host
        #[arg(long, value_name = "HOST")]
        onto: String,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Power hosts off and start their resource groups elsewhere
    ///
    /// The groups start only after the fence devices have confirmed that the host is off.
    #[command(arg = yes_option(), after_help = examples(&[
        ("Fail over from a hung server", "ctool ha fence oss3"),
        (
            "After the repair, return its groups",
            "ctool ha power on oss3 && ctool ha reset oss3 && ctool ha failback --onto oss3",
        ),
    ]))]
    Fence {
        #[command(flatten)]
        hosts: Hosts,
        /// Proceed even if the host is already fenced, or a group has no other host to run on
        #[arg(long)]
        force: bool,
    },
    /// Re-enable automatic fencing of hosts that were fenced
    Reset(Hosts),
    /// Power hosts on or off, or query their power state
    ///
    /// The command goes through the manager, which records the new state.
    #[command(arg = yes_option())]
    Power {
        /// Action to request from the fence devices
        action: PowerAction,
        #[command(flatten)]
        hosts: Hosts,
    },
    /// Declare that a host is powered off when no fence device can verify it
    ///
    /// The host's groups then start on other hosts. If the host is still running, two servers mount the same
    /// target and destroy it. You must type the host's name again to confirm.
    ConfirmOff {
        /// Host that you have verified to be off
        host: String,
        /// Skip the prompt for the host's name; pass this only after verifying that the host is off
        #[arg(long)]
        yes_it_is_off: bool,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Stop a resource group and start it on another host
    #[command(after_help = examples(&[
        ("Move a group to a specific host", "ctool ha move ost0 --to oss2"),
    ]))]
    Move {
        /// Resource group to move, or any resource in it
        group: String,
        /// Destination host [default: the best other host]
        #[arg(long, value_name = "HOST")]
        to: Option<String>,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Start a resource group, or a resource and its dependencies
    Start(Target),
    /// Stop a resource group, or a resource and its dependents, until it is started again
    #[command(arg = yes_option())]
    Stop(Target),
    /// Clear recorded failures, so that the manager tries again
    Clear(OptionalTarget),
    /// Suspend management of a group, a host's groups or the cluster for a limited time
    #[command(after_help = examples(&[
        ("Suspend failover of one host's groups for two hours", "ctool ha maintenance oss3 --for 2h"),
        ("End the maintenance early", "ctool ha maintenance oss3 --end"),
    ]))]
    Maintenance {
        /// Resource group or host [default: the whole cluster]
        object: Option<String>,
        /// Duration of the maintenance, such as 2h, 30m or 1h30m
        #[arg(
            long = "for",
            value_name = "TIME",
            value_parser = coordinatool_cli_common::text::duration,
            required_unless_present = "end"
        )]
        time: Option<Duration>,
        /// End the maintenance now
        #[arg(long, conflicts_with = "time")]
        end: bool,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Reload the configuration files, after showing the changes
    ///
    /// An invalid configuration changes nothing. With -y, the changes are not shown. With etcd, the command
    /// loads the files of the manager on this host for all managers, and refuses files that are not based on
    /// the configuration in force.
    Reload(ConfirmOptions),
    /// Show the configuration in force and its history, and compare the files with it
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Make this manager take control of all agents from a previous manager
    ///
    /// Use this after the previous manager's state was lost, after moving the manager to another machine, or
    /// after etcd was rolled back. Make sure that the previous manager is stopped.
    Takeover(ConfirmOptions),
    /// Detach this host's manager from etcd, or attach it again
    #[command(subcommand)]
    Etcd(EtcdCommand),
    /// Alias of `ctool fs storage`
    #[command(hide = true)]
    Storage(StorageOptions),
    /// Alias of `ctool job wait`
    #[command(hide = true)]
    Wait {
        /// Id of the command
        number: u64,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Alias of `ctool fs param`
    #[command(hide = true)]
    Param(ParamOptions),
    /// Check a configuration and report every problem with its location
    ///
    /// The files in ha.d are checked too. No manager is needed; if one is running, the check also warns about
    /// each host of a target that is not one of the target's service nodes.
    Validate(ValidateOptions),
    /// Alias of `ctool fs discover`
    #[command(hide = true)]
    Discover(FsDiscoverOptions),
    /// Convert ldev.conf, or a HALO, Pacemaker or OpenMosix::HA configuration
    ///
    /// The result is printed on standard output. A group that occurs in several files is taken from the
    /// first. Errors and warnings are also written as comments at the top of the result. The exit code is 1
    /// if the result lacks a resource, fence device or constraint of the input, or if the input has an
    /// unsupported setting. Passwords of fence devices are never written to the configuration: --secrets
    /// stores them in files, and otherwise the command lists the files that you must create.
    #[command(after_help = examples(&[
        (
            "Convert a running Pacemaker cluster",
            "cibadmin -Q | ctool ha import - --secrets /etc/coordinatool/secrets > ha.yaml",
        ),
    ]))]
    Import(ImportOptions),
    /// Alias of `ctool cert`
    #[command(subcommand, hide = true)]
    Ca(CertCommand),
    /// Alias of `ctool completion`
    #[command(hide = true)]
    Completion {
        /// Shell to print the script for
        shell: clap_complete::Shell,
        /// Print the script for `halo`
        #[arg(long)]
        halo: bool,
    },
}

/// The subcommands of `ctool ha etcd`.
#[derive(Debug, Subcommand)]
pub enum EtcdCommand {
    /// Continue without etcd, using the local copy of the state
    Detach(ConfirmOptions),
    /// Write the local state back to etcd and use etcd again
    Attach(ConfirmOptions),
}

/// The arguments of a command that acts on resource groups.
#[derive(Debug, Args)]
pub struct Groups {
    /// Resource groups; a group has the name of its root resource
    #[arg(required = true, value_name = "GROUP")]
    pub groups: Vec<String>,
    #[command(flatten)]
    pub acting: ChangeOptions,
}

/// The arguments of a command that acts on hosts.
#[derive(Debug, Args)]
pub struct Hosts {
    /// Hosts, such as oss1 or `oss[1-4]`
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
    #[command(flatten)]
    pub acting: ChangeOptions,
}

/// The arguments of a command that acts on one group or resource.
#[derive(Debug, Args)]
pub struct Target {
    /// Resource group or resource
    #[arg(value_name = "RESOURCE")]
    pub target: String,
    #[command(flatten)]
    pub acting: ChangeOptions,
}

/// The arguments of a command that acts on one object or on all.
#[derive(Debug, Args)]
pub struct OptionalTarget {
    /// Resource, group or host [default: all]
    #[arg(value_name = "OBJECT")]
    pub target: Option<String>,
    #[command(flatten)]
    pub acting: ChangeOptions,
}

impl PowerAction {
    /// Returns the action's name in the API.
    pub fn word(self) -> &'static str {
        match self {
            PowerAction::On => "on",
            PowerAction::Off => "off",
            PowerAction::Status => "status",
        }
    }
}

/// Options of `ctool ha status`.
#[derive(Debug, Clone, Default, Args)]
pub struct StatusOptions {
    /// Show only problems; print nothing if the cluster is healthy
    #[arg(short = 'x', long)]
    pub abnormal: bool,
    /// Print the complete status as JSON
    #[arg(long)]
    pub json: bool,
    /// Refresh every two seconds
    #[arg(short, long)]
    pub watch: bool,
    /// Also show parameters, each resource's state on each host, agents, fence devices and completed commands
    #[arg(short, long)]
    pub verbose: bool,
}

/// Options of `ctool ha events`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct EventsOptions {
    #[command(subcommand)]
    pub clear: Option<EventsCommand>,
    /// Keep running and print new events as they occur
    #[arg(short, long)]
    pub follow: bool,
    /// Print one JSON object per line
    #[arg(long)]
    pub json: bool,
    /// Show only events of this host, group or resource
    #[arg(long, value_name = "OBJECT")]
    pub object: Option<String>,
    /// Show only events within this time, such as 1h, 30m or 2d
    #[arg(long, value_name = "TIME", value_parser = coordinatool_cli_common::text::duration)]
    pub since: Option<Duration>,
    /// Show only the newest N events
    #[arg(short = 'n', long, value_name = "N")]
    pub limit: Option<u64>,
}

/// The subcommands of `ctool ha events`.
#[derive(Debug, Subcommand)]
pub enum EventsCommand {
    /// Hide all past events from the list; `ctool ha history` still shows them
    Clear(ChangeOptions),
}

/// Options of `ctool ha validate`.
#[derive(Debug, Args)]
pub struct ValidateOptions {
    /// Configuration file [default: $HALO_CONFIG, /etc/coordinatool/ha.yaml, /etc/halo/halo.conf]
    pub file: Option<PathBuf>,
    /// Also check this host: resource and fence agents are installed, secret files are private, and no
    /// managed target is mounted or imported at boot
    #[arg(long)]
    pub host_checks: bool,
    /// Print the report as JSON
    #[arg(long)]
    pub json: bool,
    /// Root directory of the OCF resource agents
    #[arg(long, value_name = "DIR", default_value = "/usr/lib/ocf", env = "OCF_ROOT")]
    pub ocf_root: PathBuf,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    #[test]
    fn clap_definitions_are_valid() {
        Options::command().debug_assert();
        crate::options::halo::Options::command().debug_assert();
    }
}
