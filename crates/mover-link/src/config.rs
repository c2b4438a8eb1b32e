//! Reads the mover's configuration from the same file and environment variables as the C library.

use std::ffi::OsString;
use std::io;
use std::path::Path;
use std::time::Duration;

use coordinatool_base::config::{Problem, Setting, Verbosity};
use coordinatool_base::error::Result;
use coordinatool_config::keys::{ArchiveKey, ClientKey, CommonKey, MoverKey, TlsKey};
use coordinatool_config::programs::MoverSetting;
use coordinatool_config::{Assignment, ConfigFile, Sources, apply_until_error, defaults, load};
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

impl Default for Config {
    fn default() -> Self {
        Self {
            host: defaults::host(),
            port: defaults::port(),
            client_id: None,
            max_archive: defaults::max_archive(),
            max_restore: defaults::max_restore(),
            max_remove: defaults::max_remove(),
            hal_size: defaults::hal_size(),
            item_length: defaults::hai_len(),
            begin_timeout: defaults::begin_timeout_ms(),
            security: ClientSettings::default(),
            verbosity: defaults::verbose(),
            destinations: Vec::new(),
            old_destinations: Vec::new(),
            archive_format: None,
            trash_period: defaults::archive_trash_sec(),
        }
    }
}

/// The smallest buffer that holds a list with one item. The C server rejects smaller values.
const MIN_HAL_SIZE: u32 = 172;

/// The real files, and the variables that a function looks up.
struct MoverSources<'a>(&'a dyn Fn(&str) -> Option<String>);

impl Sources for MoverSources<'_> {
    fn env(&self, name: &str) -> Option<OsString> {
        (self.0)(name).map(OsString::from)
    }

    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        std::fs::read(path)
    }
}

impl Config {
    /// Loads the configuration. `env` looks up environment variables, including the one that names the file.
    pub fn load(env: impl Fn(&str) -> Option<String>, log: Log) -> Result<Self, Problem> {
        let sources = MoverSources(&env);
        let mut config = Self::default();
        apply_until_error(
            load(&ConfigFile::choose(None, &sources), &sources),
            &mut |setting, assignment| config.set(setting, assignment),
            &mut |warning| log(Level::Warn, &warning.to_string()),
        )?;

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

    fn set(&mut self, setting: MoverSetting, assignment: &Assignment) -> Result {
        use MoverSetting::{Archive, Client, Common, Mover, Tls};

        // `coordinatool-mover` validates the archives later, and needs the place for its errors.
        let unvalidated = |value| Setting { place: assignment.place.clone(), value };
        match setting {
            Common(CommonKey::Host(host)) => self.host = host,
            Common(CommonKey::Port(port)) => self.port = port,
            Common(CommonKey::Verbose(level)) => self.verbosity = level,

            Tls(TlsKey::Enabled(is_on)) => self.security.tls = is_on,
            Tls(_) | Client(ClientKey::TlsServerName(_)) => {
                self.security.set(assignment.key, &assignment.text).ok_or(InvalidValue::NotATlsKey)??;
            }

            Client(ClientKey::MaxArchive(limit)) => self.max_archive = limit,
            Client(ClientKey::MaxRestore(limit)) => self.max_restore = limit,
            Client(ClientKey::MaxRemove(limit)) => self.max_remove = limit,
            Client(ClientKey::HalSize(..MIN_HAL_SIZE)) => {
                return Err(InvalidValue::HalSize(assignment.text.clone()).into());
            }
            Client(ClientKey::HalSize(bytes)) => self.hal_size = bytes,

            Mover(MoverKey::Id(id)) => self.client_id = id,
            Mover(MoverKey::ItemLength(length)) => self.item_length = length,
            Mover(MoverKey::BeginTimeout(timeout)) => self.begin_timeout = timeout,
            Mover(MoverKey::TrashPeriod(period)) => self.trash_period = period,

            Archive(ArchiveKey::Destination(line)) => self.destinations.push(unvalidated(line)),
            Archive(ArchiveKey::OldDestination(line)) => self.old_destinations.push(unvalidated(line)),
            Archive(ArchiveKey::Format(format)) => self.archive_format = Some(unvalidated(format)),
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
    #[error("this program does not support the key")]
    NotATlsKey,
}

#[cfg(test)]
mod tests {
    use coordinatool_config::{CONF_ENV, KEYS, KeySet};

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

    /// The crate `tls` does not depend on the table of keys, so the compiler cannot compare the two.
    #[test]
    fn the_tls_settings_have_the_declared_keys_and_defaults() {
        let mut security = ClientSettings::default();
        assert_eq!((security.tls, &security.port), (defaults::tls(), &defaults::tls_port()));
        for key in KEYS.iter().filter(|key| TlsKey::contains(key.name)) {
            assert!(security.set(key.name, "").is_some(), "{}", key.name);
        }
    }

    #[test]
    fn tls_accepts_the_same_switches_as_in_the_daemon() {
        for (value, is_on) in [("yes", true), ("1", true), ("No", false)] {
            assert_eq!(from(&format!("psk_file /a\ntls {value}\n"), &[]).unwrap().security.tls, is_on);
        }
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
