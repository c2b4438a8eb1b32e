//! The command line of `halo`. It matches HALO at commit a0fa0b9.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use super::common::{COMMON, PowerAction};
use super::discover::DiscoverOptions;

/// HALO-compatible command line for coordinatool's HA manager
#[derive(Debug, Parser)]
#[command(name = "halo", bin_name = "halo", version = coordinatool_base::VERSION, max_term_width = 110)]
pub struct Options {
    /// Configuration file to check with `validate`
    #[arg(long, global = true, value_name = "FILE", help_heading = COMMON)]
    pub config: Option<PathBuf>,
    /// Ignored: only the manager reads its state
    #[arg(long, global = true, value_name = "FILE", hide = true)]
    pub statefile: Option<PathBuf>,
    /// Socket of the HA manager [default: $HALO_SOCKET, $COORDINATOOL_HA_SOCKET, /run/coordinatool/ha.sock]
    #[arg(long, global = true, value_name = "PATH", help_heading = COMMON)]
    pub socket: Option<PathBuf>,
    /// Print more details, such as resource parameters in `status`
    #[arg(short, long, global = true, help_heading = COMMON)]
    pub verbose: bool,
    /// Ignored: only the manager connects to the agents
    #[arg(long, global = true, hide = true)]
    pub mtls: bool,
    #[command(subcommand)]
    pub command: Command,
}

/// The subcommands of `halo`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show resource trees, connected and disconnected hosts, and recent events
    Status {
        /// Show only resources that are not running on their home host, and hosts only if some are
        /// disconnected
        #[arg(short = 'x')]
        abnormal: bool,
        /// Maximum number of events to show
        #[arg(short, long, default_value_t = 10)]
        event_count: usize,
    },
    /// Show or clear the event history
    Events {
        #[command(subcommand)]
        command: EventsCommand,
    },
    /// Resume managing a resource group
    Manage(Group),
    /// Stop managing a resource group, and only monitor it
    Unmanage(Group),
    /// Allow a host to run resources again
    Activate(Host),
    /// Move all resources off a host, and start none there until `activate`
    Deactivate(Host),
    /// Move resources back to their home host
    Failback {
        /// The home host
        #[arg(long, value_name = "HOST")]
        onto: String,
        /// Reason to record in the history
        #[arg(long)]
        reason: Option<String>,
    },
    /// Power a host off and start its resources on its partner
    Fence {
        #[command(flatten)]
        host: Host,
        /// Proceed even if the host is already fenced, or its partner cannot take over
        #[arg(long)]
        force: bool,
    },
    /// Re-enable automatic fencing of a host that was fenced
    Reset(Host),
    /// Power hosts on or off, or query their power state
    Power(Power),
    /// Check the file given with --config and print a summary
    Validate,
    /// Inspect servers over ssh and print a configuration for their Lustre targets
    Discover(DiscoverOptions),
}

/// The subcommands of `halo events`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Subcommand)]
pub enum EventsCommand {
    /// Print all events
    Show,
    /// Hide all past events from `status`
    Clear,
}

/// The arguments of a command that acts on a resource group.
#[derive(Debug, Args)]
pub struct Group {
    /// Root resource of the group
    #[arg(value_name = "RESOURCE")]
    pub root: String,
    /// Reason to record in the history
    #[arg(long)]
    pub reason: Option<String>,
}

/// The arguments of a command that acts on a host.
#[derive(Debug, Args)]
pub struct Host {
    /// Name of the host
    #[arg(value_name = "HOST")]
    pub name: String,
    /// Reason to record in the history
    #[arg(long)]
    pub reason: Option<String>,
}

/// Options of `halo power`.
#[derive(Debug, Args)]
pub struct Power {
    /// Action to request from the fence devices
    pub action: PowerAction,
    /// Hosts, such as oss1 or `oss[1-4]`; `status` defaults to all hosts
    #[arg(value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Run this fence agent (powerman or redfish) locally, bypassing the manager
    #[arg(short, long, value_name = "AGENT")]
    pub fence_agent: Option<String>,
    /// User name for redfish
    #[arg(short = 'l', long, value_name = "NAME")]
    pub username: Option<String>,
    /// Password for redfish; other users can see command lines, so pass `-` to read it from standard input
    #[arg(short, long, value_name = "PASSWORD", allow_hyphen_values = true)]
    pub password: Option<String>,
}
