//! Selects the HSM daemon that a command connects to.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::daemons::{ENABLED, Only, list, only, sockets};
use coordinatool_cli_common::remote::{Remote, RemoteOptions};
use coordinatool_cli_common::services::only_group;
use coordinatool_http_client::address::HSM_PORT;
use coordinatool_lustre::mount::{client_mount_points, mounted_name};

use crate::local::includes_this_host;
use crate::options::args::Options as ClientOptions;
use crate::options::common::{DaemonOptions, LocalDaemon};
use crate::outcome::CommandError;
use crate::settings::{HostEnvironment, Settings, SettingsSource, config_file, daemon_value, hosts, values};

/// Returns a client for the daemon that the options select. If the options select no daemon, it is the daemon
/// of the file system that contains `files`.
pub(crate) fn selected_api(daemon: &DaemonOptions, files: &[String]) -> Result<Api, CommandError> {
    match daemon.remote.open(HSM_PORT).map_err(CommandError::Usage)? {
        Some(_) if daemon.place.fs.is_some() => Err(CommandError::Usage(
            "--fs cannot be combined with --server; select a remote daemon with --server HOST:PORT"
                .to_owned(),
        )),
        Some(remote) => Ok(Api::hsm(None, Some(remote), None)),
        None => api(&daemon.place, daemon.remote.certificate.as_deref(), files),
    }
}

/// Like [`selected_api`], for paths that need not be UTF-8.
pub(crate) fn api_for_paths(daemon: &DaemonOptions, paths: &[PathBuf]) -> Result<Api, CommandError> {
    // Replace a path that is not UTF-8 with its nearest ancestor that is. An ancestor in the same file system
    // selects the same daemon.
    let readable_part = |path: &PathBuf| match path.ancestors().find_map(Path::to_str) {
        Some("") | None => ".".to_owned(),
        Some(part) => part.to_owned(),
    };
    selected_api(daemon, &paths.iter().map(readable_part).collect::<Vec<_>>())
}

/// Returns a client for the local daemon that [`socket`] selects, and for the daemons that the configuration
/// lists.
pub(crate) fn api(
    local_daemon: &LocalDaemon,
    certificate: Option<&Path>,
    files: &[String],
) -> Result<Api, CommandError> {
    match socket(local_daemon, files) {
        Ok(socket) => Ok(api_of_socket_and_peers(socket, local_daemon, certificate)),
        Err(error @ CommandError::Failed(_)) => match api_of_configured_hosts(local_daemon, certificate) {
            Some(api) => Ok(api),
            None => api_of_listed_daemons(local_daemon, certificate)?.ok_or(error),
        },
        Err(error) => Err(error),
    }
}

/// Returns a client for the daemons in `services.conf`, unless the command may be meant for another daemon.
fn api_of_listed_daemons(
    local_daemon: &LocalDaemon,
    certificate: Option<&Path>,
) -> Result<Option<Api>, CommandError> {
    // If this host mounts several file systems, `services.conf` does not say which of them the listed daemons
    // serve.
    if local_daemon.is_selected() || client_mount_points().len() > 1 {
        return Ok(None);
    }

    let group =
        only_group(|services| &services.hsm).map_err(|error| CommandError::Usage(error.to_string()))?;
    let Some(group) = group else { return Ok(None) };
    let remote = RemoteOptions::for_group(&group, certificate).open(HSM_PORT).map_err(CommandError::Usage)?;
    Ok(Some(Api::hsm(None, remote, None)))
}

/// Returns a client for the daemon at `socket` and for the other daemons of its failover group.
pub(crate) fn api_of_socket_and_peers(
    socket: PathBuf,
    local_daemon: &LocalDaemon,
    certificate: Option<&Path>,
) -> Api {
    // A local daemon that is not in the list belongs to another file system.
    let is_listed = |list: &str| !socket.exists() || includes_this_host(list);
    let peers = configured_hosts(local_daemon, certificate, is_listed);
    Api::hsm(Some(socket), peers, certificate.map(Path::to_owned))
}

/// Returns a client for the daemons that the configuration lists. Use it if none of them runs on this host.
pub(crate) fn api_of_configured_hosts(local_daemon: &LocalDaemon, certificate: Option<&Path>) -> Option<Api> {
    Some(Api::hsm(None, Some(configured_hosts(local_daemon, certificate, |_| true)?), None))
}

/// Returns the APIs of the hosts in the setting `host`. The setting must list at least two hosts,
/// `accepts_host_list` must accept the list, and a client certificate must exist. Otherwise this returns
/// `None`. It also returns `None` with `--socket` or `--fs`, and after any error.
fn configured_hosts(
    local_daemon: &LocalDaemon,
    certificate: Option<&Path>,
    accepts_host_list: impl Fn(&str) -> bool,
) -> Option<Remote> {
    // These options select one local daemon, which need not be among the configured hosts.
    if local_daemon.socket.is_some() || local_daemon.fs.is_some() {
        return None;
    }

    // Only daemons with `failover on` have several hosts.
    let options = client_options(local_daemon).ok()?;
    let list = settings(local_daemon, &HostEnvironment).ok()?.host;
    let hosts = hosts(&list);
    if hosts.len() < 2 {
        return None;
    }

    // All daemons of a file system are assumed to use the same port.
    let listen = daemon_value(&options, &HostEnvironment, "api_listen");
    let port = listen.and_then(|address| address.rsplit_once(':')?.1.parse().ok()).unwrap_or(HSM_PORT);
    let remote =
        RemoteOptions { server: Some(hosts.join(",")), certificate: certificate.map(Path::to_owned) };
    // This loads the client certificate, and does not connect yet.
    let Ok(Some(remote)) = remote.open(port) else { return None };

    // If this host mounts several file systems, the default configuration file does not say which of them it
    // is for.
    let is_default_file = config_file(&options, &HostEnvironment).is_default;
    let is_unambiguous = !is_default_file || client_mount_points().len() <= 1;
    if is_unambiguous && accepts_host_list(&list) { Some(remote) } else { None }
}

pub(crate) fn client_options(local_daemon: &LocalDaemon) -> Result<ClientOptions, CommandError> {
    let config =
        local_daemon.config.clone().map(PathBuf::into_os_string).map(OsString::into_string).transpose();
    let config = config.map_err(|path| CommandError::Usage(format!("--config: {path:?} is not UTF-8")))?;
    Ok(ClientOptions { config, ..ClientOptions::default() })
}

/// Returns the daemon's API socket. The first of these applies: `--socket`, `--fs`, the configuration, the
/// file system that contains `files`, and the only daemon on this host.
///
/// # Errors
/// Fails if no daemon matches, or if the choice is ambiguous.
pub fn socket(local_daemon: &LocalDaemon, files: &[String]) -> Result<PathBuf, CommandError> {
    if let Some(socket) = &local_daemon.socket {
        return Ok(socket.clone());
    }
    if let Some(name) = &local_daemon.fs {
        if name.contains('/') {
            return Err(CommandError::Usage(format!(
                "invalid --fs {name:?}: expected a file system name, not a path"
            )));
        }
        return socket_of(Path::new(DIRECTORY), name);
    }
    if let Some(socket) = configured(local_daemon, &HostEnvironment)? {
        return Ok(socket);
    }
    // Only the paths among `files` can select a daemon, because a FID does not identify its file system.
    if let Some(name) = files.iter().find_map(|file| mounted_name(Path::new(file))) {
        return socket_of(Path::new(DIRECTORY), &name);
    }
    only_socket(Path::new(DIRECTORY), Path::new(ENABLED))
}

/// Loads the settings from the environment and the configuration file.
///
/// # Errors
/// Fails if the file cannot be read or has an invalid value.
pub fn settings(local_daemon: &LocalDaemon, source: &dyn SettingsSource) -> Result<Settings, CommandError> {
    let options = client_options(local_daemon)?;
    // Ignore warnings: the callers need only a single key.
    Settings::resolve(&options, source, &mut Vec::new())
        .map_err(|problem| CommandError::Failed(problem.to_string()))
}

/// Returns the values of the `destination` lines in the configuration file.
pub(crate) fn destinations(local_daemon: &LocalDaemon) -> Vec<String> {
    client_options(local_daemon)
        .map(|options| values(&options, &HostEnvironment, "destination"))
        .unwrap_or_default()
}

/// Returns the API socket that the environment or the configuration file sets.
fn configured(
    local_daemon: &LocalDaemon,
    source: &dyn SettingsSource,
) -> Result<Option<PathBuf>, CommandError> {
    match settings(local_daemon, source)?.api_socket {
        Some(none) if none.eq_ignore_ascii_case("none") => Err(CommandError::Failed(
            "cannot connect to the HSM daemon: its API is disabled by `api_socket none` in the \
                 configuration"
                .to_owned(),
        )),
        Some(socket) => Ok(Some(PathBuf::from(socket))),
        None => Ok(None),
    }
}

/// Returns the socket of the running daemon for the file system `name`.
fn socket_of(directory: &Path, name: &str) -> Result<PathBuf, CommandError> {
    let found = sockets(directory, HSM_PREFIX);
    if let Some(socket) = found.iter().find(|socket| socket.fsname == name && socket.listens) {
        return Ok(socket.path.clone());
    }
    let others: Vec<_> = found.into_iter().filter(|socket| socket.fsname != name).collect();
    let others = match others.as_slice() {
        [] => String::new(),
        others => format!("; this host has daemons for {}", list(others)),
    };
    Err(CommandError::Failed(format!(
        "no HSM daemon for the file system `{name}` is running on this host{others}"
    )))
}

/// Returns the socket of the only daemon on this host.
fn only_socket(directory: &Path, enabled: &Path) -> Result<PathBuf, CommandError> {
    match only(directory, HSM_PREFIX, enabled) {
        Only::One(socket) => Ok(socket),
        Only::Nobody => Err(CommandError::Failed(format!(
            "no HSM daemon is running on this host: found no {HSM_PREFIX}*.sock in {}; check with \
                 `systemctl list-units 'coordinatool*'`, run this command on the daemon's host, or \
                 pass --socket PATH or --server HOST",
            directory.display()
        ))),
        Only::Several(which) => Err(CommandError::Usage(format!("{which}; select one with --fs NAME"))),
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn text(result: Result<PathBuf, CommandError>) -> String {
        match result {
            Err(CommandError::Usage(text) | CommandError::Failed(text)) => text,
            Ok(path) => panic!("{}", path.display()),
        }
    }

    #[test]
    fn a_daemon_is_selected_only_if_unambiguous() {
        let dir = tempfile::tempdir().unwrap();
        let only = || only_socket(dir.path(), &dir.path().join("missing"));
        assert!(text(only()).contains("no HSM daemon is running"));
        assert!(
            text(only_socket(&dir.path().join("missing"), dir.path())).contains("no HSM daemon is running")
        );
        let path = |name: &str| dir.path().join(name);
        let _other = UnixListener::bind(path("ha.sock")).unwrap();
        let _one = UnixListener::bind(path("hsm-one.sock")).unwrap();
        assert_eq!(only().unwrap(), path("hsm-one.sock"));
        assert_eq!(socket_of(dir.path(), "one").unwrap(), path("hsm-one.sock"));
        let absent = "no HSM daemon for the file system `two` is running on this host; this host has \
             daemons for `one`";
        assert_eq!(text(socket_of(dir.path(), "two")), absent);
        // A killed daemon leaves its socket file behind.
        drop(UnixListener::bind(path("hsm-two.sock")).unwrap());
        assert_eq!(text(socket_of(dir.path(), "two")), absent);
        assert!(text(only()).ends_with("`one`, `two` (not running); select one with --fs NAME"));
    }

    struct FakeSource(Option<&'static str>, &'static str);

    impl SettingsSource for FakeSource {
        fn variable(&self, name: &str) -> Option<OsString> {
            if name == "COORDINATOOL_API_SOCKET" { self.0.map(OsString::from) } else { None }
        }

        fn file(&self, _path: &str) -> io::Result<Vec<u8>> {
            Ok(self.1.as_bytes().to_vec())
        }
    }

    #[test]
    fn the_environment_wins_over_the_file() {
        let local_daemon = LocalDaemon::default();
        let socket_of = |variable, file| configured(&local_daemon, &FakeSource(variable, file));
        assert_eq!(socket_of(None, "host h\n").unwrap(), None);
        assert_eq!(socket_of(None, "api_socket /a\n").unwrap(), Some("/a".into()));
        assert_eq!(socket_of(Some("/b"), "api_socket /a\n").unwrap(), Some("/b".into()));
        assert!(matches!(socket_of(None, "api_socket none\n"), Err(CommandError::Failed(_))));
    }
}
