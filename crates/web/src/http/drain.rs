//! Drains HSM requests when a file system is stopped: sets a hold in its coordinator before the stop, and
//! ends the hold after the next start.
//!
//! A stop is never queued. If requests are still running, the user must confirm the stop again later. Only
//! the hold persists; the coordinator stores it and raises an alert for it.

use std::io;
use std::sync::Arc;

use coordinatool_ha_api::command::Progress;
use coordinatool_ha_api::file_system::status::FileSystemStatus;
use coordinatool_hsm_api::ApiStatus;
use serde_json::Value;

use super::App;
use super::guard::UserRequest;
use crate::actions::{Action, ActionScope};
use crate::collect::Snapshot;
use crate::events::{Event, Subsystem};
use crate::site::ConnectionState;
use crate::time::now;

/// The HSM coordinators of the file systems that an action stops or starts. Only those listed in `web.conf`
/// are known.
pub(crate) struct AffectedDaemons {
    app: Arc<App>,
    user: String,
    file_systems: Vec<String>,
}

/// The result of a manager's command that has ended.
enum Outcome {
    Succeeded,
    Failed,
    /// The manager's status no longer lists the command.
    Unknown,
}

/// Returns `None` while the command is running, or has not appeared in the manager's status yet.
fn outcome(snapshot: &Snapshot, at: &str, id: u64) -> Option<Outcome> {
    let commands = &snapshot.site.managers.get(at)?.status.as_ref()?.commands;
    match commands.iter().find(|command| command.id.0 == id).map(|command| &command.progress) {
        Some(Progress::Running { .. }) => None,
        Some(Progress::Done { .. }) => Some(Outcome::Succeeded),
        Some(Progress::Failed { .. }) => Some(Outcome::Failed),
        None if commands.iter().any(|later| later.id.0 > id) => Some(Outcome::Unknown),
        None => None,
    }
}

/// Describes whether an action would pause or resume the dispatching of requests by one coordinator.
fn effects_on_daemon(action: &Action, status: &ApiStatus) -> Vec<String> {
    let name = &status.fsname;
    let mut lines = Vec::new();
    if action.stops_file_systems() {
        let hold = if status.is_held_for_stop() { "is already held" } else { "will be held first" };
        lines.push(format!("the HSM work of {name} {hold}; running requests: {}", status.running.sum()));
    }
    if action.starts_file_systems() && (action.stops_file_systems() || status.release_after_stop().is_some())
    {
        lines.push(format!("the HSM work of {name} will resume when the command succeeds"));
    }
    lines
}

impl AffectedDaemons {
    pub(crate) async fn of(request: &UserRequest, action: &Action) -> io::Result<Self> {
        let file_systems = if request.snapshot.site.daemons.is_empty()
            || !(action.stops_file_systems() || action.starts_file_systems())
        {
            Vec::new()
        } else if action.scope == ActionScope::Site {
            let all: Vec<FileSystemStatus> =
                request.app.apis.connection(&action.address)?.get("/api/v1/ha/file-systems").await?;
            all.into_iter().filter(|system| system.configured).map(|system| system.name).collect()
        } else {
            vec![action.name.clone()]
        };
        Ok(Self { app: request.app.clone(), user: request.user.name.clone(), file_systems })
    }

    /// Returns the address and current status of each affected coordinator. A daemon that has never responded
    /// is included, because its file system is unknown.
    async fn statuses(&self) -> Vec<(String, io::Result<ApiStatus>)> {
        let mut affected = Vec::new();
        if self.file_systems.is_empty() {
            return affected;
        }

        for (at, daemon) in &self.app.state.snapshot().site.daemons {
            if daemon.status.as_ref().is_some_and(|last| self.serves_other_file_system(last)) {
                continue;
            }
            let status = match &daemon.connection {
                ConnectionState::Lost(why) => Err(io::Error::other(why.clone())),
                _ => self.status(at).await,
            };
            if !status.as_ref().is_ok_and(|current| self.serves_other_file_system(current)) {
                affected.push((at.clone(), status));
            }
        }
        affected
    }

    fn serves_other_file_system(&self, daemon: &ApiStatus) -> bool {
        !self.file_systems.contains(&daemon.fsname)
    }

    async fn status(&self, at: &str) -> io::Result<ApiStatus> {
        self.app.apis.connection(at)?.get("/api/v1/hsm/status").await
    }

    /// Sends a request that pauses or resumes a coordinator's dispatching. Records an event even on failure,
    /// because the user may have closed the browser.
    async fn change_hold(
        &self,
        at: &str,
        fsname: &str,
        (path, body): (&str, Value),
        description: &str,
    ) -> io::Result<()> {
        let result = self.app.apis.connection(at)?.post(path, &body, &self.user, fsname).await;

        let text = match &result {
            Ok(_) => format!("HSM work {description}"),
            Err(error) => format!("HSM work was not {description}: {error}"),
        };
        self.app.state.add_events([Event::new(now(), Subsystem::Hsm, fsname, "lock", text).by(&self.user)]);
        result.map(drop)
    }

    /// Describes the coordinators' state and how the action would affect them, without changing anything.
    pub(crate) async fn consequences(&self, action: &Action) -> Vec<String> {
        let mut lines = Vec::new();
        for (at, status) in self.statuses().await {
            match status {
                Ok(status) => lines.extend(effects_on_daemon(action, &status)),
                Err(why) => lines.push(format!("the HSM daemon at {at} is not responding: {why}")),
            }
        }

        if lines.is_empty() && action.stops_file_systems() {
            lines.push(format!(
                "the web UI itself will drain no HSM requests: web.conf lists no HSM coordinator for {}",
                action.name
            ));
        }
        lines
    }

    /// Tells the coordinators to stop dispatching requests. Returns one message for each coordinator that is
    /// not drained, so an empty result means that the stop can proceed.
    pub(crate) async fn set_holds(&self) -> Vec<String> {
        let mut obstacles = Vec::new();
        for (at, status) in self.statuses().await {
            let held = match status {
                Ok(status) => self.set_hold(&at, &status).await,
                Err(error) => Err(error),
            };
            match held {
                Ok(status) if status.running.sum() == 0 => {}
                Ok(status) => obstacles.push(format!(
                    "the HSM daemon of {} starts no new requests, but earlier requests are still running",
                    status.fsname
                )),
                Err(why) => obstacles.push(format!("the HSM daemon at {at} cannot be drained: {why}")),
            }
        }
        obstacles
    }

    /// Tells one coordinator to stop dispatching requests, and returns its status after that.
    async fn set_hold(&self, at: &str, status: &ApiStatus) -> io::Result<ApiStatus> {
        if !status.is_held_for_stop() {
            self.change_hold(at, &status.fsname, status.hold_for_stop(), "held before a file system stop")
                .await?;
        }
        // Query the status again, because requests may have been dispatched just before the hold.
        self.status(at).await
    }

    /// Ends the holds after the manager's command `id` has ended, in two cases: a start of file systems has
    /// succeeded, or a stop has failed.
    pub(crate) fn end_holds_after(self, action: &Action, id: u64) {
        let starts = action.starts_file_systems();
        let stops = action.stops_file_systems();
        if !starts && !stops {
            return;
        }

        let manager = action.address.clone();
        tokio::spawn(async move {
            match self.wait_for_command(&manager, id).await {
                Some(Outcome::Succeeded) if starts => {
                    self.end_holds("resumed after a file system start").await
                }
                Some(Outcome::Failed) if stops => self.end_holds("resumed after a failed command").await,
                _ => {}
            }
        });
    }

    async fn end_holds(&self, description: &str) {
        for (at, status) in self.statuses().await {
            if let Ok(status) = status
                && let Some(request) = status.release_after_stop()
            {
                // Ignore the result. If the hold cannot be ended, `change_hold` records an event, and the
                // coordinator's alert stays active.
                let _ = self.change_hold(&at, &status.fsname, request, description).await;
            }
        }
    }

    /// Waits until the command `id` of the manager at the address `at` has ended.
    async fn wait_for_command(&self, at: &str, id: u64) -> Option<Outcome> {
        let mut snapshots = self.app.state.subscribe();
        let snapshot = snapshots.wait_for(|snapshot| outcome(snapshot, at, id).is_some()).await.ok()?;
        outcome(&snapshot, at, id)
    }
}
