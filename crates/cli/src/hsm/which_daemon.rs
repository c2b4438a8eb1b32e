//! Which daemon is meant.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::daemons::{ENABLED, Only, list, only, sockets};
use coordinatool_lustre::mount::mounted_name;

use super::Stop;
use super::options::Place;
use crate::args::Options as ClientOptions;
use crate::settings::{Settings, Surroundings};

/// The daemon's socket: as told, by the configuration, that of the file system in which `files` are, or the only one there
/// is.
///
/// # Errors
/// When it is not there, or when there are several.
pub fn socket(place: &Place, files: &[String]) -> Result<PathBuf, Stop> {
    if let Some(socket) = &place.socket {
        return Ok(socket.clone());
    }
    if let Some(name) = &place.fs {
        if name.contains('/') {
            return Err(Stop::Usage(format!("--fs: {name:?} is not the name of a file system")));
        }
        return of(Path::new(DIRECTORY), name);
    }
    if let Some(socket) = configured(place, &super::super::System)? {
        return Ok(socket);
    }
    // Words that are FIDs are in no file system that is mounted.
    if let Some(name) = files.iter().find_map(|file| mounted_name(Path::new(file))) {
        return of(Path::new(DIRECTORY), &name);
    }
    the_only(Path::new(DIRECTORY), Path::new(ENABLED))
}

/// The settings of the environment and the configuration file.
///
/// # Errors
/// When the file cannot be read.
pub fn settings(place: &Place, around: &dyn Surroundings) -> Result<Settings, Stop> {
    let config = place.config.clone().map(PathBuf::into_os_string).map(OsString::into_string).transpose();
    let config = config.map_err(|path| Stop::Usage(format!("--config: {path:?} is not UTF-8")))?;
    let options = ClientOptions { config, ..ClientOptions::default() };
    // Warnings are the other commands' business: these want a single key.
    Settings::resolve(&options, around, &mut Vec::new()).map_err(|problem| Stop::Failed(problem.to_string()))
}

/// Where the API is, if the environment or the configuration file says so.
fn configured(place: &Place, around: &dyn Surroundings) -> Result<Option<PathBuf>, Stop> {
    match settings(place, around)?.api_socket {
        Some(none) if none.eq_ignore_ascii_case("none") => Err(Stop::Failed(
            "the configuration says `api_socket none`: the daemon has no API to ask".to_owned(),
        )),
        Some(socket) => Ok(Some(PathBuf::from(socket))),
        None => Ok(None),
    }
}

/// The socket of a file system's daemon, which must run.
fn of(directory: &Path, name: &str) -> Result<PathBuf, Stop> {
    let found = sockets(directory, HSM_PREFIX);
    if let Some(socket) = found.iter().find(|socket| socket.fsname == name && socket.listens) {
        return Ok(socket.path.clone());
    }
    let others: Vec<_> = found.into_iter().filter(|socket| socket.fsname != name).collect();
    let others = match others.as_slice() {
        [] => String::new(),
        others => format!("; it has those of {}", list(others)),
    };
    Err(Stop::Failed(format!("no daemon of the file system `{name}` runs on this host{others}")))
}

/// The only daemon that this host has.
fn the_only(directory: &Path, enabled: &Path) -> Result<PathBuf, Stop> {
    match only(directory, HSM_PREFIX, enabled) {
        Only::One(socket) => Ok(socket),
        Only::Nobody => Err(Stop::Failed(format!(
            "no coordinatool daemon runs on this host: there is no {HSM_PREFIX}*.sock in {}. Run this on the host of the \
             daemon; `systemctl list-units 'coordinatool*'` shows what runs, --socket PATH asks one that listens elsewhere",
            directory.display()
        ))),
        Only::Several(which) => Err(Stop::Usage(format!("{which}. --fs NAME says which is meant"))),
    }
}

#[cfg(test)]
mod tests {
    use std::io;
    use std::os::unix::net::UnixListener;

    use super::*;

    fn text(result: Result<PathBuf, Stop>) -> String {
        match result {
            Err(Stop::Usage(text) | Stop::Failed(text)) => text,
            Ok(path) => panic!("{}", path.display()),
        }
    }

    #[test]
    fn the_only_daemon_is_found_and_another_never() {
        let dir = tempfile::tempdir().unwrap();
        let only = || the_only(dir.path(), &dir.path().join("missing"));
        assert!(text(only()).contains("no coordinatool daemon runs"));
        assert!(
            text(the_only(&dir.path().join("missing"), dir.path())).contains("no coordinatool daemon runs")
        );
        let path = |name: &str| dir.path().join(name);
        let _other = UnixListener::bind(path("ha.sock")).unwrap();
        let _one = UnixListener::bind(path("hsm-one.sock")).unwrap();
        assert_eq!(only().unwrap(), path("hsm-one.sock"));
        assert_eq!(of(dir.path(), "one").unwrap(), path("hsm-one.sock"));
        let absent = "no daemon of the file system `two` runs on this host; it has those of `one`";
        assert_eq!(text(of(dir.path(), "two")), absent);
        // It was killed.
        drop(UnixListener::bind(path("hsm-two.sock")).unwrap());
        assert_eq!(text(of(dir.path(), "two")), absent);
        assert!(text(only()).ends_with("`one`, `two` (does not run). --fs NAME says which is meant"));
    }

    struct World(Option<&'static str>, &'static str);

    impl Surroundings for World {
        fn variable(&self, name: &str) -> Option<OsString> {
            self.0.filter(|_| name == "COORDINATOOL_API_SOCKET").map(OsString::from)
        }

        fn file(&self, _path: &str) -> io::Result<Vec<u8>> {
            Ok(self.1.as_bytes().to_vec())
        }
    }

    #[test]
    fn the_environment_wins_over_the_file() {
        let place = Place::default();
        let of = |variable, file| configured(&place, &World(variable, file));
        assert_eq!(of(None, "host h\n").unwrap(), None);
        assert_eq!(of(None, "api_socket /a\n").unwrap(), Some("/a".into()));
        assert_eq!(of(Some("/b"), "api_socket /a\n").unwrap(), Some("/b".into()));
        assert!(matches!(of(None, "api_socket none\n"), Err(Stop::Failed(_))));
    }
}
