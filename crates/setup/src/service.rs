//! The services that setup runs, with their units, packages and ports on each distribution.

use std::fmt::Write as _;

use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use serde::{Deserialize, Serialize};

pub(crate) const REDIS_PORT: u16 = 6379;
pub(crate) const SENTINEL_PORT: u16 = 26379;
pub(crate) const ETCD_CLIENT_PORT: u16 = 2379;
pub(crate) const ETCD_PEER_PORT: u16 = 2380;
pub(crate) const POLICY_PORT: u16 = 5128;
pub(crate) const AGENT_PORT: u16 = 8000;
pub(crate) const OBSERVER_PORT: u16 = 32221;
/// The port of the HSM daemon for movers with TLS.
pub(crate) const MOVER_PORT: u16 = 5124;

/// The services, each after those that it depends on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Service {
    Redis,
    Sentinel,
    Etcd,
    Agent,
    Observer,
    Manager,
    /// The HSM daemon.
    Daemon,
    Mover,
    Policy,
    Web,
}

/// The distributions, which name the units and files of redis and etcd differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Platform {
    Debian,
    Rhel8,
    Rhel9,
    /// Debian with Valkey in place of redis.
    DebianValkey,
    /// RHEL with Valkey in place of redis. RHEL 10 has only Valkey.
    RhelValkey,
    /// Any other distribution. Setup can run every service there except redis, Sentinel and etcd.
    Other,
}

impl Platform {
    /// Recognizes a distribution or one of its derivatives from the text of os-release(5).
    pub(crate) fn of(os_release: &str) -> Self {
        let value = |name: &str| {
            let value = os_release.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
            value.unwrap_or_default().trim_matches(['"', '\''])
        };
        let is_like = |id: &str| value("ID") == id || value("ID_LIKE").split(' ').any(|other| other == id);

        match value("VERSION_ID").split('.').next() {
            _ if is_like("debian") => Self::Debian,
            Some("8") if is_like("rhel") => Self::Rhel8,
            Some("9") if is_like("rhel") => Self::Rhel9,
            Some("10") if is_like("rhel") => Self::RhelValkey,
            _ => Self::Other,
        }
    }

    pub(crate) fn with_valkey(self) -> Self {
        match self {
            Self::Debian | Self::DebianValkey => Self::DebianValkey,
            Self::Rhel8 | Self::Rhel9 | Self::RhelValkey => Self::RhelValkey,
            Self::Other => Self::Other,
        }
    }

    pub(crate) fn is_debian(self) -> bool {
        matches!(self, Self::Debian | Self::DebianValkey)
    }

    pub(crate) fn has_valkey(self) -> bool {
        matches!(self, Self::DebianValkey | Self::RhelValkey)
    }

    /// Returns the name of the user that runs redis or Valkey. Its packages and units begin with that name too.
    pub(crate) fn redis_name(self) -> &'static str {
        if self.has_valkey() { "valkey" } else { "redis" }
    }
}

impl Service {
    /// Returns the name of the systemd unit. The HSM daemon and the mover have one for each mount point.
    pub(crate) fn unit(self, platform: Platform, mount: Option<&str>) -> String {
        let instance = escape_path(mount.unwrap_or_default());
        let redis = platform.redis_name();
        let name = match self {
            Self::Redis if platform.is_debian() => &format!("{redis}-server"),
            Self::Redis => redis,
            Self::Sentinel => &format!("{redis}-sentinel"),
            Self::Etcd => "etcd",
            Self::Agent => "coordinatool-agent",
            Self::Observer => "coordinatool-observer",
            Self::Manager => "coordinatool-ha",
            Self::Daemon => &format!("coordinatool@{instance}"),
            Self::Mover => &format!("coordinatool-native-mover@{instance}"),
            Self::Policy => "coordinatool-policy",
            Self::Web => "coordinatool-web",
        };
        format!("{name}.service")
    }

    pub(crate) fn package(self, platform: Platform) -> &'static str {
        match (self, platform) {
            (Self::Redis, Platform::Debian) => "redis-server",
            (Self::Sentinel, Platform::Debian) => "redis-sentinel",
            (Self::Redis, Platform::DebianValkey) => "valkey-server",
            (Self::Sentinel, Platform::DebianValkey) => "valkey-sentinel",
            (Self::Redis | Self::Sentinel, _) => platform.redis_name(),
            (Self::Etcd, _) if platform.is_debian() => "etcd-server",
            (Self::Etcd, _) => "etcd",
            (Self::Agent | Self::Observer, _) => "coordinatool-agent",
            (Self::Manager | Self::Daemon, _) => "coordinatool",
            (Self::Mover, _) => "coordinatool-mover",
            (Self::Policy, _) => "coordinatool-policy",
            (Self::Web, _) => "coordinatool-web",
        }
    }

    /// Returns the configuration file of redis, Sentinel or etcd. See [`crate::bundle::Unit::seed`].
    pub(crate) fn seed_path(self, platform: Platform) -> Option<&'static str> {
        Some(match (self, platform) {
            (_, Platform::Other) => return None,
            (Self::Redis, _) if platform.has_valkey() => "/etc/valkey/valkey.conf",
            (Self::Sentinel, _) if platform.has_valkey() => "/etc/valkey/sentinel.conf",
            (Self::Redis, Platform::Rhel8) => "/etc/redis.conf",
            (Self::Redis, _) => "/etc/redis/redis.conf",
            (Self::Sentinel, Platform::Rhel8) => "/etc/redis-sentinel.conf",
            (Self::Sentinel, _) => "/etc/redis/sentinel.conf",
            (Self::Etcd, _) if platform.is_debian() => "/etc/default/etcd",
            (Self::Etcd, _) => "/etc/etcd/etcd.conf",
            _ => return None,
        })
    }

    /// Returns the firewalld services that the service needs, each with its TCP ports.
    pub(crate) fn firewall_services(self) -> &'static [(&'static str, &'static [u16])] {
        match self {
            Self::Redis => &[("redis", &[REDIS_PORT])],
            Self::Sentinel => &[("redis-sentinel", &[SENTINEL_PORT])],
            Self::Etcd => &[("etcd-client", &[ETCD_CLIENT_PORT]), ("etcd-server", &[ETCD_PEER_PORT])],
            Self::Agent => &[("coordinatool-agent", &[AGENT_PORT])],
            Self::Observer => &[("coordinatool-observer", &[OBSERVER_PORT])],
            Self::Manager => &[("coordinatool-ha", &[HA_PORT])],
            Self::Daemon => &[("coordinatool-hsm", &[MOVER_PORT, HSM_PORT])],
            Self::Mover => &[],
            Self::Policy => &[("coordinatool-policy", &[POLICY_PORT])],
            Self::Web => &[("coordinatool-web", &[8043])],
        }
    }

    pub(crate) fn ports(self) -> impl Iterator<Item = u16> {
        self.firewall_services().iter().flat_map(|(_, ports)| ports.iter().copied())
    }

    /// Returns whether a restart also does the work of a reload. A manager starts with the configuration in
    /// etcd and not with its file. For Sentinel and etcd, a reload forgets the members that have left.
    pub(crate) fn restart_includes_reload(self) -> bool {
        !matches!(self, Self::Manager | Self::Sentinel | Self::Etcd)
    }

    /// Returns whether the instances form a group, which they must join one after another.
    pub(crate) fn is_replicated(self) -> bool {
        matches!(self, Self::Redis | Self::Sentinel | Self::Etcd | Self::Manager | Self::Daemon)
    }
}

/// Returns the name of the unit that mounts a file system on `point`.
pub(crate) fn mount_unit(point: &str) -> String {
    format!("{}.mount", escape_path(point))
}

/// Returns the name of the unit that repeats the mount on `point` until it succeeds.
pub(crate) fn mount_retry_unit(point: &str) -> String {
    format!("coordinatool-mount@{}.service", escape_path(point))
}

/// Escapes a normalized path like `systemd-escape --path`; see systemd.unit(5).
fn escape_path(path: &str) -> String {
    let mut escaped = String::new();
    for (index, byte) in path.trim_matches('/').bytes().enumerate() {
        match byte {
            b'/' => escaped.push('-'),
            b'.' if index > 0 => escaped.push('.'),
            b'_' | b':' | b'0'..=b'9' | b'a'..=b'z' | b'A'..=b'Z' => escaped.push(byte.into()),
            _ => drop(write!(escaped, "\\x{byte:02x}")),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_distribution_has_its_own_names_for_redis_and_etcd() {
        for (os_release, redis, sentinel, etcd) in [
            (
                "ID=debian\nVERSION_ID=\"12\"",
                "redis-server.service",
                Some("/etc/redis/sentinel.conf"),
                Some("/etc/default/etcd"),
            ),
            (
                "ID=\"rocky\"\nID_LIKE=\"rhel centos fedora\"\nVERSION_ID=\"8.10\"",
                "redis.service",
                Some("/etc/redis-sentinel.conf"),
                Some("/etc/etcd/etcd.conf"),
            ),
            (
                "ID=\"rhel\"\nID_LIKE=\"fedora\"\nVERSION_ID=\"9.4\"",
                "redis.service",
                Some("/etc/redis/sentinel.conf"),
                Some("/etc/etcd/etcd.conf"),
            ),
            (
                "ID=\"rhel\"\nID_LIKE=\"centos fedora\"\nVERSION_ID=\"10.0\"",
                "valkey.service",
                Some("/etc/valkey/sentinel.conf"),
                Some("/etc/etcd/etcd.conf"),
            ),
            ("ID=\"sles\"\nVERSION_ID=\"15.6\"", "redis.service", None, None),
        ] {
            let platform = Platform::of(os_release);
            assert_eq!(Service::Redis.unit(platform, None), redis);
            assert_eq!(Service::Sentinel.seed_path(platform), sentinel);
            assert_eq!(Service::Etcd.seed_path(platform), etcd);
        }
    }

    #[test]
    fn a_mount_point_is_escaped_like_systemd_does() {
        let unit = Service::Daemon.unit(Platform::Other, Some("/.mnt/my-lustre.2"));
        assert_eq!(unit, "coordinatool@\\x2emnt-my\\x2dlustre.2.service");
    }
}
