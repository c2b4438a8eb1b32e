//! The subcommands of `fs` and `site` that change something.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::text::{hosts, one_line};
use coordinatool_ha_model::file_system::parameters::status::ParametersStatus;
use coordinatool_http_client::address::segment;
use coordinatool_system::program;
use coordinatool_system::program::{Keep, Output, Running};

use super::drain::HsmOptions;
use crate::act::{Order, carry_out, try_out};
use crate::options::{Acting, Asking};
use crate::{Outcome, confirmation};

/// What changes a file system.
#[derive(Debug, Subcommand)]
pub enum FsOrder {
    /// Format and register the targets of ha.d/NAME.yaml, and keep them running
    Create(Make),
    /// The same for targets that were added to that file
    Extend(Make),
    /// Start all targets, in order, and let HSM work go on
    Start {
        /// The file system
        name: String,
        /// Its HSM coordinator.
        #[command(flatten)]
        hsm: HsmOptions,
        /// How it is done.
        #[command(flatten)]
        acting: Acting,
        /// Accepted for symmetry with the command that stops; a start does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
    /// Drain HSM work, then stop all targets, in order
    Stop {
        /// The file system
        name: String,
        /// How it is done.
        #[command(flatten)]
        stopping: Stopping,
    },
    /// Stop a file system, give it the NIDs that its file has now, and start it
    Nids {
        /// The file system
        name: String,
        /// Have its configuration logs written anew, in place of `lctl replace_nids`
        #[arg(long)]
        writeconf: bool,
        /// How it is done.
        #[command(flatten)]
        stopping: Stopping,
    },
    /// Put no new objects on an OST; when it is empty, take it away
    RetireOst {
        /// The OST: scratch-OST0003
        target: String,
        /// Deactivate it, stop it, and have the MGS forget it
        #[arg(long, requires = "emptiness")]
        remove: bool,
        /// With --remove: where this host has the file system mounted, to look for files that are left
        #[arg(long, value_name = "DIR", group = "emptiness", requires = "remove")]
        mount: Option<PathBuf>,
        /// With --remove: do not look for them
        #[arg(long, group = "emptiness", requires = "remove")]
        force: bool,
        /// How it is done.
        #[command(flatten)]
        asking: Asking,
    },
    /// Run e2fsck on a stopped target
    Check {
        /// The target: scratch-OST0003
        target: String,
        /// Mend what can be mended without a question
        #[arg(long)]
        repair: bool,
        /// How it is done.
        #[command(flatten)]
        asking: Asking,
    },
}

/// `fs create`, `fs extend`.
#[derive(Debug, Args)]
pub struct Make {
    /// The file system
    pub name: String,
    /// How it is done.
    #[command(flatten)]
    pub asking: Asking,
}

/// What all have that stop a file system.
#[derive(Debug, Args)]
pub struct Stopping {
    /// Although clients have it mounted
    #[arg(long)]
    pub force: bool,
    /// Its HSM coordinator.
    #[command(flatten)]
    pub hsm: HsmOptions,
    /// How it is done.
    #[command(flatten)]
    pub asking: Asking,
}

/// `site`.
#[derive(Debug, Subcommand)]
pub enum SiteOrder {
    /// Drain HSM work, stop all groups in order, and shut the servers down
    Shutdown {
        /// Hosts that stay on: oss1, oss[1-4]
        #[arg(long, value_name = "HOST")]
        except: Vec<String>,
        /// How it is done.
        #[command(flatten)]
        stopping: Stopping,
    },
    /// Power the servers on, start what `shutdown` has stopped, and let HSM work go on
    Start {
        /// Hosts that are neither powered on nor waited for
        #[arg(long, value_name = "HOST")]
        except: Vec<String>,
        /// The HSM coordinators.
        #[command(flatten)]
        hsm: HsmOptions,
        /// How it is done.
        #[command(flatten)]
        acting: Acting,
        /// Accepted for symmetry with the command that stops; a start does not ask for confirmation
        #[arg(short, long)]
        yes: bool,
    },
}

fn on(kind: &str, name: &str, verb: &str) -> Order {
    Order::at(&format!("{kind}/{}/{verb}", segment(name)), name)
}

/// Carries out an order to a file system.
pub async fn run(api: &Api, order: FsOrder) -> Outcome {
    let system = |name: &str, verb| on("file-systems", name, verb);
    match order {
        FsOrder::Create(Make { name, asking }) => {
            confirmation::confirm(api, system(&name, "create"), asking).await
        }
        FsOrder::Extend(Make { name, asking }) => {
            confirmation::confirm(api, system(&name, "extend"), asking).await
        }
        FsOrder::Start { name, hsm, acting, .. } => {
            start(api, system(&name, "start"), Some(&name), &hsm, &acting).await
        }
        FsOrder::Stop { name, stopping } => {
            stop(api, system(&name, "stop"), Some(&name), &stopping, false).await
        }
        FsOrder::Nids { name, writeconf, stopping } => {
            stop(api, system(&name, "nids").with("writeconf", writeconf), Some(&name), &stopping, true).await
        }
        FsOrder::RetireOst { target, remove: false, asking, .. } => {
            carry_out(api, &[on("targets", &target, "retire")], &asking.acting).await
        }
        FsOrder::RetireOst { target, mount, asking, .. } => {
            remove(api, &target, mount.as_deref(), &asking).await.unwrap_or_else(|outcome| outcome)
        }
        FsOrder::Check { target, repair, asking } => {
            let asking = Asking { yes: asking.yes || !repair, ..asking };
            confirmation::confirm(api, on("targets", &target, "check").with("repair", repair), asking).await
        }
    }
}

/// Carries out an order to the site.
pub async fn site(api: &Api, order: SiteOrder) -> Outcome {
    let (SiteOrder::Shutdown { except, .. } | SiteOrder::Start { except, .. }) = &order;
    let except = match hosts(except) {
        Ok(except) => except,
        Err(error) => return Outcome::usage(&error),
    };
    let to = |path| Order::at(path, "site").with("except", except);
    match order {
        SiteOrder::Shutdown { stopping, .. } => stop(api, to("site/shutdown"), None, &stopping, false).await,
        SiteOrder::Start { hsm, acting, .. } => start(api, to("site/start"), None, &hsm, &acting).await,
    }
}

async fn start(api: &Api, order: Order, name: Option<&str>, hsm: &HsmOptions, acting: &Acting) -> Outcome {
    hsm.resume(api, name, acting, carry_out(api, &[order], acting).await).await
}

/// HSM work is drained only for an order that the operator wants. One that `restarts` the targets lets it go on.
async fn stop(api: &Api, order: Order, name: Option<&str>, stopping: &Stopping, restarts: bool) -> Outcome {
    let Stopping { force, hsm, asking } = stopping;
    let order = order.with("force", *force);
    let acting = &asking.acting;
    let prepared = async {
        confirmation::agreed(api, &order, asking).await?;
        hsm.drain_for(api, &order, name, acting).await
    };
    if let Err(outcome) = prepared.await {
        return outcome;
    }
    match carry_out(api, &[order], acting).await {
        outcome if restarts => hsm.resume(api, name, acting, outcome).await,
        Outcome::Done => Outcome::Done,
        // Some targets may be stopped, or the command may go on.
        outcome => hsm.remind(api, name, acting, outcome).await,
    }
}

/// The walk may take hours, so all else that can speak against the order comes before it.
async fn remove(api: &Api, ost: &str, mount: Option<&Path>, asking: &Asking) -> Result<Outcome, Outcome> {
    let order = on("targets", ost, "retire").with("remove", true);
    if mount.is_some() {
        try_out(api, &order, &asking.acting).await?;
        gets_no_objects(api, ost).await.map_err(Outcome::failed)?;
    }
    confirmation::agreed(api, &order, asking).await?;
    if let Some(mount) = mount {
        is_empty(ost, mount).await.map_err(Outcome::failed)?;
    }
    Ok(carry_out(api, &[order], &asking.acting).await)
}

/// Else a file that is made behind the walk would be lost.
async fn gets_no_objects(api: &Api, ost: &str) -> Result<(), String> {
    let system = ost.rsplit_once('-').map_or(ost, |(system, _)| system);
    let limit = segment(&format!("osp.{ost}-osc-MDT*.max_create_count"));
    let path = format!("/api/v1/ha/file-systems/{}/parameters?name={limit}", segment(system));
    let status: ParametersStatus = api.get(&path).await.map_err(|error| error.to_string())?;
    if status.parameters.iter().any(|limit| limit.live() == ["0"]) {
        return Ok(());
    }
    let first = format!("{ost} may still get new objects; first: coordinatool-client fs retire-ost {ost}");
    Err([vec![first], status.warnings].concat().join("\n"))
}

/// Only a walk through the whole file system tells: an OST always holds objects that no file has.
async fn is_empty(ost: &str, mount: &Path) -> Result<(), String> {
    let shown = mount.display();
    let mount = mount.canonicalize().map_err(|error| format!("{shown}: {error}"))?;
    // Lustre has it in the root alone (`OPEN_BY_FID_PATH` in `lustre/utils/liblustreapi_hsm.c`).
    if !mount.join(".lustre").is_dir() {
        return Err(format!("{shown} is not the root of a Lustre file system"));
    }
    let mut find = program::command("lfs");
    find.arg("find").arg(&mount).args(["--ost", &format!("{ost}_UUID"), "-type", "f"]);
    // A few names are enough: more end the walk.
    let mut files = Output::new(Keep::All(4096));
    let mut errors = Output::new(Keep::First(4096));
    let walk = async { Running::start(&mut find, b"")?.finish(&mut files, &mut errors, Duration::MAX).await };
    let ended = walk.await;
    match (files.text().lines().next(), ended) {
        (Some(file), _) => Err(format!("files are left on {ost}, as {}", one_line(file))),
        (None, Ok(status)) if status.success() => Ok(()),
        (None, Ok(status)) => Err(format!("lfs find has failed ({status}): {}", one_line(&errors.text()))),
        (None, Err(error)) => Err(format!("lfs find: {error}")),
    }
}
