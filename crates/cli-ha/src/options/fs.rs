//! The command line of `ctool fs` and `ctool site`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use coordinatool_cli_common::console::examples;
use coordinatool_cli_common::text::duration;

use super::common::{ChangeOptions, ConfirmOptions};
use super::discover::{BackendOptions, FsDiscoverOptions, parse_fsname};
use super::param::ParamOptions;
use super::storage::StorageOptions;

/// The verbs of `ctool fs`.
#[derive(Debug, Subcommand)]
pub enum FsSubcommand {
    #[command(flatten)]
    Common(FsCommand),

    /// Draft a configuration for existing targets, or for a new file system on free devices
    ///
    /// Without --devices, the command needs no manager. It inspects the hosts over ssh, sixteen at a time,
    /// and prints a configuration for their Lustre targets: one resource group for each ZFS pool with its
    /// targets, and one for each other target. Home and failover hosts come from ldev.conf (each host's, and
    /// --ldev) and from disks that several hosts see. Disks get names that are the same on every server.
    /// Review the result and add a fence device for each host. The exit code is 1 if a target may be missing.
    ///
    /// With --devices, the manager drafts a file system on the free devices of the given hosts, or of all
    /// hosts. A device is free if it has a serial number and no signature, no host uses it, and the
    /// configuration does not name it. The smallest device that can fail over becomes MDT0000, which also
    /// serves as the MGS unless its hosts already have an MGS. The others become OSTs. LNet must be up.
    /// Skipped devices are listed at the end, with the reason. The draft is written to ha.d/NAME.yaml and
    /// never overwrites a file. If the file system exists, the command prints additional OSTs, with indexes
    /// above all those in its file and on its MGS.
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
        options: FsDiscoverOptions,
        #[command(flatten)]
        backend: BackendOptions,
    },

    /// Show, set and unset Lustre parameters, and find manual changes
    ///
    /// Settings are persistent and apply to all targets. Servers that cannot be queried are reported on
    /// standard error.
    #[command(after_help = examples(&[
        ("Set a parameter, and record why", "ctool fs param set max_dirty_mb=512 --reason 'large writes'"),
        ("Find changes that were made with lctl", "ctool fs param diff"),
    ]))]
    Param(ParamOptions),

    /// Run an action of a storage plugin, after showing its plan and prompting for confirmation
    Storage(StorageOptions),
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
    /// Every other target gets its current host as home. Such a target may fail over to the hosts that have a
    /// disk with the same serial number under the same path or, on ZFS, to its service nodes. Nothing is
    /// changed on the servers.
    Import(FsImportOptions),
    #[command(flatten)]
    Order(FsChange),
}

/// Options of `ctool fs import`.
#[derive(Debug, Args)]
pub struct FsImportOptions {
    /// Name of the file system
    #[arg(value_parser = parse_fsname)]
    pub name: String,
    /// Main configuration file, next to which ha.d is located [default: as for `ctool ha validate`]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    #[command(flatten)]
    pub asking: ConfirmOptions,
}

/// The subcommands that change a file system.
#[derive(Debug, Subcommand)]
pub enum FsChange {
    /// Format, register and start the targets defined in ha.d/NAME.yaml
    ///
    /// The manager reloads its configuration, formats the targets that have `format: true` and are not in
    /// service, mounts them in the order that Lustre requires, and keeps them running. A device that holds
    /// other data is rejected.
    Create(CreateOptions),
    /// Format, register and start the targets that were added to ha.d/NAME.yaml
    Extend(CreateOptions),
    /// Start all targets in order, then resume HSM work
    Start {
        /// Name of the file system
        name: String,
        #[command(flatten)]
        hsm: HsmOptions,
        #[command(flatten)]
        acting: ChangeOptions,
        /// No effect; accepted for symmetry with `stop`
        #[arg(short, long)]
        yes: bool,
    },
    /// Drain HSM work, then stop all targets, in order
    Stop {
        /// Name of the file system
        name: String,
        #[command(flatten)]
        stopping: StopOptions,
    },
    /// Restart a file system to apply changed NIDs
    ///
    /// The manager reloads its configuration, stops the file system, waits until the servers have the
    /// configured NIDs, updates the targets and the MGS, and starts the file system.
    Nids {
        /// Name of the file system
        name: String,
        /// Regenerate the configuration logs instead of running `lctl replace_nids`. That lctl command works
        /// only if the MGS host has no other Lustre mount
        #[arg(long)]
        writeconf: bool,
        #[command(flatten)]
        stopping: StopOptions,
    },
    /// Let a planned move or stop of an MDT proceed without waiting for running HSM requests
    SkipDrain {
        /// Name of the file system
        name: String,
        #[command(flatten)]
        acting: ChangeOptions,
    },
    /// Stop creating objects on an OST, or remove an empty OST
    ///
    /// Without --remove, the command also reports how much data is left on the OST.
    RetireOst {
        /// Name of the OST, such as scratch-OST0003
        target: String,
        /// Deactivate and stop the OST, and delete it from the MGS; requires --mount or --force
        #[arg(long, requires = "emptiness")]
        remove: bool,
        /// Client mount point on this host; the removal is rejected if the OST still has files or accepts new
        /// objects
        #[arg(long, value_name = "DIR", group = "emptiness", requires = "remove")]
        mount: Option<PathBuf>,
        /// Remove the OST without checking for remaining files
        #[arg(long, group = "emptiness", requires = "remove")]
        force: bool,
        #[command(flatten)]
        asking: ConfirmOptions,
    },
    /// Run e2fsck on a stopped target
    ///
    /// The check changes nothing unless you pass --repair. For a target on ZFS, use `zpool scrub` instead.
    Check {
        /// Name of the target, such as scratch-OST0003
        target: String,
        /// Fix the problems that e2fsck can fix without prompting
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        asking: ConfirmOptions,
    },
}

/// Options of `ctool fs create` and `ctool fs extend`.
#[derive(Debug, Args)]
pub struct CreateOptions {
    /// Name of the file system
    pub name: String,
    #[command(flatten)]
    pub asking: ConfirmOptions,
}

/// The options of every command that stops a file system.
#[derive(Debug, Args)]
pub struct StopOptions {
    /// Stop even if clients have the file system mounted
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub hsm: HsmOptions,
    #[command(flatten)]
    pub asking: ConfirmOptions,
}

/// The subcommands of `ctool site`.
#[derive(Debug, Subcommand)]
pub enum SiteCommand {
    /// Drain HSM work, stop all resource groups in order, and shut the servers down
    Shutdown {
        /// Hosts to leave running, such as oss1 or `oss[1-4]`
        #[arg(long, value_name = "HOST")]
        except: Vec<String>,
        #[command(flatten)]
        stopping: StopOptions,
    },
    /// Power the servers on, start the groups that `shutdown` stopped, and resume HSM work
    Start {
        /// Hosts that are neither powered on nor waited for
        #[arg(long, value_name = "HOST")]
        except: Vec<String>,
        #[command(flatten)]
        hsm: HsmOptions,
        #[command(flatten)]
        acting: ChangeOptions,
        /// No effect; accepted for symmetry with `shutdown`
        #[arg(short, long)]
        yes: bool,
    },
}

const HSM_HEADING: &str = "HSM";

/// The options that select the HSM coordinators to drain, in addition to those on this host.
#[derive(Debug, Args)]
pub struct HsmOptions {
    /// HSM coordinator on another host, or a comma-separated list of failover peers (repeatable); those on
    /// this host are found automatically
    #[arg(long, value_name = "HOST[:PORT]", help_heading = HSM_HEADING)]
    pub hsm_server: Vec<String>,
    /// Socket of a local HSM coordinator outside /run/coordinatool (repeatable)
    #[arg(long, value_name = "PATH", help_heading = HSM_HEADING)]
    pub hsm_socket: Vec<PathBuf>,
    /// How long to wait for running HSM requests; unfinished ones continue when the file system runs again
    #[arg(
        long,
        value_name = "TIME",
        default_value = "5m",
        value_parser = duration,
        help_heading = HSM_HEADING
    )]
    pub hsm_wait: Duration,
    /// Do not contact HSM coordinators; the manager still drains those in its own configuration
    #[arg(long, conflicts_with_all = ["hsm_server", "hsm_socket"], help_heading = HSM_HEADING)]
    pub no_hsm: bool,
    /// The global `--certificate`, which also applies to `--hsm-server`.
    #[arg(from_global)]
    pub certificate: Option<PathBuf>,
}
