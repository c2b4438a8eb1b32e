//! Polls observers, managers, daemons and policy engines, with one task for each. All browsers share the
//! results.

mod connection;
mod daemon;
mod health;
mod logs;
mod manager;
mod observer;
mod policy;
mod queries;
mod recorder;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

pub(crate) use connection::Connection;
use connection::Security;
use coordinatool_observer_api::targets;
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
pub(crate) use queries::{Query, QueryCache, QueryError, QueryReply, RenderReason};
use serde::Deserialize;
use serde::de::DeserializeOwned;
pub(crate) use state::{SharedState, Snapshot};

use self::observer::Observers;
use crate::activity::names::Names;
use crate::config::Config;
use crate::history::History;
use crate::site::policy::Engine;
use crate::site::target::Target;

/// Delay before polling a manager or daemon again after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Connections to the configured managers and daemons, by address. The web UI never sends requests to any
/// other address.
#[derive(Debug, Default)]
pub(crate) struct Apis {
    connections: BTreeMap<String, Connection>,
    certificate: Option<Endpoint>,
}

impl Apis {
    /// Returns the web UI's certificate from the site's authority, if it needs one.
    pub(crate) fn certificate(&self) -> Option<&Endpoint> {
        self.certificate.as_ref()
    }

    pub(crate) fn connection(&self, at: &str) -> io::Result<Connection> {
        self.connections
            .get(at)
            .map(Connection::new_to_same_peer)
            .ok_or_else(|| io::Error::other(format!("{at:?} is not a manager or daemon listed in web.conf")))
    }

    /// Starts one task for each cluster of managers and each group of daemons. The site lists each under its
    /// first address, whichever member is active.
    fn poll_managers_and_daemons(&mut self, config: &Config, tls: &Endpoint, observers: &Observers) {
        let state = &observers.state;
        for addresses in config.ha.iter().chain(&config.hsm) {
            let Some((first, standbys)) = addresses.split_first() else { continue };
            let at = first.to_string();
            let connection =
                Connection::new(first.clone(), Security::Api(tls.clone())).with_standbys(standbys);
            self.connections.insert(at.clone(), connection.new_to_same_peer());

            if config.ha.contains(addresses) {
                state.change(|site| site.managers.insert(at.clone(), Default::default()));
                tokio::spawn(manager::poll_forever(at, connection, observers.clone()));
            } else {
                state.change(|site| site.daemons.insert(at.clone(), Default::default()));
                tokio::spawn(daemon::poll_forever(at, connection, state.clone()));
            }
        }
    }

    /// Starts one task for each policy engine, including the standbys.
    fn poll_policy_engines(&mut self, config: &Config, tls: &Endpoint, state: &Arc<SharedState>) {
        for addresses in &config.policy {
            for address in addresses {
                let engine = Engine {
                    address: address.to_string(),
                    group: addresses[0].to_string(),
                    ..Engine::default()
                };
                let connection = Connection::new(address.clone(), Security::Api(tls.clone()));
                self.connections.insert(engine.address.clone(), connection.new_to_same_peer());

                state.change(|site| site.engines.insert(engine.address.clone(), engine.clone()));
                tokio::spawn(policy::poll_forever(engine, connection, state.clone()));
            }
        }
    }
}

/// Starts the polling tasks, the snapshot publisher and the history recorder.
///
/// Returns the connections through which the HTTP handlers reach managers, daemons and policy engines.
pub(crate) fn start(config: &Config, state: &Arc<SharedState>, history: &Arc<History>) -> io::Result<Apis> {
    let tls = if config.observe_tls || config.has_apis() {
        Some(open_certificate(config)?)
    } else if config.certificate.exists() {
        // Only `ctool` needs it then, to read the alerts.
        open_certificate(config).inspect_err(|error| tracing::warn!("{error}")).ok()
    } else {
        None
    };

    // Load the known targets from the history, so that a target that is already down at startup raises an
    // alert.
    let known_targets = history
        .targets()?
        .into_iter()
        .filter_map(|name| Target::new(targets::Target { name, ..Default::default() }));
    let names = Names::start(config.reverse_dns)?;
    state.change(|site| {
        site.names = names;
        site.storms.min_rate = config.storm_rate;
        site.targets.extend(known_targets.map(|target| (target.name().to_owned(), target.into())));
        site.recorded = crate::time::now();
    });

    let observers = Observers {
        state: state.clone(),
        tls: if config.observe_tls { tls.clone() } else { None },
        log_writer: logs::start_writer(state.clone())?,
    };
    for (name, address) in &config.observe {
        observers.add(name, address.clone());
    }
    let mut apis = Apis { certificate: tls.clone(), ..Apis::default() };
    if let Some(tls) = &tls {
        apis.poll_managers_and_daemons(config, tls, &observers);
        apis.poll_policy_engines(config, tls, state);
    }

    state.publish();
    tokio::spawn(health::assess_forever(state.clone()));
    tokio::spawn(health::check_quotas_forever(state.clone()));
    tokio::spawn(state.clone().keep_publishing());
    recorder::start(state.clone(), history.clone(), tls)?;
    Ok(apis)
}

fn open_certificate(config: &Config) -> io::Result<Endpoint> {
    Endpoint::open(Role::Web, Paths::beside(&config.certificate), Trust::default()).map_err(|error| {
        io::Error::other(format!(
            "{error}; to create the web UI's certificate, run `ctool cert issue web --role web`"
        ))
    })
}

/// Long-polls the `ha` or `hsm` status. Returns when the revision changes, or after a few seconds, because
/// the ages in the status change without a new revision.
async fn next_status<T: DeserializeOwned>(
    connection: &mut Connection,
    role: &str,
    revision: &mut u32,
) -> io::Result<Arc<T>> {
    #[derive(Deserialize)]
    struct Revised<T> {
        revision: u32,
        #[serde(flatten)]
        status: T,
    }
    let path = format!("/api/v1/{role}/status?wait=3&revision={}", std::mem::take(revision));
    let response: Revised<T> = connection.get(&path).await?;
    *revision = response.revision;
    Ok(response.status.into())
}
