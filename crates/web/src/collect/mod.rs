//! Asks observers, managers and daemons, once for all browsers: a task for each.

mod connection;
mod daemon;
mod manager;
mod observer;
mod questions;
mod recorder;
mod state;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

pub use connection::Connection;
use connection::Security;
use coordinatool_tls::pki::{Endpoint, Paths, Role, Trust};
pub use questions::{Occasion, Question, Replies, Reply};
use serde::Deserialize;
use serde::de::DeserializeOwned;
pub use state::{Snapshot, State};

use crate::config::Config;
use crate::history::History;
use crate::site::report;
use crate::site::target::Target;

/// After so long, who has not answered is asked again.
const AGAIN: Duration = Duration::from_secs(2);

/// The managers and daemons of the configuration, by address. The page talks to no others.
#[derive(Debug, Default)]
pub struct Apis(BTreeMap<String, Connection>);

impl Apis {
    pub fn connection(&self, at: &str) -> io::Result<Connection> {
        self.0
            .get(at)
            .map(Connection::another)
            .ok_or_else(|| io::Error::other(format!("{at:?} is not in the configuration")))
    }
}

/// Starts all of it.
pub fn start(config: &Config, state: &Arc<State>, history: &Arc<History>) -> io::Result<Apis> {
    let needs_certificate = config.observe_tls || !config.ha.is_empty() || !config.hsm.is_empty();
    let tls = needs_certificate
        .then(|| Endpoint::open(Role::Web, Paths::beside(&config.certificate), Trust::default()));
    let advice = "`coordinatool-client ca issue web --role web` makes the page's certificate";
    let tls = tls.transpose().map_err(|error| io::Error::other(format!("{error} ({advice})")))?;

    // A target that is down when the page starts must be missed all the same.
    let known =
        history.targets().filter_map(|name| Target::new(report::Target { name, ..Default::default() }));
    state.change(|site| {
        site.targets.extend(known.map(|target| (target.name().to_owned(), target.into())));
        site.recorded = crate::time::now();
    });
    let observers =
        observer::Observers { state: state.clone(), tls: tls.clone().filter(|_| config.observe_tls) };
    config.observe.iter().for_each(|(name, address)| observers.add(name, address.clone()));
    let mut apis = Apis::default();
    let all = config.ha.iter().map(Vec::as_slice).chain(config.hsm.iter().map(std::slice::from_ref));
    for (addresses, tls) in all.zip(tls.iter().cycle()) {
        let Some((first, standbys)) = addresses.split_first() else { continue };
        let at = first.to_string();
        let connection = Connection::new(first.clone(), Security::Api(tls.clone())).or(standbys);
        apis.0.insert(at.clone(), connection.another());
        if config.ha.contains(addresses) {
            state.change(|site| site.managers.insert(at.clone(), Default::default()));
            tokio::spawn(manager::follow(at, connection, observers.clone()));
        } else {
            state.change(|site| site.daemons.insert(at.clone(), Default::default()));
            tokio::spawn(daemon::follow(at, connection, state.clone()));
        }
    }
    state.publish();
    tokio::spawn(state.clone().keep_publishing());
    let state = state.clone();
    let history = history.clone();
    std::thread::Builder::new()
        .name("history".into())
        .spawn(move || recorder::run(&state, &history, tls.as_ref()))?;
    Ok(apis)
}

/// The status of `ha` or `hsm` once it has another revision, or after some seconds: ages change without one.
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
    let answer: Revised<T> = connection.get(&path).await?;
    *revision = answer.revision;
    Ok(answer.status.into())
}
