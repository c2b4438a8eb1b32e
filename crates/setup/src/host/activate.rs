//! Starts, restarts, reloads and stops the units of this host.

use std::time::Duration;

use coordinatool_base::error::{Context, Result};
use coordinatool_system::program;

use super::manager::MANAGER_SOCKET;
use super::program::{retry, run};
use super::{disk, etcd, readiness, redis, seed, systemd};
use crate::bundle::{Bundle, Unit};
use crate::compare::State;
use crate::plan::seeds::{ClusterState, with_initial_cluster, with_master};
use crate::report::{Action, UnitAction};
use crate::service::{Platform, Service};

const MANAGER_RELOAD_TIMEOUT: Duration = Duration::from_secs(120);

/// One unit of a bundle.
struct Activation<'a> {
    bundle: &'a Bundle,
    unit: &'a Unit,
    name: &'a str,
    platform: Platform,
}

/// Performs an action, and records its effect in `state`.
pub(super) async fn perform(
    bundle: &Bundle,
    platform: Platform,
    action: &UnitAction,
    state: &mut State,
) -> Result {
    let name = action.unit.as_str();
    let unit = match (bundle.unit(action.service), &action.action) {
        (None, _) | (_, Action::Stop | Action::Replace) => {
            stop(action.service, name).await?;
            state.units.remove(name);
            return Ok(());
        }
        (Some(unit), _) => unit,
    };

    let activation = Activation { bundle, unit, name, platform };
    match action.action {
        Action::Initialize => {
            activation.write_seed().await?;
            activation.start().await?;
            state.record_current(name, unit);
        }
        Action::Start if !state.units.contains_key(name) => {
            activation.start().await?;
            state.record_current(name, unit);
        }
        Action::Start => {
            activation.start().await?;
            state.record_restart(name, unit);
        }
        Action::Restart => {
            activation.restart().await?;
            state.record_restart(name, unit);
        }
        Action::Reload => {
            activation.reload().await?;
            state.record_reload(name, unit);
        }
        Action::Enable => systemd::control(&["enable"], name).await?,
        Action::Stop | Action::Replace | Action::AwaitMount(_) | Action::AwaitDirectory(_) => {}
    }
    Ok(())
}

async fn stop(service: Service, name: &str) -> Result {
    // The package may already be gone.
    if systemd::states(&[name.to_owned()]).await?.values().any(|state| state.is_installed) {
        systemd::control(&["disable", "--now"], name).await?;
    }
    if service == Service::Etcd {
        etcd::retire_data()?;
    }
    Ok(())
}

impl Activation<'_> {
    fn seed_path(&self) -> Result<&'static str> {
        self.unit
            .service
            .seed_path(self.platform)
            .ok_or_else(|| format!("{} has no known file", self.name).into())
    }

    /// Stops the unit first, because a running redis or Sentinel could rewrite the file.
    async fn write_seed(&self) -> Result {
        let path = self.seed_path()?;
        let mut content = self.unit.seed.clone().unwrap_or_default();
        if self.unit.service != Service::Etcd
            && let Some(master) = redis::present_master(self.bundle).await
        {
            content = with_master(&content, &self.bundle.host, &master);
        }

        systemd::control(&["stop"], self.name).await?;
        disk::save_copy(path)?;
        seed::write(self.unit.service, self.platform, path, &content).await
    }

    /// Does not wait for the service's peers, which may be installed after this host.
    async fn start(&self) -> Result {
        systemd::control(&["enable"], self.name).await?;
        if self.unit.service != Service::Etcd {
            return systemd::control(&["start"], self.name).await;
        }

        let mut is_joining = false;
        if !etcd::has_data() {
            let admission = etcd::admit(self.bundle).await.context("cannot add this host to etcd")?;
            let path = self.seed_path()?;
            let (content, _) = disk::read(path)?.ok_or_else(|| format!("{path} is missing"))?;
            seed::write(
                Service::Etcd,
                self.platform,
                path,
                &with_initial_cluster(&content, &admission.members, admission.state),
            )
            .await?;
            is_joining = admission.state == ClusterState::Existing;
        }

        // etcd reports that it is ready only when a majority of its members is running.
        systemd::control(&["start", "--no-block"], self.name).await?;
        if is_joining { self.wait().await } else { Ok(()) }
    }

    /// Returns when the service works again, so that its next instance can restart.
    async fn restart(&self) -> Result {
        if self.unit.service == Service::Etcd {
            // A member that is not part of a majority serves no client, so it can restart at any time. It may
            // become ready only after the other members have restarted too.
            if etcd::check(&self.bundle.host).await.is_err() {
                systemd::control(&["stop"], self.name).await?;
                return self.start().await;
            }
            let others = etcd::check_others_have_majority(self.bundle).await;
            others.with_context(|| format!("cannot restart {}", self.name))?;
        }

        // A Sentinel with expired or untrusted certificates cannot work until the others have restarted too.
        let must_work_again =
            self.unit.service != Service::Sentinel || redis::check_sentinel(self.bundle).await.is_ok();
        systemd::control(&["restart"], self.name).await?;
        if must_work_again { self.wait().await } else { Ok(()) }
    }

    async fn reload(&self) -> Result {
        let bundle = self.bundle;
        match self.unit.service {
            Service::Redis => match redis::reload_certificates(bundle).await {
                Ok(()) => Ok(()),
                // redis has an expired certificate, or has missed a change of the authority. All other
                // clients then fail to connect too, so a restart interrupts nothing.
                Err(_) => systemd::control(&["restart"], self.name).await,
            },
            Service::Sentinel => redis::forget_former_sentinels(bundle).await,
            Service::Etcd => retry(async || etcd::remove_former_members(bundle, &bundle.host).await).await,
            // Unlike a signal, the command reports a configuration that the manager rejects.
            Service::Manager => {
                self.wait().await?;
                let mut ctool = program::command(std::env::current_exe()?);
                ctool.args(["ha", "reload", "--yes", "--reason", "setup", "--socket", MANAGER_SOCKET]);
                run(&mut ctool, MANAGER_RELOAD_TIMEOUT).await.map(drop)
            }
            _ => systemd::control(&["reload"], self.name).await,
        }
    }

    async fn wait(&self) -> Result {
        readiness::wait(self.bundle, self.unit.service, self.name).await
    }
}
