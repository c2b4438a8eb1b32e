//! Selects and opens the store, and recovers its requests at startup.
//!
//! The *spill* directory buffers changes on the local disk while redis is unavailable. *Notes* are the stored
//! records that are not requests, such as the drained movers.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use coordinatool_hsm_core::Event;
use coordinatool_hsm_protocol::store_op::StoreOp;
use coordinatool_hsm_store::redis::spill::Spill;
use coordinatool_hsm_store::redis::{
    Access, Address, ConnectError, Endpoint, Login, PromotionWait, RedisStore, SentinelSettings,
};
use coordinatool_hsm_store::{
    EmbeddedStore, REQUESTS_PER_RECOVERY_PART, Recovered, Recovery, Store, StoreError, Tenure,
};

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

/// Why a password file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PasswordFileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("the file is accessible to other users (mode {mode:o}); run chmod 600 on it")]
    NotPrivate { mode: u32 },
    #[error("the file is too long; it must be shorter than {MAX_PASSWORD_FILE_BYTES} bytes")]
    TooLong,
    #[error("the first line is empty; it must contain the password")]
    Empty,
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
    let opened = match (settings.store, settings.redis) {
        (StoreKind::None, _) => return Ok(None),
        (StoreKind::Embedded, _) | (StoreKind::Auto, Redis::Disabled) => open_embedded(&state)?,
        (StoreKind::Redis, _) | (StoreKind::Auto, Redis::Configured) => {
            open_required_redis(settings, fsname, &state)?
        }
        (StoreKind::Auto, Redis::Unset) => open_redis_if_running(settings, fsname, &state)?,
    };
    Ok(Some(opened))
}

fn open_embedded(state: &Path) -> Result<Opened, OpenError> {
    warn_about_previous_redis(state);
    Ok(Opened { store: Box::new(EmbeddedStore::open(state)?), embedded: None })
}

fn open_required_redis(settings: &Settings, fsname: &str, state: &Path) -> Result<Opened, OpenError> {
    open_redis(settings, fsname, state, None)?.map_err(|error| {
        let advice = match error {
            ConnectError::Io(_) => {
                "start redis, or set `redis_host` to an empty value to store requests in a local journal"
            }
            _ => SEE_MANUAL,
        };
        refused(settings, &error, advice)
    })
}

/// Opens the default redis, or the embedded store if this host has no redis.
fn open_redis_if_running(settings: &Settings, fsname: &str, state: &Path) -> Result<Opened, OpenError> {
    let error = match open_redis(settings, fsname, state, None)? {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };

    // Do not start with an empty journal while redis may have the requests of a previous run.
    if !error.nobody_listens() {
        return Err(refused(settings, &error, "to run without redis, set `redis_host` to an empty value"));
    }
    if state.join(SPILL_DIR).join(USED_MARKER_FILE).exists() {
        let advice = "a previous run stored requests in this redis: start redis, or set `redis_host` to \
                      an empty value to run without those requests";
        return Err(refused(settings, &error, advice));
    }

    tracing::warn!(
        "no redis at {}:{} ({error}) and `redis_host` is not set; storing requests in \
         a local journal (set `redis_host` to an empty value to silence this warning)",
        settings.redis_server.host,
        settings.redis_server.port
    );
    open_embedded(state)
}

/// Opens the redis store for a failover term.
pub(crate) fn open_for_term(settings: &Settings, fsname: &str, tenure: Tenure) -> Result<Opened, OpenError> {
    open_redis(settings, fsname, &state_dir(settings, fsname), Some(tenure))?
        .map_err(|error| refused(settings, &error, SEE_MANUAL))
}

/// Deletes the changes that an earlier term or run has saved on the local disk. They are outdated, because
/// another daemon has served the queue without them.
pub(crate) fn discard_spill(settings: &Settings, fsname: &str) {
    let path = state_dir(settings, fsname).join(SPILL_DIR);
    match Spill::open(&path, 0) {
        Ok(mut spill) => spill.discard_as_outdated(),
        // The changes stay on the disk for now. The next term discards them when it finds that another daemon
        // has written to redis.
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
    let mut password = None;
    if let Some(path) = &settings.redis_server.password_file {
        password = Some(
            read_password(path)
                .map_err(|error| OpenError::Password { path: path.clone(), reason: error.to_string() })?,
        );
    }

    let mut sentinel_password = None;
    if let Some(sentinels) = &settings.redis_access.sentinels
        && let Some(path) = &sentinels.password_file
    {
        sentinel_password = Some(read_password(path).map_err(|error| OpenError::Redis {
            server: format!("redis_sentinel_password_file {}", path.display()),
            reason: error.to_string(),
            advice: SEE_MANUAL,
        })?);
    }
    Ok(endpoint_with_passwords(settings, password, sentinel_password))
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

/// Connects to redis, and records in the spill directory that this redis is in use. The inner error is a
/// failed connection, which the caller may tolerate. The outer error is a local problem, such as an unusable
/// password file or spill directory.
fn open_redis(
    settings: &Settings,
    fsname: &str,
    state: &Path,
    tenure: Option<Tenure>,
) -> Result<Result<Opened, ConnectError>, OpenError> {
    let endpoint = redis_endpoint(settings)?;
    let description = endpoint.to_string();
    let run = coordinatool_system::random().map_err(|source| StoreError::Io {
        store: description.clone(),
        context: "cannot generate a random run id".to_owned(),
        source,
    })?;

    let namespace = &settings.redis_server.namespace;
    let spill = state.join(SPILL_DIR);
    let mut wait = PromotionWait::default();
    let store = loop {
        match RedisStore::connect(endpoint.clone(), namespace, fsname, run, &spill)? {
            Ok(store) => break store,
            // Wait for a new redis master only if `failover` is off. With `failover on`, waiting would block
            // the election, which runs on this thread.
            Err(error) if tenure.is_none() && wait.pause_for_retry(&endpoint, &error) => {}
            Err(error) => return Ok(Err(error)),
        }
    };

    // Record which redis server this run uses. If a later run does not use that server, it finds this file,
    // and warns or refuses to start, because the server may still hold requests.
    if let Err(error) = std::fs::write(spill.join(USED_MARKER_FILE), format!("{description}\n")) {
        tracing::debug!("cannot save the address of the redis server in {}: {error}", spill.display());
    }
    // If `state` has a journal from a run without redis, the recovery migrates its requests.
    Ok(Ok(Opened { store: Box::new(store.with_tenure(tenure)), embedded: Some(state.to_owned()) }))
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
pub(super) fn read_password(path: &Path) -> Result<String, PasswordFileError> {
    let file = std::fs::File::open(path)?;
    let metadata = file.metadata()?;
    let text = io::read_to_string(io::Read::take(file, MAX_PASSWORD_FILE_BYTES))?;

    if metadata.mode() & 0o077 != 0 {
        return Err(PasswordFileError::NotPrivate { mode: metadata.mode() & 0o777 });
    }
    if metadata.len() >= MAX_PASSWORD_FILE_BYTES {
        return Err(PasswordFileError::TooLong);
    }
    match text.lines().next() {
        Some(password) if !password.is_empty() => Ok(password.to_owned()),
        _ => Err(PasswordFileError::Empty),
    }
}

/// Recovers the stored requests and passes them to `take` in parts, followed by [`Event::RecoveryEnded`].
/// Stops early if `take` returns `false`.
///
/// If the directory `embedded` has a journal, its requests and notes are moved into `store` and delivered
/// too.
///
/// # Errors
/// Fails if the store cannot be read.
pub fn read(
    store: &mut dyn Store,
    embedded: Option<&Path>,
    take: &mut dyn FnMut(Event) -> bool,
) -> Result<(), StoreError> {
    // If a journal is left over from a run without redis, its requests must be sorted in among the others.
    // All requests are then collected before any is delivered.
    let leftover_journal = embedded.filter(|directory| EmbeddedStore::is_at(directory));
    let mut collected = Vec::new();
    let mut wants_more = true;
    let recovery = store.recover_in_parts(&mut |requests, may_have_lost_assignments| {
        if leftover_journal.is_some() {
            collected.extend(requests);
        } else {
            wants_more = take(Event::Recovered { requests, suspect: may_have_lost_assignments });
        }
        wants_more
    })?;
    log_recovery(store, &recovery);

    // Add the journal's requests and notes, and deliver the requests that were collected.
    let mut notes = store.take_notes();
    if let Some(directory) = leftover_journal {
        migrate_journal(directory, store, &mut collected, &mut notes)?;
        let mut remaining = collected.into_iter();
        while wants_more && remaining.len() > 0 {
            let requests = remaining.by_ref().take(REQUESTS_PER_RECOVERY_PART).collect();
            wants_more = take(Event::Recovered { requests, suspect: recovery.suspect });
        }
    }

    if wants_more && !notes.is_empty() {
        wants_more = take(Event::RecoveredNotes(notes));
    }
    if wants_more {
        take(Event::RecoveryEnded);
    }
    Ok(())
}

fn log_recovery(store: &dyn Store, recovery: &Recovery) {
    for place in &recovery.quarantined {
        tracing::error!("{}: skipped a damaged record and set it aside: {place}", store.describe());
    }
    if recovery.requests > 0 || !recovery.quarantined.is_empty() {
        tracing::warn!(
            "{}: {} requests recovered, {} damaged records set aside",
            store.describe(),
            recovery.requests,
            recovery.quarantined.len()
        );
    }
}

/// Migrates the requests and notes of a local journal into `store`. The journal is left over from a run
/// without redis.
///
/// `requests` and `notes` are those recovered from `store`. The migrated ones are added to them, and the
/// journal is emptied.
fn migrate_journal(
    directory: &Path,
    store: &mut dyn Store,
    requests: &mut Vec<Recovered>,
    notes: &mut Vec<(String, String)>,
) -> Result<(), StoreError> {
    let mut journal = EmbeddedStore::open(directory)?;
    let mut journal_requests = Vec::new();
    journal.recover(&mut |item, mover| journal_requests.push((item, mover)))?;
    let journal_notes = journal.take_notes();
    if journal_requests.is_empty() && journal_notes.is_empty() {
        return journal.close();
    }
    tracing::warn!(
        "{}: migrating {} requests to {}",
        journal.describe(),
        journal_requests.len(),
        store.describe()
    );

    // Skip the requests that `store` already has. An interrupted migration may have copied them.
    let stored_keys: BTreeSet<_> = requests.iter().map(|(item, _)| item.key()).collect();
    let mut additions = Vec::new();
    let mut removals = Vec::new();
    for (item, mover) in journal_requests {
        let key = item.key();
        removals.push(StoreOp::Remove { key });
        if !stored_keys.contains(&key) {
            additions.push(StoreOp::Put(item.clone()));
            additions.extend(mover.clone().map(|mover| StoreOp::Assign { key, mover }));
            requests.push((item, mover));
        }
    }
    requests.sort_by_key(|(item, _)| item.timestamp);

    let stored_names: BTreeSet<_> = notes.iter().map(|(name, _)| name.clone()).collect();
    for (name, value) in journal_notes {
        removals.push(StoreOp::Note { name: name.clone(), value: None });
        if !stored_names.contains(&name) {
            additions.push(StoreOp::Note { name: name.clone(), value: Some(value.clone()) });
            notes.push((name, value));
        }
    }

    // Empty the journal only after the copies are durable, so that a crash in between loses nothing.
    store.append(&additions)?;
    store.sync()?;
    journal.append(&removals)?;
    journal.sync()?;
    journal.close()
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
            // Only root could overwrite the read-only file of an earlier case.
            let _ = std::fs::remove_file(&path);
            std::fs::write(&path, text).unwrap();
            std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).unwrap();
            read_password(&path)
        };
        assert_eq!(read("secret word\nmore\n", 0o600).unwrap(), "secret word");
        assert_eq!(read("x", 0o400).unwrap(), "x");
        for (text, mode, want) in
            [("x", 0o640, "chmod 600"), ("\nx", 0o600, "empty"), (&"x".repeat(5000), 0o600, "too long")]
        {
            let error = read(text, mode).unwrap_err().to_string();
            assert!(error.contains(want) && !error.contains("xx"), "{error}");
        }
        assert!(read_password(&directory.path().join("missing")).is_err());
    }
}
