//! The command line of `ctool ha import`.

use std::path::PathBuf;

use clap::Args;

/// Options of `ctool ha import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// Files to convert: ldev.conf, a configuration of any HALO version, a cltab with its hactl, or the
    /// output of `cibadmin -Q`, `pcs config` or `crm configure show`; - reads standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Write the passwords of fence devices into files of this directory
    #[arg(long, value_name = "DIR")]
    pub secrets: Option<PathBuf>,
    /// Parent directory for the targets whose mount point is not in any input file
    #[arg(long, value_name = "DIR", default_value = "/mnt/lustre/local")]
    pub mountpoints: String,
    /// Additional hosts, such as n[1-16]; use this with a cltab, which lists no hosts
    #[arg(long, value_name = "HOST")]
    pub hosts: Vec<String>,
}
