//! HSM work around a stop of its file system: the coordinator is locked, so that what runs can end and nothing new fails.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use coordinatool_base::sockets::{DIRECTORY, HSM_PREFIX};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::console::complain;
use coordinatool_cli_common::daemons::sockets;
use coordinatool_cli_common::remote::RemoteOptions;
use coordinatool_cli_common::text::{duration, span};
use coordinatool_ha_model::file_system::status::FileSystemStatus;
use coordinatool_hsm_core::ops::{Lock, Status};
use coordinatool_http_client::address::HSM_PORT;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::act::{Order, try_out, unless_interrupted};
use crate::options::Acting;
use crate::{Outcome, act};

const HEADING: &str = "HSM";
const NONE: &str = "no coordinator was found (--hsm-server names one on another host)";
const LOOK: Duration = Duration::from_millis(500);

/// Which coordinators there are beside those on this host.
#[derive(Debug, Args)]
pub struct HsmOptions {
    /// An HSM coordinator on another host (repeatable); those on this one are found
    #[arg(long, value_name = "HOST[:PORT]", help_heading = HEADING)]
    pub hsm_server: Vec<String>,
    /// One on this host whose socket is not in /run/coordinatool (repeatable)
    #[arg(long, value_name = "PATH", help_heading = HEADING)]
    pub hsm_socket: Vec<PathBuf>,
    /// How long requests that run are waited for; the rest is taken up again after the start
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = duration, help_heading = HEADING)]
    pub hsm_wait: Duration,
    /// Leave HSM coordinators alone
    #[arg(long, conflicts_with_all = ["hsm_server", "hsm_socket"], help_heading = HEADING)]
    pub no_hsm: bool,
    /// The common option, for --hsm-server.
    #[arg(from_global)]
    pub certificate: Option<PathBuf>,
}

fn tell(acting: &Acting, text: &str) {
    act::tell(acting, &format!("{}{text}", if acting.dry_run { "would: " } else { "" }));
}

/// The command that unlocks.
fn start_of(name: Option<&str>) -> String {
    let start = name.map_or("site start".to_owned(), |name| format!("fs start {name}"));
    format!("`coordinatool-client {start}`")
}

async fn status(coordinator: &Api) -> Result<Status, String> {
    let failed = |error| format!("an HSM coordinator: {error}; --no-hsm goes on without it");
    coordinator.get("/api/v1/hsm/status").await.map_err(failed)
}

async fn set(coordinator: &Api, name: &str, lock: Lock) -> Result<(), String> {
    let answer = coordinator.post::<Value>("/api/v1/hsm/lock", &json!({ "lock": lock })).await;
    answer.map(drop).map_err(|error| format!("the HSM coordinator of {name}: {error}"))
}

/// Goes on after one that fails.
async fn unlock(all: &[(Api, String)], acting: &Acting) -> Outcome {
    let mut outcome = Outcome::Done;
    for (coordinator, name) in all {
        match if acting.dry_run { Ok(()) } else { set(coordinator, name, Lock::Unlocked).await } {
            Ok(()) => tell(acting, &format!("the HSM coordinator of {name} is unlocked")),
            Err(why) => outcome = Outcome::failed(format!("{why}; it may be locked still")),
        }
    }
    outcome
}

impl HsmOptions {
    /// The coordinators of one file system, or of all that the manager has.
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

    /// Drains for an order that the manager would accept, before and after. If it is not to be given, no lock of ours stays.
    pub(super) async fn drain_for(
        &self,
        manager: &Api,
        order: &Order,
        name: Option<&str>,
        acting: &Acting,
    ) -> Result<(), Outcome> {
        try_out(manager, order, acting).await?;
        let mut locked = Vec::new();
        let work = async {
            self.drain(manager, name, acting, &mut locked).await.map_err(Outcome::failed)?;
            if locked.is_empty() { Ok(()) } else { try_out(manager, order, acting).await.map(drop) }
        };
        let result = unless_interrupted(work).await.unwrap_or(Err(Outcome::Interrupted));
        if result.is_err() {
            complain("nothing was stopped");
            unless_interrupted(unlock(&locked, acting)).await;
        }
        result
    }

    /// Locks the coordinators, and waits for the requests that run. `locked` gets those that were not locked before.
    async fn drain(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        locked: &mut Vec<(Api, String)>,
    ) -> Result<(), String> {
        let all = self.coordinators(manager, name).await?;
        if all.is_empty() && !self.no_hsm {
            tell(acting, &format!("no HSM work is drained: {NONE}"));
        }
        for (coordinator, status) in &all {
            let name = &status.fsname;
            let running = status.running.sum();
            let wait = span(self.hsm_wait);
            tell(
                acting,
                &format!("the HSM coordinator of {name} is locked; {running} requests that run have {wait}"),
            );
            if !acting.dry_run && status.lock == Lock::Unlocked {
                // Before the request: it may arrive although its answer does not.
                locked.push((coordinator.clone(), name.clone()));
                set(coordinator, name, Lock::Locked).await?;
            }
        }
        let began = Instant::now();
        for (coordinator, _) in all.iter().filter(|_| !acting.dry_run) {
            loop {
                let Status { fsname, running, .. } = status(coordinator).await?;
                match running.sum() {
                    0 => break,
                    left if began.elapsed() >= self.hsm_wait => {
                        break tell(acting, &format!("{left} HSM requests of {fsname} still run"));
                    }
                    _ => sleep(LOOK).await,
                }
            }
        }
        Ok(())
    }

    /// After an order that starts: unlocks the coordinators if the targets are known to run.
    pub(super) async fn resume(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
        outcome: Outcome,
    ) -> Outcome {
        if outcome != Outcome::Done || acting.no_wait {
            return self.remind(manager, name, acting, outcome).await;
        }
        let again = format!("one that is locked stays so until the next {}", start_of(name));
        let work = async {
            match self.coordinators(manager, name).await {
                Err(why) => Outcome::failed(format!("{why}\nthe targets are not concerned; {again}")),
                // A lock lasts over a restart, and a coordinator may start only when it can mount the file system.
                Ok(all) if all.is_empty() && !self.no_hsm => {
                    tell(acting, &format!("HSM: {NONE}; {again}"));
                    Outcome::Done
                }
                Ok(all) => unlock(&only_locked(all), acting).await,
            }
        };
        unless_interrupted(work).await.unwrap_or(Outcome::Interrupted)
    }

    /// Says which coordinators stay locked, and passes `outcome` on.
    pub(super) async fn remind(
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
                complain(&format!(
                    "the HSM coordinator of {system} stays locked; when no command is at work any more, {} unlocks it",
                    start_of(name)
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
