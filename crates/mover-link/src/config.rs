//! Reads the mover's configuration from the same file and environment variables as the C library.

use std::io;
use std::time::Duration;

use coordinatool_base::config::{
    CONF_ENV, DEFAULT_HOST, DEFAULT_PATH, DEFAULT_PORT, KEYS, LineKind, Owner, Problem, Verbosity, decode,
    keys, lines, parse_limit, parse_millis, parse_port, parse_seconds, parse_size, unknown_key,
};
use coordinatool_base::duration::age_warning;
use coordinatool_base::error::Result;
use coordinatool_hsm_protocol::shim::{Level, ShimConfig};
use coordinatool_tls::mover::{ClientSettings, Credentials, PskChoice, server_name};
use lustreapi_sys::hal::ItemLength;

use crate::Log;
use crate::net::{self, Server};

/// The mover's settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    host: String,
    port: String,
    client_id: Option<String>,
    max_archive: Option<u32>,
    max_restore: Option<u32>,
    max_remove: Option<u32>,
    hal_size: u32,
    item_length: Option<ItemLength>,
    begin_timeout: Duration,
    security: ClientSettings,
    pub verbosity: Verbosity,
    /// The `destination` lines. Only `coordinatool-mover` interprets them and `archive_format`.
    pub destinations: Vec<Setting>,
    /// The `old_destination` lines.
    pub old_destinations: Vec<Setting>,
    pub archive_format: Option<Setting>,
    /// How long `coordinatool-mover` keeps removed and replaced copies.
    pub trash_period: Duration,
}

/// A value of the configuration file that has not been validated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Setting {
    /// The file and line, for error messages.
    pub place: String,
    pub value: String,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            host: DEFAULT_HOST.to_owned(),
            port: DEFAULT_PORT.to_owned(),
            client_id: None,
            max_archive: None,
            max_restore: None,
            max_remove: None,
            hal_size: 1 << 20,
            item_length: None,
            begin_timeout: ShimConfig::default().begin_timeout,
            security: ClientSettings::default(),
            verbosity: Verbosity::Normal,
            destinations: Vec::new(),
            old_destinations: Vec::new(),
            archive_format: None,
            trash_period: Duration::from_secs(7 * 24 * 3600),
        }
    }
}

/// The smallest buffer that holds a list with one item. The C server rejects smaller values.
const MIN_HAL_SIZE: u32 = 172;

impl Config {
    /// Loads the configuration. `env` looks up environment variables, including the one that names the file.
    pub fn load(env: impl Fn(&str) -> Option<String>, log: Log) -> Result<Self, Problem> {
        let mut config = Self::default();

        // Only the default file may be missing.
        let custom_path = env(CONF_ENV);
        let path = custom_path.as_deref().unwrap_or(DEFAULT_PATH);
        match std::fs::read(path) {
            Ok(text) => config.apply_file(path, &text, log)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound && custom_path.is_none() => {}
            Err(error) => {
                return Err(Problem::at(path, format!("cannot read the configuration file: {error}")));
            }
        }

        // Environment variables override the file. The file also has the daemon's keys, which a mover
        // ignores.
        for key in KEYS.iter().filter(|key| key.owner != Owner::Server) {
            if let Some(variable) = key.env
                && let Some(text) = env(variable)
            {
                config.set(key.name, &text).map_err(|error| Problem::at(variable, error.to_string()))?;
            }
        }

        config.check_servers()?;
        Ok(config)
    }

    fn check_servers(&self) -> Result<(), Problem> {
        let servers = self.servers();
        if servers.is_empty() {
            let message =
                "no coordinator is configured; set `host` to a host name or a comma-separated list of them";
            return Err(Problem::at("host", message));
        }

        let uses_tls = self.credentials().map_err(|error| Problem::at("tls", error.to_string()))?.is_some();
        if !uses_tls {
            return Ok(());
        }
        for server in &servers {
            if let Err(error) = server_name(self.security.server_name.as_deref().unwrap_or(&server.host)) {
                let message = format!(
                    "{error}; with TLS, the coordinator's name must be a valid DNS name or IP address"
                );
                return Err(Problem::at("host", message));
            }
        }
        Ok(())
    }

    /// Returns the TLS credentials, or `None` if TLS is off.
    pub(crate) fn credentials(&self) -> Result<Option<Credentials>> {
        Ok(self.security.credentials(PskChoice::Mover)?)
    }

    /// Returns the name expected in the server's certificate, if it differs from the host name.
    pub fn server_name(&self) -> Option<String> {
        self.security.server_name.clone()
    }

    /// Logs and skips a line that it does not understand. Fails only for an invalid value of a mover's key.
    fn apply_file(&mut self, path: &str, text: &[u8], log: Log) -> Result<(), Problem> {
        for line in lines(&decode(text)) {
            let warning = match line.kind {
                LineKind::NotText => "skipping a line that is not UTF-8".to_owned(),
                // The daemon reads the same file, and checks its own keys.
                LineKind::Bare { key } | LineKind::Pair { key, .. } if is_server_key(key) => continue,
                LineKind::Bare { key } => format!("skipping `{key}`: it needs a value"),
                LineKind::Pair { key, value } => match keys::find(key) {
                    None => unknown_key(key, Owner::Client),
                    Some(known) => {
                        self.set_from_file(known.name, value, format!("{path}:{}", line.number)).map_err(
                            |error| Problem::at_line(path, line.number, format!("{key}: {error}")),
                        )?;
                        continue;
                    }
                },
            };

            log(Level::Warn, &Problem::at_line(path, line.number, warning).to_string());
        }
        Ok(())
    }

    /// Three keys are stored with their `place`, because `coordinatool-mover` validates them later.
    fn set_from_file(&mut self, key: &str, text: &str, place: String) -> Result {
        match key {
            "destination" => self.destinations.push(Setting { place, value: text.to_owned() }),
            "old_destination" => self.old_destinations.push(Setting { place, value: text.to_owned() }),
            "archive_format" => self.archive_format = Some(Setting { place, value: text.to_owned() }),
            _ => self.set(key, text)?,
        }
        Ok(())
    }

    fn set(&mut self, key: &str, text: &str) -> Result {
        match key {
            "host" => self.host = text.to_owned(),
            "port" => self.port = parse_port(text)?,
            "client_id" => self.client_id = Some(text.to_owned()).filter(|id| !id.is_empty()),
            "max_archive" => self.max_archive = parse_limit(text)?,
            "max_restore" => self.max_restore = parse_limit(text)?,
            "max_remove" => self.max_remove = parse_limit(text)?,
            "hal_size" => self.hal_size = parse_hal_size(text)?,
            "hai_len" => self.item_length = parse_item_length(text)?,
            "begin_timeout_ms" => {
                self.begin_timeout = Duration::from_millis(parse_millis(text, 0, u32::MAX.into())?)
            }
            "archive_trash_sec" => self.trash_period = parse_trash_period(text)?,
            "verbose" => self.verbosity = text.parse()?,
            // The remaining keys configure TLS, or are not for movers.
            _ => self.security.set(key, text).unwrap_or(Ok(()))?,
        }
        Ok(())
    }

    /// Returns the servers in the order in which they are tried.
    pub fn servers(&self) -> Vec<Server> {
        net::servers(&self.host, if self.security.tls { &self.security.port } else { &self.port })
    }

    /// Builds the state machine's configuration.
    pub fn shim(&self, fsname: String, archive_ids: Vec<u32>, nonblocking: bool) -> ShimConfig {
        ShimConfig {
            client_id: self.client_id.clone().unwrap_or_else(net::host_name),
            fsname,
            archive_ids,
            max_archive: self.max_archive,
            max_restore: self.max_restore,
            max_remove: self.max_remove,
            max_bytes: self.hal_size,
            // lemur registers as non-blocking and derives the data length from `hai_len`. lhsmtool_cmd needs
            // a NUL after the data.
            item_length: self.item_length.unwrap_or(if nonblocking {
                ItemLength::Exact
            } else {
                ItemLength::Padded
            }),
            eager: nonblocking,
            begin_timeout: self.begin_timeout,
            ..ShimConfig::default()
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum InvalidValue {
    #[error("`{0}` is too small for one request; the minimum is {MIN_HAL_SIZE} bytes")]
    HalSize(String),
    #[error("invalid value `{0}`; expected `exact`, `padded` or `auto`")]
    ItemLength(String),
}

/// Rejects `6m`: if it was meant as months, copies would be deleted for good after minutes.
fn parse_trash_period(text: &str) -> Result<Duration> {
    if let Some(ambiguity) = age_warning(text) {
        return Err(ambiguity.into());
    }
    Ok(Duration::from_secs(parse_seconds(text, 0, u32::MAX.into())?))
}

fn is_server_key(key: &str) -> bool {
    keys::find(key).is_some_and(|known| known.owner == Owner::Server)
}

fn parse_hal_size(text: &str) -> Result<u32> {
    let size = parse_size(text)?;
    if size < MIN_HAL_SIZE {
        return Err(InvalidValue::HalSize(text.to_owned()).into());
    }
    Ok(size)
}

/// Returns `None` for `auto`.
fn parse_item_length(text: &str) -> Result<Option<ItemLength>, InvalidValue> {
    match text.to_ascii_lowercase().as_str() {
        "exact" => Ok(Some(ItemLength::Exact)),
        "padded" => Ok(Some(ItemLength::Padded)),
        "auto" => Ok(None),
        _ => Err(InvalidValue::ItemLength(text.to_owned())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn from(file: &str, env: &[(&str, &str)]) -> Result<Config, Problem> {
        let dir = std::env::temp_dir().join(format!("shim-config-{}-{:p}", std::process::id(), &file));
        std::fs::write(&dir, file).unwrap();
        let path = dir.to_str().unwrap().to_owned();
        let config = Config::load(
            |name| match name {
                CONF_ENV => Some(path.clone()),
                _ => env.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned()),
            },
            |_, _| (),
        );
        std::fs::remove_file(&dir).unwrap();
        config
    }

    #[test]
    fn a_trash_period_that_may_mean_months_is_rejected() {
        assert!(parse_trash_period("6M").is_err());
        assert!(parse_trash_period("6m").is_err());
        assert_eq!(parse_trash_period("6min").unwrap(), Duration::from_secs(360));
    }

    #[test]
    fn variables_override_the_file_and_server_keys_are_skipped() {
        let file = "host  one, two\n port 1\nMAX_RESTORE 2k\narchive_id 3\nbatch_archives_slices_sec 3 \
             4\nclient_id m1\n";
        let config = from(file, &[("COORDINATOOL_PORT", "7"), ("COORDINATOOL_MAX_ARCHIVE", "-1")]).unwrap();
        let server = |host: &str| Server { host: host.into(), port: "7".into() };
        assert_eq!(config.servers(), [server("one"), server("two")]);
        let shim = config.shim("fs".into(), vec![1], false);
        assert_eq!((shim.client_id.as_str(), shim.max_restore, shim.max_archive), ("m1", Some(2048), None));
        assert_eq!((shim.item_length, shim.eager), (ItemLength::Padded, false));
    }

    #[test]
    fn tls_has_its_own_port() {
        let file = "host one,two:7\nport 1\npsk_file /psk\n";
        let ports = |file: &str| {
            let config = from(file, &[]).unwrap();
            let secure = config.credentials().unwrap().is_some();
            (secure, config.servers().into_iter().map(|server| server.port).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(ports(file), (false, "1 7".into()));
        assert_eq!(ports(&format!("{file}tls on\n")), (true, "5124 7".into()));
        assert_eq!(ports(&format!("{file}tls on\ntls_port 9\n")), (true, "9 7".into()));
    }

    #[test]
    fn a_non_blocking_copytool_gets_exact_lengths_by_default() {
        let length = |env: &[(&str, &str)], nonblocking| {
            from("", env).unwrap().shim("fs".into(), Vec::new(), nonblocking).item_length
        };
        assert_eq!(length(&[], true), ItemLength::Exact);
        assert_eq!(length(&[("COORDINATOOL_HAI_LEN", "padded")], true), ItemLength::Padded);
        assert_eq!(length(&[("COORDINATOOL_HAI_LEN", "exact")], false), ItemLength::Exact);
    }

    #[test]
    fn errors_name_the_location_of_the_invalid_value() {
        for (file, env, place) in [
            ("\nhal_size 10\n", None, ":2"),
            ("max_archive x\n", None, ":1"),
            ("", Some(("COORDINATOOL_HAI_LEN", "long")), "COORDINATOOL_HAI_LEN"),
            ("host ,\n", None, "host"),
            ("tls on\n", None, "tls"),
            ("\ntls maybe\n", None, ":2"),
            ("tls on\npsk_file /a\nhost a_b,c..d\n", None, "host"),
            ("", Some(("COORDINATOOL_PSK_FILE", "a")), "COORDINATOOL_PSK_FILE"),
        ] {
            let problem = from(file, &env.into_iter().collect::<Vec<_>>()).unwrap_err();
            assert!(problem.place.ends_with(place), "{problem}");
        }
    }
}
