//! `services.conf`: where the services of a site run. It has the keys and the syntax of `web.conf`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_base::config::suggest::did_you_mean;
use coordinatool_base::config::{LineKind, Problem, decode, lines, parse_switch};
use coordinatool_base::error::Result;
use coordinatool_base::sockets::POLICY_PORT;
use coordinatool_http_client::address::{HA_PORT, HSM_PORT};
use coordinatool_http_client::service_list::{HostPort, add_observers, parse_groups};
use coordinatool_system::files::read_whole;

pub const DEFAULT_PATH: &str = "/etc/coordinatool/services.conf";
/// The environment variable that overrides [`DEFAULT_PATH`].
const PATH_ENV: &str = "COORDINATOOL_SERVICES";
const MAX_FILE_BYTES: u64 = 1 << 20;
/// The default port of the web UI.
pub const WEB_PORT: u16 = 8043;

const KEYS: [&str; 6] = ["hsm", "policy", "ha", "observe", "observe_tls", "web"];
/// The other keys of `web.conf`. They are ignored, so that one file can serve both programs.
pub const WEB_UI_KEYS: [&str; 10] = [
    "reverse_dns",
    "storm_rate",
    "certificate",
    "notify",
    "public_url",
    "listen",
    "https_certificate",
    "https_key",
    "proxy_socket",
    "proxy_role",
];

/// The addresses of a service's active instance and its standbys.
pub type Group = Vec<HostPort>;

/// The contents of `services.conf`.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Services {
    pub path: PathBuf,
    /// One group for each file system.
    pub hsm: Vec<Group>,
    /// One group for each file system.
    pub policy: Vec<Group>,
    /// One group for each cluster.
    pub ha: Vec<Group>,
    /// By server name.
    pub observers: BTreeMap<String, HostPort>,
    pub observe_tls: bool,
    pub web: Vec<HostPort>,
}

/// Returns the path of the file, which need not exist.
pub fn path() -> PathBuf {
    std::env::var_os(PATH_ENV).filter(|path| !path.is_empty()).unwrap_or_else(|| DEFAULT_PATH.into()).into()
}

impl Services {
    /// Reads `services.conf`. Returns `None` if it lists no service, or if the default file does not exist.
    ///
    /// # Errors
    /// Fails if the file cannot be read or has an invalid line.
    pub fn load() -> Result<Option<Self>, Problem> {
        let path = path();
        let content = match read_whole(&path, MAX_FILE_BYTES) {
            Ok(content) => content,
            Err(error) if error.kind() == io::ErrorKind::NotFound && path == Path::new(DEFAULT_PATH) => {
                return Ok(None);
            }
            Err(error) => {
                let message = format!("cannot read the list of services: {error}");
                return Err(Problem::at(path.display().to_string(), message));
            }
        };

        let services = Self::parse(&path, &content)?;
        let is_empty = !services.has_apis() && services.observers.is_empty() && services.web.is_empty();
        Ok(if is_empty { None } else { Some(services) })
    }

    fn parse(path: &Path, content: &[u8]) -> Result<Self, Problem> {
        let mut services = Self { path: path.to_owned(), ..Self::default() };
        for line in lines(&decode(content)) {
            let result = match line.kind {
                LineKind::Pair { key, value } => {
                    services.set(&key.to_ascii_lowercase(), value.trim_matches(['"', '\'']))
                }
                LineKind::Bare { key } => Err(format!("`{key}` has no value").into()),
                LineKind::NotText => Err("the line is not valid UTF-8".into()),
            };
            let name = path.display().to_string();
            result.map_err(|error| Problem::at_line(&name, line.number, error.to_string()))?;
        }
        Ok(services)
    }

    fn set(&mut self, key: &str, value: &str) -> Result {
        match key {
            "hsm" => self.hsm.extend(parse_groups(value, HSM_PORT)?),
            "policy" => self.policy.extend(parse_groups(value, POLICY_PORT)?),
            "ha" => self.ha.extend(parse_groups(value, HA_PORT)?),
            "observe" => add_observers(value, &mut self.observers)?,
            "observe_tls" => self.observe_tls = parse_switch(value)?,
            "web" => self.web.extend(parse_groups(value, WEB_PORT)?.concat()),
            _ if WEB_UI_KEYS.contains(&key) => {}
            _ => return Err(format!("unknown key `{key}`{}", did_you_mean(key, KEYS)).into()),
        }
        Ok(())
    }

    /// Returns whether an HSM daemon, a policy engine or an HA manager is listed.
    pub fn has_apis(&self) -> bool {
        !(self.hsm.is_empty() && self.policy.is_empty() && self.ha.is_empty())
    }
}

/// Returns the group for a command that acts on one service, if the file lists any. `groups_of` selects the
/// kind of service.
///
/// # Errors
/// Fails if the file is invalid or lists several groups.
pub fn only_group(groups_of: fn(&Services) -> &[Group]) -> Result<Option<Group>, Problem> {
    let Some(services) = Services::load()? else { return Ok(None) };
    match groups_of(&services) {
        [] => Ok(None),
        [group] => Ok(Some(group.clone())),
        groups => {
            let choices: Vec<String> =
                groups.iter().map(|group| format!("--server {}", server_option(group))).collect();
            let message =
                format!("the file lists several services for this command; pass {}", choices.join(" or "));
            Err(Problem::at(services.path.display().to_string(), message))
        }
    }
}

/// Returns the value of `--server` that selects a group.
pub fn server_option(group: &[HostPort]) -> String {
    group.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Services, Problem> {
        Services::parse(Path::new("F"), text.as_bytes())
    }

    #[test]
    fn the_file_of_the_web_ui_is_a_valid_list() {
        let text = "hsm: a+b:1 c\nha: m # managers\nobserve: o[1-2]\nlisten: 0.0.0.0:1\nweb: w\n";
        let services = parse(text).unwrap();
        let daemons: Vec<String> = services.hsm.iter().map(|group| server_option(group)).collect();
        assert_eq!(daemons, ["a:5125,b:1", "c:5125"]);
        assert_eq!(server_option(&services.ha[0]), "m:5126");
        assert_eq!(server_option(&services.web), "w:8043");
        assert_eq!(Vec::from_iter(services.observers.keys()), ["o1", "o2"]);
    }

    #[test]
    fn a_mistyped_line_does_not_drop_a_service_silently() {
        for line in ["hms: a", "hsm:", "hsm: a:b", "observe_tls: perhaps"] {
            let error = parse(&format!("ha: m\n{line}\n")).unwrap_err().to_string();
            assert!(error.starts_with("F:2: "), "{error}");
        }
    }
}
