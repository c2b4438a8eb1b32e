//! On-demand queries to a manager, which are sent only while a user views a page that needs them. Replies are
//! cached and shared by all users.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coordinatool_ha_api::detailed_status::DetailedStatus;
use coordinatool_http_client::address::segment;
use hyper::body::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::Snapshot;
use super::connection::{Connection, response};
use crate::site::ConnectionState;
use crate::time::now;

/// A query is never repeated sooner than this, so that open pages add little load to the manager during a
/// failover.
const MIN_QUERY_INTERVAL: Duration = Duration::from_secs(1);
/// A cached reply is dropped if no page has requested it for this long.
const CACHE_IDLE_TIMEOUT: Duration = Duration::from_secs(120);
const MAX_CACHED_REPLIES: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Query {
    FileSystems,
    /// The devices that each server sees. With `signatures`, the servers open every device.
    Survey {
        signatures: bool,
    },
    /// A draft of a file for `ha.d`. `from` is `devices` (use free devices) or `mounted` (import mounted
    /// targets).
    Draft {
        file_system: String,
        from: &'static str,
    },
    /// The parameters of the file system with this name.
    Parameters(String),
    /// The jobs of the command with this id.
    Jobs(u64),
    Output {
        command: u64,
        step: u32,
    },
}

impl Query {
    fn path(&self) -> String {
        let below = match self {
            Self::FileSystems => "file-systems?warnings=true".to_owned(),
            Self::Survey { signatures } => format!("devices?signatures={signatures}"),
            Self::Draft { file_system, from } => {
                format!("file-systems/{}/draft?from={from}", segment(file_system))
            }
            Self::Parameters(file_system) => format!("file-systems/{}/parameters", segment(file_system)),
            Self::Jobs(command) => format!("commands/{command}/jobs"),
            Self::Output { command, step } => format!("commands/{command}/steps/{step}/output"),
        };
        format!("/api/v1/ha/{below}")
    }

    /// Returns whether the query is too expensive for the servers to repeat during automatic page refreshes.
    fn is_costly(&self) -> bool {
        matches!(self, Self::Survey { .. } | Self::Draft { .. } | Self::Parameters(_))
    }

    /// Returns how long a reply stays valid while the manager's status is unchanged.
    fn reply_lifetime(&self, status: &DetailedStatus) -> Duration {
        match self {
            Self::Jobs(id) | Self::Output { command: id, .. } if crate::site::manager::runs(status, *id) => {
                MIN_QUERY_INTERVAL
            }
            _ => Duration::from_secs(15),
        }
    }
}

/// The reason for rendering a page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RenderReason {
    /// A user opened the page.
    Visit,
    /// An open page is updating automatically.
    Refresh,
}

/// The reason why a page has no data from a query.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("the HA manager is not responding")]
    NoReply,
    /// The request failed, or the manager rejected it.
    #[error(transparent)]
    Failed(Arc<io::Error>),
    #[error("cannot parse the manager's response: {0}")]
    InvalidResponse(#[source] io::Error),
}

#[derive(Debug, Clone)]
pub(crate) struct QueryReply {
    pub query: Query,
    /// Increases when the reply changes.
    pub revision: u64,
    /// When the reply arrived, as a Unix time for display.
    pub at: u64,
    body: Result<Bytes, Arc<io::Error>>,
    received: Instant,
    /// The manager's status at the time of the query.
    status: Arc<DetailedStatus>,
}

impl QueryReply {
    /// Parses the reply, or returns the error of the query.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, QueryError> {
        let body = self.body.as_ref().map_err(|error| QueryError::Failed(error.clone()))?;
        response(body).map_err(QueryError::InvalidResponse)
    }

    /// Returns whether a page would show the same for `body` as for this reply.
    fn shows_same_as(&self, body: &Result<Bytes, Arc<io::Error>>) -> bool {
        match (&self.body, body) {
            (Ok(old), Ok(new)) => old == new,
            (Err(old), Err(new)) => old.to_string() == new.to_string(),
            _ => false,
        }
    }

    fn is_reusable(&self, reason: RenderReason, status: &Arc<DetailedStatus>) -> bool {
        if reason == RenderReason::Refresh && self.query.is_costly() {
            return true;
        }
        let is_status_unchanged = Arc::ptr_eq(&self.status, status);
        let lifetime =
            if is_status_unchanged { self.query.reply_lifetime(status) } else { MIN_QUERY_INTERVAL };
        self.received.elapsed() < lifetime
    }
}

/// A cache entry. It is locked during the query, so that concurrent requests wait for the same reply.
type Slot = Arc<tokio::sync::Mutex<Option<QueryReply>>>;

#[derive(Debug, Default)]
pub(crate) struct QueryCache {
    /// The cache entries by manager address and query, each with the time of its last use.
    slots: Mutex<HashMap<(String, Query), (Instant, Slot)>>,
    revisions: AtomicU64,
}

impl QueryCache {
    /// Returns the cached reply if it is still valid, and otherwise queries the manager. While the manager is
    /// unreachable, returns only the cached reply.
    ///
    /// Returns `None` if the manager has never sent a status, or is unreachable and nothing is cached. A
    /// failed query is cached like a reply. An automatic refresh never repeats a costly query.
    pub(crate) async fn get(
        self: Arc<Self>,
        (at, mut connection): (String, Connection),
        mut snapshots: watch::Receiver<Arc<Snapshot>>,
        query: Query,
        reason: RenderReason,
    ) -> Option<QueryReply> {
        let status = snapshots.borrow().site.managers.get(&at)?.status.clone()?;
        let slot = self.slot((at.clone(), query.clone()));
        let mut cached = slot.lock().await;
        if cached.as_ref().is_some_and(|reply| reply.is_reusable(reason, &status)) {
            return cached.clone();
        }

        // Status polling detects a hung manager long before this query times out. Stop waiting then, so that
        // the page can report the outage.
        let path = query.path();
        let body = tokio::select! {
            biased;
            _ = snapshots.wait_for(|snapshot| !is_responding(snapshot, &at)) => return cached.clone(),
            result = connection.fetch_slow(&path) => result.map_err(Arc::new),
        };

        // A new revision refreshes the open pages. The pages show when a costly query was made, so they
        // change even if its reply is the same as before.
        let revision = match &*cached {
            Some(previous) if !query.is_costly() && previous.shows_same_as(&body) => previous.revision,
            _ => self.revisions.fetch_add(1, Ordering::Relaxed) + 1,
        };
        *cached = Some(QueryReply { query, revision, at: now(), body, received: Instant::now(), status });
        cached.clone()
    }

    /// Returns the cache entry for `key`, after dropping the idle entries and, if the cache is full, the
    /// least recently used one.
    fn slot(&self, key: (String, Query)) -> Slot {
        let mut slots = self.slots.lock();
        let is_full = slots.len() >= MAX_CACHED_REPLIES;
        let oldest_use = slots.values().map(|(used_at, _)| *used_at).min();
        slots.retain(|known, (used_at, _)| {
            let is_evicted = is_full && Some(*used_at) == oldest_use;
            *known == key || (used_at.elapsed() < CACHE_IDLE_TIMEOUT && !is_evicted)
        });

        let (used_at, slot) = slots.entry(key).or_insert_with(|| (Instant::now(), Slot::default()));
        *used_at = Instant::now();
        slot.clone()
    }
}

fn is_responding(snapshot: &Snapshot, at: &str) -> bool {
    snapshot.site.managers.get(at).is_some_and(|manager| manager.connection == ConnectionState::Responding)
}

#[cfg(test)]
mod tests {
    use super::RenderReason::{Refresh, Visit};
    use super::*;
    use crate::collect::connection::Security;
    use crate::config::HostPort;
    use crate::site::manager::Manager;

    fn status() -> Arc<DetailedStatus> {
        let command =
            r#"{"id": 1, "what": "", "by": "", "at": 0, "progress": {"state": "running", "doing": ""}}"#;
        let text = format!(
            r#"{{"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "hosts": [], "groups": [],
                 "alerts": [], "commands": [{command}]}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    #[tokio::test]
    async fn a_query_stops_waiting_when_the_manager_is_unreachable() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = silent.local_addr().unwrap().to_string();
        let snapshot = |connection| {
            let mut snapshot = Snapshot::default();
            snapshot
                .site
                .managers
                .insert(at.clone(), Manager { connection, status: Some(status()), ..Manager::default() });
            Arc::new(snapshot)
        };
        let (published, snapshots) = watch::channel(snapshot(ConnectionState::Responding));
        let manager = (at.clone(), Connection::new(HostPort::parse(&at, 0).unwrap(), Security::None));
        let task =
            tokio::spawn(Arc::<QueryCache>::default().get(manager, snapshots, Query::FileSystems, Visit));
        let _open = silent.accept().await.unwrap();
        published.send_replace(snapshot(ConnectionState::Lost("silent".into())));
        assert!(
            task.await.unwrap().is_none(),
            "no reply may be cached, so that the query is repeated when the manager is back"
        );
    }

    #[test]
    fn page_refreshes_do_not_repeat_expensive_queries() {
        let then = status();
        let survey = Query::Survey { signatures: true };
        // The last three columns: age of the reply in seconds, whether the status has changed since, and
        // whether the query is repeated.
        for (query, reason, age, has_changed, again) in [
            (&survey, Refresh, 50, true, false),
            (&Query::Parameters("fs".into()), Refresh, 50, true, false),
            (&survey, Visit, 5, false, false),
            (&survey, Visit, 5, true, true),
            (&survey, Visit, 20, false, true),
            (&Query::FileSystems, Refresh, 5, false, false),
            (&Query::FileSystems, Refresh, 5, true, true),
            (&Query::Jobs(1), Refresh, 2, false, true),
            (&Query::Jobs(2), Refresh, 2, false, false),
        ] {
            let received = Instant::now() - Duration::from_secs(age);
            let body = Ok(Bytes::new());
            let reply =
                QueryReply { query: query.clone(), revision: 1, at: 0, body, received, status: then.clone() };
            let present = if has_changed { status() } else { then.clone() };
            assert_eq!(
                !reply.is_reusable(reason, &present),
                again,
                "{query:?} {reason:?} {age} {has_changed}"
            );
        }
    }
}
