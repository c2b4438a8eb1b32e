//! The subcommands of `ctool fs` and `ctool site` that change something.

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
use crate::act::{Order, carry_out, submit_dry_run};
use crate::options::{Acting, Asking};
use crate::{Outcome, confirmation};

/// The subcommands that change a file system.
#[derive(Debug, Subcommand)]
pub enum FsOrder {
    /// Format, register and start the targets defined in ha.d/NAME.yaml
    ///
    /// The manager reloads its configuration, formats the targets that have `format: true` and are not in
    /// service, mounts them in the order that Lustre requires, and keeps them running. A device that holds
    /// other data is rejected.
    Create(Make),
    /// Format, register and start the targets that were added to ha.d/NAME.yaml
    Extend(Make),
    /// Start all targets in order, then resume HSM work
    Start {
        /// Name of the file system
        name: String,
        #[command(flatten)]
        hsm: HsmOptions,
        #[command(flatten)]
        acting: Acting,
        /// No effect; accepted for symmetry with `stop`
        #[arg(short, long)]
        yes: bool,
    },
    /// Drain HSM work, then stop all targets, in order
    Stop {
        /// Name of the file system
        name: String,
        #[command(flatten)]
        stopping: Stopping,
    },
    /// Restart a file system to apply changed NIDs
    ///
    /// The manager reloads its configuration, stops the file system, waits until the servers have the
    /// configured NIDs, updates the targets and the MGS, and starts the file system.
    Nids {
        /// Name of the file system
        name: String,
        /// Regenerate the configuration logs instead of running `lctl replace_nids`, which requires that the
        /// MGS host has no other Lustre mount
        #[arg(long)]
        writeconf: bool,
        #[command(flatten)]
        stopping: Stopping,
    },
    /// Let a planned move or stop of an MDT proceed without waiting for running HSM requests
    SkipDrain {
        /// Name of the file system
        name: String,
        #[command(flatten)]
        acting: Acting,
    },
    /// Stop creating objects on an OST, or remove an empty OST
    ///
    /// Without --remove, the command also reports how much data is left on the OST.
    RetireOst {
        /// Name of the OST, such as scratch-OST0003
        target: String,
        /// Deactivate and stop the OST, and delete it from the MGS; requires --mount or --force
        #[arg(long, requires = "emptiness")]
        remove: bool,
        /// Client mount point on this host; the removal is rejected if the OST still has files or accepts new
        /// objects
        #[arg(long, value_name = "DIR", group = "emptiness", requires = "remove")]
        mount: Option<PathBuf>,
        /// Remove the OST without checking for remaining files
        #[arg(long, group = "emptiness", requires = "remove")]
        force: bool,
        #[command(flatten)]
        asking: Asking,
    },
    /// Run e2fsck on a stopped target
    ///
    /// The check changes nothing unless you pass --repair. For a target on ZFS, use `zpool scrub` instead.
    Check {
        /// Name of the target, such as scratch-OST0003
        target: String,
        /// Fix the problems that e2fsck can fix without prompting
        #[arg(long)]
        repair: bool,
        #[command(flatten)]
        asking: Asking,
    },
}

/// Options of `ctool fs create` and `ctool fs extend`.
#[derive(Debug, Args)]
pub struct Make {
    /// Name of the file system
    pub name: String,
    #[command(flatten)]
    pub asking: Asking,
}

/// The options of every command that stops a file system.
#[derive(Debug, Args)]
pub struct Stopping {
    /// Stop even if clients have the file system mounted
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub hsm: HsmOptions,
    #[command(flatten)]
    pub asking: Asking,
}

/// The subcommands of `ctool site`.
#[derive(Debug, Subcommand)]
pub enum SiteOrder {
    /// Drain HSM work, stop all resource groups in order, and shut the servers down
    Shutdown {
        /// Hosts to leave running, such as oss1 or `oss[1-4]`
        #[arg(long, value_name = "HOST")]
        except: Vec<String>,
        #[command(flatten)]
        stopping: Stopping,
    },
    /// Power the servers on, start the groups that `shutdown` stopped, and resume HSM work
    Start {
        /// Hosts that are neither powered on nor waited for
        #[arg(long, value_name = "HOST")]
        except: Vec<String>,
        #[command(flatten)]
        hsm: HsmOptions,
        #[command(flatten)]
        acting: Acting,
        /// No effect; accepted for symmetry with `shutdown`
        #[arg(short, long)]
        yes: bool,
    },
}

fn on(kind: &str, name: &str, verb: &str) -> Order {
    Order::at(&format!("{kind}/{}/{verb}", segment(name)), name)
}

/// Runs a subcommand that changes a file system.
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
        FsOrder::SkipDrain { name, acting } => carry_out(api, &[system(&name, "skip_drain")], &acting).await,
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

/// Runs a `site` subcommand.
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

/// Prompts for confirmation, drains HSM work and submits a command that stops targets. If the command also
/// `restarts` them, or if it fails, HSM work resumes afterwards.
async fn stop(api: &Api, order: Order, name: Option<&str>, stopping: &Stopping, restarts: bool) -> Outcome {
    let Stopping { force, hsm, asking } = stopping;
    let order = order.with("force", *force);
    let acting = &asking.acting;
    let prepared = async {
        confirmation::require_confirmation(api, &order, asking).await?;
        hsm.drain_for(api, &order, name, acting).await
    };
    let held = match prepared.await {
        Ok(held) => held,
        Err(outcome) => return outcome,
    };
    match carry_out(api, &[order], acting).await {
        outcome @ (Outcome::Failed | Outcome::BadConfiguration) => {
            held.release(acting).await;
            outcome
        }
        outcome if restarts => hsm.resume(api, name, acting, outcome).await,
        Outcome::Done => Outcome::Done,
        // Keep the hold, because the command is still running.
        outcome => hsm.warn_if_held(api, name, acting, outcome).await,
    }
}

/// Removes an OST. The search for remaining files can take hours, so all other checks and the prompt come
/// first.
async fn remove(api: &Api, ost: &str, mount: Option<&Path>, asking: &Asking) -> Result<Outcome, Outcome> {
    let order = on("targets", ost, "retire").with("remove", true);
    if mount.is_some() {
        submit_dry_run(api, &order, &asking.acting).await?;
        check_creation_disabled(api, ost).await.map_err(Outcome::failed)?;
    }
    confirmation::require_confirmation(api, &order, asking).await?;
    if let Some(mount) = mount {
        is_empty(ost, mount).await.map_err(Outcome::failed)?;
    }
    Ok(carry_out(api, &[order], &asking.acting).await)
}

/// Checks that no MDT creates objects on the OST. Otherwise a file created during the search could be missed
/// and lost.
async fn check_creation_disabled(api: &Api, ost: &str) -> Result<(), String> {
    let system = ost.rsplit_once('-').map_or(ost, |(system, _)| system);
    let limit = segment(&format!("osp.{ost}-osc-MDT*.max_create_count"));
    let path = format!("/api/v1/ha/file-systems/{}/parameters?name={limit}", segment(system));
    let status: ParametersStatus = api.get(&path).await.map_err(|error| error.to_string())?;
    if status.parameters.iter().any(|limit| limit.live() == ["0"]) {
        return Ok(());
    }
    let first = format!(
        "cannot remove {ost}: new objects may still be created on it; first run: ctool fs retire-ost \
         {ost}"
    );
    Err([vec![first], status.warnings].concat().join("\n"))
}

/// Checks that no file has objects on the OST. This needs a search of the whole file system, because even an
/// empty OST holds objects that belong to no file.
async fn is_empty(ost: &str, mount: &Path) -> Result<(), String> {
    let shown = mount.display();
    let mount = mount.canonicalize().map_err(|error| format!("cannot access {shown}: {error}"))?;
    // `.lustre` exists only in the root directory (`OPEN_BY_FID_PATH` in `lustre/utils/liblustreapi_hsm.c`).
    if !mount.join(".lustre").is_dir() {
        return Err(format!("{shown} is not the root of a Lustre file system"));
    }
    let mut find = program::command("lfs");
    find.arg("find").arg(&mount).args(["--ost", &format!("{ost}_UUID"), "-type", "f"]);
    // One file name is enough. Output beyond the limit ends the search.
    let mut files = Output::new(Keep::All(4096));
    let mut errors = Output::new(Keep::First(4096));
    let walk = async { Running::start(&mut find, b"")?.finish(&mut files, &mut errors, Duration::MAX).await };
    let ended = walk.await;
    match (files.text().lines().next(), ended) {
        (Some(file), _) => {
            Err(format!("cannot remove {ost}: it still holds files, such as {}", one_line(file)))
        }
        (None, Ok(status)) if status.success() => Ok(()),
        (None, Ok(status)) => Err(format!("`lfs find` failed ({status}): {}", one_line(&errors.text()))),
        (None, Err(error)) => Err(format!("cannot run `lfs find`: {error}")),
    }
}
