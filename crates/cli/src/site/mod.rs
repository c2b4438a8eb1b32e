//! Queries all services in `services.conf`, for `ctool status`, `ctool doctor` and `ctool support-bundle`.
//!
//! Each listed host is queried itself, because the active service does not always notice that a standby's API
//! is unreachable or that its certificate expires. All hosts are queried at the same time. `client` sends the
//! requests, `instance` interprets the responses, and `problems` judges the result.

pub(crate) mod certificates;
pub(crate) mod client;
pub(crate) mod instance;
pub(crate) mod problems;
pub(crate) mod table;
pub(crate) mod web_ui;

use std::path::{Path, PathBuf};
use std::time::Duration;

use coordinatool_base::duration::span;
use coordinatool_base::error::Result;
use coordinatool_cli_common::api::Api;
use coordinatool_cli_common::remote::{RemoteOptions, load_identity};
use coordinatool_cli_common::services::{self, Services};
use coordinatool_http_client::service_list::HostPort;
use serde_json::Value;

use self::certificates::Certificates;
use self::client::{Client, Endpoint};
use self::instance::{Instance, Kind, State};
use self::web_ui::WebVerdict;
use crate::hsm::failover::{STATUS_TAKEOVER_TIMEOUT, query_status};
use crate::options::common::{DaemonOptions, PolicyEngineOptions};
use crate::outcome::CommandError;

/// How long a query of one host may take, unless an option sets that.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the listed services.
#[derive(Debug)]
pub(crate) struct Site {
    pub client: Client,
    pub hsm: Vec<Group>,
    pub policy: Vec<Group>,
    pub ha: Vec<Group>,
    pub observers: Vec<Instance>,
    pub web: Vec<Instance>,
    pub web_verdict: Option<WebVerdict>,
    pub certificates: Certificates,
}

/// A service's active instance and its standbys.
#[derive(Debug)]
pub(crate) struct Group {
    pub instances: Vec<Instance>,
    /// The API's response, or the reason why there is none.
    pub status: Result<Value, String>,
}

/// Returns whether the options of `status` or `doctor` select specific services. The command then does not
/// query the whole site.
pub(crate) fn is_bypassed(
    daemon: &DaemonOptions,
    policy: &PolicyEngineOptions,
    ha_socket: Option<&PathBuf>,
) -> bool {
    daemon.remote.server.is_some()
        || daemon.place.is_selected()
        || policy.policy_socket.is_some()
        || ha_socket.is_some()
}

/// Reads `services.conf` and the client certificate. Returns `None` if no service is listed.
///
/// # Errors
/// Fails if the file is invalid, or a service needs the certificate and it cannot be loaded.
pub(crate) fn open(certificate: Option<&Path>, timeout: Duration) -> Result<Option<(Services, Client)>> {
    let Some(services) = Services::load().map_err(|problem| problem.to_string())? else { return Ok(None) };
    let mut identity = None;
    if services.has_apis() || services.observe_tls {
        let path = services.path.display();
        let loaded = load_identity(certificate);
        identity = Some(loaded.map_err(|error| format!("cannot query the services in {path}: {error}"))?);
    } else if !services.web.is_empty() {
        // Only the web UI knows whether it needs one.
        identity = load_identity(certificate).ok();
    }
    Ok(Some((services, Client::new(identity, timeout))))
}

/// Queries only the web UIs. Returns `None` if none is listed.
///
/// # Errors
/// See [`open`].
pub(crate) async fn query_web_uis(
    certificate: Option<&Path>,
) -> Result<Option<(Vec<Instance>, Option<WebVerdict>)>> {
    match open(certificate, QUERY_TIMEOUT)? {
        Some((services, client)) if !services.web.is_empty() => {
            Ok(Some(web_ui::query_all(&client, services.web.iter().map(Endpoint::of_web_ui).collect()).await))
        }
        _ => Ok(None),
    }
}

pub(crate) fn observers(services: &Services) -> Vec<Endpoint> {
    let observers = services.observers.iter();
    observers.map(|(name, address)| Endpoint::of_observer(name, address, services.observe_tls)).collect()
}

impl Site {
    /// Queries all listed services. Returns `None` if there are none.
    ///
    /// # Errors
    /// See [`open`]. A service that does not respond is part of the result.
    pub(crate) async fn query(certificate: Option<&Path>, timeout: Duration) -> Result<Option<Self>> {
        let Some((services, client)) = open(certificate, timeout)? else { return Ok(None) };
        let web = services.web.iter().map(Endpoint::of_web_ui).collect();
        let (hsm, policy, ha, observers, (web, web_verdict)) = tokio::join!(
            query_groups(&client, Kind::HsmDaemon, &services.hsm, certificate),
            query_groups(&client, Kind::PolicyEngine, &services.policy, certificate),
            query_groups(&client, Kind::HaManager, &services.ha, certificate),
            instance::query_all(&client, Kind::Observer, observers(&services)),
            web_ui::query_all(&client, web),
        );

        let certificates = Certificates::issued_by_setup(&services.path);
        let mut site = Self { client, hsm, policy, ha, observers, web, web_verdict, certificates };
        let presented: Vec<_> = site.instances().filter_map(Instance::known_certificate).collect();
        site.certificates.known.extend(presented);
        Ok(Some(site))
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &Group> {
        self.hsm.iter().chain(&self.policy).chain(&self.ha)
    }

    pub(crate) fn instances(&self) -> impl Iterator<Item = &Instance> {
        self.groups().flat_map(|group| &group.instances).chain(&self.observers).chain(&self.web)
    }
}

async fn query_groups(
    client: &Client,
    kind: Kind,
    listed: &[services::Group],
    certificate: Option<&Path>,
) -> Vec<Group> {
    let endpoints = listed.iter().flatten().map(Endpoint::of_api).collect();
    let mut remaining = instance::query_all(client, kind, endpoints).await;

    let mut groups = Vec::new();
    for addresses in listed {
        let instances: Vec<Instance> = remaining.drain(..addresses.len()).collect();
        let status = status_of_group(kind, &instances, certificate, client.timeout).await;
        groups.push(Group { instances, status });
    }
    groups
}

/// Returns the status of a group's active instance. If no instance is active, returns what the standbys
/// report.
async fn status_of_group(
    kind: Kind,
    instances: &[Instance],
    certificate: Option<&Path>,
    timeout: Duration,
) -> Result<Value, String> {
    let active = instances.iter().find(|instance| instance.state == State::Active);
    if let Some(status) = active.into_iter().chain(instances).find_map(|instance| instance.status.clone()) {
        return Ok(status);
    }

    // No listed instance has returned a status, so ask the standbys for the active instance. That instance
    // may be missing from the list, or may have just taken over.
    let standbys = instances.iter().filter(|instance| instance.state == State::Standby);
    let standbys: Vec<HostPort> = standbys.map(|instance| instance.endpoint.address.clone()).collect();
    let service = kind.label();
    if standbys.is_empty() {
        let causes: Vec<String> = instances.iter().map(Instance::describe).collect();
        return Err(format!("no {service} responds: {}", causes.join("; ")));
    }

    let options = RemoteOptions::for_group(&standbys, certificate);
    match tokio::time::timeout(timeout, status_through_standbys(kind, &options)).await {
        Ok(status) => status.map_err(|cause| format!("no {service} is active: {cause}")),
        Err(_) => Err(format!("no {service} has become active within {}", span(timeout))),
    }
}

async fn status_through_standbys(kind: Kind, options: &RemoteOptions) -> Result<Value, String> {
    // No default port is needed, because each address includes its port.
    let no_default_port = 0;
    let remote = options.open(no_default_port)?.ok_or("no standby responds")?;
    if kind == Kind::HsmDaemon {
        let status = query_status(&Api::hsm(None, Some(remote), None), STATUS_TAKEOVER_TIMEOUT).await;
        return status.map_err(|error| CommandError::from(error).message().to_owned());
    }
    Api::remote(remote).get(kind.path()).await.map_err(|error| error.to_string())
}

/// Returns the active engine of a group. If no engine is active, this returns a standby or the first engine.
/// The error from that engine then explains the problem.
pub(crate) async fn active_engine(group: &[HostPort], certificate: Option<&Path>) -> Option<HostPort> {
    if group.len() > 1
        && let Ok(identity) = load_identity(certificate)
    {
        let client = Client::new(Some(identity), QUERY_TIMEOUT);
        let endpoints = group.iter().map(Endpoint::of_api).collect();
        let engines = instance::query_all(&client, Kind::PolicyEngine, endpoints).await;
        let best =
            engines.into_iter().min_by_key(|engine| (engine.state != State::Active, engine.status.is_none()));
        return best.map(|engine| engine.endpoint.address);
    }
    group.first().cloned()
}
