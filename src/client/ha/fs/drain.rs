//! HSM work around a stop of its file system: the coordinator is locked, so that what runs can end and nothing new fails.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::client::daemons::sockets;
use crate::client::ha::api::Api;
use crate::client::ha::options::Acting;
use crate::client::ha::text::{duration, span};
use crate::client::ha::{Outcome, complain, say};
use crate::client::hsm::which_daemon::{DIRECTORY, PREFIX};
use crate::client::remote::{HSM_PORT, RemoteOptions};
use crate::ha::file_system::status::FileSystemStatus;
use crate::ops::{Lock, Status};

const HEADING: &str = "HSM";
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

/// With `--json` standard output is the manager's alone.
fn tell(acting: &Acting, text: &str) {
    let text = if acting.dry_run { format!("would: {text}") } else { text.to_owned() };
    if acting.json { complain(&text) } else { say(&text) }
}

async fn status(coordinator: &Api) -> Result<Status, String> {
    let failed = |error| format!("an HSM coordinator: {error}; --no-hsm goes on without it");
    coordinator.get("/api/v1/hsm/status").await.map_err(failed)
}

async fn set(coordinator: &Api, lock: Lock) -> Result<(), String> {
    let answer = coordinator.post::<Value>("/api/v1/hsm/lock", &json!({ "lock": lock })).await;
    answer.map(drop).map_err(|error| format!("an HSM coordinator: {error}"))
}

impl HsmOptions {
    /// The coordinators of one file system, or of all that the manager has.
    async fn coordinators(&self, manager: &Api, name: Option<&str>) -> Result<Vec<(Api, Status)>, String> {
        let local = sockets(Path::new(DIRECTORY), PREFIX).into_iter().filter(|socket| socket.listens);
        let local =
            local.filter(|socket| name.is_none_or(|name| name == socket.fsname)).map(|socket| socket.path);
        let mut all: Vec<Api> = local.chain(self.hsm_socket.clone()).map(|path| Api::new(&path)).collect();
        for server in &self.hsm_server {
            let options =
                RemoteOptions { server: Some(server.clone()), certificate: self.certificate.clone() };
            all.extend(options.open(HSM_PORT)?.map(Api::remote));
        }
        if self.no_hsm || all.is_empty() {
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

    /// Locks the coordinators, and waits for the requests that run.
    pub(super) async fn drain(
        &self,
        manager: &Api,
        name: Option<&str>,
        acting: &Acting,
    ) -> Result<(), String> {
        let all = self.coordinators(manager, name).await?;
        if all.is_empty() && !self.no_hsm {
            tell(acting, "no HSM work is drained: no coordinator runs on this host (--hsm-server names one)");
        }
        for (coordinator, status) in &all {
            let (name, running) = (&status.fsname, status.running.sum());
            let wait = span(self.hsm_wait);
            tell(
                acting,
                &format!("the HSM coordinator of {name} is locked; {running} requests that run have {wait}"),
            );
            if !acting.dry_run && status.lock == Lock::Unlocked {
                set(coordinator, Lock::Locked).await?;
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

    /// Unlocks the coordinators.
    pub(super) async fn resume(&self, manager: &Api, name: Option<&str>, acting: &Acting) -> Outcome {
        let unlock = async {
            let all = self.coordinators(manager, name).await?;
            for (coordinator, status) in all.iter().filter(|(_, status)| status.lock == Lock::Locked) {
                tell(acting, &format!("the HSM coordinator of {} is unlocked", status.fsname));
                if !acting.dry_run {
                    set(coordinator, Lock::Unlocked).await?;
                }
            }
            Ok::<_, String>(())
        };
        unlock.await.map_or_else(Outcome::failed, |()| Outcome::Done)
    }
}
