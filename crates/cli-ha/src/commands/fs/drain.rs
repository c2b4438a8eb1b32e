//! Drains HSM work before a file system stops, and resumes it after the start.
//!
//! The HSM daemon does the drain. Its hold lasts while the file system is stopped, so that queued requests
//! are not dispatched only to fail.

use std::path::Path;
use std::time::Duration;

use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::error::{Context, Error, Result};
use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::daemons::sockets;
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_cli_common::text::span;
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_api::AlertKind;
use coordinatool_hsm_api::{Drain, Status};
use coordinatool_http_client::address::HSM_PORT;
use hyper::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::commands::submit::{CommandRequest, submit_dry_run, unless_interrupted};
use crate::options::{ChangeOptions, HsmOptions};
use crate::outcome::Outcome;
use crate::output::progress;

const NO_COORDINATOR: &str = "no HSM coordinator was found (use --hsm-server for one on another host)";
const STATUS_PATH: &str = "/api/v1/hsm/status";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the daemon may wait for running requests before it responds.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a hold is repeated after the connection to a daemon with standbys has failed.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(15);

fn print_notice(acting: &ChangeOptions, text: &str) {
    progress::print_notice(acting, &format!("{}{text}", if acting.dry_run { "would: " } else { "" }));
}

/// Returns the command line that starts the targets and resumes HSM work, for messages.
fn start_command(name: Option<&str>) -> String {
    let start = name.map_or("site start".to_owned(), |name| format!("fs start {name}"));
    format!("`ctool {start}`")
}

fn query_failed(error: &ApiError) -> Error {
    format!("cannot query an HSM coordinator: {error}; pass --no-hsm to proceed without it").into()
}

async fn status(coordinator: &Api) -> Result<Status> {
    coordinator.get(STATUS_PATH).await.map_err(|error| query_failed(&error))
}

/// Ends the hold that a stop has put on each HSM daemon, so that it dispatches requests again. A failure for
/// one daemon does not stop the others.
async fn release(all: &[(Api, Status)], acting: &ChangeOptions) -> Outcome {
    let mut outcome = Outcome::Done;
    for (coordinator, status) in all {
        let name = &status.fsname;
        if let Some((path, body)) = status.release_after_stop() {
            let result =
                if acting.dry_run { Ok(()) } else { coordinator.post::<Value>(path, &body).await.map(drop) };
            match result {
                Ok(()) => print_notice(acting, &format!("the hold on the HSM work of {name} is ended")),
                Err(error) => {
                    outcome = Outcome::failed(format!(
                        "cannot end the hold on the HSM work of {name}: {error}; run `ctool hsm unlock`"
                    ));
                }
            }
        }

        // An operator's lock is independent of the hold, and only the operator ends it.
        let is_locked =
            status.alerts.iter().any(|alert| AlertKind::from_name(&alert.kind) == AlertKind::Locked);
        // `holds` is `None` for a daemon that predates holds, which a stop locks instead.
        if status.holds.is_some() && is_locked {
            print_error(&format!(
                "the HSM coordinator of {name} stays locked by an operator; to unlock it, run \
                 `ctool hsm unlock`"
            ));
        }
    }
    outcome
}

/// Makes one HSM daemon stop dispatching requests, and waits up to `wait` for its running requests. Returns
/// the number that are still running. `before` is the daemon's status before the hold.
async fn hold(coordinator: &Api, before: &Status, wait: Duration) -> Result<u64> {
    let operation = format!("cannot drain the HSM coordinator of {}", before.fsname);
    let (path, mut body) = before.hold_for_stop();

    // A daemon that predates holds is locked instead, and cannot wait.
    if before.holds.is_none() {
        if !before.is_held_for_stop() {
            coordinator.post::<Value>(path, &body).await.context(operation)?;
        }
        return Ok(status(coordinator).await?.running.sum());
    }

    body["wait"] = wait.as_secs().into();
    let mut lost_since = None;
    loop {
        let error = match coordinator.post_waiting::<Drain>(path, &body, wait).await {
            Ok(drain) => return Ok(drain.running),
            Err(error) => error,
        };

        // Setting a hold is idempotent, so it can be repeated on the daemon that takes over.
        let expects_takeover = error.is_temporary() && before.failover.is_some();
        if !expects_takeover || lost_since.get_or_insert_with(Instant::now).elapsed() >= TAKEOVER_TIMEOUT {
            return Err(error).context(operation);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Returns the names of the file systems in the manager's configuration.
async fn configured_file_systems(manager: &Api) -> Result<Vec<String>> {
    let systems: Vec<FileSystemStatus> = manager.get("/api/v1/ha/file-systems").await?;
    Ok(systems.into_iter().filter(|system| system.configured).map(|system| system.name).collect())
}

/// The coordinators whose HSM work one command has begun to hold.
#[derive(Debug, Default)]
pub(crate) struct Held(Vec<Api>);

impl Held {
    /// Ends the holds, after the command has failed.
    pub(crate) async fn release(self, acting: &ChangeOptions) {
        let work = async {
            for coordinator in self.0 {
                match status(&coordinator).await {
                    Ok(status) => drop(release(&[(coordinator, status)], acting).await),
                    Err(why) => {
                        print_error(&format!("{why}\nHSM work may still be held; run `ctool hsm unlock`"))
                    }
                }
            }
        };
        unless_interrupted(work).await;
    }
}

impl HsmOptions {
    /// Returns the HSM daemons of the file system `name`, or of all file systems in the manager's
    /// configuration, each with its status. Only daemons on this host and those in the options are found, and
    /// none with `--no-hsm`.
    async fn coordinators(&self, manager: &Api, name: Option<&str>) -> Result<Vec<(Api, Status)>> {
        if self.no_hsm {
            return Ok(Vec::new());
        }
        let candidates = self.candidates(name)?;
        if candidates.is_empty() {
            return Ok(Vec::new());
        }
        let names = match name {
            Some(name) => vec![name.to_owned()],
            None => configured_file_systems(manager).await?,
        };

        let mut found: Vec<(Api, Status)> = Vec::new();
        let mut standby_errors = Vec::new();
        for coordinator in candidates {
            match coordinator.request::<Status>(Method::GET, STATUS_PATH, None, Duration::ZERO).await {
                Ok(status) if names.contains(&status.fsname) => {
                    // A standby leads to the active daemon, which may have been found already.
                    found.retain(|(_, other)| other.failover.is_none() || other.fsname != status.fsname);
                    found.push((coordinator, status));
                }
                Ok(_) => {}
                Err(Failure { error, kind: Some(ErrorKind::Standby), .. }) => standby_errors.push(error),
                Err(Failure { error, .. }) => return Err(query_failed(&error)),
            }
        }

        // A standby does not report its file system, so it may belong to any for which no daemon was found.
        if found.is_empty()
            && let Some(error) = standby_errors.first()
        {
            return Err(query_failed(error));
        }
        if found.len() < names.len() {
            for error in &standby_errors {
                print_error(&format!("skipping an HSM daemon: {error}"));
            }
        }
        Ok(found)
    }

    /// Returns a client for each daemon on this host that may serve `name`, and for each one in the options.
    fn candidates(&self, name: Option<&str>) -> Result<Vec<Api>> {
        let local = sockets(Path::new(DIRECTORY), HSM_PREFIX)
            .into_iter()
            .filter(|socket| socket.listens && name.is_none_or(|name| name == socket.fsname))
            .map(|socket| socket.path);
        let mut candidates: Vec<Api> = local
            .chain(self.hsm_socket.clone())
            .map(|path| Api::hsm(Some(path), None, self.certificate.clone()))
            .collect();

        for server in &self.hsm_server {
            let options =
                RemoteOptions { server: Some(server.clone()), certificate: self.certificate.clone() };
            candidates.extend(options.open(HSM_PORT)?.map(|remote| Api::hsm(None, Some(remote), None)));
        }
        Ok(candidates)
    }

    /// Drains HSM work before `request` is submitted. A dry run before and after the drain checks that the
    /// manager would accept the command. On failure or Ctrl-C, the holds that this call set are ended.
    pub(crate) async fn drain_for(
        &self,
        manager: &Api,
        request: &CommandRequest,
        name: Option<&str>,
        acting: &ChangeOptions,
    ) -> Result<Held, Outcome> {
        submit_dry_run(manager, request, acting).await?;

        let mut held = Held::default();
        let work = async {
            self.drain(manager, name, acting, &mut held).await.map_err(Outcome::failed)?;
            if held.0.is_empty() { Ok(()) } else { submit_dry_run(manager, request, acting).await.map(drop) }
        };
        let Err(outcome) = unless_interrupted(work).await.unwrap_or(Err(Outcome::Interrupted)) else {
            return Ok(held);
        };

        print_error("aborted; no target was stopped");
        held.release(acting).await;
        Err(outcome)
    }

    /// Holds the work of all coordinators and waits for their running requests. Adds the coordinators that
    /// were not already held to `held`. `held` is filled even if this function fails, so that the caller can
    /// end those holds.
    async fn drain(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &ChangeOptions,
        held: &mut Held,
    ) -> Result {
        let coordinators = self.coordinators(manager, name).await?;
        if coordinators.is_empty() && !self.no_hsm {
            print_notice(acting, &format!("this client itself drains no HSM work: {NO_COORDINATOR}"));
        }

        // Hold all coordinators before waiting for any, so that they drain at the same time.
        for (coordinator, status) in &coordinators {
            let notice = format!(
                "the HSM work of {} is held; waiting up to {} for {} running requests",
                status.fsname,
                span(self.hsm_wait),
                status.running.sum()
            );
            print_notice(acting, &notice);
            if !acting.dry_run && !status.is_held_for_stop() {
                // Record the hold first, because the request may take effect even if its response is lost.
                held.0.push(coordinator.clone());
                hold(coordinator, status, Duration::ZERO).await?;
            }
        }
        if acting.dry_run {
            return Ok(());
        }

        // Requests that outlast `--hsm-wait` do not prevent the stop. They continue after the start.
        let start = Instant::now();
        for (coordinator, status) in &coordinators {
            let running = self.wait_until_idle(coordinator, status, start).await?;
            if running > 0 {
                print_notice(
                    acting,
                    &format!("{running} HSM requests of {} are still running", status.fsname),
                );
            }
        }
        Ok(())
    }

    /// Waits until a coordinator has no running requests, but at most until `--hsm-wait` after `start`.
    /// Returns the number of requests that are still running.
    async fn wait_until_idle(&self, coordinator: &Api, status: &Status, start: Instant) -> Result<u64> {
        loop {
            let time_left = self.hsm_wait.saturating_sub(start.elapsed());
            let running = hold(coordinator, status, time_left.min(LONG_POLL_TIMEOUT)).await?;
            if running == 0 || start.elapsed() >= self.hsm_wait {
                return Ok(running);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Resumes HSM work after a start command, if the command is known to have succeeded.
    pub(crate) async fn resume(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &ChangeOptions,
        outcome: Outcome,
    ) -> Outcome {
        // Requests that are dispatched before the targets run would only fail.
        if outcome != Outcome::Done || acting.no_wait {
            return self.warn_if_held(manager, name, acting, outcome).await;
        }
        unless_interrupted(self.release_all(manager, name, acting)).await.unwrap_or(Outcome::Interrupted)
    }

    async fn release_all(&self, manager: &Api, name: Option<&str>, acting: &ChangeOptions) -> Outcome {
        let hint = format!("HSM work that a stop has held stays held until the next {}", start_command(name));
        let coordinators = match self.coordinators(manager, name).await {
            Ok(coordinators) => coordinators,
            Err(error) => {
                return Outcome::failed(format!("{error}\nthis does not affect the targets; {hint}"));
            }
        };

        // A hold survives a restart, and the coordinator may be down because it could not mount the file
        // system yet.
        if coordinators.is_empty() && !self.no_hsm {
            print_notice(acting, &format!("HSM: {NO_COORDINATOR}; {hint}"));
        }
        release(&coordinators, acting).await
    }

    /// Warns about the coordinators that stay held, and returns `outcome`.
    pub(crate) async fn warn_if_held(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &ChangeOptions,
        outcome: Outcome,
    ) -> Outcome {
        if !acting.dry_run
            && let Some(Ok(all)) = unless_interrupted(self.coordinators(manager, name)).await
        {
            for (_, status) in all.iter().filter(|(_, status)| status.release_after_stop().is_some()) {
                print_error(&format!(
                    "the HSM work of {} stays held; after all running commands have completed, resume it \
                     with {}",
                    status.fsname,
                    start_command(name)
                ));
            }
        }
        outcome
    }
}
