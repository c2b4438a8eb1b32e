//! The command line of `ctool cert`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};

/// The default directory of the certificate authority.
pub(crate) const AUTHORITY_DIRECTORY: &str = "/etc/coordinatool/ca";

/// The subcommands of `ctool cert`.
#[derive(Debug, Subcommand)]
pub enum CertCommand {
    /// Create a certificate authority (CA) for the cluster
    Init {
        /// Directory for the CA. Its key, ca.key, can sign any certificate; keep it off the servers
        #[arg(long, value_name = "DIR", default_value = AUTHORITY_DIRECTORY)]
        dir: PathBuf,
        /// Name of the cluster
        #[arg(long, value_name = "CLUSTER")]
        name: String,
    },
    /// Issue certificates, as NAME.crt and NAME.key in the CA's directory
    ///
    /// An agent's certificate is named after its host, and a mover's after its id.
    Issue(Issue),
    /// List the certificates in a directory with their roles and expiry dates
    Show {
        /// Directory to list
        #[arg(long, value_name = "DIR", default_value = AUTHORITY_DIRECTORY)]
        dir: PathBuf,
        /// Print JSON: a list of objects with name, role, until (nanoseconds since the epoch), also and notes
        #[arg(long)]
        json: bool,
    },
}

/// Options of `ctool cert issue`.
#[derive(Debug, Args)]
pub struct Issue {
    /// Names to issue certificates for, such as oss1 or `oss[1-4]`
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
    /// Directory of the CA
    #[arg(long, value_name = "DIR", default_value = AUTHORITY_DIRECTORY)]
    pub dir: PathBuf,
    /// Role that the certificate grants
    #[arg(long, value_enum, default_value = "agent")]
    pub role: RoleName,
    /// Additional DNS name or IP address, for a single host (repeatable)
    #[arg(long = "also", value_name = "NAME")]
    pub also: Vec<String>,
    /// Validity in days
    #[arg(
        long,
        value_name = "DAYS",
        default_value = "730",
        value_parser = clap::value_parser!(u64).range(1..=36_500)
    )]
    pub days: u64,
    /// Replace an existing certificate
    #[arg(long)]
    pub renew: bool,
}

/// The values of `--role`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum RoleName {
    /// HA agent
    Agent,
    /// HA manager
    Manager,
    /// HSM daemon, or the TLS API of a daemon or manager
    Server,
    /// Administrator, with full access
    Admin,
    /// Mover with this id
    Mover,
    /// Viewer, with read-only access
    #[value(name = "viewer", aliases = ["read_only", "read-only"])]
    ReadOnly,
    /// Web UI, which calls the APIs on behalf of its users
    Web,
}
