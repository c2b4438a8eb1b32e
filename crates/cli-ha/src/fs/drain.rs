//! Drains HSM work before a file system stops, and resumes it after the start.
//!
//! The HSM coordinator is locked, so that running requests can complete and queued requests are not
//! dispatched only to fail.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::print_error;
use coordinatool_cli_common::daemons::sockets;
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_cli_common::text::{duration, span};
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_core::ops::{Lock, Status};
use coordinatool_http_client::address::HSM_PORT;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::act::{Order, submit_dry_run, unless_interrupted};
use crate::options::Acting;
use crate::{Outcome, act};

const HEADING: &str = "HSM";
const NO_COORDINATOR: &str = "no HSM coordinator was found (use --hsm-server for one on another host)";
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The options that select the HSM coordinators to drain, in addition to those on this host.
#[derive(Debug, Args)]
pub struct HsmOptions {
    /// HSM coordinator on another host (repeatable); those on this host are found automatically
    #[arg(long, value_name = "HOST[:PORT]", help_heading = HEADING)]
    pub hsm_server: Vec<String>,
    /// Socket of a local HSM coordinator outside /run/coordinatool (repeatable)
    #[arg(long, value_name = "PATH", help_heading = HEADING)]
    pub hsm_socket: Vec<PathBuf>,
    /// How long to wait for running HSM requests; unfinished requests continue after the start
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration, help_heading = HEADING)]
    pub hsm_wait: Duration,
    /// Do not lock or unlock HSM coordinators
    #[arg(long, conflicts_with_all = ["hsm_server", "hsm_socket"], help_heading = HEADING)]
    pub no_hsm: bool,
    /// The global `--certificate`, which also applies to `--hsm-server`.
    #[arg(from_global)]
    pub certificate: Option<PathBuf>,
}

fn print_notice(acting: &Acting, text: &str) {
    act::print_notice(acting, &format!("{}{text}", if acting.dry_run { "would: " } else { "" }));
}

/// Returns the command line that starts the targets and unlocks the coordinators, for messages.
fn start_command(name: Option<&str>) -> String {
    let start = name.map_or("site start".to_owned(), |name| format!("fs start {name}"));
    format!("`ctool {start}`")
}

async fn status(coordinator: &Api) -> Result<Status, String> {
    let failed =
        |error| format!("cannot query an HSM coordinator: {error}; pass --no-hsm to proceed without it");
    coordinator.get("/api/v1/hsm/status").await.map_err(failed)
}

async fn set_lock(coordinator: &Api, name: &str, lock: Lock) -> Result<(), String> {
    let answer = coordinator.post::<Value>("/api/v1/hsm/lock", &json!({ "lock": lock })).await;
    answer.map(drop).map_err(|error| {
        format!("cannot pause or resume dispatching on the HSM coordinator of {name}: {error}")
    })
}

/// Unlocks all coordinators, even if unlocking one of them fails.
async fn unlock(all: &[(Api, String)], acting: &Acting) -> Outcome {
    let mut outcome = Outcome::Done;
    for (coordinator, name) in all {
        match if acting.dry_run { Ok(()) } else { set_lock(coordinator, name, Lock::Unlocked).await } {
            Ok(()) => print_notice(acting, &format!("the HSM coordinator of {name} is unlocked")),
            Err(why) => outcome = Outcome::failed(format!("{why}; the coordinator may still be locked")),
        }
    }
    outcome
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
        let mut all: Vec<Api> = local.chain(self.hsm_socket.clone()).map(|path| Api::new(&path)).collect();
        for server in &self.hsm_server {
            let options =
                RemoteOptions { server: Some(server.clone()), certificate: self.certificate.clone() };
            all.extend(options.open(HSM_PORT)?.map(Api::remote));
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
        let mut found = Vec::new();
        for coordinator in all {
            let status = status(&coordinator).await?;
            if names.contains(&status.fsname) {
                found.push((coordinator, status));
            }
        }
        Ok(found)
    }

    /// Drains HSM work before `order` is submitted. A dry run before and after the drain checks that the
    /// manager would accept the command. On failure or Ctrl-C, the coordinators that this call locked are
    /// unlocked again.
    pub(super) async fn drain_for(
        &self,
        manager: &Api,
        order: &Order,
        name: Option<&str>,
        acting: &Acting,
    ) -> Result<(), Outcome> {
        submit_dry_run(manager, order, acting).await?;
        let mut locked = Vec::new();
        let work = async {
            self.drain(manager, name, acting, &mut locked).await.map_err(Outcome::failed)?;
            if locked.is_empty() { Ok(()) } else { submit_dry_run(manager, order, acting).await.map(drop) }
        };
        let result = unless_interrupted(work).await.unwrap_or(Err(Outcome::Interrupted));
        if result.is_err() {
            print_error("aborted; no target was stopped");
            unless_interrupted(unlock(&locked, acting)).await;
        }
        result
    }

    /// Locks the coordinators and waits for their running requests. Appends the coordinators that were not
    /// already locked to `locked`.
    async fn drain(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        locked: &mut Vec<(Api, String)>,
    ) -> Result<(), String> {
        let all = self.coordinators(manager, name).await?;
        if all.is_empty() && !self.no_hsm {
            print_notice(acting, &format!("HSM work is not drained: {NO_COORDINATOR}"));
        }
        for (coordinator, status) in &all {
            let name = &status.fsname;
            let running = status.running.sum();
            let wait = span(self.hsm_wait);
            print_notice(
                acting,
                &format!(
                    "the HSM coordinator of {name} is locked; waiting up to {wait} for {running} \
                     running requests"
                ),
            );
            if !acting.dry_run && status.lock == Lock::Unlocked {
                // Record the lock first, because the request may take effect even if its response is lost.
                locked.push((coordinator.clone(), name.clone()));
                set_lock(coordinator, name, Lock::Locked).await?;
            }
        }
        let began = Instant::now();
        for (coordinator, _) in all.iter().filter(|_| !acting.dry_run) {
            loop {
                let Status { fsname, running, .. } = status(coordinator).await?;
                match running.sum() {
                    0 => break,
                    left if began.elapsed() >= self.hsm_wait => {
                        break print_notice(
                            acting,
                            &format!("{left} HSM requests of {fsname} are still running"),
                        );
                    }
                    _ => sleep(POLL_INTERVAL).await,
                }
            }
        }
        Ok(())
    }

    /// Unlocks the coordinators after a start command, if the command is known to have succeeded.
    pub(super) async fn resume(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        outcome: Outcome,
    ) -> Outcome {
        if outcome != Outcome::Done || acting.no_wait {
            return self.warn_if_locked(manager, name, acting, outcome).await;
        }
        let lock_hint = format!("a locked coordinator stays locked until the next {}", start_command(name));
        let work = async {
            match self.coordinators(manager, name).await {
                Err(why) => Outcome::failed(format!("{why}\nthis does not affect the targets; {lock_hint}")),
                // A lock survives a restart, and the coordinator may be down because it could not mount the
                // file system yet.
                Ok(all) if all.is_empty() && !self.no_hsm => {
                    print_notice(acting, &format!("HSM: {NO_COORDINATOR}; {lock_hint}"));
                    Outcome::Done
                }
                Ok(all) => unlock(&only_locked(all), acting).await,
            }
        };
        unless_interrupted(work).await.unwrap_or(Outcome::Interrupted)
    }

    /// Warns about the coordinators that stay locked, and returns `outcome`.
    pub(super) async fn warn_if_locked(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        outcome: Outcome,
    ) -> Outcome {
        if !acting.dry_run
            && let Some(Ok(all)) = unless_interrupted(self.coordinators(manager, name)).await
        {
            for (_, system) in only_locked(all) {
                print_error(&format!(
                    "the HSM coordinator of {system} stays locked; after all running commands have \
                         completed, unlock it with {}",
                    start_command(name)
                ));
            }
        }
        outcome
    }
}

fn only_locked(all: Vec<(Api, Status)>) -> Vec<(Api, String)> {
    let locked = all.into_iter().filter(|(_, status)| status.lock == Lock::Locked);
    locked.map(|(coordinator, status)| (coordinator, status.fsname)).collect()
}
