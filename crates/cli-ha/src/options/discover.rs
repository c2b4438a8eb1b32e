//! The command line of `ctool fs discover` and `halo discover`.

use std::path::PathBuf;

use clap::Args;
use coordinatool_base::error::Result;
use coordinatool_ha_model::file_system::draft::PoolLayout;
use coordinatool_ha_model::file_system::names::check_fsname;

/// Options of `halo discover`, which `ctool fs discover` has too.
#[derive(Debug, Args)]
pub struct DiscoverOptions {
    /// Hosts to inspect, such as oss1 or oss[1-4]
    #[arg(value_name = "HOST", required_unless_present = "ldev")]
    pub hosts: Vec<String>,
    /// Also read targets and their home and failover hosts from this ldev.conf
    #[arg(long, value_name = "FILE")]
    pub ldev: Option<PathBuf>,
    /// Parent directory for the targets whose mount point cannot be detected
    #[arg(long, value_name = "DIR", default_value = "/mnt/lustre/local")]
    pub mountpoints: String,
    /// Command that logs in to a host; ssh options, the host name and `sh -s` are appended to it
    #[arg(long, value_name = "COMMAND", default_value = "ssh")]
    pub ssh_command: String,
    /// Timeout for inspecting one host, in seconds
    #[arg(
        long,
        value_name = "SECONDS",
        default_value = "60",
        value_parser = clap::value_parser!(u64).range(1..=3600)
    )]
    pub timeout: u64,
}

/// Options of `ctool fs discover`: those of `halo discover`, plus `--devices` and its options.
#[derive(Debug, Args)]
#[command(mut_arg("hosts", |hosts| hosts.required_unless_present("devices")))]
pub struct FsDiscoverOptions {
    #[command(flatten)]
    pub over_ssh: DiscoverOptions,
    /// Instead of using ssh, draft the file system NAME (or more OSTs for it) on the free devices that the
    /// manager finds
    #[arg(
        long,
        value_name = "NAME",
        value_parser = parse_fsname,
        conflicts_with_all = ["ldev", "mountpoints", "ssh_command", "timeout"]
    )]
    pub devices: Option<String>,
    /// Main configuration file, next to which ha.d is located [default: as for `ctool ha validate`]
    #[arg(long, value_name = "FILE", requires = "devices")]
    pub config: Option<PathBuf>,
    /// Print the draft without writing it
    #[arg(long, requires = "devices")]
    pub print: bool,
    /// Add the new OSTs to the file of an existing file system
    #[arg(long, requires = "devices", conflicts_with = "print")]
    pub append: bool,
}

/// Options of `ctool fs discover` that its older form `ha discover` lacks.
#[derive(Debug, Args)]
pub struct BackendOptions {
    /// Put each target into a new ZFS pool. LAYOUT is the vdev of each OST and its number of disks, such as
    /// raidz2:10, mirror:2 or stripe:1
    #[arg(long, value_name = "LAYOUT", requires = "devices")]
    pub zfs: Option<PoolLayout>,
}

pub(super) fn parse_fsname(text: &str) -> Result<String> {
    check_fsname(text)?;
    Ok(text.to_owned())
}
