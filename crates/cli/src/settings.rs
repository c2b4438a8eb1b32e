//! Resolves the client's settings. The precedence is: command line, environment, configuration file, default.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use coordinatool_base::config::{Problem, Verbosity};
use coordinatool_base::error::Result;
use coordinatool_config::keys::{ClientKey, CommonKey, DaemonFileKey, LocalSocketKey, TlsKey, UserKey};
use coordinatool_config::programs::{CommandLineSetting, UserCommandSetting};
use coordinatool_config::{
    Assignment, ConfigFile, LoadEvent, Sources, apply_until_error, defaults, load, values_in_file,
};
use coordinatool_tls::mover::ClientSettings;

use crate::options::args::Options;

/// Size limit of the configuration file, in bytes.
pub const MAX_FILE: u64 = 1 << 20;

/// The `local_socket` setting.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum LocalSocket {
    /// Search for the socket.
    #[default]
    Unset,
    /// Never use a local socket.
    Off,
    /// Use the socket at this path.
    At(PathBuf),
}

/// The effective settings of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The server's host name or address, or a comma-separated list of them.
    pub host: String,
    /// The server's port number or service name.
    pub port: String,
    /// The maximum number of restore requests that the fake mover (`-R`) accepts at a time. `None` means
    /// unlimited.
    pub max_restore: Option<u32>,
    /// Like `max_restore`, for archive requests.
    pub max_archive: Option<u32>,
    /// Like `max_restore`, for remove requests.
    pub max_remove: Option<u32>,
    /// The maximum size of a received request list, in bytes.
    pub hal_size: u32,
    /// Whether the host or port was configured rather than defaulted.
    pub server_set: bool,
    /// The TLS settings and client credentials.
    pub security: ClientSettings,
    pub local_socket: LocalSocket,
    /// The path of the daemon's API socket, if configured.
    pub api_socket: Option<String>,
    /// The directory in which the daemon records completed requests, if configured.
    pub record_dir: Option<String>,
    pub verbosity: Verbosity,
    /// The verbosity as the number that is sent with `status`. Repeating `-v` can raise it above
    /// [`Verbosity::Debug`].
    pub verbose: i32,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            host: defaults::host(),
            port: defaults::port(),
            max_restore: defaults::max_restore(),
            max_archive: defaults::max_archive(),
            max_remove: defaults::max_remove(),
            hal_size: defaults::hal_size(),
            server_set: false,
            security: ClientSettings::default(),
            local_socket: LocalSocket::default(),
            api_socket: None,
            record_dir: None,
            verbosity: defaults::verbose(),
            verbose: defaults::verbose() as i32,
        }
    }
}

/// Access to environment variables and files, which tests replace.
pub trait SettingsSource {
    /// Returns the value of an environment variable.
    fn variable(&self, name: &str) -> Option<OsString>;
    /// Reads a file of at most [`MAX_FILE`] bytes.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    fn file(&self, path: &str) -> io::Result<Vec<u8>>;
}

/// Reads the real environment variables and files.
pub(crate) struct HostEnvironment;

impl SettingsSource for HostEnvironment {
    fn variable(&self, name: &str) -> Option<OsString> {
        std::env::var_os(name)
    }

    fn file(&self, path: &str) -> io::Result<Vec<u8>> {
        coordinatool_system::files::read_whole(path.as_ref(), MAX_FILE)
    }
}

/// Adapts the released [`SettingsSource`], whose paths are text, to the loader.
struct LoaderSources<'a>(&'a dyn SettingsSource);

impl Sources for LoaderSources<'_> {
    fn env(&self, name: &str) -> Option<OsString> {
        self.0.variable(name)
    }

    fn file(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.0.file(path.to_str().ok_or_else(|| io::Error::other("its path is not valid UTF-8"))?)
    }
}

impl Settings {
    /// Combines all sources of settings. Appends harmless problems, such as unknown keys, to `warnings`.
    ///
    /// # Errors
    /// Fails, with the location, if a value is invalid or the configuration file cannot be read. Only the
    /// default file may be missing.
    pub fn resolve(
        options: &Options,
        source: &dyn SettingsSource,
        warnings: &mut Vec<Problem>,
    ) -> Result<Self, Problem> {
        // Each source overrides the ones before it.
        let mut settings = Self::default();
        apply_until_error(
            load(&config_file(options, source), &LoaderSources(source)),
            &mut |setting, assignment| settings.set(setting, assignment),
            &mut |warning| warnings.push(warning),
        )?;
        settings.apply_options(options);
        Ok(settings)
    }

    fn apply_options(&mut self, options: &Options) {
        if let Some(host) = &options.host {
            self.host.clone_from(host);
        }
        // `-p` is the port of whichever transport is configured.
        if let Some(port) = &options.port {
            self.port.clone_from(port);
            self.security.port.clone_from(port);
        }
        self.server_set |= options.host.is_some() || options.port.is_some();

        self.verbose = (self.verbosity as i32).saturating_add(options.verbosity);
        self.verbosity = self.verbosity.moved(options.verbosity);
    }

    fn set(&mut self, setting: CommandLineSetting, assignment: &Assignment) -> Result {
        use CommandLineSetting::{Client, Common, DaemonFile, Tls};

        match setting {
            Common(CommonKey::Host(host)) => (self.host, self.server_set) = (host, true),
            Common(CommonKey::Port(port)) => (self.port, self.server_set) = (port, true),
            Common(CommonKey::Verbose(level)) => self.verbosity = level,

            CommandLineSetting::LocalSocket(LocalSocketKey::Path(path)) => {
                self.local_socket = path.map_or(LocalSocket::Off, LocalSocket::At);
            }
            DaemonFile(DaemonFileKey::ApiSocket(path)) => {
                self.api_socket = if path.is_empty() { None } else { Some(path) };
            }
            DaemonFile(DaemonFileKey::RecordDir(path)) => self.record_dir = Some(path),

            Tls(TlsKey::Enabled(is_on)) => self.security.tls = is_on,
            Tls(_) | Client(ClientKey::TlsServerName(_)) => {
                let result = self.security.set(assignment.key, &assignment.text);
                result.ok_or("this program does not support the key")??;
            }

            Client(ClientKey::MaxRestore(limit)) => self.max_restore = limit,
            Client(ClientKey::MaxArchive(limit)) => self.max_archive = limit,
            Client(ClientKey::MaxRemove(limit)) => self.max_remove = limit,
            Client(ClientKey::HalSize(bytes)) => self.hal_size = bytes,
        }
        Ok(())
    }
}

pub(crate) fn config_file(options: &Options, source: &dyn SettingsSource) -> ConfigFile {
    ConfigFile::choose(options.config.as_deref().map(Path::new), &LoaderSources(source))
}

/// Returns the values of the `user_service` lines, or none if the configuration file is not readable.
pub(crate) fn user_services(options: &Options, source: &dyn SettingsSource) -> Vec<String> {
    let mut services = Vec::new();
    for event in load(&config_file(options, source), &LoaderSources(source)) {
        let LoadEvent::Set(setting, _) = event else { continue };
        match setting {
            UserCommandSetting::User(UserKey::Service(line)) => services.push(line),
        }
    }
    services
}

/// Returns the value of one of the daemon's keys, if the configuration file is readable and sets it.
pub(crate) fn daemon_value(options: &Options, source: &dyn SettingsSource, name: &str) -> Option<String> {
    values(options, source, name).pop()
}

/// Returns the values of all lines with the key `name`, or none if the configuration file is not readable.
pub(crate) fn values(options: &Options, source: &dyn SettingsSource, name: &str) -> Vec<String> {
    values_in_file(name, &config_file(options, source), &LoaderSources(source))
}

/// Splits the value of `host` into its entries.
pub(crate) fn hosts(list: &str) -> Vec<&str> {
    list.split(',').map(str::trim).filter(|host| !host.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Default)]
    struct FakeSource {
        variables: Vec<(&'static str, &'static str)>,
        files: Vec<(&'static str, &'static str)>,
    }

    impl SettingsSource for FakeSource {
        fn variable(&self, name: &str) -> Option<OsString> {
            self.variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into())
        }

        fn file(&self, path: &str) -> io::Result<Vec<u8>> {
            let found = self.files.iter().find(|(known, _)| *known == path);
            found
                .map(|(_, content)| content.as_bytes().to_vec())
                .ok_or_else(|| io::ErrorKind::NotFound.into())
        }
    }

    fn resolve(options: &Options, world: &FakeSource) -> Result<(Settings, Vec<String>), String> {
        let mut warnings = Vec::new();
        let settings =
            Settings::resolve(options, world, &mut warnings).map_err(|problem| problem.to_string())?;
        Ok((settings, warnings.iter().map(ToString::to_string).collect()))
    }

    #[test]
    fn command_line_beats_environment_beats_file_beats_default() {
        let mut world = FakeSource::default();
        let mut options = Options::default();
        assert_eq!(resolve(&options, &world), Ok((Settings::default(), vec![])));

        world
            .files
            .push(("/etc/coordinatool.conf", "host a\nport 1\nMAX_archive 2k\nverbose info\nhal_size 4k\n"));
        let from_file = Settings {
            host: "a".into(),
            port: "1".into(),
            server_set: true,
            max_archive: Some(2048),
            hal_size: 4096,
            verbosity: Verbosity::Info,
            verbose: 5,
            ..Settings::default()
        };
        assert_eq!(resolve(&options, &world), Ok((from_file.clone(), vec![])));

        world.variables.extend([("COORDINATOOL_HOST", "b"), ("COORDINATOOL_MAX_ARCHIVE", "-1")]);
        world.variables.extend([("COORDINATOOL_MAX_REMOVE", "3"), ("COORDINATOOL_CLIENT_ID", "mover")]);
        let from_variables =
            Settings { host: "b".into(), max_archive: None, max_remove: Some(3), ..from_file.clone() };
        assert_eq!(resolve(&options, &world), Ok((from_variables.clone(), vec![])));

        options.host = Some("c".into());
        options.port = Some("x".into());
        options.verbosity = 2;
        let mut security = ClientSettings::default();
        security.port = "x".into();
        let from_options = Settings {
            host: "c".into(),
            port: "x".into(),
            security,
            verbosity: Verbosity::Debug,
            verbose: 7,
            ..from_variables
        };
        assert_eq!(resolve(&options, &world), Ok((from_options, vec![])));
    }

    #[test]
    fn an_explicit_configuration_file_must_exist() {
        let mut world = FakeSource::default();
        let named = Options { config: Some("/no".into()), ..Options::default() };
        assert!(resolve(&named, &world).unwrap_err().starts_with("/no: "));
        world.variables.push(("COORDINATOOL_CONF", "/other"));
        assert!(resolve(&Options::default(), &world).unwrap_err().starts_with("/other: "));
        world.files.push(("/other", "port 7"));
        world.files.push(("/no", "port 8"));
        assert_eq!(resolve(&Options::default(), &world).unwrap().0.port, "7");
        assert_eq!(resolve(&named, &world).unwrap().0.port, "8");
    }

    #[test]
    fn bad_values_stop_and_unknown_keys_warn_with_the_line() {
        let mut world = FakeSource::default();
        world.files.push((
            "/etc/coordinatool.conf",
            "redis_host\nredis_port x\narchive_on_hosts_ch a 1 b\nhots a\nport\n\nclient_id m\n",
        ));
        let warnings = resolve(&Options::default(), &world).unwrap().1;
        assert_eq!(
            warnings,
            [
                "/etc/coordinatool.conf:4: skipping unknown key `hots`: did you mean `host`?",
                "/etc/coordinatool.conf:5: skipping `port`, which has no value",
            ]
        );
        world.files[0].1 = "host a\nmax_archive many\n";
        let error = resolve(&Options::default(), &world).unwrap_err();
        assert!(error.starts_with("/etc/coordinatool.conf:2: max_archive: `many` is not a limit"), "{error}");
        world.files.clear();
        world.variables.push(("COORDINATOOL_VERBOSE", "loud"));
        let error = resolve(&Options::default(), &world).unwrap_err();
        assert!(error.starts_with("COORDINATOOL_VERBOSE: `loud` is not a log level"), "{error}");
    }
}
