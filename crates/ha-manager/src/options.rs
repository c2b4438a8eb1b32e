//! The command line of the HA manager. Options and environment variables that HALO also has use HALO's names.

use std::path::{Path, PathBuf};

use clap::{ArgAction, Args, Parser};
use coordinatool_base::config::address::parse_listen_address;
use coordinatool_base::error;
use coordinatool_base::sockets::HA_SOCKET;

/// The default configuration file.
pub const CONFIG: &str = "/etc/coordinatool/ha.yaml";
/// HALO's configuration file, which is used if [`CONFIG`] does not exist.
pub const HALO_CONFIG: &str = "/etc/halo/halo.conf";

/// The default state directory.
pub const STATE_DIR: &str = "/var/lib/coordinatool/ha";
/// HALO's state file, imported once.
pub const HALO_STATE: &str = "/etc/halo/halo.state";

/// `coordinatool ha-manager`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "coordinatool ha-manager",
    args_override_self = true,
    about = "Run the HA manager, which keeps each resource running on exactly one server, using the agents \
         on the servers",
    version = coordinatool_base::VERSION
)]
pub struct Options {
    /// The options that also apply when the manager is started together with the HSM daemon.
    #[command(flatten)]
    pub ha: HaOptions,
    /// Log more (repeatable)
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,
}

/// Options of the HA manager.
#[derive(Debug, Clone, Default, Args)]
pub struct HaOptions {
    /// Configuration file (default: /etc/coordinatool/ha.yaml if it exists, otherwise HALO's
    /// /etc/halo/halo.conf)
    #[arg(long, visible_alias = "ha-config", value_name = "FILE", env = "HALO_CONFIG")]
    pub config: Option<PathBuf>,
    /// Unix socket on which the manager serves its API
    #[arg(
        long,
        visible_alias = "ha-socket",
        value_name = "PATH",
        env = "HALO_SOCKET",
        default_value = HA_SOCKET
    )]
    pub socket: PathBuf,
    /// Directory for the manager's persistent state
    #[arg(long, visible_alias = "ha-state-dir", value_name = "DIR", default_value = STATE_DIR)]
    pub state_dir: PathBuf,
    /// HALO state file to import on the first start, when the manager has no state of its own
    #[arg(long, value_name = "FILE", env = "HALO_STATEFILE", default_value = HALO_STATE)]
    pub statefile: PathBuf,
    /// Start, stop and move resources, and fence hosts (default: only monitor them)
    #[arg(long)]
    pub manage_resources: bool,
    /// Directory that contains the TLS files ca.crt, NAME.crt and NAME.key (see --tls-name)
    #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/tls")]
    pub tls_dir: PathBuf,
    /// Name of the manager's certificate and key files in --tls-dir, without the extension
    #[arg(long, value_name = "NAME", default_value = "manager")]
    pub tls_name: String,
    /// Name to accept in every agent's certificate, for sites whose agents share one certificate (as with
    /// HALO)
    #[arg(long, value_name = "NAME", env = "HALO_SERVER_DOMAIN_NAME")]
    pub server_name: Option<String>,
    /// Also serve Prometheus metrics over TCP, on PORT of the loopback address or on ADDRESS:PORT
    #[arg(long, value_name = "PORT", value_parser = listen_address)]
    pub metrics_listen: Option<String>,
    /// Also serve the API over TLS, using api.crt and api.key in --tls-dir (clients use port 5126 by default)
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = listen_address)]
    pub api_listen: Option<String>,
    /// With etcd: host name at which other managers and clients reach --api-listen (default: the output of
    /// `hostname`)
    #[arg(long, value_name = "HOST")]
    pub advertise: Option<String>,
    /// For tests only: use no certificates, and connect only to agents on loopback addresses
    #[arg(long)]
    pub insecure_loopback: bool,
    /// Ignored; accepted for compatibility with HALO (certificates are always required)
    #[arg(long, hide = true)]
    pub mtls: bool,
}

fn listen_address(value: &str) -> error::Result<String> {
    parse_listen_address(value)?
        .ok_or_else(|| "`none` is not accepted here; omit the option to disable this port".into())
}

impl HaOptions {
    /// Returns the path of the configuration file: the value of `--config`, or else the first of [`CONFIG`]
    /// and [`HALO_CONFIG`] that exists.
    ///
    /// # Errors
    /// Fails if `--config` is not given and neither file exists.
    pub fn config_file(&self) -> Result<PathBuf, String> {
        if let Some(explicit) = &self.config {
            return Ok(explicit.clone());
        }
        let found = [CONFIG, HALO_CONFIG].into_iter().find(|path| Path::new(path).exists());
        found.map(PathBuf::from).ok_or_else(|| {
            format!(
                "cannot find the configuration: neither {CONFIG} nor {HALO_CONFIG} exists; create one \
                 or use --config FILE"
            )
        })
    }
}
