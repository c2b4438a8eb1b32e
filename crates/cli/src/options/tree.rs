//! The command tree: `ctool NOUN VERB`.
//!
//! Help, shell completion and the man page are all generated from this definition. To add a noun, add a
//! variant to [`Command`] and list it in a group in [`help`]. Then run `cargo xtask man`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use coordinatool_cli_common::console::examples;
use coordinatool_cli_common::copy::CopyCommand;
use coordinatool_cli_common::policy::{AuditCommand, DataCommand};
use coordinatool_cli_common::prompt::has_yes_option;
#[cfg(feature = "ha")]
use coordinatool_cli_ha::options::{self as ha, WithManager};

use super::common::{DaemonOptions, PolicyEngineOptions, WithDaemon};
use super::doctor::DoctorOptions;
use super::files::FileCommand;
use super::help;
use super::hsm_verbs::{DaemonCommand, MoverCommand, RequestCommand};
use super::program::Program;

#[derive(Debug, Parser)]
#[command(version = coordinatool_base::VERSION, max_term_width = 110, disable_help_subcommand = true)]
struct Root {
    #[command(subcommand)]
    command: Command,
}

/// The top-level subcommands. The first line of each doc comment must fit in 55 columns of the help.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show alerts and the state of all services
    ///
    /// The command shows the HSM daemons, the policy engines and the HA manager of this host. If
    /// /etc/coordinatool/services.conf exists, it shows the whole site: all services in that file with their
    /// standbys, the movers, the agents, the alerts of the web UI and the expiry of the certificates.
    /// With --server, it shows the services that listen on that host.
    ///
    /// The exit code is 1 if the status of a configured service is missing. Alerts change the exit code only
    /// with --nagios.
    #[command(after_help = examples(&[
        ("Show the site, or everything that runs on this host", "ctool status"),
        ("Show the space and the load of all targets", "ctool status targets"),
        ("Watch another host", "ctool status --watch --server mgmt1"),
        ("Check the site from a monitoring system", "ctool status --nagios"),
    ]))]
    Status(OverviewOptions),

    /// Check the site's setup and suggest fixes
    ///
    /// The command checks Lustre's HSM settings, the daemon, its store and its movers, the S3 destinations,
    /// the HA manager, its agents and their fence devices, and the certificates. It also checks all services
    /// in /etc/coordinatool/services.conf. Each check is reported as ok, warning, failed or not checked. A
    /// check that cannot be made from this host names the host and the command for it. The command changes
    /// no setting, and without --round-trip no file in Lustre. The S3 check uploads a small object named
    /// `upload-test-*` to each S3 destination, and deletes it if the server has stored it.
    ///
    /// On the host with the site file, the command also examines all hosts over ssh, as `ctool setup status`
    /// does. That creates and deletes an empty file in each archive directory. --only leaves this out.
    Doctor(DoctorOptions),

    /// Pack versions, configuration, status and logs
    ///
    /// The command writes a tar.gz file for a bug report. It has the versions, configuration files and logs
    /// of this host, the output of `ctool status` and `ctool doctor`, the HA configuration and events, and
    /// the logs of the observers in /etc/coordinatool/services.conf. Its file README lists what is missing.
    ///
    /// The bundle has no keys and no password files, and only those configuration values that are known to be
    /// harmless. Secrets in logs are replaced as far as they can be recognized. Names of hosts, users and
    /// files are not removed.
    #[cfg(feature = "ha")]
    #[command(after_help = examples(&[
        ("Collect the last three days", "ctool support-bundle --since 3d"),
    ]))]
    SupportBundle(SupportBundleOptions),

    /// List, archive, restore, release and explain files
    ///
    /// The guide for users is /usr/share/doc/coordinatool-client/users.md.
    #[command(after_help = examples(&[
        ("Restore a directory before a job reads it", "ctool file restore --recursive --wait run7"),
        ("Find out why a file is not back yet", "ctool file explain run7/mesh.h5"),
    ]))]
    File(WithDaemon<FileCommand>),

    /// Verify, list and audit the copies in the archive
    ///
    /// These commands need root, and a node with coordinatool-mover and access to the archive.
    #[command(subcommand, after_help = examples(&[
        ("Find missing and truncated copies", "ctool copy verify /mnt/lustre"),
        ("Show where a file is stored", "ctool copy list run7/mesh.h5"),
    ]))]
    Copy(CopyVerb),

    /// List, cancel and retry HSM requests
    #[command(after_help = examples(&[
        ("List the requests of one mover", "ctool request list --mover mover3"),
        ("Retry all failed requests", "ctool request retry --all --wait"),
    ]))]
    Request(WithDaemon<RequestCommand>),

    /// List, drain and limit movers (copytools)
    #[command(after_help = examples(&[
        ("Take a mover out of service", "ctool mover drain mover3 --wait"),
        ("Put it back", "ctool mover undrain mover3"),
    ]))]
    Mover(WithDaemon<MoverCommand>),

    /// Monitor, lock and reconcile the HSM daemon
    #[command(after_help = examples(&[
        ("Watch the queues and the throughput", "ctool hsm top"),
        ("Stop dispatching requests, for maintenance of the archive", "ctool hsm lock"),
        ("Hand over to a standby, for maintenance of this host", "ctool hsm switchover"),
    ]))]
    Hsm(WithDaemon<DaemonCommand>),

    #[command(flatten)]
    Data(DataCommand),

    /// Monitor and control hosts, resources and failover
    #[cfg(feature = "ha")]
    #[command(display_name = "coordinatool-client ha", after_help = examples(&[
        ("Show only problems", "ctool ha status --abnormal"),
        ("Move all targets off a server", "ctool ha deactivate oss3 --reason 'new controller'"),
        ("Bring them back", "ctool ha activate oss3 && ctool ha failback --onto oss3"),
    ]))]
    Ha(ha::Options),

    /// Create, start, stop and tune Lustre file systems
    #[cfg(feature = "ha")]
    #[command(after_help = examples(&[
        ("Draft a file system on the free devices", "ctool fs discover --devices scratch"),
        ("After you review the draft, format and start the file system", "ctool fs create scratch"),
        ("Set a parameter persistently", "ctool fs param set max_dirty_mb=512"),
    ]))]
    Fs(WithManager<ha::FsSubcommand>),

    /// Follow, pause and retry commands on the HA manager
    #[cfg(feature = "ha")]
    #[command(after_help = examples(&[
        ("Find the step of command 12 that failed", "ctool job show 12"),
        ("Read the output of that step", "ctool job output 12 3"),
        ("Continue after fixing the cause", "ctool job retry 12"),
    ]))]
    Job(WithManager<ha::JobCommand>),

    /// Shut down or start all servers
    #[cfg(feature = "ha")]
    #[command(after_help = examples(&[
        ("Preview a shutdown", "ctool site shutdown --dry-run"),
        ("Start everything after the power is back", "ctool site start"),
    ]))]
    Site(WithManager<ha::SiteCommand>),

    /// Configure all hosts of a site from one file
    ///
    /// The site file lists the hosts by role; see coordinatool-site.yaml(5). From it, these commands generate
    /// the configuration files and certificates of every host, and start its services.
    #[cfg(feature = "ha")]
    #[command(subcommand, after_help = examples(&[
        ("Write a first site file, to be edited", "ctool setup init"),
        ("Configure and start all hosts", "ctool setup apply"),
        ("Apply a change while a server is off", "ctool setup apply --skip oss3"),
    ]))]
    Setup(coordinatool_setup::SetupCommand),

    /// Create a certificate authority and issue certificates
    #[cfg(feature = "ha")]
    #[command(subcommand, after_help = examples(&[
        ("Create the certificate authority", "ctool cert init --name lustre"),
        ("Issue certificates for the agents", "ctool cert issue 'oss[1-4]' mds1 mds2"),
    ]))]
    Cert(ha::CertCommand),

    /// Create and check pre-shared keys for TLS
    #[command(subcommand)]
    Psk(PskCommand),

    /// Print a shell completion script
    ///
    /// The scripts for bash, zsh and fish also complete the names of movers, file systems, rules, hosts,
    /// groups and resources. They query the services, and give up after half a second. If no manager responds,
    /// they read the HA configuration instead.
    #[command(after_help = examples(&[
        ("Enable completion in the current bash", "source <(ctool completion bash)"),
    ]))]
    Completion(CompletionOptions),
}

#[derive(Debug, Subcommand)]
pub enum CopyVerb {
    #[command(flatten)]
    Mover(CopyCommand),
    #[command(flatten)]
    PolicyEngine(AuditCommand),
}

/// Options of `ctool status`.
#[derive(Debug, Args)]
pub struct OverviewOptions {
    /// Show only this list of the web UI
    #[arg(value_name = "LIST", conflicts_with_all = ["nagios", "server"])]
    pub(crate) list: Option<SiteList>,
    /// Print a JSON object with `alerts` (of all services), `services` (of services.conf), `hsm` and `policy`
    /// (lists with the status of each daemon or engine), `ha` and `errors`
    #[arg(long)]
    pub(crate) json: bool,
    /// Refresh every two seconds
    #[arg(short, long)]
    pub(crate) watch: bool,
    /// Act as a monitoring plugin: exit with 0 (OK), 1 (WARNING), 2 (CRITICAL) or 3 (UNKNOWN)
    #[arg(long, conflicts_with_all = ["json", "watch"])]
    pub(crate) nagios: bool,
    /// Socket of the HA manager [default: $COORDINATOOL_HA_SOCKET, $HALO_SOCKET, /run/coordinatool/ha.sock]
    #[cfg(feature = "ha")]
    #[arg(long, value_name = "PATH", conflicts_with = "server")]
    pub(crate) ha_socket: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) policy: PolicyEngineOptions,
    #[command(flatten)]
    pub(crate) daemon: DaemonOptions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum SiteList {
    /// The open incidents, each with its cause, its effects and the next step
    Incidents,
    /// The state, the space and the load of each MDT and OST
    Targets,
    /// The state and the targets of each server
    Servers,
}

/// Options of `ctool support-bundle`.
#[cfg(feature = "ha")]
#[derive(Debug, Args)]
pub struct SupportBundleOptions {
    /// File to create [default: ctool-support-HOST-TIME.tar.gz]
    pub(crate) file: Option<PathBuf>,
    /// Collect the logs of this period, such as 2h or 3d
    #[arg(long, value_name = "TIME", value_parser = coordinatool_cli_common::text::duration)]
    #[arg(default_value = "1d")]
    pub(crate) since: std::time::Duration,
}

/// The verbs of `ctool psk`.
#[derive(Debug, Subcommand)]
pub enum PskCommand {
    /// Write a new key to a file that only its owner can read
    New {
        /// File to create; an existing file is never overwritten
        file: PathBuf,
    },
    /// Check a key file and print the key's id, which is the same for every copy of the key
    Show {
        /// Key file to check
        file: PathBuf,
    },
}

/// Options of `ctool completion`.
#[derive(Debug, Args)]
pub struct CompletionOptions {
    /// Shell to print the script for
    pub shell: Shell,
    /// Program to complete [default: this one]
    #[arg(long, value_name = "NAME", value_parser = ["ctool", "coordinatool-client", "halo"])]
    pub program: Option<String>,
}

/// Returns the clap definition of the tree, named after `program`.
pub fn command(program: Program) -> clap::Command {
    let mut root = Root::command().name(program.name()).bin_name(program.name());
    super::examples::add_to(&mut root);
    let help = help::overview(&root);
    root.override_help(help)
}

/// Returns the help of `coordinatool-client`: the C-compatible options, followed by the commands.
pub fn client_help() -> String {
    help::of_client(&command(Program::Client))
}

/// A parsed command line: the command, and the options that are not specific to that command.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub command: Command,
    /// Whether `--yes` waives the prompt of a destructive command.
    pub is_confirmed: bool,
}

/// Parses `args`, which exclude the program name.
pub(crate) fn parse(program: Program, args: &[OsString]) -> Result<Parsed, clap::Error> {
    let matches = command(program).no_binary_name(true).try_get_matches_from(args)?;
    Ok(Parsed { command: Root::from_arg_matches(&matches)?.command, is_confirmed: has_yes_option(&matches) })
}
