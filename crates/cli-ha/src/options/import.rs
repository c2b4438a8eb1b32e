//! The command line of `ctool ha import`.

use std::path::PathBuf;

use clap::Args;

/// Options of `ctool ha import`.
#[derive(Debug, Args)]
pub struct ImportOptions {
    /// ldev.conf, HALO's configuration of any age, `cibadmin -Q`, `pcs config`, `crm configure show`, cltab
    /// with hactl; - reads standard input
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Write the passwords of fence devices into files of this directory
    #[arg(long, value_name = "DIR")]
    pub secrets: Option<PathBuf>,
    /// Where targets are mounted whose mount point no file tells
    #[arg(long, value_name = "DIR", default_value = "/mnt/lustre/local")]
    pub mountpoints: String,
    /// Hosts that no file names, as those of a cltab: n[1-16]
    #[arg(long, value_name = "HOST")]
    pub hosts: Vec<String>,
}
