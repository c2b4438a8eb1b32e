//! Drains HSM requests when a file system is stopped: sets a hold in its coordinator before the stop, and ends
//! the hold after the next start.
//!
//! A stop is never queued. If requests are still running, the user must confirm the stop again later. Only
//! the hold persists; the coordinator stores it and raises an alert for it.

use std::io;
use std::sync::Arc;

use coordinatool_ha_model::command::Progress;
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_core::ops::Status;
use serde_json::Value;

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

    /// Sends a request that sets or ends the hold. Records an event even on failure, because the user may have
    /// closed the browser.
    async fn change(
        &self,
        at: &str,
        name: &str,
        (path, body): (&str, Value),
        change: &str,
    ) -> io::Result<()> {
        let answer = self.app.apis.connection(at)?.post(path, &body, &self.person, name).await;
        let text = match &answer {
            Ok(_) => format!("HSM work {change}"),
            Err(error) => format!("HSM work was not {change}: {error}"),
        };
        self.app.state.add_events([Event::new(now(), Subsystem::Hsm, name, "lock", text).by(&self.person)]);
        answer.map(drop)
    }

    /// Describes the coordinators' state and how the action would affect them, without changing anything.
    pub async fn consequences(&self, action: &Action) -> Vec<String> {
        let mut lines = Vec::new();
        for (at, status) in self.statuses().await {
            let status = match status {
                Ok(status) => status,
                Err(why) => {
                    lines.push(format!("the HSM daemon at {at} is not responding: {why}"));
                    continue;
                }
            };
            let name = &status.fsname;
            if action.stops() {
                let state = if status.is_held_for_stop() { "is already held" } else { "will be held first" };
                lines.push(format!(
                    "the HSM work of {name} {state}; running requests: {}",
                    status.running.sum()
                ));
            }
            if action.starts() && (action.stops() || status.release_after_stop().is_some()) {
                lines.push(format!("the hold on the HSM work of {name} will end when the command succeeds"));
            }
        }
        if lines.is_empty() && action.stops() {
            lines.push(format!(
                "the web UI itself will drain no HSM requests: web.conf lists no HSM coordinator for {}",
                action.name
            ));
        }
        lines
    }

    /// Holds the work of the coordinators. Returns one message for each that is not drained, so an empty result
    /// means that the stop can proceed.
    pub async fn hold(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        for (at, status) in self.statuses().await {
            let held = async {
                let status = status?;
                if !status.is_held_for_stop() {
                    let change = "held before a file system stop";
                    self.change(&at, &status.fsname, status.hold_for_stop(), change).await?;
                }
                // Query the status again, because requests may have been dispatched just before the hold.
                self.status(&at).await
            };
            obstacles.extend(match held.await {
                Ok(status) if status.running.sum() == 0 => None,
                Ok(status) => {
                    Some(format!("the HSM work of {} is held, but requests are still running", status.fsname))
                }
                Err(why) => Some(format!("the HSM daemon at {at} cannot be drained: {why}")),
            });
        }
        obstacles
    }

    /// Ends the holds when the action's command `id` has started the file systems, or has failed to stop them.
    pub fn resume_after(self, action: &Action, id: u64) {
        let on_success = action.starts().then_some("resumed after a file system start");
        let on_failure = action.stops().then_some("resumed after a failed command");
        let at = action.at.clone();
        if on_success.or(on_failure).is_none() {
            return;
        }
        tokio::spawn(async move {
            let Some(succeeded) = self.outcome(&at, id).await else { return };
            let Some(change) = (if succeeded { on_success } else { on_failure }) else { return };
            for (at, status) in self.statuses().await {
                if let Ok(status) = status
                    && let Some(request) = status.release_after_stop()
                {
                    // A failure is recorded as an event, and the coordinator's alert stays active.
                    let _ = self.change(&at, &status.fsname, request, change).await;
                }
            }
        });
    }

    /// Waits for command `id` of the manager `at`. Returns whether it succeeded, or `None` if that is unknown.
    async fn outcome(&self, at: &str, id: u64) -> Option<bool> {
        let mut snapshots = self.app.state.subscribe();
        let mut succeeded = None;
        let has_ended = |snapshot: &Snapshot, succeeded: &mut Option<bool>| {
            let status = snapshot.site.managers.get(at).and_then(|manager| manager.status.as_ref());
            let commands = status.map_or(&[][..], |status| &status.commands);
            match commands.iter().find(|command| command.id.0 == id).map(|command| &command.progress) {
                Some(Progress::Running { .. }) => false,
                Some(progress) => {
                    *succeeded = Some(matches!(progress, Progress::Done { .. }));
                    true
                }
                None => commands.iter().any(|later| later.id.0 > id),
            }
        };
        snapshots.wait_for(|now| has_ended(now, &mut succeeded)).await.ok()?;
        succeeded
    }
}
