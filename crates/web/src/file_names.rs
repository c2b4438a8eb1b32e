//! Asks the HSM daemons for the paths and the owners of files, because requests have only FIDs.
//!
//! Each lookup puts load on an MDT, and a live page is rendered about once a second. The results are
//! therefore cached, and shared by all users who may see them.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use coordinatool_hsm_api::FidText;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::auth::{Role, User};
use crate::collect::Connection;
use crate::site::daemon::HsmFile;

/// The role that may see paths, which are private. The search box requires the same role to resolve a path.
const REQUIRED_ROLE: Role = Role::Operator;
/// Limits the wait for a daemon that hangs. A working daemon ends its lookups before this time.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(8);
/// A file is looked up again after this time, also if its lookup has failed.
const REFRESH_PERIOD: Duration = Duration::from_secs(30);
/// A cache entry is dropped this long after its latest lookup began. Until then, a page shows the previous
/// result while the next lookup runs.
const ENTRY_LIFETIME: Duration = Duration::from_secs(60);

/// An element of the response of `POST /api/v1/hsm/paths`.
#[derive(Debug, Clone, Deserialize)]
pub(crate) struct FileName {
    pub fid: FidText,
    /// Relative to the mount point.
    pub path: Option<String>,
    pub uid: Option<u32>,
    /// Why the path or the owner is missing.
    pub problem: Option<String>,
}

/// The reason why files have no names.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum NamesError {
    #[error("they require the role {REQUIRED_ROLE}")]
    Forbidden,
    #[error("the HSM daemon has not found them yet")]
    Pending,
    #[error("the HSM daemon has not responded within {} s", LOOKUP_TIMEOUT.as_secs())]
    TimedOut,
    #[error(transparent)]
    Failed(Arc<io::Error>),
}

impl From<io::Error> for NamesError {
    fn from(error: io::Error) -> Self {
        Self::Failed(error.into())
    }
}

/// The names of the files on one page.
#[derive(Debug, Default)]
pub(crate) struct FileNames {
    pub known: BTreeMap<HsmFile, FileName>,
    /// Why some or all files are missing from `known`.
    pub error: Option<NamesError>,
}

#[derive(Debug)]
struct Entry {
    /// The start of the latest lookup.
    requested: Instant,
    /// The result of the latest lookup that has ended.
    name: Result<FileName, NamesError>,
}

impl Entry {
    fn is_pending(&self) -> bool {
        matches!(self.name, Err(NamesError::Pending))
    }
}

/// A handle to the results of recent lookups.
#[derive(Debug, Clone, Default)]
pub(crate) struct FileNameCache(watch::Sender<BTreeMap<HsmFile, Entry>>);

impl FileNameCache {
    /// Returns the names of at most 100 `files`. `connect` returns a connection to the daemon of a file
    /// system. A lookup that takes longer than `max_wait` continues in the background.
    pub(crate) async fn look_up(
        &self,
        files: &[HsmFile],
        user: &User,
        max_wait: Duration,
        connect: impl Fn(&str) -> io::Result<Connection>,
    ) -> FileNames {
        if files.is_empty() {
            return FileNames::default();
        }
        if user.role < REQUIRED_ROLE {
            return FileNames { error: Some(NamesError::Forbidden), ..FileNames::default() };
        }

        for (file_system, fids) in self.start_due_lookups(files, Instant::now()) {
            let daemon = connect(&file_system);
            let user_name = user.name.clone();
            let cache = self.clone();
            tokio::spawn(async move {
                let result = ask_daemon(daemon, &user_name, &fids).await;
                cache.store(&file_system, &fids, &result);
            });
        }

        // Also wait for lookups of these files that other pages have started. A file whose lookup has not
        // ended after `max_wait` is reported as pending.
        let mut changes = self.0.subscribe();
        let all_ended = changes
            .wait_for(|entries| !files.iter().filter_map(|file| entries.get(file)).any(Entry::is_pending));
        drop(timeout(max_wait, all_ended).await);
        self.names_of(files)
    }

    /// Marks the files without a recent lookup as requested, and returns their FIDs by file system.
    fn start_due_lookups(&self, files: &[HsmFile], now: Instant) -> BTreeMap<String, BTreeSet<FidText>> {
        let mut due = BTreeMap::<_, BTreeSet<_>>::new();
        self.0.send_modify(|entries| {
            for file in files {
                if entries.get(file).is_some_and(|entry| now < entry.requested + REFRESH_PERIOD) {
                    continue;
                }
                let name = entries.remove(file).map_or(Err(NamesError::Pending), |entry| entry.name);
                entries.insert(file.clone(), Entry { requested: now, name });
                due.entry(file.file_system.clone()).or_default().insert(file.fid);
            }
        });
        due
    }

    fn store(&self, file_system: &str, fids: &BTreeSet<FidText>, result: &Result<Vec<FileName>, NamesError>) {
        self.0.send_modify(|entries| {
            for &fid in fids {
                let Some(entry) = entries.get_mut(&HsmFile::new(file_system, fid)) else { continue };
                entry.name = result.as_ref().map_err(NamesError::clone).map(|names| {
                    let unknown = FileName { fid, path: None, uid: None, problem: None };
                    names.iter().find(|name| name.fid == fid).cloned().unwrap_or(unknown)
                });
            }
        });
    }

    fn names_of(&self, files: &[HsmFile]) -> FileNames {
        let entries = self.0.borrow();
        let mut names = FileNames::default();
        for (file, entry) in files.iter().filter_map(|file| entries.get_key_value(file)) {
            match entry.name.clone() {
                Ok(name) => {
                    names.known.insert(file.clone(), name);
                }
                Err(error) => names.error = Some(error),
            }
        }
        names
    }

    /// Frees the entries that no page shows any more.
    pub(crate) fn remove_expired(&self, now: Instant) {
        self.0.send_modify(|entries| entries.retain(|_, entry| now < entry.requested + ENTRY_LIFETIME));
    }
}

async fn ask_daemon(
    daemon: io::Result<Connection>,
    user_name: &str,
    fids: &BTreeSet<FidText>,
) -> Result<Vec<FileName>, NamesError> {
    let mut daemon = daemon?;
    let body = json!({"fids": fids});
    let no_confirmation = "";
    let request = daemon.post("/api/v1/hsm/paths", &body, user_name, no_confirmation);
    let response = timeout(LOOKUP_TIMEOUT, request).await.map_err(|_| NamesError::TimedOut)??;
    Ok(serde_json::from_value(response).map_err(io::Error::from)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns two files with the same FID, and a cache in which only the first lookup has ended.
    fn cache_at(start: Instant) -> ([HsmFile; 2], FileNameCache) {
        let fid = FidText::default();
        let files = ["a", "b"].map(|file_system| HsmFile::new(file_system, fid));
        let cache = FileNameCache::default();
        let due = cache.start_due_lookups(&files, start);
        let name = FileName { fid, path: Some("data".to_owned()), uid: Some(7), problem: None };
        cache.store("a", &due["a"], &Ok(vec![name]));
        (files, cache)
    }

    #[test]
    fn a_name_is_looked_up_once_per_period_and_stays_visible_meanwhile() {
        let start = Instant::now();
        let (files, cache) = cache_at(start);
        assert!(cache.start_due_lookups(&files, start + REFRESH_PERIOD / 2).is_empty());
        assert_eq!(cache.start_due_lookups(&files, start + REFRESH_PERIOD).len(), 2);

        let names = cache.names_of(&files);
        assert!(names.known.keys().eq(&files[..1]));
        assert!(matches!(names.error, Some(NamesError::Pending)));

        cache.remove_expired(start + REFRESH_PERIOD + ENTRY_LIFETIME);
        assert!(cache.0.borrow().is_empty());
    }

    #[tokio::test]
    async fn a_viewer_gets_no_cached_name() {
        let (files, cache) = cache_at(Instant::now());
        for (role, expected) in [(Role::Viewer, 0), (Role::Operator, 1)] {
            let user = User { name: "anna".to_owned(), role, has_password: true, form_token: None };
            let no_daemon = |_: &str| Err(io::ErrorKind::NotFound.into());
            let names = cache.look_up(&files, &user, Duration::ZERO, no_daemon).await;
            assert_eq!(names.known.len(), expected);
        }
    }
}
