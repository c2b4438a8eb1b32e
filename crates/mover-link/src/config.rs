//! Reads the mover's configuration from the same file and environment variables as the C library.

use std::io;
use std::time::Duration;

use coordinatool_base::config::{
    CONF_ENV, DEFAULT_HOST, DEFAULT_PATH, DEFAULT_PORT, KEYS, LineKind, Owner, Problem, Verbosity, decode,
    keys, lines, parse_int, parse_limit, parse_port, parse_size, unknown_key,
};
use coordinatool_hsm_protocol::shim::{Level, ShimConfig};
use coordinatool_tls::mover::{Asking, ClientSettings, Credentials, server_name};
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
        let custom_path = env(CONF_ENV);
        let path = custom_path.as_deref().unwrap_or(DEFAULT_PATH);
        match std::fs::read(path) {
            Ok(text) => config.read(path, &text, log)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound && custom_path.is_none() => {}
            Err(error) => {
                return Err(Problem::at(path, format!("cannot read the configuration file: {error}")));
            }
        }
        for key in KEYS.iter().filter(|key| key.owner != Owner::Server) {
            if let Some((name, text)) = key.env.and_then(|name| Some((name, env(name)?))) {
                config.set(key.name, &text).map_err(|message| Problem::at(name, message))?;
            }
        }
        if config.servers().is_empty() {
            return Err(Problem::at(
                "host",
                "no coordinator is configured; set `host` to a host name or a comma-separated list \
                     of them",
            ));
        }
        if config.credentials().map_err(|message| Problem::at("tls", message))?.is_some() {
            for server in config.servers() {
                let invalid = |message| {
                    Problem::at(
                        "host",
                        format!("{message}; TLS requires a name that a certificate can contain"),
                    )
                };
                let configured_name = config.security.server_name.as_deref();
                server_name(configured_name.unwrap_or(&server.host)).map_err(invalid)?;
            }
        }
        Ok(config)
    }

    /// Returns the TLS credentials, or `None` if TLS is off.
    pub fn credentials(&self) -> Result<Option<Credentials>, String> {
        self.security.credentials(Asking::Mover)
    }

    /// Returns the name expected in the server's certificate, if it differs from the host name.
    pub fn server_name(&self) -> Option<String> {
        self.security.server_name.clone()
    }

    fn read(&mut self, path: &str, text: &[u8], log: Log) -> Result<(), Problem> {
        for line in lines(&decode(text)) {
            let warn = |message: String| {
                log(Level::Warn, &Problem::at_line(path, line.number, message).to_string());
            };
            let setting =
                |value: &str| Setting { place: format!("{path}:{}", line.number), value: value.to_owned() };
            match line.kind {
                LineKind::NotText => warn("skipping a line that is not UTF-8".to_owned()),
                LineKind::Bare { key } => match keys::find(key) {
                    Some(known) if known.owner == Owner::Server => {}
                    _ => warn(format!("skipping `{key}`: it needs a value")),
                },
                LineKind::Pair { key, value } => match keys::find(key) {
                    None => warn(unknown_key(key, Owner::Client)),
                    Some(known) if known.owner == Owner::Server => {}
                    Some(known) if known.name == "destination" => self.destinations.push(setting(value)),
                    Some(known) if known.name == "archive_format" => {
                        self.archive_format = Some(setting(value))
                    }
                    Some(known) => self.set(known.name, value).map_err(|message| {
                        Problem::at_line(path, line.number, format!("{key}: {message}"))
                    })?,
                },
            }
        }
        Ok(())
    }

    fn set(&mut self, key: &str, text: &str) -> Result<(), String> {
        match key {
            "host" => self.host = text.to_owned(),
            "port" => self.port = parse_port(text)?,
            "client_id" => self.client_id = Some(text.to_owned()).filter(|id| !id.is_empty()),
            "max_archive" => self.max_archive = parse_limit(text)?,
            "max_restore" => self.max_restore = parse_limit(text)?,
            "max_remove" => self.max_remove = parse_limit(text)?,
            "hal_size" => {
                let size = parse_size(text)?;
                if size < MIN_HAL_SIZE {
                    return Err(format!(
                        "`{text}` is too small for one request; the minimum is {MIN_HAL_SIZE} bytes"
                    ));
                }
                self.hal_size = size;
            }
            "hai_len" => {
                self.item_length = match text.to_ascii_lowercase().as_str() {
                    "exact" => Some(ItemLength::Exact),
                    "padded" => Some(ItemLength::Padded),
                    "auto" => None,
                    _ => return Err(format!("invalid value `{text}`; expected `exact`, `padded` or `auto`")),
                }
            }
            "begin_timeout_ms" => {
                self.begin_timeout = Duration::from_millis(parse_int(text, 0, u64::from(u32::MAX))?);
            }
            "archive_trash_sec" => {
                self.trash_period = Duration::from_secs(parse_int(text, 0, u64::from(u32::MAX))?);
            }
            "verbose" => self.verbosity = text.parse()?,
            _ => {
                if let Some(result) = self.security.set(key, text) {
                    return result;
                }
            }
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
    fn variables_override_the_file_and_server_keys_are_skipped() {
        let file = "host  one, two\n port 1\nMAX_RESTORE 2k\narchive_id 3\nbatch_archives_slices_sec 3 4\nclient_id m1\n";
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
