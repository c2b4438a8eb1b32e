//! Runs `find`, `du` or `undelete` for an ordinary user. The engine starts one process for each command.
//!
//! The index only suggests files. What the user may see or change is decided from the present permissions in
//! Lustre, and for a deleted directory from its last ones.

mod deleted;
mod search;

use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use coordinatool_cli_common::text::shown;
use coordinatool_cli_common::user_command::{UserCommand, UserVerb};
use coordinatool_lustre::attributes;
use coordinatool_lustre::permissions::{Access, OpenFile, User, UserView};
use coordinatool_policy_core::{Fid, paths, ports};
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit};

pub(super) use self::deleted::{Denial, Records, may_see_record, visible_records};
pub(super) use self::search::walk;
use super::site::Site;
use super::{Exit, Result, du, find, undelete};

/// Added to the engine's nice value.
const NICE_INCREMENT: i32 = 5;
const MAX_MEMORY_BYTES: u64 = 1 << 30;

/// The first line of standard input is a [`UserCommand`]. The command stops early when standard input ends.
#[derive(Args)]
pub(super) struct Options {
    policy: PathBuf,
    uid: u32,
}

pub(super) fn run(options: &Options) -> Result<Exit> {
    limit_resources().map_err(|error| format!("cannot limit the resources of the command: {error}"))?;
    let UserCommand { mount, verb } =
        read_command().map_err(|error| format!("cannot read the command: {error}"))?;
    let is_stopped = watch_standard_input().map_err(|error| format!("cannot start a thread: {error}"))?;
    let user = User::look_up(options.uid).map_err(|error| error.to_string())?;

    // An ordinary user does not get the details of an invalid policy file, because they can quote paths from
    // that file.
    let site = Site::open_ignoring_rules(Some(&options.policy)).map_err(|error| match error.exit {
        Exit::InvalidPolicy => Exit::Failure.because("the policy file is invalid; tell an administrator"),
        _ => error,
    })?;
    let view = Mutex::new(site.lustre.view_of(user.clone())?);
    let lustre = site.lustre.clone().acting_for(user.clone());
    let requester = Requester { user, mount: mount.into(), view, is_stopped };
    let site = Site { lustre, requester: Some(requester), ..site };

    match verb {
        UserVerb::Find(options) => find::run_on(&site, &options),
        UserVerb::Du(options) => du::run_on(&site, &options),
        UserVerb::Undelete(options) if options.path.is_none() && options.fid.is_none() => {
            Err(Exit::Usage.because("give a path or --fid"))
        }
        UserVerb::Undelete(options) => undelete::run_on(&site, &options),
    }
}

fn limit_resources() -> io::Result<()> {
    rustix::process::nice(NICE_INCREMENT)?;
    let inherited = rustix::process::getrlimit(Resource::Data).current;
    let limit = Some(inherited.map_or(MAX_MEMORY_BYTES, |bytes| bytes.min(MAX_MEMORY_BYTES)));
    Ok(rustix::process::setrlimit(Resource::Data, Rlimit { current: limit, maximum: limit })?)
}

fn read_command() -> io::Result<UserCommand> {
    let mut line = String::new();
    io::stdin().read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}

/// Returns a flag that is set at the end of standard input, which also comes if the engine dies.
fn watch_standard_input() -> io::Result<Arc<AtomicBool>> {
    let has_ended = Arc::new(AtomicBool::new(false));
    let flag = Arc::clone(&has_ended);
    coordinatool_system::threads::spawn_detached("stdin", move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        flag.store(true, Ordering::Relaxed);
    })?;
    Ok(has_ended)
}

/// The ordinary user for whom a command runs.
pub(super) struct Requester {
    user: User,
    /// The mount point on the user's host. It is only compared and printed, and never opened.
    pub mount: PathBuf,
    view: Mutex<UserView>,
    is_stopped: Arc<AtomicBool>,
}

impl Requester {
    pub(super) fn uid(&self) -> u32 {
        self.user.uid
    }

    /// Converts a path from the user's host. `ctool` has resolved its links there, with the user's
    /// permissions.
    pub(super) fn relative(&self, path: &Path) -> Result<Vec<u8>> {
        let invalid =
            || Exit::Usage.because(format!("{} is outside the file system, or contains `..`", shown(path)));
        let mut relative = Vec::new();
        for component in path.strip_prefix(&self.mount).map_err(|_| invalid())?.components() {
            let Component::Normal(name) = component else { return Err(invalid()) };
            paths::push(&mut relative, name.as_bytes());
        }
        Ok(relative)
    }

    /// Fails if a directory above `start`, which need not exist, is closed to the user. Otherwise the
    /// duration of a search would show whether the index has that path.
    pub(super) fn check_may_reach(&self, site: &Site, start: &[u8]) -> Result<()> {
        match deepest_directory_above(&mut self.view.lock(), start)? {
            Some(_) => Ok(()),
            None => Err(format!("cannot search {}: permission denied", site.absolute(start)).into()),
        }
    }

    /// Predicts whether the user could create `path` and its missing parents. The creation checks again.
    pub(super) fn may_create(&self, path: &[u8]) -> ports::Result<bool> {
        let mut view = self.view.lock();
        let Some(directory) = deepest_directory_above(&mut view, path)? else { return Ok(false) };
        Ok(none_if_hidden(view.directory_for(Access::CREATE, directory))?.is_some())
    }

    /// Fails if the client has disconnected, or the time is up.
    pub(in crate::commands) fn check_not_stopped(&self) -> ports::Result<()> {
        if self.is_stopped.load(Ordering::Relaxed) {
            return Err(ports::Error::Lustre("the command was stopped before its end".to_owned()));
        }
        Ok(())
    }
}

/// Returns the directory `fid` if it is at `path`, and the user may search it.
///
/// The FID is checked because a user can put another directory in the place of a closed one.
fn searchable_directory<'a>(
    view: &'a mut UserView,
    path: &[u8],
    fid: Fid,
) -> ports::Result<Option<&'a OpenFile>> {
    let Some(directory) = none_if_hidden(view.directory_for(Access::SEARCH, path))? else { return Ok(None) };
    let found = attributes::fid(&directory.descriptor).map_err(permissions_unreadable)?;
    Ok(if found == fid { Some(directory) } else { None })
}

/// Returns the path of the last directory above `path` that exists. Returns `None` if the user may not search
/// it, or one of its ancestors.
fn deepest_directory_above<'a>(view: &mut UserView, path: &'a [u8]) -> ports::Result<Option<&'a [u8]>> {
    let mut directory = paths::split(path).0;
    loop {
        let Err(error) = view.directory_for(Access::SEARCH, directory) else { return Ok(Some(directory)) };
        match Errno::from_io_error(&error) {
            Some(Errno::ACCESS) => return Ok(None),
            Some(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) if !directory.is_empty() => {
                directory = paths::split(directory).0;
            }
            _ => return Err(permissions_unreadable(error)),
        }
    }
}

/// Treats a directory that is closed to the user like one that is missing.
fn none_if_hidden<T>(result: io::Result<T>) -> ports::Result<Option<T>> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) => match Errno::from_io_error(&error) {
            Some(Errno::ACCESS | Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => Ok(None),
            _ => Err(permissions_unreadable(error)),
        },
    }
}

/// The message has no path, because it is unknown whether the user may learn it.
fn permissions_unreadable(error: io::Error) -> ports::Error {
    ports::Error::Lustre(format!("cannot read the permissions of a directory: {error}"))
}
