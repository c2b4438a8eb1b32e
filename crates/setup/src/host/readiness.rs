//! Waits until a service on this host does its work.

use std::path::Path;

use coordinatool_base::error::Result;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::remote::Remote;
use coordinatool_http_client::address::HSM_PORT;
use coordinatool_tls::mover::server_name;
use coordinatool_tls::pki::Identity;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::manager::MANAGER_SOCKET;
use super::program::retry;
use super::{etcd, redis, systemd};
use crate::bundle::Bundle;
use crate::compare::Activity;
use crate::plan::Purpose;
use crate::service::Service;

pub(super) async fn wait(bundle: &Bundle, service: Service, unit: &str) -> Result {
    match retry(async || check(bundle, service, unit).await).await {
        Ok(()) => Ok(()),
        Err(error) => Err(systemd::with_log(&format!("{unit} does not work: {error}"), unit).await.into()),
    }
}

pub(super) async fn check(bundle: &Bundle, service: Service, unit: &str) -> Result {
    match service {
        Service::Redis => redis::check_server(bundle).await,
        Service::Sentinel => redis::check_sentinel(bundle).await,
        Service::Etcd => etcd::check(&bundle.host).await,
        // A standby forwards the request, so this also needs a leader.
        Service::Manager => {
            Api::new(Path::new(MANAGER_SOCKET)).get::<IgnoredAny>("/api/v1/ha/status").await?;
            Ok(())
        }
        Service::Daemon if bundle.members.daemons.len() > 1 => check_failover(bundle).await,
        _ => {
            let states = systemd::states(&[unit.to_owned()]).await?;
            if states.get(unit).is_some_and(|state| state.activity == Activity::Running) {
                Ok(())
            } else {
                Err("it is not running".into())
            }
        }
    }
}

/// Succeeds if a daemon is serving, and this host's daemon is that one or could take over.
async fn check_failover(bundle: &Bundle) -> Result {
    #[derive(Deserialize)]
    struct Failover {
        name: String,
        serving: bool,
        daemons: Vec<Daemon>,
    }
    #[derive(Deserialize)]
    struct Daemon {
        name: String,
        healthy: bool,
        problem: Option<String>,
    }

    let address = (server_name(&bundle.host)?, HSM_PORT);
    let remote = Remote::new(vec![address], Identity::load(&Purpose::Daemon.paths())?);
    let failover: Failover = Api::remote(remote).get("/api/v1/hsm/failover").await?;
    match failover.daemons.into_iter().find(|daemon| daemon.name == failover.name) {
        Some(own) if !own.healthy => {
            Err(own.problem.unwrap_or_else(|| "it is not healthy".to_owned()).into())
        }
        Some(_) if failover.serving => Ok(()),
        _ => Err("no HSM daemon is active".into()),
    }
}
