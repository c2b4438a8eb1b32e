//! The agent's command line. Options that HALO also has keep HALO's names.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use clap::{ArgAction, Parser};
use coordinatool_base::error::{Context, Result};

/// Options of `coordinatool-agent`.
#[derive(Debug, Clone, Parser)]
#[command(
    name = "coordinatool-agent",
    args_override_self = true,
    about = "Starts, stops and monitors resources on this server for the coordinatool HA manager",
    version = coordinatool_base::VERSION
)]
pub struct Options {
    /// Listen on this machine's first address in this network, for example 192.168.1.0/24
    #[arg(long, value_name = "CIDR", env = "HALO_NET")]
    pub network: Option<String>,
    /// Listen on this address (repeatable; overrides --network; default: all addresses)
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Vec<IpAddr>,
    /// Listen on this port; 0 selects a free port
    #[arg(long, value_name = "PORT", env = "HALO_PORT", default_value_t = 8000)]
    pub port: u16,
    /// Name of this host in the manager's configuration (default: the output of `hostname`)
    #[arg(long, value_name = "NAME")]
    pub host: Option<String>,
    /// OCF root directory, which contains the resource agents in resource.d
    #[arg(long, value_name = "DIR", env = "OCF_ROOT", default_value = "/usr/lib/ocf")]
    pub ocf_root: PathBuf,
    /// Directory for state that must survive a restart
    #[arg(long, value_name = "DIR", default_value = "/var/lib/coordinatool/agent")]
    pub state_dir: PathBuf,
    /// Directory that contains the storage plugins
    #[arg(long, value_name = "DIR", default_value = coordinatool_system::plugin::FOLDER)]
    pub plugins: PathBuf,
    /// Directory that contains ca.crt, NAME.crt and NAME.key, where NAME is the host name
    #[arg(long, value_name = "DIR", default_value = "/etc/coordinatool/tls")]
    pub tls_dir: PathBuf,
    /// CA certificate (default: ca.crt in --tls-dir)
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Certificate of this host (default: NAME.crt in --tls-dir)
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// Private key of this host, readable only by root (default: NAME.key in --tls-dir)
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Accept a manager certificate with this subject name; for certificates from the site's own CA
    /// (repeatable)
    #[arg(long, value_name = "NAME")]
    pub trust_manager: Vec<String>,
    /// Disable TLS and authentication, for tests only. All listen addresses must be loopback addresses
    #[arg(long)]
    pub insecure_loopback: bool,
    /// Ignored; accepted for compatibility with HALO. Certificates are always required
    #[arg(long, hide = true)]
    pub mtls: bool,
    /// Hardware watchdog that resets this server when it loses contact with the manager; used only if the
    /// host has `self_protection` in the manager's configuration
    #[arg(long, value_name = "DEVICE")]
    pub watchdog: Option<PathBuf>,
    /// Sysfs directory that describes the watchdog devices
    #[arg(long, value_name = "DIR", default_value = "/sys/class/watchdog", hide = true)]
    pub watchdog_class: PathBuf,
    /// Use this cgroup hierarchy instead of detecting a mounted one
    #[arg(long, value_name = "DIR")]
    pub cgroup_root: Option<PathBuf>,
    /// Do not use cgroups; track an operation's processes by their environment instead
    #[arg(long)]
    pub no_cgroups: bool,
    /// Value of HALO_TEST_ID to pass to resource agents, for tests
    #[arg(long, value_name = "ID", hide = true)]
    pub test_id: Option<String>,
    /// Write the listen addresses to this file once the agent is listening
    #[arg(long, value_name = "FILE", hide = true)]
    pub address_file: Option<PathBuf>,
    /// File that contains the boot id, for tests in which several agents simulate separate machines
    #[arg(long, value_name = "FILE", default_value = "/proc/sys/kernel/random/boot_id", hide = true)]
    pub boot_id: PathBuf,
    /// Directory with the sys, dev, proc, bin and mount points of a simulated machine, for tests
    #[arg(long, value_name = "DIR", default_value = "/", hide = true)]
    pub root: PathBuf,
    /// Increase log verbosity (repeatable)
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,
}

/// Validates the options that clap does not check.
///
/// # Errors
/// Fails if `--network` is not in CIDR notation.
pub(crate) fn check(options: &Options) -> Result {
    if let Some(network) = &options.network {
        Network::parse(network)?;
    }
    Ok(())
}

/// Returns the addresses to listen on. An empty list means all addresses.
///
/// # Errors
/// Fails if this machine has no address in `--network` yet.
pub(crate) fn addresses(options: &Options) -> Result<Vec<SocketAddr>> {
    let addresses = match &options.network {
        Some(network) if options.listen.is_empty() => vec![first_address_in(network)?],
        _ => options.listen.clone(),
    };
    Ok(addresses.into_iter().map(|address| SocketAddr::new(address, options.port)).collect())
}

/// Returns this machine's first address in a network, as HALO does.
fn first_address_in(network: &str) -> Result<IpAddr> {
    let parsed = Network::parse(network)?;
    let interfaces = if_addrs::get_if_addrs().context("cannot list the local network addresses")?;
    let first = interfaces.iter().map(if_addrs::Interface::ip).find(|address| parsed.contains(*address));
    first.ok_or_else(|| format!("this machine has no address in the network {network} (--network)").into())
}

#[derive(Debug, thiserror::Error)]
#[error("invalid network {0:?}: expected CIDR notation, such as 192.168.1.0/24")]
struct InvalidNetwork(String);

/// A network in CIDR notation: an address and a prefix length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Network {
    address: IpAddr,
    bits: u8,
}

impl Network {
    fn parse(text: &str) -> Result<Self, InvalidNetwork> {
        if let Some((address, bits)) = text.split_once('/')
            && let (Ok(address), Ok(bits)) = (address.parse::<IpAddr>(), bits.parse())
            && bits <= if address.is_ipv4() { 32 } else { 128 }
        {
            return Ok(Self { address, bits });
        }
        Err(InvalidNetwork(text.to_owned()))
    }

    fn contains(self, other: IpAddr) -> bool {
        match (self.address, other) {
            (IpAddr::V4(a), IpAddr::V4(b)) => {
                (a.to_bits() ^ b.to_bits()).leading_zeros() >= u32::from(self.bits)
            }
            (IpAddr::V6(a), IpAddr::V6(b)) => {
                (a.to_bits() ^ b.to_bits()).leading_zeros() >= u32::from(self.bits)
            }
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_are_parsed_and_matched() {
        for (network, address, inside) in [
            ("192.168.1.0/24", "192.168.1.77", true),
            ("192.168.1.0/24", "192.168.2.77", false),
            ("10.1.2.3/32", "10.1.2.3", true),
            ("10.1.2.3/32", "10.1.2.2", false),
            ("0.0.0.0/0", "1.2.3.4", true),
            ("0.0.0.0/0", "::1", false),
            ("fd00::/8", "fd12::1", true),
            ("fd00::/8", "fe80::1", false),
        ] {
            let found = Network::parse(network).unwrap().contains(address.parse().unwrap());
            assert_eq!(found, inside, "{address} in {network}");
        }
        for wrong in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0/8", "::/129", "x/8", "10.0.0.0/-1"] {
            assert!(Network::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn first_address_in_the_network_is_used() {
        let options = Options::parse_from(["coordinatool-agent", "--network", "127.0.0.0/8", "--port", "7"]);
        assert_eq!(addresses(&options).unwrap(), ["127.0.0.1:7".parse().unwrap()]);
        let options = Options::parse_from(["coordinatool-agent", "--network", "203.0.113.0/24"]);
        assert!(addresses(&options).unwrap_err().to_string().contains("203.0.113.0/24"));
    }
}
