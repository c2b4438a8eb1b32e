//! What a manager is asked only while somebody looks at it. One answer serves all who look.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use coordinatool_ha_model::status::Status;
use coordinatool_http_client::address::segment;
use hyper::body::Bytes;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::sync::watch;

use super::Snapshot;
use super::connection::{Connection, response};
use crate::site::Contact;
use crate::time::now;

/// No question is repeated sooner: a page that is open during a failover must not add to the manager's work.
const LEAST: Duration = Duration::from_secs(1);
/// An answer that nobody has wanted for so long is dropped.
const UNWANTED: Duration = Duration::from_secs(120);
/// The most answers that are kept.
const MOST: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Question {
    FileSystems,
    /// What each server sees. For signatures it opens every device.
    Survey {
        signatures: bool,
    },
    /// For `ha.d`, from `devices` or from what is `mounted`.
    Draft {
        file_system: String,
        from: &'static str,
    },
    /// Of a file system.
    Parameters(String),
    /// Of a command.
    Jobs(u64),
    Output {
        command: u64,
        step: u32,
    },
}

impl Question {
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

    /// Whether it is too much work for the servers to be asked by a page that only stands open.
    fn is_costly(&self) -> bool {
        matches!(self, Self::Survey { .. } | Self::Draft { .. } | Self::Parameters(_))
    }

    /// For how long an answer holds while the manager's status stays the same.
    fn holds(&self, status: &Status) -> Duration {
        match self {
            Self::Jobs(id) | Self::Output { command: id, .. } if crate::site::manager::runs(status, *id) => {
                LEAST
            }
            _ => Duration::from_secs(15),
        }
    }
}

/// Why a page is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    /// Somebody opens it.
    Visit,
    /// It is open, and stays live.
    Refresh,
}

#[derive(Debug, Clone)]
pub struct Reply {
    pub question: Question,
    /// Grows when the answer changes.
    pub revision: u64,
    /// When it came, for people.
    pub at: u64,
    body: Result<Bytes, String>,
    came: Instant,
    /// The manager's, when it was asked.
    status: Arc<Status>,
}

impl Reply {
    /// The answer, or why there is none.
    pub fn read<T: DeserializeOwned>(&self) -> Result<T, String> {
        response(self.body.as_ref()?).map_err(|error| format!("the answer is not understood: {error}"))
    }

    fn serves(&self, occasion: Occasion, status: &Arc<Status>) -> bool {
        let age = self.came.elapsed();
        (occasion == Occasion::Refresh && self.question.is_costly())
            || age < if Arc::ptr_eq(&self.status, status) { self.question.holds(status) } else { LEAST }
    }
}

/// It is locked while the manager is asked, so that who wants the same meanwhile waits for that.
type Slot = Arc<tokio::sync::Mutex<Option<Reply>>>;

#[derive(Debug, Default)]
pub struct Replies {
    /// By manager and question, with when each was wanted last.
    slots: Mutex<HashMap<(String, Question), (Instant, Slot)>>,
    revisions: AtomicU64,
}

impl Replies {
    /// The answer that is kept, or a new one. While the manager is lost, only what is kept.
    pub async fn get(
        self: Arc<Self>,
        (at, mut connection): (String, Connection),
        mut snapshots: watch::Receiver<Arc<Snapshot>>,
        question: Question,
        occasion: Occasion,
    ) -> Option<Reply> {
        let status = snapshots.borrow().site.managers.get(&at)?.status.clone()?;
        let slot = self.slot((at.clone(), question.clone()));
        let mut kept = slot.lock().await;
        if kept.as_ref().is_some_and(|reply| reply.serves(occasion, &status)) {
            return kept.clone();
        }
        // One that hangs is known to be lost long before this question is given up, and pages must say so.
        let is_lost = |now: &Arc<Snapshot>| {
            now.site.managers.get(&at).is_none_or(|one| one.contact != Contact::Answers)
        };
        let path = question.path();
        let body = tokio::select! {
            biased;
            _ = snapshots.wait_for(is_lost) => return kept.clone(),
            answer = connection.ask_servers(&path) => answer.map_err(|error| error.to_string()),
        };
        let same = kept.as_ref().filter(|reply| reply.body == body && !question.is_costly());
        let revision =
            same.map_or_else(|| self.revisions.fetch_add(1, Ordering::Relaxed) + 1, |reply| reply.revision);
        Some(kept.insert(Reply { question, revision, at: now(), body, came: Instant::now(), status }).clone())
    }

    fn slot(&self, key: (String, Question)) -> Slot {
        let mut slots = self.slots.lock();
        let oldest = slots.values().map(|(wanted, _)| *wanted).min().filter(|_| slots.len() >= MOST);
        slots.retain(|known, (wanted, _)| {
            *known == key || (wanted.elapsed() < UNWANTED && Some(*wanted) != oldest)
        });
        let (wanted, slot) = slots.entry(key).or_insert_with(|| (Instant::now(), Slot::default()));
        *wanted = Instant::now();
        slot.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::Occasion::{Refresh, Visit};
    use super::*;
    use crate::collect::connection::Security;
    use crate::config::HostPort;
    use crate::site::manager::Manager;

    fn status() -> Arc<Status> {
        let command =
            r#"{"id": 1, "what": "", "by": "", "at": 0, "progress": {"state": "running", "doing": ""}}"#;
        let text = format!(
            r#"{{"cluster": "c", "managed": true, "epoch": 1, "superseded": false, "hosts": [], "groups": [],
                 "alerts": [], "commands": [{command}]}}"#
        );
        serde_json::from_str(&text).unwrap()
    }

    #[tokio::test]
    async fn a_manager_that_is_lost_is_not_waited_for() {
        let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = silent.local_addr().unwrap().to_string();
        let snapshot = |contact| {
            let mut snapshot = Snapshot::default();
            snapshot
                .site
                .managers
                .insert(at.clone(), Manager { contact, status: Some(status()), ..Manager::default() });
            Arc::new(snapshot)
        };
        let (published, snapshots) = watch::channel(snapshot(Contact::Answers));
        let whom = (at.clone(), Connection::new(HostPort::parse(&at, 0).unwrap(), Security::None));
        let asked =
            tokio::spawn(Arc::<Replies>::default().get(whom, snapshots, Question::FileSystems, Visit));
        let _open = silent.accept().await.unwrap();
        published.send_replace(snapshot(Contact::Lost("silent".into())));
        assert!(asked.await.unwrap().is_none(), "nothing is kept, so it is asked again when it is back");
    }

    #[test]
    fn an_open_page_does_not_have_devices_opened() {
        let then = status();
        let survey = Question::Survey { signatures: true };
        // The age of its answer in seconds, whether the status has changed since, whether it is asked again.
        for (question, occasion, age, has_changed, again) in [
            (&survey, Refresh, 50, true, false),
            (&Question::Parameters("fs".into()), Refresh, 50, true, false),
            (&survey, Visit, 5, false, false),
            (&survey, Visit, 5, true, true),
            (&survey, Visit, 20, false, true),
            (&Question::FileSystems, Refresh, 5, false, false),
            (&Question::FileSystems, Refresh, 5, true, true),
            (&Question::Jobs(1), Refresh, 2, false, true),
            (&Question::Jobs(2), Refresh, 2, false, false),
        ] {
            let came = Instant::now() - Duration::from_secs(age);
            let body = Ok(Bytes::new());
            let reply =
                Reply { question: question.clone(), revision: 1, at: 0, body, came, status: then.clone() };
            let present = if has_changed { status() } else { then.clone() };
            assert_eq!(
                !reply.serves(occasion, &present),
                again,
                "{question:?} {occasion:?} {age} {has_changed}"
            );
        }
    }
}
