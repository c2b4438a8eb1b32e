//! Selects and opens the store, and recovers its requests at startup.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_store::redis::spill::Spill;
use coordinatool_hsm_store::redis::{
    Access, Address, ConnectError, Endpoint, Login, RedisStore, SentinelSettings,
};
use coordinatool_hsm_store::{EmbeddedStore, PART, Recovered, Store, StoreError, Tenure};

use super::config::{Redis, Settings, StoreKind};
use crate::config;

/// Size limit of the password file.
const MAX_PASSWORD_FILE_BYTES: u64 = 4096;
/// Subdirectory of the state directory that buffers changes while redis is unavailable.
const SPILL_DIR: &str = "redis-spill";
/// File in the spill directory that names the redis server that a previous run used.
const USED_MARKER_FILE: &str = "used";
/// The advice for errors whose message already names the fix.
const SEE_MANUAL: &str = "see docs/hsm/redis.md";

/// An error from opening the store.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The journal or the data in redis cannot be used.
    #[error(
        "{0} (use `--state-dir DIR` to select another directory, or `--store none` to run without a \
         store)"
    )]
    Store(#[from] StoreError),
    /// The redis server is unreachable or rejects the connection.
    #[error("{server}: {reason}; {advice}")]
    Redis {
        server: String,
        reason: String,
        /// How to fix the problem.
        advice: &'static str,
    },
    /// The redis password file cannot be used.
    #[error("redis_password_file {path}: {reason}")]
    Password { path: PathBuf, reason: String },
}

/// Returns the directory for the journal and the redis spill files.
fn state_dir(settings: &Settings, fsname: &str) -> PathBuf {
    if let Some(dir) = &settings.state_dir {
        return dir.clone();
    }
    // If the service manager lists several directories, use the first.
    let given = std::env::var_os("STATE_DIRECTORY")
        .and_then(|dirs| std::env::split_paths(&dirs).next())
        .filter(|dir| dir.is_absolute());
    given.unwrap_or_else(|| {
        Path::new("/var/lib/coordinatool").join(config::instance(&settings.lustre, fsname))
    })
}

/// A store that is open but not recovered yet.
pub struct Opened {
    pub store: Box<dyn Store>,
    /// Directory of a journal whose requests must be migrated into `store`.
    pub embedded: Option<PathBuf>,
}

impl std::fmt::Debug for Opened {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Opened").field("store", &self.store.describe()).finish_non_exhaustive()
    }
}

/// Opens the configured store. Returns `None` for `store none`.
///
/// # Errors
/// Fails if the store cannot be used.
pub fn open(settings: &Settings, fsname: &str) -> Result<Option<Opened>, OpenError> {
    let state = state_dir(settings, fsname);
    let embedded = || -> Result<_, OpenError> {
        warn_about_previous_redis(&state);
        let store = EmbeddedStore::open(&state)?;
        Ok(Some(Opened { store: Box::new(store), embedded: None }))
    };
    match (settings.store, settings.redis) {
        (StoreKind::None, _) => Ok(None),
        (StoreKind::Embedded, _) | (StoreKind::Auto, Redis::Disabled) => embedded(),
        (StoreKind::Redis, _) | (StoreKind::Auto, Redis::Configured) => open_redis(
            settings, fsname, &state, None,
        )?
        .map(Some)
        .map_err(|error| {
            let advice = match error {
                ConnectError::Io(_) => {
                    "start redis, or set `redis_host` to an empty value to store requests in a local journal"
                }
                _ => SEE_MANUAL,
            };
            refused(settings, &error, advice)
        }),
        (StoreKind::Auto, Redis::Unset) => match open_redis(settings, fsname, &state, None)? {
            Ok(opened) => Ok(Some(opened)),
            Err(error) if !error.nobody_listens() => {
                let advice = "to run without redis, set `redis_host` to an empty value";
                Err(refused(settings, &error, advice))
            }
            Err(error) if state.join(SPILL_DIR).join(USED_MARKER_FILE).exists() => {
                let advice = "a previous run stored requests in this redis: start redis, or set `redis_host` to \
                     an empty value to run without those requests";
                Err(refused(settings, &error, advice))
            }
            Err(error) => {
                tracing::warn!(
                    "no redis at {}:{} ({error}) and `redis_host` is not set; storing requests in \
                         a local journal (set `redis_host` to an empty value to silence this warning)",
                    settings.redis_server.host,
                    settings.redis_server.port
                );
                embedded()
            }
        },
    }
}

/// Opens the redis store for a failover term.
pub(crate) fn open_for_term(settings: &Settings, fsname: &str, tenure: Tenure) -> Result<Opened, OpenError> {
    open_redis(settings, fsname, &state_dir(settings, fsname), Some(tenure))?
        .map_err(|error| refused(settings, &error, SEE_MANUAL))
}

/// Deletes the changes that an earlier term or run saved on the local disk, because another daemon has
/// continued without them.
pub(crate) fn discard_spill(settings: &Settings, fsname: &str) {
    let path = state_dir(settings, fsname).join(SPILL_DIR);
    match Spill::open(&path, 0) {
        Ok(mut spill) => spill.discard_as_outdated(),
        // The next term discards them, when it finds that another daemon has written to redis.
        Err(error) => tracing::debug!("cannot open {}: {error}", path.display()),
    }
}

fn refused(settings: &Settings, error: &ConnectError, advice: &'static str) -> OpenError {
    OpenError::Redis { server: describe_redis(settings), reason: error.to_string(), advice }
}

/// Returns the configured way to reach the redis master. Does not connect.
///
/// # Errors
/// Fails if a password file cannot be used.
pub(crate) fn redis_endpoint(settings: &Settings) -> Result<Endpoint, OpenError> {
    let password = settings.redis_server.password_file.as_deref().map(|path| {
        read_password(path).map_err(|reason| OpenError::Password { path: path.to_owned(), reason })
    });
    let sentinels = settings.redis_access.sentinels.as_ref();
    let sentinel_password = sentinels.and_then(|sentinels| sentinels.password_file.as_deref()).map(|path| {
        let server = format!("redis_sentinel_password_file {}", path.display());
        read_password(path).map_err(|reason| OpenError::Redis { server, reason, advice: SEE_MANUAL })
    });
    Ok(endpoint_with_passwords(settings, password.transpose()?, sentinel_password.transpose()?))
}

/// Describes the configured redis for messages, without reading any file.
pub(crate) fn describe_redis(settings: &Settings) -> String {
    endpoint_with_passwords(settings, None, None).to_string()
}

fn endpoint_with_passwords(
    settings: &Settings,
    password: Option<String>,
    sentinel_password: Option<String>,
) -> Endpoint {
    let server = &settings.redis_server;
    let access = Access {
        login: Login { user: server.user.clone(), password },
        database: settings.redis_access.database,
        tls: settings.redis_access.tls.clone(),
    };
    let Some(sentinels) = &settings.redis_access.sentinels else {
        return Endpoint::direct(Address::new(&server.host, server.port), access);
    };
    let sentinels = SentinelSettings {
        addresses: sentinels.addresses.clone(),
        master: sentinels.master.clone(),
        login: Login { user: sentinels.user.clone(), password: sentinel_password },
    };
    Endpoint::through_sentinels(sentinels, access)
}

fn open_redis(
    settings: &Settings,
    fsname: &str,
    state: &Path,
    tenure: Option<Tenure>,
) -> Result<Result<Opened, ConnectError>, OpenError> {
    let endpoint = redis_endpoint(settings)?;
    let shown = endpoint.to_string();
    let run = coordinatool_system::random().map_err(|source| StoreError::Io {
        store: shown.clone(),
        context: "cannot generate a random run id".to_owned(),
        source,
    })?;
    let namespace = &settings.redis_server.namespace;
    let spill = state.join(SPILL_DIR);
    Ok(RedisStore::connect(endpoint, namespace, fsname, run, &spill)?.map(|store| {
        if let Err(error) = std::fs::write(spill.join(USED_MARKER_FILE), format!("{shown}\n")) {
            tracing::debug!("cannot record the redis server in {}: {error}", spill.display());
        }
        Opened { store: Box::new(store.with_tenure(tenure)), embedded: Some(state.to_owned()) }
    }))
}

/// Warns once that a redis server that is no longer used may still contain requests.
fn warn_about_previous_redis(state: &Path) {
    let used = state.join(SPILL_DIR).join(USED_MARKER_FILE);
    let Ok(server) = std::fs::read_to_string(&used) else { return };
    tracing::warn!(
        "a previous run stored requests in {}, which this run does not read; to finish those \
             requests, start once with `store redis` and wait until the queue is empty",
        server.trim_end()
    );
    let _ = std::fs::remove_file(used);
}

/// Returns the first line of the password file. Rejects a file that the group or others can access.
pub(super) fn read_password(path: &Path) -> Result<String, String> {
    let failed = |error: io::Error| error.to_string();
    let file = std::fs::File::open(path).map_err(failed)?;
    let (mode, len) = file.metadata().map(|about| (about.mode(), about.len())).map_err(failed)?;
    let text = io::read_to_string(io::Read::take(file, MAX_PASSWORD_FILE_BYTES)).map_err(failed)?;
    if mode & 0o077 != 0 {
        return Err(format!(
            "the file is accessible to other users (mode {:o}); run chmod 600 on it",
            mode & 0o777
        ));
    }
    if len >= MAX_PASSWORD_FILE_BYTES {
        return Err(format!("the file is too long; it must be shorter than {MAX_PASSWORD_FILE_BYTES} bytes"));
    }
    match text.lines().next() {
        Some(password) if !password.is_empty() => Ok(password.to_owned()),
        _ => Err("the first line is empty; it must contain the password".to_owned()),
    }
}

/// Recovers the stored requests and passes them to `take` in parts, followed by [`Event::RecoveryEnded`].
/// Stops early if `take` returns `false`.
///
/// # Errors
/// Fails if the store cannot be read.
pub fn read(
    store: &mut dyn Store,
    embedded: Option<&Path>,
    take: &mut dyn FnMut(Event) -> bool,
) -> Result<(), StoreError> {
    let adopt = embedded.filter(|directory| EmbeddedStore::is_at(directory));
    let mut wanted = true;
    let mut kept = Vec::new();
    let found = store.recover_in_parts(&mut |requests, suspect| {
        if adopt.is_some() {
            kept.extend(requests);
        } else {
            wanted = take(Event::Recovered { requests, suspect });
        }
        wanted
    })?;
    for place in &found.quarantined {
        tracing::error!("{}: skipped a damaged record and set it aside: {place}", store.describe());
    }
    if found.requests > 0 || !found.quarantined.is_empty() {
        tracing::warn!(
            "{}: {} requests recovered, {} damaged records set aside",
            store.describe(),
            found.requests,
            found.quarantined.len()
        );
    }
    let mut notes = store.take_notes();
    if let Some(directory) = adopt {
        migrate_journal(directory, store, &mut kept, &mut notes)?;
        let mut kept = kept.into_iter();
        while wanted && kept.len() > 0 {
            let requests = kept.by_ref().take(PART).collect();
            wanted = take(Event::Recovered { requests, suspect: found.suspect });
        }
    }
    if !wanted {
        return Ok(());
    }
    let _ = (notes.is_empty() || take(Event::RecoveredNotes(notes))) && take(Event::RecoveryEnded);
    Ok(())
}

/// Migrates the requests and notes of a local journal into `store`. The journal is left over from a run
/// without redis.
fn migrate_journal(
    directory: &Path,
    store: &mut dyn Store,
    requests: &mut Vec<Recovered>,
    notes: &mut Vec<(String, String)>,
) -> Result<(), StoreError> {
    let mut embedded = EmbeddedStore::open(directory)?;
    let mut left = Vec::new();
    embedded.recover(&mut |item, mover| left.push((item, mover)))?;
    let left_notes = embedded.take_notes();
    if !left.is_empty() || !left_notes.is_empty() {
        let known: BTreeSet<_> = requests.iter().map(|(item, _)| item.key()).collect();
        let known_notes: BTreeSet<_> = notes.iter().map(|(name, _)| name.clone()).collect();
        tracing::warn!("{}: migrating {} requests to {}", embedded.describe(), left.len(), store.describe());
        let mut put = Vec::new();
        let mut remove = Vec::new();
        for (item, mover) in left {
            let key = item.key();
            remove.push(StoreOp::Remove { key });
            if known.contains(&key) {
                continue;
            }
            put.push(StoreOp::Put(item.clone()));
            put.extend(mover.clone().map(|mover| StoreOp::Assign { key, mover }));
            requests.push((item, mover));
        }
        for (name, value) in left_notes {
            remove.push(StoreOp::Note { name: name.clone(), value: None });
            if !known_notes.contains(&name) {
                put.push(StoreOp::Note { name: name.clone(), value: Some(value.clone()) });
                notes.push((name, value));
            }
        }
        requests.sort_by_key(|(item, _)| item.timestamp);
        store.append(&put)?;
        store.sync()?;
        embedded.append(&remove)?;
        embedded.sync()?;
    }
    embedded.close()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn password_file_must_be_private() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("password");
        let read = |text: &str, mode: u32| {
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
            read_password(&path)
        };
        assert_eq!(read("secret word\nmore\n", 0o600), Ok("secret word".to_owned()));
        assert_eq!(read("x", 0o400), Ok("x".to_owned()));
        for (text, mode, want) in
            [("x", 0o640, "chmod 600"), ("\nx", 0o600, "empty"), (&"x".repeat(5000), 0o600, "too long")]
        {
            let error = read(text, mode).unwrap_err();
            assert!(error.contains(want) && !error.contains("xx"), "{error}");
        }
        assert!(read_password(&directory.path().join("missing")).is_err());
    }
}
