//! `ctool fs` and `ctool site`: commands that act on whole file systems or on all servers.

pub mod commands;
pub mod drafts;
pub mod drain;
mod show;

use clap::Subcommand;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::examples;

use self::drafts::{BackendOptions, Discover, ImportOptions};
use crate::Outcome;
use crate::param::{self, ParamOptions};
use crate::storage::{self, StorageOptions};

/// The verbs of `ctool fs`.
#[derive(Debug, Subcommand)]
pub enum FsSubcommand {
    #[command(flatten)]
    Common(FsCommand),

    /// Draft a configuration for existing targets, or for a new file system on free devices
    ///
    /// Without --devices, the command needs no manager. It inspects the hosts over ssh, sixteen at a time, and
    /// prints a configuration for their Lustre targets: ZFS targets below their pools, and other targets as
    /// separate groups. Home and failover hosts come from ldev.conf (each host's, and --ldev) and from disks
    /// that several hosts see. Disks get names that are the same on every server. Review the result and add a
    /// fence device for each host. The exit code is 1 if a target may be missing.
    ///
    /// With --devices, the manager drafts a file system on the free devices of the given hosts, or of all hosts.
    /// A device is free if it has a serial number and no signature, no host uses it, and the configuration does
    /// not name it. The smallest device that can fail over becomes MDT0000, which includes the MGS unless its
    /// hosts already have one. The others become OSTs. LNet must be up. Skipped devices are listed at the end,
    /// with the reason. The draft is written to ha.d/NAME.yaml and never overwrites a file. If the file system
    /// exists, the command prints additional OSTs, with indexes above all those in its file and on its MGS.
    ///
    /// With --zfs, each target gets a pool of its own, from disks that have the same size and the same hosts.
    /// The pool of MDT0000 is a mirror of the two smallest disks, unless LAYOUT is a stripe.
    #[command(after_help = examples(&[
        ("Describe the targets that are mounted now", "ctool fs discover 'mds[1-2]' 'oss[1-4]' > ha.yaml"),
        ("Draft a new file system", "ctool fs discover --devices scratch"),
        ("Draft it on ZFS", "ctool fs discover --devices scratch --zfs raidz2:10"),
        ("Add the free devices of two new servers", "ctool fs discover --devices scratch --append oss5 oss6"),
    ]))]
    #[group(skip)]
    Discover {
        #[command(flatten)]
        options: Discover,
        #[command(flatten)]
        backend: BackendOptions,
    },

    /// Show, set and unset Lustre parameters, and find manual changes
    ///
    /// Settings are persistent and apply to all targets. Servers that cannot be queried are reported on standard
    /// error.
    #[command(after_help = examples(&[
        ("Set a parameter, and record why", "ctool fs param set max_dirty_mb=512 --reason 'large writes'"),
        ("Find changes that were made with lctl", "ctool fs param diff"),
    ]))]
    Param(ParamOptions),

    /// Run an action of a storage plugin, after showing its plan and prompting for confirmation
    Storage(StorageOptions),
}

/// Runs a verb of `ctool fs`.
pub async fn run_subcommand(api: &Api, command: FsSubcommand) -> Outcome {
    match command {
        FsSubcommand::Common(command) => run(api, command).await,
        FsSubcommand::Discover { options, backend } => {
            drafts::discover(api, &options, backend.zfs.as_ref()).await
        }
        FsSubcommand::Param(options) => param::run(api, options).await,
        FsSubcommand::Storage(options) => storage::run(api, options).await,
    }
}

/// The subcommands that `ctool fs` shares with its older form `ha fs`.
#[derive(Debug, Subcommand)]
pub enum FsCommand {
    /// List configured, drafted and mounted file systems
    ///
    /// Hosts that do not respond within three seconds are reported.
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Show a file system's targets with their states, hosts and devices
    Show {
        /// Name of the file system
        name: String,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Add a running file system to the configuration
    ///
    /// The command drafts ha.d/NAME.yaml from the mounted targets, shows it, prompts, writes it and reloads
    /// the manager. With --dry-run it only shows the draft. A target that already has a resource keeps it.
    /// Every other target gets its current host as home. It may fail over to the hosts that see its serial number
    /// under the same path or, on ZFS, to its service nodes. Nothing is changed on the servers.
    Import(ImportOptions),
    #[command(flatten)]
    Order(commands::FsOrder),
}

/// Runs a verb that `ha fs` also has.
pub async fn run(api: &Api, command: FsCommand) -> Outcome {
    match command {
        FsCommand::List { json } => show::run(api, None, json).await,
        FsCommand::Show { name, json } => show::run(api, Some(&name), json).await,
        FsCommand::Import(options) => drafts::import(api, options).await.unwrap_or_else(|outcome| outcome),
        FsCommand::Order(order) => commands::run(api, order).await,
    }
}
