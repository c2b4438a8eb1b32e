//! Parses `web.conf`, which has `key: value` lines with the same syntax as `coordinatool.conf`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::{fs, io};

use coordinatool_base::config::{LineKind, decode, lines, parse_switch};
use coordinatool_base::sockets::POLICY_PORT;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
pub(crate) use coordinatool_http_client::service_list::{HostPort, OBSERVER_PORT};
use coordinatool_http_client::service_list::{ListError, add_observers, parse_groups};

use crate::auth::{Role, UnknownRole};
use crate::files::at;

pub(crate) const KEYS: &str = "observe, observe_tls, reverse_dns, storm_rate, ha, hsm, policy, certificate, \
     notify, public_url, listen, https_certificate, https_key, proxy_socket, proxy_role";

/// The reason why `web.conf` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// Each problem has its line number.
    #[error("{}", describe_lines(.path, .problems))]
    InvalidLines { path: PathBuf, problems: Vec<(usize, LineError)> },
    #[error("{}: https_key is set without https_certificate; set both", .0.display())]
    KeyWithoutCertificate(PathBuf),
    #[error("{}: no servers are configured; add a line such as `observe: oss[1-40],mds[1-2]`", .0.display())]
    NoServers(PathBuf),
}

fn describe_lines(path: &Path, problems: &[(usize, LineError)]) -> String {
    let lines = problems.iter().map(|(number, error)| format!("{}:{number}: {error}", path.display()));
    lines.collect::<Vec<_>>().join("\n")
}

/// The reason why one line of `web.conf` is invalid.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    #[error("the line is not valid UTF-8")]
    NotText,
    #[error("{key:?} has no value; write `key: value` on one line")]
    NoValue { key: String },
    #[error("unknown key {0:?}; the valid keys are {KEYS}")]
    UnknownKey(String),
    #[error(transparent)]
    InvalidList(#[from] ListError),
    #[error("{0:?} is not ADDRESS:PORT")]
    InvalidListenAddress(String),
    #[error("{0:?} is not a positive number of operations per second")]
    InvalidRate(String),
    #[error("{0:?} does not begin with https://")]
    NotHttps(String),
    #[error(transparent)]
    InvalidSwitch(coordinatool_base::error::Error),
    #[error(transparent)]
    InvalidRole(#[from] UnknownRole),
}

fn switch(value: &str) -> Result<bool, LineError> {
    parse_switch(value).map_err(|error| LineError::InvalidSwitch(error.into()))
}

/// The contents of `web.conf`. coordinatool-web(8) describes each key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// Observer addresses by server name.
    pub(crate) observe: BTreeMap<String, HostPort>,
    pub(crate) observe_tls: bool,
    pub(crate) reverse_dns: bool,
    pub(crate) storm_rate: Option<NonZeroU32>,
    /// One entry per cluster, with the addresses of all its managers.
    pub(crate) ha: BTreeSet<Vec<HostPort>>,
    /// One entry per file system, with the addresses of all its daemons.
    pub(crate) hsm: BTreeSet<Vec<HostPort>>,
    /// One entry per file system, with the addresses of all its policy engines.
    pub(crate) policy: BTreeSet<Vec<HostPort>>,
    /// The client certificate with which the web UI identifies itself to the services that it polls.
    pub(crate) certificate: PathBuf,
    /// The file that lists the receivers of notifications.
    pub(crate) notify: Option<PathBuf>,
    pub(crate) public_url: Option<String>,
    pub(crate) listen: Option<SocketAddr>,
    /// The server certificate that browsers see.
    pub(crate) https_certificate: Option<PathBuf>,
    pub(crate) https_key: Option<PathBuf>,
    pub(crate) proxy_socket: Option<PathBuf>,
    pub(crate) proxy_role: Option<Role>,
}

impl Config {
    pub(crate) fn load(path: &Path) -> io::Result<Self> {
        Self::parse(path, &fs::read(path).map_err(at(path))?).map_err(io::Error::other)
    }

    /// Parses `content`, which was read from `path`. Relative file names are resolved against the directory
    /// of `path`.
    ///
    /// # Errors
    /// Returns all invalid lines, each with its number. If there are none, fails if `https_key` is set
    /// without `https_certificate`, or if there is nothing to monitor.
    pub fn parse(path: &Path, content: &[u8]) -> Result<Self, ConfigError> {
        // `certificate` identifies the web UI to the services that it polls. That certificate is unrelated to
        // `https_certificate` and `https_key`, which are for browsers.
        let mut config = Self { certificate: path.with_file_name("web.crt"), ..Self::default() };

        let mut problems = Vec::new();
        for line in lines(&decode(content)) {
            let result = match line.kind {
                LineKind::Pair { key, value } => {
                    config.set(&key.to_ascii_lowercase(), value.trim_matches(['"', '\'']), path)
                }
                LineKind::Bare { key } => Err(LineError::NoValue { key: key.to_owned() }),
                LineKind::NotText => Err(LineError::NotText),
            };
            if let Err(error) = result {
                problems.push((line.number, error));
            }
        }
        if !problems.is_empty() {
            return Err(ConfigError::InvalidLines { path: path.to_owned(), problems });
        }

        if config.https_key.is_some() && config.https_certificate.is_none() {
            return Err(ConfigError::KeyWithoutCertificate(path.to_owned()));
        }
        // A site can do without observers if it has a manager, a daemon or a policy engine.
        if config.observe.is_empty() && !config.has_apis() {
            return Err(ConfigError::NoServers(path.to_owned()));
        }
        Ok(config)
    }

    /// Returns whether an HA manager, an HSM daemon or a policy engine is configured.
    pub(crate) fn has_apis(&self) -> bool {
        !(self.ha.is_empty() && self.hsm.is_empty() && self.policy.is_empty())
    }

    /// Applies one line of the file at `path`. A key that takes a list can be repeated. Relative file names
    /// are resolved against the directory of `path`.
    fn set(&mut self, key: &str, value: &str, path: &Path) -> Result<(), LineError> {
        match key {
            // What to monitor, and the client certificate for those connections.
            "observe" => add_observers(value, &mut self.observe)?,
            "observe_tls" => self.observe_tls = switch(value)?,
            "ha" => self.ha.extend(parse_groups(value, HA_PORT)?),
            "hsm" => self.hsm.extend(parse_groups(value, HSM_PORT)?),
            "policy" => self.policy.extend(parse_groups(value, POLICY_PORT)?),
            "certificate" => self.certificate = path.with_file_name(value),

            // Names, alerts and notifications.
            "reverse_dns" => self.reverse_dns = switch(value)?,
            "storm_rate" => {
                self.storm_rate = Some(value.parse().map_err(|_| LineError::InvalidRate(value.to_owned()))?);
            }
            "notify" => self.notify = Some(path.with_file_name(value)),
            "public_url" if value.starts_with("https://") => self.public_url = Some(value.to_owned()),
            "public_url" => return Err(LineError::NotHttps(value.to_owned())),

            // How browsers connect.
            "listen" => {
                self.listen =
                    Some(value.parse().map_err(|_| LineError::InvalidListenAddress(value.to_owned()))?);
            }
            "https_certificate" => self.https_certificate = Some(path.with_file_name(value)),
            "https_key" => self.https_key = Some(path.with_file_name(value)),
            "proxy_socket" => self.proxy_socket = Some(path.with_file_name(value)),
            "proxy_role" => self.proxy_role = Some(value.parse()?),

            _ => return Err(LineError::UnknownKey(key.to_owned())),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Config, ConfigError> {
        Config::parse(Path::new("/etc/web.conf"), text.as_bytes())
    }

    #[test]
    fn parses_common_forms_of_server_lists() {
        for (text, wanted) in [
            ("observe: oss[1-2],mds1", "mds1:32221 oss1:32221 oss2:32221"),
            ("\u{feff}Observe = \"a, b:9\" # both\r\n", "a:32221 b:9"),
            ("observe a\nobserve: b=[::1]:9", "a:32221 [::1]:9"),
        ] {
            let found: Vec<_> = parse(text).unwrap().observe.values().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), wanted);
        }
    }

    #[test]
    fn every_error_is_reported_with_its_line_number() {
        let message = parse("observe: a:b\n\nobserver: a\nha:\n").unwrap_err().to_string();
        for part in
            ["web.conf:1: \"a:b\" is not HOST", "web.conf:3: unknown key", "web.conf:4: \"ha\" has no value"]
        {
            assert!(message.contains(part), "{message}");
        }
        assert!(parse("# nothing").unwrap_err().to_string().contains("observe:"));
    }
}
