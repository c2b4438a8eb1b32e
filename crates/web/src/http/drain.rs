//! Drains HSM requests when a file system is stopped: locks its coordinator before the stop and unlocks it
//! after the next start.
//!
//! A stop is never queued. If requests are still running, the user must confirm the stop again later. Only
//! the lock persists; the coordinator stores it and raises an alert for it.

use std::io;
use std::sync::Arc;

use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_core::ops::{Lock, Status};
use serde_json::json;

use super::App;
use super::guard::Call;
use crate::actions::{Action, Scope};
use crate::collect::Snapshot;
use crate::events::{Event, Subsystem};
use crate::site::ConnectionState;
use crate::time::now;

/// The HSM coordinators of the file systems that an action stops or starts. Only those listed in `web.conf`
/// are known.
pub struct Coordinators {
    app: Arc<App>,
    person: String,
    file_systems: Vec<String>,
}

impl Coordinators {
    pub async fn of(call: &Call, action: &Action) -> io::Result<Self> {
        let file_systems = if call.snapshot.site.daemons.is_empty() || !(action.stops() || action.starts()) {
            Vec::new()
        } else if action.scope == Scope::Site {
            let all: Vec<FileSystemStatus> =
                call.app.apis.connection(&action.at)?.get("/api/v1/ha/file-systems").await?;
            all.into_iter().filter(|system| system.configured).map(|system| system.name).collect()
        } else {
            vec![action.name.clone()]
        };
        Ok(Self { app: call.app.clone(), person: call.user.name.clone(), file_systems })
    }

    /// Returns the address and current status of each affected coordinator. A daemon that has never responded
    /// is included, because its file system is unknown.
    async fn statuses(&self) -> Vec<(String, io::Result<Status>)> {
        let mut all = Vec::new();
        for (at, daemon) in &self.app.state.snapshot().site.daemons {
            if self
                .file_systems
                .iter()
                .any(|name| daemon.status.as_ref().is_none_or(|last| last.fsname == *name))
            {
                let status = match &daemon.contact {
                    ConnectionState::Lost(why) => Err(io::Error::other(why.clone())),
                    _ => self.status(at).await,
                };
                all.push((at.clone(), status));
            }
        }
        all.retain(|(_, status)| {
            status.as_ref().map_or(true, |status| self.file_systems.contains(&status.fsname))
        });
        all
    }

    async fn status(&self, at: &str) -> io::Result<Status> {
        self.app.apis.connection(at)?.get("/api/v1/hsm/status").await
    }

    /// Locks or unlocks a coordinator. Records an event even on failure, because the user may have closed the
    /// browser.
    async fn set(&self, at: &str, name: &str, lock: Lock) -> io::Result<()> {
        let body = json!({ "lock": lock });
        let answer = self.app.apis.connection(at)?.post("/api/v1/hsm/lock", &body, &self.person, name).await;
        let (verb, when) = if lock == Lock::Locked {
            ("lock", "before a file system stop")
        } else {
            ("unlock", "after a file system start")
        };
        let text = match &answer {
            Ok(_) => format!("coordinator {verb}ed {when}"),
            Err(error) => format!("cannot {verb} the coordinator {when}: {error}"),
        };
        self.app.state.add_events([Event::new(now(), Subsystem::Hsm, name, "lock", text).by(&self.person)]);
        answer.map(drop)
    }

    /// Describes the coordinators' state and how the action would affect them, without changing anything.
    pub async fn consequences(&self, action: &Action) -> Vec<String> {
        let mut lines = Vec::new();
        for (at, status) in self.statuses().await {
            let Status { fsname, lock, running, .. } = match status {
                Ok(status) => status,
                Err(why) => {
                    lines.push(format!("the HSM daemon at {at} is not responding: {why}"));
                    continue;
                }
            };
            if action.stops() {
                let state = if lock == Lock::Unlocked { "will be locked first" } else { "is already locked" };
                lines.push(format!(
                    "the HSM coordinator of {fsname} {state}; running requests: {}",
                    running.sum()
                ));
            }
            if action.starts() && (action.stops() || lock == Lock::Locked) {
                lines.push(format!(
                    "the HSM coordinator of {fsname} will be unlocked when the command succeeds"
                ));
            }
        }
        if lines.is_empty() && action.stops() {
            lines.push(format!(
                "HSM requests will not be drained: web.conf lists no HSM coordinator for {}",
                action.name
            ));
        }
        lines
    }

    /// Locks the coordinators. Returns one message for each that is not drained, so an empty result means
    /// that the stop can proceed.
    pub async fn lock(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        for (at, status) in self.statuses().await {
            let locked = async {
                let Status { fsname, lock, .. } = status?;
                if lock == Lock::Unlocked {
                    self.set(&at, &fsname, Lock::Locked).await?;
                }
                // Query the status again, because requests may have been dispatched just before the lock.
                self.status(&at).await
            };
            obstacles.extend(match locked.await {
                Ok(status) if status.running.sum() == 0 => None,
                Ok(status) => Some(format!(
                    "the HSM coordinator of {} is locked, but requests are still running",
                    status.fsname
                )),
                Err(why) => Some(format!("the HSM daemon at {at} cannot be drained: {why}")),
            });
        }
        obstacles
    }

    /// Unlocks the coordinators when command `id` of the manager `at` succeeds. If the command fails, they
    /// stay locked.
    pub async fn unlock_after(self, at: String, id: u64) {
        // Returns whether the command succeeded, or `None` while it is running or not yet listed.
        let is_done = |snapshot: &Snapshot| {
            let commands = &snapshot.site.managers.get(&at)?.status.as_ref()?.commands;
            match commands.iter().find(|command| command.id.0 == id).map(|command| &command.progress) {
                Some(Progress::Running { .. }) => None,
                Some(progress) => Some(matches!(progress, Progress::Done { .. })),
                None => commands.iter().any(|later| later.id.0 > id).then_some(false),
            }
        };
        let mut snapshots = self.app.state.subscribe();
        if !snapshots
            .wait_for(|now| is_done(now).is_some())
            .await
            .is_ok_and(|now| is_done(&now) == Some(true))
        {
            return;
        }
        for (at, status) in self.statuses().await {
            if let Ok(Status { fsname, lock: Lock::Locked, .. }) = status {
                // A failure is recorded as an event, and the coordinator's lock alert stays active.
                let _ = self.set(&at, &fsname, Lock::Unlocked).await;
            }
        }
    }
}
