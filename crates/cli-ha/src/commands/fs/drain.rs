//! Drains HSM work before a file system stops, and resumes it after the start.
//!
//! The HSM daemon does the drain. A *hold* is a named reason for which it dispatches no requests. The hold of
//! a stop lasts while the file system is stopped, so that queued requests are not dispatched only to fail.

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
use coordinatool_ha_api::file_system::status::FileSystemStatus;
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
/// How long the request to stop dispatching is retried after a connection failure, if the daemon has
/// standbys.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(15);

fn print_notice(change_options: &ChangeOptions, text: &str) {
    progress::print_notice(
        change_options,
        &format!("{}{text}", if change_options.dry_run { "would: " } else { "" }),
    );
}

/// Returns the command line that starts the targets and resumes HSM work, for messages.
fn start_command(fsname: Option<&str>) -> String {
    let start = fsname.map_or("site start".to_owned(), |fsname| format!("fs start {fsname}"));
    format!("`ctool {start}`")
}

fn query_failed(error: &ApiError) -> Error {
    format!("cannot query an HSM coordinator: {error}; pass --no-hsm to proceed without the coordinator")
        .into()
}

async fn query_status(daemon: &Api) -> Result<Status> {
    daemon.get(STATUS_PATH).await.map_err(|error| query_failed(&error))
}

/// Ends the hold that a stop has put on each HSM daemon, so that it dispatches requests again. A failure for
/// one daemon does not stop the others.
async fn end_holds(daemons: &[(Api, Status)], change_options: &ChangeOptions) -> Outcome {
    let mut outcome = Outcome::Done;
    for (daemon, status) in daemons {
        if let Err(error) = end_hold(daemon, status, change_options).await {
            outcome = Outcome::failed(format!(
                "cannot end the hold on the HSM work of {}: {error}; run `ctool hsm unlock`",
                status.fsname
            ));
        }
        warn_if_locked_by_operator(status);
    }
    outcome
}

async fn end_hold(daemon: &Api, status: &Status, change_options: &ChangeOptions) -> Result<(), ApiError> {
    // Send nothing unless dispatching was suspended for a stop of the file system.
    let Some((path, body)) = status.release_after_stop() else { return Ok(()) };
    if !change_options.dry_run {
        daemon.post::<Value>(path, &body).await?;
    }
    print_notice(
        change_options,
        &format!("the hold that suspended the HSM work of {} has ended", status.fsname),
    );
    Ok(())
}

/// Warns if an operator has locked the daemon. Starting the file system does not end that lock; only the
/// operator can.
fn warn_if_locked_by_operator(status: &Status) {
    let is_locked = status.alerts.iter().any(|alert| AlertKind::from_name(&alert.kind) == AlertKind::Locked);
    if is_locked && supports_holds(status) {
        print_error(&format!(
            "the HSM coordinator of {} stays locked, because an operator has locked it; to unlock it, run \
             `ctool hsm unlock`",
            status.fsname
        ));
    }
}

/// Returns whether the daemon supports holds, which are named reasons to dispatch no requests. A daemon of an
/// earlier release does not, and is locked instead before a file system stops.
fn supports_holds(status: &Status) -> bool {
    status.holds.is_some()
}

/// Makes one HSM daemon stop dispatching requests, and waits up to `wait` for its running requests. Returns
/// the number that are still running. A daemon of an earlier release is locked instead, without a wait.
/// `before` is the daemon's status before the hold.
async fn set_hold(daemon: &Api, before: &Status, wait: Duration) -> Result<u64> {
    let operation = format!("cannot drain the HSM coordinator of {}", before.fsname);
    let (path, mut body) = before.hold_for_stop();

    // A daemon of an earlier release is locked instead. The lock request cannot wait for running HSM
    // requests.
    if !supports_holds(before) {
        if !before.is_held_for_stop() {
            daemon.post::<Value>(path, &body).await.context(operation)?;
        }
        return Ok(query_status(daemon).await?.running.sum());
    }

    body["wait"] = wait.as_secs().into();
    let mut lost_since = None;
    loop {
        let error = match daemon.post_waiting::<Drain>(path, &body, wait).await {
            Ok(drain) => return Ok(drain.running),
            Err(error) => error,
        };

        // The request to stop dispatching is idempotent, so it can be repeated on the daemon that takes over.
        let has_standbys = before.failover.is_some();
        let first_error_at = *lost_since.get_or_insert_with(Instant::now);
        if !error.is_temporary() || !has_standbys || first_error_at.elapsed() >= TAKEOVER_TIMEOUT {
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

/// The daemons on which this command has set a hold, which stops them from dispatching requests.
#[derive(Debug, Default)]
pub(crate) struct NewHolds {
    daemons: Vec<Api>,
}

impl NewHolds {
    /// Lets the daemons dispatch requests again, after the command has failed.
    pub(crate) async fn end(self, change_options: &ChangeOptions) {
        let work = async {
            for daemon in self.daemons {
                match query_status(&daemon).await {
                    Ok(status) => drop(end_holds(&[(daemon, status)], change_options).await),
                    Err(why) => print_error(&format!(
                        "{why}\nHSM work may still be held; to resume it, run `ctool hsm unlock`"
                    )),
                }
            }
        };
        unless_interrupted(work).await;
    }
}

impl HsmOptions {
    /// Returns the HSM daemons of the file system `fsname`, or of all file systems in the manager's
    /// configuration, each with its status. Only daemons on this host and those in the options are found, and
    /// none with `--no-hsm`.
    async fn find_daemons(&self, manager: &Api, fsname: Option<&str>) -> Result<Vec<(Api, Status)>> {
        if self.no_hsm {
            return Ok(Vec::new());
        }
        let candidates = self.candidates(fsname)?;
        if candidates.is_empty() {
            return Ok(Vec::new());
        }
        let wanted_fsnames = match fsname {
            Some(fsname) => vec![fsname.to_owned()],
            None => configured_file_systems(manager).await?,
        };

        let mut found: Vec<(Api, Status)> = Vec::new();
        let mut standby_errors = Vec::new();
        for daemon in candidates {
            match daemon.request::<Status>(Method::GET, STATUS_PATH, None, Duration::ZERO).await {
                Ok(status) if wanted_fsnames.contains(&status.fsname) => {
                    // A query to a standby is redirected to the active daemon, which may be in `found`
                    // already.
                    found.retain(|(_, other)| other.failover.is_none() || other.fsname != status.fsname);
                    found.push((daemon, status));
                }
                // This daemon serves another file system.
                Ok(_) => {}
                Err(Failure { error, kind: Some(ErrorKind::Standby), .. }) => standby_errors.push(error),
                Err(Failure { error, .. }) => return Err(query_failed(&error)),
            }
        }

        // A standby does not report its file system. It may therefore belong to any file system for which no
        // daemon was found.
        if found.is_empty()
            && let Some(error) = standby_errors.first()
        {
            return Err(query_failed(error));
        }
        // At least one daemon was found. So only warn about each standby whose active daemon is unreachable.
        if found.len() < wanted_fsnames.len() {
            for error in &standby_errors {
                print_error(&format!("skipping an HSM daemon: {error}"));
            }
        }
        Ok(found)
    }

    /// Returns a client for each daemon on this host that may serve `fsname`, and for each one in the
    /// options.
    fn candidates(&self, fsname: Option<&str>) -> Result<Vec<Api>> {
        let local = sockets(Path::new(DIRECTORY), HSM_PREFIX)
            .into_iter()
            .filter(|socket| socket.listens && fsname.is_none_or(|wanted| wanted == socket.fsname))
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

    /// Drains HSM work before `request` is submitted, by setting a hold on each daemon. A hold stops a daemon
    /// from dispatching requests. A dry run before and after the drain checks that the manager would accept
    /// the command. On failure or Ctrl-C, this call ends the holds that it has set.
    ///
    /// Returns the new holds, so that the caller can end them if the command fails. If the call fails, it has
    /// already printed the error.
    pub(crate) async fn drain_before(
        &self,
        manager: &Api,
        request: &CommandRequest,
        fsname: Option<&str>,
        change_options: &ChangeOptions,
    ) -> Result<NewHolds, Outcome> {
        submit_dry_run(manager, request, change_options).await?;

        let mut new_holds = NewHolds::default();
        let work = async {
            self.drain(manager, fsname, change_options, &mut new_holds).await.map_err(Outcome::failed)?;
            if new_holds.daemons.is_empty() {
                Ok(())
            } else {
                submit_dry_run(manager, request, change_options).await.map(drop)
            }
        };
        let Err(outcome) = unless_interrupted(work).await.unwrap_or(Err(Outcome::Interrupted)) else {
            return Ok(new_holds);
        };

        print_error("aborted; no target was stopped");
        new_holds.end(change_options).await;
        Err(outcome)
    }

    /// Makes the daemons stop dispatching requests, and waits for their running requests. Adds the daemons
    /// that had no hold yet to `new_holds`, even if it fails, so that the caller can end those holds.
    async fn drain(
        &self,
        manager: &Api,
        fsname: Option<&str>,
        change_options: &ChangeOptions,
        new_holds: &mut NewHolds,
    ) -> Result {
        let daemons = self.find_daemons(manager, fsname).await?;
        if daemons.is_empty() && !self.no_hsm {
            print_notice(
                change_options,
                &format!(
                    "this command will not drain any HSM work, because {NO_COORDINATOR}; if the HA configuration \
                     lists HSM daemons, the HA manager will drain those daemons itself"
                ),
            );
        }

        // Stop the dispatching on all daemons before waiting for any, so that they drain at the same time.
        for (daemon, status) in &daemons {
            let notice = format!(
                "the HSM work of {} is held (no more requests are dispatched); waiting up to {} for {} \
                 running requests",
                status.fsname,
                span(self.hsm_wait),
                status.running.sum()
            );
            print_notice(change_options, &notice);
            if !change_options.dry_run && !status.is_held_for_stop() {
                // Add the daemon to `new_holds` first, because the request may take effect even if its
                // response is lost.
                new_holds.daemons.push(daemon.clone());
                let no_wait = Duration::ZERO;
                set_hold(daemon, status, no_wait).await?;
            }
        }
        if change_options.dry_run {
            return Ok(());
        }

        // Requests that still run after `--hsm-wait` do not prevent the stop. They continue when the file
        // system is started again.
        let start = Instant::now();
        for (daemon, status) in &daemons {
            let running = self.wait_until_idle(daemon, status, start).await?;
            if running > 0 {
                print_notice(
                    change_options,
                    &format!("{running} HSM requests of {} are still running", status.fsname),
                );
            }
        }
        Ok(())
    }

    /// Waits until a coordinator has no running requests, but at most until `--hsm-wait` after `start`.
    /// Returns the number of requests that are still running.
    async fn wait_until_idle(&self, daemon: &Api, status: &Status, start: Instant) -> Result<u64> {
        loop {
            let time_left = self.hsm_wait.saturating_sub(start.elapsed());
            let running = set_hold(daemon, status, time_left.min(LONG_POLL_TIMEOUT)).await?;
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
        fsname: Option<&str>,
        change_options: &ChangeOptions,
        outcome: Outcome,
    ) -> Outcome {
        // Resume only if the targets are known to be running. Otherwise the dispatched requests would fail.
        if outcome != Outcome::Done || change_options.no_wait {
            return self.warn_if_held(manager, fsname, change_options, outcome).await;
        }
        unless_interrupted(self.end_all_holds(manager, fsname, change_options))
            .await
            .unwrap_or(Outcome::Interrupted)
    }

    async fn end_all_holds(
        &self,
        manager: &Api,
        fsname: Option<&str>,
        change_options: &ChangeOptions,
    ) -> Outcome {
        let hint = format!(
            "if HSM work was suspended when a file system was stopped, the work stays held until the next \
             {}",
            start_command(fsname)
        );
        let daemons = match self.find_daemons(manager, fsname).await {
            Ok(daemons) => daemons,
            Err(error) => {
                return Outcome::failed(format!("{error}\nthis does not affect the targets; {hint}"));
            }
        };

        // Print a notice if no daemon was found. The daemon may be down because it could not mount the file
        // system yet. After its restart, it would still dispatch no requests.
        if daemons.is_empty() && !self.no_hsm {
            print_notice(change_options, &format!("HSM: {NO_COORDINATOR}; {hint}"));
        }
        end_holds(&daemons, change_options).await
    }

    /// Warns about each HSM daemon whose dispatching is still suspended for the stop, and returns `outcome`.
    pub(crate) async fn warn_if_held(
        &self,
        manager: &Api,
        fsname: Option<&str>,
        change_options: &ChangeOptions,
        outcome: Outcome,
    ) -> Outcome {
        if !change_options.dry_run
            && let Some(Ok(all)) = unless_interrupted(self.find_daemons(manager, fsname)).await
        {
            for (_, status) in all.iter().filter(|(_, status)| status.release_after_stop().is_some()) {
                print_error(&format!(
                    "the HSM work of {} stays held; wait until all running HA commands have completed, then \
                     resume the HSM work with {}",
                    status.fsname,
                    start_command(fsname)
                ));
            }
        }
        outcome
    }
}
