//! The command line of `ctool setup`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

const DEFAULT_SSH_COMMAND: &str = "ssh";

/// The subcommands of `ctool setup`.
#[derive(Debug, Subcommand)]
pub enum SetupCommand {
    /// Write a commented first version of the site file
    Init(SiteFile),

    /// Configure and start all hosts as the site file describes, over ssh
    ///
    /// The command shows the changes and prompts. It then installs the files on all hosts, and starts,
    /// reloads or restarts the services in a safe order. It also renews certificates that expire within 90
    /// days. You can repeat it at any time, also after it was interrupted. The exit code is 1 if a host
    /// could not be configured, or a service is not running.
    Apply(ApplyOptions),

    /// Show whether each host matches the site file, and when its certificates expire
    ///
    /// It also tests the services, and compares the hosts' clocks, archives and connections. The exit code is 1
    /// if a host is unreachable, needs a change or fails a test, or if a certificate expires within 30 days.
    Status(SiteAccess),

    /// Replace all certificates and their keys, and apply the site file
    Renew(ApplyOptions),

    /// Replace the certificate authority and all certificates, while the site keeps running
    ///
    /// The command applies the site file three times. First all hosts trust both authorities, then they get
    /// certificates from the new one, and finally they drop the old one. If it was interrupted, run it again.
    ReplaceAuthority(ApplyOptions),

    /// Write one bundle for each host, to install it with ClusterShell or Ansible
    ///
    /// A bundle is the file HOST.bundle, with the host's configuration and private keys. The file named order
    /// lists the hosts in the order in which to install their bundles, one host at a time.
    Bundle(BundleOptions),

    /// Install a bundle on this host
    Install(InstallOptions),

    /// Run one step of `ctool setup apply` on this host, with JSON on standard input and output
    #[command(hide = true)]
    Step,
}

/// The location of the site file.
#[derive(Debug, Args)]
pub struct SiteFile {
    /// Site file. The directories ca and site-secrets are next to it
    #[arg(long, value_name = "FILE", default_value = "/etc/coordinatool/site.yaml")]
    pub(crate) file: PathBuf,
}

/// The site file, and the way to its hosts.
#[derive(Debug, Args)]
pub struct SiteAccess {
    #[command(flatten)]
    pub(crate) site: SiteFile,
    /// Do not contact these hosts, such as `oss[3-4]`, for example because they are off (repeatable)
    #[arg(long, value_name = "HOSTS")]
    pub(crate) skip: Vec<String>,
    /// Command that logs in to a host as root, or as a user with sudo; options, the host and a command are appended
    #[arg(long, value_name = "COMMAND", default_value = DEFAULT_SSH_COMMAND)]
    pub(crate) ssh_command: String,
}

/// The options of every command that changes a host.
#[derive(Debug, Args)]
pub(crate) struct ChangeOptions {
    /// Show the changes without making them
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not prompt for confirmation
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Replace files whose manual edits conflict with the changes, and keep each as FILE.saved.
    /// Also replace the keys of another site or of a later time, and ignore each error that names this option
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Also show the content of new configuration files
    #[arg(short, long)]
    pub(crate) verbose: bool,
}

/// Options of `ctool setup apply`, `renew` and `replace-authority`.
#[derive(Debug, Args)]
pub struct ApplyOptions {
    #[command(flatten)]
    pub(crate) change: ChangeOptions,
    #[command(flatten)]
    pub(crate) access: SiteAccess,
}

/// Options of `ctool setup bundle`.
#[derive(Debug, Args)]
pub struct BundleOptions {
    /// Directory for the bundles
    #[arg(value_name = "DIR")]
    pub(crate) directory: PathBuf,
    /// First replace all certificates and their keys
    #[arg(long)]
    pub(crate) renew: bool,
    /// First take the next of the three steps that replace the authority. Install all bundles before you
    /// take another step
    #[arg(long, conflicts_with = "renew")]
    pub(crate) replace_authority: bool,
    #[command(flatten)]
    pub(crate) site: SiteFile,
}

/// Options of `ctool setup install`.
#[derive(Debug, Args)]
pub struct InstallOptions {
    /// This host's bundle, or - for standard input
    #[arg(value_name = "FILE")]
    pub(crate) bundle: PathBuf,
    #[command(flatten)]
    pub(crate) change: ChangeOptions,
}
