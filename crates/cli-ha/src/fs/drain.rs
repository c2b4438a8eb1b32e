//! Drains HSM work before a file system stops, and resumes it after the start.
//!
//! The HSM daemon does the drain. Its hold lasts while the file system is stopped, so that queued requests are
//! not dispatched only to fail.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coordinatool_base::api_error::ErrorKind;
use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::{Api, ApiError, Failure};
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::daemons::sockets;
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_cli_common::text::{duration, span};
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_core::ops::{Drain, Status};
use coordinatool_http_client::address::HSM_PORT;
use hyper::Method;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::act::{Order, submit_dry_run, unless_interrupted};
use crate::options::Acting;
use crate::{Outcome, act};

const HEADING: &str = "HSM";
const NO_COORDINATOR: &str = "no HSM coordinator was found (use --hsm-server for one on another host)";
const STATUS_PATH: &str = "/api/v1/hsm/status";
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long the daemon may wait for running requests before it responds.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a hold is repeated after the connection to a daemon with standbys has failed.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(15);

/// The options that select the HSM coordinators to drain, in addition to those on this host.
#[derive(Debug, Args)]
pub struct HsmOptions {
    /// HSM coordinator on another host, or a comma-separated list of failover peers (repeatable); those on this host are found automatically
    #[arg(long, value_name = "HOST[:PORT]", help_heading = HEADING)]
    pub hsm_server: Vec<String>,
    /// Socket of a local HSM coordinator outside /run/coordinatool (repeatable)
    #[arg(long, value_name = "PATH", help_heading = HEADING)]
    pub hsm_socket: Vec<PathBuf>,
    /// How long to wait for running HSM requests; unfinished requests continue after the start
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration, help_heading = HEADING)]
    pub hsm_wait: Duration,
    /// Do not contact HSM coordinators; the manager still drains those in its own configuration
    #[arg(long, conflicts_with_all = ["hsm_server", "hsm_socket"], help_heading = HEADING)]
    pub no_hsm: bool,
    /// The global `--certificate`, which also applies to `--hsm-server`.
    #[arg(from_global)]
    pub certificate: Option<PathBuf>,
}

fn print_notice(acting: &Acting, text: &str) {
    act::print_notice(acting, &format!("{}{text}", if acting.dry_run { "would: " } else { "" }));
}

/// Returns the command line that starts the targets and resumes HSM work, for messages.
fn start_command(name: Option<&str>) -> String {
    let start = name.map_or("site start".to_owned(), |name| format!("fs start {name}"));
    format!("`ctool {start}`")
}

fn query_failed(error: &ApiError) -> String {
    format!("cannot query an HSM coordinator: {error}; pass --no-hsm to proceed without it")
}

async fn status(coordinator: &Api) -> Result<Status, String> {
    coordinator.get(STATUS_PATH).await.map_err(|error| query_failed(&error))
}

/// Ends the hold of a stop on all coordinators, even if that fails for one of them.
async fn release(all: &[(Api, Status)], acting: &Acting) -> Outcome {
    let mut outcome = Outcome::Done;
    for (coordinator, status) in all {
        let name = &status.fsname;
        let answer = match status.release_after_stop() {
            Some(_) if acting.dry_run => Some(Ok(Value::Null)),
            Some((path, body)) => Some(coordinator.post::<Value>(path, &body).await),
            None => None,
        };
        match answer {
            Some(Ok(_)) => print_notice(acting, &format!("the hold on the HSM work of {name} is ended")),
            Some(Err(error)) => {
                outcome = Outcome::failed(format!(
                    "cannot end the hold on the HSM work of {name}: {error}; run `ctool hsm unlock`"
                ));
            }
            None => {}
        }
        if status.holds.is_some() && status.alerts.iter().any(|alert| alert.kind == "locked") {
            print_error(&format!(
                "the HSM coordinator of {name} stays locked by an operator; to unlock it, run `ctool hsm unlock`"
            ));
        }
    }
    outcome
}

/// Holds the HSM work of one coordinator, and waits up to `wait` for its running requests. Returns their number.
async fn hold(coordinator: &Api, before: &Status, wait: Duration) -> Result<u64, String> {
    let failed = |error| format!("cannot drain the HSM coordinator of {}: {error}", before.fsname);
    let (path, mut body) = before.hold_for_stop();
    if before.holds.is_some() {
        body["wait"] = wait.as_secs().into();
        let mut lost_since = None;
        loop {
            match coordinator.post_waiting::<Drain>(path, &body, wait).await {
                // Setting a hold is idempotent, so it can be repeated on the daemon that takes over.
                Err(error)
                    if error.is_temporary()
                        && before.failover.is_some()
                        && lost_since.get_or_insert_with(Instant::now).elapsed() < TAKEOVER_TIMEOUT =>
                {
                    sleep(POLL_INTERVAL).await;
                }
                result => return Ok(result.map_err(failed)?.running),
            }
        }
    }
    // The daemon predates holds, so it is locked instead, and cannot wait.
    if !before.is_held_for_stop() {
        coordinator.post::<Value>(path, &body).await.map_err(failed)?;
    }
    Ok(status(coordinator).await?.running.sum())
}

/// The coordinators whose HSM work one command has begun to hold.
#[derive(Debug, Default)]
pub(super) struct Held(Vec<Api>);

impl Held {
    /// Ends the holds, after the command has failed.
    pub(super) async fn release(self, acting: &Acting) {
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
    /// Returns the coordinators of the file system `name`, or of all file systems in the manager's
    /// configuration.
    async fn coordinators(&self, manager: &Api, name: Option<&str>) -> Result<Vec<(Api, Status)>, String> {
        if self.no_hsm {
            return Ok(Vec::new());
        }
        let local = sockets(Path::new(DIRECTORY), HSM_PREFIX).into_iter().filter(|socket| socket.listens);
        let local =
            local.filter(|socket| name.is_none_or(|name| name == socket.fsname)).map(|socket| socket.path);
        let mut all: Vec<Api> = local
            .chain(self.hsm_socket.clone())
            .map(|path| Api::hsm(Some(path), None, self.certificate.clone()))
            .collect();
        for server in &self.hsm_server {
            let options =
                RemoteOptions { server: Some(server.clone()), certificate: self.certificate.clone() };
            all.extend(options.open(HSM_PORT)?.map(|remote| Api::hsm(None, Some(remote), None)));
        }
        if all.is_empty() {
            return Ok(Vec::new());
        }
        let names = match name {
            Some(name) => vec![name.to_owned()],
            None => {
                let systems = manager.get::<Vec<FileSystemStatus>>("/api/v1/ha/file-systems").await;
                let systems = systems.map_err(|error| error.to_string())?.into_iter();
                systems.filter(|system| system.configured).map(|system| system.name).collect()
            }
        };
        let mut found: Vec<(Api, Status)> = Vec::new();
        let mut standbys = Vec::new();
        for coordinator in all {
            match coordinator.request::<Status>(Method::GET, STATUS_PATH, None, Duration::ZERO).await {
                Ok(status) if names.contains(&status.fsname) => {
                    // A standby leads to the active daemon, which may have been found already.
                    found.retain(|(_, other)| other.failover.is_none() || other.fsname != status.fsname);
                    found.push((coordinator, status));
                }
                Ok(_) => {}
                Err(Failure { error, kind: Some(ErrorKind::Standby) }) => standbys.push(error),
                Err(Failure { error, .. }) => return Err(query_failed(&error)),
            }
        }
        // A standby does not report its file system, so it may belong to any for which no daemon was found.
        if let Some(error) = standbys.first().filter(|_| found.is_empty()) {
            return Err(query_failed(error));
        }
        for error in standbys.iter().filter(|_| found.len() < names.len()) {
            print_error(&format!("skipping an HSM daemon: {error}"));
        }
        Ok(found)
    }

    /// Drains HSM work before `order` is submitted. A dry run before and after the drain checks that the
    /// manager would accept the command. On failure or Ctrl-C, the holds that this call set are ended.
    pub(super) async fn drain_for(
        &self,
        manager: &Api,
        order: &Order,
        name: Option<&str>,
        acting: &Acting,
    ) -> Result<Held, Outcome> {
        submit_dry_run(manager, order, acting).await?;
        let mut held = Held::default();
        let work = async {
            self.drain(manager, name, acting, &mut held).await.map_err(Outcome::failed)?;
            if held.0.is_empty() { Ok(()) } else { submit_dry_run(manager, order, acting).await.map(drop) }
        };
        let Err(outcome) = unless_interrupted(work).await.unwrap_or(Err(Outcome::Interrupted)) else {
            return Ok(held);
        };
        print_error("aborted; no target was stopped");
        held.release(acting).await;
        Err(outcome)
    }

    /// Holds the work of all coordinators and waits for their running requests. Adds the coordinators that were
    /// not already held to `held`.
    async fn drain(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        held: &mut Held,
    ) -> Result<(), String> {
        let all = self.coordinators(manager, name).await?;
        if all.is_empty() && !self.no_hsm {
            print_notice(acting, &format!("this client itself drains no HSM work: {NO_COORDINATOR}"));
        }
        for (coordinator, status) in &all {
            let name = &status.fsname;
            let running = status.running.sum();
            let wait = span(self.hsm_wait);
            print_notice(
                acting,
                &format!(
                    "the HSM work of {name} is held; waiting up to {wait} for {running} running requests"
                ),
            );
            if !acting.dry_run && !status.is_held_for_stop() {
                // Record the hold first, because the request may take effect even if its response is lost.
                held.0.push(coordinator.clone());
                hold(coordinator, status, Duration::ZERO).await?;
            }
        }
        let began = Instant::now();
        for (coordinator, status) in all.iter().filter(|_| !acting.dry_run) {
            loop {
                let left = self.hsm_wait.saturating_sub(began.elapsed());
                match hold(coordinator, status, left.min(LONG_POLL_TIMEOUT)).await? {
                    0 => break,
                    running if began.elapsed() >= self.hsm_wait => {
                        let name = &status.fsname;
                        break print_notice(
                            acting,
                            &format!("{running} HSM requests of {name} are still running"),
                        );
                    }
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        }
        Ok(())
    }

    /// Resumes HSM work after a start command, if the command is known to have succeeded.
    pub(super) async fn resume(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        outcome: Outcome,
    ) -> Outcome {
        if outcome != Outcome::Done || acting.no_wait {
            return self.warn_if_held(manager, name, acting, outcome).await;
        }
        let hint = format!("HSM work that a stop has held stays held until the next {}", start_command(name));
        let work = async {
            match self.coordinators(manager, name).await {
                Err(why) => Outcome::failed(format!("{why}\nthis does not affect the targets; {hint}")),
                // A hold survives a restart, and the coordinator may be down because it could not mount the
                // file system yet.
                Ok(all) if all.is_empty() && !self.no_hsm => {
                    print_notice(acting, &format!("HSM: {NO_COORDINATOR}; {hint}"));
                    Outcome::Done
                }
                Ok(all) => release(&all, acting).await,
            }
        };
        unless_interrupted(work).await.unwrap_or(Outcome::Interrupted)
    }

    /// Warns about the coordinators that stay held, and returns `outcome`.
    pub(super) async fn warn_if_held(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        outcome: Outcome,
    ) -> Outcome {
        if !acting.dry_run
            && let Some(Ok(all)) = unless_interrupted(self.coordinators(manager, name)).await
        {
            for (_, status) in all.iter().filter(|(_, status)| status.release_after_stop().is_some()) {
                print_error(&format!(
                    "the HSM work of {} stays held; after all running commands have completed, resume it with {}",
                    status.fsname,
                    start_command(name)
                ));
            }
        }
        outcome
    }
}
