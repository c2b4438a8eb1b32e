//! The subcommands of `fs` and `site` that change something.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};

use super::drain::HsmOptions;
use crate::client::ha::act::{Order, carry_out};
use crate::client::ha::api::{Api, segment};
use crate::client::ha::options::{Acting, Asking};
use crate::client::ha::text::{hosts, one_line};
use crate::client::ha::{Outcome, confirmation};
use crate::system::program::{self, Keep};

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
        FsOrder::Start { name, hsm, acting } => {
            start(api, system(&name, "start"), Some(&name), &hsm, &acting).await
        }
        FsOrder::Stop { name, stopping } => stop(api, system(&name, "stop"), Some(&name), &stopping).await,
        FsOrder::Nids { name, writeconf, stopping } => {
            let acting = &stopping.asking.acting;
            match stop(api, system(&name, "nids").with("writeconf", writeconf), Some(&name), &stopping).await
            {
                Outcome::Done if !acting.no_wait => stopping.hsm.resume(api, Some(&name), acting).await,
                other => other,
            }
        }
        FsOrder::RetireOst { target, remove: false, asking, .. } => {
            carry_out(api, &[on("targets", &target, "retire")], &asking.acting).await
        }
        FsOrder::RetireOst { target, mount, asking, .. } => {
            if let Some(mount) = mount
                && let Err(why) = is_empty(&target, &mount).await
            {
                return Outcome::failed(why);
            }
            confirmation::confirm(api, on("targets", &target, "retire").with("remove", true), asking).await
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
        SiteOrder::Shutdown { stopping, .. } => stop(api, to("site/shutdown"), None, &stopping).await,
        SiteOrder::Start { hsm, acting, .. } => start(api, to("site/start"), None, &hsm, &acting).await,
    }
}

async fn start(api: &Api, order: Order, name: Option<&str>, hsm: &HsmOptions, acting: &Acting) -> Outcome {
    match carry_out(api, &[order], acting).await {
        Outcome::Done => hsm.resume(api, name, acting).await,
        other => other,
    }
}

/// HSM work is drained only for an order that the manager would accept, and that the operator wants.
async fn stop(api: &Api, order: Order, name: Option<&str>, stopping: &Stopping) -> Outcome {
    let Stopping { force, hsm, asking } = stopping;
    let order = order.with("force", *force);
    if let Err(outcome) = confirmation::agreed(api, &order, asking).await {
        return outcome;
    }
    let would_go = asking.acting.dry_run || order.clone().with("dry_run", true).post(api).await.is_ok();
    if would_go && let Err(why) = hsm.drain(api, name, &asking.acting).await {
        return Outcome::failed(why);
    }
    carry_out(api, &[order], &asking.acting).await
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
    let found = program::run(&mut find, b"", Keep::First(4096), Duration::MAX).await;
    let found = found.map_err(|error| format!("lfs find: {error}"))?;
    match found.output.text().lines().next() {
        Some(file) => Err(format!("files are left on {ost}, as {}", one_line(file))),
        None if found.status.success() => Ok(()),
        None => Err(format!("lfs find has failed ({}): {}", found.status, one_line(&found.errors.text()))),
    }
}
