//! The list of all services of a site, as a table and as JSON.

use std::collections::BTreeMap;
use std::time::SystemTime;

use coordinatool_cli_common::table::Table;
use coordinatool_cli_common::text::{fold, one_line};
use coordinatool_hsm_api::Status as DaemonStatus;
use serde::{Deserialize, Serialize};

use super::instance::{Instance, Kind};
use super::{Group, Site};

/// One service on one host.
#[derive(Debug, Serialize)]
pub(crate) struct Row {
    service: Kind,
    /// The host, or a mover's id.
    host: String,
    state: String,
    version: Option<String>,
    /// The expiry of the certificate that the service has presented.
    certificate_expires_ms: Option<u128>,
}

impl Row {
    fn reported(service: Kind, host: &str, state: &str, version: Option<String>) -> Self {
        Self {
            service,
            host: host.to_owned(),
            state: state.to_owned(),
            version,
            certificate_expires_ms: None,
        }
    }
}

impl From<&Instance> for Row {
    fn from(instance: &Instance) -> Self {
        let Instance { kind, endpoint, state, version, certificate_expiry, .. } = instance;
        let expiry = certificate_expiry.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        Self {
            certificate_expires_ms: expiry.map(|time| time.as_millis()),
            ..Self::reported(*kind, &endpoint.name, state.name(), version.clone())
        }
    }
}

impl Site {
    /// Returns the listed services, and the movers and agents that they report.
    pub(crate) fn rows(&self) -> Vec<Row> {
        let mut rows: Vec<Row> = self.instances().map(Row::from).collect();
        rows.extend(self.hsm.iter().flat_map(movers));
        #[cfg(feature = "ha")]
        rows.extend(self.ha.iter().flat_map(agents));
        rows.sort_by_key(|row| row.service);
        rows
    }
}

fn movers(daemons: &Group) -> Vec<Row> {
    let Ok(Ok(status)) = daemons.status.as_ref().map(DaemonStatus::deserialize) else { return Vec::new() };
    let movers = status.movers.iter().filter(|mover| mover.is_mover);
    movers
        .map(|mover| {
            Row::reported(Kind::Mover, &mover.id, coordinatool_hsm_api::display::mover_state(mover), None)
        })
        .collect()
}

#[cfg(feature = "ha")]
fn agents(managers: &Group) -> Vec<Row> {
    let status = managers.status.as_ref().map(coordinatool_ha_api::status::Status::deserialize);
    let Ok(Ok(status)) = status else { return Vec::new() };
    let agents = status.hosts.into_iter().map(|host| {
        let state = serde_json::json!(host.state);
        Row::reported(Kind::Agent, host.id.as_str(), state.as_str().unwrap_or_default(), host.agent_version)
    });
    agents.collect()
}

/// Hosts with the same service, state and version share a line.
pub(crate) fn render(rows: &[Row], columns: usize) -> String {
    let mut hosts_by_line: BTreeMap<_, Vec<&str>> = BTreeMap::new();
    for Row { service, host, state, version, .. } in rows {
        hosts_by_line.entry((service, state, version)).or_default().push(host);
    }

    let mut table = Table::new(&["SERVICE", "STATE", "VERSION", "HOSTS"]);
    for ((service, state, version), hosts) in hosts_by_line {
        let version = one_line(version.as_deref().unwrap_or_default());
        table.row(vec![service.label().to_owned(), state.clone(), version, one_line(&fold(&hosts))]);
    }
    let mut text = String::new();
    table.print(columns, &mut text);
    text
}
