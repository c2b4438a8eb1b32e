//! HSM work around a stop of its file system: the coordinator is locked before, and unlocked after the start.
//!
//! No stop is kept for later: who wants one confirms it again when nothing runs. All that stays is the lock, which the
//! coordinator keeps and has an alert for.

use std::io;
use std::sync::Arc;

use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_core::ops::{Lock, Status};
use serde_json::json;

use super::App;
use super::guard::Call;
use crate::collect::Snapshot;
use crate::events::{Event, Part};
use crate::orders::{Order, Scope};
use crate::site::Contact;
use crate::time::now;

/// Those of the file systems that an order stops or starts, as far as `web.conf` names them.
pub struct Coordinators {
    app: Arc<App>,
    person: String,
    file_systems: Vec<String>,
}

impl Coordinators {
    pub async fn of(call: &Call, order: &Order) -> io::Result<Self> {
        let file_systems = if call.snapshot.site.daemons.is_empty() || !(order.stops() || order.starts()) {
            Vec::new()
        } else if order.scope == Scope::Site {
            let all: Vec<FileSystemStatus> =
                call.app.apis.connection(&order.at)?.get("/api/v1/ha/file-systems").await?;
            all.into_iter().filter(|system| system.configured).map(|system| system.name).collect()
        } else {
            vec![order.name.clone()]
        };
        Ok(Self { app: call.app.clone(), person: call.user.name.clone(), file_systems })
    }

    /// The address of each, and its status now. A daemon that has never answered may be that of any file system.
    async fn ask(&self) -> Vec<(String, io::Result<Status>)> {
        let mut all = Vec::new();
        for (at, daemon) in &self.app.state.snapshot().site.daemons {
            if self
                .file_systems
                .iter()
                .any(|name| daemon.status.as_ref().is_none_or(|last| last.fsname == *name))
            {
                let status = match &daemon.contact {
                    Contact::Lost(why) => Err(io::Error::other(why.clone())),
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

    /// The events tell of it, also if it fails: nobody may be looking.
    async fn set(&self, at: &str, name: &str, lock: Lock) -> io::Result<()> {
        let body = json!({ "lock": lock });
        let answer = self.app.apis.connection(at)?.post("/api/v1/hsm/lock", &body, &self.person, name).await;
        let what = if lock == Lock::Locked { "locked for a stop" } else { "unlocked after a start" };
        let text = answer.as_ref().map_or_else(|error| format!("not {what}: {error}"), |_| what.to_owned());
        self.app.state.tell([Event::new(now(), Part::Hsm, name, "lock", text).by(&self.person)]);
        answer.map(drop)
    }

    /// How they are, and what the order does to them. Changes nothing.
    pub async fn consequences(&self, order: &Order) -> Vec<String> {
        let mut lines = Vec::new();
        for (at, status) in self.ask().await {
            let Status { fsname, lock, running, .. } = match status {
                Ok(status) => status,
                Err(why) => {
                    lines.push(format!("the HSM daemon at {at} does not answer: {why}"));
                    continue;
                }
            };
            if order.stops() {
                let when = if lock == Lock::Unlocked { "first" } else { "already" };
                lines.push(format!(
                    "the HSM coordinator of {fsname} is locked {when}; requests that run: {}",
                    running.sum()
                ));
            }
            if order.starts() && (order.stops() || lock == Lock::Locked) {
                lines.push(format!("the HSM coordinator of {fsname} is unlocked when the command is done"));
            }
        }
        if lines.is_empty() && order.stops() {
            lines.push(format!("no HSM work is drained: web.conf names no coordinator of {}", order.name));
        }
        lines
    }

    /// Locks them. Returns why HSM work is not drained; nothing if it is.
    pub async fn lock(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        for (at, status) in self.ask().await {
            let locked = async {
                let Status { fsname, lock, .. } = status?;
                if lock == Lock::Unlocked {
                    self.set(&at, &fsname, Lock::Locked).await?;
                }
                // Requests were handed out until just now.
                self.status(&at).await
            };
            obstacles.extend(match locked.await {
                Ok(status) if status.running.sum() == 0 => None,
                Ok(status) => Some(format!(
                    "the HSM coordinator of {} is locked, and requests still run",
                    status.fsname
                )),
                Err(why) => Some(format!("the HSM daemon at {at} cannot be drained: {why}")),
            });
        }
        obstacles
    }

    /// Unlocks them when a command of the manager `at` is done. If it fails they stay locked.
    pub async fn unlock_after(self, at: String, id: u64) {
        // `None` while it goes on, or is not listed yet.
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
        for (at, status) in self.ask().await {
            if let Ok(Status { fsname, lock: Lock::Locked, .. }) = status {
                // If it fails there is an event, and the alert stays.
                let _ = self.set(&at, &fsname, Lock::Unlocked).await;
            }
        }
    }
}
